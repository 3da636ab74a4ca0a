//! `dunlin import`: prints a configuration for the settings of Soketi, Sockudo or Reverb.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use config_core::import::Server;
use config_core::import::files::{File, Sources};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::file::read_text;
use dunlin_config::{environment, foreign, values};

use super::inspect::print;
use super::table::Table;

#[derive(Debug, Args)]
pub struct Options {
    /// The server that Dunlin replaces.
    #[arg(ignore_case = true)]
    server: SourceServer,
    /// Its configuration (JSON, TOML), and the files that set its variables: .env, Compose,
    /// Kubernetes, a Dockerfile, systemd, Supervisor, a shell script. Their order does not matter.
    #[arg(required_unless_present = "env", value_name = "FILE", value_parser = values::path())]
    files: Vec<PathBuf>,
    /// Import the variables of this environment. They take precedence over files.
    #[arg(long)]
    env: bool,
    /// The service, container, unit or program that runs the old server, if there are several.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SourceServer {
    Soketi,
    Sockudo,
    Reverb,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let server = match options.server {
        SourceServer::Soketi => Server::Soketi,
        SourceServer::Sockudo => Server::Sockudo,
        SourceServer::Reverb => Server::Reverb,
    };
    let invalid = |why: String| Exit::Config.because(why);
    let sources = options.sources().map_err(invalid)?;
    let open = |path: &Path| path.is_file().then(|| read_text(path)).transpose();
    let import = server.import_files(&sources, &open).map_err(invalid)?;
    let warn = || {
        for warning in &import.warnings {
            eprintln!("Warning: {warning}.");
        }
    };
    if import.notes.is_empty() {
        warn();
        return Err(invalid(format!("no settings of {server:?} were found")));
    }
    let mut notes: Vec<_> = import.notes.iter().collect();
    notes.sort_by_key(|(_, (verdict, _))| *verdict);
    let mut table = Table::new(&["setting", "result", "in dunlin"]);
    for (name, (verdict, why)) in notes {
        table.row([name, &verdict.as_str(), why]);
    }
    eprintln!("{table}");
    warn();
    if let Some(address) = import.config.get("metrics_listen") {
        eprintln!("Metrics will be served at {address} without a token. See metrics_listen.");
    }
    eprintln!("Next: dunlin server --config FILE --data DIR");
    print(&foreign::to_file(&import).map_err(invalid)?.0)
}

impl Options {
    fn sources(&self) -> Result<Sources, String> {
        let mut files = Vec::new();
        for path in self.files.iter().cloned() {
            let text = read_text(&path).map_err(|why| format!("{}: {why}", path.display()))?;
            files.push(File { path, text });
        }
        Ok(Sources {
            files,
            environment: environment::exact(),
            overrides: self
                .env
                .then(environment::of_other_servers)
                .unwrap_or_default(),
            service: self.service.clone(),
        })
    }
}
