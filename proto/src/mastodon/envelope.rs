//! The messages that Rails publishes: `{"event": …, "payload": …}`.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::content::EVENT_BYTES_MAX;

/// The largest payload of any publication.
const PAYLOAD_BYTES_MAX: usize = 400 * 1_024;

/// An event from Redis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The name of the event.
    pub event: Arc<str>,
    /// JSON, as JavaScript writes it.
    pub payload: Arc<str>,
}

#[derive(Deserialize)]
struct Raw<'a> {
    event: Arc<str>,
    #[serde(borrow)]
    payload: Option<&'a RawValue>,
}

impl Envelope {
    /// Reads any bytes.
    ///
    /// # Errors
    /// The reason, as metrics name it.
    pub fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = String::from_utf8_lossy(bytes);
        let is_valid = |raw: &Raw<'_>| {
            text.trim_start().starts_with('{')
                && (1..=EVENT_BYTES_MAX).contains(&raw.event.len())
                && !raw.event.contains(char::is_control)
        };
        let Raw { event, payload } = serde_json::from_str(&text)
            .ok()
            .filter(is_valid)
            .ok_or("malformed")?;
        let payload: Arc<str> = rewrite(payload.map_or("null", RawValue::get)).into();
        let fits = payload.len() <= PAYLOAD_BYTES_MAX;
        fits.then_some(Self { event, payload }).ok_or("too_large")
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

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Envelope, &'static str> {
        Envelope::parse(text.as_bytes())
    }

    #[test]
    fn payloads_are_written_as_javascript_writes_them() {
        let text = "{\"event\":\"e\",\"payload\": {\"z\" : [1.0,\n-0.0, 12345678901234567890, true], \"a\": \"\\u003c\\/ é\\n\", \"s\": \"\\ud800\"}}";
        assert_eq!(
            &*parse(text).unwrap().payload,
            r#"{"z":[1,0,12345678901234567000,true],"a":"</ é\n","s":"\ud800"}"#
        );
        for text in [
            "",
            "null",
            r#"["e",1]"#,
            r#"{"payload":1}"#,
            r#"{"event":"a\nb"}"#,
        ] {
            assert_eq!(parse(text), Err("malformed"), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_stays_the_same_value(key: String, text: String, number: i32) {
            let payload = serde_json::json!({ key: [text, number, null] });
            let message = parse(&format!(r#"{{"event":"e","payload":{payload:#}}}"#)).unwrap();
            assert_eq!(*message.payload, payload.to_string());
        }
    }
}
