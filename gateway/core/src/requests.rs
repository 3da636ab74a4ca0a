//! Divides requests into messages that are small enough for the bus.

use std::collections::VecDeque;

use proto::codec::PAYLOAD_BYTES_MAX;
use proto::message::{QueryKind, Request};
use proto::payload::PayloadLimit;
use proto::presence::User;

/// Estimated size of the requests in one message.
const BATCH_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - 64 * 1_024;
/// Upper bound for a request without the texts of a publication: names, numbers, and the overhead
/// of MessagePack.
const REST_BYTES: usize = 512;
/// Upper bound for the number of a shard.
const SHARD_BYTES: usize = 3;
/// Upper bound for a span of a link.
const SPAN_BYTES: usize = 20;

/// Divides the requests for one node into batches, in order. No batch is empty.
pub fn batches(requests: Vec<Request>, limit: PayloadLimit) -> impl Iterator<Item = Vec<Request>> {
    let mut rest = VecDeque::from(requests);
    std::iter::from_fn(move || {
        let first = rest.front()?;
        let mut room = limit.share(BATCH_BYTES_MAX).saturating_sub(estimate(first));
        let fitting = rest.iter().skip(1).take_while(|request| {
            let left = room.checked_sub(estimate(request));
            left.inspect(|left| room = *left).is_some()
        });
        Some(match 1 + fitting.count() {
            all if all == rest.len() => std::mem::take(&mut rest).into(),
            count => rest.drain(..count).collect(),
        })
    })
}

/// Upper bound for the encoded size of a request.
fn estimate(request: &Request) -> usize {
    match request {
        Request::Publish(publish) => publish.content.bytes() + REST_BYTES,
        Request::Enter(enter) => {
            let User { id, info } = &enter.member.user;
            id.len() + info.as_ref().map_or(0, |info| info.len()) + REST_BYTES
        }
        Request::Query(query) => match &query.what {
            QueryKind::Roster { after, .. } => {
                after.as_ref().map_or(0, |user| user.len()) + REST_BYTES
            }
            QueryKind::Members { .. }
            | QueryKind::Channel { .. }
            | QueryKind::Cached { .. }
            | QueryKind::RevocationState { .. }
            | QueryKind::Read(_)
            | QueryKind::Channels { .. } => REST_BYTES,
        },
        Request::NoMembersExcept(greet) => greet.except.len() * SHARD_BYTES + REST_BYTES,
        Request::Repair(repair) => repair.spans.len() * SPAN_BYTES + REST_BYTES,
        _ => REST_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::app::PAYLOAD_BYTES_LIMIT;
    use proto::channel::{CHANNEL_BYTES_MAX, ChannelKey};
    use proto::codec;
    use proto::content::Content;
    use proto::content::EVENT_BYTES_MAX;
    use proto::id::{ConnectionId, GatewayRef, ID_BYTES_MAX, Incarnation};
    use proto::message::{Digest, Idempotency, Message, Publish, Requests, SequenceNumber};
    use proto::shard::{Fence, ShardId};
    use proto::time::UnixTime;

    /// The largest possible publish.
    fn publish(sequence: u64, data: usize) -> Request {
        let place = SequenceNumber {
            shard: ShardId(u16::MAX),
            fence: Fence(u64::MAX),
            sequence,
            low_mark: u64::MAX,
        };
        Request::Publish(Publish {
            place,
            key: ChannelKey {
                app: "a".repeat(ID_BYTES_MAX).parse().unwrap(),
                channel: "c".repeat(CHANNEL_BYTES_MAX).parse().unwrap(),
            },
            content: Content::new("e".repeat(EVENT_BYTES_MAX), "d".repeat(data)).excluding(Some(
                ConnectionId {
                    gateway: u64::MAX,
                    number: u64::MAX,
                },
            )),
            accepted_at: UnixTime(u64::MAX),
            idempotency: Some(Idempotency {
                key: Digest(u128::MAX),
                body: Digest(u128::MAX),
            }),
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn every_batch_fits_and_order_is_kept(sizes in prop::collection::vec(0..=PAYLOAD_BYTES_LIMIT, 0..20)) {
            let requests: Vec<Request> = (u64::MAX - 20..).zip(&sizes).map(|(n, size)| publish(n, *size)).collect();
            let batches = Vec::from_iter(batches(requests.clone(), PayloadLimit::default()));
            for batch in &batches {
                prop_assert!(!batch.is_empty());
                let message = Message::Requests(Requests {
                    from: GatewayRef { id: "g".repeat(ID_BYTES_MAX).parse().unwrap(), incarnation: Incarnation(u64::MAX) },
                    map_version: u64::MAX,
                    requests: batch.clone(),
                });
                prop_assert!(codec::encode(proto::format::Format::LATEST, proto::id::ClusterUuid(1), &message).len() <= PAYLOAD_BYTES_MAX);
            }
            prop_assert_eq!(batches.concat(), requests);
        }
    }
}
