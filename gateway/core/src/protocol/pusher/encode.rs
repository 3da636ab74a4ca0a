//! Text frames to clients.

use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::position::Position;
use proto::presence::{Change, User, Users};
use proto::publication::Body;
use proto::publication::Publication;
use proto::surrogates;
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::message::ServerMessage;
use crate::websocket::text_frame_by;

#[derive(Serialize)]
struct Envelope<'a, D: Serialize> {
    event: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    channel: Option<&'a str>,
    data: D,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<Place>,
}

impl<'a, D: Serialize> Envelope<'a, D> {
    fn of(event: &'a str, channel: Option<&'a str>, data: D) -> Self {
        Self {
            event,
            channel,
            data,
            user_id: None,
            position: None,
        }
    }

    /// The WebSocket frame, which has about this many bytes.
    fn frame(&self, bytes: usize) -> Bytes {
        text_frame_by(bytes, |buffer| {
            serde_json::to_writer(buffer, self).expect("our frames always encode");
        })
    }
}

/// A position for clients. The epoch is text, because JavaScript's numbers are too small.
#[derive(Serialize)]
struct Place {
    epoch: String,
    offset: u64,
}

impl From<Position> for Place {
    fn from(position: Position) -> Self {
        Self {
            epoch: position.epoch.to_string(),
            offset: position.offset.0,
        }
    }
}

/// Encodes a publication for clients that do not need its position.
pub fn publication(channel: &ChannelName, publication: &Publication) -> String {
    published(channel, publication, None)
}

/// Encodes a publication with its position.
pub(super) fn positioned(
    channel: &ChannelName,
    publication: &Publication,
    position: Position,
) -> String {
    published(channel, publication, Some(position.into()))
}

fn published(channel: &ChannelName, publication: &Publication, position: Option<Place>) -> String {
    let channel = Some(channel.as_str());
    let change = match &publication.body {
        Body::Member(change) => change,
        Body::Message(content) => {
            let user = content.user().map(|user| surrogates::literal(user));
            return surrogates::write(text(&Envelope {
                event: &surrogates::literal(&content.event),
                channel,
                data: &*content.data.to_text(),
                user_id: user.as_deref(),
                position,
            }));
        }
        Body::Disconnect | Body::Branch(_) | Body::Echo(_) | Body::Clear | Body::Blank => {
            return String::new();
        }
    };
    let (event, data) = match change {
        Change::Came { member, .. } => (MEMBER_ADDED, added(&member.user)),
        Change::Went { user, .. } => (MEMBER_REMOVED, removed(user)),
    };
    text(&Envelope {
        event,
        channel,
        data,
        user_id: None,
        position,
    })
}

/// Enough for most frames without content.
const FRAME_BYTES: usize = 180;

const SUCCEEDED: &str = "pusher_internal:subscription_succeeded";
const WATCHLIST: &str = "pusher_internal:watchlist_events";
const COUNT: &str = "pusher_internal:subscription_count";
const MEMBER_ADDED: &str = "pusher_internal:member_added";
const MEMBER_REMOVED: &str = "pusher_internal:member_removed";

/// Encodes the users that have joined and left, one frame for each.
pub(super) fn members<'a>(
    channel: &'a ChannelName,
    came: &'a [User],
    went: &'a [Arc<str>],
) -> impl Iterator<Item = String> + 'a {
    let frame = |event, data| text(&Envelope::of(event, Some(channel.as_str()), data));
    let went = went
        .iter()
        .map(move |user| frame(MEMBER_REMOVED, removed(user)));
    let came = came
        .iter()
        .map(move |user| frame(MEMBER_ADDED, added(user)));
    went.chain(came)
}

fn added(user: &User) -> String {
    #[derive(Serialize)]
    struct Added<'a> {
        user_id: &'a str,
        user_info: &'a RawValue,
    }
    text(&Added {
        user_id: &user.id,
        user_info: info(user),
    })
}

fn removed(user: &str) -> String {
    #[derive(Serialize)]
    struct Removed<'a> {
        user_id: &'a str,
    }
    text(&Removed { user_id: user })
}

/// The signed information about a user. It is valid JSON, checked when the user joined.
fn info(user: &User) -> &RawValue {
    let text = user.info.as_deref().unwrap_or("null");
    serde_json::from_str(text).unwrap_or(RawValue::NULL)
}

/// The members of a presence channel, or some of them, and the number of all.
struct Present<'a>(&'a Users, Option<u32>);

impl Serialize for Present<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ids = Vec::from_iter(self.0.iter().map(|user| &*user.id));
        let mut present = serializer.serialize_struct("presence", 3)?;
        let count = self.1.map_or(ids.len(), |count| count as usize);
        present.serialize_field("count", &count)?;
        present.serialize_field("ids", &ids)?;
        present.serialize_field("hash", &Hash(self.0))?;
        present.end()
    }
}

struct Hash<'a>(&'a Users);

impl Serialize for Hash<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|user| (&*user.id, info(user))))
    }
}

/// A value whose JSON is a string in other JSON. It is escaped while it is encoded, without a copy.
struct Nested<T>(T);

impl<T: Serialize> Serialize for Nested<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<T: Serialize> fmt::Display for Nested<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        serde_json::to_writer(Pieces(f), &self.0).map_err(|_| fmt::Error)
    }
}

/// Takes the output of serde_json, which never divides a character.
struct Pieces<'a, 'b>(&'a mut fmt::Formatter<'b>);

impl io::Write for Pieces<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = str::from_utf8(bytes).map_err(io::Error::other)?;
        self.0.write_str(text).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes a frame. Strict clients need `data` to be a string, except in errors, pings and pongs.
pub(super) fn encode(frame: &ServerMessage) -> Bytes {
    #[derive(Serialize)]
    struct Established {
        socket_id: String,
        activity_timeout: u64,
    }
    #[derive(Serialize)]
    struct Error<'a> {
        code: Option<u16>,
        message: &'a str,
    }
    #[derive(Serialize)]
    struct Refused<'a> {
        r#type: &'a str,
        error: &'a str,
        status: u16,
    }
    #[derive(Serialize)]
    struct Empty {}
    #[derive(Serialize)]
    struct Succeeded<'a> {
        #[serde(skip_serializing_if = "Option::is_none")]
        presence: Option<Present<'a>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        position: Option<Place>,
        #[serde(skip_serializing_if = "Option::is_none")]
        recovered: Option<bool>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        truncated: bool,
    }
    #[derive(Serialize)]
    struct MovedData<'a> {
        channel: &'a str,
        epoch: String,
        offset: u64,
    }
    #[derive(Serialize)]
    struct WatchlistEvent {
        name: &'static str,
        user_ids: Vec<Arc<str>>,
    }
    #[derive(Serialize)]
    struct WatchlistEvents {
        events: Vec<WatchlistEvent>,
    }
    #[derive(Serialize)]
    struct CountData {
        subscription_count: u32,
    }
    #[derive(Serialize)]
    struct SignedInData<'a> {
        user_data: &'a str,
    }
    #[derive(Serialize)]
    struct Expiry {
        exp: Option<u64>,
    }
    #[derive(Serialize)]
    struct GapData<'a> {
        channel: &'a str,
        reason: &'a str,
        earliest: u64,
        latest: String,
    }
    match frame {
        ServerMessage::Established {
            connection,
            activity_timeout_secs,
        } => {
            let data = Established {
                socket_id: connection.to_string(),
                activity_timeout: *activity_timeout_secs,
            };
            framed("pusher:connection_established", None, text(&data))
        }
        ServerMessage::Error { code, message } => framed(
            "pusher:error",
            None,
            Error {
                code: *code,
                message,
            },
        ),
        ServerMessage::Ping => framed("pusher:ping", None, Empty {}),
        ServerMessage::Pong => framed("pusher:pong", None, Empty {}),
        ServerMessage::Subscribed {
            channel,
            position,
            recovered,
            is_truncated,
        } => {
            let data = Succeeded {
                presence: None,
                position: position.map(Into::into),
                recovered: *recovered,
                truncated: *is_truncated,
            };
            framed(SUCCEEDED, Some(channel.as_str()), text(&data))
        }
        ServerMessage::Entered {
            channel,
            position,
            recovered,
            is_truncated,
            users,
            count,
        } => {
            let data = Succeeded {
                presence: Some(Present(users, *count)),
                position: position.map(Into::into),
                recovered: *recovered,
                truncated: *is_truncated,
            };
            // A list can have megabytes. The allocator keeps each copy for a second.
            let envelope = Envelope::of(SUCCEEDED, Some(channel.as_str()), Nested(data));
            envelope.frame(FRAME_BYTES + users.bytes() / 4 * 5)
        }
        ServerMessage::SignedIn { user_data } => {
            let data = SignedInData { user_data };
            framed("pusher:signin_success", None, text(&data))
        }
        ServerMessage::TokenRevoked => framed("dunlin:token_revoked", None, text(&Empty {})),
        &ServerMessage::TokenExpiring { exp } => framed(
            "dunlin:token_expiring",
            None,
            text(&Expiry { exp: Some(exp) }),
        ),
        &ServerMessage::TokenAccepted { exp } => {
            framed("dunlin:token_accepted", None, text(&Expiry { exp }))
        }
        ServerMessage::Watched(news) => {
            let event = |name, user_ids: &[Arc<str>]| WatchlistEvent {
                name,
                user_ids: user_ids.to_vec(),
            };
            let events = [
                event("online", &news.online),
                event("offline", &news.offline),
            ];
            let events = events
                .into_iter()
                .filter(|event| !event.user_ids.is_empty());
            let events = events.collect();
            framed(WATCHLIST, None, text(&WatchlistEvents { events }))
        }
        ServerMessage::Count { channel, count } => {
            let data = CountData {
                subscription_count: *count,
            };
            framed(COUNT, Some(channel.as_str()), text(&data))
        }
        ServerMessage::CacheMiss { channel } => {
            framed("pusher:cache_miss", Some(channel.as_str()), text(&Empty {}))
        }
        ServerMessage::Moved { channel, position } => {
            let data = MovedData {
                channel: channel.as_str(),
                epoch: position.epoch.to_string(),
                offset: position.offset.0,
            };
            framed("dunlin:position", None, text(&data))
        }
        ServerMessage::SubscriptionRefused {
            channel,
            kind,
            message,
            status,
        } => {
            let data = Refused {
                r#type: kind,
                error: message,
                status: *status,
            };
            framed("pusher:subscription_error", Some(channel), data)
        }
        // Without a `channel` member: clients would pass the frame to the handlers of that
        // channel, as if it were a publication.
        ServerMessage::Gap { channel, gap } => {
            let data = GapData {
                channel: channel.as_str(),
                reason: gap.reason.as_str(),
                earliest: gap.earliest.0,
                latest: gap.latest.to_string(),
            };
            framed("dunlin:gap", None, text(&data))
        }
    }
}

fn framed(event: &str, channel: Option<&str>, data: impl Serialize) -> Bytes {
    Envelope::of(event, channel, data).frame(FRAME_BYTES)
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("our frames always encode")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use proto::content::Content;
    use proto::id::ConnectionId;
    use proto::position::{Epoch, Gap, GapReason, Offset};
    use proto::time::UnixTime;

    fn check(frame: &ServerMessage, golden: Expect) {
        golden.assert_eq(&payload(frame));
    }

    fn payload(frame: &ServerMessage) -> String {
        let frame = encode(frame);
        let text = &frame[frame.windows(2).position(|it| it == b"{\"").unwrap()..];
        let text = str::from_utf8(text).unwrap();
        assert_eq!(frame, crate::websocket::text_frame(text));
        text.to_owned()
    }

    proptest::proptest! {
        #[test]
        fn a_list_keeps_its_ids_and_infos(
            members in proptest::collection::btree_map(".{0,9}", ".{0,900}", 0..100),
        ) {
            let users = members.iter().map(|(id, info)| User {
                id: id.as_str().into(),
                info: Some(text(info).into()),
            });
            let frame = payload(&ServerMessage::Entered {
                channel: "presence-room".parse().unwrap(),
                position: None,
                recovered: None,
                is_truncated: false,
                users: Arc::new(users.collect()),
                count: None,
            });
            let ids = text(&Vec::from_iter(members.keys()));
            let (count, hash) = (members.len(), text(&members));
            let data = format!(r#"{{"presence":{{"count":{count},"ids":{ids},"hash":{hash}}}}}"#);
            assert_eq!(frame, text(&Envelope::of(SUCCEEDED, Some("presence-room"), data)));
        }
    }

    #[test]
    fn golden_frames() {
        check(
            &ServerMessage::Established {
                connection: ConnectionId {
                    gateway: 123,
                    number: 456,
                },
                activity_timeout_secs: 120,
            },
            expect![[
                r#"{"event":"pusher:connection_established","data":"{\"socket_id\":\"123.456\",\"activity_timeout\":120}"}"#
            ]],
        );
        check(
            &ServerMessage::Error {
                code: Some(4001),
                message: "no".into(),
            },
            expect![[r#"{"event":"pusher:error","data":{"code":4001,"message":"no"}}"#]],
        );
        check(
            &ServerMessage::Error {
                code: None,
                message: "no".into(),
            },
            expect![[r#"{"event":"pusher:error","data":{"code":null,"message":"no"}}"#]],
        );
        check(
            &ServerMessage::Ping,
            expect![[r#"{"event":"pusher:ping","data":{}}"#]],
        );
        check(
            &ServerMessage::Pong,
            expect![[r#"{"event":"pusher:pong","data":{}}"#]],
        );
        check(
            &ServerMessage::Subscribed {
                channel: "room".parse().unwrap(),
                position: None,
                recovered: None,
                is_truncated: false,
            },
            expect![[
                r#"{"event":"pusher_internal:subscription_succeeded","channel":"room","data":"{}"}"#
            ]],
        );
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(9),
        };
        check(
            &ServerMessage::Subscribed {
                channel: "room".parse().unwrap(),
                position: Some(position),
                recovered: Some(true),
                is_truncated: false,
            },
            expect![[
                r#"{"event":"pusher_internal:subscription_succeeded","channel":"room","data":"{\"position\":{\"epoch\":\"0000000000000001\",\"offset\":9},\"recovered\":true}"}"#
            ]],
        );
        check(
            &ServerMessage::Moved {
                channel: "room".parse().unwrap(),
                position,
            },
            expect![[
                r#"{"event":"dunlin:position","data":"{\"channel\":\"room\",\"epoch\":\"0000000000000001\",\"offset\":9}"}"#
            ]],
        );
        check(
            &ServerMessage::SubscriptionRefused {
                channel: "private-x".into(),
                kind: "AuthError",
                message: "no".into(),
                status: 401,
            },
            expect![[
                r#"{"event":"pusher:subscription_error","channel":"private-x","data":{"type":"AuthError","error":"no","status":401}}"#
            ]],
        );
        check(
            &ServerMessage::Gap {
                channel: "room".parse().unwrap(),
                gap: Gap {
                    reason: GapReason::Expired,
                    earliest: Offset(3),
                    latest: Position {
                        epoch: Epoch(1),
                        offset: Offset(9),
                    },
                },
            },
            expect![[
                r#"{"event":"dunlin:gap","data":"{\"channel\":\"room\",\"reason\":\"expired\",\"earliest\":3,\"latest\":\"0000000000000001-9\"}"}"#
            ]],
        );
    }

    #[test]
    fn a_publication_keeps_its_data_byte_for_byte() {
        let data = "{\"text\":\"line\\nbreak \u{1F426} \\\" \u{7f}\"}";
        let frame = publication(
            &"room".parse().unwrap(),
            &Publication {
                offset: Offset(1),
                body: Body::Message(Content::new("m\"x", data)),
                accepted_at: UnixTime(0),
            },
        );
        let value: serde_json::Value = serde_json::from_str(&frame).unwrap();
        assert_eq!(
            (value["event"].as_str(), value["channel"].as_str()),
            (Some("m\"x"), Some("room"))
        );
        assert_eq!(value["data"].as_str(), Some(data));
    }

    #[test]
    fn a_publication_has_its_position_for_those_that_ask_for_it() {
        let published = Publication {
            offset: Offset(3),
            body: Body::Message(Content::new("e", "d")),
            accepted_at: UnixTime(0),
        };
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(3),
        };
        let frame = positioned(&"room".parse().unwrap(), &published, position);
        expect![[
            r#"{"event":"e","channel":"room","data":"d","position":{"epoch":"0000000000000001","offset":3}}"#
        ]]
        .assert_eq(&frame);
    }
}
