//! What backends do with users: they end their connections, revoke their tokens, or block them.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{Json, Response};
use axum::routing::any;
use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::revocation::{self, RevokeRequest};
use proto::time::UnixTime;
use serde_json::json;

use super::BODY_OVERHEAD;
use super::access::{
    authenticate, check_body, {conclude, of_backend},
};
use crate::body::{RequestBody, read_body};
use crate::context::Context;
use crate::core::access::{Authorization, Manage};
use crate::core::work::Party;
use crate::problem::Problem;
use crate::request::parameter;

pub(super) fn routes() -> Router<Context> {
    Router::new()
        .route(
            "/apps/{id}/users/{user}/terminate_connections",
            any(terminate),
        )
        .route("/users/{user}/terminate_connections", any(terminate))
        .route("/apps/{id}/users/{user}/revoke", any(revoke))
}

/// Python's SDK omits the id of the app. Its `auth_key` names the app then.
#[derive(serde::Deserialize)]
struct Route {
    id: Option<String>,
    user: String,
}

async fn terminate(
    State(context): State<Context>,
    Path(Route { id, user }): Path<Route>,
    request: Request,
) -> Response {
    let (head, mut body) = request.into_parts();
    let prefix = id
        .as_ref()
        .map(|id| format!("/apps/{id}"))
        .unwrap_or_default();
    let by_key = || {
        Some(
            context
                .apps()
                .by_key(&parameter(&head.uri, "auth_key")?)?
                .id
                .to_string(),
        )
    };
    let id = id.or_else(by_key).unwrap_or_default();
    let ended = end_all(&context, &id, &prefix, &user, &head, &mut body).await;
    conclude(&context, &id, &head, &body, ended.map(|()| Json(json!({}))))
}

/// Closes all connections that have signed in as a user or have shown a token of the user, at all
/// gateways. `prefix`: the part of the path that names the app.
async fn end_all(
    context: &Context,
    id: &str,
    prefix: &str,
    user: &str,
    head: &Parts,
    body: &mut Body,
) -> Result<(), Problem> {
    let path = format!("{prefix}/users/{user}/terminate_connections");
    let (_, user, _) = authorize(context, id, user, &path, head, body).await?;
    context.mesh.disconnect(user).await.map_err(|code| {
        let message = "connections of the user may still be open; repeat the request";
        Problem::new(code, message)
    })
}

async fn revoke(
    State(context): State<Context>,
    Path((id, user)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (head, mut body) = request.into_parts();
    let revoked = async {
        let path = format!("/apps/{id}/users/{user}/revoke");
        let (app, user, body) = authorize(&context, &id, &user, &path, &head, &mut body).await?;
        let bad = |why: String| Problem::new(ErrorCode::BadRequest, why);
        let request = RevokeRequest::parse(body.text()).map_err(bad)?;
        let change = request.check(&app, UnixTime::now());
        let change = change.map_err(|why| bad(why.to_string()))?;
        let revoked = context.mesh.revoke(user, change).await;
        revoked.map_err(|code| Problem::new(code, revocation::failure(code)))
    };
    let revoked = revoked.await.map(|_| Json(json!({})));
    conclude(&context, &id, &head, &body, revoked)
}

/// Checks a signed request about a user, and returns the user's channel. SDKs sign the path without
/// percent-encoding, but send it encoded. Both signatures are valid and mean the same user.
async fn authorize(
    context: &Context,
    id: &str,
    user: &str,
    plain_path: &str,
    head: &Parts,
    body: &mut Body,
) -> Result<(Arc<App>, Authorization<Manage>, RequestBody), Problem> {
    if head.method != Method::POST {
        return Err(Problem::method_not_allowed("POST"));
    }
    let (app, signed) = authenticate(context, id, head, Some(plain_path))?;
    let reservation = context.bodies.reservation(&app.id, Party::Backend);
    let body = read_body(
        &head.headers,
        std::mem::take(body),
        BODY_OVERHEAD,
        reservation,
    )
    .await?;
    check_body(context, &signed, &body)?;
    let channel = ChannelName::of_user(user)
        .map_err(|invalid| Problem::new(ErrorCode::BadRequest, invalid.to_string()))?;
    let user = of_backend(context, &app, &channel)?;
    Ok((app, user, body))
}
