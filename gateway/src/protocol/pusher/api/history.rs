//! The history of a channel: `GET …/history` and `POST …/clear_history`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::Method;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use proto::app::App;
use proto::error::ErrorCode;
use serde_json::{Value, json};

use super::BODY_OVERHEAD;
use super::access::{
    authenticate, check_body, unknown_app, {conclude, of_backend},
};
use super::channel::{channel_name, name_in};
use crate::answers::AnswerRoom;
use crate::body::read_body;
use crate::context::Context;
use crate::core::access::{Authorization, Caller, Principal, ReadHistory};
use crate::core::history;
use crate::core::token::Grant;
use crate::core::work::Party;
use crate::cors;
use crate::problem::Problem;
use crate::protocol::pusher::page;
use crate::request::{bearer, origin};

pub(super) fn routes() -> Router<Context> {
    Router::new()
        .route("/apps/{id}/channels/{name}/history", any(history))
        .route(
            "/apps/{id}/channels/{name}/clear_history",
            any(clear_history),
        )
}

async fn history(
    State(context): State<Context>,
    Path((id, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let app = context.apps().by_id(&id).cloned();
    if head.method == Method::OPTIONS {
        return cors::preflight(app.as_deref(), &head.headers, "GET", "authorization");
    }
    let headers = [
        (CONTENT_TYPE, "application/json"),
        (CACHE_CONTROL, "no-store"),
    ];
    let page = read(&context, &id, &name, &head).await;
    let mut response = conclude(
        &context,
        &id,
        &head,
        &body,
        page.map(|page| (headers, page)),
    );
    if let Some(app) = &app {
        cors::allow_origin(response.headers_mut(), app, origin(&head.headers));
    }
    response
}

async fn read(context: &Context, id: &str, name: &str, head: &Parts) -> Result<Bytes, Problem> {
    if head.method != Method::GET {
        return Err(Problem::method_not_allowed("GET, OPTIONS"));
    }
    let (authorization, client) = match bearer(&head.headers) {
        Some(token) => {
            let (authorization, client) = authorize(context, id, name, head, token).await?;
            (authorization, Some(client))
        }
        None => {
            let meant = format!("/apps/{id}/channels/{name}/history");
            let (app, signed) = authenticate(context, id, head, Some(&meant))?;
            (
                of_backend(context, &app, &name_in(signed.alphabet, name)?)?,
                None,
            )
        }
    };
    let party = client.as_ref().map_or(Party::Backend, |_| Party::Clients);
    let (from, limit) = history::parse_query(head.uri.query().unwrap_or_default())
        .map_err(|message| Problem::new(ErrorCode::BadRequest, message))?;
    let mut room = AnswerRoom::new(&context.answers, &authorization.key().app, party);
    room.reserve_page().await?;
    let page = context
        .histories
        .read(&authorization, from, limit)
        .await
        .map_err(Problem::of_owner)?;
    if let Some((app, grant)) = &client {
        context.confirm_token(app, grant).await?;
    }
    room.add(page.iter().map(|(_, message)| message.bytes()).sum())
        .await?;
    Ok(room.encode(move || page::encode(&page)).await)
}

/// The right of a client with this token, and its app and grant.
async fn authorize(
    context: &Context,
    id: &str,
    name: &str,
    head: &Parts,
    token: &str,
) -> Result<(Authorization<ReadHistory>, (Arc<App>, Grant)), Problem> {
    let checked = context.admission.check_rate(context.counted_address(head));
    checked.map_err(|refusal| context.too_often(refusal, "too many requests from this address"))?;
    let app: Arc<App> = context.apps().by_id(id).cloned().ok_or_else(unknown_app)?;
    let grant = context.verify_token(&app, token).await?;
    context.admit_request(&app, Party::Clients)?;
    let namespace_rules = context.namespace_rules();
    let (caller, channel) = (
        Caller {
            grant: Some(&grant),
            ..Caller::new(&app, &namespace_rules, Principal::Client)
        },
        channel_name(name)?,
    );
    let authorization = caller
        .require(&channel)
        .map_err(|rule| Problem::of_rule(&channel, rule))?;
    Ok((authorization, (app, grant)))
}

async fn clear_history(
    State(context): State<Context>,
    Path((id, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (head, mut body) = request.into_parts();
    let cleared = clear(&context, &id, &name, &head, &mut body).await;
    conclude(&context, &id, &head, &body, cleared.map(axum::Json))
}

async fn clear(
    context: &Context,
    id: &str,
    name: &str,
    head: &Parts,
    body: &mut Body,
) -> Result<Value, Problem> {
    if head.method != Method::POST {
        return Err(Problem::method_not_allowed("POST"));
    }
    let meant = format!("/apps/{id}/channels/{name}/clear_history");
    let (app, signed) = authenticate(context, id, head, Some(&meant))?;
    let (body, permit) = (
        std::mem::take(body),
        context.bodies.reservation(&app.id, Party::Backend),
    );
    let body = read_body(&head.headers, body, BODY_OVERHEAD, permit).await?;
    check_body(context, &signed, &body)?;
    match context
        .histories
        .clear(of_backend(context, &app, &name_in(signed.alphabet, name)?)?)
        .await
    {
        Ok(position) => Ok(json!({ "position": position.to_string() })),
        Err(code @ ErrorCode::UpgradePending) => Err(Problem::of_owner(code)),
        Err(code) => {
            let message = "the history may not be cleared; repeat the request";
            Err(Problem::new(code, message))
        }
    }
}
