//! `dunlin server`: one process for production, with a data directory.

use dunlin_admin::Role;
use dunlin_config::Single;
use dunlin_config::environment::{Variables, first_format};
use dunlin_config::exit::Failure;
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;

use crate::combined::CombinedServer;
use crate::process;

pub(crate) fn run(flags: &Flags<Single>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    let threads = dunlin_config::threads_beside_workers(config.clients.workers);
    process::run(&config.server, threads, variables, |tokens| async {
        process::warn_about_file_limit(&config.clients);
        let data = &config.data;
        crate::private_files::restrict(data);
        let namespaces = config.namespaces();
        let kept = match (namespaces.has_only_durable(), namespaces.has_durable()) {
            (true, _) => "all channels survive a crash",
            (_, true) => "durable channels survive a crash, the others a clean stop",
            _ => "channels survive a clean stop; with --durable also a crash",
        };
        let combined = CombinedServer {
            name: node::Single::NAME,
            role: Role::Server,
            config: &config,
            source,
            server: &config.server,
            memory: &config.memory,
            tokens,
            namespaces,
            data: Some((
                data,
                node::Single::open(data, first_format()).map_err(crate::roles::node::failed)?,
            )),
        };
        let domains = match &config.clients.tls {
            Some(gateway::tls::Source::Acme(acme)) => format!(
                "  domains   {}   if no certificate arrives, `dunlin status` says why\n",
                acme.scope.domains.join(", ")
            ),
            _ => String::new(),
        };
        let greet = |clients, admin| {
            crate::output::greet(&format!(
                "Dunlin {} is running.\n\n  clients   {}\n{domains}  admin     http://{admin}\n  data      {}   {kept}\n",
                env!("CARGO_PKG_VERSION"),
                crate::roles::gateway::place(&config.server, &config.clients, clients),
                data.display(),
            ));
        };
        combined.serve(greet).await
    })
}
