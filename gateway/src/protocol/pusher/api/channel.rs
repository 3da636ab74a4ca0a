//! Questions about one channel. Each goes to the owner of the channel, because only the owner
//! knows the answer.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{Json, Response};
use axum::routing::any;
use bytes::Bytes;
use proto::app::App;
use proto::channel::{Alphabet, CACHE_AGE, ChannelName};
use proto::error::ErrorCode;
use proto::message::{CachedEvent, ChannelCounts, QueryAnswer, QueryKind};
use proto::namespace::Presence;
use proto::surrogates;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::access::{
    authenticate, {conclude, of_backend},
};
use crate::answers;
use crate::context::Context;
use crate::core::access::{ReadHistory, ReadMembers};
use crate::core::work::Party;
use crate::members::{List, Unanswered};
use crate::problem::Problem;
use crate::protocol::pusher::info::Info;
use crate::request::parameter;

pub(super) fn routes() -> Router<Context> {
    Router::new()
        .route("/apps/{id}/channels/{name}", any(channel))
        .route("/apps/{id}/channels/{name}/users", any(users))
}

async fn channel(
    State(context): State<Context>,
    Path((id, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let found = describe(&context, &id, &name, &head).await;
    conclude(&context, &id, &head, &body, found.map(Json))
}

async fn describe(context: &Context, id: &str, name: &str, head: &Parts) -> Result<Value, Problem> {
    let app = authenticate_get(context, id, head)?;
    let channel = channel_name(name)?;
    let bad = |message| Problem::new(ErrorCode::BadRequest, message);
    let info = Info::parse(&parameter(&head.uri, "info").unwrap_or_default()).map_err(bad)?;
    let namespace_rules = context.namespace_rules();
    let rules = namespace_rules.rules(&app.channel(channel.clone()));
    info.check_app(&app)
        .and_then(|()| info.check(&channel, &rules))
        .map_err(bad)?;
    let counts = counts(context, &app, &channel).await?;
    let mut attributes = info_of(counts, info);
    add_cached(context, &app, &channel, info, &mut attributes).await?;
    let is_occupied = counts.is_followed || counts.users > 0;
    attributes.insert("occupied".into(), json!(is_occupied));
    attributes.insert("complete".into(), json!(counts.complete));
    Ok(Value::Object(attributes))
}

/// The requested attributes of a channel.
pub(super) async fn attributes(
    context: &Context,
    app: &App,
    channel: &ChannelName,
    info: Info,
) -> Result<Map<String, Value>, Problem> {
    let namespace_rules = context.namespace_rules();
    let rules = namespace_rules.rules(&app.channel(channel.clone()));
    let info = info.of(app, &rules);
    if info.is_empty() {
        return Ok(Map::new());
    }
    let mut attributes = info_of(counts(context, app, channel).await?, info);
    add_cached(context, app, channel, info, &mut attributes).await?;
    Ok(attributes)
}

/// Adds the cached event of a cache channel: its data, and the seconds until it expires.
async fn add_cached(
    context: &Context,
    app: &App,
    channel: &ChannelName,
    info: Info,
    attributes: &mut Map<String, Value>,
) -> Result<(), Problem> {
    if !info.cache {
        return Ok(());
    }
    let key = of_backend::<ReadHistory>(context, app, channel)?
        .key()
        .clone();
    let cached = match context.mesh.query(None, QueryKind::Cached { key }).await {
        Ok(QueryAnswer::Cached { cached, .. }) => cached,
        Ok(_) => return Err(Problem::of_owner(ErrorCode::Unavailable)),
        Err(code) => return Err(Problem::of_owner(code)),
    };
    let kept = |cached: CachedEvent| {
        let ttl = CACHE_AGE.saturating_sub(Duration::from_millis(cached.age_ms));
        let content = cached.publication.content();
        let text = content
            .map(|content| content.data.to_text())
            .unwrap_or_default();
        let data = surrogates::replaced(&text);
        json!({"data": data, "ttl": ttl.as_secs()})
    };
    attributes.insert("cache".into(), cached.map_or(Value::Null, kept));
    Ok(())
}

fn info_of(counts: ChannelCounts, info: Info) -> Map<String, Value> {
    let mut attributes = Map::new();
    if info.user_count {
        attributes.insert("user_count".into(), json!(counts.users));
    }
    if info.subscription_count {
        let count = json!(counts.subscribers);
        attributes.insert("subscription_count".into(), count);
    }
    attributes
}

async fn counts(
    context: &Context,
    app: &App,
    channel: &ChannelName,
) -> Result<ChannelCounts, Problem> {
    let key = of_backend::<ReadMembers>(context, app, channel)?
        .key()
        .clone();
    let presence = context.namespace_rules().rules(&key).presence;
    let counts = context.members.counts(&key).await?;
    let users = counts.user_count(presence);
    Ok(ChannelCounts { users, ..counts })
}

impl From<Unanswered> for Problem {
    fn from(why: Unanswered) -> Self {
        match why {
            Unanswered::Owner(code) => Self::of_owner(code),
            Unanswered::NoRoom(no_room) => no_room.into(),
        }
    }
}

/// The number of users in a channel. If its members are only counted, this is the number of
/// connections, which its members receive too.
pub(super) fn user_count(presence: Option<Presence>, users: u32, subscribers: u32) -> u32 {
    match presence {
        Some(Presence::List) | None => users,
        Some(Presence::Count) => subscribers,
    }
}

async fn users(
    State(context): State<Context>,
    Path((id, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let found = list_users(&context, &id, &name, &head).await;
    conclude(&context, &id, &head, &body, found.map(answers::json))
}

#[derive(Serialize)]
struct Users {
    complete: bool,
    users: Vec<ListedUser>,
}

#[derive(Serialize)]
struct ListedUser {
    id: Arc<str>,
}

async fn list_users(
    context: &Context,
    id: &str,
    name: &str,
    head: &Parts,
) -> Result<Bytes, Problem> {
    let app = authenticate_get(context, id, head)?;
    let authorization = of_backend::<ReadMembers>(context, &app, &channel_name(name)?)?;
    let key = authorization.key();
    let Some(presence) = context.namespace_rules().rules(key).presence else {
        let message = format!(
            "{} is not a presence channel, so it has no user list",
            key.channel
        );
        return Err(Problem::new(ErrorCode::BadRequest, message));
    };
    if presence == Presence::Count {
        let message = format!(
            "{} has no user list, because its namespace has presence = \"count\"; request the channel with info=user_count for the number of connections",
            key.channel
        );
        return Err(Problem::new(ErrorCode::BadRequest, message));
    }
    let list = List {
        key: key.clone(),
        party: Party::Backend,
        encoding: "pusher",
        most: None,
    };
    let encode = |ids: Vec<_>, complete| {
        let users = ids.into_iter().map(|id| ListedUser { id }).collect();
        serde_json::to_vec(&Users { complete, users }).expect("texts always encode into memory")
    };
    Ok(context.members.users(list, encode).await?)
}

/// Authenticates a request that only reads.
pub(super) fn authenticate_get(
    context: &Context,
    id: &str,
    head: &Parts,
) -> Result<Arc<App>, Problem> {
    if head.method != Method::GET {
        return Err(Problem::method_not_allowed("GET"));
    }
    let (app, _) = authenticate(context, id, head, None)?;
    Ok(app)
}

pub(super) fn channel_name(name: &str) -> Result<ChannelName, Problem> {
    name_in(Alphabet::Basic, name)
}

pub(super) fn name_in(alphabet: Alphabet, name: &str) -> Result<ChannelName, Problem> {
    ChannelName::new(name, alphabet).map_err(|error| {
        let message = format!("channel {name:?}: {error}");
        Problem::new(ErrorCode::BadRequest, message)
    })
}
