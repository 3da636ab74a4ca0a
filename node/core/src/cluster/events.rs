//! The event list for operators, computed from the differences between consecutive agreed
//! states.

use std::collections::{BTreeMap, VecDeque};

use proto::id::NodeRef;
use proto::inspection::{EventInfo, EventKind};
use proto::time::UnixTime;

use super::{Cluster, Registration, Row};

/// Most events that are kept; the oldest are dropped.
const EVENTS_MAX: usize = 1_024;

/// Adds the differences between two states.
pub fn record(events: &mut VecDeque<EventInfo>, at: UnixTime, before: &Cluster, after: &Cluster) {
    append(events, at, between(before, after));
}

/// For a node that does not know yet that it has registered: adds only the losses since that
/// registration. After a crash of all nodes, no other one may be there to notice them.
pub fn record_early_losses(
    events: &mut VecDeque<EventInfo>,
    at: UnixTime,
    before: &Cluster,
    after: &Cluster,
    me: &Registration,
) {
    if let Some(member) = after.members().get(&me.name)
        && (member.registration.raft_id, member.registration.start) == (me.raft_id, me.start)
    {
        let losses = shards(before, after).filter(|change| {
            change.kind == EventKind::StateLost && change.version > member.incarnation.0
        });
        append(events, at, losses);
    }
}

fn append(events: &mut VecDeque<EventInfo>, at: UnixTime, changes: impl Iterator<Item = Change>) {
    events.extend(changes.map(|change| EventInfo {
        at,
        version: change.version,
        kind: change.kind,
        from: change.from,
        to: change.to,
        shards: change.shards,
    }));
    let surplus = events.len().saturating_sub(EVENTS_MAX);
    events.drain(..surplus);
}

#[derive(Debug, PartialEq, Eq)]
struct Change {
    version: u64,
    kind: EventKind,
    from: Option<NodeRef>,
    to: Option<NodeRef>,
    shards: u32,
}

fn between(before: &Cluster, after: &Cluster) -> impl Iterator<Item = Change> {
    members(before, after).chain(shards(before, after))
}

fn members(before: &Cluster, after: &Cluster) -> impl Iterator<Item = Change> {
    let happened = |kind, from, to| Change {
        version: after.rows_version(),
        kind,
        from,
        to,
        shards: 0,
    };
    let present = |cluster: &Cluster| -> BTreeMap<NodeRef, (bool, bool, bool)> {
        let members = cluster.members().iter();
        members
            .map(|(name, member)| {
                let node = NodeRef {
                    id: name.clone(),
                    incarnation: member.incarnation,
                };
                (node, (member.drains, member.off_bus, member.is_stalled))
            })
            .collect()
    };
    let (had, has) = (present(before), present(after));
    let mut all = Vec::new();
    for (node, (drains, off_bus, is_stalled)) in &has {
        let before = had.get(node);
        if before.is_none() {
            all.push(happened(EventKind::Started, None, Some(node.clone())));
        }
        let (drained, was_off, was_stalled) = before.copied().unwrap_or_default();
        if *drains && !drained {
            all.push(happened(EventKind::Drains, Some(node.clone()), None));
        }
        if *off_bus && !was_off {
            all.push(happened(EventKind::OffBus, Some(node.clone()), None));
        }
        if !off_bus && was_off {
            all.push(happened(EventKind::OnBus, None, Some(node.clone())));
        }
        if *is_stalled && !was_stalled {
            all.push(happened(EventKind::DiskStalled, Some(node.clone()), None));
        }
        if !is_stalled && was_stalled {
            all.push(happened(EventKind::DiskUsable, None, Some(node.clone())));
        }
    }
    for node in had.keys() {
        if !after.members().contains_key(&node.id) {
            all.push(happened(EventKind::Removed, Some(node.clone()), None));
        }
    }
    all.into_iter()
}

/// Shards with a new owner, counted by fence, kind, previous and new owner. With the fence, a node that
/// applies several entries at once counts as the others do.
fn shards(before: &Cluster, after: &Cluster) -> impl Iterator<Item = Change> {
    let mut counts: BTreeMap<(u64, EventKind, Option<&NodeRef>, &NodeRef), u32> = BTreeMap::new();
    let had = before.rows().iter().map(Option::as_ref);
    let had = had.chain(std::iter::repeat(None));
    for (had, has) in had.zip(after.rows()) {
        let Some(has) = has.as_ref() else {
            continue;
        };
        if had.is_none_or(|had| had.fence < has.fence) {
            let from = had.map(|had| &had.owner);
            let kind = kind(after, had, has);
            *counts
                .entry((has.fence.0, kind, from, &has.owner))
                .or_default() += 1;
        }
    }
    let happened =
        |((version, kind, from, to), shards): ((_, _, Option<&NodeRef>, &NodeRef), u32)| Change {
            version,
            kind,
            from: from.cloned(),
            to: Some(to.clone()),
            shards,
        };
    let all: Vec<Change> = counts.into_iter().map(happened).collect();
    all.into_iter()
}

fn kind(after: &Cluster, had: Option<&Row>, has: &Row) -> EventKind {
    let Some(had) = had else {
        return EventKind::Assigned;
    };
    // Only a planned move begins with a standby.
    let began_with_one = has.version == has.fence.0 && !has.standbys.is_empty();
    let is_planned = began_with_one
        || after.gives_away(&had.owner) && after.stalled().all(|node| node != had.owner);
    match has.promoted {
        false => EventKind::StateLost,
        true if had.owner.id == has.owner.id => EventKind::Restored,
        true if is_planned => EventKind::Moved,
        true => EventKind::FailedOver,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Claims;
    use crate::cluster::tests::{founding, node, registration};
    use crate::cluster::{Assignment, AssignmentKind, Command, Replica, ReplicaSet, Standby};
    use proto::shard::{Fence, ShardId};

    fn assign(shard: u16, to: NodeRef, under: Option<u64>, how: AssignmentKind) -> Command {
        Command::Assign(vec![Assignment {
            shard: ShardId(shard),
            owner: to,
            under: under.map(Fence),
            version: None,
            how,
        }])
    }

    fn standbys(shard: u16, owner: NodeRef, fence: u64, nodes: &[NodeRef]) -> Command {
        let standby = |node: &NodeRef| Standby {
            node: node.clone(),
            state: Replica::InSync,
        };
        Command::Replicas(vec![ReplicaSet {
            shard: ShardId(shard),
            owner,
            fence: Fence(fence),
            version: fence,
            standbys: nodes.iter().map(standby).collect(),
        }])
    }

    fn register(name: &str, start: u64, kept: Claims) -> Command {
        Command::Register(Registration {
            kept,
            ..registration(name, start)
        })
    }

    /// The events of each entry, starting with index `first`.
    fn seen(cluster: &mut Cluster, first: u64, commands: Vec<Command>) -> Vec<String> {
        let mut seen = Vec::new();
        for (index, command) in (first..).zip(commands) {
            let before = cluster.clone();
            cluster.apply(index, command);
            let name = |node: &Option<NodeRef>| {
                node.as_ref().map_or("-".to_owned(), |node| {
                    format!("{}@{}", node.id, node.incarnation.0)
                })
            };
            seen.extend(between(&before, cluster).map(|happened| {
                let Change {
                    kind,
                    from,
                    to,
                    shards,
                    ..
                } = happened;
                format!(
                    "{index} {} {} {} {shards}",
                    kind.as_str(),
                    name(&from),
                    name(&to)
                )
            }));
        }
        seen
    }

    #[test]
    fn all_changes_of_nodes_and_shards_are_events() {
        let mut cluster = Cluster::default();
        let (a, b, c) = (node("a", 2), node("b", 3), node("c", 4));
        let founded = vec![
            Command::Found(founding(3, 1)),
            register("a", 1, Claims::new()),
            register("b", 1, Claims::new()),
            register("c", 1, Claims::new()),
            assign(0, a.clone(), None, AssignmentKind::Fresh),
            standbys(0, a.clone(), 5, &[b.clone(), c.clone()]),
        ];
        assert_eq!(
            seen(&mut cluster, 1, founded),
            [
                "2 started - a@2 0",
                "3 started - b@3 0",
                "4 started - c@4 0",
                "5 assigned - a@2 1"
            ]
        );
        let keep = Some(c.clone());
        let later = vec![
            assign(0, b.clone(), Some(5), AssignmentKind::Promote { keep }),
            Command::Drain(b),
            assign(
                0,
                c.clone(),
                Some(10),
                AssignmentKind::Promote { keep: None },
            ),
            standbys(0, c.clone(), 12, std::slice::from_ref(&a)),
            assign(0, a, Some(12), AssignmentKind::Promote { keep: None }),
            register("a", 2, vec![(Fence(14), vec![ShardId(0)])]),
            assign(0, c, Some(15), AssignmentKind::Fresh),
            Command::Forget(registration("a", 1).raft_id),
        ];
        assert_eq!(
            seen(&mut cluster, 10, later),
            [
                "10 moved a@2 b@3 1",
                "11 drains b@3 - 0",
                "12 moved b@3 c@4 1",
                "14 failed_over c@4 a@2 1",
                "15 started - a@15 0",
                "15 came_back a@2 a@15 1",
                "16 began_anew a@15 c@4 1",
                "17 struck a@15 - 0"
            ]
        );
    }

    #[test]
    fn a_starting_node_records_the_losses_after_its_registration_by_their_fences() {
        let fresh = |shard, at, under| assign(shard, node("a", at), under, AssignmentKind::Fresh);
        let start = |number| register("a", number, Claims::new());
        let mut before = Cluster::default();
        seen(
            &mut before,
            1,
            vec![Command::Found(founding(4, 1)), start(1)],
        );
        seen(
            &mut before,
            3,
            (0..3).map(|shard| fresh(shard, 2, None)).collect(),
        );
        let mut after = before.clone();
        seen(&mut after, 6, vec![start(2), fresh(0, 6, Some(3))]);
        seen(
            &mut after,
            8,
            vec![start(3), fresh(1, 8, Some(4)), fresh(2, 8, Some(5))],
        );
        for (start, fences) in [(3, vec![9, 10]), (4, vec![])] {
            let (mut events, me) = (VecDeque::new(), registration("a", start));
            record_early_losses(&mut events, UnixTime(0), &before, &after, &me);
            assert_eq!(
                Vec::from_iter(events.iter().map(|event| event.version)),
                fences
            );
        }
    }

    #[test]
    fn oldest_events_are_dropped_first() {
        let mut events = VecDeque::new();
        let mut cluster = Cluster::default();
        cluster.apply(1, Command::Found(founding(1, 1)));
        for start in 0..2_000 {
            let before = cluster.clone();
            cluster.apply(start + 2, register("a", start, Claims::new()));
            record(&mut events, UnixTime(start), &before, &cluster);
        }
        assert_eq!(events.len(), EVENTS_MAX);
        assert_eq!(events.back().map(|event| event.at), Some(UnixTime(1_999)));
    }
}
