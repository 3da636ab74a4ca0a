//! The Centrifuge protocol, version 2, in JSON and Protobuf.
//! <https://centrifugal.dev/docs/transports/client_protocol>
//!
//! ```text
//!   bytes ─▶ form ─▶ session ─┬─ connecting    token or proxy, server-side subscriptions, expiry
//!                             ├─ subscribing   authorize ─▶ enter ─▶ subscribe ─▶ live
//!                             ├─ delivering    the acknowledgement, recovery, pushes
//!                             ├─ ordered       subscriptions of the server API, from and to positions
//!                             ├─ requests      publish, history, presence, rpc: the shell answers
//!                             └─ orders        what the server API tells a user's connections
//! ```
//!
//! Channel names have the [wide alphabet](proto::channel::Alphabet::Wide). Positions are Dunlin's
//! own, so offsets have holes where members have joined or left.

pub mod api;
mod backend_json;
mod broadcasts;
pub mod codes;
mod command;
mod connecting;
pub mod convert;
mod delivering;
mod expiry;
mod filter;
mod form;
mod library;
pub mod messages;
mod ordered;
mod orders;
pub mod questions;
mod refusal;
mod requests;
mod session;
mod subscribing;
mod subscription;
mod terms;
#[cfg(test)]
mod tests;

pub(super) use broadcasts::ENCODERS;
pub use form::Form;
pub use orders::ControlMessage;
pub(super) use orders::ends_user;
pub use refusal::Refusal;
pub use requests::{publish_answer, publish_request};
pub use session::{Opening, session};
pub use terms::Terms;
