//! `dunlin gateway`: serves clients and reaches the nodes over the bus. It needs only
//! the bus to start, and stores nothing on disk.

use std::cell::Cell;
use std::sync::Arc;

use dunlin_admin::reporter::Parts;
use dunlin_admin::{Readiness, Role};
use dunlin_apps::relay::Relay;
use dunlin_config::Gateway;
use dunlin_config::environment::Variables;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;
use dunlin_config::tokens::Tokens;
use gateway::core::edge::ClusterChange;
use proto::id::{GatewayRef, Incarnation};
use proto::time::UnixTime;
use runtime::BusHandle;
use tokio::signal::unix::SignalKind;
use tokio::sync::{mpsc, watch};

use crate::process::{self, Signals, report_end};
use crate::roles::Host;
use crate::roles::gateway::{Options, failed, place, start};
use admin_core::wire::api::process::Status;

pub(crate) fn run(flags: &Flags<Gateway>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    let threads = dunlin_config::threads_beside_workers(config.clients.workers);
    let starts_again = Cell::new(None);
    let ended = process::run(&config.server.clone(), threads, variables, |tokens| {
        serve(config, source, tokens, &starts_again)
    });
    if let Some(change) = starts_again.get() {
        process::start_again(&change.to_string());
    }
    ended
}

async fn serve(
    config: Gateway,
    source: Source<Gateway>,
    tokens: Option<Arc<Tokens>>,
    starts_again: &Cell<Option<ClusterChange>>,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    process::warn_about_file_limit(&config.clients);
    let (stop, shutdown) = watch::channel(false);
    let (stop_admin, admin_shutdown) = watch::channel(false);
    let (leave, mut leave_requests) = mpsc::channel(1);
    let bus = config
        .bus
        .connect(format!("gateway {}", config.name))
        .await?;
    let relay = Relay::new(Arc::clone(&bus), config.bus.cluster.clone());
    let workers = [("gateway", config.clients.workers())];
    let host = Host::open(&config.server, tokens, relay, &workers).await?;
    let me = GatewayRef {
        id: config.name.clone(),
        incarnation: Incarnation(UnixTime::now().0),
    };
    let options = Options {
        drain_delay: config.stopping.drain_delay(),
        leaving: config.stopping.pace(),
        rebalance: Some(config.stopping.rebalance()),
        ..Options::new(me, config.namespaces())
    };
    let started = start(&host, &config.clients, source, options, shutdown.clone()).await?;
    host.relay.follow(started.gateway.own_cluster.clone());
    let address = started.gateway.address;
    crate::output::greet(&format!(
        "Dunlin {}: gateway {} of cluster {}.\n\n  clients   {}\n  admin     http://{}\n",
        env!("CARGO_PKG_VERSION"),
        config.name,
        config.bus.cluster,
        place(&config.server, &config.clients, address),
        host.admin_address,
    ));
    let status = Status {
        mode: "gateway".into(),
        name: config.name.to_string(),
        cluster_name: Some(config.bus.cluster.to_string()),
        bus: Some(config.bus.servers.to_string()),
        listen: Some(address.to_string()),
        ..Status::default()
    };
    let ready = readiness(bus, started.gateway.ready.clone(), shutdown);
    let inspector = Arc::new(started.gateway.inspector.clone());
    let mut admin = host.admin(Role::Gateway, status, ready, inspector);
    admin.admin_requests.set_configuration(&config);
    admin.leave = Some(leave);
    started
        .attach(&mut admin, &config.clients, admin_shutdown.clone())
        .await?;
    let parts = Parts {
        node: None,
        gateway: Some(started.part),
    };
    let admin = host.serve(admin, parts, admin_shutdown);
    let gateway = started.gateway;
    let (ended, mut first_ended) = mpsc::channel::<()>(1);
    let hurry = Arc::clone(&gateway.hurry);
    let gateway = tokio::spawn(report_end(gateway.join(), ended));
    let on_request = tokio::select! {
        signal = signals.next() => {
            if signal == SignalKind::interrupt() {
                // Ctrl-C: a person is waiting at the terminal.
                hurry.notify_one();
            }
            true
        }
        _ = first_ended.recv() => false,
        Some(()) = leave_requests.recv() => true,
    };
    tracing::info!("shutting down");
    let _ = stop.send(true);
    let rest = async {
        let gateway = gateway.await.map_err(|error| Exit::Software.with(error))?;
        // The admin address works until the last client has left.
        let _ = stop_admin.send(true);
        let _ = admin.await;
        if let Err(error @ gateway::Error::ClusterReplaced(change)) = &gateway {
            tracing::warn!("{error}; its clients are disconnected");
            starts_again.set((!on_request).then_some(*change));
        }
        gateway.map_err(failed)
    };
    // The limit of open files is an upper bound for the number of clients.
    let clients = dunlin_config::open_files::raise_limit().unwrap_or(u64::from(u32::MAX)) as usize;
    let time_limit = config.stopping.drain_delay()
        + config.stopping.pace().takes(clients)
        + process::SHUTDOWN_TIMEOUT;
    signals.end_within(time_limit, on_request, rest).await
}

/// A gateway is ready while it is connected to the bus and knows the shard map, until
/// the shutdown.
fn readiness(
    bus: BusHandle,
    ready: watch::Receiver<bool>,
    shutdown: watch::Receiver<bool>,
) -> Readiness {
    Arc::new(move || {
        let reason = if *shutdown.borrow() {
            "shutting down"
        } else if !bus.stats().connected {
            "not connected to the bus"
        } else if bus.stats().hindered {
            "the bus refuses permissions that this process needs (the log names them)"
        } else if !*ready.borrow() {
            "no node has sent a shard map yet, or no apps are known"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    })
}
