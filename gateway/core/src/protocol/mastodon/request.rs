//! What a client asks for, in a URL or in a message.

use serde_json::{Map, Value};

use super::Refusal;
use super::stream::NAMES;

/// Parameters by name. One that is repeated in a query is an array.
#[derive(Debug, Default)]
pub struct Parameters(pub(super) Map<String, Value>);

impl Parameters {
    pub fn of_query(query: &str) -> Self {
        let mut all = Map::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match all.entry(name).or_insert(Value::Null) {
                known @ Value::Null => *known = value.into(),
                Value::Array(_) => {}
                known => *known = Value::Array(vec![known.take(), value.into()]),
            }
        }
        Self(all)
    }

    /// A parameter, unless JavaScript takes it for false.
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.0
            .get(name)
            .filter(|value| !(value.is_null() || *value == false || *value == "" || *value == 0.0))
    }

    /// Whether a switch is given, and is none of Mastodon's words for false.
    pub(super) fn is_on(&self, name: &str) -> bool {
        const OFF: [&str; 7] = ["0", "f", "F", "false", "FALSE", "off", "OFF"];
        self.get(name)
            .is_some_and(|value| !OFF.iter().any(|word| value == word))
    }

    /// The name of the stream; empty if there is none.
    pub(super) fn stream(&self) -> &str {
        self.get("stream")
            .and_then(|value| value.get(0).unwrap_or(value).as_str())
            .unwrap_or_default()
    }

    /// The access token, from the first place that has one.
    ///
    /// # Errors
    /// There is none, or there are several.
    pub fn token<'a>(
        &'a self,
        authorization: &'a str,
        subprotocol: &'a str,
    ) -> Result<&'a str, Refusal> {
        match self.get("access_token") {
            _ if !authorization.is_empty() => Ok(authorization
                .strip_prefix("Bearer ")
                .unwrap_or(authorization)),
            Some(token) => token.as_str().ok_or(Refusal::INVALID_TOKEN),
            None if subprotocol.is_empty() => Err(Refusal::MISSING_TOKEN),
            None => Ok(subprotocol),
        }
    }

    /// The name of the event stream at a path.
    pub fn stream_at(&self, path: &str) -> Option<&'static str> {
        let path = path
            .strip_prefix("/api/v1/streaming/")
            .filter(|path| !path.contains(':') && !path.ends_with("media"))?;
        let has_media = path.starts_with("public") && self.is_on("only_media");
        let name = path.replace('/', ":") + if has_media { ":media" } else { "" };
        NAMES.into_iter().find(|known| *known == name)
    }
}
