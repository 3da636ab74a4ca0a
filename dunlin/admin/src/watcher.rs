//! Collects the stats of all processes while an operator is looking. One task does this for
//! all viewers, and ends a few seconds after the last one has left.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use admin_core::events::journal::Journal;
use admin_core::stats::cache::StatsCache;
use admin_core::status::cluster_view::{ClusterView, Members};
use admin_core::status::overview::Overview;
use admin_core::status::patch;
use admin_core::wire::messages::Watch;
use bytes::Bytes;
use proto::inspection::{Answer, Question};
use proto::subject::Address;
use proto::time::{Timestamp, UnixTime};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::{Admin, Role};

/// Time between two states.
const PERIOD: Duration = Duration::from_secs(1);
/// Minimum time between two states. An event does not wait for the end of the period.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum time for an answer about the cluster, and for the first stats.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);
/// How often to check whether the first stats are complete.
const POLL: Duration = Duration::from_millis(20);
/// For how long the task goes on after a request.
const LINGER: Duration = Duration::from_secs(3);
/// Most streams at the same time.
pub(super) const VIEWERS_MAX: usize = 16;

/// What the viewers of one process share.
#[derive(Debug, Default)]
pub struct Watcher {
    stats_cache: Mutex<StatsCache>,
    frames: watch::Sender<Option<Arc<Frame>>>,
    /// Whether the first stats have had time to arrive.
    is_warm: watch::Sender<bool>,
    /// The time of the last request, while the task runs.
    wanted_at: Mutex<Option<Timestamp>>,
}

/// One state of the cluster, encoded once for all streams.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) number: u64,
    /// The event for a stream that has the previous frame.
    pub(super) change: Bytes,
    state: Value,
    whole: OnceLock<Bytes>,
}

impl Frame {
    /// The event for all other streams.
    pub(super) fn whole(&self) -> Bytes {
        self.whole
            .get_or_init(|| event("whole", &self.state))
            .clone()
    }
}

fn event(kind: &str, data: &Value) -> Bytes {
    // One line, because JSON has no line ends in its strings.
    format!("event: {kind}\ndata: {data}\n\n").into()
}

impl Watcher {
    pub(super) fn stats_cache(&self) -> MutexGuard<'_, StatsCache> {
        self.stats_cache
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn wanted_at(&self) -> MutexGuard<'_, Option<Timestamp>> {
        self.wanted_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the task has to end. If so, the next request starts another one.
    fn should_end(&self) -> bool {
        let mut wanted_at = self.wanted_at();
        let is_wanted = wanted_at.is_some_and(|at| Timestamp::now().since(at) < LINGER);
        if is_wanted || self.frames.receiver_count() > 0 {
            return false;
        }
        *wanted_at = None;
        *self.stats_cache() = StatsCache::default();
        self.frames.send_replace(None);
        self.is_warm.send_replace(false);
        true
    }
}

impl Admin {
    /// The frames from now on. `None`: there are too many viewers.
    pub(super) fn frames(&self) -> Option<watch::Receiver<Option<Arc<Frame>>>> {
        let frames = self.watcher.frames.subscribe();
        self.want_stats();
        (self.watcher.frames.receiver_count() <= VIEWERS_MAX).then_some(frames)
    }

    /// Computes something from the present state of the cluster.
    pub(super) async fn with_view<T>(&self, compute: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        self.want_stats();
        let mut is_warm = self.watcher.is_warm.subscribe();
        let _ = timeout(LINGER, is_warm.wait_for(|is_warm| *is_warm)).await;
        NodeAnswers::ask(self).await.compute(self, compute)
    }

    pub(super) fn want_stats(&self) {
        if self.watcher.wanted_at().replace(Timestamp::now()).is_none() {
            tokio::spawn(run(self.clone()));
        }
    }
}

async fn run(admin: Admin) {
    tokio::select! {
        () = collect(&admin) => {}
        () = show(&admin) => {}
    }
}

/// Asks for stats and puts them into the cache, as long as they are wanted.
async fn collect(admin: &Admin) {
    let mut reports = admin.relay.subscribe(Address::Stats).await;
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut first = true;
    loop {
        tokio::select! {
            report = reports.next() => admin.watcher.stats_cache().receive(Timestamp::now(), report),
            _ = ticks.tick() => {
                if admin.watcher.should_end() {
                    return;
                }
                let channels = admin.watcher.stats_cache().tick(Timestamp::now());
                admin.relay.send(Address::Watch, &Watch { first, channels });
                first = false;
            }
        }
    }
}

/// Makes the frames.
async fn show(admin: &Admin) {
    let known = NodeAnswers::ask(admin).await;
    let all_are_heard = async {
        while known.compute(admin, |seen| seen.has_bus && !seen.has_all_stats()) {
            sleep(POLL).await;
        }
    };
    let _ = timeout(ANSWER_TIMEOUT, all_are_heard).await;
    admin.watcher.is_warm.send_replace(true);
    let mut journal = admin.journal.subscribe();
    for number in 0.. {
        let state = json!(NodeAnswers::ask(admin).await.compute(admin, Overview::of));
        admin.watcher.frames.send_modify(|frame| {
            let before = frame.as_ref().map_or(&Value::Null, |frame| &frame.state);
            let change = event("change", &patch::between(before, &state));
            *frame = Some(Arc::new(Frame {
                number,
                change,
                state,
                whole: OnceLock::new(),
            }));
        });
        sleep(PAUSE).await;
        let _ = timeout(PERIOD - PAUSE, journal.changed()).await;
    }
}

/// What a node has answered. At a node, these questions do not leave the process.
struct NodeAnswers {
    members: Result<Members, String>,
    journal: Journal,
}

impl NodeAnswers {
    async fn ask(admin: &Admin) -> Self {
        let ask = async |question| {
            let answer = timeout(ANSWER_TIMEOUT, admin.inspector.ask(question)).await;
            answer.unwrap_or_else(|_| Answer::Unavailable("the request timed out".into()))
        };
        // A gateway records only actions.
        let events = async {
            match admin.role {
                Role::Gateway => ask(Question::Events).await,
                Role::Node | Role::Dev | Role::Server => Answer::Events(Vec::new()),
            }
        };
        let answers = tokio::join!(
            ask(Question::Nodes),
            ask(Question::Gateways),
            ask(Question::Shards),
            ask(Question::Standbys),
            events
        );
        let mut journal = admin.journal.borrow().clone();
        if admin.role == Role::Gateway {
            let stats_cache = admin.watcher.stats_cache();
            let mut lists = stats_cache
                .nodes
                .values()
                .filter_map(|heard| Some(&heard.fresh()?.events));
            for entry in lists
                .find(|events| !events.is_empty())
                .into_iter()
                .flatten()
            {
                journal.add(entry.clone());
            }
        }
        let members = match <[Answer; 5]>::from(answers) {
            [
                Answer::Nodes(nodes),
                Answer::Gateways(gateways),
                Answer::Shards(map),
                Answer::Standbys(standbys),
                Answer::Events(events),
            ] => {
                events
                    .iter()
                    .rev()
                    .for_each(|event| journal.add_event(event));
                let placed = admin.nodes.iter().flat_map(|nodes| nodes.shards());
                let pins = placed
                    .filter_map(|placed| Some((placed.shard, placed.pinned?)))
                    .collect();
                Ok(Members {
                    nodes,
                    gateways,
                    map,
                    standbys,
                    pins,
                    format: admin.format(),
                })
            }
            answers => {
                let why = answers.into_iter().find_map(|answer| match answer {
                    Answer::Unavailable(why) => Some(why),
                    _ => None,
                });
                Err(why.unwrap_or_else(|| "the answer was not understood".into()))
            }
        };
        if admin.role == Role::Gateway {
            let stats_cache = admin.watcher.stats_cache();
            for stats in stats_cache.nodes.values().filter_map(|heard| heard.fresh()) {
                journal.merge(&stats.failures);
            }
        }
        Self { members, journal }
    }

    fn compute<T>(&self, admin: &Admin, compute: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        compute(&ClusterView {
            now: UnixTime::now(),
            by: admin.name(),
            has_bus: admin.relay.is_connected(),
            members: self.members.as_ref().map_err(String::as_str),
            journal: self.journal.entries(),
            conditions: &runtime::conditions::current(),
            stats_cache: &admin.watcher.stats_cache(),
        })
    }
}
