//! Generates the reference page of the configuration from the declarations of the keys.

use std::fmt::Write as _;

use serde_json::Value;

use super::file::File;
use super::{Dev, Gateway, Node, Single, keys};
use crate::flags::Config;
use crate::key::Command::{self, Server};
use crate::key::Description;

/// The defaults of a command.
struct Column {
    command: Command,
    defaults: Value,
}

impl Column {
    fn of<C: Config>(example: Result<C, String>) -> Self {
        let defaults = example.map(|example| serde_json::to_value(example).unwrap_or_default());
        Self {
            command: C::COMMAND,
            defaults: defaults.unwrap_or_default(),
        }
    }

    fn cell(&self, key: &Description) -> String {
        let words = match (key.name, self.command) {
            _ if !key.scope.includes(self.command) => "–",
            ("acme_directory", _) => "that of Let's Encrypt",
            ("memory_budget", Command::Dev | Server) => {
                "a third of the memory limit; at most 1GiB without a cgroup limit"
            }
            ("memory_budget", _) => "half of the memory limit",
            ("apps", Command::Dev) => "id `app-id`, key `app-key`, secret `app-secret`",
            ("apps", _) => "none",
            ("data" | "certs", _) => "required",
            ("limits", _) => "see below",
            ("name", Command::Gateway) => "the host's name and the port of `listen`",
            ("name", _) => "the host's name",
            ("quic_advertise", _) => "`quic`",
            (name, _) => return shown(&self.defaults[name]),
        };
        words.to_owned()
    }
}

fn shown(default: &Value) -> String {
    match default {
        Value::Null => "none".to_owned(),
        value => format!("`{value}`"),
    }
}

/// The page.
pub fn page() -> String {
    let mut page = String::from(
        "# Configuration\n\n```sh\n\
         dunlin init                                 # writes dunlin.toml, with a new key and secret\n\
         dunlin config server --config dunlin.toml   # checks it, and prints all settings\n\
         dunlin server --config dunlin.toml\n```\n\n\
         Most files need only the [basics](#basics), an [app](#apps) and some [namespaces](#namespaces). Top-level keys stand before the first table.\n\n\
         Flags override environment variables, which override the file, which overrides the defaults. \
         The file is in TOML format; set its path with `--config` or `DUNLIN_CONFIG`. The key `some_key` has the flag `--some-key` and the variable \
         `DUNLIN_SOME_KEY`. Apps have `--app` and `DUNLIN_APPS`, and for these `--client-events` and `DUNLIN_CLIENT_EVENTS`. Limits and namespaces can only be set in the file. \
         `dunlin config`, `dunlin config server`, `dunlin config gateway` and `dunlin config node` print the effective configuration, with masked secrets.\n\n\
         All commands can use the same file: a command checks the keys of other commands, and then ignores them. \
         An unknown key or an invalid value is an error, which names the file, the line, the key and the expected value (exit code 78).\n\n\
         Changes of `[[apps]]` and of the files for tokens and certificates apply [without a restart](../operating/maintenance.md#change-apps-and-tokens); \
         all other changes need one.\n\n\
         **Values** have the same format in flags, variables and the file. White space, line ends and quotes around a value are ignored. An empty \
         variable or key counts as not set. A time is a number of seconds, or has a unit: `30s`, `5m`, `2h`, `1d`. A size is a number of \
         bytes, or has a unit: `64k`, `10MB`, `1GiB`. k, M, G and T are always powers of 1024. The items of a list are separated by commas, spaces or line ends. \
         In the file, a number can be in quotes, and a text can be a number.\n\n\
         **Secrets** need not be in the file. `{ env = \"NAME\" }` or `{ file = \"PATH\" }` can replace the text of `apps_database`, `bus`, `bus_user` and `bus_password`, \
         of an app's `id`, `key`, `secret` and `previous_secret`, of an issuer's `public_key` and `secret`, of Centrifuge's `api_key`, secrets and public keys, and of the `url` and headers of a webhook or proxy. A missing or empty secret is an error for the commands \
         that use it; only `previous_secret` may be empty. When such a file of an app changes, the app is read again.\n\n\
         ## Top level\n\nThe columns `dev`, `server`, `gateway` and `node` contain the default of each command, or – if the command does not use the key.\n",
    );
    let columns = columns();
    for subject in keys::top_level() {
        let heading = subject.heading();
        let _ = writeln!(page, "\n### {heading}\n");
        page.push_str(
            "| key | dev | server | gateway | node | meaning |\n|---|---|---|---|---|---|\n",
        );
        for key in subject.in_file() {
            let cells = Vec::from_iter(columns.iter().map(|column| column.cell(key))).join(" | ");
            let _ = writeln!(page, "| `{}` | {cells} | {} |", key.name, meaning(key));
        }
    }
    for (header, table) in keys::tables() {
        let _ = write!(page, "\n## `{header}`\n\n{}\n", table.about);
        page.push_str("\n| key | default | meaning |\n|---|---|---|\n");
        for key in &table.keys {
            let default = key.default.as_ref().map_or("required".into(), shown);
            let _ = writeln!(page, "| `{}` | {default} | {} |", key.name, meaning(key));
        }
    }
    page
}

fn columns() -> [Column; 4] {
    let file = File::parse("name = 'n'\ndata = 'd'\ncerts = 'c'").expect("these keys exist");
    [
        Column::of(Dev::from_file(&file)),
        Column::of(Single::from_file(&file)),
        Column::of(Gateway::from_file(&file)),
        Column::of(Node::from_file(&file)),
    ]
}

fn meaning(key: &Description) -> String {
    let text = key.help.replace("\n\n", " ");
    // The page has columns for the defaults.
    match (text.find(" [default: "), text.find(']')) {
        (Some(start), Some(end)) if start < end => text[..start].to_owned() + &text[end + 1..],
        _ => text,
    }
}
