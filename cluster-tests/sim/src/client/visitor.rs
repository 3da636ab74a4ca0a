//! The clients of the app that revokes tokens. Each has one token, and stays for a few seconds. Their
//! promise is about what does not reach them, so they only search their bytes for messages.

use std::sync::Arc;
use std::time::Duration;

use gateway_core::access::{Caller, Principal, Proof};
use gateway_core::history::Rewind;
use gateway_core::hub::ConnectionIndex;
use gateway_core::protocol::centrifuge::{self, Form};
use gateway_core::protocol::{pusher, sse};
use gateway_core::token::{self, Claims};
use gateway_core::worker::NewClient;
use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};
use proto::rules::NamespaceRules;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::socket::{TEXT, encode_frame};
use super::{KEY, Peer, SECRET};
use crate::clock::{BEGINNING, Moment};
use crate::trace::{Credential, Protocol, RevocationFact, Secret, Trace, User};

const APP: &str = "club";
const CHANNEL: &str = "private-club";
const LIFE: Duration = Duration::from_secs(600);
const REWIND: Rewind = Rewind::Messages(5);
/// What precedes the number in the data of a message.
const MARK: &str = "secret-";

/// Their app.
pub fn app() -> App {
    let mut app = App::new(APP.parse().expect("a valid id"), KEY, SECRET);
    (app.revocable_for, app.client_events) = (Some(LIFE), true);
    app
}

/// Whether a channel belongs to their app.
pub fn owns(key: &ChannelKey) -> bool {
    key.app.as_str() == APP
}

/// The channel to which all of them subscribe.
pub fn channel() -> ChannelKey {
    app().channel(CHANNEL.parse().expect("a valid name"))
}

/// The channel of a user.
pub fn channel_of(user: User) -> ChannelKey {
    app().channel(ChannelName::of_user(&user.to_string()).expect("a valid id"))
}

/// The time of their backend, by which their tokens are verified too.
pub fn time(now: Moment) -> UnixTime {
    UnixTime(BEGINNING + now.0)
}

/// The data of a message.
pub fn data(secret: Secret) -> String {
    format!("{MARK}{secret};")
}

/// The first whole message in some bytes, and where it ends.
pub fn find_secret(bytes: &[u8]) -> Option<(Secret, usize)> {
    let mut windows = bytes.windows(MARK.len());
    let start = windows.position(|text| text == MARK.as_bytes())? + MARK.len();
    let end = start + bytes[start..].iter().position(|byte| *byte == b';')?;
    Some((str::from_utf8(&bytes[start..end]).ok()?.parse().ok()?, end))
}

/// The token with these claims.
pub fn token(Credential { user, issued_at }: Credential) -> String {
    let claims = Claims {
        exp: issued_at + LIFE.as_secs(),
        iat: Some(issued_at),
        sub: Some(user.to_string()),
        subscribe: vec![CHANNEL.into()],
        client_events: vec![CHANNEL.into()],
        ..Claims::default()
    };
    token::issue(KEY, &proto::app::Secret::new(SECRET), &claims)
}

/// What a client is going to do.
#[derive(Debug, Clone, Copy)]
pub struct Visit {
    pub protocol: Protocol,
    pub credential: Credential,
    pub rewinds: bool,
    pub until: Moment,
}

/// A connected client.
#[derive(Debug)]
pub struct Visitor {
    pub visit: Visit,
    pub index: ConnectionIndex,
    pub peer: Peer,
}

impl Visit {
    /// Its session. The routes check no revocation state here, as if each revocation came just after their check.
    pub fn session(&self, namespace_rules: &NamespaceRules) -> NewClient {
        let app = Arc::new(app());
        let session = match self.protocol {
            Protocol::Pusher => pusher::session(),
            Protocol::Centrifuge => {
                centrifuge::session(Form::WebSocket, centrifuge::Opening::default())
            }
            Protocol::EventStream => {
                let caller = Caller {
                    proof: Proof::Approval,
                    ..Caller::new(&app, namespace_rules, Principal::Client)
                };
                let Credential { user, issued_at } = self.credential;
                sse::session(sse::Request {
                    channels: Vec::from_iter(caller.require(&channel().channel).ok()),
                    cursor: vec![None],
                    rewind: self.rewinds.then_some(REWIND),
                    user: Some((channel_of(user).channel, issued_at)),
                    envelope: false,
                    counts: false,
                    valid_for: Some(LIFE),
                })
            }
            Protocol::Mastodon => unreachable!("its tokens are not revoked by an app"),
        };
        NewClient::Admitted(app, session.into())
    }

    /// The bytes with which it subscribes.
    pub fn greeting(&self) -> Vec<u8> {
        let token = token(self.credential);
        match self.protocol {
            Protocol::Pusher => {
                let rewind = self.rewinds.then(|| REWIND.to_string());
                let data = json!({ "channel": CHANNEL, "auth": token, "rewind": rewind });
                frame(&json!({ "event": "pusher:subscribe", "data": data }))
            }
            Protocol::Centrifuge => [
                frame(&json!({ "id": 1, "connect": { "token": token } })),
                frame(&json!({ "id": 2, "subscribe": { "channel": CHANNEL } })),
            ]
            .concat(),
            _ => Vec::new(),
        }
    }

    /// The bytes with which it publishes. `None`: its protocol cannot.
    pub fn message(&self, secret: Secret) -> Option<Vec<u8>> {
        let data = json!({ "text": data(secret) });
        Some(frame(&match self.protocol {
            Protocol::Pusher => json!({ "event": "client-say", "channel": CHANNEL, "data": data }),
            Protocol::Centrifuge => {
                json!({ "id": secret + 2, "publish": { "channel": CHANNEL, "data": data } })
            }
            _ => return None,
        }))
    }
}

impl Visitor {
    /// Records the messages that have arrived.
    pub fn read(&self, trace: &mut Trace) {
        self.peer.read(|bytes| {
            let (secret, end) = find_secret(bytes)?;
            trace.add(RevocationFact::Received(secret, self.visit.credential).into());
            Some(end)
        });
    }

    /// Whether it has stayed for long enough, or the gateway has ended its connection.
    pub fn is_ended(&self, now: Moment) -> bool {
        self.visit.until <= now || self.peer.is_closed()
    }
}

fn frame(json: &Value) -> Vec<u8> {
    encode_frame(TEXT, json.to_string().as_bytes())
}
