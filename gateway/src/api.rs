//! The HTTP API of backends: publishing events, and questions about channels and users.

use axum::Router;

use crate::context::Context;

mod access;
mod body;
mod channel;
mod listing;
pub(crate) mod publishing;
mod users;

pub(crate) use body::read_body;
pub(crate) use publishing::publish;

/// Maximum size of a body without the data of its events: names, channels, and JSON syntax.
const BODY_OVERHEAD: usize = 64 * 1_024;

pub(crate) fn routes() -> Router<Context> {
    publishing::routes()
        .merge(channel::routes())
        .merge(listing::routes())
        .merge(users::routes())
}
