//! `dunlin bench wide`: what a publication costs its owner and the bus if many gateways
//! follow its channel, with and without the shared link.
//!
//! The gateways have no clients. Each is the core of a gateway with its own connection to the
//! bus, and follows one channel.

use gateway::core::uplink::Action;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use gateway::core::discovery::{self, Discovery};
use gateway::core::edge::{Edge, Effect, Input};
use gateway::core::requests::batches;
use gateway::core::step::{FollowId, Step};
use gateway::core::uplink::{OwnerRequest, Ticket};
use gateway::core::workers::WorkerId;
use proto::channel::ChannelKey;
use proto::codec;
use proto::content::Content;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeId};
use proto::message::{Message, Request, Requests};
use proto::payload::PayloadLimit;
use proto::subject::{Address, ClusterName, Subject};
use proto::time::{Timestamp, UnixTime};
use runtime::{BusHandle, Subscription};
use tokio::task::{JoinSet, LocalSet};

use super::bus::BusOptions;
use super::payload::Payload;
use super::process::{Processes, now_ns};
use super::report::Report;
use crate::open_files::check_file_limit;

/// How often time passes for a gateway.
const TICK: Duration = Duration::from_millis(20);
/// Longest time until all gateways are ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the gateways to begin to read the shared link.
const SETTLE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Number of gateways that follow the channel.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    gateways: u32,
    /// Publications per second.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Bytes of each publication's data.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(19..=100_000))]
    size: u32,
    /// Seconds of publishing, for each of the two measurements.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Process ids of the nodes and of the NATS servers, separated by commas. Needed to measure the
    /// CPU time of each.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    #[command(flatten)]
    bus: BusOptions,
}

pub(crate) fn run(options: &Options) -> Result<Report, Failure> {
    check_file_limit(options.gateways as usize).map_err(|problem| Exit::Usage.because(problem))?;
    let Some(bus) = options.bus.config()? else {
        return Err(Exit::Usage.because("expected --bus, the NATS servers of a cluster"));
    };
    let runtime = crate::cli::runtime()?;
    let mut report = Report::new("wide");
    report.count("gateways", "gateways", options.gateways.into());
    report.count("rate_per_s", "publications/s", options.rate.into());
    report.count("size_bytes", "bytes of data", options.size.into());
    for link in [DIRECT, SHARED] {
        let measuring = measure(options, &bus, link.reads, &mut report, &link);
        LocalSet::new().block_on(&runtime, measuring)?;
    }
    Ok(report)
}

/// The names of one measurement in the report.
struct Link {
    reads: bool,
    sent: [&'static str; 2],
    bytes: [&'static str; 2],
    delivered: [&'static str; 2],
    cpu: [&'static str; 2],
    total: [&'static str; 2],
}

const DIRECT: Link = Link {
    reads: false,
    sent: [
        "direct.messages_per_publication",
        "direct links: messages of the owner",
    ],
    bytes: ["direct.bytes_per_publication", "  its bytes"],
    delivered: [
        "direct.delivered_bytes_per_publication",
        "  bytes from the bus",
    ],
    cpu: ["direct.cpu", "  CPU"],
    total: ["direct.cpu_us_per_publication", "  CPU of these together"],
};
const SHARED: Link = Link {
    reads: true,
    sent: [
        "shared.messages_per_publication",
        "shared link: messages of the owner",
    ],
    bytes: ["shared.bytes_per_publication", "  its bytes"],
    delivered: [
        "shared.delivered_bytes_per_publication",
        "  bytes from the bus",
    ],
    cpu: ["shared.cpu", "  CPU"],
    total: ["shared.cpu_us_per_publication", "  CPU of these together"],
};

/// What has arrived at all gateways.
#[derive(Debug, Default)]
struct ArrivalTotals {
    ready: Cell<u32>,
    deliveries: Cell<u64>,
    acks: Cell<u64>,
    direct: Cell<[u64; 2]>,
    shared: Cell<[u64; 2]>,
}

async fn measure(
    options: &Options,
    bus: &dunlin_config::Bus,
    reads: bool,
    report: &mut Report,
    names: &Link,
) -> Result<(), Failure> {
    let unavailable = |error: anyhow::Error| Exit::Unavailable.with(error);
    let run = now_ns();
    let key = ChannelKey {
        app: "bench"
            .parse()
            .map_err(|_| Exit::Unavailable.because("a valid app"))?,
        channel: format!("wide-{run}")
            .parse()
            .map_err(|_| Exit::Unavailable.because("a valid channel"))?,
    };
    let arrived = Rc::new(ArrivalTotals::default());
    let mut running = JoinSet::new();
    for number in 0..options.gateways {
        let name = format!("wide-{run:x}-{number}");
        let connected = bus.connect(name.clone()).await?;
        let gateway = Follower {
            me: GatewayRef {
                id: name
                    .parse()
                    .map_err(|_| Exit::Unavailable.because("a valid id"))?,
                incarnation: Incarnation(UnixTime::now().0),
            },
            cluster: bus.cluster.clone(),
            uuid: ClusterUuid(0),
            bus: connected,
            key: key.clone(),
            arrived: Rc::clone(&arrived),
            // The first gateway publishes.
            publishes: (number == 0).then_some((options.rate, options.size)),
        };
        running.spawn_local(gateway.run(reads));
    }
    let measured = async {
        let deadline = now_ns() + READY_TIMEOUT.as_nanos() as u64;
        while arrived.ready.get() < options.gateways {
            ensure!(
                now_ns() < deadline,
                "only {} of {} gateways could join a channel within {} s; is the name of the cluster correct?",
                arrived.ready.get(),
                options.gateways,
                READY_TIMEOUT.as_secs()
            );
            tokio::select! {
                Some(ended) = running.join_next() => ended??,
                () = tokio::time::sleep(TICK) => {}
            }
        }
        tokio::time::sleep(SETTLE).await;
        let start = Totals::of(&arrived);
        let before = Processes::of(&options.pid)?;
        let seconds = Duration::from_secs(options.seconds.into());
        tokio::select! {
            Some(ended) = running.join_next() => {
                ended??;
                return Err(anyhow!("a gateway ended early"));
            }
            () = tokio::time::sleep(seconds) => {}
        }
        let cpu = before.cpu_until_now()?;
        anyhow::Ok((Totals::of(&arrived).since(&start), cpu))
    };
    let (totals, cpu) = measured.await.map_err(unavailable)?;
    running.abort_all();
    let publications = totals.acks.max(1) as f64;
    let gateways = f64::from(options.gateways);
    // Each shared message arrives at every gateway.
    let sent = totals.direct[0] as f64 + totals.shared[0] as f64 / gateways;
    let bytes = totals.direct[1] as f64 + totals.shared[1] as f64 / gateways;
    let delivered = (totals.direct[1] + totals.shared[1]) as f64;
    let figure = |value: f64| Some(value / publications);
    report.figure(
        names.sent[0],
        names.sent[1],
        figure(sent),
        "per publication",
    );
    report.bytes(names.bytes[0], names.bytes[1], figure(bytes));
    report.bytes(names.delivered[0], names.delivered[1], figure(delivered));
    let own = std::process::id();
    let of_servers: Vec<_> = cpu.iter().filter(|cpu| cpu.pid != own).collect();
    let us = |seconds: f64| seconds * 1e6 / publications;
    let all = of_servers.iter().map(|cpu| {
        serde_json::json!({
            "pid": cpu.pid,
            "process": cpu.process,
            "us_per_publication": us(cpu.seconds),
        })
    });
    report.value(names.cpu[0], all.collect::<Vec<_>>());
    for cpu in &of_servers {
        let shown = format!("{:.1} us ({} {})", us(cpu.seconds), cpu.process, cpu.pid);
        report.note(names.cpu[1], shown);
    }
    if !of_servers.is_empty() {
        let sum = of_servers.iter().map(|cpu| us(cpu.seconds)).sum();
        report.figure(names.total[0], names.total[1], Some(sum), "us");
    }
    let lost = (totals.acks * u64::from(options.gateways)).saturating_sub(totals.deliveries);
    // Publications at the end are still on their way.
    let late = u64::from(options.gateways) * u64::from(options.rate) / 20;
    if lost > late + u64::from(options.gateways) {
        report.note("  deliveries missing at the end", lost.to_string());
    }
    Ok(())
}

/// The counters at one moment.
#[derive(Debug)]
struct Totals {
    acks: u64,
    deliveries: u64,
    direct: [u64; 2],
    shared: [u64; 2],
}

impl Totals {
    fn of(arrived: &ArrivalTotals) -> Self {
        Self {
            acks: arrived.acks.get(),
            deliveries: arrived.deliveries.get(),
            direct: arrived.direct.get(),
            shared: arrived.shared.get(),
        }
    }

    fn since(&self, before: &Self) -> Self {
        let minus = |a: [u64; 2], b: [u64; 2]| [a[0] - b[0], a[1] - b[1]];
        Self {
            acks: self.acks - before.acks,
            deliveries: self.deliveries - before.deliveries,
            direct: minus(self.direct, before.direct),
            shared: minus(self.shared, before.shared),
        }
    }
}

/// A gateway without clients that follows one channel.
struct Follower {
    me: GatewayRef,
    cluster: ClusterName,
    /// Known from the first beat of a node.
    uuid: ClusterUuid,
    bus: BusHandle,
    key: ChannelKey,
    arrived: Rc<ArrivalTotals>,
    /// Publications per second, and their size.
    publishes: Option<(u32, u32)>,
}

/// The subscriptions of a gateway.
struct Inboxes {
    inbox: Subscription,
    beats: Subscription,
    maps: Subscription,
    links: Subscription,
    shared: Option<Subscription>,
}

impl Follower {
    async fn run(mut self, reads: bool) -> anyhow::Result<()> {
        let id = self.me.id.clone();
        let mut inboxes = Inboxes {
            inbox: self.subscribe(Address::Inbox(id.clone())).await?,
            beats: self.subscribe(Address::NodeBeats).await?,
            maps: self.subscribe(Address::Map).await?,
            links: self.subscribe(Address::Gateway(id)).await?,
            shared: match reads {
                true => Some(self.subscribe(Address::Shared).await?),
                false => None,
            },
        };
        let mut edge = self.find(&mut inboxes).await?;
        let mut effects = Vec::new();
        let follow = Input::Follow {
            worker: WorkerId(0),
            follow: FollowId(1),
            key: self.key.clone(),
            cursor: None,
        };
        edge.handle(Timestamp::now(), follow, &mut effects);
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (began, mut published) = (now_ns(), 0);
        loop {
            self.perform(&edge, &mut effects);
            let input = tokio::select! {
                _ = tick.tick() => {
                    self.publish(&mut edge, began, &mut published, &mut effects);
                    Some(Input::Tick)
                }
                Some(bytes) = inboxes.inbox.next() => decode(&bytes),
                Some(bytes) = inboxes.beats.next() => decode(&bytes),
                Some(bytes) = inboxes.maps.next() => decode(&bytes),
                Some(bytes) = inboxes.links.next() => {
                    add(&self.arrived.direct, &bytes);
                    decode(&bytes)
                }
                Some(bytes) = next(&mut inboxes.shared) => {
                    add(&self.arrived.shared, &bytes);
                    decode(&bytes)
                }
            };
            if let Some(input) = input {
                edge.handle(Timestamp::now(), input, &mut effects);
            }
        }
    }

    /// Publishes as many messages as are due.
    fn publish(&self, edge: &mut Edge, began: u64, published: &mut u64, out: &mut Vec<Effect>) {
        let Some((rate, size)) = self.publishes else {
            return;
        };
        let due = (now_ns() - began) / 1_000 * u64::from(rate) / 1_000_000;
        while *published < due {
            *published += 1;
            let order = OwnerRequest::unchecked(
                self.key.clone(),
                Action::Publish(Content::new(
                    "b",
                    Payload::Filler.data(now_ns(), size as usize),
                )),
                UnixTime::now(),
            );
            let ticket = Ticket(*published);
            edge.handle(Timestamp::now(), Input::Publish { ticket, order }, out);
        }
    }

    async fn find(&mut self, inboxes: &mut Inboxes) -> anyhow::Result<Edge> {
        let mut discovery = Discovery::new(self.me.clone(), Timestamp::now());
        let mut tick = tokio::time::interval(TICK);
        let mut effects = Vec::new();
        loop {
            let bytes = tokio::select! {
                _ = tick.tick() => None,
                Some(bytes) = inboxes.inbox.next() => Some(bytes),
                Some(bytes) = inboxes.beats.next() => Some(bytes),
            };
            let input = match bytes {
                None => discovery::Input::Tick,
                Some(bytes) => {
                    discovery::Input::Message(codec::decode(&bytes).context("a message of a node")?)
                }
            };
            discovery.handle(Timestamp::now(), input, &mut effects);
            self.uuid = discovery.cluster().unwrap_or(self.uuid);
            for effect in effects.drain(..) {
                match effect {
                    discovery::Effect::Request { node, me, request } => {
                        self.request(&me, 0, &node, vec![request]);
                    }
                    discovery::Effect::Found(found) => {
                        self.me = found.me.clone();
                        return Ok(Edge::new(found.me, &found.map, found.namespaces));
                    }
                    _ => {}
                }
            }
        }
    }

    fn perform(&self, edge: &Edge, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Request { node, request } => {
                    for batch in batches(vec![request], PayloadLimit::default()) {
                        self.request(edge.me(), edge.map_version(), &node, batch);
                    }
                }
                Effect::Beat(beat) => self.send(Address::GatewayBeats, &Message::GatewayBeat(beat)),
                Effect::Digests(owner, beat) => {
                    self.send(Address::Node(owner), &Message::GatewayBeat(beat))
                }
                Effect::PublishReply((_, Ok(_))) => {
                    self.arrived.acks.set(self.arrived.acks.get() + 1);
                }
                Effect::Step {
                    step: Step::Attached { .. },
                    ..
                } => self.arrived.ready.set(self.arrived.ready.get() + 1),
                Effect::Step {
                    step: Step::Deliver { .. },
                    ..
                } => self
                    .arrived
                    .deliveries
                    .set(self.arrived.deliveries.get() + 1),
                _ => {}
            }
        }
    }

    fn request(&self, me: &GatewayRef, map_version: u64, node: &NodeId, requests: Vec<Request>) {
        let message = Message::Requests(Requests {
            from: me.clone(),
            map_version,
            requests,
        });
        self.send(Address::Node(node.clone()), &message);
    }

    fn subject(&self, address: Address) -> Subject {
        Subject {
            cluster: self.cluster.clone(),
            address,
        }
    }

    fn send(&self, address: Address, message: &Message) {
        // The bus may lose any message, and the core repeats it.
        let _ = self.bus.publish(
            &self.subject(address),
            codec::encode(Format::LATEST, self.uuid, message),
        );
    }

    async fn subscribe(&self, address: Address) -> anyhow::Result<Subscription> {
        Ok(self.bus.subscribe(self.subject(address)).await?)
    }
}

async fn next(subscription: &mut Option<Subscription>) -> Option<bytes::Bytes> {
    match subscription {
        Some(subscription) => subscription.next().await,
        None => std::future::pending().await,
    }
}

/// Counts a message with publications, and its bytes.
fn add(to: &Cell<[u64; 2]>, bytes: &[u8]) {
    // Beats of links are shorter than any publication.
    const BEAT_MAX: usize = 100;
    if bytes.len() > BEAT_MAX {
        let [messages, sum] = to.get();
        to.set([messages + 1, sum + bytes.len() as u64]);
    }
}

fn decode(bytes: &[u8]) -> Option<Input> {
    codec::decode(bytes).ok().map(Input::Message)
}
