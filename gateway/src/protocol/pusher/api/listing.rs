//! The list of occupied channels of an app, collected from the owners of all shards.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use proto::channel::{ChannelKey, ChannelName};
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::rules::NamespaceRules;
use proto::shard::ShardId;
use proto::time::UnixTime;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::access::conclude;
use super::channel::{authenticate_get, user_count};
use crate::answers::{self, AnswerRoom};
use crate::context::Context;
use crate::core::work::Party;
use crate::listing::{Answer, OccupiedChannel, QUERIES_MAX, bytes_of, of_shard};
use crate::problem::Problem;
use crate::protocol::pusher::info::Info;
use crate::request::parameter;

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
    conclude(&context, &id, &head, &body, found.map(answers::json))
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

/// The combined answers of the owners.
#[derive(Debug)]
struct Listing {
    channels: Vec<OccupiedChannel>,
    /// Whether there are more channels after the last one.
    more: bool,
    complete: bool,
}

async fn list(context: &Context, id: &str, head: &Parts) -> Result<Bytes, Problem> {
    let request = parse(context, id, head)?;
    let mut room = AnswerRoom::new(&context.answers, &request.app, Party::Backend);
    let as_of = UnixTime::now().0 / 1_000;
    let deadline = Instant::now() + TIMEOUT;
    let first = request.after.as_ref().map_or(0, |(shard, _)| shard.0);
    let shards = first..context.mesh.shards();
    let asked = stream::iter(shards.map(ShardId).map(|shard| {
        let after = request
            .after
            .clone()
            .filter(|(at, _)| *at == shard)
            .map(|(_, name)| name);
        of_shard(
            &context.mesh,
            &request.app,
            &request.prefix,
            shard,
            after,
            request.limit.unwrap_or(usize::MAX),
        )
    }));
    let found = match request.limit {
        None => all(asked.buffer_unordered(QUERIES_MAX), deadline, &mut room).await?,
        Some(limit) => {
            let found = page(asked.buffered(QUERIES_MAX), limit, deadline).await?;
            room.add(bytes_of(&found.channels)).await?;
            found
        }
    };
    let namespace_rules = context.namespace_rules();
    Ok(room
        .encode(move || encode(&request, &namespace_rules, found, as_of))
        .await)
}

fn encode(
    request: &ListRequest,
    namespace_rules: &NamespaceRules,
    found: Listing,
    as_of: u64,
) -> Vec<u8> {
    #[derive(Serialize)]
    struct Attributes {
        #[serde(skip_serializing_if = "Option::is_none")]
        subscription_count: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        user_count: Option<u32>,
    }
    #[derive(Serialize)]
    struct Channels {
        as_of: u64,
        channels: BTreeMap<ChannelName, Attributes>,
        complete: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        cursor: Option<String>,
    }

    let last = found.channels.last().filter(|_| found.more);
    let cursor = last.map(|last| format!("{}:{}", last.shard.0, last.name));
    let channel = |OccupiedChannel {
                       name,
                       users,
                       subscribers,
                       ..
                   }| {
        let presence = || {
            namespace_rules
                .rules(&ChannelKey {
                    app: request.app.clone(),
                    channel: name.clone(),
                })
                .presence
        };
        let attributes = Attributes {
            subscription_count: request.info.subscription_count.then_some(subscribers),
            user_count: request
                .info
                .user_count
                .then(|| user_count(presence(), users, subscribers)),
        };
        (name, attributes)
    };
    let channels = found.channels.into_iter().map(channel).collect();
    serde_json::to_vec(&Channels {
        as_of,
        channels,
        complete: found.complete,
        cursor,
    })
    .expect("texts and numbers always encode into memory")
}

/// All channels. If an owner does not answer in time, the result is marked as incomplete.
async fn all(
    answers: impl Stream<Item = Answer>,
    deadline: Instant,
    room: &mut AnswerRoom,
) -> Result<Listing, Problem> {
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
                room.add(bytes_of(&channels)).await?;
                found.channels.extend(channels);
            }
            Ok(None) => return Ok(found),
            Ok(Some(Err(_))) => found.complete = false,
            Err(_) => {
                found.complete = false;
                return Ok(found);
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
    use crate::core::work::Resource;
    use crate::work::SharedLedger;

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

    fn room() -> AnswerRoom {
        AnswerRoom::new(
            &SharedLedger::new(
                Resource::Answers,
                1 << 20,
                &crate::budget::Budget::of(1 << 30),
            ),
            &"a".parse().unwrap(),
            Party::Backend,
        )
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    #[tokio::test]
    async fn list_is_incomplete_if_an_owner_does_not_answer() {
        for silent in [no_answer, refusal] {
            let asked = [answer(0, &["a"]), silent(), answer(2, &["b", "c"])];
            let found = all(stream::iter(asked).buffer_unordered(2), soon(), &mut room())
                .await
                .unwrap();
            assert_eq!(told(&found), (vec!["a", "b", "c"], false, false));
        }
        let asked = [answer(0, &["a"]), answer(1, &[])];
        let found = all(stream::iter(asked).buffer_unordered(2), soon(), &mut room())
            .await
            .unwrap();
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
