//! The world: processes, the network between them, clients, and one queue of events in
//! virtual time. It runs on a single thread, and the same seed leads to exactly the same
//! run.

mod agreeing;
mod clients;
mod crowding;
mod explaining;
mod faults;
mod history;
mod judging;
mod leading;
mod leases;
mod machines;
mod mastodon;
mod messages;
mod operating;
mod processes;
mod registering;
mod replacing;
mod revoking;
mod samples;
mod service;
mod split;
mod status;
mod streams;
mod strikes;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node_core::cluster::gateways::Silence;
use node_core::cluster::lease::Grant;
use node_core::cluster::{Founding, RaftId};
use node_core::serving::checkpoint::ShardCheckpoint;
use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, NodeRef};
use proto::shard::{ShardId, Sharding};
use proto::time::Timestamp;

use super::Setup;
use super::agreement::Agreement;
use super::clock::{Clock, Moment};
use super::faults::Fault;
use super::features::Feature;
use super::gateway::{self, ClientInput, Gateway};
use super::mistakes;
use super::network::{Network, SUBJECTS, Subject};
use super::node::{self as nodes, Node};
use super::random::Random;
use super::scenario::{CLIENTS_MAX, Scenario};
use super::trace::{Channel, Connection, Fact, Process, RequestNumber, Trace};
use super::workload::{self, CHANNELS, Client};
use agreeing::Proposal;
use leading::Membership;
use leases::Beat;
use streams::{Passage, Ways};

/// How long healing may take after every process runs.
pub const HEALING: Duration = Duration::from_secs(10);
/// How long a probe may take.
const PROBING: Duration = Duration::from_secs(1);
/// How long the processes may take until they run again. A node that has lost its disk
/// waits for gossip, and all nodes wait for a leader.
const RUNNING: Duration = Duration::from_secs(15);
/// How often facts are sampled that no process reports.
const SAMPLE: Duration = Duration::from_millis(250);
/// The limit of steps, for a run that does not end.
const STEPS_MAX: u64 = 3_000_000;
/// Messages that a subscription holds, as on the bus.
const SUBSCRIPTION: usize = 65_536;
/// How often status is asked.
const STATUS: Duration = Duration::from_secs(1);

/// A scheduled event.
#[derive(Debug)]
enum Event {
    Tick(usize, u32, Ticker),
    Arrive {
        to: usize,
        subject: Subject,
        bus: u32,
        bytes: Bytes,
    },
    Way(Passage),
    Beat(usize, u32, Box<Beat>),
    /// The report of a node about gateways arrives at a node that considers itself the leader.
    Report(usize, u32, NodeRef, Silence),
    Renewal(usize, u32, NodeRef, u64),
    Round(usize, u32, u64),
    Grant(Grant),
    WayBroke(usize, usize, u32),
    Datagram {
        to: usize,
        life: u32,
        bytes: Bytes,
    },
    Start(usize),
    /// Time passes for a gateway of the earlier cluster.
    TickInherited(usize),
    /// A process ends, if it still has this incarnation, and is restarted.
    Die(usize, u32),
    /// A process ends, if it still has this incarnation, and is back at once.
    Blink(usize, u32),
    /// A paused process continues, if it still has this incarnation.
    Wake(usize, u32),
    Stand(usize),
    Work(usize, u32, u8),
    Register(usize, u32),
    CatchUp(usize),
    Commit(Box<Proposal>),
    Election,
    StopBelieving(u8),
    Client(usize),
    Member(usize),
    /// A client stops reading.
    Stall(usize),
    /// It reads again, if it still has this connection.
    Read(usize, Connection),
    Publish,
    Again(RequestNumber),
    /// A backend reads or clears a history.
    History,
    Mastodon(mastodon::Event),
    /// The backend or a client of the app that revokes tokens acts.
    Revocable,
    /// That backend has received an answer.
    Revoked,
    /// The crowd of this fault takes this step.
    Crowd(usize, u8),
    /// An operator tries again to remove a node.
    Remove(usize),
    Status,
    Begin(usize),
    End(usize),
    Sample,
    Heal,
    Settle,
    Finish,
}

/// A regular event of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ticker {
    Links,
    NodeBeat,
    Ingress,
    /// A node reports silent gateways.
    Report,
    Workers,
    Gossip,
    Tell,
    Pairs,
    Membership,
    Mesh,
}

/// The regular events of a registered node.
const NODE_TICKERS: [Ticker; 8] = [
    Ticker::Report,
    Ticker::Pairs,
    Ticker::Links,
    Ticker::NodeBeat,
    Ticker::Ingress,
    Ticker::Workers,
    Ticker::Gossip,
    Ticker::Tell,
];

impl Ticker {
    fn period(self) -> Duration {
        Duration::from_millis(match self {
            Self::Links => 25,
            Self::Report => 250,
            Self::NodeBeat | Self::Ingress => 500,
            Self::Workers | Self::Tell => 1_000,
            Self::Pairs => 50,
            Self::Gossip | Self::Mesh => 20,
            Self::Membership => 100,
        })
    }
}

impl Event {
    /// Distinguishes the random numbers of events that happen at the same moment.
    fn purpose(&self) -> u64 {
        let (kind, actor) = match *self {
            Self::Tick(slot, _, ticker) => (ticker as usize, slot),
            Self::Arrive { to, subject, .. } => (20 + subject as usize, to),
            Self::Start(slot) => (30, slot),
            Self::Work(slot, _, worker) => (31, slot << 8 | usize::from(worker)),
            Self::Client(client) => (32, client),
            Self::Member(client) => (33, client),
            Self::Stall(client) => (34, client),
            Self::Publish => (35, 0),
            Self::Status => (36, 0),
            Self::Revocable => (40, 0),
            Self::Beat(slot, ..) | Self::CatchUp(slot) | Self::Register(slot, _) => (37, slot),
            _ => (38, 0),
        };
        (kind as u64) << 32 | actor as u64
    }
}

#[derive(Debug)]
struct Scheduled {
    at: Moment,
    order: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.order) == (other.at, other.order)
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

/// The place of a process, and what remains when it ends.
#[derive(Debug)]
struct Slot {
    process: Process,
    /// The number of incarnations. Events for an earlier one are dropped.
    life: u32,
    clock: Clock,
    program: Program,
    switcher: split::Switcher,
    pause: Option<Pause>,
    /// Workers of a gateway that are scheduled to run.
    woken: [bool; gateway::WORKERS],
    /// The greatest length of each queue.
    most: [usize; 3],
    /// What the bus has brought since the last sample.
    received_bytes: usize,
    /// For a node: the id of its data directory, the number of applied log entries, and
    /// whether it applies more.
    raft_id: RaftId,
    applied: usize,
    lags: bool,
    /// The voters, as far as it knows.
    voters: BTreeSet<RaftId>,
    membership: Membership,
    /// Until then it receives no new log entries.
    deaf_until: Moment,
    /// It is paused after its next beats to its standbys.
    pauses_after_beat: bool,
    /// Its checkpoint, if it stopped by itself, and when it was made.
    checkpoint: Option<(Timestamp, Vec<ShardCheckpoint>)>,
    machine: machines::Machine,
}

impl Slot {
    fn new(scenario: &Scenario, process: Process, random: &mut Random) -> Self {
        let raft_id = random.draw() | 1;
        Self {
            process,
            life: 0,
            clock: Clock::new(random),
            program: Program::Down,
            switcher: split::Switcher::new(process),
            pause: None,
            woken: [false; gateway::WORKERS],
            most: [0; 3],
            received_bytes: 0,
            raft_id,
            applied: 0,
            lags: false,
            voters: BTreeSet::new(),
            membership: Membership::new(scenario, raft_id, false),
            deaf_until: Moment(0),
            pauses_after_beat: false,
            checkpoint: None,
            machine: machines::Machine::default(),
        }
    }
}

#[derive(Debug)]
enum Program {
    Down,
    /// A node that is being registered, and the log entry of its registration.
    Starting {
        start: u64,
        registered: Option<u64>,
    },
    Node(Box<Node>),
    Gateway(Box<Gateway>),
}

/// What has arrived for a paused process.
#[derive(Debug, Default)]
struct Pause {
    since: Moment,
    unread: [VecDeque<Bytes>; SUBJECTS],
    datagrams: VecDeque<Bytes>,
    passages: VecDeque<Passage>,
    inputs: VecDeque<ClientInput>,
    missed: Vec<Ticker>,
}

/// The state of one run.
#[derive(Debug)]
pub struct World {
    scenario: Scenario,
    setup: Setup,
    /// The stream of the present event.
    random: Random,
    mastodon: mastodon::Population,
    now: Moment,
    step: u64,
    scheduled: u64,
    queue: BinaryHeap<Reverse<Scheduled>>,
    network: Network,
    agreement: Agreement,
    /// An entry that the last leader has in its log, and could not commit.
    kept: Option<Proposal>,
    /// Connections between nodes.
    ways: Ways,
    /// Nodes, then gateways.
    slots: Vec<Slot>,
    /// By slot: the gateways of an earlier cluster. `None`: it has ended.
    inherited: BTreeMap<usize, Option<Box<Gateway>>>,
    service: service::Service,
    records: status::Records,
    /// The connections of clients, for the console.
    known: BTreeMap<Connection, explaining::KnownConnection>,
    /// The version of the rows when the flood began.
    rows_before_flood: Option<u64>,
    /// By fault of the scenario: whether it is active.
    open: Vec<bool>,
    /// By number, also those that the scenario leaves out.
    clients: Vec<Client>,
    connections: Connection,
    orders: RequestNumber,
    /// The number of the last message or call in the app that revokes tokens.
    revocable_number: u32,
    /// Requests that publishers may repeat with the same key: the channel, and the
    /// remaining repetitions.
    keyed: BTreeMap<RequestNumber, (Channel, u8)>,
    channels: Vec<ChannelKey>,
    shards: Vec<ShardId>,
    founding: Founding,
    /// By gateway and channel: whether gateway and owner disagree about the interest.
    differs: Vec<bool>,
    subscription_bound: usize,
    /// By gateway: the beginning of its current incarnation.
    lives_since: Vec<Moment>,
    healing: Option<Moment>,
    is_whole: bool,
    /// Every shard had its planned owner and standby at least once.
    is_placed: bool,
    is_over: bool,
    /// The recorded facts.
    pub trace: Trace,
    node_out: nodes::Outgoing,
    gateway_out: gateway::Outgoing,
}

impl World {
    /// The world of a scenario at its beginning.
    pub fn new(scenario: &Scenario) -> Self {
        Self::numbered(scenario, 0)
    }

    /// Worlds with different numbers differ only in the uuid of their cluster.
    fn numbered(scenario: &Scenario, number: u64) -> Self {
        let mut random = Random::new(scenario.seed);
        let founding = Founding {
            uuid: ClusterUuid(u128::from(number) << 64 | u128::from(random.draw())),
            sharding: Sharding {
                seed: random.draw(),
                count: scenario.shards,
            },
            expect: u16::from(scenario.nodes),
        };
        let clients = (0..CLIENTS_MAX).map(|_| Client::new(&mut random)).collect();
        let processes = (0..scenario.nodes)
            .map(Process::Node)
            .chain((0..scenario.gateways).map(Process::Gateway));
        let mut slots: Vec<_> = processes
            .map(|process| Slot::new(scenario, process, &mut random))
            .collect();
        let founders: BTreeSet<_> = slots[..scenario.nodes.into()]
            .iter()
            .map(|slot| slot.raft_id)
            .collect();
        slots
            .iter_mut()
            .for_each(|slot| slot.voters.clone_from(&founders));
        let channels = workload::channels();
        let mut world = Self {
            setup: Setup {
                features: scenario.features,
                namespaces: Arc::new(mistakes::rules(scenario).namespaces()),
                mistake: scenario.mistake,
                listed_max: scenario.listed_max(),
                has_strangers: scenario.replaces.is_some(),
                tables_differ: scenario.tables != crate::rules::Tables::Equal,
            },
            now: Moment(0),
            step: 0,
            scheduled: 0,
            queue: BinaryHeap::new(),
            network: Network::new(scenario),
            agreement: Agreement::new(founders),
            kept: None,
            inherited: BTreeMap::new(),
            ways: Ways::default(),
            service: service::Service::default(),
            records: status::Records::default(),
            known: BTreeMap::new(),
            open: vec![false; scenario.faults.len()],
            connections: 0,
            orders: 0,
            revocable_number: 0,
            keyed: BTreeMap::new(),
            shards: channels
                .iter()
                .map(|key| founding.sharding.shard_of(key))
                .collect(),
            rows_before_flood: None,
            differs: vec![false; usize::from(scenario.gateways) * usize::from(CHANNELS)],
            subscription_bound: SUBSCRIPTION,
            lives_since: vec![Moment(0); usize::from(scenario.gateways)],
            healing: None,
            is_whole: false,
            is_placed: false,
            is_over: false,
            trace: Trace::default(),
            node_out: nodes::Outgoing::default(),
            gateway_out: gateway::Outgoing::default(),
            mastodon: mastodon::Population::new(scenario.seed),
            scenario: scenario.clone(),
            founding,
            channels,
            clients,
            slots,
            random,
        };
        world.trace.shards = world.shards.iter().map(|shard| shard.0).collect();
        (world.trace.rules, world.trace.faults_end) = (scenario.rules, scenario.faults_end);
        world.trace.first_format = scenario.format;
        if let Some(replacement) = scenario.replaces {
            world.inherit_gateways(replacement);
        }
        world.begin();
        world
    }

    /// Runs to the end, or up to this step.
    pub fn run(&mut self, until: u64) {
        while !self.is_over && self.step < until.min(STEPS_MAX) {
            let Some(Reverse(next)) = self.queue.pop() else {
                return;
            };
            self.now = next.at;
            self.step += 1;
            self.trace.set_now(self.now, self.step);
            self.random = Random::at(self.scenario.seed, next.event.purpose(), self.now.0);
            self.network.random = self.random.fork();
            self.handle(next.event);
        }
    }

    /// Runs until the trace has this entry, which a whole run has.
    pub fn run_to_entry(&mut self, entry: usize) {
        while self.trace.entries.len() <= entry {
            self.run(self.step + 1);
        }
    }

    /// The state of every process, for reports.
    pub fn states(&self) -> Vec<String> {
        let state = |slot: &Slot| {
            let what = match &slot.program {
                Program::Down => "down".into(),
                Program::Starting { .. } => "not registered yet".into(),
                Program::Node(node) => node.state(),
                Program::Gateway(gateway) => gateway.state(),
            };
            let mut line = format!("{}: {what}", slot.process);
            if slot.pause.is_some() {
                line.push_str(", stands still");
            }
            if let Process::Node(number) = slot.process {
                line.push_str(&format!(
                    ", applied {} of {}",
                    slot.applied,
                    self.agreement.length()
                ));
                if self.agreement.all_voters().contains(&slot.raft_id) {
                    line.push_str(", votes");
                }
                for lost in slot
                    .membership
                    .given_up
                    .iter()
                    .filter_map(|lost| self.place_of_raft(*lost))
                {
                    line.push_str(&format!(", has given up n{lost}"));
                }
                if self.agreement.believes[usize::from(number)] {
                    line.push_str(", believes to lead");
                }
            }
            line
        };
        self.slots.iter().map(state).collect()
    }

    fn begin(&mut self) {
        for slot in 0..self.slots.len() {
            let at = self.soon(0, 200_000);
            self.schedule(at, Event::Start(slot));
        }
        for client in self.scenario.clients.clone().into_iter().map(usize::from) {
            self.random = Random::at(self.scenario.seed, client as u64, u64::MAX);
            let times = [
                (0, 2_000_000),
                (4_000_000, 30_000_000),
                (500_000, 4_000_000),
            ];
            let [connects, stalls, enters] = times.map(|(from, to)| self.soon(from, to));
            self.schedule(connects, Event::Client(client));
            if self.scenario.features.has(Feature::SlowClients) {
                self.schedule(stalls, Event::Stall(client));
            }
            if self.scenario.features.has(Feature::Members) {
                self.schedule(enters, Event::Member(client));
            }
        }
        for (number, window) in self.scenario.faults.clone().into_iter().enumerate() {
            self.schedule(window.from, Event::Begin(number));
            self.schedule(window.to, Event::End(number));
        }
        self.begin_mastodon();
        self.begin_history();
        self.begin_revoking();
        self.schedule(Moment(0), Event::Election);
        self.schedule(Moment::ms(1_000), Event::Publish);
        self.schedule(Moment::ms(1_000), Event::Sample);
        self.schedule(Moment::ms(1_100), Event::Status);
        self.schedule(
            self.scenario.faults_end + Duration::from_micros(1),
            Event::Heal,
        );
    }

    fn schedule(&mut self, at: Moment, event: Event) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled {
            // Later than the present event, which would otherwise draw the same numbers again.
            at: at.max(Moment(self.now.0 + 1)),
            order: self.scheduled,
            event,
        }));
    }

    /// A random time between these numbers of microseconds from now.
    fn soon(&mut self, from: u64, to: u64) -> Moment {
        Moment(self.now.0 + self.random.between(from, to))
    }

    fn timestamp(&self, slot: usize) -> Timestamp {
        self.slots[slot].clock.timestamp(self.now)
    }

    /// The node at this place, if it is registered and not paused.
    fn serving(&self, at: usize) -> Option<&Node> {
        match &self.slots[at] {
            Slot {
                program: Program::Node(node),
                pause: None,
                ..
            } => Some(node),
            _ => None,
        }
    }

    fn nodes(&self) -> usize {
        usize::from(self.scenario.nodes)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(slot, life, ticker) => self.tick(slot, life, ticker),
            Event::Arrive {
                to,
                subject,
                bus,
                bytes,
            } => {
                if self.network.enters(self.slots[to].process, bus) {
                    self.slots[to].received_bytes += bytes.len();
                    self.arrive(to, subject, bytes);
                }
            }
            Event::Way(passage) => self.passage(passage),
            Event::Beat(to, life, beat) => self.beat(to, life, *beat),
            Event::Report(to, life, from, silence) => self.reported(to, life, from, silence),
            Event::Renewal(to, life, from, number) => self.renewal(to, life, from, number),
            Event::Round(at, life, read_index) => self.round_ended(at, life, read_index),
            Event::Grant(grant) => self.grant(&grant),
            Event::WayBroke(from, to, generation) => self.way_broke(from, to, generation),
            Event::Datagram { to, life, bytes } => self.datagram(to, life, bytes),
            Event::Start(slot) => self.start(slot),
            Event::TickInherited(slot) => self.tick_inherited(slot),
            Event::Die(slot, life) => {
                if self.slots[slot].life == life {
                    self.end_by_itself(slot);
                }
            }
            Event::Blink(slot, life) => self.blink(slot, life),
            Event::Wake(slot, life) => self.go_on(slot, life),
            Event::Stand(window) => {
                let fault = self.scenario.faults[window].fault;
                if let (true, Fault::Pause { process, .. }) = (self.open[window], fault) {
                    self.pause(self.network.index(process));
                }
            }
            Event::Work(slot, life, worker) => self.work(slot, life, worker),
            Event::Register(slot, life) => self.register(slot, life),
            Event::CatchUp(slot) => self.catch_up(slot),
            Event::Commit(proposal) => self.commit(*proposal),
            Event::Election => self.elect(),
            Event::StopBelieving(node) => self.stop_believing(node),
            Event::Client(client) => self.client(client),
            Event::Member(client) => self.member(client),
            Event::Stall(client) => self.stop_reading(client),
            Event::Read(client, connection) => self.read_again(client, connection),
            Event::History => self.use_history(),
            Event::Revocable => self.use_revocable_app(),
            Event::Revoked => self.publish_after_answer(),
            Event::Publish => self.publish(),
            Event::Mastodon(event) => self.handle_mastodon(event),
            Event::Again(first) => self.publish_again(first),
            Event::Begin(window) => self.fault(window, true),
            Event::End(window) => self.fault(window, false),
            Event::Crowd(window, step) => self.move_crowd(window, step),
            Event::Remove(window) => self.remove(window),
            Event::Status => {
                self.schedule(self.now + STATUS, Event::Status);
                self.ask_status();
                self.ask_console();
                self.sample_bus();
            }
            Event::Sample => self.sample(),
            Event::Heal => {
                self.healing = Some(self.now);
                self.trace.add(Fact::Healing);
            }
            Event::Settle => self.settle(),
            Event::Finish => self.finish(),
        }
    }
}

/// The subjects by number.
const SUBJECT_BY_NUMBER: [Subject; SUBJECTS] = [
    Subject::Requests,
    Subject::GatewayBeats,
    Subject::NodeBeats,
    Subject::Inbox,
    Subject::Links,
    Subject::Maps,
    Subject::Shared,
];
