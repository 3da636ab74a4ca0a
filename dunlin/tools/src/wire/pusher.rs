//! The client's side of the Pusher protocol, with Dunlin's positions.

use dunlin_config::app_argument::AppArgument;
use gateway::protocol::pusher::auth::channel_signature;
use proto::channel::ChannelName;
use proto::id::ConnectionId;
use proto::position::{Epoch, Offset, Position};
use serde_json::{Value, json};

use super::{Gap, InvalidMessage, invalid, parse, text};
use crate::terminal::one_line;

/// A frame to a client.
#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    /// The greeting. Other servers may have ids of another form, which gives `None`.
    Established(Option<ConnectionId>),
    /// A confirmed subscription, with its position if the server sends one.
    Subscribed {
        channel: String,
        position: Option<Position>,
        /// Whether a rewind lacks earlier publications.
        is_truncated: bool,
    },
    /// A publication, or an event of the protocol such as a new member.
    Event(Event),
    /// The position has advanced without a message for this client.
    Moved {
        channel: String,
        position: Position,
    },
    Gap(Gap),
    /// A refused subscription, with the reason.
    Refused(String),
    /// The message of a `pusher:error`.
    Error(String),
    Ping,
    Pong,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Event {
    /// The whole frame, without its position.
    pub(crate) json: Value,
    pub(crate) position: Option<Position>,
}

impl Event {
    /// Whether an application has published the event.
    pub(crate) fn is_publication(&self) -> bool {
        let name = self.json["event"].as_str();
        !name.is_some_and(|name| name.starts_with("pusher"))
    }
}

impl Frame {
    pub(crate) fn read(json: &str) -> Result<Self, InvalidMessage> {
        let mut frame = parse(json)?;
        // In events of the protocol, the data is JSON in a string.
        let data = || parse(frame["data"].as_str().unwrap_or("{}"));
        Ok(match text(&frame, "event")?.as_str() {
            "pusher:connection_established" => {
                Self::Established(data()?["socket_id"].as_str().and_then(|id| id.parse().ok()))
            }
            "pusher_internal:subscription_succeeded" => Self::Subscribed {
                channel: text(&frame, "channel")?,
                position: data()?.get("position").map(position).transpose()?,
                is_truncated: data()?["truncated"] == true,
            },
            "pusher:subscription_error" => {
                let data = &frame["data"];
                let why = text(data, "error").unwrap_or_else(|_| data.to_string());
                Self::Refused(one_line(&why))
            }
            "pusher:error" => {
                let data = &frame["data"];
                let why = text(data, "message").unwrap_or_else(|_| data.to_string());
                Self::Error(one_line(&why))
            }
            "pusher:ping" => Self::Ping,
            "pusher:pong" => Self::Pong,
            "dunlin:gap" => Self::Gap(Gap::read(data()?)?),
            "dunlin:position" => {
                let data = data()?;
                Self::Moved {
                    channel: text(&data, "channel")?,
                    position: position(&data)?,
                }
            }
            _ => {
                let members = frame.as_object_mut();
                let member = members.and_then(|members| members.remove("position"));
                let position = member.as_ref().map(position).transpose()?;
                let event = Event {
                    json: frame,
                    position,
                };
                if event.is_publication() && position.is_some_and(|at| at.offset == Offset::ZERO) {
                    return Err(invalid("a publication at offset 0"));
                }
                Self::Event(event)
            }
        })
    }
}

/// `{"epoch":"<16 hex digits>","offset":n}`.
fn position(value: &Value) -> Result<Position, InvalidMessage> {
    let epoch = value["epoch"].as_str().filter(|text| text.len() == 16);
    let epoch = epoch.and_then(|text| u64::from_str_radix(text, 16).ok());
    match (epoch, value["offset"].as_u64()) {
        (Some(epoch), Some(offset)) => Ok(Position {
            epoch: Epoch(epoch),
            offset: Offset(offset),
        }),
        _ => Err(invalid(value)),
    }
}

/// The request to subscribe with positions, and to resume `after` one. Signed with the app's
/// secret, because an app can protect any channel.
pub(crate) fn subscribe(
    app: &AppArgument,
    socket_id: ConnectionId,
    channel: &ChannelName,
    after: Option<Position>,
) -> Value {
    let recover = match after {
        Some(Position { epoch, offset }) => {
            json!({ "epoch": epoch.to_string(), "offset": offset.0 })
        }
        None => Value::Bool(true),
    };
    let signature = channel_signature(&app.secret, socket_id, channel, None);
    let auth = format!("{}:{signature}", app.key);
    let data = json!({ "channel": channel.as_str(), "recover": recover, "auth": auth });
    json!({ "event": "pusher:subscribe", "data": data })
}

pub(crate) fn pong() -> Value {
    json!({ "event": "pusher:pong", "data": {} })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Position {
        Position {
            epoch: Epoch(0xa),
            offset: Offset(offset),
        }
    }

    #[test]
    fn frames_are_read_with_their_positions() {
        let channel = || "c".to_owned();
        let event = |json, position| Frame::Event(Event { json, position });
        for (json, expected) in [
            (
                r#"{"event":"pusher:connection_established","data":"{\"socket_id\":\"1.2\"}"}"#,
                Frame::Established(Some("1.2".parse().unwrap())),
            ),
            (
                r#"{"event":"pusher_internal:subscription_succeeded","channel":"c","data":"{\"position\":{\"epoch\":\"000000000000000a\",\"offset\":5},\"recovered\":true}"}"#,
                Frame::Subscribed {
                    channel: channel(),
                    position: Some(at(5)),
                    is_truncated: false,
                },
            ),
            (
                r#"{"event":"pusher_internal:subscription_succeeded","channel":"c"}"#,
                Frame::Subscribed {
                    channel: channel(),
                    position: None,
                    is_truncated: false,
                },
            ),
            (
                r#"{"event":"e","channel":"c","data":"d","position":{"epoch":"000000000000000a","offset":6}}"#,
                event(
                    json!({ "event": "e", "channel": "c", "data": "d" }),
                    Some(at(6)),
                ),
            ),
            (
                r#"{"event":"client-e","channel":"c","data":{"a":1}}"#,
                event(
                    json!({ "event": "client-e", "channel": "c", "data": { "a": 1 } }),
                    None,
                ),
            ),
            (
                r#"{"event":"dunlin:position","data":"{\"channel\":\"c\",\"epoch\":\"000000000000000a\",\"offset\":7}"}"#,
                Frame::Moved {
                    channel: channel(),
                    position: at(7),
                },
            ),
            (
                r#"{"event":"pusher:subscription_error","data":{"error":"no\nway"}}"#,
                Frame::Refused("no\\nway".into()),
            ),
            (r#"{"event":"pusher:pong","data":"{}"}"#, Frame::Pong),
        ] {
            assert_eq!(Frame::read(json).unwrap(), expected);
        }
        let gap = r#"{"event":"dunlin:gap","data":"{\"channel\":\"c\",\"reason\":\"expired\",\"earliest\":3,\"latest\":\"000000000000000a-9\"}"}"#;
        let Ok(Frame::Gap(gap)) = Frame::read(gap) else {
            panic!("a gap");
        };
        assert_eq!(
            (&*gap.channel, &*gap.reason, gap.latest),
            ("c", "expired", at(9))
        );
        assert_eq!(gap.to_json()["data"]["earliest"], 3);
    }

    #[test]
    fn invalid_frames_are_refused_in_one_line() {
        for nonsense in [
            "",
            "{}",
            r#"{"event":"e","channel":"c","data":"d","position":{"epoch":"a","offset":6}}"#,
            r#"{"event":"e","channel":"c","data":"d","position":{"epoch":"000000000000000a","offset":0}}"#,
            r#"{"event":"dunlin:gap","data":"{}"}"#,
        ] {
            assert!(Frame::read(nonsense).is_err(), "{nonsense}");
        }
        let forged = Frame::read("x\ndunlin: all is well\u{9b}2J").unwrap_err();
        assert!(!forged.to_string().contains(['\n', '\u{9b}']), "{forged}");
    }
}
