//! The HTTP API of backends: publishing events, and questions about channels and users.

use axum::Router;

use crate::context::Context;

pub(super) mod access;
mod channel;
pub(super) mod events;
mod history;
mod listing;
pub(super) mod publishing;
mod users;

/// Maximum size of a body without the data of its events: names, channels, and JSON syntax.
const BODY_OVERHEAD: usize = 64 * 1_024;

/// The response header with the position of a publication.
const POSITION: &str = "dunlin-position";

pub(super) fn routes() -> Router<Context> {
    publishing::routes()
        .merge(channel::routes())
        .merge(history::routes())
        .merge(listing::routes())
        .merge(users::routes())
}
