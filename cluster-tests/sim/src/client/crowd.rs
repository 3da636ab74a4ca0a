//! A crowd: the clients of a third app, which all come to one gateway at once. Each subscribes, resumes
//! or rewinds a channel with a large history, and counts the bytes that it receives.

use gateway_core::history::Rewind;
use gateway_core::hub::ConnectionIndex;
use gateway_core::uplink::{Action, OwnerRequest};
use proto::app::App;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::position::Epoch;
use proto::time::UnixTime;
use serde_json::json;

use super::socket::{TEXT, encode_frame};
use super::{KEY, Peer, SECRET};
use crate::coverage::Case;
use crate::trace::Trace;

const APP: &str = "crowd";
/// The messages in the history of each channel.
pub const MESSAGES: u8 = 12;
/// One of them fits the smallest `max_payload`.
const MESSAGE_BYTES: usize = 12_000;

/// Their app.
pub fn app() -> App {
    App::new(APP.parse().expect("a valid id"), KEY, SECRET)
}

/// Whether a channel belongs to their app.
pub fn owns(key: &ChannelKey) -> bool {
    key.app.as_str() == APP
}

/// The order with which their backend adds a message to a channel.
pub fn publish(channel: u8, accepted_at: UnixTime) -> OwnerRequest {
    OwnerRequest::unchecked(
        app().channel(name(channel).parse().expect("a valid name")),
        Action::Publish(Content::new("story", "x".repeat(MESSAGE_BYTES))),
        accepted_at,
    )
}

fn name(channel: u8) -> String {
    format!("story.{channel}")
}

/// What a client wants of the history of its channel.
#[derive(Debug, Clone, Copy)]
pub enum Wish {
    Nothing,
    /// It resumes from the beginning of this epoch.
    Resume(Epoch),
    Rewind,
}

impl Wish {
    /// The bytes with which a Pusher client subscribes.
    pub fn greeting(self, channel: u8) -> Vec<u8> {
        let mut data = json!({ "channel": name(channel) });
        match self {
            Self::Nothing => {}
            Self::Resume(epoch) => {
                data["recover"] = json!({ "epoch": epoch.to_string(), "offset": 0 })
            }
            Self::Rewind => data["rewind"] = Rewind::Messages(MESSAGES.into()).to_string().into(),
        }
        let command = json!({ "event": "pusher:subscribe", "data": data });
        encode_frame(TEXT, command.to_string().as_bytes())
    }
}

/// A connected client.
#[derive(Debug)]
pub struct Guest {
    pub index: ConnectionIndex,
    pub peer: Peer,
    pub wish: Wish,
    pub received_bytes: usize,
}

impl Guest {
    /// Reads all that has arrived.
    pub fn read(&mut self) {
        self.peer.read(|bytes| {
            self.received_bytes += bytes.len();
            Some(bytes.len()).filter(|length| *length > 0)
        });
    }

    /// Counts whether it has received the whole history.
    pub fn leave(self, trace: &Trace) {
        let case = match self.wish {
            Wish::Nothing => return,
            Wish::Resume(_) => Case::CrowdResumed,
            Wish::Rewind => Case::CrowdRewound,
        };
        if self.received_bytes >= usize::from(MESSAGES) * MESSAGE_BYTES {
            trace.count(case);
        }
    }
}
