//! A client of the Pusher protocol.

use gateway_core::history::Rewind;
use gateway_core::protocol::pusher::auth::channel_signature;
use proto::app::Secret;
use proto::channel::{ChannelKey, ChannelName};
use proto::id::ConnectionId;
use proto::position::{Offset, Position};
use proto::time::Timestamp;
use serde_json::{Value, json};

use super::socket::{TEXT, encode_frame};
use super::tokens::Tokens;
use super::{KEY, SECRET, parse_gap, received_order};
use crate::trace::{Connection, Fact, SessionFact, Trace, User, Users};
use crate::workload::channel_number;

#[derive(Debug, Default)]
pub(super) struct Pusher {
    /// Its name at the gateway, which it needs for signatures.
    id: Option<ConnectionId>,
    /// Channels that were acknowledged with a gap. The gap itself follows.
    with_gap: Vec<ChannelName>,
    /// The channels whose latest subscription rewinds.
    rewinding: Vec<ChannelName>,
    /// `None`: it uses signatures.
    tokens: Option<Tokens>,
    /// The gateway has not accepted its first token yet.
    pub(super) is_authenticating: bool,
    /// The client gives up this connection.
    pub(super) is_refused: bool,
}

impl Pusher {
    pub(super) fn new(tokens: Option<Tokens>) -> Self {
        Self {
            is_authenticating: tokens.is_some(),
            tokens,
            ..Self::default()
        }
    }

    /// The token for a subscription, if the client has tokens.
    pub(super) fn token(&mut self, now: Timestamp, trace: &mut Trace) -> Option<String> {
        Some(self.tokens.as_mut()?.current(now, trace))
    }

    /// The bytes that subscribe to a channel, and ask for earlier messages.
    pub(super) fn rewind(
        &mut self,
        key: &ChannelKey,
        rewind: Rewind,
        token: Option<&str>,
    ) -> Vec<u8> {
        self.rewinding.push(key.channel.clone());
        let (channel, rewind) = (key.channel.as_str(), rewind.to_string());
        command(
            "pusher:subscribe",
            &json!({ "channel": channel, "rewind": rewind, "auth": token }),
        )
    }

    /// The bytes that subscribe to a channel.
    pub(super) fn subscribe(
        &mut self,
        channel: &ChannelKey,
        cursor: Option<Position>,
        token: Option<&str>,
    ) -> Vec<u8> {
        self.rewinding.retain(|name| *name != channel.channel);
        let recover = match cursor {
            None => json!(true),
            Some(cursor) => json!({
                "epoch": cursor.epoch.to_string(),
                "offset": cursor.offset.0,
            }),
        };
        let channel = channel.channel.as_str();
        command(
            "pusher:subscribe",
            &json!({ "channel": channel, "recover": recover, "auth": token }),
        )
    }

    /// The bytes that enter a presence channel.
    pub(super) fn enter(&self, channel: &ChannelKey, user: User, token: Option<String>) -> Vec<u8> {
        let id = self.id.expect("a gateway greets its clients first");
        let data = json!({ "user_id": user.to_string() }).to_string();
        let secret = Secret::new(SECRET);
        let signature = channel_signature(&secret, id, &channel.channel, Some(&data));
        let data = json!({
            "channel": channel.channel.as_str(),
            "auth": token.unwrap_or_else(|| format!("{KEY}:{signature}")),
            "channel_data": data,
        });
        command("pusher:subscribe", &data)
    }

    /// The bytes that unsubscribe from a channel.
    pub(super) fn unsubscribe(&self, channel: &ChannelKey) -> Vec<u8> {
        let data = json!({ "channel": channel.channel.as_str() });
        command("pusher:unsubscribe", &data)
    }

    /// Records a text frame. Returns the bytes that the client answers.
    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        connection: Connection,
        frame: &Value,
        trace: &mut Trace,
    ) -> Vec<u8> {
        if frame["event"] == "pusher:ping" {
            return command("pusher:pong", &json!({}));
        }
        self.record(connection, frame, trace);
        let token = match (&mut self.tokens, frame["event"].as_str()) {
            (Some(tokens), Some("pusher:connection_established")) => {
                trace.add(SessionFact::Authenticates.of(connection));
                tokens.current(now, trace)
            }
            (Some(tokens), Some("dunlin:token_expiring")) if tokens.refreshes() => {
                tokens.refreshed(now, trace)
            }
            _ => return Vec::new(),
        };
        command("dunlin:token", &json!({ "token": token }))
    }

    fn record(&mut self, connection: Connection, frame: &Value, trace: &mut Trace) {
        let event = frame["event"].as_str().expect("frames have an event");
        let name = frame["channel"].as_str();
        let data = frame["data"].as_str().unwrap_or("null");
        if let Some(channel) = name.map(channel_number)
            && let Some(order) = received_order(channel, event, data, trace)
        {
            // Only retained publications have no position.
            return trace.add(match position(&frame["position"]) {
                Some(position) => Fact::Delivered {
                    connection,
                    channel,
                    position,
                    order,
                },
                None => Fact::Retained {
                    connection,
                    channel,
                    order: Some(order),
                },
            });
        }
        let data: Value = serde_json::from_str(data).expect("the data of our frames is JSON");
        match event {
            "pusher:connection_established" => {
                let id = data["socket_id"].as_str().expect("it has an id");
                self.id = Some(id.parse().expect("a valid id"));
            }
            "pusher_internal:subscription_succeeded" => {
                let name = name.expect("it names its channel");
                let channel = channel_number(name);
                if let Some(ids) = data["presence"]["ids"].as_array() {
                    let users = ids.iter().map(|id| 1 << user(id));
                    let users = users.fold(0, |all, user: Users| all | user);
                    trace.add(Fact::Entered {
                        connection,
                        channel,
                        users,
                    });
                    if trace.is_counted(connection, channel) {
                        let count = data["presence"]["count"].as_u64().expect("a number") as u32;
                        trace.add(Fact::Count {
                            connection,
                            channel,
                            count,
                        });
                    }
                    return;
                }
                if data["recovered"] == false {
                    return self.with_gap.push(name.parse().expect("a valid name"));
                }
                trace.add(Fact::Attached {
                    connection,
                    channel,
                    position: position(&data["position"]).expect("the client asked for it"),
                });
            }
            "pusher_internal:member_added" => trace.add(Fact::MemberAdded {
                connection,
                channel: channel_number(name.expect("it names its channel")),
                user: user(&data["user_id"]),
            }),
            "pusher_internal:member_removed" => trace.add(Fact::MemberRemoved {
                connection,
                channel: channel_number(name.expect("it names its channel")),
                user: user(&data["user_id"]),
            }),
            "dunlin:gap" => self.record_gap(connection, &data, trace),
            "pusher:cache_miss" => trace.add(Fact::Retained {
                connection,
                channel: channel_number(name.expect("it names its channel")),
                order: None,
            }),
            "pusher_internal:subscription_count" => trace.add(Fact::Count {
                connection,
                channel: channel_number(name.expect("it names its channel")),
                count: data["subscription_count"].as_u64().expect("a number") as u32,
            }),
            // A node has no memory for another member. The client tries again on a new connection.
            "pusher:subscription_error"
                if frame["data"]["error"]
                    .as_str()
                    .is_some_and(|error| error.ends_with("overloaded")) =>
            {
                self.is_refused = true
            }
            "dunlin:token_accepted" if self.is_authenticating => {
                self.is_authenticating = false;
                trace.add(SessionFact::Authenticated.of(connection));
            }
            // The token has expired while the gateway waited for the channel of its user.
            "pusher:error" if self.is_authenticating => self.is_refused = true,
            "dunlin:token_accepted" | "dunlin:token_expiring" => {}
            // It moves no subscription: a client may resume from an older position.
            "dunlin:position" | "pusher:error" => {}
            _ => panic!("connection {connection} does not expect {frame}"),
        }
    }

    fn record_gap(&mut self, connection: Connection, data: &Value, trace: &mut Trace) {
        let name = data["channel"].as_str().expect("it names its channel");
        // A gap in a room only moves the position: members have received the difference.
        if name.starts_with("presence-") {
            return;
        }
        let channel = channel_number(name);
        let gap = parse_gap(data);
        let acknowledged = self
            .with_gap
            .iter()
            .position(|waiting| waiting.as_str() == name);
        // A client without a position has missed nothing that it was promised.
        let rewinds = self.rewinding.iter().any(|other| other.as_str() == name);
        if acknowledged.is_none() || !rewinds {
            trace.add(Fact::Gap {
                connection,
                channel,
                gap,
            });
        }
        if let Some(at) = acknowledged {
            self.with_gap.swap_remove(at);
            trace.add(Fact::Attached {
                connection,
                channel,
                position: gap.latest,
            });
        }
    }
}

fn command(event: &str, data: &Value) -> Vec<u8> {
    let text = json!({ "event": event, "data": data }).to_string();
    encode_frame(TEXT, text.as_bytes())
}

fn position(value: &Value) -> Option<Position> {
    Some(Position {
        epoch: value["epoch"].as_str()?.parse().ok()?,
        offset: Offset(value["offset"].as_u64()?),
    })
}

fn user(id: &Value) -> User {
    let id = id.as_str().and_then(|id| id.parse().ok());
    id.expect("our users are numbers")
}
