//! `/admin/channels` and `/admin/channel/…`: lists, members, histories and test events. Only
//! gateways can query owners and publish, so each request becomes an errand for one of them.

pub(super) mod owners;

use admin_core::wire::api::channels::{ChannelList, HistorySearch, TestEvent};
use admin_core::wire::errand::Inquiry;
use admin_core::wire::errand::{Errand, not_understood};
use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use dunlin_config::tokens::{Holder, Scope};
use proto::channel::ChannelKey;
use proto::content::EVENT_BYTES_MAX;
use proto::id::AppId;
use proto::inspection::Question;

use super::access::names_user;
use super::actions::ChangeRequest;
use super::errands::{QUICK, ask, ask_all, gateway_of, peers};
use super::parameters::Parameters;
use super::{Admin, ErrorResponse, NOT_A_NODE, Role};

pub(super) fn reading() -> Router<Admin> {
    Router::new()
        .route("/admin/channels", get(list))
        .route("/admin/channel/members", get(members))
        .route("/admin/channel/history", get(history))
}

pub(super) fn changing() -> Router<Admin> {
    Router::new().route("/admin/channel/publish", post(publish))
}

async fn list(
    State(admin): State<Admin>,
    Extension(holder): Extension<Holder>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let given = Parameters::of_query(query.as_deref(), &["app", "prefix", "after", "limit"])?;
    let app: AppId = given.required("app")?;
    // Timelines are named after accounts.
    if app == proto::mastodon::app() {
        admin.check_content(
            holder.may(Scope::ContentRead),
            "the list of Mastodon's timelines",
        )?;
    }
    let hides_users = !holder.may(Scope::ContentRead);
    let errand = Errand::Channels {
        app: app.clone(),
        prefix: given.optional("prefix")?.unwrap_or_default(),
        after: given.optional("after")?,
        limit: given.limit()?,
        hides_users,
    };
    let listed = ask(&admin, &gateway_of(&admin, &app).await?, errand).await?;
    let mut list: ChannelList = serde_json::from_value(listed).map_err(|_| not_understood())?;
    // A gateway of 0.3.0 leaves nothing out.
    let mut names = list.channels.iter().map(|listed| listed.name.as_str());
    if hides_users && names.any(|name| names_user(&app, name)) {
        admin.check_content(false, "until all gateways are upgraded, this list")?;
    }
    count_subscribers(&admin, &app, &mut list).await;
    Ok(Json(list).into_response())
}

/// An owner knows the numbers only for an app with `subscription_count`.
async fn count_subscribers(admin: &Admin, app: &AppId, list: &mut ChannelList) {
    if list
        .channels
        .iter()
        .all(|listed| listed.subscribers.is_some())
    {
        return;
    }
    let Ok(gateways) = peers(admin, Question::Gateways).await else {
        return;
    };
    let keys = list.channels.iter().map(|listed| ChannelKey {
        app: app.clone(),
        channel: listed.name.clone(),
    });
    let errand = Errand::Inquiry(Inquiry::Counts(keys.collect()));
    let (counts, missing) = ask_all::<Vec<u32>>(admin, gateways, errand, QUICK).await;
    for (at, listed) in list.channels.iter_mut().enumerate() {
        let at_gateways = counts.values().map(|counts| counts.get(at).copied());
        listed.subscribers = at_gateways
            .sum::<Option<u32>>()
            .filter(|_| missing.is_empty());
    }
}

async fn members(
    State(admin): State<Admin>,
    Extension(holder): Extension<Holder>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    admin.check_content(holder.may(Scope::ContentRead), "the list of members")?;
    let given = Parameters::of_query(query.as_deref(), &["app", "name", "after", "limit"])?;
    let errand = Errand::Members {
        key: given.key()?,
        after: given.optional("after")?,
        limit: given.limit()?,
    };
    respond(&admin, &given.required("app")?, errand).await
}

async fn history(
    State(admin): State<Admin>,
    Extension(holder): Extension<Holder>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let known = ["app", "name", "search", "event", "before", "limit"];
    let given = Parameters::of_query(query.as_deref(), &known)?;
    let search = HistorySearch {
        key: given.key()?,
        text: given.optional("search")?,
        event: given.optional("event")?,
        before: given.optional("before")?,
        limit: given.limit()?,
        shows_content: holder.may(Scope::ContentRead),
        bytes: 0,
    };
    // The matches would reveal the content.
    if search.text.is_some() {
        admin.check_content(holder.may(Scope::ContentRead), "a search in a history")?;
    }
    respond(&admin, &given.required("app")?, Errand::History(search)).await
}

async fn publish(mut request: ChangeRequest) -> Result<Response, ErrorResponse> {
    let step = request.take_step()?;
    let admin = &request.admin;
    // A gateway cannot record an event for the cluster.
    if admin.role == Role::Gateway {
        return Err((404, NOT_A_NODE.into()).into());
    }
    let given = Parameters::of_body(&request.body, &["app", "name", "event", "data"])?;
    let event = TestEvent {
        key: given.key()?,
        event: given.required("event")?,
        data: given.optional("data")?.unwrap_or_default(),
    };
    for (name, text, most) in [
        ("event", &event.event, EVENT_BYTES_MAX),
        ("data", &event.data, TestEvent::DATA_BYTES_MAX),
    ] {
        if text.len() > most {
            return Err((
                400,
                format!("{name}: a test event has at most {most} bytes here"),
            )
                .into());
        }
    }
    let app = event.key.app.clone();
    let gateway = gateway_of(admin, &app).await?;
    ask(admin, &gateway, Errand::Check(event.clone())).await?;
    if let Some(response) = step.respond(&event.plan()) {
        return Ok(response);
    }
    // The event names no channel, because a name can contain the id of a user.
    match ask(admin, &gateway, Errand::Publish(event)).await {
        Ok(receipt) => {
            request.record(format!("published a test event in app {app}"));
            Ok(Json(receipt).into_response())
        }
        Err((status, why)) => {
            request.record(format!("sent an unconfirmed test event in app {app}"));
            Err((
                status,
                format!(
                    "the event is not confirmed, so check the history before you repeat it: {why}"
                ),
            )
                .into())
        }
    }
}

async fn respond(admin: &Admin, app: &AppId, errand: Errand) -> Result<Response, ErrorResponse> {
    let gateway = gateway_of(admin, app).await?;
    Ok(Json(ask(admin, &gateway, errand).await?).into_response())
}
