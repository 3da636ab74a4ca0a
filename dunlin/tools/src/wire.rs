//! What servers send to the tools, and what the tools answer: the frames of [`pusher`] and
//! [`centrifuge`], and the blocks of an [`event_stream`]. `sub`, `verify` and `bench` share it. Pure.

pub(crate) mod centrifuge;
pub(crate) mod event_stream;
pub(crate) mod pusher;

use proto::position::Position;
use serde_json::{Value, json};

use crate::terminal::one_line;

/// A message that violates the protocol.
#[derive(Debug, thiserror::Error)]
#[error("the server sent an invalid message: {0}")]
pub(crate) struct InvalidMessage(String);

pub(crate) fn invalid(value: impl std::fmt::Display) -> InvalidMessage {
    const SHOWN: usize = 300;
    let text = one_line(&value.to_string());
    InvalidMessage(text.chars().take(SHOWN).collect())
}

pub(crate) fn parse(json: &str) -> Result<Value, InvalidMessage> {
    serde_json::from_str(json).map_err(|_| invalid(json))
}

/// A member that must be a string.
pub(crate) fn text(value: &Value, name: &str) -> Result<String, InvalidMessage> {
    let text = value[name].as_str().map(str::to_owned);
    text.ok_or_else(|| invalid(value))
}

/// A notice of lost publications. Both protocols have the same data.
#[derive(Debug, PartialEq)]
pub(crate) struct Gap {
    pub(crate) channel: String,
    pub(crate) reason: String,
    pub(crate) latest: Position,
    data: Value,
}

impl Gap {
    pub(crate) fn read(data: Value) -> Result<Self, InvalidMessage> {
        Ok(Self {
            channel: text(&data, "channel")?,
            reason: text(&data, "reason")?,
            latest: text(&data, "latest")?.parse().map_err(|_| invalid(&data))?,
            data,
        })
    }

    /// The gap in the form of a message, with all that the server has sent.
    pub(crate) fn to_json(&self) -> Value {
        json!({ "channel": self.channel, "event": "gap", "data": self.data })
    }
}
