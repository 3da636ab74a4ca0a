//! Where a default of Dunlin differs from that of the old server, `dunlin import` writes the old one. A
//! server that starts from the variables of another keeps its own.

use proto::app::PAYLOAD_BYTES_LIMIT;
use serde_json::{Value, json};

use super::{Import, Server, differences};

/// A limit that no client reaches. These keys have no value for "none".
const UNLIMITED: u64 = 10_000_000;

/// A key with its table, and its value. `apps` stands for each app.
type Setting = (&'static str, Value);

/// The defaults of a server that Dunlin lacks, each with its meaning.
fn of(server: Server) -> Vec<(Setting, &'static str)> {
    let lifted = |key| ((key, json!(UNLIMITED)), "it has no such limit");
    let mut all = vec![
        lifted("limits.messages_per_s"),
        lifted("limits.subscribes_per_s"),
        lifted("limits.connections_per_ip_max"),
    ];
    if server != Server::Sockudo {
        all.push(lifted("limits.connects_per_ip_per_s"));
    }
    if server != Server::Centrifugo {
        let counts = "backends can ask for the number of subscribers; clients also receive it";
        all.push(lifted("limits.subscriptions_max"));
        all.push((("apps.subscription_count", json!(true)), counts));
    }
    if matches!(server, Server::Reverb | Server::Soketi) {
        let pings = "clients notice a lost connection as early as before";
        all.push((("activity_timeout_s", json!(30)), pings));
    }
    all
}

/// The defaults that each converted app starts with, also in a server that starts from the variables of another.
pub(super) fn of_conversion(server: Server) -> Vec<(&'static str, Value, &'static str)> {
    let unlimited = ("client_events_per_s", json!(0), "it has no such limit");
    match server {
        Server::Centrifugo => Vec::new(),
        Server::Soketi => vec![unlimited],
        Server::Sockudo => vec![
            unlimited,
            (
                "payload_bytes_max",
                json!(PAYLOAD_BYTES_LIMIT),
                "it has no such limit, and this is the largest value",
            ),
        ],
        Server::Reverb => vec![
            unlimited,
            ("client_events", json!(true), "clients may send events"),
            (
                "connections_scope",
                json!("gateway"),
                "each server counts its own connections",
            ),
            (
                "members_are_users",
                json!(true),
                "the id of a member names a user",
            ),
        ],
    }
}

impl Import {
    /// Writes the defaults of the old server that its settings have not replaced, and lists what differs.
    pub(super) fn add_defaults(&mut self, server: Server) {
        if let Some(secs) = self.activity_timeout_s {
            self.config.insert("activity_timeout_s".into(), secs.into());
        }
        for ((path, value), why) in of(server) {
            if self.limits_messages && path == "limits.messages_per_s" {
                continue;
            }
            let (tables, key) = match path.split_once('.') {
                None => (vec![&mut self.config], path),
                Some(("apps", key)) => {
                    let apps = self.config.get_mut("apps").and_then(Value::as_array_mut);
                    let apps = apps.into_iter().flatten();
                    (apps.filter_map(Value::as_object_mut).collect(), key)
                }
                Some((table, key)) => {
                    let table = self.config.entry(table).or_insert(json!({}));
                    (Vec::from_iter(table.as_object_mut()), key)
                }
            };
            let mut is_written = false;
            for table in tables.into_iter().filter(|it| !it.contains_key(key)) {
                table.insert(key.into(), value.clone());
                is_written = true;
            }
            if is_written {
                self.defaults.push(format!("{path} = {value}: {why}"));
            }
        }
        let first_app = self.config.get("apps").and_then(|apps| apps.get(0));
        for (key, value, why) in of_conversion(server) {
            if first_app.is_some_and(|app| app[key] == value) {
                self.defaults.push(format!("apps.{key} = {value}: {why}"));
            }
        }
        self.differences = differences::of(server, &self.config.clone().into());
    }
}
