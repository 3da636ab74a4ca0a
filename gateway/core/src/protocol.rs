//! Client protocols, and the one interface between them and the worker.
//!
//! ```text
//!  frame of a client ─▶ Session::receive ─┐   Context    ┌─▶ bytes for the client
//!  Notice ────────────▶ Session::notify ──┼──────────────┤
//!  time ──────────────▶ Session::tick ────┘              └─▶ Action: subscribe, publish, look up, close
//!
//!  Broadcast ─▶ Encoder, once ─▶ shared bytes ─▶ all subscribers, without their sessions
//!                                            └─▶ Session::filter, for filtered subscriptions
//! ```
//!
//! The worker knows subscriptions, positions, outboxes and time. A [`Session`] knows the rest.
//! A protocol is a folder here with a session and its encoders, and an entry in `PROTOCOLS`.
//! The smallest example is `lines`.

pub mod centrifuge;
mod close;
mod context;
mod encoding;
#[cfg(test)]
mod harness;
mod keepalive;
#[doc(hidden)]
pub mod lines;
pub mod mastodon;
mod note;
mod notice;
mod opaque;
pub mod pusher;
mod refusal;
mod session;
mod shared_frame;
pub mod sse;

pub use close::{Close, CloseReason, Farewell};
pub use context::{Action, Activity, Context, Metric, Recover, Subscription, Subscriptions};
pub use encoding::{Encoded, Encoder, Encoding};
pub use note::Note;
pub use notice::{Acknowledgement, Notice, Progress};
pub use opaque::Opaque;
pub use refusal::RefusedRequest;
pub use session::{Frame, GetsCached, Messages, Profile, RequestId, Session, Transport};
pub(crate) use shared_frame::Coding;
pub use shared_frame::SharedFrame;

use crate::token::{Grant, Verified};

/// The encoders of all protocols. This is the only list of protocols in the core.
const PROTOCOLS: &[&[Encoder]] = &[
    pusher::ENCODERS,
    sse::ENCODERS,
    mastodon::ENCODERS,
    centrifuge::ENCODERS,
    lines::ENCODERS,
];

/// Why an order for the sessions of a user ends all its connections, if it does.
pub(crate) fn ends_user(order: &proto::content::Content) -> Option<CloseReason> {
    centrifuge::ends_user(order)
}

/// The token that the answer to a lookup has verified, if it has.
pub(crate) fn grant_in(answer: &Opaque) -> Option<&Grant> {
    use centrifuge::questions::{Answer, Found};
    match (answer.get::<Verified>(), answer.get::<Answer>()) {
        (Some(Ok(grant)), _) => Some(grant),
        (
            _,
            Some(Answer {
                result: Ok(Found::Grant(grant)),
                ..
            }),
        ) => Some(grant),
        _ => None,
    }
}

/// Whether a name contains a line break or another control character. No protocol and no terminal
/// can show these as text.
pub fn has_control(name: &str) -> bool {
    name.chars().any(char::is_control)
}
