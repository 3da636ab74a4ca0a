//! What clients and the server API ask of the owners of channels.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use gateway_core::protocol::centrifuge::api::Publish;
use gateway_core::protocol::centrifuge::convert;
use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::{Digest, PAGE_MESSAGES_MAX, QueryAnswer, QueryKind, Read, ReadFrom};
use proto::namespace::matches;
use proto::outcome::{Operation, Outcome};
use proto::position::{GapReason, Offset, Position};
use proto::presence::MembersPage;
use proto::shard::ShardId;
use proto::time::UnixTime;

use super::codes::error;
use super::messages::{
    Error, HistoryRequest, HistoryResult, PresenceEntry, PresenceResult, PresenceStatsResult,
};
use crate::context::Context;
use crate::core::idempotency::Key;
use crate::core::uplink::{Action, Order};

/// Most bytes of messages in the answer about a history.
const HISTORY_BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// Owners that are asked for their channels at once.
const QUERIES_MAX: usize = 64;

/// Publishes in order. Each result is the position of its publication.
pub(super) async fn publish(
    context: &Context,
    app: &App,
    all: Vec<Publish>,
) -> Vec<Result<Position, Error>> {
    let accepted_at = UnixTime::now();
    let order = |Publish {
                     key,
                     content,
                     idempotency_key,
                 }| Order {
        // A repetition gets the first result, even with other data.
        idempotency: Key::any(&idempotency_key).map(|own| own.in_channel(&key, Digest(0))),
        key,
        action: Action::Publish(content),
        accepted_at,
    };
    let results = context.mesh.publish_all(all.into_iter().map(order)).await;
    let counted = results.into_iter().map(|result| {
        let outcome = result.map_or_else(Outcome::from, |_| Outcome::ACCEPTED);
        context
            .metrics
            .outcomes
            .count(Some(&app.id), Operation::Publish, outcome);
        if let Err(code) = result {
            context.record_publish(
                Some(app),
                None,
                &crate::problem::Problem::new(code, code.to_string()),
            );
        }
        Ok(result?.position)
    });
    counted.collect()
}

pub(super) async fn position(context: &Context, key: &ChannelKey) -> Result<Position, Error> {
    let read = Read {
        key: key.clone(),
        from: ReadFrom::Newest,
        limit: 0,
    };
    Ok(context.histories.read(read).await?.position)
}

/// Reads at most `most` messages, page by page. Those that are no longer kept are skipped.
pub(super) async fn history(
    context: &Context,
    key: &ChannelKey,
    request: &HistoryRequest,
    most: usize,
    is_protobuf: bool,
) -> Result<HistoryResult, Error> {
    let wanted = usize::try_from(request.limit).map_or(most, |limit| limit.min(most));
    let turn = if request.reverse {
        ReadFrom::Before
    } else {
        ReadFrom::After
    };
    let mut from = match &request.since {
        None if request.reverse => ReadFrom::Newest,
        None => ReadFrom::Oldest,
        Some(since) if request.reverse && since.offset == 0 => {
            return Err(error::BAD_REQUEST.into());
        }
        Some(since) => turn(Position {
            offset: Offset(since.offset),
            epoch: match &*since.epoch {
                "" => position(context, key).await?.epoch,
                epoch => epoch.parse().map_err(|_| error::UNRECOVERABLE)?,
            },
        }),
    };
    let (mut result, mut bytes) = (HistoryResult::default(), 0);
    loop {
        let limit = (wanted - result.publications.len()).min(PAGE_MESSAGES_MAX.into()) as u16;
        let page = context
            .histories
            .read(Read {
                key: key.clone(),
                from,
                limit,
            })
            .await?;
        (result.epoch, result.offset) = (page.position.epoch.to_string(), page.position.offset.0);
        match page.gap {
            Some(GapReason::NewEpoch | GapReason::Forgotten) => {
                return Err(error::UNRECOVERABLE.into());
            }
            Some(GapReason::Ahead) => return Ok(result),
            Some(GapReason::Expired) | None => {}
        }
        let messages = page.iter().filter_map(|(_, message)| {
            bytes += message.bytes();
            convert::publication(&key.channel, message, is_protobuf, true)
        });
        if request.reverse {
            result.publications.extend(messages.rev());
        } else {
            result.publications.extend(messages);
        }
        match page.next.filter(|_| result.publications.len() < wanted) {
            Some(_) if bytes > HISTORY_BYTES_MAX => {
                return Err(error::LIMIT_EXCEEDED
                    .because("the answer would exceed 64 MiB; use limit and since"));
            }
            Some(next) => from = turn(next),
            None => return Ok(result),
        }
    }
}

pub(super) async fn presence(context: &Context, key: &ChannelKey) -> Result<PresenceResult, Error> {
    let (mut presence, mut after) = (Vec::new(), None);
    loop {
        let page = members(context, key, after).await?;
        for member in &page.members {
            let (user, connection) = (&member.user, Some(member.connection));
            let info =
                convert::client_info(&key.channel, connection, &user.id, user.info.as_deref());
            presence.push(PresenceEntry::from(info));
            after = connection;
        }
        if !page.has_more {
            return Ok(PresenceResult { presence });
        }
    }
}

pub(super) async fn presence_stats(
    context: &Context,
    key: &ChannelKey,
) -> Result<PresenceStatsResult, Error> {
    let after_all = ConnectionId {
        gateway: u64::MAX,
        number: u64::MAX,
    };
    let counts = context
        .mesh
        .query(None, QueryKind::Channel { key: key.clone() });
    match tokio::join!(members(context, key, Some(after_all)), counts) {
        (page, Ok(QueryAnswer::Channel(counts))) => Ok(PresenceStatsResult {
            num_clients: page?.count,
            num_users: counts.users,
        }),
        (_, other) => Err(unanswered(other)),
    }
}

/// The occupied channels that match a pattern, each with its subscribers as far as they are counted.
pub(super) async fn channels(
    context: &Context,
    app: &App,
    pattern: &str,
) -> Result<BTreeMap<ChannelName, u32>, Error> {
    let prefix = pattern.split('*').next().unwrap_or_default();
    let of_shard = |shard| async move {
        let mut found: Vec<(ChannelName, u32)> = Vec::new();
        loop {
            let after = found.last().map(|(name, _)| name.clone());
            let what = QueryKind::Channels {
                app: app.id.clone(),
                prefix: prefix.into(),
                after,
            };
            let page = match context.mesh.query(Some(ShardId(shard)), what).await {
                Ok(QueryAnswer::Channels(page)) => page,
                other => return Err(unanswered(other)),
            };
            let counts = page.subscribers.into_iter().chain(std::iter::repeat(0));
            found.extend(
                page.channels
                    .into_iter()
                    .zip(counts)
                    .map(|((name, users), count)| (name, count.max(users))),
            );
            if !page.more {
                return Ok(found);
            }
        }
    };
    let mut answers = stream::iter(0..context.mesh.shards())
        .map(of_shard)
        .buffer_unordered(QUERIES_MAX);
    let mut all = BTreeMap::new();
    while let Some(found) = answers.next().await {
        let is_listed = |(name, count): &(ChannelName, u32)| {
            *count > 0
                && name.user().is_none()
                && (pattern.is_empty() || matches(pattern, name.as_str()))
        };
        all.extend(found?.into_iter().filter(is_listed));
    }
    Ok(all)
}

async fn members(
    context: &Context,
    key: &ChannelKey,
    after: Option<ConnectionId>,
) -> Result<MembersPage, Error> {
    match context
        .mesh
        .query(
            None,
            QueryKind::Members {
                key: key.clone(),
                after,
            },
        )
        .await
    {
        Ok(QueryAnswer::Members(page)) => Ok(page),
        other => Err(unanswered(other)),
    }
}

fn unanswered(answer: Result<QueryAnswer, ErrorCode>) -> Error {
    answer.err().unwrap_or(ErrorCode::Unavailable).into()
}
