//! Measures this process once a second, sends its stats while a dashboard asks for them, and
//! carries out the orders of operators. Messages about apps share its subjects, and are passed on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_core::events::journal::Journal;
use admin_core::stats::deliveries::DeliveryMeter;
use admin_core::stats::meter::{
    Demand, Durations, GatewayMeter, GatewayTotals, NodeMeter, NodeTotals, Window,
};
use admin_core::status::cluster_view::leads;
use admin_core::wire::entry::Entry;
use admin_core::wire::messages::{
    AdminMessage, Clients, GatewayNotice, Report, Task, WatchMessage,
};
use admin_core::wire::stats::{APPS_MAX, BUSY_MAX, ClientProblems, MemoryStats, Process};
use apps_core::FromGateway;
use dunlin_apps::Mail;
use dunlin_apps::announcer::Announcer;
use node::core::budget::Kind;
use prometheus::Histogram;
use prometheus::core::Metric;
use proto::app::Apps;
use proto::condition::Condition;
use proto::format::Format;
use proto::id::{GatewayId, GatewayRef, Incarnation, NodeId};
use proto::inspection::{Answer, Question};
use proto::namespace::Namespaces;
use proto::outcome::Verdict;
use proto::rules::NamespaceRules;
use proto::subject::Address;
use proto::time::{Timestamp, UnixTime};
use runtime::conditions::{self, of_clients, of_nodes};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::namespaces::{self, NamespaceReview};
use super::notices::Notices;
use super::{Admin, journal};

const PERIOD: Duration = Duration::from_secs(1);
/// Maximum time for the list of the busiest channels. After that, the last list is sent again.
const BUSIEST_TIMEOUT: Duration = Duration::from_millis(200);

/// For how long a gateway counts as new.
const NEW: Duration = Duration::from_secs(10);
/// Requests count as failing for this long after the last failure, for the length of an outage.
const FAILING: Duration = Duration::from_secs(2);

/// The parts of a process that are measured.
#[derive(Default)]
pub struct Parts {
    pub node: Option<NodePart>,
    pub gateway: Option<GatewayPart>,
}

pub struct NodePart {
    pub name: NodeId,
    pub metrics: Arc<node::Metrics>,
    pub view: node::View,
    pub feed: Option<node::feed::Metrics>,
    pub namespaces: Namespaces,
}

pub struct GatewayPart {
    pub name: GatewayId,
    pub incarnation: Incarnation,
    pub admission: gateway::SharedAdmission,
    /// Turns true when the gateway is asked to stop.
    pub stops: watch::Receiver<bool>,
    /// How long it then accepts clients, and how fast it disconnects them afterwards.
    pub drain: (Duration, gateway::core::drain::Pace),
    pub metrics: Arc<gateway::Metrics>,
    pub inspector: gateway::Inspector,
    pub apps: watch::Receiver<Arc<Apps>>,
    pub follower: mpsc::Sender<Mail>,
    pub mastodon: Option<Arc<gateway::protocol::mastodon::Mastodon>>,
    /// Those of its own file.
    pub namespaces: Namespaces,
    pub namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
    /// The port on which it listens for clients.
    pub port: u16,
    pub has_tls: bool,
}

struct Reporter {
    admin: Admin,
    parts: Parts,
    process: Process,
    cpu_seconds: Window<f64>,
    node: NodeMeter,
    gateway: GatewayMeter,
    deliveries: DeliveryMeter,
    demand: Demand,
    notices: Notices,
    namespaces: NamespaceReview,
    /// When the process was ready for the first time.
    ready_at: Option<Timestamp>,
}

/// Runs until it is dropped. `address` is the admin address.
pub(super) async fn run(admin: Admin, parts: Parts, address: String) {
    let mut watches = admin.relay.subscribe(Address::Watch).await;
    let mut orders = admin.relay.subscribe(Address::Orders).await;
    let announcer = admin
        .tenants
        .clone()
        .map(|tenants| Announcer::start(tenants, admin.relay.clone()));
    let mut stops = parts.gateway.as_ref().map(|part| part.stops.clone());
    let mut reporter = Reporter {
        admin,
        parts,
        process: Process {
            version: env!("CARGO_PKG_VERSION").into(),
            format: Format::LATEST.into(),
            admin: address,
            ..Process::default()
        },
        cpu_seconds: Window::default(),
        node: NodeMeter::default(),
        gateway: GatewayMeter::default(),
        deliveries: DeliveryMeter::default(),
        demand: Demand::default(),
        notices: Notices::default(),
        namespaces: NamespaceReview::default(),
        ready_at: None,
    };
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                reporter.measure(Timestamp::now());
                reporter.namespaces.update(&reporter.admin, &reporter.parts);
                reporter.send_notice(Timestamp::now());
                reporter.report(Timestamp::now()).await;
            }
            // The gateway may have ended before the next tick.
            Some(_) = async { stops.as_mut()?.wait_for(|stops| *stops).await.ok().map(drop) } => {
                stops = None;
                reporter.send_notice(Timestamp::now());
            }
            message = watches.next() => match message {
                WatchMessage::Notice { notice } => reporter.notices.receive(&reporter.admin, notice),
                WatchMessage::Watch(watch) => {
                    let (now, is_first) = (Timestamp::now(), watch.first);
                    reporter.demand.add(now, watch);
                    if is_first {
                        reporter.report(now).await;
                    }
                }
                WatchMessage::Inquiry(_, request) => crate::admin_requests::receive_inquiry(&reporter.admin, request),
                WatchMessage::Load(announcement) => if let Some(part) = &reporter.parts.gateway {
                    part.admission.receive_load(&announcement.load);
                },
                WatchMessage::Apps(envelope) => match envelope.open() {
                    FromGateway::Connections(from, counts) => {
                        reporter.send_to_follower(Mail::Connections(from, counts));
                    }
                    message => if let Some(announcer) = &announcer {
                        announcer.receive(message);
                    },
                },
            },
            order = orders.next() => match order {
                AdminMessage::AdminRequest(request) => super::admin_requests::receive(&reporter.admin, request),
                AdminMessage::Apps(page) => reporter.send_to_follower(Mail::Page(page)),
                order => {
                    if matches!(order, AdminMessage::Recall { after, before, .. } if after != before) {
                        reporter.notices.sent.forget();
                    }
                    reporter.perform(order);
                }
            },
        }
    }
}

impl Reporter {
    fn measure(&mut self, now: Timestamp) {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        let (before, seconds) = self.cpu_seconds.add(now, cpu);
        self.process.cpu_percent = (100.0 * (cpu - before) / seconds).round() as u32;
        if let Some(NodePart {
            metrics,
            view,
            feed,
            ..
        }) = &self.parts.node
        {
            let published = match feed {
                // Events from Redis are not acknowledged.
                Some(_) => metrics
                    .shards
                    .publications()
                    .iter()
                    .map(|(_, count)| count)
                    .sum(),
                None => metrics.acks.alone.get() + metrics.acks.replicated.get(),
            };
            let totals = NodeTotals {
                published,
                standby: durations(&metrics.replication_lag),
                paused_seconds: metrics.paused.node.get() + metrics.paused.pair.get(),
                one_copy: view.snapshot.borrow().agreed.one_copy() as u32,
            };
            self.node.measure(now, &totals);
            self.node
                .measure_memory(now, memory_totals(metrics.memory.read()));
            if self.node.needs_fanouts(now) {
                let limit = self.admin.relay.bus.payload_limit();
                let (publications, deliveries) =
                    (metrics.shards.publications(), metrics.shards.deliveries());
                self.node
                    .measure_fanouts(now, &publications, &deliveries, limit);
            }
        }
        if let Some(part) = &self.parts.gateway {
            let reading = part.metrics.read();
            let totals = GatewayTotals {
                follows_crash: reports_crash(&conditions::current()),
                clients: reading.clients as u32,
                delivered: reading.delivered,
                delay: durations(&reading.delay),
                refused_full: reading.refused_full,
                troubles: ClientProblems {
                    slow_clients: reading.slow_clients as u32,
                    limited: reading.limited as u32,
                    late_resumes: reading.late_resumes as u32,
                    gaps_reset: reading.gaps.reset as u32,
                    gaps_expired: reading.gaps.expired as u32,
                    resumes_reset: reading.gaps.resumes_reset as u32,
                    resumes_expired: reading.gaps.resumes_expired as u32,
                    plain_slow: reading.plain_slow as u32,
                    plain_interrupted: reading.plain_interrupted as u32,
                },
            };
            self.gateway.measure(now, &totals);
            self.deliveries.measure(now, part.metrics.tallies.take());
            let stats = &mut self.gateway.stats;
            stats.drains = reading.drains;
            stats.clients_max = Some(u32::try_from(reading.clients_max).unwrap_or(u32::MAX));
            stats.waiting_bytes = reading.waiting_bytes;
            stats.gap_in = reading.gaps.latest;
            stats.timings = part.metrics.tracer.exchange(self.demand.channels(now));
            stats
                .timings
                .retain(|(_, timing)| timing.arrivals + timing.sweeps > 0);
            let mut outcomes = self.admin.admin_requests.outcomes();
            outcomes.add(now, part.metrics.outcomes.take(), |app| match app {
                None => reading.clients,
                // Other gateways may serve the app.
                Some(_) if self.admin.role == super::Role::Gateway => u64::MAX,
                Some(app) => part.admission.connections_of(app).into(),
            });
            for (kind, verdict) in [
                (of_clients::REQUESTS_FAIL, Verdict::Failed),
                (of_clients::REQUESTS_LIMITED, Verdict::Limited),
                (of_clients::REQUESTS_REFUSED, Verdict::Refused),
            ] {
                conditions::replace(kind, &outcomes.causes(verdict));
            }
            conditions::replace(of_clients::REQUESTS_ALL_REFUSED, &outcomes.all_refused(now));
        }
    }

    /// Tells the nodes what they record as events.
    fn send_notice(&mut self, now: Timestamp) {
        if self.ready_at.is_none() && (self.admin.ready)().is_ok() {
            self.ready_at = Some(now);
        }
        let gateway = self
            .parts
            .gateway
            .as_ref()
            .zip(self.ready_at)
            .map(|(part, ready_at)| {
                let (reading, stops) = (part.metrics.read(), *part.stops.borrow());
                let (delay, pace) = part.drain;
                // Clients can still arrive during the delay.
                let drain = delay + pace.takes(reading.clients.max(1) as usize);
                let problems = self.gateway.stats.last_hour.without_unknown_epochs();
                GatewayNotice {
                    gateway: GatewayRef {
                        id: part.name.clone(),
                        incarnation: part.incarnation,
                    },
                    rebirths: reading.rebirths,
                    is_new: now.since(ready_at) < NEW,
                    stops,
                    clients: Clients {
                        all: reading.clients as u32,
                        plain: reading.plain as u32,
                        losses: problems.losses(),
                        resets: problems.gaps_reset,
                        resume_gaps: self.gateway.stats.last_hour.resume_gaps(),
                        leave_within_s: stops.then_some(drain.as_secs() as u32),
                    },
                }
            });
        let is_failing = self
            .admin
            .admin_requests
            .outcomes()
            .since_failure(now)
            .is_some_and(|since| since < FAILING);
        let conditions = conditions::current();
        let has_crashed = &self.admin.admin_requests.sources.has_crashed;
        has_crashed.fetch_or(reports_crash(&conditions), Ordering::Relaxed);
        let lasting = conditions
            .iter()
            .filter(|condition| is_failing || condition.name != of_clients::REQUESTS_FAIL.name);
        self.notices.send_notice(&self.admin, lasting, gateway);
        if let Some(part) = &self.parts.node {
            self.notices
                .record(&self.admin, part.metrics.gateways.get());
        }
    }

    async fn report(&mut self, now: Timestamp) {
        if !self.demand.is_watched(now) {
            return;
        }
        let bytes = runtime::system::resident_bytes().unwrap_or(0);
        self.process.memory_mb = (bytes >> 20) as u32;
        self.process.pending = (self.admin.format() < Format::Three)
            .then(|| namespaces::pending(&self.parts, &self.namespaces));
        if let Some(part) = &self.parts.gateway {
            let mut stats = self.gateway.stats.clone();
            stats.lacks_postgres = part
                .mastodon
                .as_ref()
                .is_some_and(|mastodon| mastodon.lacks_database());
            stats.probes = Some(part.metrics.evidence(now));
            let limit = self.admin.relay.bus.payload_limit();
            stats.deliveries = Some(self.deliveries.stats().fit(limit));
            self.gateway.stats.timings.clear();
            stats.conditions = conditions::current();
            stats.not_ready = (self.admin.ready)().err();
            stats.is_full = !part.admission.has_room();
            let outcomes = self.admin.admin_requests.outcomes();
            stats.failed = outcomes.number(&[Verdict::Failed]);
            stats.refused = outcomes.number(&[Verdict::Limited, Verdict::Refused]);
            (stats.requests, stats.callers) = (outcomes.rows(), outcomes.callers(now));
            stats.process = self.process.clone();
            stats.apps = part
                .apps
                .borrow()
                .iter()
                .take(APPS_MAX)
                .map(|app| app.id.clone())
                .collect();
            self.admin
                .relay
                .send(Address::Stats, &Report::Gateway(part.name.clone(), stats));
        }
        if let Some(part) = &self.parts.node {
            self.node
                .measure_shards(now, &part.metrics.shards.publications());
            let stats = &mut self.node.stats;
            stats.lacks_redis = part.feed.as_ref().is_some_and(|feed| !feed.is_connected());
            (stats.jobs_failed, stats.webhooks_fail) = part.metrics.jobs.failures();
            stats.process = self.process.clone();
            stats.conditions = conditions::current();
            stats.events = events(&self.admin, part, Journal::recent_notices);
            stats.failures = events(&self.admin, part, Journal::recent_failures);
            let busiest = self.admin.inspector.ask(Question::Busiest {
                node: part.name.clone(),
            });
            if let Ok(Answer::Busiest(busiest)) = timeout(BUSIEST_TIMEOUT, busiest).await {
                stats.busy = busiest.channels.into_iter().take(BUSY_MAX).collect();
            }
            self.admin.relay.send(
                Address::Stats,
                &Report::Node(part.name.clone(), stats.clone()),
            );
        }
    }

    fn send_to_follower(&self, mail: Mail) {
        if let Some(part) = &self.parts.gateway {
            // The bus may lose it as well.
            let _ = part.follower.try_send(mail);
        }
    }

    fn perform(&self, order: AdminMessage) {
        let AdminMessage::Do { id, gateway, task } = order else {
            let me = self.parts.node.as_ref().map(|part| &part.name);
            return journal::receive(&self.admin, me, order);
        };
        let Some(part) = self
            .parts
            .gateway
            .as_ref()
            .filter(|part| part.name == gateway)
        else {
            return;
        };
        let (admin, inspector) = (self.admin.clone(), part.inspector.clone());
        // Publishing can take seconds, in which stats must go on.
        tokio::spawn(async move {
            let error = match (task, &admin.leave) {
                (Task::Drain, Some(leave)) => {
                    // The channel is full or closed if the gateway is already stopping.
                    let _ = leave.try_send(());
                    None
                }
                (Task::Drain, None) => Some("a single server cannot be drained".into()),
                (Task::Disconnect(user), _) => {
                    let failed = inspector.disconnect(user).await.err();
                    failed.map(|code| {
                        format!(
                            "connections of the user may still be open ({}); try again",
                            code.as_str()
                        )
                    })
                }
            };
            admin
                .relay
                .send(Address::Stats, &Report::Done { id, error });
        });
    }
}

/// The recent entries of one kind for gateways, if this node leads.
fn events(
    admin: &Admin,
    part: &NodePart,
    recent: fn(&Journal, UnixTime) -> Vec<Entry>,
) -> Vec<Entry> {
    let is_leader = (part.view.snapshot.borrow().members.iter())
        .any(|node| node.name == part.name && leads(node));
    match is_leader {
        true => recent(&admin.journal.borrow(), UnixTime::now()),
        false => Vec::new(),
    }
}

fn memory_totals(reading: node::MemoryReading) -> MemoryStats {
    let sum = reading.used.sum;
    let kinds = Kind::ALL.into_iter().filter(|kind| sum.get(*kind) > 0);
    let most_pinned = reading.used.most_pinned;
    MemoryStats {
        budget_bytes: reading.budget_bytes,
        used_bytes: kinds
            .map(|kind| (kind.as_str().to_owned(), sum.get(kind) as u64))
            .collect(),
        pinned_bytes: sum.pinned() as u64,
        evicted_bytes: reading.evicted_bytes,
        refusals: reading.refusals,
        most_evictable: reading.used.most_evictable,
        most_pinned: most_pinned.map(|(app, kind)| (app, kind.as_str().to_owned())),
    }
}

fn durations(histogram: &Histogram) -> Durations {
    let metric = histogram.metric();
    let histogram = metric.get_histogram();
    let buckets = histogram.get_bucket().iter();
    Durations {
        buckets: buckets
            .map(|bucket| (bucket.upper_bound(), bucket.cumulative_count()))
            .collect(),
        count: histogram.get_sample_count(),
        seconds: histogram.get_sample_sum(),
    }
}

fn reports_crash(conditions: &[Condition]) -> bool {
    conditions
        .iter()
        .any(|condition| condition.name == of_nodes::SERVER_CRASHED.name)
}
