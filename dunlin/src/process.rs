//! The frame of every server process: it reads the tokens, starts logging, raises the
//! limit of open files, keeps new files private, handles signals, and stops in time.

use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::telemetry;
use dunlin_config::environment::{UnknownVariable, Variables};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::open_files;
use dunlin_config::tokens::{TokenFile, Tokens};
use dunlin_config::values::LogFormat;
use futures_util::FutureExt;
use runtime::conditions::of_gateways::{FEW_OPEN_FILES, NODES_REPLACED};
use runtime::conditions::of_processes::{MEMORY_LIMIT_LOWERED, MEMORY_NEAR_LIMIT, OUTPUT_STALLED};
use runtime::{conditions, outgoing};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Maximum time between a signal and the end of the process.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How often files, memory and the log are checked.
const REVIEW_EVERY: Duration = Duration::from_secs(5);

/// The variable in which a gateway tells its next run why it has started again.
const STARTED_AGAIN: &str = "STARTED_AGAIN_BY_DUNLIN";
/// For how long status reports that.
const REPLACEMENT_SHOWN_FOR: Duration = Duration::from_secs(3_600);

/// Runs a server until it stops. `threads` is the size of the main runtime; the server
/// can start more threads.
pub(crate) fn run<F>(
    config: &dunlin_config::Server,
    threads: usize,
    variables: &Variables,
    serve: impl FnOnce(Option<Arc<Tokens>>) -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    crate::output::set_json(config.operations.log == LogFormat::Json);
    let token_file = config
        .operations
        .admin_token_file
        .as_deref()
        .map(TokenFile::open);
    let token_file = token_file
        .transpose()
        .map_err(|problem| Exit::Config.because(problem))?;
    telemetry::init(
        config.operations.log,
        config
            .instance
            .as_ref()
            .map_or("info", |instance| instance.log_level),
    )
    .map_err(|error| Exit::Software.with(error))?;
    for UnknownVariable { name, meant } in variables.unknown() {
        match meant {
            Some(meant) => {
                tracing::warn!(%name, "ignoring an unknown environment variable; did you mean {meant}?");
            }
            None => tracing::warn!(%name, "ignoring an unknown environment variable"),
        }
    }
    for warning in dunlin_config::outgoing::install_trust(Some(config)) {
        tracing::warn!("{warning}");
    }
    if let Ok(cause) = std::env::var(STARTED_AGAIN) {
        conditions::raise_for(REPLACEMENT_SHOWN_FOR, NODES_REPLACED, "", cause);
    }
    open_files::raise_limit();
    crate::private_files::set_umask();
    // The scheduler for one thread is cheaper. It also runs tasks in the order of their wake-ups,
    // so requests that arrive together are sent on together.
    let runtime = match threads {
        1 => Builder::new_current_thread().enable_all().build(),
        _ => Builder::new_multi_thread()
            .worker_threads(threads)
            .enable_all()
            .build(),
    };
    let runtime = runtime.map_err(|error| Exit::Software.with(error))?;
    let hangups = {
        let _entered = runtime.enter();
        signal(SignalKind::hangup()).map_err(|error| Exit::Software.with(error))?
    };
    runtime.spawn(log_hangups(hangups));
    let process = ::gateway::Process {
        limit: config.sized_for,
        return_pages_at_once: crate::allocator::return_pages_at_once,
    };
    process.register();
    runtime.spawn(review(config.resources.memory_limit, config.sized_for));
    let only_token = config.admin_token.as_ref().map(Tokens::of_operator);
    let tokens = token_file.as_ref().map(TokenFile::tokens);
    let tokens = tokens.or(only_token.map(Arc::new));
    if let Some(file) = token_file {
        runtime.spawn(file.follow());
    }
    // `serve` reads large files, so tasks do not run on its thread.
    let result = std::thread::scope(|scope| {
        let (_serving, ended) = tokio::sync::oneshot::channel::<()>();
        std::thread::Builder::new()
            .name("tasks".into())
            .spawn_scoped(scope, || runtime.block_on(ended))
            .map_err(|error| Exit::Software.with(error))?;
        runtime.handle().block_on(serve(tokens))
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

/// Replaces this process by a new run of its command, so that it needs no supervisor. Returns if the
/// program cannot be started any more. The next run reports the cause.
pub(crate) fn start_again(cause: &str) {
    drop(crate::output::LastLines);
    let mut arguments = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next()) {
        let error = std::process::Command::new(program)
            .arg0(name)
            .args(arguments)
            .env(STARTED_AGAIN, cause)
            .exec();
        tracing::error!(%error, "could not start again");
    }
}

/// Keeps the conditions up to date that no event announces. The arguments are those of
/// [`dunlin_config::Server`].
async fn review(memory_limit: Option<usize>, sized_for: Option<usize>) {
    let review = move || {
        outgoing::review();
        let used = runtime::system::resident_bytes();
        let limit = dunlin_config::memory_limit(memory_limit);
        let pressure = limit.as_ref().and_then(|limit| limit.pressure(used?));
        conditions::set(MEMORY_NEAR_LIMIT, "", pressure);
        let shortfall = limit.and_then(|limit| limit.shortfall(sized_for?));
        conditions::set(MEMORY_LIMIT_LOWERED, "", shortfall);
        conditions::set(OUTPUT_STALLED, "", telemetry::output::problem());
    };
    while tokio::task::spawn_blocking(review).await.is_ok() {
        tokio::time::sleep(REVIEW_EVERY).await;
    }
}

/// SIGHUP comes from a closed terminal, from logrotate, or as a request to reload.
async fn log_hangups(mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        tracing::info!(
            "SIGHUP has no effect: apps, tokens and certificates are read again when their files change, and SIGTERM stops the server"
        );
    }
}

/// Runs a future, and reports its end before returning its result.
pub(crate) async fn report_end<T>(future: impl Future<Output = T>, ended: mpsc::Sender<()>) -> T {
    let result = future.await;
    // The channel is full if another component has ended before.
    let _ = ended.try_send(());
    result
}

/// SIGTERM and SIGINT. Registered at the start, so that an early signal is handled
/// later instead of killing the process.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// A signal that is not reported yet, and until when others count as its copies.
    received: Option<(SignalKind, Instant)>,
}

/// Signals within this time count as one. `timeout` and some supervisors send a signal to the
/// process, and again to its group.
const SAME_SIGNAL: Duration = Duration::from_millis(50);

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        Ok(Self {
            terminate: dunlin_tools::signals::handle(SignalKind::terminate())?,
            interrupt: dunlin_tools::signals::handle(SignalKind::interrupt())?,
            received: None,
        })
    }

    /// Waits for the next signal. No signal is lost if the call is cancelled.
    pub(crate) async fn next(&mut self) -> SignalKind {
        let (kind, until) = match self.received {
            Some(received) => received,
            None => (self.receive().await, Instant::now() + SAME_SIGNAL),
        };
        self.received = Some((kind, until));
        sleep_until(until).await;
        while self.receive().now_or_never().is_some() {}
        self.received = None;
        kind
    }

    async fn receive(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
        }
    }

    /// Waits for a signal or for the end of a component, which is a failure without a
    /// signal. Returns whether it was a signal.
    pub(crate) async fn or_first_end(&mut self, ended: &mut mpsc::Receiver<()>) -> bool {
        tokio::select! {
            _ = self.next() => true,
            _ = ended.recv() => false,
        }
    }

    /// Waits until the other components have stopped, at most [`SHUTDOWN_TIMEOUT`] or
    /// until a second signal.
    pub(crate) async fn end(
        self,
        by_signal: bool,
        rest: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        self.end_within(SHUTDOWN_TIMEOUT, by_signal, rest).await
    }

    /// Like [`Signals::end`], for a server that needs more time.
    pub(crate) async fn end_within(
        mut self,
        time_limit: Duration,
        by_signal: bool,
        rest: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        tokio::select! {
            ended = rest => ended,
            _ = self.next() => Ok(()),
            () = tokio::time::sleep(time_limit) => {
                tracing::warn!("some components did not stop in time; ending the process");
                if by_signal { Ok(()) } else { Err(Exit::Software.because("a component of the \
                    server failed")) }
            }
        }
    }
}

/// Warn if the limit of open files allows fewer clients.
const CLIENTS_WANTED: usize = 10_000;

/// Each client needs at least one file descriptor. A low limit is a condition only if the settings
/// ask for more, because a small server may never reach it.
pub(crate) fn warn_about_file_limit(config: &dunlin_config::Clients) {
    if let Some(limit) = open_files::raise_limit() {
        let clients = open_files::FileQuota::of(limit as usize).clients;
        let wanted = config.limits.connections_max as usize;
        if clients < wanted {
            let cause = format!(
                "the limit of open files is {limit}, enough for about {clients} of {wanted} clients"
            );
            conditions::raise(FEW_OPEN_FILES, "", cause);
        } else if wanted == 0 && clients < CLIENTS_WANTED {
            tracing::warn!(
                "the limit of open files is {limit}, enough for about {clients} clients; raise it with LimitNOFILE or ulimit -Hn"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_signal_that_is_sent_twice_at_once_counts_once() {
        let mut signals = Signals::listen().unwrap();
        let mut witness = signal(SignalKind::terminate()).unwrap();
        let mut send = async || {
            let (me, term) = (rustix::process::getpid(), rustix::process::Signal::TERM);
            rustix::process::kill_process(me, term).unwrap();
            witness.recv().await;
        };
        send().await;
        assert!(signals.next().now_or_never().is_none());
        send().await;
        assert_eq!(signals.next().await, SignalKind::terminate());
        assert!(signals.receive().now_or_never().is_none());
        send().await;
        assert_eq!(signals.next().await, SignalKind::terminate());
    }
}
