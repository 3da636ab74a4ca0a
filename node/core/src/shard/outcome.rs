//! What a request with a sequence number has done, as a result for its gateway and as a record for
//! the standbys.

use proto::format::Format;
use proto::id::GatewayRef;
use proto::message::{Idempotency, PublishResult, Published, Refusal, SequenceNumber};
use proto::position::Position;

use super::appending::Appended;
use super::record::{PublishRecord, Record};
use super::replication::Replication;

/// The effect of a request that was not refused.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Nothing was to be published.
    Skipped,
    /// Nothing was appended, and the request is acknowledged with this position.
    Accepted(Position),
    Appended(Appended, Option<Idempotency>),
}

/// Records an outcome for the standbys, and returns the result for the gateway.
pub(super) fn commit(
    outcome: Result<Outcome, Refusal>,
    from: &GatewayRef,
    place: SequenceNumber,
    format: Format,
    replication: &mut Replication,
) -> PublishResult {
    let SequenceNumber {
        fence,
        sequence,
        low_mark,
        ..
    } = place;
    let accepted = |position| {
        Ok(Published::Accepted {
            fence,
            position,
            copies: 1,
        })
    };
    let result = match &outcome {
        Ok(Outcome::Skipped) => Ok(Published::Skipped),
        Ok(Outcome::Accepted(position)) => accepted(*position),
        Ok(Outcome::Appended(appended, _)) => accepted(appended.position),
        Err(refusal) => Err(refusal.clone()),
    };
    let close = |idempotency| Record::Close {
        from: from.clone(),
        sequence,
        low_mark,
        result: result.clone(),
        idempotency,
    };
    match outcome {
        // The standbys receive only the result and the key, and no decision waits for them.
        Ok(Outcome::Appended(appended, idempotency)) if appended.is_unreplicated => {
            replication.mention(|| close(idempotency));
        }
        Ok(Outcome::Appended(appended, idempotency)) => replication.log(|| {
            Record::Publish(Box::new(PublishRecord {
                from: from.clone(),
                sequence,
                low_mark,
                key: appended.key,
                epoch: appended.position.epoch,
                publication: appended.publication,
                idempotency,
                is_unfollowed: appended.is_unfollowed && !format.is_one(),
            }))
        }),
        _ => replication.log(|| close(None)),
    }
    result
}
