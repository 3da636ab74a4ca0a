//! `dunlin import`: prints a configuration for the settings of Soketi, Sockudo or Reverb.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use config_core::import::{Server, variables};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::file::read_text;
use dunlin_config::{environment, foreign, values};
use serde_json::Value;

use super::apps::parse;
use super::inspect::print;
use super::table::Table;

#[derive(Debug, Args)]
pub struct Options {
    /// The server that Dunlin replaces.
    #[arg(ignore_case = true)]
    server: Old,
    /// Its configuration (JSON, TOML), or files that set its variables: .env, docker-compose.yml, a
    /// Dockerfile. Variables take precedence over the configuration, and later files over earlier
    /// ones, to whose variables they can refer.
    #[arg(required_unless_present = "env", value_name = "FILE", value_parser = values::path())]
    files: Vec<PathBuf>,
    /// Import the variables of this environment. They take precedence over files.
    #[arg(long)]
    env: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Old {
    Soketi,
    Sockudo,
    Reverb,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let server = match options.server {
        Old::Soketi => Server::Soketi,
        Old::Sockudo => Server::Sockudo,
        Old::Reverb => Server::Reverb,
    };
    let invalid = |why: String| Exit::Config.because(why);
    let (file, variables) = options.read().map_err(invalid)?;
    let import = server.import(&file, &variables).map_err(invalid)?;
    if import.notes.is_empty() {
        return Err(invalid(format!("no settings of {server:?} were found")));
    }
    let mut notes: Vec<_> = import.notes.iter().collect();
    notes.sort_by_key(|(_, (verdict, _))| *verdict);
    let mut table = Table::new(&["setting", "result", "in dunlin"]);
    for (name, (verdict, why)) in notes {
        table.row([name, &verdict.as_str(), why]);
    }
    eprintln!("{table}");
    if let Some(address) = import.config.get("metrics_listen") {
        eprintln!("Metrics will be served at {address} without a token. See metrics_listen.");
    }
    eprintln!("Next: dunlin server --config FILE --data DIR");
    print(&foreign::to_file(&import).map_err(invalid)?.0)
}

impl Options {
    fn read(&self) -> Result<(Value, BTreeMap<String, String>), String> {
        let (mut document, mut found, mut known) =
            (serde_json::Map::new(), BTreeMap::new(), environment::all());
        for path in &self.files {
            let named = |why: String| format!("{}: {why}", path.display());
            let text = read_text(path).map_err(named)?;
            let start = text.trim_start();
            if start.starts_with("<?php") {
                let command = r#"php artisan tinker --execute 'echo json_encode(config("reverb"));' > reverb.json"#;
                return Err(named(format!(
                    "PHP is not run; import .env, or the result of: {command}"
                )));
            }
            let has_extension = |name| {
                path.extension()
                    .is_some_and(|it| it.eq_ignore_ascii_case(name))
            };
            if has_extension("json") && !start.starts_with('{') {
                return Err(named(
                    "not valid JSON: it must begin with {, without comments".into(),
                ));
            }
            if start.starts_with('{') || has_extension("toml") {
                document.extend(
                    parse(&variables::expand(&text, |name| known.get(name))).map_err(named)?,
                );
            } else {
                found.extend(variables::read(&text, &known));
                known.extend(found.clone());
            }
        }
        found.extend(self.env.then(environment::all).unwrap_or_default());
        Ok((document.into(), found))
    }
}
