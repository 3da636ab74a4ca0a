//! A member is notified once when a user joins and once when the user leaves, and never
//! that a user has left who was present all the time.

use std::time::Duration;

use super::rooms::Rooms;
use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::Fault;
use crate::trace::{Fact, Process, Trace};

/// Silence of a gateway after which a new owner does not wait for its members. The last beat
/// may be half a second older than the fault.
const SILENT: Duration = Duration::from_millis(1_500);
/// Time until the members of such a gateway are known again.
const HEALS: Duration = Duration::from_secs(10);

/// Gateways without the bus: since when, and until when. `None`: a split, which may affect any
/// gateway.
#[derive(Default)]
pub(super) struct Silences(Vec<(Option<u8>, Moment, Option<Moment>)>);

impl Silences {
    pub(super) fn see(&mut self, now: Moment, fact: &Fact) {
        let (Fact::Begins(fault) | Fact::Ends(fault)) = fact else {
            return;
        };
        let gateway = match *fault {
            Fault::BusCut { process, .. } | Fault::Pause { process, .. } => match process {
                Process::Gateway(gateway) => Some(gateway),
                Process::Node(_) => return,
            },
            Fault::BusSplit { .. } => None,
            _ => return,
        };
        if matches!(fact, Fact::Begins(_)) {
            self.0.push((gateway, now, None));
        } else if let Some((.., until)) = self
            .0
            .iter_mut()
            .find(|(of, _, until)| *of == gateway && until.is_none())
        {
            *until = Some(now);
        }
    }

    pub(super) fn hide(&self, now: Moment, gateway: u8) -> bool {
        self.0.iter().any(|(of, since, until)| {
            let end = until.unwrap_or(now);
            let is_affected = of.is_none_or(|of| of == gateway);
            is_affected && end.since(*since) >= SILENT && now.since(end) <= HEALS
        })
    }
}

pub fn check(trace: &Trace) -> Verdict {
    let mut rooms = Rooms::default();
    let mut silences = Silences::default();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        silences.see(now, fact);
        match *fact {
            Fact::Entered {
                connection,
                channel,
                users,
            } => {
                let Some(member) = rooms.members.get(&(channel, connection)) else {
                    continue;
                };
                if member.view.is_some() {
                    return broken(entry, format!("connection {connection} joined twice"));
                }
                if users & 1 << member.user == 0 {
                    let what = format!(
                        "connection {connection} joined, but its user is not in the member list"
                    );
                    return broken(entry, what);
                }
            }
            Fact::MemberAdded {
                connection,
                channel,
                user,
            } => {
                let member = rooms.members.get(&(channel, connection));
                let view = member.map(|member| member.view);
                if view.is_some_and(|view| view.is_none_or(|view| view & 1 << user != 0)) {
                    let what = format!(
                        "connection {connection} was notified twice that user {user} joined"
                    );
                    return broken(entry, what);
                }
            }
            Fact::MemberRemoved {
                connection,
                channel,
                user,
            } => {
                let Some(member) = rooms.members.get(&(channel, connection)) else {
                    continue;
                };
                if member.view.is_none_or(|view| view & 1 << user == 0) {
                    let what = format!(
                        "connection {connection} was notified that user {user} left, but did not know that user"
                    );
                    return broken(entry, what);
                }
                // The user has gone, or is only at gateways that the nodes do not hear. Such a
                // gateway may also send late that a user has joined and left.
                let hidden = |gateway| silences.hide(now, gateway);
                if rooms.is_only_at(channel, user, hidden) {
                    if rooms.users(channel) >> user & 1 == 1 {
                        trace.count(Case::ExcusedSilentGateway);
                    }
                    rooms.see(fact);
                    continue;
                }
                let absences = rooms.absences.get(&(channel, user)).copied();
                let notified = member.went.get(&user).copied().unwrap_or_default();
                if notified >= absences.unwrap_or_default() {
                    let what = format!(
                        "connection {connection} was notified that user {user} left, who was present all the time"
                    );
                    return broken(entry, what);
                }
            }
            _ => {}
        }
        rooms.see(fact);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{came, entered, enters, exits, went};

    fn judged(facts: &[Fact]) -> Option<usize> {
        let trace = Trace::of(facts.iter().copied());
        check(&trace).err().map(|broken| broken.entry)
    }

    #[test]
    fn repeated_joins_and_leaves_are_noticed() {
        let good = [
            enters(1, 0),
            entered(1, 0b1),
            enters(2, 1),
            came(1, 1),
            exits(2),
            went(1, 1),
        ];
        assert_eq!(judged(&good), None);
        let twice = [&good[..4], &[came(1, 1)]].concat();
        assert_eq!(judged(&twice), Some(4));
        let gone_twice = [&good[..], &[went(1, 1)]].concat();
        assert_eq!(judged(&gone_twice), Some(6));
    }

    #[test]
    fn a_leave_of_a_present_user_is_noticed() {
        let early = [enters(1, 0), enters(2, 1), entered(1, 0b11), went(1, 1)];
        assert_eq!(judged(&early), Some(3));
    }

    /// While a gateway counts as gone, a user has only the connections at other gateways.
    #[test]
    fn a_user_goes_with_its_last_connection_that_is_not_lost() {
        let connected = |connection, gateway| Fact::Connected {
            connection,
            gateway,
            protocol: crate::trace::Protocol::Pusher,
        };
        let over = Fact::Gone {
            gateway: 0,
            incarnation: 1,
            needlessly: false,
        };
        let there = [
            connected(1, 0),
            enters(1, 0),
            entered(1, 0b1),
            connected(2, 1),
            enters(2, 0),
            entered(2, 0b1),
            connected(3, 1),
            enters(3, 1),
            entered(3, 0b11),
        ];
        let again = [over, exits(2), went(3, 0)];
        assert_eq!(judged(&[&there[..], &again].concat()), None);
        let never_lost = [went(3, 0)];
        let other = [&there[..], &[exits(2)], &never_lost].concat();
        assert_eq!(judged(&other), Some(10));
    }

    #[test]
    fn wrong_acknowledgements_are_noticed() {
        assert_eq!(judged(&[enters(1, 0), entered(1, 0b10)]), Some(1));
        let twice = [enters(1, 0), entered(1, 0b1), entered(1, 0b1)];
        assert_eq!(judged(&twice), Some(2));
    }
}
