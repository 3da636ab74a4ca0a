//! The state of the standbys, for operators.

use proto::id::NodeRef;
use proto::inspection::{ReplicaInfo, ReplicaState};
use proto::time::Timestamp;

use super::standby::{Peer, Stage};
use super::{Leases, Replication};

impl Replication {
    /// The state of each standby and its lease.
    pub fn describe(&self, now: Timestamp, leases: &Leases) -> Vec<ReplicaInfo> {
        let describe = |peer: &Peer| {
            let lease = leases.pairs.get(&peer.node);
            let left = lease.and_then(|lease| lease.until());
            let acked = lease.and_then(|lease| lease.acked());
            let lag_records = peer.sent - peer.confirmed;
            ReplicaInfo {
                node: peer.node.clone(),
                state: match peer.stage {
                    Stage::Filling { .. } => ReplicaState::Filling,
                    Stage::Counting if self.row.in_sync.contains(&peer.node) => {
                        ReplicaState::InSync
                    }
                    Stage::Counting => ReplicaState::Counting,
                    Stage::Retiring { .. } => ReplicaState::Retiring,
                    Stage::Leaving { .. } => ReplicaState::Leaving,
                },
                lag_records,
                lag_ms: match acked {
                    _ if lag_records == 0 => Some(0),
                    Some(acked) => Some(now.since(acked).as_millis() as u64),
                    None => None,
                },
                lease_ms: left.map_or(0, |until| until.since(now).as_millis() as u64),
            }
        };
        self.peers.iter().map(describe).collect()
    }

    /// How much each standby has, in words.
    pub fn progress(&self) -> String {
        let all: Vec<String> = self.peers.iter().map(Peer::progress).collect();
        if all.is_empty() {
            return "none".into();
        }
        all.join("; ")
    }

    /// What the shard waits for, in words. `None`: it does not wait.
    pub fn waits_for(&self, now: Timestamp, leases: &Leases) -> Option<String> {
        if now >= leases.node {
            return Some("a lease from the leader".into());
        }
        if self.awaits_row {
            return Some("the cluster's record of its standbys".into());
        }
        let unknown = self.row.in_sync.iter().filter(|node| !self.counts(node));
        if let Some(names) = names(unknown) {
            return Some(format!(
                "the cluster to agree that {names} is no longer a standby"
            ));
        }
        let silent = self.counting().filter(|node| !leases.hold(now, [*node]));
        if let Some(names) = names(silent) {
            return Some(format!("a lease from its standby {names}"));
        }
        if self
            .disk
            .as_ref()
            .is_some_and(|disk| disk.synced.done < disk.required())
        {
            return Some("the disk".into());
        }
        let behind = self.peers.iter().filter(|peer| peer.counts());
        let behind = behind.filter(|peer| peer.confirmed < peer.sent);
        let names = names(behind.map(|peer| &peer.node))?;
        Some(format!("confirmation by its standby {names}"))
    }
}

impl Peer {
    fn progress(&self) -> String {
        let stage = match &self.stage {
            Stage::Filling { channels, whole } => {
                let end = whole.map_or_else(String::new, |whole| format!(", end at {whole}"));
                format!("being filled, {channels} channels left{end}")
            }
            Stage::Counting => "has everything".into(),
            Stage::Retiring { .. } => "retires".into(),
            Stage::Leaving { .. } => "leaves".into(),
        };
        format!(
            "{} (incarnation {}) {stage}: {} of {} records confirmed, {} still to be sent",
            self.node.id,
            self.node.incarnation.0,
            self.confirmed,
            self.sent,
            self.outgoing + self.backlog.len()
        )
    }
}

/// The names of nodes in words. `None`: there are no nodes.
fn names<'a>(nodes: impl Iterator<Item = &'a NodeRef>) -> Option<String> {
    let names: Vec<&str> = nodes.map(|node| node.id.as_str()).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}
