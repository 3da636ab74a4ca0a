//! `dunlin import`: prints a configuration for the settings of another server.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use config_core::import::files::{File, Sources};
use config_core::import::{Import, Server, Verdict, Version};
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
    /// Its configuration (JSON, TOML, YAML), and the files that set its variables: .env, Compose,
    /// Kubernetes, a Dockerfile, systemd, Supervisor, a shell script. Their order does not matter.
    #[arg(required_unless_present = "env", value_name = "FILE", value_parser = values::path())]
    files: Vec<PathBuf>,
    /// Import the variables of this environment. They take precedence over files.
    #[arg(long)]
    env: bool,
    /// The service, container, unit or program that runs the old server, if there are several.
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// The version of Centrifugo, 4, 5 or 6, if there are settings of both.
    #[arg(long, value_name = "N", value_parser = version)]
    old_version: Option<Version>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SourceServer {
    Soketi,
    Sockudo,
    Reverb,
    Centrifugo,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let server = match options.server {
        SourceServer::Soketi => Server::Soketi,
        SourceServer::Sockudo => Server::Sockudo,
        SourceServer::Reverb => Server::Reverb,
        SourceServer::Centrifugo => Server::Centrifugo,
    };
    if options.old_version.is_some() && server != Server::Centrifugo {
        return Err(Exit::Usage.because("--old-version is only for Centrifugo"));
    }
    let invalid = |why: String| Exit::Config.because(why);
    let sources = options.sources().map_err(invalid)?;
    let open = |path: &Path| path.is_file().then(|| read_text(path)).transpose();
    let mut import = server.import_files(&sources, &open).map_err(invalid)?;
    if server == Server::Centrifugo {
        add_credentials(&mut import).map_err(invalid)?;
    }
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
    if !import.defaults.is_empty() {
        eprintln!(
            "Written as in {server:?}:\n- {}\n",
            import.defaults.join("\n- ")
        );
    }
    if !import.differences.is_empty() {
        eprintln!(
            "What differs from {server:?} with these settings:\n- {}\n",
            import.differences.join("\n- ")
        );
    }
    warn();
    if let Some(address) = import.config.get("metrics_listen") {
        eprintln!("Metrics will be served at {address} without a token. See metrics_listen.");
    }
    let (text, file) = foreign::to_file(&import).map_err(invalid)?;
    for warning in file.warnings_of_keys() {
        eprintln!("Warning: {warning}.");
    }
    eprintln!("Next: dunlin server --config FILE --data DIR");
    print(&text)
}

fn version(text: &str) -> Result<Version, &'static str> {
    match text.trim().trim_start_matches('v').split('.').next() {
        Some("4" | "5") => Ok(Version::Five),
        Some("6") => Ok(Version::Six),
        _ => Err("expected 4, 5 or 6"),
    }
}

/// Gives the app a random key and secret, so that its other protocols stay closed.
#[expect(clippy::disallowed_methods, reason = "shell: makes secrets")]
fn add_credentials(import: &mut Import) -> Result<(), String> {
    for (field, length) in [("key", 10), ("secret", 24)] {
        let mut bytes = vec![0; length];
        proto::random::fill(&mut bytes).map_err(|error| format!("no random numbers: {error}"))?;
        import.config["apps"][0][field] = hex::encode(bytes).into();
    }
    let why = "random; only the other protocols and Dunlin's commands use them";
    let name = "(key and secret of the app)";
    import
        .notes
        .insert(name.into(), (Verdict::Different, why.into()));
    Ok(())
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
            overrides: match self.server {
                _ if !self.env => Default::default(),
                SourceServer::Centrifugo => environment::exact(),
                _ => environment::of_other_servers(),
            },
            version: self.old_version,
            service: self.service.clone(),
        })
    }
}
