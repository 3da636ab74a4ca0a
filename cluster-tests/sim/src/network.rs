//! The network between processes: the bus, which may lose messages, and the direct
//! connections between nodes.
//!
//! The bus keeps the order of messages from one process to one subject, as NATS does,
//! unless a fault changes that. The bus is a process itself: a restart loses all messages
//! on their way. Its connection to each gateway can have a limited rate, which all subjects share.

use std::time::Duration;

use super::clock::Moment;
use super::random::Random;
use super::scenario::Scenario;
use super::trace::Process;

/// A path without a delay of its own, and without a limit of its bandwidth.
pub const LOCAL: (u64, u64) = (0, u64::MAX);

/// The kind of a message, and so the subscription by which it arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Requests to a node.
    Requests,
    /// Beats of gateways.
    GatewayBeats,
    /// Beats of nodes.
    NodeBeats,
    /// Replies to a gateway.
    Inbox,
    /// Batches for a gateway.
    Links,
    /// Changes of the map.
    Maps,
    /// Batches for all gateways.
    Shared,
}

/// The number of subjects.
pub const SUBJECTS: usize = 7;

/// What the bus does to messages. All rates are per thousand.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BusFaults {
    /// Messages that are lost.
    pub loss: u32,
    /// Messages that arrive a second time, a little later.
    pub duplicates: u32,
    /// Messages that arrive late, after later ones.
    pub reordered: u32,
    /// The longest delay of those, in milliseconds.
    pub reordered_ms: u64,
    /// The longest delay of all messages, in milliseconds. Their order is kept.
    pub delay_ms: u64,
    /// Messages that arrive a second time, more than half a minute later.
    pub stragglers: u32,
}

/// The connection of a process to the bus.
#[derive(Debug, Clone, Copy, Default)]
pub struct Line {
    /// Its messages are lost.
    pub cut_out: bool,
    /// Messages to it are lost.
    pub cut_in: bool,
    /// Additional loss per thousand, in both directions.
    pub loss: u32,
}

/// Decides whether and when each message arrives.
#[derive(Debug)]
pub struct Network {
    /// The stream of the present event.
    pub random: Random,
    nodes: usize,
    processes: usize,
    /// The current behaviour of the bus.
    pub faults: BusFaults,
    /// The connections by process: nodes, then gateways.
    pub lines: Vec<Line>,
    /// Whether the bus is running.
    pub bus_is_up: bool,
    /// The number of restarts of the bus.
    pub bus_life: u32,
    /// The rate of the bus to each gateway, in kB per second.
    bus_kb_per_s: Option<u64>,
    /// By process: when the bus has sent all that it has for it.
    sent_until: Vec<Moment>,
    /// When the last message of each (sender, receiver, subject) arrives.
    lanes: Vec<Moment>,
    /// By (from, to): whether messages between these nodes are lost.
    cuts: Vec<bool>,
    /// By (from, to): the delay in microseconds, and the bandwidth in kB per second.
    paths: Vec<(u64, u64)>,
    /// By node: what a fault adds to the delay of its paths, and leaves of their bandwidth.
    pub remote: Vec<(u64, u64)>,
    /// Loss per thousand between nodes.
    pub peer_loss: u32,
    /// How many of a thousand messages on a stream between nodes arrive much later.
    pub retransmissions: u32,
    /// By node: whether its datagrams are lost.
    pub muffled: Vec<bool>,
    /// By node: whether it receives neither datagrams nor requests for leases.
    pub deaf: Vec<bool>,
    /// By process: whether it receives nothing on [`Subject::Shared`].
    pub shared_lost: Vec<bool>,
    /// By process: whether it is at the second server of a split bus.
    pub at_second: Vec<bool>,
    /// No repeated message arrives after this.
    stragglers_until: Moment,
}

/// A route through the bus.
#[derive(Debug, Clone, Copy)]
pub struct Way {
    /// The sender.
    pub from: Process,
    /// The receiver.
    pub to: Process,
    /// The subscription.
    pub subject: Subject,
}

impl Network {
    /// A network without faults.
    pub fn new(scenario: &Scenario) -> Self {
        let nodes = usize::from(scenario.nodes);
        let processes = nodes + usize::from(scenario.gateways);
        let mut paths = vec![LOCAL; nodes * nodes];
        for path in &scenario.paths {
            let [first, second] = path.nodes.map(usize::from);
            paths[first * nodes + second] =
                (path.delay_ms * 1_000, path.kb_per_s.unwrap_or(LOCAL.1));
            paths[second * nodes + first] = paths[first * nodes + second];
        }
        Self {
            random: Random::new(scenario.seed),
            paths,
            remote: vec![LOCAL; nodes],
            nodes,
            processes,
            faults: BusFaults::default(),
            lines: vec![Line::default(); processes],
            bus_is_up: true,
            bus_life: 0,
            bus_kb_per_s: scenario.bus_kb_per_s,
            sent_until: vec![Moment(0); processes],
            lanes: vec![Moment(0); processes * processes * SUBJECTS],
            cuts: vec![false; nodes * nodes],
            peer_loss: 0,
            retransmissions: 0,
            muffled: vec![false; nodes],
            deaf: vec![false; nodes],
            shared_lost: vec![false; processes],
            at_second: vec![false; processes],
            stragglers_until: scenario.faults_end,
        }
    }

    /// The index of a process.
    pub fn index(&self, process: Process) -> usize {
        match process {
            Process::Node(number) => usize::from(number),
            Process::Gateway(number) => self.nodes + usize::from(number),
        }
    }

    /// Whether a message of this process reaches the bus now.
    pub fn leaves(&mut self, from: Process) -> bool {
        let line = self.lines[self.index(from)];
        self.bus_is_up && !line.cut_out && !self.random.chance(line.loss)
    }

    /// When the bus has sent a message of this length, behind all earlier ones for its receiver.
    pub fn carry(&mut self, now: Moment, to: Process, bytes: usize) -> Moment {
        let (Process::Gateway(_), Some(kb_per_s)) = (to, self.bus_kb_per_s) else {
            return now;
        };
        let at = self.index(to);
        let transfer = Duration::from_micros(bytes as u64 * 1_000 / kb_per_s);
        self.sent_until[at] = self.sent_until[at].max(now) + transfer;
        self.sent_until[at]
    }

    /// When a message on the bus arrives: never, once or twice.
    pub fn arrivals(&mut self, now: Moment, way: Way) -> [Option<Moment>; 2] {
        let BusFaults {
            loss,
            duplicates,
            reordered,
            reordered_ms,
            delay_ms,
            stragglers,
        } = self.faults;
        if way.subject == Subject::Shared && self.shared_lost[self.index(way.to)] {
            return [None, None];
        }
        if self.at_second[self.index(way.from)] != self.at_second[self.index(way.to)] {
            return [None, None];
        }
        let line = self.lines[self.index(way.to)];
        let latency = Duration::from_micros(100 + self.random.below(900));
        let mut again = None;
        if stragglers > 0 && self.random.chance(stragglers) {
            let late = now + Duration::from_millis(self.random.between(31_000, 40_000));
            again = (late < self.stragglers_until).then_some(late);
        } else if duplicates > 0 && self.random.chance(duplicates) {
            again = Some(now + latency + Duration::from_millis(self.random.below(3_000)));
        }
        if self.random.chance(loss) || self.random.chance(line.loss) {
            return [None, again];
        }
        if reordered > 0 && self.random.chance(reordered) {
            let late = Duration::from_millis(self.random.below(reordered_ms.max(1)));
            return [Some(now + latency + late), again];
        }
        let delay = match delay_ms {
            0 => Duration::ZERO,
            ms => Duration::from_millis(self.random.below(ms)),
        };
        let (from, to) = (self.index(way.from), self.index(way.to));
        let lane = &mut self.lanes[(from * self.processes + to) * SUBJECTS + way.subject as usize];
        // At least one microsecond after the previous one, so that the event queue keeps
        // their order.
        let at = (now + latency + delay).max(Moment(lane.0 + 1));
        *lane = at;
        [Some(at), again]
    }

    /// Whether a message reaches its receiver now.
    pub fn enters(&self, to: Process, bus_life: u32) -> bool {
        let line = self.lines[self.index(to)];
        self.bus_is_up && self.bus_life == bus_life && !line.cut_in
    }

    /// Interrupts the connection from one node to another, or restores it.
    pub fn cut(&mut self, from: u8, to: u8, cut: bool) {
        self.cuts[usize::from(from) * self.nodes + usize::from(to)] = cut;
    }

    /// Whether two nodes can reach each other.
    pub fn connected(&self, a: u8, b: u8) -> bool {
        let cut = |from: u8, to: u8| self.cuts[usize::from(from) * self.nodes + usize::from(to)];
        !cut(a, b) && !cut(b, a)
    }

    /// What the path between two nodes adds to the delay of each message.
    pub fn delay(&self, from: usize, to: usize) -> Duration {
        let remote = if from == to {
            0
        } else {
            self.remote[from].0 + self.remote[to].0
        };
        Duration::from_micros(self.paths[from * self.nodes + to].0 + remote)
    }

    /// How long the path between two nodes is busy with a message of this length.
    pub fn transfer(&self, from: usize, to: usize, bytes: usize) -> Duration {
        let kb_per_s = self.paths[from * self.nodes + to]
            .1
            .min(self.remote[from].1)
            .min(self.remote[to].1);
        Duration::from_micros(bytes as u64 * 1_000 / kb_per_s)
    }

    /// When a datagram from one node to another arrives.
    pub fn datagram(&mut self, now: Moment, from: u8, to: u8) -> Option<Moment> {
        if self.cuts[usize::from(from) * self.nodes + usize::from(to)]
            || self.muffled[usize::from(from)]
            || self.deaf[usize::from(to)]
            || self.random.chance(self.peer_loss)
        {
            return None;
        }
        let latency = Duration::from_micros(100 + self.random.below(900));
        Some(now + latency + self.delay(from.into(), to.into()))
    }
}
