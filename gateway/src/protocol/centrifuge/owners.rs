//! What clients and the server API ask of the owners of channels.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use gateway_core::protocol::centrifuge::api::Message;
use gateway_core::protocol::centrifuge::questions::{Found, MISSED_BYTES_MAX};
use gateway_core::protocol::centrifuge::{Refusal, convert};
use proto::app::App;
use proto::channel::ChannelName;
use proto::message::{Digest, PAGE_MESSAGES_MAX, ReadFrom};
use proto::namespace::{Presence, matches};
use proto::position::{GapReason, Offset, Position};
use proto::presence::Member;
use proto::shard::ShardId;
use proto::time::UnixTime;

use super::codes::error;
use super::messages::{
    HistoryRequest, HistoryResult, PresenceEntry, PresenceResult, PresenceStatsResult, Reply,
};
use crate::answers::AnswerRoom;
use crate::context::Context;
use crate::core::access::{Authorization, CountMembers, ReadHistory, ReadMembers, Subscribe};
use crate::core::idempotency::Key;
use crate::core::limits::Limiter;
use crate::core::work::Party;
use crate::listing::{self, QUERIES_MAX};
use crate::members::{List, Unanswered};
use crate::metrics::PublishCount;
use crate::work::NoRoom;

/// Most bytes of messages in the answer about a history.
const HISTORY_BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// The memory of a message in an answer, without its texts.
const ITEM_BYTES: usize = 128;

impl From<NoRoom> for Refusal {
    fn from(no_room: NoRoom) -> Self {
        let error = match no_room {
            NoRoom::Busy(_) | NoRoom::Full => error::TOO_MANY_REQUESTS,
            NoRoom::TooLarge => error::LIMIT_EXCEEDED,
        };
        Self::limited(error, Limiter::Work, no_room.message())
    }
}

impl From<Unanswered> for Refusal {
    fn from(why: Unanswered) -> Self {
        match why {
            Unanswered::Owner(code) => code.into(),
            Unanswered::NoRoom(no_room) => no_room.into(),
        }
    }
}

/// Publishes in order. Each result is the position of its publication.
pub(super) async fn publish(
    context: &Context,
    party: Party,
    all: impl IntoIterator<Item = Message>,
    counted: Option<&Arc<PublishCount>>,
) -> Vec<Result<Position, Refusal>> {
    let accepted_at = UnixTime::now();
    let (mut orders, mut refused) = (Vec::new(), Vec::new());
    for (at, message) in all.into_iter().enumerate() {
        // A repetition gets the first result, even with other data.
        let key = Key::any(&message.idempotency_key)
            .map(|own| own.in_channel(message.authorization.key(), Digest(0)));
        match message.authorization.order(message.content, accepted_at) {
            Ok(order) => orders.push(order.with_idempotency(key)),
            Err(rule) => refused.push((at, rule)),
        }
    }
    let count = orders.len();
    let mut results = match context.mesh.publish_all(party, orders, counted).await {
        Ok(results) => results
            .into_iter()
            .map(|result| Ok(result?.position))
            .collect(),
        Err(no_room) => vec![Err(no_room.into()); count],
    };
    for (at, rule) in refused {
        results.insert(at, Err(rule.into()));
    }
    results
}

/// Reads at most `most` messages, page by page. Those that are no longer kept are skipped.
pub(super) async fn history(
    context: &Context,
    authorization: &Authorization<ReadHistory>,
    request: &HistoryRequest,
    most: usize,
    is_protobuf: bool,
    room: &mut AnswerRoom,
) -> Result<HistoryResult, Refusal> {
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
                "" => context.histories.position(authorization).await?.epoch,
                epoch => epoch.parse().map_err(|_| error::UNRECOVERABLE)?,
            },
        }),
    };
    let (mut result, mut bytes) = (HistoryResult::default(), 0);
    loop {
        let limit = (wanted - result.publications.len()).min(PAGE_MESSAGES_MAX.into()) as u16;
        room.reserve_page().await?;
        let page = context.histories.read(authorization, from, limit).await?;
        (result.epoch, result.offset) = (page.position.epoch.to_string(), page.position.offset.0);
        match page.gap {
            Some(GapReason::NewEpoch | GapReason::Forgotten) => {
                return Err(error::UNRECOVERABLE.into());
            }
            Some(GapReason::Ahead) => return Ok(result),
            Some(GapReason::Expired) | None => {}
        }
        let of_page: usize = page.iter().map(|(_, message)| message.bytes()).sum();
        bytes += of_page;
        room.add(of_page + page.messages.len() * ITEM_BYTES).await?;
        let messages = page.iter().filter_map(|(_, message)| {
            convert::publication(authorization.channel(), message, is_protobuf, true)
        });
        if request.reverse {
            result.publications.extend(messages.rev());
        } else {
            result.publications.extend(messages);
        }
        match page.next.filter(|_| result.publications.len() < wanted) {
            Some(_) if bytes > HISTORY_BYTES_MAX => {
                return Err(error::LIMIT_EXCEEDED
                    .because("the answer would exceed 64 MiB; use limit and since")
                    .into());
            }
            Some(next) => from = turn(next),
            None => return Ok(result),
        }
    }
}

/// Reads the messages after a position, at least up to `until`.
pub(super) async fn missed(
    context: &Context,
    authorization: &Authorization<Subscribe>,
    mut from: ReadFrom,
    until: Offset,
) -> Result<Found, Refusal> {
    let mut room = AnswerRoom::new(&context.answers, &authorization.key().app, Party::Clients);
    let (mut messages, mut bytes) = (Vec::new(), 0);
    loop {
        room.reserve_page().await?;
        let page = context.histories.missed(authorization, from).await?;
        let of_page: usize = page.iter().map(|(_, message)| message.bytes()).sum();
        bytes += of_page;
        if page.gap.is_some() || bytes > MISSED_BYTES_MAX {
            return Err(error::UNRECOVERABLE.into());
        }
        room.add(of_page).await?;
        messages.extend(page.iter().map(|(at, message)| (at, Arc::clone(message))));
        from = match (page.next, from) {
            (Some(next), _) if next.offset >= until => return Ok(Found::Missed(messages, next)),
            (Some(next), ReadFrom::Delivered(_)) => ReadFrom::Delivered(next),
            (Some(next), _) => ReadFrom::After(next),
            (None, _) => return Ok(Found::Missed(messages, page.position)),
        };
    }
}

/// The result of `presence` for the server API, as JSON.
pub(super) async fn presence(
    context: &Context,
    authorization: &Authorization<ReadMembers>,
) -> Result<Bytes, Refusal> {
    let list = List {
        key: authorization.key().clone(),
        party: Party::Backend,
        encoding: "centrifuge",
        most: None,
    };
    let encode = |list: &List, members| {
        serde_json::to_vec(&presence_of(list, members)).expect("texts always encode into memory")
    };
    Ok(context.members.list(list, encode).await?)
}

/// The [shared](Reply::shared) reply to `presence` for a client.
pub(super) async fn presence_reply(
    context: &Context,
    authorization: &Authorization<ReadMembers>,
    most: Option<usize>,
    is_protobuf: bool,
) -> Result<Bytes, Refusal> {
    const PROTOBUF: &str = "centrifuge-protobuf";
    let list = List {
        key: authorization.key().clone(),
        party: Party::Clients,
        encoding: if is_protobuf {
            PROTOBUF
        } else {
            "centrifuge-json"
        },
        most,
    };
    let encode = |list: &List, members| {
        let reply = Reply {
            presence: Some(presence_of(list, members)),
            ..Reply::default()
        };
        reply.shared(list.encoding == PROTOBUF)
    };
    Ok(context.members.list(list, encode).await?)
}

fn presence_of(list: &List, members: Vec<Member>) -> PresenceResult {
    let entry = |Member { connection, user }| {
        let (channel, info) = (&list.key.channel, user.info.as_deref());
        PresenceEntry::from(convert::client_info(
            channel,
            Some(connection),
            &user.id,
            info,
        ))
    };
    let presence = members.into_iter().map(entry).collect();
    PresenceResult { presence }
}

/// A channel without members has only the number of its subscribers.
pub(super) async fn presence_stats(
    context: &Context,
    app: &App,
    authorization: &Authorization<CountMembers>,
) -> Result<PresenceStatsResult, Refusal> {
    let (key, members) = (authorization.key(), &context.members);
    let presence = context.namespace_rules().rules(key).presence;
    if presence.is_none() && app.centrifugo().is_none() {
        return Ok(PresenceStatsResult {
            num_clients: members.counts(key).await?.subscribers,
            num_users: 0,
        });
    }
    let (counts, listed) = tokio::try_join!(members.counts(key), members.connections(key))?;
    let num_users = counts.user_count(presence);
    let num_clients = match presence {
        Some(Presence::Count) => num_users,
        Some(Presence::List) | None => listed.saturating_add(counts.counted),
    };
    Ok(PresenceStatsResult {
        num_clients,
        num_users,
    })
}

/// A channel in the list of the server API.
#[derive(serde::Serialize)]
pub(super) struct Occupancy {
    /// `None`: the app does not count subscribers.
    #[serde(skip_serializing_if = "Option::is_none")]
    num_clients: Option<u32>,
}

/// The occupied channels that match a pattern, each with its subscribers.
pub(super) async fn channels(
    context: &Context,
    app: &App,
    pattern: &str,
    room: &mut AnswerRoom,
) -> Result<BTreeMap<ChannelName, Occupancy>, Refusal> {
    let is_counted = app.subscription_count || crate::core::access::is_listed(app);
    if is_counted {
        let rule = "num_clients needs subscription_count = true for the app";
        app.note_leniency("the method channels with num_clients", rule);
    }
    let prefix = pattern.split('*').next().unwrap_or_default();
    let of_shard = |shard| {
        listing::of_shard(
            &context.mesh,
            &app.id,
            prefix,
            ShardId(shard),
            None,
            usize::MAX,
        )
    };
    let mut answers = stream::iter(0..context.mesh.shards())
        .map(of_shard)
        .buffer_unordered(QUERIES_MAX);
    let mut all = BTreeMap::new();
    while let Some(found) = answers.next().await {
        let (mut found, _) = found?;
        found.retain(|channel| {
            channel.name.user().is_none()
                && (pattern.is_empty() || matches(pattern, channel.name.as_str()))
        });
        room.add(listing::bytes_of(&found)).await?;
        let counted = found.into_iter().map(|channel| {
            (
                channel.name,
                Occupancy {
                    num_clients: is_counted.then(|| channel.subscribers.max(channel.users)),
                },
            )
        });
        all.extend(counted.filter(|(_, occupancy)| occupancy.num_clients != Some(0)));
    }
    Ok(all)
}
