//! Shell: starts the tasks of a gateway, and stops them in order.
//!
//! ```text
//!   bind ─▶ find the shard map ─▶ await the apps ─▶ serve ─▶ drain ─▶ stop workers ─▶ stop the mesh
//! ```

use std::sync::Arc;

use proto::format::Format;
use proto::rules::NamespaceRules;
use runtime::BusHandle;
use runtime::conditions::{self, of_gateways::WAITING_FOR_APPS};
use runtime::outgoing::http::Client;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tracing::Instrument;

use crate::backends::Backends;
use crate::core::admission::users::UserCounts;
use crate::core::work::Resource;
use crate::history::Histories;
use crate::protocol::Frontends;
use crate::server::HttpConnections;
use crate::tokens::Tokens;
use crate::work::SharedLedger;
use crate::{
    Config, Error, Gateway, Inspector, Metrics, Mode, context, core, mesh, restart, server, tls,
    worker,
};

/// Starts a gateway: binds its address and subscribes on the bus. The gateway then searches
/// for a node in the background, and serves as soon as it has the shard map.
///
/// When `shutdown` turns true, the gateway is no longer ready, but goes on for
/// [`Config::drain_delay`]. Then it accepts no new clients, and disconnects the others at
/// the pace of [`Config::leaving`].
///
/// # Errors
/// [`Error::Listen`] and [`Error::Subscribe`].
pub async fn start(
    config: Config,
    bus: BusHandle,
    metrics: Arc<Metrics>,
    shutdown: watch::Receiver<bool>,
) -> Result<Gateway, Error> {
    let frontends = Frontends::of(&config);
    // First, so that a wrong address is reported before anything that waits.
    let bound = match frontends.iter().find_map(|frontend| frontend.socket()) {
        Some(path) => server::BoundSocket::unix(path)?,
        None => server::BoundSocket::tcp(config.listen)?,
    };
    let for_backends = config
        .api_listen
        .map(server::BoundSocket::tcp)
        .transpose()?;
    let address = bound.address().unwrap_or(config.listen);
    let load = |source| tls::Tls::load(source, config.http2, address);
    let tls = config.tls.clone().map(load).transpose()?;
    if config.mode == Mode::Server {
        bound.queue_connections()?;
        for_backends
            .iter()
            .try_for_each(server::BoundSocket::queue_connections)?;
    }
    metrics.connections.set_capacity(&config.limits.admission);
    let seeker = mesh::Seeker::subscribe(config, bus, Arc::clone(&metrics)).await?;
    let (admission, format, namespace_rules) = (
        seeker.admission.clone(),
        seeker.format(),
        seeker.namespace_rules(),
    );
    let own_cluster = seeker.own_cluster();
    let (ready, is_ready) = watch::channel(false);
    let inspector = Inspector {
        mesh: seeker.handle(),
        revocations: seeker.revocations(),
    };
    let hurry = Arc::new(Notify::new());
    let needs_apps = frontends.iter().any(|frontend| frontend.needs_apps());
    let startup = Startup {
        bound,
        for_backends,
        tls,
        frontends,
        metrics,
        format: format.clone(),
        namespace_rules: namespace_rules.clone(),
        shutdown: shutdown.clone(),
        hurry: Arc::clone(&hurry),
    };
    let task = tokio::spawn(async move {
        let served = match seeker.find(shutdown.clone()).await {
            Some(mesh) if !needs_apps || await_apps(&mesh.config(), shutdown).await => {
                serve(mesh, startup, &ready).await
            }
            _ => Ok(()),
        };
        ready.send_replace(false);
        served
    });
    Ok(Gateway {
        address,
        ready: is_ready,
        inspector,
        hurry,
        admission,
        format,
        own_cluster,
        namespace_rules,
        task,
    })
}

/// Waits until the apps of all sources are known, because a client with an unknown key never
/// reconnects. A gateway that has apps does not wait long, so that it serves these while a source is
/// away. Then waits while the cluster stores their webhooks, because no endpoint would receive the
/// events until then. `false`: the shutdown has begun.
async fn await_apps(config: &Config, mut shutdown: watch::Receiver<bool>) -> bool {
    const APPS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
    let mut apps = config.apps.clone();
    let known = async {
        let cause = "it has no app, and the stored apps or the table of apps have not arrived";
        conditions::raise(WAITING_FOR_APPS, "", cause);
        let _ = tokio::time::timeout(APPS_TIMEOUT, apps.wait_for(|apps| !apps.is_partial)).await;
        let _ = apps
            .wait_for(|apps| !apps.is_partial || apps.iter().next().is_some())
            .await;
        let mut undeclared = apps.borrow().undeclared;
        // The last batch takes as long as the others, because each change costs time for all apps.
        let time_limit = APPS_TIMEOUT + std::time::Duration::from_millis(5 * undeclared as u64);
        while undeclared > 0 {
            let cause = format!("the cluster has not stored the webhooks of {undeclared} apps yet");
            conditions::raise(WAITING_FOR_APPS, "", cause);
            let progress = async {
                apps.wait_for(|apps| apps.undeclared < undeclared)
                    .await
                    .is_ok()
            };
            if tokio::time::timeout(time_limit, progress).await != Ok(true) {
                tracing::warn!(
                    apps = undeclared,
                    "serving apps whose webhooks the cluster has not stored yet, so their endpoints miss events; see the log of the leader"
                );
                break;
            }
            undeclared = apps.borrow().undeclared;
        }
    };
    let may_serve = tokio::select! {
        () = known => true,
        _ = shutdown.wait_for(|stop| *stop) => false,
    };
    conditions::clear(WAITING_FOR_APPS, "");
    may_serve
}

/// How long after its window a draining gateway waits for members to return. The process has five seconds.
const LAST_GRACE: std::time::Duration = std::time::Duration::from_secs(3);

/// What a gateway has prepared before it has a shard map.
struct Startup {
    bound: server::BoundSocket,
    for_backends: Option<server::BoundSocket>,
    tls: Option<tls::Tls>,
    frontends: Frontends,
    metrics: Arc<Metrics>,
    format: watch::Receiver<Format>,
    namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
    shutdown: watch::Receiver<bool>,
    /// Ends the drain delay early.
    hurry: Arc<Notify>,
}

/// Serves until shutdown, or until the first failure.
async fn serve(
    mesh: mesh::Mesh,
    startup: Startup,
    ready: &watch::Sender<bool>,
) -> Result<(), Error> {
    let Startup {
        bound,
        for_backends,
        tls,
        frontends,
        metrics,
        format,
        namespace_rules,
        shutdown,
        hurry,
    } = startup;
    let listener = bound.listen()?;
    let for_backends = for_backends.map(server::BoundSocket::listen).transpose()?;
    let config = mesh.config();
    let mut begun = shutdown.clone();
    // Load balancers need time to notice that the gateway is no longer ready.
    let (stop, stopping) = watch::channel(false);
    let draining = metrics.connections.draining.clone();
    let mut tasks = JoinSet::new();
    let mut workers = Vec::new();
    let mut probes = Vec::new();
    let budget = mesh.budget();
    let answers = SharedLedger::new(
        Resource::Answers,
        config.outbox.total_bytes_max / core::work::OUTBOX_SHARE,
        &budget,
    );
    let rounds = crate::rounds::Rounds::new();
    let (histories, tokens) = (
        Histories::new(
            mesh.handle(),
            namespace_rules.clone(),
            metrics.history_reads.clone(),
            answers.clone(),
            rounds.clone(),
        ),
        Tokens::new(mesh.revocations(), Arc::clone(&metrics)),
    );
    let users = UserCounts::new(config.limits.connections_per_user_max);
    let environment = worker::Environment {
        config: Arc::clone(&config),
        mesh: mesh.handle(),
        metrics: Arc::clone(&metrics),
        frontends: frontends.clone(),
        histories: histories.clone(),
        tokens: tokens.clone(),
        users: users.clone(),
        budget: budget.clone(),
        namespace_rules: Arc::clone(&namespace_rules.borrow()),
    };
    for number in 0..config.workers.clamp(1, core::workers::WORKERS_MAX) {
        let (handle, ended) = worker::spawn(
            core::workers::WorkerId(number as u8),
            environment.clone(),
            stopping.clone(),
        )
        .map_err(Error::Thread)?;
        let lag = metrics.delivery.worker_lag.clone();
        let probe = runtime::lag::watch(handle.runtime(), move |waited| {
            lag.observe(waited.as_secs_f64());
        });
        probes.push(probe.map_err(Error::Thread)?);
        workers.push(handle);
        tasks.spawn(async move {
            // A worker that panics drops the sender.
            ended.await.map_err(|_| Error::WorkerPanicked)
        });
    }
    metrics.recorder.start(
        workers.iter().map(worker::Handle::access).collect(),
        config.playground.is_some(),
    );
    let (to_mesh, to_workers) = (mesh.handle(), workers.clone());
    let mut delay = std::pin::pin!(async {
        let _ = begun.wait_for(|stop| *stop).await;
        tokio::select! {
            () = tokio::time::sleep(config.drain_delay) => {}
            () = hurry.notified() => {}
        }
        let is_alone = restart::announce(&config, &to_mesh, &to_workers).await;
        // Members must not leave while their clients connect to another gateway.
        let timeout = (config.leaving.window + LAST_GRACE) * u32::from(!is_alone);
        tokio::time::Instant::now() + timeout
    });
    let context = context::Context {
        started: std::time::Instant::now(),
        config: Arc::clone(&config),
        mesh: mesh.handle(),
        admission: mesh.admission(),
        users,
        histories,
        members: crate::members::Members::new(mesh.handle(), answers.clone(), rounds),
        tokens: tokens.clone(),
        format,
        namespace_rules,
        bodies: SharedLedger::new(
            Resource::Bodies,
            config.limits.shares.in_flight_bytes,
            &budget,
        ),
        answers,
        backends: Arc::new(Backends::new(config.proxies.clone())),
        metrics: Arc::clone(&metrics),
        draining: shutdown.clone(),
    };
    // Dropping the set ends the task.
    let mut background = JoinSet::new();
    let client = Client::new(config.proxies.clone());
    background.spawn(tokens.keep_fresh(client, config.apps.clone(), Arc::clone(&metrics)));
    let of_workers = workers.iter().map(worker::Handle::access).collect();
    let (of_clients, of_backends) = (HttpConnections::default(), HttpConnections::default());
    let servers = vec![of_clients.clone(), of_backends.clone()];
    background.spawn(
        budget
            .clone()
            .enforce(of_workers, servers, mesh.admission()),
    );
    background.spawn(budget.clone().watch_process());
    let routes = Arc::new(server::Routes::new(frontends.clone(), context));
    let mailboxes: Vec<_> = workers.iter().map(worker::Handle::mailbox).collect();
    for frontend in frontends.iter() {
        frontend.start(&mailboxes);
    }
    // The mesh signals last, so that pending requests get their answers.
    let (stop_mesh, mesh_shutdown) = tokio::sync::oneshot::channel();
    // The node of a single server stops while its gateway drains, which is no outage.
    let mesh = mesh.serving(frontends).probing_until(shutdown.clone());
    let span = tracing::debug_span!("mesh", gateway = %mesh.config().gateway.id);
    let mesh = mesh.run(mailboxes, async { mesh_shutdown.await.ok() });
    let mut mesh = tokio::spawn(mesh.instrument(span));
    if let Some(tls) = tls.clone() {
        let fresh = tls.keep_fresh(Arc::clone(&metrics), stopping.clone());
        tasks.spawn(async move {
            fresh.await;
            Ok(())
        });
    }
    let serving = server::Parts {
        routes,
        workers,
        budget,
        connections: of_clients,
        tls,
        config: Arc::clone(&config),
        metrics,
        draining: shutdown.clone(),
    };
    if let Some(listener) = for_backends {
        let serving = server::Parts {
            routes: Arc::new(serving.routes.for_backends()),
            tls: None,
            connections: of_backends,
            ..serving.clone()
        };
        tasks.spawn(server::run(listener, serving, stopping.clone()));
    }
    tasks.spawn(server::run(listener, serving, stopping));
    tracing::info!(gateway = %config.gateway.id, incarnation = config.gateway.incarnation.0, "gateway serves");
    ready.send_replace(true);
    let (mut shutdown, mut deadline) = (shutdown, tokio::time::Instant::now());
    loop {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop), if *ready.borrow() => {
                ready.send_replace(false);
                draining.set(1);
            }
            end = &mut delay, if !*stop.borrow() => {
                deadline = end;
                stop.send_replace(true);
            }
            ended = &mut mesh => return ended.map_err(Error::Panicked)?,
            ended = tasks.join_next() => match ended {
                Some(ended) => ended.map_err(Error::Panicked)??,
                None => break,
            },
        }
    }
    let _ = stop_mesh.send(deadline);
    mesh.await.map_err(Error::Panicked)?
}
