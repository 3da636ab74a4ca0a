//! Generates the reference page of the configuration from its types.

use std::fmt::Write as _;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use super::file::File;
use super::{Dev, Gateway, Node, Single, layout};

/// Defaults that are described in words: command, key, description.
const IN_WORDS: [(&str, &str, &str); 16] = [
    ("server", "acme_directory", "that of Let's Encrypt"),
    (
        "dev",
        "memory_budget",
        "a third of the memory limit; at most 1GiB without a cgroup limit",
    ),
    (
        "server",
        "memory_budget",
        "a third of the memory limit; at most 1GiB without a cgroup limit",
    ),
    ("node", "memory_budget", "half of the memory limit"),
    ("server", "apps", "none"),
    ("server", "data", "required"),
    ("server", "limits", "see below"),
    (
        "dev",
        "apps",
        "id `app-id`, key `app-key`, secret `app-secret`",
    ),
    ("gateway", "apps", "none"),
    (
        "gateway",
        "name",
        "the host's name and the port of `listen`",
    ),
    ("dev", "limits", "see below"),
    ("gateway", "limits", "see below"),
    ("node", "name", "the host's name"),
    ("node", "data", "required"),
    ("node", "certs", "required"),
    ("node", "quic_advertise", "`quic`"),
];

/// The keys of a command, with their defaults.
struct Column {
    command: &'static str,
    keys: Value,
    defaults: Value,
}

impl Column {
    fn of<T: JsonSchema + Serialize>(command: &'static str, example: Result<T, String>) -> Self {
        let defaults = example.map(|example| serde_json::to_value(example).unwrap_or_default());
        Self {
            command,
            keys: schemars::schema_for!(T).to_value()["properties"].take(),
            defaults: defaults.unwrap_or_default(),
        }
    }

    fn cell(&self, key: &str) -> String {
        if self.keys.get(key).is_none() {
            return "–".into();
        }
        let in_words = IN_WORDS
            .iter()
            .find(|(command, word, _)| (*command, *word) == (self.command, key));
        match (in_words, &self.defaults[key]) {
            (Some((_, _, words)), _) => (*words).to_owned(),
            (None, Value::Null) => "none".to_owned(),
            (None, value) => format!("`{value}`"),
        }
    }
}

/// The page.
pub fn page() -> String {
    let schema = schemars::schema_for!(File).to_value();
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
    for (heading, names) in layout::subjects() {
        let _ = writeln!(
            page,
            "\n### {heading}\n\n| key | dev | server | gateway | node | meaning |\n|---|---|---|---|---|---|"
        );
        for (key, property) in names.filter_map(|key| Some((key, schema["properties"].get(key)?))) {
            let cells = columns
                .each_ref()
                .map(|column| column.cell(key))
                .join(" | ");
            let _ = writeln!(page, "| `{key}` | {cells} | {} |", meaning(property));
        }
    }
    for table in layout::tables() {
        let schema = &schema["$defs"][table.definition];
        let _ = write!(page, "\n## `{}`\n\n{}\n", table.header, meaning(schema));
        section_table(&mut page, schema, table.keys);
    }
    page
}

fn columns() -> [Column; 4] {
    let required = "apps = [{ id = \"a\", key = \"k\", secret = \"s\" }]\nname = \"n\"\ndata = \"d\"\ncerts = \"c\"\n";
    let file = File::parse(required).unwrap_or_default();
    [
        Column::of("dev", Dev::from_file(&file)),
        Column::of("server", Single::from_file(&file)),
        Column::of("gateway", Gateway::from_file(&file)),
        Column::of("node", Node::from_file(&file)),
    ]
}

fn meaning(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    let text = text.replace("\n\n", " ").replace('\n', " ");
    // The page has columns for the defaults.
    match (text.find(" [default: "), text.find(']')) {
        (Some(start), Some(end)) if start < end => text[..start].to_owned() + &text[end + 1..],
        _ => text,
    }
}

fn section_table(page: &mut String, schema: &Value, keys: &[&str]) {
    page.push_str("\n| key | default | meaning |\n|---|---|---|\n");
    let required = schema["required"].as_array();
    let is_required = |key: &str| {
        required
            .into_iter()
            .flatten()
            .any(|name| name.as_str() == Some(key))
    };
    for &key in keys {
        let property = &schema["properties"][key];
        let default = match &property["default"] {
            _ if is_required(key) => "required".to_owned(),
            Value::Null => "none".to_owned(),
            value => format!("`{value}`"),
        };
        let _ = writeln!(page, "| `{key}` | {default} | {} |", meaning(property));
    }
}
