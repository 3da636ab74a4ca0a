//! The world: processes, the network between them, clients, and one queue of events in
//! virtual time. It runs on a single thread, and the same seed leads to exactly the same
//! run.

mod agreeing;
mod clients;
mod faults;
mod history;
mod judging;
mod leases;
mod machines;
mod mastodon;
mod messages;
mod processes;
mod samples;
mod split;
mod timing;
mod voting;
mod ways;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node_core::cluster::detection::BeatContent;
use node_core::cluster::gateways::Silence;
use node_core::cluster::lease::Grant;
use node_core::cluster::{Command, Founding};
use node_core::serving::checkpoint::ShardCheckpoint;
use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, NodeRef};
use proto::namespace::Namespaces;
use proto::shard::{ShardId, Sharding};
use proto::time::Timestamp;

use super::Options;
use super::agreement::Agreement;
use super::clock::{Clock, Moment};
use super::faults::{Fault, Plan, Profile, Window};
use super::features::Features;
use super::gateway;
use super::gateway::{ClientInput, Gateway};
use super::machines::Machines;
use super::mistakes::Mistake;
use super::network::{Network, SUBJECTS, Subject};
use super::node as nodes;
use super::node::Node;
use super::random::Random;
use super::trace::{Channel, Connection, Fact, Order, Process, Trace};
use super::workload;
use super::workload::{CHANNELS, Client};
use super::zones::Zones;
use timing::Timing;
use voting::Votes;
use ways::{Passage, Ways};

/// When the last fault ends.
pub const FAULTS_END: Moment = Moment::ms(46_000);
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
/// Shards at most.
const SHARDS_MAX: u16 = 16;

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
    Beat(usize, u32, NodeRef, BeatContent),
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
    Again(Order),
    /// A backend reads or clears a history.
    History,
    Mastodon(mastodon::Event),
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

#[derive(Debug)]
struct Proposal {
    by: usize,
    life: u32,
    commands: Vec<Command>,
    /// Nodes that receive no lease until the command is committed.
    withheld: BTreeSet<NodeRef>,
    /// A plan of a leader, in this term. The leader makes no other plan meanwhile.
    plan: Option<u64>,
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
    /// For a node: the id of its data directory, the number of applied log entries, and
    /// whether it applies more.
    raft_id: u64,
    applied: usize,
    lags: bool,
    /// Until then it receives no new log entries.
    deaf_until: Moment,
    /// It is paused after its next beats to its standbys.
    pauses_after_beat: bool,
    /// Its checkpoint, if it stopped by itself, and when it was made.
    checkpoint: Option<(Timestamp, Vec<ShardCheckpoint>)>,
    machine: machines::Machine,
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
    unread: [VecDeque<Bytes>; SUBJECTS],
    datagrams: VecDeque<Bytes>,
    passages: VecDeque<Passage>,
    inputs: VecDeque<ClientInput>,
    missed: Vec<Ticker>,
}

/// The state of one run.
#[derive(Debug)]
pub struct World {
    options: Options,
    random: Random,
    /// Which members enter and leave which presence channels.
    of_rooms: Random,
    /// Which clients stop reading, and when.
    of_readers: Random,
    features: Features,
    mastodon: mastodon::Population,
    now: Moment,
    step: u64,
    scheduled: u64,
    queue: BinaryHeap<Reverse<Scheduled>>,
    network: Network,
    agreement: Agreement,
    votes: Votes,
    zones: Zones,
    /// Connections between nodes.
    ways: Ways,
    /// Nodes, then gateways.
    slots: Vec<Slot>,
    plan: Plan,
    machines: Machines,
    /// The version of the rows when the flood began.
    rows_before_flood: Option<u64>,
    /// By fault of the plan: whether it is active.
    open: Vec<bool>,
    clients: Vec<Client>,
    connections: Connection,
    orders: Order,
    /// Requests that publishers may repeat with the same key: the channel, and the
    /// remaining repetitions.
    keyed: BTreeMap<Order, (Channel, u8)>,
    /// Milliseconds between publishes, on average.
    publish_every_ms: u64,

    channels: Vec<ChannelKey>,
    shards: Vec<ShardId>,
    namespaces: Arc<Namespaces>,
    founding: Founding,
    /// By gateway and channel: whether gateway and owner disagree about the interest.
    differs: Vec<bool>,
    /// How many of a thousand moves kill the next owner at once.
    moves_kill: u32,
    timing: Timing,
    /// One in this number of shards has no standby.
    bare_every: Option<u16>,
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
    /// The world of a seed at its beginning.
    pub fn new(seed: u64, options: &Options) -> Self {
        let mut random = Random::new(seed);

        let mut of_plan = random.fork();
        let of_network = random.fork();
        let mut plan = Plan::draw(&mut of_plan, FAULTS_END, options.nodes, options.gateways);
        let zones = Zones::draw(seed, options.nodes, &mut plan);
        let is_zone_alone = zones.lone_death.is_some();
        if !is_zone_alone {
            split::draw(seed, options, &mut plan.windows);
        }
        let machines = Machines::draw(seed, options, &mut plan, is_zone_alone);
        let features = Features::of(seed, options, machines.format);
        if features.has_history {
            // Pages show the rest of such a log in an epoch that the trace cannot relate to any other.
            plan.windows
                .retain(|window| !matches!(window.fault, Fault::LostEnd(_)));
        }
        if options.mistake == Some(Mistake::SharedAssumed) {
            // Only a gateway that cannot read shared links reveals it. The fault outlasts the run.
            plan.windows.push(Window {
                from: Moment(0),
                to: Moment(u64::MAX),
                fault: Fault::SharedLost(0),
            });
        }
        let profile = plan.profile;
        let sharding = Sharding {
            seed: random.draw(),
            count: *random.pick(&[8, 12, SHARDS_MAX]),
        };
        let nodes = (0..options.nodes).map(Process::Node);
        let processes = nodes.chain((0..options.gateways).map(Process::Gateway));
        let slots: Vec<Slot> = processes
            .map(|process| Slot {
                process,
                life: 0,
                clock: Clock::new(&mut random),
                program: Program::Down,
                switcher: split::Switcher::new(process),
                pause: None,
                woken: [false; gateway::WORKERS],
                most: [0; 3],
                raft_id: random.draw() | 1,
                applied: 0,
                lags: false,
                deaf_until: Moment(0),
                pauses_after_beat: false,
                checkpoint: None,
                machine: Default::default(),
            })
            .collect();
        let channels = workload::channels();
        let count = random.between(4, 9);
        let clients: Vec<Client> = (0..count).map(|_| Client::new(&mut random)).collect();
        let mut world = Self {
            options: options.clone(),
            now: Moment(0),
            step: 0,
            scheduled: 0,
            queue: BinaryHeap::new(),
            network: Network::new(
                of_network,
                usize::from(options.nodes),
                usize::from(options.gateways),
                FAULTS_END,
            ),
            agreement: Agreement::new(usize::from(options.nodes)),
            votes: Votes::new(usize::from(options.nodes)),
            ways: Ways::default(),
            open: vec![false; plan.windows.len()],
            plan,
            connections: 0,
            orders: 0,
            keyed: BTreeMap::new(),
            publish_every_ms: random.between(20, 120),

            shards: channels.iter().map(|key| sharding.shard_of(key)).collect(),
            namespaces: Arc::new(if machines.is_durable {
                workload::durable_namespaces()
            } else {
                workload::namespaces()
            }),
            features,
            machines,
            rows_before_flood: None,
            founding: Founding {
                uuid: ClusterUuid(u128::from(random.draw())),
                sharding,
                expect: u16::from(options.nodes),
            },
            differs: vec![false; usize::from(options.gateways) * usize::from(CHANNELS)],
            moves_kill: match profile {
                Profile::Crashes | Profile::Everything => *random.pick(&[0, 50, 300]),
                _ => 0,
            },
            timing: Timing::draw(&mut random, profile),
            bare_every: (random.chance(500) && zones.lone_death.is_none()).then_some(2),
            zones,
            subscription_bound: SUBSCRIPTION,
            lives_since: vec![Moment(0); usize::from(options.gateways)],
            healing: None,
            is_whole: false,
            is_placed: false,
            is_over: false,
            trace: Trace::default(),
            node_out: nodes::Outgoing::default(),
            gateway_out: gateway::Outgoing::default(),
            channels,
            clients,
            slots,
            of_rooms: Random::new(!seed),
            mastodon: mastodon::Population::new(seed),
            of_readers: Random::new(seed.rotate_left(32) ^ 0x5eed),
            random,
        };
        world.trace.shards = world.shards.iter().map(|shard| shard.0).collect();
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
            self.handle(next.event);
        }
    }

    /// The kinds of faults.
    pub fn profile(&self) -> Profile {
        self.plan.profile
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
        for client in 0..self.clients.len() {
            let at = self.soon(0, 2_000_000);
            self.schedule(at, Event::Client(client));
            let mistake = self.options.mistake;
            if self.features.has_slow_clients {
                let at = Moment(self.of_readers.between(4_000_000, 30_000_000));
                self.schedule(at, Event::Stall(client));
            }
            if !mistake.is_some_and(Mistake::spoils_rooms) {
                let at = Moment(self.of_rooms.between(500_000, 4_000_000));
                self.schedule(at, Event::Member(client));
            }
        }
        for (number, window) in self.plan.windows.clone().into_iter().enumerate() {
            self.schedule(window.from, Event::Begin(number));
            self.schedule(window.to, Event::End(number));
        }
        self.begin_mastodon();
        self.begin_history();
        self.schedule(Moment(0), Event::Election);
        self.schedule(Moment::ms(1_000), Event::Publish);
        self.schedule(Moment::ms(1_000), Event::Sample);
        self.schedule(FAULTS_END + Duration::from_micros(1), Event::Heal);
    }

    fn schedule(&mut self, at: Moment, event: Event) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled {
            at: at.max(self.now),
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

    fn nodes(&self) -> usize {
        usize::from(self.options.nodes)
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
                    self.arrive(to, subject, bytes);
                }
            }
            Event::Way(passage) => self.passage(passage),
            Event::Beat(to, life, from, word) => self.beat(to, life, &from, word),
            Event::Report(to, life, from, silence) => self.reported(to, life, from, silence),
            Event::Renewal(to, life, from, number) => self.renewal(to, life, from, number),
            Event::Round(at, life, read_index) => self.round_ended(at, life, read_index),
            Event::Grant(grant) => self.grant(&grant),
            Event::WayBroke(from, to, generation) => self.way_broke(from, to, generation),
            Event::Datagram { to, life, bytes } => self.datagram(to, life, bytes),
            Event::Start(slot) => self.start(slot),
            Event::Die(slot, life) => {
                if self.slots[slot].life == life {
                    self.end_by_itself(slot);
                }
            }
            Event::Blink(slot, life) => self.blink(slot, life),
            Event::Wake(slot, life) => self.go_on(slot, life),
            Event::Stand(window) => {
                let fault = self.plan.windows[window].fault;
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
            Event::Publish => self.publish(),
            Event::Mastodon(event) => self.handle_mastodon(event),
            Event::Again(first) => self.publish_again(first),
            Event::Begin(window) => self.fault(window, true),
            Event::End(window) => self.fault(window, false),
            Event::Sample => self.sample(),
            Event::Heal => {
                self.healing = Some(self.now);
                self.trace.add(Fact::Healing);
            }
            Event::Settle => self.settle(),
            Event::Finish => {
                self.trace.add(Fact::End);
                self.is_over = true;
            }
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
