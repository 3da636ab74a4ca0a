//! Each event that an owner has decided reaches the endpoint at least once, in the order of its
//! channel. In the end the endpoint knows which channels are occupied, and by which users.
//!
//! A shard that starts empty, or from a log without its end, has lost jobs. Without durable
//! channels nothing waits for the log, so a shard that continues from it may lack the last jobs, and
//! its knowledge of what the endpoint has received.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::rooms::Rooms;
use super::{Verdict, broken};
use crate::coverage::Case;
use crate::rules::Ack;
use crate::trace::{Channel, Fact, Hook, Trace, Users};

pub fn check(trace: &Trace) -> Verdict {
    let mut rooms = Rooms::default();
    let mut owed: BTreeMap<Channel, VecDeque<Hook>> = BTreeMap::new();
    let mut known: BTreeMap<Channel, (bool, Users)> = BTreeMap::new();
    let (mut emptied, mut outdated) = (BTreeSet::new(), BTreeSet::new());
    for (entry, fact) in trace.facts() {
        rooms.see(fact);
        match *fact {
            Fact::HookDecided { channel, hook } => owed.entry(channel).or_default().push_back(hook),
            Fact::HookReceived { channel, hook } => {
                owed.entry(channel)
                    .or_default()
                    .pop_front_if(|next| *next == hook);
                let (is_occupied, users) = known.entry(channel).or_default();
                match hook {
                    Hook::Occupied | Hook::Vacated => *is_occupied = hook == Hook::Occupied,
                    Hook::Added(user) => *users |= 1 << user,
                    Hook::Removed(user) => *users &= !(1 << user),
                }
            }
            Fact::StartedPartial { .. } if trace.rules.has(Ack::Disk) => {}
            Fact::StartedEmpty { shard, .. } | Fact::StartedPartial { shard, .. } => {
                let is_of_shard =
                    |channel: &Channel, _: &mut _| trace.shards[usize::from(*channel)] == shard;
                for (channel, jobs) in owed.extract_if(.., is_of_shard) {
                    emptied.insert(channel);
                    if matches!(fact, Fact::StartedPartial { .. }) {
                        outdated.insert(channel);
                    }
                    if !jobs.is_empty() {
                        trace.count(Case::ExcusedLostJobs);
                    }
                }
            }
            Fact::End if !owed.is_empty() => {
                for channel in 0..=Channel::MAX {
                    if let Some(hook) = owed.get(&channel).and_then(VecDeque::front) {
                        return broken(
                            entry,
                            format!("{hook:?} of channel {channel} has not arrived in its turn"),
                        );
                    }
                    let real = (rooms.is_occupied(channel), rooms.users(channel));
                    let mut told = known.get(&channel).copied().unwrap_or_default();
                    if emptied.contains(&channel) {
                        told = (told.0 && real.0, told.1 & real.1);
                    }
                    if told != real
                        && !(outdated.contains(&channel) && trace.count(Case::ExcusedLostJobs))
                    {
                        return broken(
                            entry,
                            format!(
                                "channel {channel} is {real:?} (occupied, users), and the endpoint knows {told:?}"
                            ),
                        );
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::broken_at;
    use super::*;
    use Hook::{Occupied, Vacated};

    #[test]
    fn events_may_be_repeated_but_not_lost_or_swapped() {
        let holds = |received: &[Hook]| {
            let decided = [Occupied, Vacated].map(|hook| Fact::HookDecided { channel: 0, hook });
            let received = received
                .iter()
                .map(|&hook| Fact::HookReceived { channel: 0, hook });
            broken_at(
                check,
                decided.into_iter().chain(received).chain([Fact::End]),
            )
            .is_none()
        };
        assert!(holds(&[Occupied, Vacated, Occupied, Vacated]));
        assert!(!holds(&[Vacated]));
        assert!(!holds(&[Vacated, Occupied]));
        assert!(!holds(&[Occupied, Vacated, Occupied]));
    }
}
