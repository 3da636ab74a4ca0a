//! Acknowledged publications survive the loss of the owner. A shard starts empty only if
//! no running node has all of it: a standby that has everything, according to the agreed
//! map, always takes over. A channel keeps its epoch unless its shard was declared empty
//! through Raft, or the channel is not replicated, or is not durable and its shard continues from a log. A
//! publication that requires a standby is not acknowledged without one.

use std::collections::{BTreeMap, BTreeSet};

use proto::position::Epoch;

use super::{Verdict, broken};
use crate::coverage::Case;
use crate::rules::Ack;
use crate::trace::{Channel, Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut afresh: BTreeSet<(u16, u64)> = BTreeSet::new();
    let (mut partial, mut published_at) = (BTreeSet::new(), BTreeMap::new());
    let mut latest: BTreeMap<Channel, (Epoch, u64)> = BTreeMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::StandbyIgnored { shard, standby } => {
                return broken(
                    entry,
                    format!("shard {shard} loses its state, although n{standby} has all of it"),
                );
            }
            Fact::StartedEmpty { shard, fence } => {
                afresh.insert((*shard, *fence));
            }
            Fact::StartedPartial { shard, fence } => {
                partial.insert((*shard, *fence));
            }
            Fact::OneCopy { .. } => return broken(entry, fact.to_string()),
            Fact::Published {
                fence,
                channel,
                position,
                ..
            } => {
                let (now, kept) = (trace.entries[entry].at, trace.rules.of(*channel).kept());
                let has_expired = published_at
                    .insert(*channel, now)
                    .is_some_and(|at| kept.publications == 0 || now.since(at) > kept.age);
                let before = latest.insert(*channel, (position.epoch, *fence));
                let shard = trace.shards.get(usize::from(*channel)).copied();
                let shard = shard.unwrap_or_default();
                let Some((epoch, earlier)) =
                    before.filter(|(epoch, earlier)| *epoch != position.epoch && earlier < fence)
                else {
                    continue;
                };
                let is_in = |starts: &BTreeSet<_>| {
                    starts
                        .range((shard, earlier + 1)..=(shard, *fence))
                        .next()
                        .is_some()
                };
                let excuse = match trace.rules.of(*channel).ack {
                    _ if is_in(&afresh) => Some(Case::ExcusedNoCopyLeft),
                    Ack::Owner => Some(Case::ExcusedNotReplicated),
                    Ack::Standby if is_in(&partial) => Some(Case::ExcusedPartialCopy),
                    Ack::Disk if is_in(&partial) && has_expired => Some(Case::ExcusedUnusedChannel),
                    Ack::Standby | Ack::Disk => None,
                };
                if !excuse.is_some_and(|excuse| trace.count(excuse)) {
                    return broken(
                        entry,
                        format!(
                            "channel {channel} lost epoch {epoch}, although its shard did not start empty"
                        ),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::published;

    #[test]
    fn a_standby_that_is_passed_over_is_noticed() {
        let facts = [Fact::StandbyIgnored {
            shard: 1,
            standby: 2,
        }];
        assert_eq!(check(&Trace::of(facts)).unwrap_err().entry, 0);
        assert_eq!(check(&Trace::of([])), Ok(()));
    }

    #[test]
    fn an_epoch_that_is_lost_is_noticed() {
        let under = |epoch, under: u64| {
            let mut fact = published(epoch, 1, 1);
            if let Fact::Published { fence, .. } = &mut fact {
                *fence = under;
            }
            fact
        };
        let empty = Fact::StartedEmpty { shard: 0, fence: 4 };
        let good = [under(1, 3), empty, under(2, 4), under(2, 5)];
        assert_eq!(check(&Trace::of(good)), Ok(()));
        let lost = [under(1, 3), under(2, 4)];
        assert_eq!(check(&Trace::of(lost)).unwrap_err().entry, 1);
    }
}
