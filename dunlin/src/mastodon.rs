//! `dunlin mastodon`: Mastodon's streaming server, for production. One process without a disk.

use dunlin_admin::Role;
use dunlin_config::Dev;
use dunlin_config::environment::Variables;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;

use crate::combined::CombinedServer;
use crate::process;
use crate::roles::gateway::place;

pub(crate) fn run(flags: &Flags<Dev>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    if config.server.instance.is_none() {
        return Err(Exit::Usage.because(
            "`dunlin mastodon` always serves Mastodon, but --mastodon or DUNLIN_MASTODON is \
             false; remove it, or serve apps with `dunlin server`",
        ));
    }
    serve("mastodon", &config, source, variables)
}

/// `name` is the command, which is `dev` for `dunlin dev --mastodon`.
pub(crate) fn serve(
    name: &'static str,
    config: &Dev,
    source: Source<Dev>,
    variables: &Variables,
) -> Result<(), Failure> {
    let threads = dunlin_config::threads_beside_workers(config.clients.workers);
    process::run(&config.server, threads, variables, |tokens| {
        process::warn_about_file_limit(&config.clients);
        let combined = CombinedServer {
            name,
            role: Role::Server,
            config,
            source,
            server: &config.server,
            memory: &config.memory,
            tokens,
            namespaces: config.namespaces(),
            data: None,
        };
        combined.serve(|clients, admin| {
            crate::output::greet(&format!(
                "Dunlin {} serves Mastodon's streaming API.\n\n  clients   {}\n  admin     \
                 http://{admin}   dashboard\n",
                env!("CARGO_PKG_VERSION"),
                place(&config.server, &config.clients, clients)
            ));
        })
    })
}
