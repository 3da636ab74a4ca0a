//! `dunlin apps`: the apps that a cluster or a single server stores.

use std::path::PathBuf;

use admin_core::routes;
use apps_core::edit::Settings;
use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::file::read_text;
use dunlin_config::values;
use proto::id::AppId;
use serde_json::Value;

use super::console::Confirmation;
use super::inspect::{AdminTarget, print};
use super::table::Table;
use crate::cli::url::Url;
use crate::terminal::{self, note, printable};

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List apps with their sources. A node lists only the stored apps.
    List(AdminTarget),
    /// Store a new app. Prints its key and its secret, which are random unless they are given.
    Add(Keys),
    /// Change settings of a stored app.
    Set(Keys),
    /// Create a new secret. The old one stays valid until --finish.
    Rotate {
        #[command(flatten)]
        keys: Keys,
        /// Make the old secret invalid.
        #[arg(long)]
        finish: bool,
    },
    /// Disconnect the clients of an app, and refuse its requests.
    Disable(AppTarget),
    /// Serve a disabled app again.
    Enable(AppTarget),
    /// Remove an app, and disconnect its clients. Its channels stay until they expire, so do not
    /// give its id to another app.
    Remove(AppTarget),
}

#[derive(Debug, Args)]
struct AppTarget {
    /// Id of the app.
    #[arg(value_parser = values::text::<AppId>())]
    id: AppId,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    at: AdminTarget,
}

#[derive(Debug, Args)]
struct Keys {
    #[command(flatten)]
    app: AppTarget,
    /// Settings of the app, such as client_events=true. Lists and tables are JSON. An empty value
    /// restores the default.
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// File with settings, as TOML or JSON. Other users cannot see secrets in it, unlike those on
    /// the command line.
    #[arg(long, value_parser = values::path())]
    file: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let (verb, target, body) = match &options.command {
        Command::List(at) => return list(at),
        Command::Add(keys) => ("add", &keys.app, keys.read()?),
        Command::Set(keys) => ("set", &keys.app, keys.read()?),
        Command::Rotate { keys, finish } => (
            if *finish { "finish-rotation" } else { "rotate" },
            &keys.app,
            keys.read()?,
        ),
        Command::Disable(app) => ("disable", app, Settings::new()),
        Command::Enable(app) => ("enable", app, Settings::new()),
        Command::Remove(app) => ("remove", app, Settings::new()),
    };
    let (id, at) = (&target.id, &target.at);
    let url = Url::of(&routes::CHANGE_APP)
        .with("id", id)
        .with("verb", verb);
    let Some(answer) = target.confirmation.submit(at, url.as_str(), body.into())? else {
        return Ok(());
    };
    if answer["overridden"] == true {
        note(
            "a gateway has an app with this id or key in its configuration or database, which wins over the stored one",
        );
    }
    if matches!(options.command, Command::Remove(_)) {
        note(
            "history and cached events of the app stay until they expire, and a new app with this id could read them; use another id",
        );
    }
    print(&match (answer["key"].as_str(), answer["secret"].as_str()) {
        _ if at.json => format!("{}\n", terminal::json(answer.to_string())),
        (Some(key), Some(secret)) => {
            note("the secret is shown only now");
            printable(&format!("id      {id}\nkey     {key}\nsecret  {secret}\n"))
        }
        (Some(_), None) => format!("app {id} is changed\n"),
        (None, _) => format!("app {id} is removed\n"),
    })
}

/// Reads a document as JSON or as TOML.
fn parse(text: &str) -> Result<Settings, String> {
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| format!("not valid JSON: {error}"));
    }
    // The whole error would show the line, which may contain a secret.
    toml::from_str(text).map_err(|error| {
        let line = text[..error.span().map_or(0, |span| span.start)]
            .matches('\n')
            .count()
            + 1;
        format!("not valid TOML in line {line}: {}", error.message())
    })
}

impl Keys {
    fn read(&self) -> Result<Settings, Failure> {
        let mut settings = match &self.file {
            None => Settings::new(),
            Some(file) => read_text(file)
                .and_then(|text| parse(&text))
                .map_err(|why| Exit::Config.because(format!("{}: {why}", file.display())))?,
        };
        for setting in &self.settings {
            let (key, value) = setting.split_once('=').ok_or_else(|| {
                Exit::Usage.because("expected settings as KEY=VALUE, such as client_events=true")
            })?;
            let (key, value) = (key.trim().replace('-', "_"), values::clean(value));
            let value = match value.chars().next() {
                None => Value::Null,
                Some(first) if first == '[' && !key.ends_with("secret") || key == "centrifuge" => {
                    serde_json::from_str(value).map_err(|error| {
                        Exit::Usage.because(format!("{key}: not valid JSON: {error}"))
                    })?
                }
                Some(_) => value.into(),
            };
            settings.insert(key, value);
        }
        Ok(settings)
    }
}

fn list(at: &AdminTarget) -> Result<(), Failure> {
    let answer: Value = at.parse_answer(&at.read(routes::LIST_APPS.path())?)?;
    if at.json {
        return print(&format!("{}\n", terminal::json(answer.to_string())));
    }
    let mut table = Table::new(&["id", "key", "source", "state", "webhooks"]);
    for app in answer["apps"].as_array().into_iter().flatten() {
        let text = |key: &str| app[key].as_str().unwrap_or_default();
        let state = match text("overridden_by") {
            "" if app["enabled"] == false => "disabled".into(),
            "" if app["previous_secret"].is_string() => "two secrets".into(),
            "" => "enabled".into(),
            source => format!("the {source} wins"),
        };
        table.row([
            &text("id"),
            &text("key"),
            &text("source"),
            &state,
            &app["webhooks"].as_array().map_or(0, Vec::len),
        ]);
    }
    let mut text = table.to_string();
    if let Some(problems) = answer["problems"].as_array().filter(|all| !all.is_empty()) {
        const COLUMNS: [&str; 4] = ["id", "source", "state", "reason"];
        let mut table = Table::new(&COLUMNS);
        for problem in problems {
            let [id, source, state, reason] =
                COLUMNS.map(|key| problem[key].as_str().unwrap_or_default());
            table.row([&id, &source, &state, &reason]);
        }
        text += &format!("\nApps with problems:\n{table}");
    }
    print(&text)
}
