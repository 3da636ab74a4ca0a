//! How a node with an empty data directory gets into a cluster: it joins an existing one,
//! or founds one together with other new nodes.
//!
//! One set of nodes must never form two clusters, whichever nodes can reach each other at
//! the time. A founder therefore needs all `expect` founding members, and a **pledge** from
//! a majority of all nodes that it knows, members or not. A node pledges itself to one
//! founder at a time, and stores the pledge on disk. Two majorities have a node in common,
//! so only one founder succeeds. The others return their pledges and try again after a
//! pause.
//!
//! This is safe if the `--join` lists of all nodes name the same nodes. A node that is in
//! no other node's list can only join.
//!
//! Attempts are numbered, because the end of one may arrive after the beginning of the next. The
//! founder stores its uuid and each step, and continues from there after a crash.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::{ClusterUuid, NodeId};
use serde::{Deserialize, Serialize};

use super::RaftId;

/// A node's answer to a status request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Identifies its data directory.
    pub raft_id: RaftId,
    /// Its name.
    pub name: NodeId,
    /// The address for other nodes.
    pub address: String,
    /// The cluster that it belongs to.
    pub member_of: Option<ClusterUuid>,
    /// Its `--bootstrap-expect`.
    pub expect: Option<u16>,
}

/// The next step of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Ask to join a cluster.
    Join {
        /// Addresses of members. Several, because one of them may be cut off from the
        /// others.
        addresses: Vec<String>,
        /// The cluster.
        cluster: ClusterUuid,
    },
    /// Found a cluster. Ask all nodes in `ask` for their pledges, and continue with at
    /// least `majority` of them, including all members.
    Found {
        /// The founding members, including this node.
        members: Vec<Status>,
        /// All nodes that answered, without this one.
        ask: Vec<Status>,
        /// Number of pledges needed, including this node's own.
        majority: usize,
    },
    /// Try again later. The reason is for the log.
    Wait(String),
    /// Give up, for this reason. An operator has to correct it.
    Refuse(String),
}

/// Decides the next step from the answers of other nodes.
///
/// `addresses` are all known addresses of other nodes: the `--join` list and the nodes that
/// have connected. `heard` has the answers.
pub fn decide(
    me: &Status,
    addresses: &BTreeSet<String>,
    heard: &BTreeMap<String, Status>,
) -> Decision {
    let mut fresh: BTreeMap<RaftId, &Status> = [(me.raft_id, me)].into();
    if let Some(cluster) = heard.values().find_map(|status| status.member_of) {
        let members = heard.iter().filter(|(_, s)| s.member_of == Some(cluster));
        return Decision::Join {
            addresses: members.map(|(address, _)| address.clone()).collect(),
            cluster,
        };
    }
    for status in heard.values() {
        // A node can have several addresses, and may have found itself.
        fresh.insert(status.raft_id, status);
    }
    let Some(expect) = me.expect else {
        return Decision::Wait(match addresses.len() {
            0 => "it has no data yet and knows no other node: use --join ADDR,… to join a \
                  cluster, or --bootstrap-expect N to found one"
                .into(),
            known => format!(
                "none of the {known} known nodes is a member of a cluster yet, and without \
                 --bootstrap-expect this node does not found one"
            ),
        });
    };
    let mut by_name: BTreeMap<&NodeId, &Status> = BTreeMap::new();
    for status in fresh.values() {
        if let Some(other) = by_name.insert(&status.name, status) {
            let why = format!(
                "two nodes are named {}, at {} and at {}: give each its own --name",
                status.name, other.address, status.address
            );
            // The other nodes have to be corrected, not this one.
            return if status.name == me.name {
                Decision::Refuse(why)
            } else {
                Decision::Wait(why)
            };
        }
    }
    if let Some(other) = fresh
        .values()
        .find(|status| status.expect.is_some() && status.expect != Some(expect))
    {
        return Decision::Wait(format!(
            "{} was started with --bootstrap-expect {}, this node with {expect}: use the same number for all",
            other.name,
            other.expect.unwrap_or_default()
        ));
    }
    let known = addresses.len() + 1;
    let majority = known / 2 + 1;
    let reached = 1 + addresses.iter().filter(|a| heard.contains_key(*a)).count();
    let founders: Vec<Status> = by_name
        .values()
        .filter(|status| status.expect.is_some())
        .map(|status| (*status).clone())
        .take(usize::from(expect))
        .collect();
    if founders.len() < usize::from(expect) {
        return Decision::Wait(format!(
            "{} of the {expect} founding nodes have been found",
            founders.len()
        ));
    }
    if reached < majority {
        return Decision::Wait(format!(
            "{reached} of the {known} known nodes can be reached; founding a cluster safely needs {majority}"
        ));
    }
    if founders[0].raft_id != me.raft_id {
        return Decision::Wait(format!("{} founds the cluster", founders[0].name));
    }
    let ask = fresh
        .values()
        .filter(|status| status.raft_id != me.raft_id)
        .map(|status| (*status).clone())
        .collect();
    Decision::Found {
        members: founders,
        ask,
        majority,
    }
}

/// A node's pledge to a founder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pledge {
    /// The cluster that is being founded.
    pub cluster: ClusterUuid,
    /// The founder.
    pub founder: RaftId,
    /// Number of the founder's attempt, so that late messages of an earlier attempt cannot
    /// undo a later one.
    pub attempt: u64,
}

impl Pledge {
    fn is_of_one_founder(self, other: Self) -> bool {
        (self.cluster, self.founder) == (other.cluster, other.founder)
    }
}

/// Whether a node may pledge itself: it has no pledge, or one to the same founder for the
/// same or an earlier attempt.
pub fn may_pledge(pledged: Option<Pledge>, to: Pledge) -> bool {
    pledged.is_none_or(|pledged| pledged.is_of_one_founder(to) && pledged.attempt <= to.attempt)
}

/// Whether a node may drop its pledge when a founder has given up an attempt: the pledge
/// was for this attempt or an earlier one.
pub fn may_release(pledged: Option<Pledge>, from: Pledge) -> bool {
    pledged
        .is_some_and(|pledged| pledged.is_of_one_founder(from) && pledged.attempt <= from.attempt)
}

/// What happens when a node arrives with the name of a member and another data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Succession {
    /// The member is alive, so the name is taken.
    Taken,
    /// The member may be alive. A call can be lost, so gossip has to give it up too.
    Wait,
    /// The member is gone, possibly with its disk. The new node takes its place.
    Takes,
}

/// Decides from the data directory that answers at the member's address, and from whether
/// gossip still sees the member.
pub fn succession(member: RaftId, answers: Option<RaftId>, is_seen: bool) -> Succession {
    if answers == Some(member) {
        Succession::Taken
    } else if is_seen {
        Succession::Wait
    } else {
        Succession::Takes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const UUID: ClusterUuid = ClusterUuid(1);

    fn status(number: u64, expect: Option<u16>) -> Status {
        Status {
            raft_id: number,
            name: format!("n{number}").parse().unwrap(),
            address: format!("n{number}:1"),
            member_of: None,
            expect,
        }
    }

    fn addresses(numbers: &[u64]) -> BTreeSet<String> {
        numbers.iter().map(|n| format!("n{n}:1")).collect()
    }

    fn heard(statuses: &[Status]) -> BTreeMap<String, Status> {
        let by_address = |s: &Status| (s.address.clone(), s.clone());
        statuses.iter().map(by_address).collect()
    }

    fn fresh(number: u64) -> Status {
        status(number, Some(3))
    }

    #[test]
    fn one_node_founds_alone() {
        let me = status(1, Some(1));
        let decision = decide(&me, &BTreeSet::new(), &BTreeMap::new());
        assert!(matches!(decision, Decision::Found { majority: 1, .. }));
    }

    #[test]
    fn the_lowest_name_founds_and_the_others_wait() {
        let known = addresses(&[1, 2, 3]);
        let others = |me: u64| {
            let others: Vec<Status> = (1..=3).filter(|n| *n != me).map(fresh).collect();
            decide(&fresh(me), &known, &heard(&others))
        };
        match others(1) {
            Decision::Found { members, ask, .. } => {
                assert_eq!(
                    members.iter().map(|m| m.raft_id).collect::<Vec<_>>(),
                    [1, 2, 3]
                );
                assert_eq!(ask.len(), 2);
            }
            other => panic!("{other:?}"),
        }
        assert!(matches!(others(2), Decision::Wait(why) if why.contains("n1 founds")));
    }

    #[test]
    fn node_joins_an_existing_cluster() {
        let member = Status {
            member_of: Some(UUID),
            ..fresh(3)
        };
        let decision = decide(&fresh(1), &addresses(&[2, 3]), &heard(&[fresh(2), member]));
        let join = |addresses: &[&str]| Decision::Join {
            addresses: addresses.iter().map(ToString::to_string).collect(),
            cluster: UUID,
        };
        assert_eq!(decision, join(&["n3:1"]));
        // One of them may be cut off, so all are asked.
        let members = [2, 3].map(|number| Status {
            member_of: Some(UUID),
            ..fresh(number)
        });
        let decision = decide(&fresh(1), &addresses(&[2, 3]), &heard(&members));
        assert_eq!(decision, join(&["n2:1", "n3:1"]));
    }

    #[test]
    fn nodes_wait_if_too_few_or_expecting_different_numbers() {
        let decision = decide(&fresh(1), &addresses(&[2, 3]), &heard(&[fresh(2)]));
        assert!(matches!(decision, Decision::Wait(why) if why.contains("2 of the 3")));
        let all = heard(&[fresh(2), status(3, Some(5))]);
        let decision = decide(&fresh(1), &addresses(&[2, 3]), &all);
        assert!(matches!(decision, Decision::Wait(why) if why.contains("--bootstrap-expect 5")));
        let joiner = status(1, None);
        let decision = decide(&joiner, &addresses(&[2, 3]), &heard(&[fresh(2), fresh(3)]));
        assert!(matches!(decision, Decision::Wait(_)));
    }

    #[test]
    fn two_nodes_of_one_name_are_refused() {
        let twin = Status {
            raft_id: 9,
            ..fresh(1)
        };
        let all: BTreeMap<String, Status> = [("elsewhere:1".to_owned(), twin)].into();
        let decision = decide(&fresh(1), &addresses(&[2]), &all);
        assert!(matches!(decision, Decision::Refuse(why) if why.contains("n1")));
        // Other nodes keep waiting.
        let mut all = all;
        all.insert("n1:1".into(), fresh(1));
        let decision = decide(&fresh(2), &addresses(&[1]), &all);
        assert!(matches!(decision, Decision::Wait(why) if why.contains("n1")));
    }

    #[test]
    fn a_pledge_holds_until_it_is_given_back() {
        let to = |founder, attempt| Pledge {
            cluster: UUID,
            founder,
            attempt,
        };
        assert!(may_pledge(None, to(1, 1)));
        assert!(may_pledge(Some(to(1, 1)), to(1, 1)));
        assert!(may_pledge(Some(to(1, 1)), to(1, 2)));
        assert!(!may_pledge(Some(to(1, 1)), to(2, 1)));
        assert!(may_release(Some(to(1, 2)), to(1, 2)));
        assert!(!may_release(Some(to(1, 2)), to(2, 2)));
        assert!(!may_release(None, to(1, 1)));
    }

    #[test]
    fn messages_of_an_earlier_attempt_are_ignored() {
        let attempt = |attempt| Pledge {
            cluster: UUID,
            founder: 1,
            attempt,
        };
        // The founder relies on this node in its second attempt. Then late messages of the
        // first attempt arrive: its release or its pledge.
        assert!(!may_release(Some(attempt(2)), attempt(1)));
        assert!(!may_pledge(Some(attempt(2)), attempt(1)));
        // The pledge of the second attempt was lost, and its release arrives.
        assert!(may_release(Some(attempt(1)), attempt(2)));
    }

    #[test]
    fn a_member_that_may_live_keeps_its_name() {
        for (answers, is_seen, outcome) in [
            (Some(1), true, Succession::Taken),
            // Gossip may be late.
            (Some(1), false, Succession::Taken),
            (None, true, Succession::Wait),
            (None, false, Succession::Takes),
            // The new node itself answers at that address.
            (Some(2), true, Succession::Wait),
            (Some(2), false, Succession::Takes),
        ] {
            assert_eq!(
                succession(1, answers, is_seen),
                outcome,
                "{answers:?} {is_seen}"
            );
        }
    }

    proptest! {
        /// Six nodes with `--bootstrap-expect 3`, each reaching any of the others: whatever
        /// the order of pledges, at most one founder succeeds.
        #[test]
        fn six_nodes_never_make_two_clusters(
            hears in prop::collection::vec(prop::collection::vec(any::<bool>(), 6), 6),
            order in Just((0..6_usize).collect::<Vec<_>>()).prop_shuffle(),
        ) {
            let mut pledges: BTreeMap<u64, Pledge> = BTreeMap::new();
            let mut founded = Vec::new();
            for me in order {
                let statuses: Vec<Status> = (0..6)
                    .filter(|n| *n != me && hears[me][*n])
                    .map(|n| fresh(n as u64))
                    .collect();
                let known: Vec<u64> = (0..6).filter(|n| *n != me as u64).collect();
                let me = fresh(me as u64);
                let Decision::Found { members, ask, majority } = decide(&me, &addresses(&known), &heard(&statuses)) else {
                    continue;
                };
                let pledge = Pledge { cluster: ClusterUuid(u128::from(me.raft_id)), founder: me.raft_id, attempt: 1 };
                let mut pledged = BTreeSet::new();
                for node in ask.iter().chain([&me]) {
                    if may_pledge(pledges.get(&node.raft_id).copied(), pledge) {
                        pledges.insert(node.raft_id, pledge);
                        pledged.insert(node.raft_id);
                    }
                }
                if pledged.len() >= majority && members.iter().all(|m| pledged.contains(&m.raft_id)) {
                    founded.push(me.raft_id);
                }
                // The worst case: no pledge is returned.
            }
            prop_assert!(founded.len() <= 1, "{founded:?}");
        }
    }
}
