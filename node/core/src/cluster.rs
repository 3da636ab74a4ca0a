//! The replicated state of the cluster, and how committed commands change it.
//!
//! Every node calls [`Cluster::apply`] with the same commands at the same log indexes, so
//! the result must depend on nothing else. Log indexes also order everything: the index of
//! a registration is the incarnation of the node, the index at which a shard got its owner
//! is its fence, and the index of the last such entry is the version of the map. The state
//! of a single shard, and how entries change it, is in `rows`.

pub mod agreed;
pub mod destinations;
pub mod detection;
pub mod elections;
pub mod events;
pub mod formation;
pub mod gateways;
pub mod gone;
pub mod gossip;
pub mod inspection;
pub mod leadership;
pub mod lease;
mod machines;
pub mod neighbours;
pub mod observations;
pub mod periods;
pub mod placement;
pub mod raft_status;
pub mod risks;
mod rows;
pub mod stopping;
pub mod sync_times;

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::catalog::{self, Catalog};
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeId, NodeRef};
use proto::shard::{self, Fence, ShardId, ShardMap, Sharding};
use serde::{Deserialize, Serialize};

use destinations::{Destinations, Placement};
use gone::Gone;
pub use rows::{Assignment, AssignmentKind, Replica, ReplicaSet, Row, STANDBYS_MAX, Standby};

/// Identifies a data directory. It is created when the directory is first used. Raft
/// identifies nodes by it, so a node that has lost its disk is a new node to Raft.
pub type RaftId = u64;

/// The shards in a node's checkpoint, grouped by the fence under which the node owned them.
pub type Claims = Vec<(Fence, Vec<ShardId>)>;

/// The commands of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Founds the cluster. The first command of every cluster.
    Found(Founding),
    /// Registers a node that has started.
    Register(Registration),
    /// Gives shards to owners. In format 1, it also stands for [`Self::Place`].
    Assign(Vec<Assignment>),
    /// Removes a member, because a node with another data directory takes its name. The
    /// rows of its shards keep the name until that node registers.
    Forget(RaftId),
    /// Changes the standbys of shards. Proposed by their owners.
    Replicas(Vec<ReplicaSet>),
    /// Declares incarnations of gateways dead.
    GatewaysGone(Vec<GatewayRef>),
    /// Starts to move all shards away from this incarnation of a node.
    Drain(NodeRef),
    /// Records whether this incarnation of a node has the bus.
    Bus {
        /// The node.
        node: NodeRef,
        /// Whether it receives its own beats, and no split cuts it off.
        hears: bool,
    },
    /// Removes a member that has no shards.
    Remove(NodeRef),
    /// Changes an app.
    App(Box<catalog::Change>),
    /// Raises the format of the cluster.
    Format(Format),
    /// Decides where single shards should move or stay. Needs format 2.
    Place(Vec<Placement>),
    /// Changes apps, with consecutive versions. Only in format 2.
    Apps(Vec<catalog::Change>),
    /// Records whether this incarnation of a node is stalled, by its disk or otherwise. From format 2 on.
    Disk {
        /// The node.
        node: NodeRef,
        /// Whether it should have no shards.
        is_stalled: bool,
    },
    /// Records the machine of a node. From format 2 on.
    Machine {
        /// The node.
        node: NodeRef,
        /// Empty if it is unknown.
        machine: String,
    },
    /// Records that users have been revoked, so that the logs of crashed nodes are worth waiting
    /// for. From format 4 on.
    KeepLogs,
}

impl Command {
    /// Whether a node needs this command to become a member. A leader without beats from a majority
    /// proposes nothing else. It has to propose these, because only members send beats.
    pub fn admits_node(&self) -> bool {
        matches!(self, Self::Register(_) | Self::Forget(_))
    }
}

/// The permanent settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// Distinguishes this cluster from all others.
    pub uuid: ClusterUuid,
    /// How channels are assigned to shards.
    pub sharding: Sharding,
    /// Number of nodes that must have registered before shards are assigned, so that the
    /// shards are spread evenly.
    pub expect: u16,
}

/// What a node reports about itself when it starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Identifies its data directory.
    pub raft_id: RaftId,
    /// Its name.
    pub name: NodeId,
    /// Random, one per start of the process. It recognises a registration that is repeated
    /// because the answer was lost.
    pub start: u64,
    /// The address for other nodes: `HOST:PORT`.
    pub address: String,
    /// Its rack or data centre.
    pub zone: String,
    /// Whether it votes without owning shards.
    pub witness: bool,
    /// The shards in its checkpoint. The node gets them back with their state, unless
    /// another node has owned them since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Claims,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The command was applied, now or earlier.
    Done,
    /// The node is registered with this incarnation.
    Registered(Incarnation),
    /// The command changed nothing, for this reason.
    Refused(String),
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its registration.
    pub registration: Registration,
    /// Its current incarnation.
    pub incarnation: Incarnation,
    /// The first incarnation of this data directory under this name.
    pub first: Incarnation,
    /// Whether it is moving all its shards away.
    pub drains: bool,
    /// Whether it has lost the bus.
    pub off_bus: bool,
    /// Whether it is [stalled](detection::stalls). Never in format 1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
}

impl Member {
    /// Its present incarnation.
    pub fn node(&self) -> NodeRef {
        NodeRef {
            id: self.registration.name.clone(),
            incarnation: self.incarnation,
        }
    }

    /// Whether it should have no shards, because it drains, gateways cannot reach it, or it
    /// is stalled.
    pub fn gives_away(&self) -> bool {
        self.drains || self.off_bus || self.is_stalled
    }
}

/// The replicated state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    founding: Option<Founding>,
    members: BTreeMap<NodeId, Member>,
    /// By shard number.
    rows: Vec<Option<Row>>,
    map_version: u64,
    /// Index of the last entry that changed standbys.
    replicas_version: u64,
    gone: Arc<Gone>,
    #[serde(default, skip_serializing_if = "Format::is_one")]
    format: Format,
    /// The machines of the members that have one. Empty in format 1, where the field before it
    /// is left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    machines: BTreeMap<NodeId, String>,
    /// Encoded separately in snapshots.
    #[serde(skip)]
    destinations: Destinations,
    /// Encoded separately as well.
    #[serde(skip)]
    pub catalog: Arc<Catalog>,
    /// Whether [`Command::KeepLogs`] was applied. It is stored like the catalog.
    #[serde(skip)]
    pub has_revocations: bool,
}

impl Cluster {
    /// Applies a committed command. Nothing else changes the state.
    pub fn apply(&mut self, index: u64, command: Command) -> Outcome {
        let outcome = self.perform(index, command);
        self.end_moves();
        self.machines
            .retain(|name, _| self.members.contains_key(name));
        outcome
    }

    fn perform(&mut self, index: u64, command: Command) -> Outcome {
        match command {
            Command::Found(founding) => self.found(founding),
            Command::Register(registration) => self.register(index, registration),
            Command::Assign(assignments) => self.assign(index, assignments),
            Command::Forget(raft_id) => {
                self.members
                    .retain(|_, member| member.registration.raft_id != raft_id);
                Outcome::Done
            }
            Command::Replicas(sets) => self.replicate(index, sets),
            Command::GatewaysGone(gateways) => self.declare_gateways_dead(index, gateways),
            Command::Drain(node) => self.with_member(&node, |member| member.drains = true),
            Command::Bus { node, hears } => {
                self.with_member(&node, |member| member.off_bus = !hears)
            }
            Command::Disk { node, is_stalled } => {
                self.with_member(&node, |member| member.is_stalled = is_stalled)
            }
            Command::Machine { node, machine } => self.set_machine(node, machine),
            Command::KeepLogs => {
                self.has_revocations = true;
                Outcome::Done
            }
            Command::Remove(node) => self.remove(&node),
            Command::Format(format) => {
                self.format = self.format.max(format);
                Outcome::Done
            }
            Command::Place(placements) => {
                for placement in placements {
                    self.place(index, placement);
                }
                Outcome::Done
            }
            Command::App(change) => self.change_apps(vec![*change]),
            Command::Apps(changes) => self.change_apps(changes),
        }
    }

    fn change_apps(&mut self, changes: Vec<catalog::Change>) -> Outcome {
        if Arc::make_mut(&mut self.catalog).apply_all(changes) {
            Outcome::Done
        } else {
            Outcome::Refused("the apps have changed meanwhile".into())
        }
    }

    /// The permanent settings; `None` before the cluster is founded.
    pub fn founding(&self) -> Option<&Founding> {
        self.founding.as_ref()
    }

    /// The format in which all processes write.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The members, by name.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// Checks that a node is still the member that it has registered as.
    ///
    /// # Errors
    /// The reason why it is not, for the log.
    pub fn check_incarnation(&self, raft_id: RaftId, node: &NodeRef) -> Result<(), String> {
        let name = &node.id;
        match self.members.get(name) {
            None => Err(format!(
                "node {name} is not a member of the cluster any more"
            )),
            Some(Member { registration, .. }) if registration.raft_id != raft_id => Err(format!(
                "the place of node {name} has been taken by the node at {}, which has another data directory",
                registration.address
            )),
            Some(member) if member.incarnation > node.incarnation => Err(format!(
                "node {name} has registered again, so this process has been replaced (its incarnation is {})",
                member.incarnation.0
            )),
            Some(_) => Ok(()),
        }
    }

    /// Whether this is the current incarnation of a member.
    pub fn is_current(&self, node: &NodeRef) -> bool {
        let member = self.members.get(&node.id);
        member.is_some_and(|member| member.incarnation == node.incarnation)
    }

    /// Whether this is the current incarnation of a member that can have shards. A witness
    /// cannot.
    pub fn may_hold(&self, node: &NodeRef) -> bool {
        let member = self.members.get(&node.id);
        self.is_current(node) && member.is_some_and(|member| !member.registration.witness)
    }

    /// Whether this is the current incarnation of a member, and should have no shards.
    pub fn gives_away(&self, node: &NodeRef) -> bool {
        let member = self.members.get(&node.id);
        self.is_current(node) && member.is_some_and(Member::gives_away)
    }

    /// The members that are [stalled](detection::stalls).
    pub fn stalled(&self) -> impl Iterator<Item = NodeRef> {
        let stalled = self.members.values().filter(|member| member.is_stalled);
        stalled.map(Member::node)
    }

    /// Whether this process has certainly ended: a later one has registered from the same
    /// data directory, which only one process can have open. A node of the same name with
    /// another directory proves nothing.
    pub fn has_ended(&self, node: &NodeRef) -> bool {
        let member = self.members.get(&node.id);
        member.is_some_and(|m| (m.first..m.incarnation).contains(&node.incarnation))
    }

    /// Whether a claim with this fence would give the shard of a row back to this node.
    pub(crate) fn would_return(&self, row: &Row, node: &NodeRef, fence: Fence) -> bool {
        rows::reclaimed(self, row, node, fence, u64::MAX).is_some()
    }

    /// Whether a claim with this fence would make this node a standby of the row again.
    pub(crate) fn would_restore(&self, row: &Row, node: &NodeRef, fence: Fence) -> bool {
        rows::restored(self, row, node, fence, u64::MAX).is_some()
    }

    /// The gateways that were declared dead and are still remembered. The `Arc` is replaced
    /// only when there are more.
    pub fn gone(&self) -> &Arc<Gone> {
        &self.gone
    }

    /// The rows of all shards, by shard number. `None`: the shard never had an owner.
    pub fn rows(&self) -> &[Option<Row>] {
        &self.rows
    }

    /// Index of the last entry that changed any row. The version of the map rises only when
    /// an owner changes.
    pub fn rows_version(&self) -> u64 {
        self.map_version.max(self.replicas_version)
    }

    /// The map that gateways and nodes route by. `None` before the cluster is founded;
    /// without rows until every shard has an owner.
    pub fn map(&self) -> Option<ShardMap> {
        let Founding { uuid, sharding, .. } = *self.founding.as_ref()?;
        let mut map = ShardMap::unassigned(uuid, sharding);
        let Some(rows) = self.rows.iter().cloned().collect::<Option<Vec<_>>>() else {
            return Some(map);
        };
        let mut numbers = BTreeMap::new();
        for Row { owner, fence, .. } in rows {
            let number = *numbers.entry(owner.clone()).or_insert_with(|| {
                map.nodes.push(owner);
                map.nodes.len() - 1
            });
            map.rows.push(shard::Row {
                // There are fewer nodes than rows, and the number of rows fits into 16
                // bits.
                owner: number as u16,
                fence,
            });
        }
        map.version = self.map_version;
        Some(map)
    }

    fn found(&mut self, founding: Founding) -> Outcome {
        match &self.founding {
            // The founder did not receive the answer, or a new leader proposed it again.
            Some(known) if known.uuid == founding.uuid => Outcome::Done,
            Some(known) => Outcome::Refused(format!("the cluster is already {}", known.uuid)),
            None => {
                self.rows = vec![None; usize::from(founding.sharding.count)];
                self.founding = Some(founding);
                Outcome::Done
            }
        }
    }

    fn register(&mut self, index: u64, mut registration: Registration) -> Outcome {
        let kept = std::mem::take(&mut registration.kept);
        let incarnation = Incarnation(index);
        let mut first = incarnation;
        if let Some(known) = self.members.get_mut(&registration.name) {
            if known.registration.raft_id != registration.raft_id {
                return Outcome::Refused(format!(
                    "the name {} belongs to the node at {}, which has another data directory",
                    registration.name, known.registration.address
                ));
            }
            if known.registration.start == registration.start {
                known.registration = registration;
                return Outcome::Registered(known.incarnation);
            }
            first = known.first;
        }
        let name = registration.name.clone();
        let owner = NodeRef {
            id: name.clone(),
            incarnation,
        };
        self.members.insert(
            name,
            Member {
                registration,
                incarnation,
                first,
                drains: false,
                off_bus: false,
                is_stalled: false,
            },
        );
        self.restore_claims(index, &owner, kept);
        Outcome::Registered(incarnation)
    }

    /// Gives the shards in its checkpoint back to a node that has started again.
    fn restore_claims(&mut self, index: u64, owner: &NodeRef, kept: Claims) {
        for (fence, shards) in kept {
            for shard in shards {
                let at = usize::from(shard.0);
                let Some(Some(row)) = self.rows.get(at) else {
                    continue;
                };
                if let Some(row) = rows::reclaimed(self, row, owner, fence, index) {
                    self.set_row(at, row);
                    self.map_version = index;
                } else if let Some(row) = rows::restored(self, row, owner, fence, index) {
                    self.set_row(at, row);
                    self.replicas_version = index;
                }
            }
        }
    }

    fn assign(&mut self, index: u64, assignments: Vec<Assignment>) -> Outcome {
        for assignment in assignments {
            if let Some(placement) = crate::compat::placement(&assignment) {
                self.place(index, placement);
                continue;
            }
            let at = usize::from(assignment.shard.0);
            let Some(row) = self.rows.get(at) else {
                continue;
            };
            // Otherwise the state has changed since the decision, and the leader decides
            // again.
            if let Some(row) = rows::assigned(self, row.as_ref(), assignment, index) {
                self.set_row(at, row);
                self.map_version = index;
            }
        }
        Outcome::Done
    }

    fn replicate(&mut self, index: u64, sets: Vec<ReplicaSet>) -> Outcome {
        for set in sets {
            let at = usize::from(set.shard.0);
            let Some(Some(row)) = self.rows.get(at) else {
                continue;
            };
            // As above, but the owner decides again.
            if let Some(row) = rows::replicated(self, row, set, index) {
                self.set_row(at, row);
                self.replicas_version = index;
            }
        }
        Outcome::Done
    }

    /// Replaces a row. The checks run only in debug builds: all nodes apply the same log, so a panic
    /// here would end all of them, and again at each start.
    fn set_row(&mut self, at: usize, row: Row) {
        debug_assert!(row.has_distinct_nodes(), "a node has two roles in {row:?}");
        debug_assert!(
            self.rows[at]
                .as_ref()
                .is_none_or(|earlier| earlier.fence <= row.fence && earlier.version <= row.version),
            "the fence or version of shard {at} falls from {:?} to {row:?}",
            self.rows[at]
        );
        self.rows[at] = Some(row);
    }

    fn with_member(&mut self, node: &NodeRef, change: impl FnOnce(&mut Member)) -> Outcome {
        let member = self.members.get_mut(&node.id);
        let Some(member) = member.filter(|member| member.incarnation == node.incarnation) else {
            return Outcome::Refused(format!(
                "node {} is not a member, or has been restarted since",
                node.id
            ));
        };
        change(member);
        Outcome::Done
    }

    fn remove(&mut self, node: &NodeRef) -> Outcome {
        if !self.is_current(node) {
            return Outcome::Refused(format!(
                "node {} is not a member, or has been restarted since",
                node.id
            ));
        }
        let rows = || self.rows.iter().flatten();
        let owned = rows().filter(|row| row.owner == *node).count();
        let held = rows().filter(|row| row.standbys.iter().any(|s| s.node == *node));
        let held = held.count();
        if owned > 0 || held > 0 {
            return Outcome::Refused(format!(
                "node {} owns {owned} shards and is the standby of {held}. Drain it first. If no other node can take them, stop it; others take over soon",
                node.id
            ));
        }
        self.members.remove(&node.id);
        Outcome::Done
    }

    fn declare_gateways_dead(&mut self, index: u64, gateways: Vec<GatewayRef>) -> Outcome {
        let is_new = |gateway: &GatewayRef| !self.gone.contains(gateway);
        let new: Vec<GatewayRef> = gateways.into_iter().filter(is_new).collect();
        if !new.is_empty() {
            let gone = Arc::make_mut(&mut self.gone);
            new.into_iter()
                .for_each(|gateway| gone.declare(index, gateway));
        }
        Outcome::Done
    }
}

#[cfg(test)]
pub(crate) mod tests;
