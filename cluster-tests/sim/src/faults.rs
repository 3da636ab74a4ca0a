//! The faults of a run, drawn from the seed before the run begins.

use std::fmt;

use super::clock::Moment;
use super::random::Random;
use super::trace::Process;

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq)]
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
    /// All messages from one node to another are lost.
    PeerCut(u8, u8),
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
    /// A process is paused. Afterwards it receives everything that has arrived.
    Pause {
        /// The process.
        process: Process,
        /// Whether it had made decisions just before, which it performs afterwards.
        decided: bool,
        /// Whether its machine is paused, together with the boot-time clock. The wall clock
        /// is correct afterwards.
        machine: bool,
    },
    /// Each sync of a node's log takes this number of milliseconds.
    SlowDisk(u8, u64),
    /// No sync of a node's log returns.
    HungDisk(u8),
    /// Each sync of a node's log fails.
    FailingDisk(u8),
    /// The log of a node that is down loses its last groups.
    LostEnd(u8),
    /// Another app publishes more than the nodes can keep.
    Flood,
    /// An operator finishes the upgrade to format 2.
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
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loss(permille) => write!(f, "the bus loses {permille}/1000"),
            Self::Duplicates(permille) => write!(f, "the bus doubles {permille}/1000"),
            Self::Reordering(permille, ms) => {
                write!(f, "the bus reorders {permille}/1000 by up to {ms} ms")
            }
            Self::Delay(ms) => write!(f, "the bus delays by up to {ms} ms"),
            Self::Stragglers(permille) => write!(f, "{permille}/1000 come again much later"),
            Self::ShortQueues(bound) => write!(f, "subscriptions hold {bound}"),
            Self::BusAway => f.write_str("the bus is away"),
            Self::BusSplit { .. } => write!(f, "the bus is split: {self:?}"),
            Self::BusCut { process, out, into } => {
                let what = match (out, into) {
                    (true, false) => "out",
                    (false, true) => "in",
                    _ => "both ways",
                };
                write!(f, "{process} is cut off from the bus, {what}")
            }
            Self::LineLoss(process, permille) => {
                write!(f, "{permille}/1000 are lost between {process} and the bus")
            }
            Self::LeavesLost(gateway) => write!(f, "the leaves of g{gateway} are lost"),
            Self::SharedLost(gateway) => write!(f, "g{gateway} receives no shared link"),
            Self::PeerLoss(permille) => write!(f, "nodes lose {permille}/1000 between them"),
            Self::PeerCut(from, to) => write!(f, "n{to} does not hear n{from}"),
            Self::Crash {
                process,
                keeps_disk,
                clock_back_ms,
            } => {
                let disk = if *keeps_disk {
                    ""
                } else {
                    " and loses its disk"
                };
                write!(
                    f,
                    "{process} is killed{disk}, clock back by {clock_back_ms} ms"
                )
            }
            Self::Drain(node) => write!(f, "n{node} is drained, and then restarted"),
            Self::Stop(node) => write!(f, "n{node} stops, and keeps what it has"),
            Self::Pause {
                process,
                decided,
                machine,
            } => {
                let when = if *decided { ", having decided" } else { "" };
                let clock = if *machine { " with its clock" } else { "" };
                write!(f, "{process} stands still{clock}{when}")
            }
            Self::SlowDisk(node, ms) => write!(f, "a sync of n{node} takes {ms} ms"),
            Self::HungDisk(node) => write!(f, "the disk of n{node} hangs"),
            Self::FailingDisk(node) => write!(f, "the disk of n{node} fails"),
            Self::LostEnd(node) => write!(f, "the log of n{node} loses its end"),
            Self::Flood => f.write_str("another app floods the nodes"),
            Self::Upgrade => f.write_str("the upgrade is finished"),
            Self::ClockSet(node) => write!(f, "the wall clock of n{node} is set ahead"),
            Self::Stall(node, task) => write!(f, "task {task} of n{node} stands still"),
            Self::Lag(node) => write!(f, "n{node} applies nothing"),
            Self::Deaf(node) => write!(f, "n{node} does not hear the others"),
            Self::Muffled(node) => write!(f, "n{node} is heard by its standbys alone"),
            Self::NoLeader => f.write_str("no node leads"),
            Self::SecondLeader(node) => write!(f, "n{node} believes that it leads"),
        }
    }
}

/// A fault with its beginning and end.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Window {
    /// The beginning.
    pub from: Moment,
    /// The end.
    pub to: Moment,
    /// The fault.
    pub fault: Fault,
}

/// The kinds of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// None.
    Calm,
    /// The bus loses, repeats, reorders and delays messages.
    Lossy,
    /// The bus restarts.
    Restarts,
    /// Processes are killed.
    Crashes,
    /// Connections are interrupted.
    Partitions,
    /// Processes are paused.
    Pauses,
    /// Faults that break the interest of gateways.
    Torn,
    /// All of these.
    Everything,
}

/// The profiles. Each is drawn as often as it is listed.
const PROFILES: [Profile; 12] = [
    Profile::Calm,
    Profile::Lossy,
    Profile::Lossy,
    Profile::Restarts,
    Profile::Crashes,
    Profile::Crashes,
    Profile::Partitions,
    Profile::Pauses,
    Profile::Torn,
    Profile::Everything,
    Profile::Everything,
    Profile::Everything,
];

/// The faults of a run.
#[derive(Debug)]
pub struct Plan {
    /// Their kinds.
    pub profile: Profile,
    /// The faults, in no order.
    pub windows: Vec<Window>,
}

/// The earliest beginning of a fault. The cluster is formed by then.
const FIRST: Moment = Moment::ms(3_000);
/// A node that returns without its disk waits until gossip has dropped its earlier
/// incarnation. This does not count as healing, so it must happen early enough.
const DISK_LOST_BEFORE_END_MS: u64 = 14_000;

/// Draws faults.
struct Generator<'a> {
    random: &'a mut Random,
    until: Moment,
    nodes: u8,
    gateways: u8,
    windows: Vec<Window>,
}

impl Plan {
    /// Draws a plan for a world whose faults end at `until`.
    pub fn draw(random: &mut Random, until: Moment, nodes: u8, gateways: u8) -> Self {
        let profile = *random.pick(&PROFILES);
        let mut generator = Generator {
            random,
            until,
            nodes,
            gateways,
            windows: Vec::new(),
        };
        match profile {
            Profile::Calm => {}
            Profile::Lossy => {
                generator.several(4, 14, Generator::of_the_bus);
                generator.several(0, 1, Generator::last_moments);
            }
            Profile::Restarts => {
                generator.several(2, 6, Generator::restart);
                generator.several(0, 3, Generator::of_the_bus);
            }
            Profile::Crashes => {
                generator.several(2, 7, Generator::crash);
                generator.several(0, 3, Generator::of_agreement);
            }
            Profile::Partitions => {
                generator.several(2, 8, Generator::partition);
                generator.several(0, 3, Generator::of_agreement);
            }
            Profile::Pauses => {
                generator.several(3, 10, Generator::pause);
                generator.several(0, 2, Generator::of_agreement);
            }
            Profile::Torn => {
                generator.several(1, 3, Generator::tear);
                generator.several(0, 1, Generator::last_moments);
                generator.several(0, 3, Generator::of_the_bus);
            }
            Profile::Everything => {
                generator.several(1, 6, Generator::of_the_bus);
                generator.several(0, 2, Generator::restart);
                generator.several(0, 4, Generator::crash);
                generator.several(0, 4, Generator::partition);
                generator.several(0, 4, Generator::pause);
                generator.several(0, 3, Generator::of_agreement);
                generator.several(0, 1, Generator::tear);
                generator.several(0, 1, Generator::last_moments);
            }
        }
        if profile != Profile::Calm {
            generator.pause_machines();
            generator.several(0, 1, Generator::lose_shared);
        }
        Self {
            profile,
            windows: generator.windows,
        }
    }
}

impl Generator<'_> {
    fn several(&mut self, from: u64, to: u64, draw: fn(&mut Self)) {
        for _ in 0..self.random.between(from, to + 1) {
            draw(self);
        }
    }

    /// Adds a fault at a random time, with a duration of `from..to` milliseconds.
    fn window(&mut self, from: u64, to: u64, fault: Fault) {
        let length = self.random.between(from, to) * 1_000;
        let latest = self.until.0.saturating_sub(length).max(FIRST.0 + 1);
        let begin = self.random.between(FIRST.0, latest);
        self.windows.push(Window {
            from: Moment(begin),
            to: Moment((begin + length).min(self.until.0)),
            fault,
        });
    }

    fn node(&mut self) -> u8 {
        self.random.below(u64::from(self.nodes)) as u8
    }

    fn gateway(&mut self) -> u8 {
        self.random.below(u64::from(self.gateways)) as u8
    }

    fn process(&mut self) -> Process {
        if self.random.chance(500) {
            Process::Node(self.node())
        } else {
            Process::Gateway(self.gateway())
        }
    }

    fn of_the_bus(&mut self) {
        let strength = *self.random.pick(&[5, 20, 50, 100, 300]);
        match self.random.below(8) {
            0 => self.window(2_000, 20_000, Fault::Loss(strength)),
            // A short burst in which everything is lost.
            1 => self.window(20, 300, Fault::Loss(1_000)),
            2 => self.window(2_000, 20_000, Fault::Duplicates(strength)),
            3 => {
                let ms = *self.random.pick(&[5, 50, 500, 4_000, 8_000]);
                self.window(2_000, 20_000, Fault::Reordering(strength, ms));
            }
            4 => {
                let ms = *self.random.pick(&[10, 200, 2_000]);
                self.window(2_000, 20_000, Fault::Delay(ms));
            }
            5 => self.window(3_000, 15_000, Fault::Stragglers(strength)),
            6 => {
                let bound = self.random.between(1, 64) as usize;
                self.window(5_000, 30_000, Fault::ShortQueues(bound));
            }
            _ => {
                let process = self.process();
                self.window(1_000, 15_000, Fault::LineLoss(process, strength));
            }
        }
    }

    /// Many of the last publications are lost, so that no later one reveals the loss.
    fn last_moments(&mut self) {
        let length = self.random.between(100, 2_000) * 1_000;
        self.windows.push(Window {
            from: Moment(self.until.0 - length),
            to: self.until,
            fault: Fault::Loss(*self.random.pick(&[100, 300, 500])),
        });
    }

    fn restart(&mut self) {
        self.window(50, 4_000, Fault::BusAway);
    }

    fn crash(&mut self) {
        if self.random.chance(200) {
            let node = self.node();
            return self.window(500, 8_000, Fault::Drain(node));
        }
        if self.random.chance(200) {
            let node = self.node();
            return self.window(20, 3_000, Fault::Stop(node));
        }
        let process = self.process();
        let keeps_disk = matches!(process, Process::Gateway(_)) || self.random.chance(750);
        let clock_back_ms = match self.random.chance(300) {
            true => self.random.below(120_000),
            false => 0,
        };
        let fault = Fault::Crash {
            process,
            keeps_disk,
            clock_back_ms,
        };
        let until = self.until;
        if !keeps_disk {
            self.until = Moment(until.0 - DISK_LOST_BEFORE_END_MS * 1_000);
        }
        self.window(20, 6_000, fault);
        self.until = until;
    }

    fn partition(&mut self) {
        if self.random.chance(600) {
            let process = self.process();
            let (out, into) = *self
                .random
                .pick(&[(true, true), (true, false), (false, true)]);
            self.window(100, 12_000, Fault::BusCut { process, out, into });
        } else if self.random.chance(700) {
            let (from, to) = (self.node(), self.node());
            self.window(100, 12_000, Fault::PeerCut(from, to));
            // Then neither side expects an answer any more.
            if self.random.chance(300)
                && let Some(window) = self.windows.last_mut()
            {
                let fault = Fault::PeerCut(to, from);
                let from = Moment((window.from.0 + 3_000_000).min(window.to.0));
                let window = Window {
                    from,
                    fault,
                    ..*window
                };
                self.windows.push(window);
            }
        } else {
            let permille = *self.random.pick(&[50, 300, 1_000]);
            self.window(500, 12_000, Fault::PeerLoss(permille));
        }
    }

    fn pause(&mut self) {
        if self.random.chance(300) {
            let (node, task) = (self.node(), self.random.index(super::node::TASKS));
            self.window(20, 3_000, Fault::Stall(node, task));
            return;
        }
        let process = self.process();
        let decided = self.random.chance(400);
        // Some faults end just when another node has taken over, some only after all
        // leases.
        let lengths = [
            (10, 100),
            (10, 1_000),
            (700, 1_300),
            (10, 8_000),
            (3_500, 7_000),
        ];
        let (shortest, longest) = *self.random.pick(&lengths);
        let fault = Fault::Pause {
            process,
            decided,
            machine: false,
        };
        self.window(shortest, longest, fault);
    }

    /// Some pauses affect the whole machine. They are drawn last, so that the other faults
    /// of a seed stay the same.
    fn pause_machines(&mut self) {
        for window in &mut self.windows {
            if let Fault::Pause { machine, .. } = &mut window.fault {
                *machine = self.random.chance(500);
            }
        }
        if self.random.chance(100) {
            let node = self.node();
            self.window(1, 2, Fault::ClockSet(node));
        }
    }

    /// Drawn last, too.
    fn lose_shared(&mut self) {
        let gateway = self.gateway();
        self.window(50, 15_000, Fault::SharedLost(gateway));
    }

    fn of_agreement(&mut self) {
        if self.random.chance(500) {
            let node = self.node();
            // It may have been the leader, and may not know that it no longer is.
            let believes = self.random.chance(700);
            let shortest = if believes { 4_500 } else { 700 };
            self.window(shortest, 8_000, Fault::Muffled(node));
            if believes && let Some(window) = self.windows.last().cloned() {
                let fault = Fault::SecondLeader(node);
                self.windows.push(Window { fault, ..window });
            }
            return;
        }
        let node = self.node();
        match self.random.below(4) {
            0 => self.window(200, 8_000, Fault::Lag(node)),
            1 => self.window(200, 5_000, Fault::NoLeader),
            2 => self.window(700, 8_000, Fault::Deaf(node)),
            _ => self.window(500, 10_000, Fault::SecondLeader(node)),
        }
    }

    fn tear(&mut self) {
        if self.random.chance(700) {
            // Longer than a gateway repeats its leaves.
            let gateway = self.gateway();
            self.window(37_000, 43_000, Fault::LeavesLost(gateway));
        } else {
            self.window(2_000, 8_000, Fault::Stragglers(200));
        }
    }
}
