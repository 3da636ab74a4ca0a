//! No channel is reported as vacated while it has an acknowledged subscriber at a gateway that the
//! nodes hear, and no user as
//! removed who was present all the time.

use std::collections::BTreeMap;

use super::one_leave_per_lost_member::Silences;
use super::rooms::Rooms;
use super::{Verdict, broken};
use crate::coverage::Case;
use crate::trace::{Fact, Hook, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let (mut rooms, mut silences) = (Rooms::default(), Silences::default());
    let mut removals = BTreeMap::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        silences.see(now, fact);
        rooms.see(fact);
        let Fact::HookDecided { channel, hook } = *fact else {
            continue;
        };
        let is_heard =
            |gateway| !(silences.hide(now, gateway) && trace.count(Case::ExcusedSilentGateway));
        match hook {
            Hook::Vacated if rooms.is_surely_occupied(channel, is_heard) => {
                return broken(
                    entry,
                    format!("channel {channel} is vacated, but has a subscriber"),
                );
            }
            Hook::Removed(user) => {
                let before: &mut usize = removals.entry((channel, user)).or_default();
                let absences = rooms
                    .absences
                    .get(&(channel, user))
                    .copied()
                    .unwrap_or_default();
                if rooms.is_only_at(channel, user, |gateway| silences.hide(now, gateway)) {
                    continue;
                }
                if *before >= absences + rooms.gone {
                    return broken(
                        entry,
                        format!(
                            "user {user} is removed from channel {channel}, but was present all the time"
                        ),
                    );
                }
                *before += 1;
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{broken_at, entered, enters, exits};
    use super::*;

    #[test]
    fn a_member_must_leave_first() {
        for hook in [Hook::Vacated, Hook::Removed(0)] {
            let decided = Fact::HookDecided { channel: 0, hook };
            assert_eq!(
                broken_at(check, [enters(1, 0), entered(1, 1), decided]),
                Some(2)
            );
            assert_eq!(
                broken_at(check, [enters(1, 0), entered(1, 1), exits(1), decided]),
                None
            );
        }
    }
}
