//! The messages that Rails publishes: `{"event": …, "payload": …}`.

use std::sync::Arc;

use proto::content::EVENT_BYTES_MAX;
use proto::time::UnixTime;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The largest payload of any publication.
const PAYLOAD_BYTES_MAX: usize = 400 * 1_024;

/// An event from Redis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub event: Arc<str>,
    /// JSON, as JavaScript writes it.
    pub payload: Arc<str>,
    pub received_at: UnixTime,
}

#[derive(Deserialize)]
struct Envelope<'a> {
    event: Arc<str>,
    #[serde(borrow)]
    payload: Option<&'a RawValue>,
}

impl Message {
    /// Reads any bytes.
    ///
    /// # Errors
    /// The reason, as metrics name it.
    pub fn parse(bytes: &[u8], received_at: UnixTime) -> Result<Self, &'static str> {
        let text = String::from_utf8_lossy(bytes);
        let is_valid = |envelope: &Envelope<'_>| {
            text.trim_start().starts_with('{')
                && (1..=EVENT_BYTES_MAX).contains(&envelope.event.len())
                && !envelope.event.contains(char::is_control)
        };
        let Envelope { event, payload } = serde_json::from_str(&text)
            .ok()
            .filter(is_valid)
            .ok_or("malformed")?;
        let payload: Arc<str> = rewrite(payload.map_or("null", RawValue::get)).into();
        let fits = payload.len() <= PAYLOAD_BYTES_MAX;
        fits.then_some(Self {
            event,
            payload,
            received_at,
        })
        .ok_or("too_large")
    }

    pub(super) fn bytes(&self) -> usize {
        64 + self.event.len() + self.payload.len()
    }
}

/// Rewrites valid JSON without white space and needless escapes. Members keep their order.
fn rewrite(mut rest: &str) -> String {
    let mut done = String::with_capacity(rest.len());
    while let Some(first) = rest.bytes().next() {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>();
        let token = match first {
            b'"' | b'-' | b'0'..=b'9' => values
                .next()
                .and_then(Result::ok)
                .map_or(rest, RawValue::get),
            _ => &rest[..1],
        };
        rest = &rest[token.len()..];
        let is_plain = |number: &f64| *number == 0.0 || (1e-6..1e21).contains(&number.abs());
        let other = match first {
            b'"' if token.contains('\\') => serde_json::from_str::<serde_json::Value>(token)
                .ok()
                .map(|value| value.to_string()),
            // The sum turns -0 into 0.
            b'-' | b'0'..=b'9' => token
                .parse()
                .ok()
                .filter(is_plain)
                .map(|number| (number + 0.0).to_string()),
            _ => None,
        };
        done += other.as_deref().unwrap_or(token.trim_ascii());
    }
    done
}
