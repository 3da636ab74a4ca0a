//! The list of occupied channels of an app, collected from the owners of all shards.

use std::iter;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::any;
use futures_util::stream::{self, Stream, StreamExt};
use proto::channel::{ChannelKey, ChannelName};
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::message::{QueryAnswer, QueryKind};
use proto::shard::ShardId;
use proto::time::UnixTime;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, timeout_at};

use super::channel::{answer, authenticate_get, user_count};
use crate::context::Context;
use crate::problem::Problem;
use crate::protocol::pusher::info::Info;
use crate::request::parameter;

/// Concurrent queries.
const QUERIES_MAX: usize = 64;
/// How a `filter_by_prefix` begins that selects only presence channels.
const PRESENCE_PREFIX: &str = "presence-";

/// Highest `limit`.
const LIMIT_MAX: usize = 10_000;
/// Timeout for all answers together.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Router<Context> {
    Router::new().route("/apps/{id}/channels", any(channels))
}

async fn channels(
    State(context): State<Context>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let found = list(&context, &id, &head).await;
    answer(found, &body)
}

/// The parameters of the request.
struct ListRequest {
    app: AppId,
    prefix: String,
    info: Info,
    /// Maximum number of channels. `None`: all.
    limit: Option<usize>,
    /// Lists only channels after this one, by shard and name.
    after: Option<(ShardId, ChannelName)>,
}

/// An occupied channel.
#[derive(Debug)]
struct OccupiedChannel {
    shard: ShardId,
    name: ChannelName,
    users: u32,
    subscribers: u32,
}

/// The occupied channels of a shard, and whether its owner knows all of them.
type Answer = Result<(Vec<OccupiedChannel>, bool), ErrorCode>;

/// The combined answers of the owners.
#[derive(Debug)]
struct Listing {
    channels: Vec<OccupiedChannel>,
    /// Whether there are more channels after the last one.
    more: bool,
    complete: bool,
}

async fn list(context: &Context, id: &str, head: &Parts) -> Result<Value, Problem> {
    let request = parse(context, id, head)?;
    let as_of = UnixTime::now().0 / 1_000;
    let deadline = Instant::now() + TIMEOUT;
    let first = request.after.as_ref().map_or(0, |(shard, _)| shard.0);
    let shards = first..context.mesh.shards();
    let asked = stream::iter(shards.map(|shard| of_shard(context, &request, ShardId(shard))));
    let found = match request.limit {
        None => all(asked.buffer_unordered(QUERIES_MAX), deadline).await,
        Some(limit) => page(asked.buffered(QUERIES_MAX), limit, deadline).await?,
    };
    let mut answer = Map::new();
    if found.more
        && let Some(last) = found.channels.last()
    {
        let cursor = format!("{}:{}", last.shard.0, last.name);
        answer.insert("cursor".into(), json!(cursor));
    }
    let channel = |occupied: OccupiedChannel| {
        let mut attributes = Map::new();
        if request.info.user_count {
            let key = ChannelKey {
                app: request.app.clone(),
                channel: occupied.name.clone(),
            };
            let presence = context.config.namespaces.rules(&key).presence;
            let count = user_count(presence, occupied.users, occupied.subscribers);
            attributes.insert("user_count".into(), json!(count));
        }
        if request.info.subscription_count {
            let count = json!(occupied.subscribers);
            attributes.insert("subscription_count".into(), count);
        }
        (occupied.name.to_string(), Value::Object(attributes))
    };
    let channels: Map<String, Value> = found.channels.into_iter().map(channel).collect();
    answer.insert("channels".into(), Value::Object(channels));
    answer.insert("complete".into(), json!(found.complete));
    answer.insert("as_of".into(), json!(as_of));
    Ok(Value::Object(answer))
}

/// All channels. If an owner does not answer in time, the result is marked as incomplete.
async fn all(answers: impl Stream<Item = Answer>, deadline: Instant) -> Listing {
    let mut answers = pin!(answers);
    let mut found = Listing {
        channels: Vec::new(),
        more: false,
        complete: true,
    };
    loop {
        match timeout_at(deadline, answers.next()).await {
            Ok(Some(Ok((channels, knows_all)))) => {
                found.complete &= knows_all;
                found.channels.extend(channels);
            }
            Ok(None) => return found,
            Ok(Some(Err(_))) => found.complete = false,
            Err(_) => {
                found.complete = false;
                return found;
            }
        }
    }
}

/// The next page of channels, by shard and name. The page ends before a shard whose owner does
/// not answer, so that the next page continues there.
async fn page(
    answers: impl Stream<Item = Answer>,
    limit: usize,
    deadline: Instant,
) -> Result<Listing, Problem> {
    let mut answers = pin!(answers);
    let mut found = Listing {
        channels: Vec::new(),
        more: false,
        complete: true,
    };
    while found.channels.len() <= limit {
        match timeout_at(deadline, answers.next()).await {
            Ok(Some(Ok((channels, knows_all)))) => {
                found.complete &= knows_all;
                found.channels.extend(channels);
            }
            Ok(None) => break,
            Ok(Some(Err(_))) | Err(_) if found.channels.is_empty() => {
                let message = "the owner of a shard did not answer; request this page again";
                return Err(Problem::new(ErrorCode::Unavailable, message));
            }
            Ok(Some(Err(_))) | Err(_) => {
                found.more = true;
                return Ok(found);
            }
        }
    }
    found.more = found.channels.len() > limit;
    found.channels.truncate(limit);
    Ok(found)
}

/// Asks the owner of a shard for its channels, but not for more than the limit needs.
async fn of_shard(context: &Context, request: &ListRequest, shard: ShardId) -> Answer {
    let behind = request.after.as_ref();
    let behind = behind.filter(|(at, _)| *at == shard);
    let mut after = behind.map(|(_, name)| name.clone());
    let mut channels = Vec::new();
    loop {
        let what = QueryKind::Channels {
            app: request.app.clone(),
            prefix: request.prefix.as_str().into(),
            after: after.take(),
        };
        let QueryAnswer::Channels(page) = context.mesh.query(Some(shard), what).await? else {
            return Err(ErrorCode::Unavailable);
        };
        after = page.channels.last().map(|(name, _)| name.clone());
        let occupied = page.channels.into_iter();
        let counts = page.subscribers.into_iter().chain(iter::repeat(0));
        channels.extend(
            occupied
                .zip(counts)
                .map(|((name, users), subscribers)| OccupiedChannel {
                    shard,
                    name,
                    users,
                    subscribers,
                }),
        );
        let is_enough = request.limit.is_some_and(|limit| channels.len() > limit);
        if !page.more || after.is_none() || is_enough {
            return Ok((channels, page.complete));
        }
    }
}

fn parse(context: &Context, id: &str, head: &Parts) -> Result<ListRequest, Problem> {
    let bad = |message: String| Problem::new(ErrorCode::BadRequest, message);
    let app = authenticate_get(context, id, head)?;
    let prefix = parameter(&head.uri, "filter_by_prefix").unwrap_or_default();
    let info = Info::parse(&parameter(&head.uri, "info").unwrap_or_default()).map_err(bad)?;
    info.check_app(&app).map_err(bad)?;
    let app = app.id.clone();
    if info.cache {
        return Err(bad(
            "info: cache is only available for a single channel".into()
        ));
    }
    if info.user_count && !prefix.starts_with(PRESENCE_PREFIX) {
        let message =
            format!("info: user_count needs a filter_by_prefix that begins with {PRESENCE_PREFIX}");
        return Err(bad(message));
    }
    let limit = parameter(&head.uri, "limit").map(|limit| {
        let limit = limit.parse().ok();
        let limit = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| bad(format!("limit must be a number from 1 to {LIMIT_MAX}")))
    });
    let limit = limit.transpose()?;
    let cursor = parameter(&head.uri, "cursor").map(|cursor| {
        cursor
            .split_once(':')
            .and_then(|(shard, name)| Some((ShardId(shard.parse().ok()?), name.parse().ok()?)))
            .filter(|(shard, _)| shard.0 < context.mesh.shards())
            .ok_or_else(|| bad("cursor is not from this server".into()))
    });
    let after = cursor.transpose()?;
    if after.is_some() && limit.is_none() {
        return Err(bad("a cursor needs a limit".into()));
    }
    Ok(ListRequest {
        app,
        prefix,
        info,
        after,
        limit,
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::{BoxFuture, FutureExt};

    use super::*;

    fn answer(shard: u16, names: &[&str]) -> BoxFuture<'static, Answer> {
        let occupied = |name: &&str| OccupiedChannel {
            shard: ShardId(shard),
            name: name.parse().unwrap(),
            users: 0,
            subscribers: 0,
        };
        ready(Ok((names.iter().map(occupied).collect(), true))).boxed()
    }

    fn no_answer() -> BoxFuture<'static, Answer> {
        pending().boxed()
    }

    fn refusal() -> BoxFuture<'static, Answer> {
        ready(Err(ErrorCode::Unavailable)).boxed()
    }

    fn told(found: &Listing) -> (Vec<&str>, bool, bool) {
        let names = found.channels.iter().map(|channel| channel.name.as_str());
        (names.collect(), found.more, found.complete)
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    #[tokio::test]
    async fn list_is_incomplete_if_an_owner_does_not_answer() {
        for silent in [no_answer, refusal] {
            let asked = [answer(0, &["a"]), silent(), answer(2, &["b", "c"])];
            let found = all(stream::iter(asked).buffer_unordered(2), soon()).await;
            assert_eq!(told(&found), (vec!["a", "b", "c"], false, false));
        }
        let asked = [answer(0, &["a"]), answer(1, &[])];
        let found = all(stream::iter(asked).buffer_unordered(2), soon()).await;
        assert_eq!(told(&found), (vec!["a"], false, true));
    }

    #[tokio::test]
    async fn page_ends_before_a_silent_owner() {
        for silent in [no_answer, refusal] {
            let asked = [answer(0, &["a"]), silent(), answer(2, &["b"])];
            let found = page(stream::iter(asked).buffered(2), 5, soon()).await;
            assert_eq!(told(&found.unwrap()), (vec!["a"], true, true));
            let asked = [silent(), answer(1, &["b"])];
            let nothing = page(stream::iter(asked).buffered(2), 5, soon()).await;
            assert_eq!(nothing.unwrap_err().code, ErrorCode::Unavailable);
        }
    }

    #[tokio::test]
    async fn page_is_cut_at_its_limit() {
        for (limit, expected) in [
            (2, (vec!["a", "b"], true, true)),
            (3, (vec!["a", "b", "c"], false, true)),
        ] {
            let asked = [answer(0, &["a"]), answer(1, &["b", "c"])];
            let found = page(stream::iter(asked).buffered(2), limit, soon()).await;
            assert_eq!(told(&found.unwrap()), expected);
        }
    }
}
