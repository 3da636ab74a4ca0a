//! The kinds of faults, and how their times and victims are drawn.

use proto::format::Format;
use strum::VariantArray;

use super::Scenario;
use crate::clock::Moment;
use crate::faults::{Fault, Window};
use crate::features::Feature;
use crate::node::TASKS;
use crate::random::Random;
use crate::trace::Process;

/// The earliest beginning of a fault, in milliseconds. The cluster is formed by then.
const FIRST_MS: u64 = 3_000;
/// If a fault lasts, it has begun and the others have ended by this time.
const LASTS_FROM_MS: u64 = 20_000;

/// A kind of fault. Each is on or off in a world, by a draw of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum Kind {
    Loss,
    /// The bus loses everything for a moment.
    Burst,
    /// Many of the last publications are lost, so that no later one reveals the loss.
    LastLoss,
    Duplicates,
    Reordering,
    Delay,
    Stragglers,
    ShortQueues,
    LineLoss,
    BusAway,
    BusSplit,
    BusCut,
    LeavesLost,
    SharedLost,
    PeerLoss,
    Retransmissions,
    PeerCut,
    Isolation,
    Far,
    Narrow,
    NodeCrash,
    GatewayCrash,
    LostDisk,
    /// All nodes end at once, and return one after the other. One may have lost its disk, or the end
    /// of its log.
    PowerCut,
    ZoneDeath,
    Drain,
    Stop,
    Restart,
    /// Nodes stop, alone or together, and their drains reach the limit, because all are starved and
    /// leaders come and go.
    StarvedStops,
    Pause,
    Stall,
    ClockSet,
    SlowDisk,
    HungDisk,
    FailingDisk,
    Compaction,
    Flood,
    Lag,
    Muffled,
    Deaf,
    NoLeader,
    SecondLeader,
    KillsNextOwners,
    RestartsPromoted,
    PausesProposers,
    RedisCut,
    Pin,
    Move,
    Removal,
    AppChange,
    GatewayDrain,
    CountsOff,
}

struct Generator<'a> {
    random: Random,
    scenario: &'a Scenario,
    /// The latest end of a fault.
    until_ms: u64,
    /// The only node that may lose its disk. Raft does not survive the loss of most disks.
    diskless: Option<u8>,
    windows: Vec<Window>,
}

/// The faults for a scenario that has everything else, in the order of their beginnings.
pub(super) fn draw(random: &mut Random, scenario: &Scenario, wanted: &[Kind]) -> Vec<Window> {
    let end_ms = scenario.faults_end.0 / 1_000;
    let mut generator = Generator {
        random: random.fork(),
        scenario,
        until_ms: end_ms,
        diskless: Some(random.below(scenario.nodes.into()) as u8).filter(|_| scenario.nodes > 2),
        windows: Vec::new(),
    };
    if random.chance(750) && scenario.format < Format::LATEST {
        let at = generator.random.between(8_000, 40_000);
        generator.add(at, 1, Fault::Upgrade);
    }
    let mut permille = *random.pick(&[0, 30, 30, 60, 60, 120, 120, 120, 250, 250]);
    if random.chance(250) {
        generator.lasting();
        generator.until_ms = LASTS_FROM_MS;
        // Some limits hold only for a fault that strikes a healthy cluster.
        permille *= u32::from(random.chance(700));
    }
    for kind in Kind::VARIANTS {
        generator.random = random.fork();
        // Restarts and pauses of nodes have the most interleavings.
        let is_rich = matches!(
            kind,
            Kind::NodeCrash | Kind::Pause | Kind::PowerCut | Kind::Restart
        );
        if generator
            .random
            .chance(permille * (1 + 2 * u32::from(is_rich)))
            || wanted.contains(kind)
        {
            let most = if permille < 100 { 6 } else { 3 };
            let count = generator.random.between(1, most + 1);
            (0..count.min(kind.count_max())).for_each(|_| generator.one(*kind));
        }
    }
    generator.windows.sort_by_key(|window| window.from);
    generator.windows
}

impl Kind {
    fn count_max(self) -> u64 {
        match self {
            Self::LastLoss
            | Self::BusSplit
            | Self::Flood
            | Self::ZoneDeath
            | Self::ClockSet
            | Self::CountsOff
            | Self::LeavesLost => 1,
            Self::KillsNextOwners | Self::RestartsPromoted | Self::PausesProposers => 1,
            Self::PowerCut | Self::StarvedStops | Self::LostDisk | Self::Removal => 2,
            _ => u64::MAX,
        }
    }
}

impl Generator<'_> {
    /// Adds a fault. Times are in milliseconds.
    fn add(&mut self, from: u64, length: u64, fault: Fault) {
        let to = (from + length).min(self.until_ms);
        if from < to && fault.lacks(self.scenario).is_none() {
            let (from, to) = (Moment::ms(from), Moment::ms(to));
            self.windows.push(Window { from, to, fault });
        }
    }

    /// A beginning from which a fault of this length ends in time.
    fn beginning(&mut self, length: u64) -> u64 {
        self.random
            .between(FIRST_MS, self.until_ms.saturating_sub(length))
    }

    /// Adds faults at one random time, with a length of `shortest..longest` milliseconds.
    fn window(&mut self, (shortest, longest): (u64, u64), faults: impl IntoIterator<Item = Fault>) {
        let length = self.random.between(shortest, longest);
        let from = self.beginning(length);
        faults
            .into_iter()
            .for_each(|fault| self.add(from, length, fault));
    }

    /// How long a process is away. It is often back just when another one takes over, or when a lease
    /// ends.
    fn absence(&mut self) -> (u64, u64) {
        *self.random.pick(&[
            (2, 30),
            (30, 400),
            (400, 800),
            (700, 1_400),
            (2_800, 3_800),
            (20, 8_000),
            (6_000, 15_000),
        ])
    }

    fn node(&mut self) -> u8 {
        self.random.below(self.scenario.nodes.into()) as u8
    }

    fn gateway(&mut self) -> u8 {
        self.random.below(self.scenario.gateways.into()) as u8
    }

    /// Another node, if there is one.
    fn other(&mut self, node: u8) -> u8 {
        (node + self.random.between(1, self.scenario.nodes.into()) as u8) % self.scenario.nodes
    }

    fn crash(&mut self, process: Process, keeps_disk: bool) -> Fault {
        let clock_back_ms = u64::from(self.random.chance(300)) * self.random.below(120_000);
        Fault::Crash {
            process,
            keeps_disk,
            clock_back_ms,
        }
    }

    fn bus_split(&mut self) -> Fault {
        Fault::BusSplit {
            second: self.random.draw() as u32,
            nodes_switch: self.random.chance(500),
        }
    }

    fn bus_cut(&mut self, process: Process) -> Fault {
        let (out, into) = *self
            .random
            .pick(&[(true, true), (true, false), (false, true)]);
        Fault::BusCut { process, out, into }
    }

    /// Round trips on both sides of the pair lease, and far beyond it.
    fn far(&mut self, node: u8) -> Fault {
        Fault::Far(node, *self.random.pick(&[50, 110, 155, 170, 300, 750]))
    }

    fn one(&mut self, kind: Kind) {
        let (node, gateway, absence) = (self.node(), self.gateway(), self.absence());
        let process = *self
            .random
            .pick(&[Process::Node(node), Process::Gateway(gateway)]);
        let permille = *self.random.pick(&[5, 20, 50, 100, 300]);
        let shard = self.random.below(self.scenario.shards.into()) as u16;
        let (length, fault) = match kind {
            Kind::Loss => ((2_000, 20_000), Fault::Loss(permille)),
            Kind::Burst => ((20, 300), Fault::Loss(1_000)),
            Kind::Duplicates => ((2_000, 20_000), Fault::Duplicates(permille)),
            Kind::Reordering => (
                (2_000, 20_000),
                Fault::Reordering(permille, *self.random.pick(&[5, 50, 500, 4_000, 8_000])),
            ),
            Kind::Delay => (
                (2_000, 20_000),
                Fault::Delay(*self.random.pick(&[10, 200, 2_000])),
            ),
            Kind::Stragglers => ((3_000, 15_000), Fault::Stragglers(permille)),
            Kind::ShortQueues => (
                (5_000, 30_000),
                Fault::ShortQueues(self.random.between(1, 64) as usize),
            ),
            Kind::LineLoss => ((1_000, 15_000), Fault::LineLoss(process, permille)),
            Kind::BusAway => ((50, 4_000), Fault::BusAway),
            Kind::BusSplit => (
                *self.random.pick(&[(500, 8_000), (18_000, 30_000)]),
                self.bus_split(),
            ),
            Kind::BusCut => ((100, 12_000), self.bus_cut(process)),
            // Longer than a gateway repeats its leaves.
            Kind::LeavesLost => ((37_000, 43_000), Fault::LeavesLost(gateway)),
            Kind::SharedLost => ((50, 15_000), Fault::SharedLost(gateway)),
            Kind::PeerLoss => (
                (500, 12_000),
                Fault::PeerLoss(*self.random.pick(&[50, 300, 1_000])),
            ),
            Kind::Retransmissions => (
                (10_000, 40_000),
                Fault::Retransmissions(*self.random.pick(&[3, 30])),
            ),
            Kind::PeerCut => ((100, 12_000), Fault::PeerCut(node, self.other(node))),
            Kind::Isolation => (absence, Fault::Isolated(node)),
            Kind::Far => ((1_000, 12_000), self.far(node)),
            Kind::Narrow => (
                (1_000, 12_000),
                Fault::Narrow(node, *self.random.pick(&[50, 1_000])),
            ),
            Kind::NodeCrash => (absence, self.crash(Process::Node(node), true)),
            Kind::GatewayCrash => (absence, self.crash(Process::Gateway(gateway), true)),
            Kind::LostDisk => match self.diskless {
                Some(node) => (absence, self.crash(Process::Node(node), false)),
                None => return,
            },
            Kind::ZoneDeath => (
                (6_000, 15_000),
                Fault::ZoneDeath(self.random.below(3) as u8),
            ),
            Kind::Drain => ((500, 8_000), Fault::Drain(node)),
            Kind::Stop => (absence, Fault::Stop(node)),
            Kind::Restart => (
                *self.random.pick(&[(2_000, 5_000), (12_000, 30_000)]),
                Fault::Restart(node),
            ),
            Kind::Stall => ((20, 3_000), Fault::Stall(node, self.random.index(TASKS))),
            Kind::ClockSet => ((1, 2), Fault::ClockSet(node)),
            Kind::HungDisk => ((1_000, 10_000), Fault::HungDisk(node)),
            Kind::FailingDisk => ((300, 3_000), Fault::FailingDisk(node)),
            Kind::Compaction => ((1, 2), Fault::Compaction(node)),
            Kind::Flood => ((8_000, 16_000), Fault::Flood),
            Kind::Lag => ((200, 8_000), Fault::Lag(node)),
            Kind::Deaf => ((700, 8_000), Fault::Deaf(node)),
            Kind::NoLeader => ((200, 6_000), Fault::NoLeader),
            Kind::SecondLeader => ((500, 10_000), Fault::SecondLeader(node)),
            Kind::KillsNextOwners => (
                (10_000, 40_000),
                Fault::KillsNextOwners(*self.random.pick(&[50, 300])),
            ),
            Kind::RestartsPromoted => (
                (10_000, 40_000),
                Fault::RestartsPromoted(*self.random.pick(&[500, 1_000])),
            ),
            Kind::PausesProposers => (
                (10_000, 40_000),
                Fault::PausesProposers(*self.random.pick(&[20, 100])),
            ),
            Kind::RedisCut if self.scenario.features.has(Feature::Mastodon) => {
                ((1, 4_000), Fault::RedisCut(node))
            }
            Kind::RedisCut => return,
            Kind::Pin => ((1_000, 20_000), Fault::Pin(shard, node)),
            Kind::Move => ((1, 2), Fault::Move(shard, node)),
            Kind::Removal => ((2_000, 8_000), Fault::Removal(node)),
            Kind::AppChange => ((1, 2), Fault::AppChange),
            Kind::CountsOff => ((100, 10_000), Fault::CountsOff(gateway)),
            Kind::GatewayDrain => {
                let length = self.random.between(50, 5_000);
                let away = self.random.between(absence.0, absence.1);
                let from = self.beginning(length + away);
                self.add(from, length, Fault::GatewayDrain(gateway));
                let end = self.crash(Process::Gateway(gateway), true);
                return self.add(from + length, away, end);
            }
            Kind::LastLoss => {
                let (length, permille) = (
                    self.random.between(100, 2_000),
                    *self.random.pick(&[100, 300, 500]),
                );
                return self.add(self.until_ms - length, length, Fault::Loss(permille));
            }
            Kind::Pause => {
                let [decided, machine, wakes] =
                    [400, 500, 500].map(|permille| self.random.chance(permille));
                (
                    absence,
                    Fault::Pause {
                        process,
                        decided,
                        machine,
                        wakes,
                    },
                )
            }
            Kind::SlowDisk => {
                let ms = *self.random.pick(&[100, 300, 1_000, 1_500]);
                let nodes = if self.random.chance(400) {
                    0..self.scenario.nodes
                } else {
                    node..node + 1
                };
                return self.window((1_000, 10_000), nodes.map(|node| Fault::SlowDisk(node, ms)));
            }
            // It may have been the leader, and may not know that another node has taken over.
            Kind::Muffled if self.random.chance(700) => {
                return self.window(
                    (4_500, 8_000),
                    [Fault::Muffled(node), Fault::SecondLeader(node)],
                );
            }
            Kind::Muffled => ((700, 8_000), Fault::Muffled(node)),
            Kind::PowerCut => return self.power_cut(),
            Kind::StarvedStops => return self.starved_stops(),
        };
        self.window(length, [fault]);
    }

    fn power_cut(&mut self) {
        let (at, misfortune) = (self.beginning(8_000), self.random.below(3));
        for node in 0..self.scenario.nodes {
            let keeps_disk = self.diskless != Some(node) || misfortune != 0;
            let (crash, away) = (
                self.crash(Process::Node(node), keeps_disk),
                self.random.between(100, 8_000),
            );
            self.add(at, away, crash);
        }
        if misfortune == 1 {
            let node = self.node();
            self.add(at + 1, 1, Fault::LostEnd(node));
        }
    }

    fn starved_stops(&mut self) {
        let at = self.beginning(12_000) + 2_000;
        for _ in 0..self.random.below(8) {
            let (from, length) = (
                at - 2_000 + self.random.below(3_000),
                self.random.between(100, 700),
            );
            let pause = Fault::Pause {
                process: Process::Node(self.node()),
                decided: false,
                machine: false,
                wakes: false,
            };
            let fault = *self.random.pick(&[pause, pause, Fault::NoLeader]);
            self.add(from, length, fault);
        }
        let (first, nodes) = (self.node(), self.scenario.nodes);
        for next in 0..self.random.between(1, u64::from(nodes.min(3)) + 1) {
            let node = (first + next as u8) % nodes;
            let limit = *self.random.pick(&[5, 100, 1_000]) + self.random.below(100);
            let away = self.random.between(2_000, 12_000);
            self.add(at, limit, Fault::Drain(node));
            self.add(at + limit + 1, away, Fault::Stop(node));
        }
    }

    /// One fault that lasts until the end. The other processes have to serve meanwhile.
    fn lasting(&mut self) {
        let from = self.random.between(LASTS_FROM_MS - 5_000, LASTS_FROM_MS);
        let (node, gateway) = (self.node(), Process::Gateway(self.gateway()));
        let process = Process::Node(node);
        let fault = match self.random.below(16) {
            0 => self.crash(process, true),
            1 => Fault::Pause {
                process,
                decided: false,
                machine: false,
                wakes: false,
            },
            2 => Fault::Isolated(node),
            3 => self.bus_cut(process),
            4 => self.bus_cut(gateway),
            5 => Fault::HungDisk(node),
            6 => Fault::SlowDisk(node, 1_500),
            7 => Fault::ZoneDeath(self.random.below(3) as u8),
            8 => self.bus_split(),
            9 | 10 => self.far(node),
            11 => Fault::Narrow(node, 50),
            12 => Fault::PeerCut(node, self.other(node)),
            13 => *self
                .random
                .pick(&[Fault::Deaf(node), Fault::Muffled(node), Fault::Lag(node)]),
            14 => Fault::Restart(node),
            _ => {
                let crash = self.crash(process, true);
                let flap = *self.random.pick(&[crash, Fault::Isolated(node)]);
                let (away, back) = (
                    self.random.between(300, 2_000),
                    self.random.between(1_000, 4_000),
                );
                let beginnings = (from..self.until_ms).step_by((away + back) as usize);
                return beginnings.for_each(|from| self.add(from, away, flap));
            }
        };
        self.add(from, self.until_ms, fault);
    }
}
