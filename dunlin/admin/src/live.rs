//! The routes that the dashboard, `dunlin status` and `dunlin top` read.
//!
//! `/admin/watch` is an event stream. It begins with `whole`, which is the same as
//! `/admin/overview`. Each `change` is a JSON merge patch. A viewer that has missed a change
//! gets `whole` again, so nothing waits for a slow viewer.

use std::convert::Infallible;

use admin_core::status::channel::ChannelFindings;
use admin_core::status::findings::Findings;
use admin_core::status::overview::Overview;
use admin_core::wire::api::contents::{Members, RecentPublication};
use admin_core::wire::api::inspect::Channel;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Extension, Router};
use dunlin_config::tokens::{Holder, Scope};
use futures_util::stream;
use proto::inspection::{Answer, Question};
use proto::time::{Timestamp, UnixTime};
use serde_json::json;

use super::inspect::{ChannelQuery, answer, respond};
use super::watcher::VIEWERS_MAX;
use super::{Admin, problem};

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/watch", get(watch))
        .route(
            "/admin/findings",
            get(async |State(admin): State<Admin>| Json(admin.with_view(Findings::of).await)),
        )
        .route(
            "/admin/overview",
            get(async |State(admin): State<Admin>| Json(admin.with_view(Overview::of).await)),
        )
        .route("/admin/channel", get(channel))
        .route("/admin/whoami", get(whoami))
}

async fn watch(State(admin): State<Admin>, headers: HeaderMap) -> Response {
    let Some(frames) = admin.frames() else {
        let error =
            format!("this process already serves {VIEWERS_MAX} dashboards; use another one");
        return problem(StatusCode::SERVICE_UNAVAILABLE, error);
    };
    // The stream ends when its token is removed from the file.
    let is_allowed = move || admin.admit(&headers, Scope::ClusterRead).is_ok();
    let events = stream::unfold(
        (frames, None, is_allowed),
        async |(mut frames, last, is_allowed)| {
            let next = frames.wait_for(|frame| frame.as_ref().map(|frame| frame.number) > last);
            let frame = next.await.ok()?.clone().filter(|_| is_allowed())?;
            let text = if last.is_some_and(|last| last + 1 == frame.number) {
                frame.change.clone()
            } else {
                frame.whole()
            };
            Some((
                Ok::<_, Infallible>(text),
                (frames, Some(frame.number), is_allowed),
            ))
        },
    );
    let headers = [
        (CONTENT_TYPE, "text/event-stream"),
        (CACHE_CONTROL, "no-store, no-transform"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, Body::from_stream(events)).into_response()
}

async fn whoami(State(admin): State<Admin>, Extension(holder): Extension<Holder>) -> Response {
    let scopes: Vec<_> = holder.scopes.iter().map(|scope| scope.as_str()).collect();
    Json(json!({ "name": holder.name, "scopes": scopes, "tokens": admin.tokens.is_some() }))
        .into_response()
}

/// The state of a channel, its delays and its latest publications. Gateways measure the channel
/// for some seconds after each request.
async fn channel(
    State(admin): State<Admin>,
    Extension(holder): Extension<Holder>,
    Query(which): Query<ChannelQuery>,
) -> Response {
    let key = match which.key() {
        Ok(key) => key,
        Err(problem) => return *problem,
    };
    let mut info = match answer(&admin, Question::Channel { key: key.clone() }).await {
        Answer::Channel(info) => info,
        other => return respond(other),
    };
    let findings = admin.with_view(|seen| ChannelFindings::of(seen.board, &key, &info.owner.id));
    let findings = findings.await;
    admin.watcher.board().open(Timestamp::now(), key.clone());
    let may_read = holder.may(Scope::ContentRead);
    let latest = match answer(&admin, Question::Latest { key }).await {
        Answer::Latest(excerpts) => {
            let now = UnixTime::now();
            let row = |excerpt| RecentPublication::of(excerpt, now, may_read);
            Some(excerpts.into_iter().map(row).collect::<Vec<_>>())
        }
        _ => None,
    };
    let members = info
        .members
        .take()
        .map(|members| Members::of(*members, may_read));
    Json(json!({ "channel": Channel::from(info), "findings": findings, "latest": latest, "members": members }))
        .into_response()
}
