//! Finds nodes whose disks are stalled: a sync takes a second or more, or the log is full.
//!
//! Such a node sends beats and answers gossip, but cannot follow decisions. It gives its shards
//! away and is not chosen as a standby, as if it drained. This applies only while two other nodes
//! with fast disks can be owner and standby. If all disks are slow, moving shards does not help.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::format::Format;
use proto::id::NodeRef;
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;

/// A sync of this length or more is slow.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);
/// How long a disk must be slow until it counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long a stalled disk must be fast until its node gets shards again.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);
/// How long a report counts.
const REPORT_LASTS: Duration = Duration::from_secs(2);
/// An owner and a standby.
const FAST_NODES_MIN: usize = 2;

/// The state of a node's disk, as its beats report it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The longer of the last sync and the one in progress.
    pub sync_ms: u64,
    /// Whether the log of durable channels has no room.
    pub is_full: bool,
}

/// The latest reports of all nodes. Every voter collects them, and the leader decides.
#[derive(Debug, Default)]
pub struct Stalls {
    disks: BTreeMap<NodeRef, DiskRecord>,
}

#[derive(Debug, Clone, Copy)]
struct DiskRecord {
    is_slow: bool,
    /// The first and the last of the consecutive reports with this result.
    first: Timestamp,
    last: Timestamp,
}

impl DiskRecord {
    fn has_lasted(&self, is_slow: bool, time: Duration) -> bool {
        self.is_slow == is_slow && self.last.since(self.first) >= time
    }
}

impl Stalls {
    /// Records the report in a beat.
    pub fn report(&mut self, now: Timestamp, from: &NodeRef, report: DiskReport) {
        let is_slow = report.is_full || Duration::from_millis(report.sync_ms) >= SLOW_SYNC;
        if let Some(disk) = self.disks.get_mut(from)
            && disk.is_slow == is_slow
            && now.since(disk.last) < REPORT_LASTS
        {
            disk.last = now;
            return;
        }
        self.expire(now);
        let disk = DiskRecord {
            is_slow,
            first: now,
            last: now,
        };
        self.disks.insert(from.clone(), disk);
    }

    /// The changes to propose as [`Command::Disk`](crate::cluster::Command::Disk): nodes whose
    /// disks are stalled (`true`), and nodes that get shards again (`false`).
    pub fn changes(&mut self, now: Timestamp, cluster: &Cluster) -> Vec<(NodeRef, bool)> {
        if cluster.format() < Format::Two {
            return Vec::new();
        }
        self.expire(now);
        let others = |node: &NodeRef, counts: fn(&DiskRecord) -> bool| {
            let disks = self.disks.iter();
            let disks = disks.filter(|(other, _)| *other != node && cluster.may_hold(other));
            disks.filter(|(_, disk)| counts(disk)).count()
        };
        let mut changes = Vec::new();
        for (id, member) in cluster.members() {
            let node = NodeRef {
                id: id.clone(),
                incarnation: member.incarnation,
            };
            let disk = self.disks.get(&node);
            let must_change = if member.is_stalled {
                // One slow sync of another node changes nothing.
                disk.is_some_and(|disk| disk.has_lasted(false, RECOVERED_AFTER))
                    || others(&node, |disk| !disk.has_lasted(true, STALLED_AFTER)) < FAST_NODES_MIN
            } else {
                disk.is_some_and(|disk| disk.has_lasted(true, STALLED_AFTER))
                    && others(&node, |disk| !disk.is_slow) >= FAST_NODES_MIN
            };
            if must_change {
                changes.push((node, !member.is_stalled));
            }
        }
        changes
    }

    fn expire(&mut self, now: Timestamp) {
        self.disks
            .retain(|_, disk| now.since(disk.last) < REPORT_LASTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Command;
    use crate::cluster::tests::{node, registration};

    const FAST: DiskReport = DiskReport {
        sync_ms: 999,
        is_full: false,
    };
    const SLOW: DiskReport = DiskReport {
        sync_ms: 1_000,
        ..FAST
    };
    const FULL: DiskReport = DiskReport {
        is_full: true,
        ..FAST
    };

    /// The nodes `a`, `b` and `c` report each of these for some seconds. Returns the decisions
    /// with their times in milliseconds.
    fn decisions(format: Format, phases: &[(u64, [DiskReport; 3])]) -> Vec<String> {
        let (mut cluster, mut stalls) = (Cluster::default(), Stalls::default());
        let nodes = [node("a", 1), node("b", 2), node("c", 3)];
        for node in &nodes {
            let register = Command::Register(registration(node.id.as_str(), 1));
            cluster.apply(node.incarnation.0, register);
        }
        cluster.apply(4, Command::Format(format));
        let beats = phases
            .iter()
            .flat_map(|(seconds, reports)| (0..seconds * 10).map(move |_| reports));
        let mut decisions = Vec::new();
        for (ms, reports) in (0..).step_by(100).zip(beats) {
            for (node, report) in nodes.iter().zip(reports) {
                stalls.report(Timestamp(ms), node, *report);
            }
            for (node, is_stalled) in stalls.changes(Timestamp(ms), &cluster) {
                decisions.push(format!("{ms} {} {is_stalled}", node.id));
                let command = Command::Disk {
                    node: node.clone(),
                    is_stalled,
                };
                cluster.apply(ms, command);
                assert_eq!(cluster.gives_away(&node), is_stalled);
            }
        }
        decisions
    }

    #[test]
    fn a_slow_or_full_disk_is_stalled_after_two_seconds_until_it_is_fast_for_ten() {
        for bad in [SLOW, FULL] {
            let phases = [(5, [FAST, FAST, bad]), (20, [FAST; 3])];
            let expected = ["2000 c true", "15000 c false"];
            assert_eq!(decisions(Format::Two, &phases), expected);
            assert_eq!(decisions(Format::One, &phases), [""; 0]);
        }
    }

    #[test]
    fn a_short_delay_is_no_stall() {
        let (slow, fast) = ((2, [FAST, FAST, SLOW]), (1, [FAST; 3]));
        assert_eq!(decisions(Format::Two, &[slow, fast, slow]), [""; 0]);
    }

    #[test]
    fn no_disk_is_stalled_without_two_fast_ones() {
        assert_eq!(decisions(Format::Two, &[(9, [SLOW; 3])]), [""; 0]);
        let phases = [(5, [FAST, FAST, SLOW]), (9, [FAST, SLOW, SLOW])];
        let expected = ["2000 c true", "7000 c false"];
        assert_eq!(decisions(Format::Two, &phases), expected);
    }
}
