//! The faults of a run, and the actions of its operators.

use proto::format::Format;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::clock::Moment;
use super::scenario::Scenario;
use super::trace::Process;

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(deny_unknown_fields)]
pub enum Fault {
    /// The bus loses this number of messages per thousand.
    Loss(u32),
    /// The bus delivers this number of messages per thousand twice.
    Duplicates(u32),
    /// The bus delays this number of messages per thousand, by up to this number of
    /// milliseconds, so that later ones arrive first.
    Reordering(u32, u64),
    /// The bus delays all messages by up to this number of milliseconds and keeps their
    /// order.
    Delay(u64),
    /// The bus repeats this number of messages per thousand more than half a minute later.
    Stragglers(u32),
    /// Subscriptions hold this number of messages at most, and drop the newest.
    ShortQueues(usize),
    /// The bus restarts and loses all messages on their way.
    BusAway,
    /// The two servers of the bus lose their route.
    BusSplit {
        /// The processes at the second server, one bit for each: nodes, then gateways.
        second: u32,
        /// Whether nodes can reach the other server. Gateways always can.
        nodes_switch: bool,
    },
    /// The connection between a process and the bus is interrupted.
    BusCut {
        /// The process.
        process: Process,
        /// Whether its messages are lost.
        out: bool,
        /// Whether messages to it are lost.
        into: bool,
    },
    /// This number of messages per thousand is lost between a process and the bus.
    LineLoss(Process, u32),
    /// All leaves of a gateway are lost, and nothing else.
    LeavesLost(u8),
    /// A gateway receives nothing from the shared links of nodes.
    SharedLost(u8),
    /// This number of datagrams per thousand is lost between nodes.
    PeerLoss(u32),
    /// This number of messages per thousand between owners and standbys is sent again, up to 350 ms
    /// later.
    Retransmissions(u32),
    /// All messages from one node to another are lost.
    PeerCut(u8, u8),
    /// All messages between a node and the other nodes are lost.
    Isolated(u8),
    /// Messages between a node and the other nodes take this number of milliseconds longer.
    Far(u8, u64),
    /// Each stream between a node and another one carries this number of kB per second.
    Narrow(u8, u64),
    /// All nodes of a zone are killed, and restarted at the end of the fault.
    ZoneDeath(u8),
    /// A process is killed, and restarted at the end of the fault.
    Crash {
        /// The process.
        process: Process,
        /// Whether its disk survives.
        keeps_disk: bool,
        /// By how many milliseconds its wall clock was set back meanwhile.
        clock_back_ms: u64,
    },
    /// A node is drained, and restarted at the end of the fault, whether it has finished or
    /// not.
    Drain(u8),
    /// A node stops by itself and keeps its state. It is started again at the end of the
    /// fault.
    Stop(u8),
    /// A node receives the signal to stop, and exits when it may. It is started again at the end of
    /// the fault.
    Restart(u8),
    /// A process is paused. Afterwards it receives everything that has arrived.
    Pause {
        /// The process.
        process: Process,
        /// Whether it had made decisions just before, which it performs afterwards.
        decided: bool,
        /// Whether its machine is paused, together with the boot-time clock. The wall clock
        /// is correct afterwards.
        machine: bool,
        /// Whether it continues early, just when the leader gives its shards away.
        wakes: bool,
    },
    /// Each sync of a node's log takes this number of milliseconds.
    SlowDisk(u8, u64),
    /// No sync of a node's log returns.
    HungDisk(u8),
    /// Each sync of a node's log fails.
    FailingDisk(u8),
    /// The log of a node that is down loses its last groups.
    LostEnd(u8),
    /// A node writes the state of its shards, and then deletes its earlier log.
    Compaction(u8),
    /// Another app publishes more than the nodes can keep.
    Flood,
    /// An operator finishes the upgrade to the latest format.
    Upgrade,
    /// The wall clock of a node is set ahead by an hour.
    ClockSet(u8),
    /// One task of a node is paused: a shard worker, from 0, or `EGRESS`.
    Stall(u8, usize),
    /// A node applies no log entries.
    Lag(u8),
    /// A node applies no log entries, and its datagrams are lost. Its messages to its
    /// standbys arrive.
    Muffled(u8),
    /// A node receives neither datagrams of other nodes nor their requests for leases. It
    /// applies log entries.
    Deaf(u8),
    /// There is no leader.
    NoLeader,
    /// A node considers itself the leader, whichever node leads.
    SecondLeader(u8),
    /// This number of planned moves per thousand kill the next owner at once.
    KillsNextOwners(u32),
    /// This number of standbys per thousand restart when they are promoted beside a running owner.
    RestartsPromoted(u32),
    /// This number of nodes per thousand pause when their proposal is committed.
    PausesProposers(u32),
    /// A node has no connection to Redis.
    RedisCut(u8),
    /// An operator pins a shard to a node, and unpins it at the end.
    Pin(u16, u8),
    /// An operator moves a shard to a node.
    Move(u16, u8),
    /// An operator drains a node and removes it. Its supervisor starts it again.
    Removal(u8),
    /// An operator changes another app.
    AppChange,
    /// A gateway disconnects its clients during this time, as it does before it stops.
    GatewayDrain(u8),
    /// The app of the clients of a gateway does not count subscribers.
    CountsOff(u8),
    /// Another app fills the histories of its channels. Then all its clients come at once, and want them.
    Crowd {
        /// Where they connect.
        gateway: u8,
        /// The number of histories.
        channels: u8,
    },
}

/// A fault with its beginning and end.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Window {
    /// The beginning.
    pub from: Moment,
    /// The end.
    pub to: Moment,
    /// The fault.
    pub fault: Fault,
}

/// The processes that a fault harms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// The cluster has to serve as if nothing happened.
    None,
    One(Process),
    Zone(u8),
    /// Any of them.
    All,
}

impl Fault {
    /// The processes that the fault harms.
    pub fn harm(self) -> Harm {
        match self {
            Self::Duplicates(_)
            | Self::Stragglers(_)
            | Self::LeavesLost(_)
            | Self::Upgrade
            | Self::Compaction(_)
            | Self::RedisCut(_)
            | Self::Pin(..)
            | Self::Move(..)
            | Self::CountsOff(_)
            | Self::Crowd { .. }
            | Self::AppChange => Harm::None,
            Self::BusCut { process, .. }
            | Self::LineLoss(process, _)
            | Self::Crash { process, .. }
            | Self::Pause { process, .. } => Harm::One(process),
            Self::SharedLost(gateway) | Self::GatewayDrain(gateway) => {
                Harm::One(Process::Gateway(gateway))
            }
            Self::PeerCut(node, _)
            | Self::Isolated(node)
            | Self::Far(node, _)
            | Self::Narrow(node, _)
            | Self::Drain(node)
            | Self::Stop(node)
            | Self::Restart(node)
            | Self::Removal(node)
            | Self::SlowDisk(node, _)
            | Self::HungDisk(node)
            | Self::FailingDisk(node)
            | Self::LostEnd(node)
            | Self::ClockSet(node)
            | Self::Stall(node, _)
            | Self::Lag(node)
            | Self::Muffled(node)
            | Self::Deaf(node) => Harm::One(Process::Node(node)),
            Self::ZoneDeath(zone) => Harm::Zone(zone),
            Self::Loss(_)
            | Self::Reordering(..)
            | Self::Delay(_)
            | Self::ShortQueues(_)
            | Self::BusAway
            | Self::BusSplit { .. }
            | Self::PeerLoss(_)
            | Self::Retransmissions(_)
            | Self::Flood
            | Self::NoLeader
            | Self::SecondLeader(_)
            | Self::KillsNextOwners(_)
            | Self::RestartsPromoted(_)
            | Self::PausesProposers(_) => Harm::All,
        }
    }

    /// What the fault needs, if a world lacks it.
    pub fn lacks(self, scenario: &Scenario) -> Option<&'static str> {
        let has = |node| node < scenario.nodes;
        let detail = match self {
            Self::Loss(share)
            | Self::Duplicates(share)
            | Self::Reordering(share, _)
            | Self::Stragglers(share)
            | Self::LineLoss(_, share)
            | Self::PeerLoss(share)
            | Self::Retransmissions(share)
            | Self::KillsNextOwners(share)
            | Self::RestartsPromoted(share)
            | Self::PausesProposers(share) => (share <= 1_000, "a share of at most 1000"),
            Self::PeerCut(from, to) => (from != to && has(to), "two nodes of the world"),
            Self::Narrow(_, kb_per_s) => (kb_per_s > 0, "a bandwidth"),
            Self::Stall(_, task) => (task < crate::node::TASKS, "a task that nodes have"),
            Self::LeavesLost(gateway) | Self::CountsOff(gateway) => {
                (gateway < scenario.gateways, "that gateway")
            }
            Self::SecondLeader(node) | Self::RedisCut(node) => (has(node), "that node"),
            Self::Pin(shard, node) | Self::Move(shard, node) => (
                shard < scenario.shards && has(node),
                "that shard and that node",
            ),
            Self::LostEnd(node) | Self::FailingDisk(node) | Self::Compaction(node) => (
                has(node) && scenario.has_log(),
                "that node, and a durable namespace, webhooks or revocations",
            ),
            Self::Crash {
                keeps_disk: false, ..
            }
            | Self::Removal(_) => (scenario.nodes > 2, "three nodes"),
            Self::Crowd { gateway, .. } => (
                gateway < scenario.gateways
                    && scenario.format >= Format::Four
                    && scenario.budgets_mib.is_empty(),
                "that gateway, format 4, and no budgets",
            ),
            Self::Flood => (!scenario.budgets_mib.is_empty(), "budgets"),
            _ => (true, ""),
        };
        let harmed = match self.harm() {
            Harm::One(Process::Node(node)) => (has(node), "that node"),
            Harm::One(Process::Gateway(gateway)) => (gateway < scenario.gateways, "that gateway"),
            Harm::Zone(zone) => (scenario.zones.contains(&zone), "that zone"),
            Harm::None | Harm::All => (true, ""),
        };
        [detail, harmed]
            .into_iter()
            .find_map(|(is_there, needed)| (!is_there).then_some(needed))
    }
}
