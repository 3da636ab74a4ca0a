//! The routes that the dashboard, `dunlin status` and `dunlin top` read.
//!
//! `/admin/watch` is an event stream. It begins with `whole`, which is the same as
//! `/admin/overview`. Each `change` is a JSON merge patch. A viewer that has missed a change
//! gets `whole` again, so nothing waits for a slow viewer.

use std::convert::Infallible;

use admin_core::routes;
use admin_core::status::channel::{ChannelDetails, ChannelFindings};
use admin_core::status::findings::Findings;
use admin_core::status::overview::Overview;
use admin_core::wire::api::contents::{Members, RecentPublication};
use admin_core::wire::api::inspect::Channel;
use apps_core::edit::Refusal;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use dunlin_config::tokens::Scope;
use futures_util::stream;
use proto::inspection::{Answer, Question};
use proto::time::{Timestamp, UnixTime};

use super::Admin;
use super::admin_requests::unanswered;
use super::inspect::{answer, channel_key};
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::watcher::VIEWERS_MAX;

pub(super) fn add_to(router: &mut Routes) {
    router.other(&routes::WATCH, watch);
    router.json(&routes::FINDINGS, findings);
    router.json(&routes::OVERVIEW, overview);
    router.json(&routes::CHANNEL, channel);
}

async fn findings(call: Call) -> Result<Findings, Refusal> {
    Ok(call.admin.with_view(Findings::of).await)
}

async fn overview(call: Call) -> Result<Overview, Refusal> {
    Ok(call.admin.with_view(Overview::of).await)
}

async fn watch(State(admin): State<Admin>, headers: HeaderMap) -> Response {
    let Some(frames) = admin.frames() else {
        let error =
            format!("this process already serves {VIEWERS_MAX} dashboards; use another one");
        return EarlyResponse::from((503, error)).into_response();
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

/// The state of a channel, its delays and its latest publications. Gateways measure the channel
/// for some seconds after each request.
async fn channel(call: Call) -> Result<ChannelDetails, EarlyResponse> {
    let (key, may_read, admin) = (channel_key(&call)?, call.may_read(), call.admin);
    let mut info = match answer(&admin, Question::Channel { key: key.clone() }).await {
        Answer::Channel(info) => info,
        other => return Err(unanswered(other).into()),
    };
    let findings =
        admin.with_view(|seen| ChannelFindings::of(seen.stats_cache, &key, &info.owner.id));
    let findings = findings.await;
    admin
        .watcher
        .stats_cache()
        .open(Timestamp::now(), key.clone());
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
    Ok(ChannelDetails {
        channel: Channel::from(info),
        findings,
        latest,
        members,
    })
}
