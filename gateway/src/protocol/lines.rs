//! Shell of the core's test protocol. It shows all that a protocol needs here: its routes and its
//! lookups. Its route has no key, so its clients belong to the first app.

mod tests;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
use futures_util::future::BoxFuture;
use gateway_core::protocol::lines::{ROUTE, Token, Validity, session};

use super::{Close, CloseReason, Frontend, Opaque};
use crate::connect::{Attempt, websocket};
use crate::context::Context;
use crate::core::worker::Transport;

#[derive(Debug)]
pub(super) struct LinesFrontend;

impl Frontend for LinesFrontend {
    fn routes(self: Arc<Self>, _: &Context) -> Router<Context> {
        Router::new().route(ROUTE, get(connect))
    }

    /// A valid token is a number: the seconds for which it is valid.
    fn look_up(&self, question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        let Token(token) = question.get()?;
        let validity = Validity(token.parse().ok().map(Duration::from_secs));
        Some(Box::pin(async { Opaque::new(validity) }))
    }
}

async fn connect(State(context): State<Context>, request: Request) -> Response {
    let app = context.apps().iter().next().cloned();
    let attempt = Attempt::new(context, request, Transport::WebSocket);
    match app {
        Some(app) => websocket::accept(attempt, session(), &app).await,
        None => {
            let close = Close::new(CloseReason::UnknownApp, "there is no app");
            websocket::refuse(attempt, session(), None, close).await
        }
    }
}
