//! The tasks of a worker: one that reads for each connection, and one that waits for room
//! for each full socket. They share the worker's core and never hold it across a wait.
//!
//! The core is behind a lock only for the [`Shortcut`]. The mesh never waits for that lock, and
//! holds it for at most one slice.

mod accepting;
mod access;
mod sockets;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use proto::app::Apps;
use proto::error::ErrorCode;
use proto::time::{Timestamp, UnixTime};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::recording::{AppTraffic, log_slow, record, update_waiting_bytes};
use super::socket::Socket;
use super::{Environment, RETRY};
use crate::budget::{self, Budget};
use crate::config::Config;
use crate::core::broadcast::Broadcast;
use crate::core::hub::{ChannelIndex, ConnectionIndex};
use crate::core::limits::Limiter;
use crate::core::shortcut::Shortcut;
use crate::core::work::{self, Ended, Lookups, TaskId};
use crate::core::worker::{self, Effect, Input, Lookup, Rewinder};
use crate::core::workers::{WORKERS_MAX, WorkerId};
use crate::history::Histories;
use crate::mesh;
use crate::metrics::Metrics;
use crate::protocol::{CloseReason, Frontends};
use crate::tokens::Tokens;
pub(crate) use access::Access;

/// Bytes that one read takes. All connections share one buffer.
const READ_BYTES: usize = 16 * 1_024;
/// Connections that are looked after before other tasks run.
const TICK_SLICE: usize = 1_024;
/// Subscribers that receive publications before other tasks run. This bounds how long a small
/// channel waits for a large one.
const ROUND_VISITS: usize = 32;
/// How often slow clients are logged at most.
const SLOW_LOG_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Worker {
    state: Mutex<State>,
    /// Runs the tasks, on the worker's thread.
    runtime: Handle,
    config: Arc<Config>,
    mesh: mesh::Handle,
    metrics: Arc<Metrics>,
    frontends: Frontends,
    histories: Histories,
    tokens: Tokens,
    budget: Budget,
    read_buffer: Mutex<Box<[u8]>>,
    /// Notified when the mesh had no room.
    mesh_is_full: Notify,
}

struct State {
    core: worker::Worker<Socket>,
    /// Reused for each call of the core.
    effects: Vec<Effect>,
    /// When the current deliveries began that take more than one slice.
    sweeps: HashMap<ChannelIndex, Instant>,
    reported_bytes: usize,
    memory: budget::Part,
    lookups: Lookups<AbortHandle>,
    traffic: AppTraffic,
    /// When a slow client was last logged.
    slow_logged_at: Option<Instant>,
}

impl Worker {
    pub(super) fn new(id: WorkerId, runtime: Handle, environment: Environment) -> Self {
        let Environment {
            config,
            mesh,
            metrics,
            frontends,
            histories,
            tokens,
            users,
            budget,
            namespace_rules,
        } = environment;
        let workers = config.workers.clamp(1, WORKERS_MAX);
        let of_core = worker::Config {
            gateway: config.gateway.clone(),
            activity_timeout: config.activity_timeout,
            limits: config.limits.connection,
            outbox_bytes_max: config.outbox.bytes_max,
            outbox_age_max: config.outbox.age_max,
            budget_bytes: config.outbox.total_bytes_max / workers,
            namespace_rules,
        };
        Self {
            state: Mutex::new(State {
                core: worker::Worker::new(id, of_core, Timestamp::now())
                    .among(workers)
                    .logged(crate::recorder::logging::shows_clients())
                    .with_places(config.limits.shares.places_of_worker(workers))
                    .with_user_counts(users),
                effects: Vec::new(),
                sweeps: HashMap::new(),
                reported_bytes: 0,
                memory: budget.part(0),
                lookups: Lookups::default(),
                traffic: AppTraffic::default(),
                slow_logged_at: None,
            }),
            runtime,
            config,
            mesh,
            metrics,
            frontends,
            histories,
            tokens,
            budget,
            read_buffer: Mutex::new(vec![0; READ_BYTES].into()),
            mesh_is_full: Notify::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.state().core.is_full()
    }

    pub(super) fn has_work(&self) -> bool {
        self.state().core.has_work()
    }

    pub(super) fn has_news(&self) -> bool {
        self.state().core.has_news()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Calls the core and performs its effects.
    fn call<R>(self: &Arc<Self>, act: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state();
        let result = act(&mut state);
        self.perform(&mut state);
        result
    }

    fn perform(self: &Arc<Self>, state: &mut State) {
        let mut refused = Vec::new();
        for effect in state.effects.drain(..) {
            match effect {
                Effect::Count(count) => {
                    for frontend in self.frontends.iter() {
                        frontend.count(&count);
                    }
                    record(&self.metrics, &mut state.traffic, count);
                }
                Effect::Report(report) => {
                    for frontend in self.frontends.iter() {
                        frontend.report(&report);
                    }
                }
                Effect::Observed(event) => self.metrics.recorder.observe(event),
                Effect::Lookup(lookup) => {
                    let Lookup { index, work, .. } = lookup;
                    (state.lookups).start(index, work, |id| self.look_up(id, lookup));
                }
                Effect::Abandon(client) => {
                    let Ended { reads, calls } = state.lookups.abandon(client);
                    let cancelled = calls.iter().filter(|it| !it.is_finished()).count();
                    if cancelled > 0 {
                        self.metrics.count_limited(Limiter::Work, cancelled as u64);
                    }
                    reads.iter().chain(&calls).for_each(AbortHandle::abort);
                }
                Effect::TooLarge(bytes) => self.budget.report_closing(bytes),
                Effect::Pause(client) => {
                    self.replace_reader(&mut state.core, client, sockets::watch_end)
                }
                Effect::Resume(client) => {
                    self.replace_reader(&mut state.core, client, sockets::read)
                }
                Effect::Rewind(rewinder) => {
                    let client = rewinder.index;
                    (state.lookups).start(client, work::Work::READ, |id| self.rewind(id, rewinder));
                }
                Effect::TooSlow(client, channels) => {
                    if state
                        .slow_logged_at
                        .is_none_or(|at| at.elapsed() >= SLOW_LOG_INTERVAL)
                    {
                        state.slow_logged_at = Some(Instant::now());
                        log_slow(
                            state
                                .core
                                .socket(client)
                                .and_then(|socket| socket.address()),
                            &channels,
                        );
                    }
                }
                Effect::AwaitRoom(client) => {
                    if let Some(socket) = state.core.socket(client) {
                        let stream = Arc::clone(&socket.stream);
                        let writer =
                            self.runtime
                                .spawn(sockets::write(Arc::clone(self), client, stream));
                        socket.writer = Some(writer.abort_handle());
                    }
                    count_socket(&mut state.core, client);
                }
                Effect::Publish(publisher, mut order) => {
                    order.accepted_at = UnixTime::now();
                    let app = order.key().app.clone();
                    if !self.mesh.publish_for(publisher.clone(), order) {
                        let outcome = ErrorCode::Overloaded.into();
                        self.metrics.conclude_publish(&app, &publisher, outcome);
                        refused.push(publisher);
                    }
                }
            }
        }
        for publisher in refused {
            let input = Input::NotPublished(publisher, ErrorCode::Overloaded);
            let effects = &mut state.effects;
            state.core.handle(Timestamp::now(), input, effects);
        }
        state.memory.set(state.core.memory());
    }

    /// Ends the task that waits for the input of a client, and starts another one.
    fn replace_reader<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        core: &mut worker::Worker<Socket>,
        client: ConnectionIndex,
        task: fn(Arc<Self>, ConnectionIndex, Arc<TcpStream>) -> F,
    ) {
        if let Some(socket) = core.socket(client) {
            let reader =
                self.runtime
                    .spawn(task(Arc::clone(self), client, Arc::clone(&socket.stream)));
            socket
                .reader
                .replace(reader.abort_handle())
                .inspect(AbortHandle::abort);
        }
    }

    /// Starts a task that returns the answer to the session.
    fn look_up(self: &Arc<Self>, id: TaskId, lookup: Lookup) -> AbortHandle {
        let mut frontends = self.frontends.iter();
        let of_protocol = || frontends.find_map(|frontend| frontend.look_up(&lookup.question));
        let begin = || {
            let answer = self.tokens.look_up(&lookup.question).or_else(of_protocol);
            answer.expect("a protocol answers the questions of its sessions")
        };
        let answer = catch_unwind(AssertUnwindSafe(begin)).ok();
        let budget = self.budget.clone();
        self.answer(id, async move {
            let Some(answer) = answer else {
                return Input::LookupPanicked(lookup);
            };
            match AssertUnwindSafe(answer).catch_unwind().await {
                Ok(answer) => {
                    // It lets held commands go on. The answer to a read is large, and counts in an outbox.
                    if lookup.work.kind != work::Kind::Read {
                        budget.room().await;
                    }
                    Input::Answer(lookup, answer)
                }
                Err(_) => Input::LookupPanicked(lookup),
            }
        })
    }

    /// Starts a task that returns a page to the subscription.
    fn rewind(self: &Arc<Self>, id: TaskId, rewinder: Rewinder) -> AbortHandle {
        let (histories, budget) = (self.histories.clone(), self.budget.clone());
        self.answer(id, async move {
            budget.room().await;
            let page = histories.rewind(rewinder.read.clone()).await;
            Input::Rewound(rewinder, page)
        })
    }

    /// Gives the core an input when it is ready.
    fn answer(
        self: &Arc<Self>,
        id: TaskId,
        input: impl Future<Output = Input> + Send + 'static,
    ) -> AbortHandle {
        let worker = Arc::clone(self);
        let task = self.runtime.spawn(async move {
            let input = input.await;
            worker.state().lookups.answered(id);
            worker.take(std::iter::once(input));
            worker.send_to_mesh();
            worker.flush();
        });
        task.abort_handle()
    }

    /// The apps of the gateway.
    pub(super) fn apps(&self) -> watch::Receiver<Arc<Apps>> {
        self.config.apps.clone()
    }

    /// The apps have changed.
    pub(super) fn replace_apps(self: &Arc<Self>) {
        let apps = Arc::clone(&self.config.apps.borrow());
        self.call(|state| {
            let effects = &mut state.effects;
            state.core.replace_apps(Timestamp::now(), &apps, effects);
        });
        self.flush();
    }

    /// Takes inputs from the edge.
    pub(super) fn take(self: &Arc<Self>, inputs: impl Iterator<Item = Input>) {
        self.call(|state| {
            let now = Timestamp::now();
            for input in inputs {
                state.core.handle(now, input, &mut state.effects);
            }
        });
    }

    /// Delivers some of the waiting publications. Returns whether there were any.
    pub(super) fn fan_out(self: &Arc<Self>) -> bool {
        let visits = self.call(|state| self.sweep(state, ROUND_VISITS));
        self.flush();
        if visits >= ROUND_VISITS {
            self.metrics.delivery.fanout_yields.inc();
            // A thread that waits for this core may have a small channel. The kernel would let it
            // run only after its own time slice, which can be 4 ms.
            std::thread::yield_now();
        }
        visits > 0
    }

    /// Delivers a broadcast on the calling thread, unless the worker or the shortcut is busy.
    pub(super) fn deliver_if_idle(
        self: &Arc<Self>,
        broadcast: &Arc<Broadcast>,
        shortcut: &mut Shortcut,
    ) -> bool {
        let Ok(mut state) = self.state.try_lock() else {
            return false;
        };
        let state = &mut *state;
        if state.core.has_work() || !shortcut.takes(state.core.audience(&broadcast.key)) {
            return false;
        }
        let input = Input::Broadcast(Arc::clone(broadcast));
        state
            .core
            .handle(Timestamp::now(), input, &mut state.effects);
        // The worker sleeps, so nothing may be left for it.
        self.sweep(state, usize::MAX);
        state.core.flush(&mut state.effects);
        self.perform(state);
        self.send_news(state);
        self.metrics.delivery.fanout_shortcuts.inc();
        true
    }

    /// Delivers slices until it has visited about this many subscribers. Returns how many it has.
    fn sweep(&self, state: &mut State, most: usize) -> usize {
        let mut visits = 0;
        while visits < most
            && let Some(slice) = state.core.next_slice()
        {
            let began = Instant::now();
            let deliveries = state.core.deliver(&slice, &mut state.effects);
            let busy = began.elapsed();
            let now = UnixTime::now();
            self.metrics.delivery.fanout_batches.inc();
            if slice.last {
                let began = state.sweeps.remove(&slice.channel).unwrap_or(began);
                let lasted = began.elapsed();
                self.metrics
                    .delivery
                    .fanout_duration
                    .observe(lasted.as_secs_f64());
                self.metrics.tracer.swept(&slice, lasted, now);
            } else {
                state.sweeps.entry(slice.channel).or_insert(began);
            }
            visits += slice.slots.len().max(1);
            let effects = &mut state.effects;
            state.core.finish(&slice, deliveries, busy, now, effects);
        }
        visits
    }

    fn flush(self: &Arc<Self>) {
        self.call(
            |State {
                 core,
                 effects,
                 memory,
                 ..
             }| {
                core.flush(effects);
                memory.set(core.memory());
                core.limit_growth(self.budget.pressure(), effects);
            },
        );
    }

    /// Sends the edge what it does not know yet, as far as it has room.
    pub(super) fn send_to_mesh(&self) {
        self.send_news(&mut self.state());
    }

    fn send_news(&self, State { core, memory, .. }: &mut State) {
        if core.has_news() {
            if !self.mesh.send_all(|| core.next_for_edge()) {
                self.mesh_is_full.notify_one();
            }
            memory.set(core.memory());
        }
    }

    /// Returns some time after the mesh had no room.
    pub(super) async fn mesh_was_full(&self) {
        self.mesh_is_full.notified().await;
        // The notification can come from the last attempt of this task itself.
        tokio::time::sleep(RETRY).await;
    }

    /// Looks after the connections.
    pub(super) async fn tick(self: &Arc<Self>) {
        self.update_traces();
        while self.call(|state| {
            let effects = &mut state.effects;
            state.core.tick(Timestamp::now(), TICK_SLICE, effects)
        }) {
            self.flush();
            tokio::task::yield_now().await;
        }
        self.flush();
        let state = &mut *self.state();
        update_waiting_bytes(
            &self.metrics,
            &mut state.reported_bytes,
            state.core.waiting_bytes(),
        );
        if let Some(tally) = state.core.take_tally() {
            self.metrics.tallies.add(tally);
        }
    }

    /// Begins to disconnect all clients.
    pub(super) fn begin_to_leave(&self) {
        let workers = self.config.workers.clamp(1, WORKERS_MAX);
        let core = &mut self.state().core;
        core.begin_to_leave(Timestamp::now(), self.config.leaving, workers);
    }

    /// Disconnects the clients that are due. Returns whether none is left.
    pub(super) fn leave_on(self: &Arc<Self>) -> bool {
        let ended = self.call(|state| {
            let effects = &mut state.effects;
            state.core.leave_on(Timestamp::now(), effects)
        });
        self.flush();
        ended
    }

    /// Disconnects all clients if the gateway has announced a restart with this code.
    pub(super) fn restart(self: &Arc<Self>, code: Option<CloseReason>) {
        if let Some(code) = code {
            self.leave_now(code);
        }
    }

    /// Disconnects all clients that are left.
    pub(super) fn leave_now(self: &Arc<Self>, code: CloseReason) {
        self.call(|state| {
            let effects = &mut state.effects;
            state.core.leave_now(Timestamp::now(), code, effects);
        });
        self.flush();
    }

    /// Waits until no connection is left.
    pub(super) async fn all_gone(&self) {
        while self.state().core.connections() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Tells the core what the socket of a client holds now.
fn count_socket(core: &mut worker::Worker<Socket>, client: ConnectionIndex) {
    if let Some(bytes) = core.socket(client).map(|socket| socket.bytes()) {
        core.set_socket_bytes(client, bytes as u32);
    }
}

/// A panic poisons the lock, but closes only one connection.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
