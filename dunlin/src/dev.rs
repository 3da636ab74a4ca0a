//! `dunlin dev`: one process that needs no setup and stores nothing, with a page to try it.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::Role;
use dunlin_config::Dev;
use dunlin_config::environment::Variables;
use dunlin_config::exit::Failure;
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;
use proto::app::leniency::Leniency;
use proto::app::{App, Apps};
use tokio::sync::watch;

use crate::combined::CombinedServer;
use crate::process;

/// How often the requests are looked for that only `dunlin dev` allows.
const LENIENCY_PERIOD: Duration = Duration::from_millis(500);

pub(crate) fn run(flags: &Flags<Dev>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    if config.server.instance.is_some() {
        return crate::mastodon::serve("dev", &config, source, variables);
    }
    let threads = dunlin_config::threads_beside_workers(config.clients.workers);
    process::run(&config.server, threads, variables, |tokens| {
        let combined = CombinedServer {
            name: "dev",
            role: Role::Dev,
            config: &config,
            source,
            server: &config.server,
            memory: &config.memory,
            tokens,
            namespaces: config.namespaces(),
            data: None,
        };
        combined.serve(|clients, admin| greet(clients, admin, &config))
    })
}

/// Logs once for each rule that a request was allowed which production would refuse.
pub(crate) async fn report_leniency(apps: watch::Receiver<Arc<Apps>>) {
    let (mut reported, mut ticks) = (HashSet::new(), tokio::time::interval(LENIENCY_PERIOD));
    loop {
        ticks.tick().await;
        let apps = Arc::clone(&apps.borrow());
        let leniencies = apps.iter().filter_map(|app| app.leniency.as_deref());
        for (rule, request) in leniencies.flat_map(Leniency::broken) {
            if reported.insert(rule.clone()) {
                tracing::warn!(
                    "dunlin dev allows {request}, but `dunlin server --app` does not: {rule}"
                );
            }
        }
    }
}

/// Prints the addresses and the first commands to try.
fn greet(mut clients: SocketAddr, admin: SocketAddr, config: &Dev) {
    if !clients.ip().is_loopback() {
        tracing::warn!(
            address = %clients,
            "other machines can reach this address, and everyone who opens the page of `dunlin \
             dev` can publish and read private channels"
        );
    } else if dunlin_tools::signals::is_first_process() {
        tracing::warn!(
            "in a container, a published port does not reach {clients}; add `--listen :{}`",
            clients.port()
        );
    }
    // Browsers do not open 0.0.0.0.
    if clients.ip().is_unspecified() {
        clients.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let app = &config.clients.apps[0];
    let scheme = config.clients.scheme();
    // With TLS, the tools need a certificate authority that this machine trusts.
    let tools_reach_it = scheme == "http";
    let url = if clients == Dev::default_listen() {
        String::new()
    } else {
        format!(" --url {scheme}://{clients}")
    };
    let custom = (app.id.as_str(), app.key.as_str()) != ("app-id", "app-key");
    let app_flag = if custom {
        format!(" --app {}:{}:SECRET", app.id, app.key)
    } else {
        String::new()
    };
    let secret = match custom {
        true => "\nReplace SECRET with the secret of the app.\n",
        false => "",
    };
    let dunlin = crate::invocation::of_this_program();
    let tools = if tools_reach_it {
        format!(
            ", or in two other terminals:\n\n  \
             {dunlin} sub logs{url}{app_flag}\n  \
             {dunlin} pub logs hello{url}{app_flag}\n{secret}"
        )
    } else {
        ".\n".to_owned()
    };
    let is_taken = config
        .clients
        .apps
        .iter()
        .any(|app| app.id.as_str() == Dev::NUMERIC_ID);
    let number = if is_taken {
        String::new()
    } else {
        format!(" (or {})", Dev::NUMERIC_ID)
    };
    crate::output::greet(&format!(
        "Dunlin {version} is running.\n\n  \
         clients   {scheme}://{clients}   app {id}{number}, key {key}\n  \
         admin     http://{admin}   dashboard\n\n\
         {centrifuge}\
         Open {scheme}://{clients}/#logs in two windows{tools}\n\
         Press Ctrl-C to stop it. Nothing is stored on disk; `dunlin server` is for production.\n",
        version = env!("CARGO_PKG_VERSION"),
        centrifuge = centrifuge(clients, config),
        id = app.id,
        key = app.key,
    ));
}

/// The paragraph about the Centrifuge protocol of the first app.
fn centrifuge(clients: SocketAddr, config: &Dev) -> String {
    let app = config.clients.apps[0].app();
    let Some(settings) = &app.centrifuge else {
        return String::new();
    };
    let (scheme, App { id, key, .. }) = (config.clients.scheme(), &app);
    let api = match settings.accepts_app_credentials() {
        true => format!("/apps/{id}/api, with the app's secret as its key"),
        false => format!("/app/{key}/api"),
    };
    format!(
        "Centrifuge SDKs connect to {}://{clients}/app/{key}/connection/websocket.\nTheir server API is at {scheme}://{clients}{api}.\n\n",
        scheme.replace("http", "ws")
    )
}
