//! A small protocol that only tests serve. It shows what a client protocol consists of, and uses
//! the parts of the interface that the others do not need.
//!
//! All frames are binary. A frame of a client has one command per line:
//!
//! ```text
//!  1 AUTH token    ─▶ the shell looks the token up ─▶ 1 OK, or 1 ERROR invalid token
//!  2 SUB chat:7    ─▶ 2 OK, and then for each message: chat:7 event bytes
//!  3 UNSUB chat:7  ─▶ 3 OK
//! ```
//!
//! Names have the wide alphabet, and payloads arrive unchanged. When the token expires, the server
//! closes with 4401.

use std::time::Duration;

use bytes::Bytes;
use proto::channel::{Alphabet, ChannelName};
use proto::publication::Body;
use proto::time::Timestamp;

use super::keepalive::Keepalive;
use super::{
    Action, Activity, Close, CloseReason, Context, Encoded, Encoder, Encoding, Farewell, Frame,
    Messages, Notice, Opaque, Profile, RequestId, Session, Subscription,
};
use crate::access::{Caller, Principal, Proof};
use crate::broadcast::Broadcast;
use crate::websocket::binary_frame;
use crate::work::Work;

/// The route has no key: the shell chooses the app.
pub const ROUTE: &str = "/lines";

pub(super) const ENCODERS: &[Encoder] = &[Encoder {
    name: "lines",
    encode,
    is_replayable: true,
}];

const LINE: Encoding = Encoding::named("lines");

/// The question of a lookup.
#[derive(Debug)]
pub struct Token(pub String);

/// The answer: how long the token is valid. `None`: it is not.
#[derive(Debug)]
pub struct Validity(pub Option<Duration>);

#[derive(Debug, Default)]
struct LinesSession {
    /// `None`: the client has shown no valid token.
    expires_at: Option<Timestamp>,
    keepalive: Keepalive,
}

/// The session of a new client.
pub fn session() -> Box<dyn Session> {
    Box::<LinesSession>::default()
}

fn encode(broadcast: &Broadcast) -> Encoded {
    let Some(Body::Message(content)) = broadcast.body() else {
        return Encoded::Nothing;
    };
    let head = format!("{} {} ", broadcast.key.channel, content.event);
    let payload = [head.as_bytes(), content.data.as_bytes()].concat();
    Encoded::Frame(binary_frame(&payload).into())
}

impl Session for LinesSession {
    fn protocol(&self) -> &'static str {
        "lines"
    }

    fn profile(&self) -> Profile {
        Profile {
            messages: Messages::Any,
            ..Profile::WEBSOCKET
        }
    }

    fn open(&mut self, _context: &mut Context<'_>) {}

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        let Frame::Binary(bytes) = frame else {
            reply(None, "ERROR send binary frames", context);
            return None;
        };
        let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
        let line = String::from_utf8_lossy(lines.next()?);
        let (id, command) = line.split_once(' ').unwrap_or_default();
        let request = id.parse().ok().map(RequestId);
        if let Err(message) = self.handle(command, request, context) {
            reply(request, &format!("ERROR {message}"), context);
        }
        lines
            .next()
            .filter(|rest| !rest.is_empty())
            .map(Frame::Binary)
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        match notice {
            Notice::Subscribed(acknowledgement) => reply(acknowledgement.request, "OK", context),
            Notice::Answer {
                answer, request, ..
            } => match answer.get() {
                Some(Validity(Some(valid_for))) => {
                    self.expires_at = Some(context.now + *valid_for);
                    reply(request, "OK", context);
                }
                _ => reply(request, "ERROR invalid token", context),
            },
            _ => {}
        }
    }

    fn due(&self, activity: &Activity) -> Duration {
        self.keepalive.due(activity.timeout, activity)
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        self.keepalive.tick(context.activity().timeout, context);
    }

    fn expires_at(&self, _: Timestamp) -> Option<Timestamp> {
        self.expires_at
    }

    fn farewell(&self, close: &Close) -> Farewell {
        let code = if close.reason == CloseReason::TokenExpired {
            4401
        } else {
            4500
        };
        Farewell::WebSocket {
            last: Bytes::new(),
            close: Some((code, close.message.clone())),
        }
    }
}

impl LinesSession {
    fn handle(
        &self,
        command: &str,
        request: Option<RequestId>,
        context: &mut Context<'_>,
    ) -> Result<(), &'static str> {
        let channel = |name| ChannelName::new(name, Alphabet::Wide).map_err(|_| "invalid channel");
        let action = match command.split_once(' ') {
            Some(("AUTH", token)) => Action::Lookup {
                question: Opaque::new(Token(token.into())),
                request,
                work: Work::default(),
            },
            Some(("SUB", _)) if self.expires_at.is_none() => return Err("no token"),
            Some(("SUB", name)) => {
                let channel = channel(name)?;
                let count = context.subscriptions.count() + 1;
                if context
                    .check_subscriptions(Principal::Client, count)
                    .is_err()
                {
                    return Err("too many subscriptions");
                } else if context.rules(&channel).has_roster() || context.is_subscribed(&channel) {
                    return Err("not available");
                }
                // The token stands for the backend's consent to every channel.
                let caller = Caller {
                    proof: Proof::Approval,
                    ..context.caller(Principal::Client)
                };
                let authorization = caller.require(&channel).map_err(|_| "not available")?;
                Action::Subscribe(Subscription {
                    request,
                    ..Subscription::new(authorization, LINE)
                })
            }
            Some(("UNSUB", name)) => {
                let channel = channel(name)?;
                reply(request, "OK", context);
                Action::Unsubscribe(channel)
            }
            _ => return Err("unknown command"),
        };
        context.act(action);
        Ok(())
    }
}

/// A reply without a request has the id 0.
fn reply(request: Option<RequestId>, text: &str, context: &mut Context<'_>) {
    let id = request.map_or(0, |RequestId(id)| id);
    context.send(binary_frame(format!("{id} {text}").as_bytes()));
}

#[cfg(test)]
mod tests;
