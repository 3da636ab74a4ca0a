//! What backends do with users that have signed in.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::any;
use hyper::body::Body as _;
use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};
use proto::error::ErrorCode;
use serde_json::json;

use super::BODY_OVERHEAD;
use super::access::{authenticate, check_body};
use crate::body::read_body;
use crate::context::Context;
use crate::problem::{Problem, refused};
use crate::protocol::pusher::auth;

pub(super) fn routes() -> Router<Context> {
    let path = "/apps/{id}/users/{user}/terminate_connections";
    Router::new().route(path, any(terminate))
}

async fn terminate(
    State(context): State<Context>,
    Path((id, user)): Path<(String, String)>,
    request: Request,
) -> Response {
    let unread = !request.body().is_end_stream();
    if request.method() != Method::POST {
        return refused(Problem::method_not_allowed("POST"), unread);
    }
    let (head, body) = request.into_parts();
    let (app, signed) = match authenticated(&context, &id, &user, &head) {
        Ok(authenticated) => authenticated,
        Err(problem) => return refused(problem, unread),
    };
    match end_all(&context, &app, &user, &signed, &head.headers, body).await {
        Ok(()) => Json(json!({})).into_response(),
        Err(problem) => problem.into_response(),
    }
}

/// SDKs sign the path without percent-encoding, but send it encoded. Both signatures are valid
/// and mean the same user.
fn authenticated(
    context: &Context,
    id: &str,
    user: &str,
    head: &Parts,
) -> Result<(Arc<App>, auth::Signed), Problem> {
    let meant = format!("/apps/{id}/users/{user}/terminate_connections");
    authenticate(context, id, head, Some(&meant))
}

/// Closes all connections that have signed in as a user or have shown a token of the user, at all
/// gateways.
async fn end_all(
    context: &Context,
    app: &App,
    user: &str,
    signed: &auth::Signed,
    headers: &HeaderMap,
    body: Body,
) -> Result<(), Problem> {
    let body = read_body(headers, body, BODY_OVERHEAD, context.bodies.permit(&app.id)).await?;
    check_body(context, signed, &body)?;
    let channel = ChannelName::of_user(user)
        .map_err(|invalid| Problem::new(ErrorCode::BadRequest, invalid.to_string()))?;
    let app = app.id.clone();
    match context.mesh.disconnect(ChannelKey { app, channel }).await {
        Ok(()) => Ok(()),
        Err(code) => {
            let message = "connections of the user may still be open; repeat the request";
            Err(Problem::new(code, message))
        }
    }
}
