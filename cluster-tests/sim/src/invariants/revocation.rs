//! The promises about revoked tokens and blocked users.

use std::collections::HashMap;
use std::time::Duration;

use proto::format::Format;

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::rules::Ack;
use crate::trace::{Call, Change, Credential, Fact, RevocationFact, Secret, Trace};

/// How long a healthy cluster may take for an answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// For so long a new owner waits for the leases of earlier owners.
const NEW_OWNER_WAITS: Duration = Duration::from_secs(4);

/// A call that was answered with success.
struct Promise {
    call: Call,
    /// The entry of the answer.
    entry: usize,
    /// Whether its shard has lost its revocations since.
    may_be_lost: bool,
}

/// After a call is answered, no later message reaches a client through a token that it bars, and no
/// later request with such a token is performed. A block holds until the backend asks for its end.
pub fn nothing_after_revocation(trace: &Trace) -> Verdict {
    let mut promises: Vec<Promise> = Vec::new();
    // The calls that end a block, each with the entry of its answer.
    let mut unblocks: Vec<(Call, usize)> = Vec::new();
    let mut requested: HashMap<u32, usize> = HashMap::new();
    let mut losses: HashMap<u16, usize> = HashMap::new();
    let mut sent: HashMap<Secret, (usize, Option<Credential>)> = HashMap::new();
    for (entry, fact) in trace.facts() {
        let fact = match *fact {
            Fact::Revocation(fact) => fact,
            // Before format 4, the answer does not wait for the log of a standby.
            Fact::StartedPartial { .. }
                if trace.rules.has(Ack::Disk) || trace.first_format >= Format::Four =>
            {
                continue;
            }
            Fact::StartedEmpty { shard, .. } | Fact::StartedPartial { shard, .. } => {
                losses.insert(shard, entry);
                for promise in &mut promises {
                    promise.may_be_lost |= promise.call.shard == shard;
                }
                continue;
            }
            _ => continue,
        };
        let (secret, credential) = match fact {
            RevocationFact::Requested(call) => {
                requested.insert(call.number, entry);
                if call.change == Change::Unblock {
                    unblocks.push((call, usize::MAX));
                }
                continue;
            }
            RevocationFact::Answered(call, None) => {
                let own = unblocks.iter_mut().filter(|(unblock, _)| *unblock == call);
                own.for_each(|(_, answered)| *answered = entry);
                promises.push(Promise {
                    call,
                    entry,
                    may_be_lost: losses.get(&call.shard) > requested.get(&call.number),
                });
                continue;
            }
            RevocationFact::Sent(secret, credential) => {
                sent.insert(secret, (entry, credential));
                continue;
            }
            RevocationFact::Performed(secret) => (secret, sent[&secret].1),
            RevocationFact::Received(secret, credential) => (secret, Some(credential)),
            RevocationFact::Answered(..) | RevocationFact::Lapsed(_) => continue,
        };
        let Credential { user, issued_at } = credential.expect("a client has a token");
        let bars = |call: Call| match call.change {
            Change::Revoke(issued_before) => issued_at < issued_before,
            Change::Block => !unblocks.iter().any(|(unblock, answered)| {
                unblock.user == user && *answered > requested[&call.number]
            }),
            Change::Unblock => false,
        };
        let mut earlier = promises.iter().filter(|it| it.entry < sent[&secret].0);
        let is_excused = |it: &Promise| it.may_be_lost && trace.count(Case::ExcusedLostRevocation);
        if let Some(promise) =
            earlier.find(|it| it.call.user == user && bars(it.call) && !is_excused(it))
        {
            return broken(entry, format!("{fact:?} after {:?}", promise.call));
        }
    }
    Ok(())
}

/// After the healing, each gateway has its leases, and a call succeeds without waiting for one to end.
pub fn revocation_is_answered(trace: &Trace) -> Verdict {
    let (mut is_settled, mut probe) = (false, None);
    let mut served_since = HashMap::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        match *fact {
            Fact::Settled => is_settled = true,
            Fact::Serves { shard, .. } => drop(served_since.insert(shard, now)),
            Fact::Revocation(RevocationFact::Lapsed(gateway)) => {
                return broken(entry, format!("g{gateway} lacks a lease on revocations"));
            }
            Fact::Revocation(RevocationFact::Requested(call)) if is_settled => {
                probe = Some((call, now));
            }
            Fact::Revocation(RevocationFact::Answered(call, None)) => {
                probe.take_if(|(probe, at)| *probe == call && now.since(*at) <= ANSWERED_WITHIN);
            }
            Fact::End => {
                let has_old_owner = |&(call, at): &(Call, Moment)| {
                    let since = served_since.get(&call.shard);
                    since.is_none_or(|since| at.since(*since) > NEW_OWNER_WAITS)
                };
                if let Some((call, _)) = probe.filter(has_old_owner) {
                    return broken(entry, format!("{call:?} has not succeeded in time"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use RevocationFact::{Answered, Performed, Received, Requested, Sent};

    use super::super::testing::broken_at;
    use super::*;

    fn call(number: u32, change: Change) -> Call {
        let (user, shard) = (1, 0);
        Call {
            number,
            user,
            shard,
            change,
        }
    }

    fn token(user: u8, issued_at: u64) -> Credential {
        Credential { user, issued_at }
    }

    fn holds(facts: &[RevocationFact]) -> bool {
        broken_at(
            nothing_after_revocation,
            facts.iter().map(|fact| Fact::from(*fact)),
        )
        .is_none()
    }

    #[test]
    fn only_an_earlier_message_or_a_later_token_passes_a_revocation() {
        let revoke = call(1, Change::Revoke(10));
        let (asked, done) = (Requested(revoke), Answered(revoke, None));
        assert!(!holds(&[
            asked,
            done,
            Sent(2, None),
            Received(2, token(1, 9))
        ]));
        assert!(!holds(&[
            asked,
            done,
            Sent(2, Some(token(1, 9))),
            Performed(2)
        ]));
        assert!(holds(&[
            asked,
            Sent(2, None),
            done,
            Received(2, token(1, 9))
        ]));
        assert!(holds(&[
            asked,
            done,
            Sent(2, None),
            Received(2, token(1, 10))
        ]));
        assert!(holds(&[
            asked,
            done,
            Sent(2, None),
            Received(2, token(2, 9))
        ]));
    }

    #[test]
    fn a_block_holds_unless_an_unblock_can_follow_it() {
        let (block, unblock) = (call(1, Change::Block), call(2, Change::Unblock));
        let passes = |first: &[RevocationFact]| {
            let (asked, done) = (Requested(block), Answered(block, None));
            holds(
                &[
                    first,
                    &[asked, done, Sent(3, None), Received(3, token(1, 99))],
                ]
                .concat(),
            )
        };
        assert!(!passes(&[]));
        assert!(!passes(&[Requested(unblock), Answered(unblock, None)]));
        assert!(passes(&[Requested(unblock)]));
    }

    #[test]
    fn the_probe_needs_an_answer_within_a_second() {
        let probe = call(1, Change::Block);
        let is_in_time = |ms| {
            let facts = [
                (0, Fact::Settled),
                (0, Requested(probe).into()),
                (ms, Answered(probe, None).into()),
                (ms, Fact::End),
            ];
            revocation_is_answered(&Trace::timed(facts)).is_ok()
        };
        assert_eq!([is_in_time(900), is_in_time(1_100)], [true, false]);
    }
}
