//! The body and the signature of a request in Dunlin's webhook format.

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use proto::app::Secret;
use proto::surrogates;
use proto::time::UnixTime;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use sha2::Sha256;

use super::{ChannelEvent, Event};

struct Json<'a>(&'a Event);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Event { key, what } = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &what.kind())?;
        map.serialize_entry("channel", key.channel.as_str())?;
        match what {
            ChannelEvent::Occupied | ChannelEvent::Vacated | ChannelEvent::CacheMiss => {}
            ChannelEvent::Added(user) | ChannelEvent::Removed(user) => {
                map.serialize_entry("user_id", user)?
            }
            ChannelEvent::Count(count) => map.serialize_entry("subscription_count", count)?,
            ChannelEvent::Client(publication) => {
                let Some(content) = publication.content() else {
                    return map.end();
                };
                let connection = content
                    .publisher()
                    .and_then(|publisher| publisher.connection);
                map.serialize_entry("event", &content.event)?;
                map.serialize_entry("data", &surrogates::replaced(&content.data.to_text()))?;
                map.serialize_entry("socket_id", &connection.map(|id| id.to_string()))?;
                if let Some(user) = content.user() {
                    map.serialize_entry("user_id", user)?;
                }
            }
        }
        map.end()
    }
}

/// One event.
pub fn event(event: &Event) -> String {
    serde_json::to_string(&Json(event)).expect("our types always encode into memory")
}

/// The body of a request. Each attempt has a new time, because libraries for receivers may refuse
/// one that is older than five minutes.
pub fn body(now: UnixTime, events: &[Arc<Event>]) -> String {
    let events: Vec<Json<'_>> = events.iter().map(|event| Json(event)).collect();
    let events = serde_json::to_string(&events).expect("our types always encode into memory");
    format!(r#"{{"time_ms":{},"events":{events}}}"#, now.0 / 1_000)
}

/// The signature of a body: its HMAC-SHA256 in hex.
pub fn signature(secret: &Secret, body: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(secret.expose().as_bytes());
    let mac = mac
        .expect("HMAC takes keys of any length")
        .chain_update(body);
    hex::encode(mac.finalize().into_bytes())
}
