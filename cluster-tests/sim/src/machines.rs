//! The machines of a world: its format, disks and memory, and their faults. They are drawn apart from
//! everything else, so the other faults of a seed stay the same.

use proto::format::Format;

use crate::Options;
use crate::clock::Moment;
use crate::faults::{Fault, Plan, Profile, Window};
use crate::mistakes::Mistake;
use crate::random::Random;
use crate::trace::Process;

const MIB: usize = 1_024 * 1_024;

/// What a world has in addition to processes and a network.
#[derive(Debug)]
pub struct Machines {
    /// The format with which the cluster is founded.
    pub format: Format,
    /// Whether all replicated channels are durable.
    pub is_durable: bool,
    /// The memory budget of each node. Empty: memory is not counted.
    pub budgets: Vec<usize>,
    /// When the disk of a node begins to hang, if that is the only fault.
    pub lone_hang: Option<(Moment, u8)>,
}

/// What goes wrong with the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    Nothing,
    /// The cluster has format 1 until an operator finishes the upgrade.
    Upgrade,
    Disks,
    /// One disk hangs, and nothing else fails.
    Hang,
    Memory,
    Stops,
}

impl Theme {
    fn of(seed: u64, options: &Options) -> Option<Self> {
        let themes = [
            Self::Nothing,
            Self::Upgrade,
            Self::Disks,
            Self::Memory,
            Self::Stops,
            Self::Disks,
            Self::Nothing,
        ];
        match options.mistake {
            Some(Mistake::FormatAssumed | Mistake::FormatAssumedByGateway) => Some(Self::Upgrade),
            Some(Mistake::TagsNotReplicated | Mistake::ConnectionExitLost) => Some(Self::Nothing),
            Some(Mistake::ClearNotWritten) => Some(Self::Disks),
            Some(mistake) if mistake.concerns_history() => Some(Self::Nothing),
            Some(
                Mistake::StandbyNotClaimed | Mistake::LostEndIgnored | Mistake::ConfirmedUnsynced,
            ) => Some(Self::Disks),
            Some(
                Mistake::NeverEvicts
                | Mistake::StandbyRefusalIgnored
                | Mistake::ReplicasNotCounted
                | Mistake::AllAppsRefused,
            ) => Some(Self::Memory),
            Some(Mistake::StopNotAwaited | Mistake::ReplicasNotSaved) => Some(Self::Stops),
            Some(Mistake::StalledDiskIgnored) => Some(Self::Hang),
            Some(_) => None,
            None if !options.plain && seed % 49 == 6 => Some(Self::Hang),
            None => (!options.plain).then(|| themes[seed as usize % themes.len()]),
        }
    }
}

struct Generator {
    random: Random,
    nodes: u8,
    windows: Vec<Window>,
}

impl Machines {
    /// The machines of a seed. Adds their faults to the plan, unless it `is_complete`. They end
    /// within 44 s.
    pub fn draw(seed: u64, options: &Options, plan: &mut Plan, is_complete: bool) -> Self {
        let theme =
            Theme::of(seed, options).map(|theme| if is_complete { Theme::Nothing } else { theme });
        let mut lone_hang = None;
        let mut generator = Generator {
            random: Random::new(seed.rotate_left(17) ^ 0xd15c),
            nodes: options.nodes,
            windows: Vec::new(),
        };
        let mut budgets = Vec::new();
        match theme {
            None | Some(Theme::Nothing) => {}
            Some(Theme::Upgrade) => {
                budgets = generator.flood();
                generator.stops();
                let at = generator.random.between(15_000, 40_000);
                generator.add(at, 1, Fault::Upgrade);
            }
            Some(Theme::Disks) => generator.disks(),
            Some(Theme::Memory) => budgets = generator.flood(),
            Some(Theme::Stops) => generator.stops(),
            Some(Theme::Hang) => {
                let (at, node) = (generator.random.between(15_000, 20_000), generator.node());
                (plan.profile, plan.windows) = (Profile::Calm, Vec::new());
                generator.add(at, 16_000, Fault::HungDisk(node));
                lone_hang = Some((Moment::ms(at), node));
            }
        }
        plan.windows.append(&mut generator.windows);
        Self {
            format: match theme {
                None | Some(Theme::Upgrade) => Format::One,
                Some(_) => Format::Two,
            },
            is_durable: matches!(theme, Some(Theme::Disks | Theme::Hang)),
            budgets,
            lone_hang,
        }
    }
}

impl Generator {
    /// Adds a fault. Times are in milliseconds.
    fn add(&mut self, from: u64, length: u64, fault: Fault) {
        let (from, to) = (Moment::ms(from), Moment::ms(from + length));
        self.windows.push(Window { from, to, fault });
    }

    fn node(&mut self) -> u8 {
        self.random.below(self.nodes.into()) as u8
    }

    /// Another app publishes several times the budgets, which are small and unequal.
    fn flood(&mut self) -> Vec<usize> {
        let (from, length) = (
            self.random.between(5_000, 10_000),
            self.random.between(12_000, 22_000),
        );
        self.add(from, length, Fault::Flood);
        (0..self.nodes)
            .map(|_| *self.random.pick(&[6, 6, 8, 14]) * MIB)
            .collect()
    }

    fn disks(&mut self) {
        for _ in 0..self.random.below(4) {
            let (from, length) = (
                self.random.between(3_000, 34_000),
                self.random.between(1_000, 10_000),
            );
            let (node, ms) = (self.node(), *self.random.pick(&[100, 300, 1_000, 1_500]));
            match self.random.below(4) {
                0 => (0..self.nodes)
                    .for_each(|node| self.add(from, length, Fault::SlowDisk(node, ms))),
                1 => self.add(from, length, Fault::SlowDisk(node, ms)),
                2 => self.add(from, length, Fault::HungDisk(node)),
                _ => self.add(from, length / 3, Fault::FailingDisk(node)),
            }
        }
        for _ in 0..self.random.between(1, 3) {
            self.power_cut();
        }
    }

    /// All nodes end at once, and return one after the other. One may have lost its disk, or the end
    /// of its log.
    fn power_cut(&mut self) {
        let at = self.random.between(6_000, 24_000);
        let (unlucky, misfortune) = (self.node(), self.random.below(3));
        for node in 0..self.nodes {
            let crash = Fault::Crash {
                process: Process::Node(node),
                keeps_disk: node != unlucky || misfortune != 0,
                clock_back_ms: 0,
            };
            let away = self.random.between(100, 8_000);
            self.add(at, away, crash);
        }
        if misfortune == 1 {
            self.add(at + 1, 1, Fault::LostEnd(unlucky));
        }
    }

    /// Nodes stop, alone or together, and their drains reach the limit, because all are starved and
    /// leaders come and go. They stay away for longer than their leases last.
    fn stops(&mut self) {
        for _ in 0..self.random.between(1, 3) {
            let at = self.random.between(6_000, 30_000);
            for _ in 0..self.random.below(8) {
                let (from, length) = (
                    at - 2_000 + self.random.below(3_000),
                    self.random.between(100, 700),
                );
                let process = Process::Node(self.node());
                let pause = Fault::Pause {
                    process,
                    decided: false,
                    machine: false,
                };
                let fault = *self.random.pick(&[pause, pause, Fault::NoLeader]);
                self.add(from, length, fault);
            }
            let first = self.node();
            for next in 0..self.random.between(1, u64::from(self.nodes.min(3)) + 1) {
                let node = (first + next as u8) % self.nodes;
                let limit = *self.random.pick(&[5, 100, 1_000]) + self.random.below(100);
                let away = self.random.between(2_000, 12_000);
                self.add(at, limit, Fault::Drain(node));
                self.add(at + limit + 1, away, Fault::Stop(node));
            }
        }
    }
}
