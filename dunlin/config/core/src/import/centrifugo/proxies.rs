//! The proxies to the backend. Only those that something uses are imported.

use base64::prelude::{BASE64_STANDARD, Engine};
use proto::app::centrifuge::OWN_HEADERS;
use serde_json::{Value, json};

use super::explanations::{OF_PROXY, UNUSED};
use super::{Lookup, Table, Version, put, table};
use crate::import::Verdict::Different;

/// The name with which a namespace chooses the proxy of [`KINDS`].
const DEFAULT: &str = "default";
/// The kinds of proxies, and the tables of their defaults.
const KINDS: [(&str, &str); 6] = [
    ("connect", "client.proxy.connect."),
    ("refresh", "client.proxy.refresh."),
    ("subscribe", "channel.proxy.subscribe."),
    ("publish", "channel.proxy.publish."),
    ("sub_refresh", "channel.proxy.sub_refresh."),
    ("rpc", "rpc.proxy."),
];

pub(super) struct Proxies {
    /// The names in the list `proxies`.
    listed: Vec<String>,
    /// Version 5 uses either only the listed proxies, or only the defaults.
    is_granular: bool,
    /// The tables of Centrifugo that are in use.
    used: Vec<String>,
    imported: Table,
}

impl Proxies {
    pub(super) fn new(old: &mut Lookup) -> Self {
        Self {
            listed: old.named("proxies", "proxies"),
            is_granular: old.is_on("5:granular_proxy_mode", "proxies"),
            used: Vec::new(),
            imported: Table::new(),
        }
    }

    /// The proxy that `OPTION_enabled` and `OPTION_name` choose.
    pub(super) fn chosen(old: &mut Lookup, option: &str, to: &str) -> Option<String> {
        let name = old.text(&format!("{option}_name"), to);
        let is_enabled = old.is_on(&format!("{option}_enabled"), to)
            || old.version == Version::Five && name.is_some();
        is_enabled.then(|| name.unwrap_or(DEFAULT.into()))
    }

    /// Imports the proxy that an option of a namespace chooses, and returns its new name.
    pub(super) fn of_namespace(
        &mut self,
        old: &mut Lookup,
        option: &str,
        kind: &str,
    ) -> Option<String> {
        let name = Self::chosen(old, option, &format!("the {kind} proxy"))?;
        let is_listed = match old.version {
            Version::Five => self.is_granular,
            Version::Six => name != DEFAULT,
        };
        if !is_listed {
            return self.default(old, kind);
        }
        if !self.listed.contains(&name) {
            old.refuse(
                &format!("{option}_name"),
                "expected the name of an entry of proxies",
            );
            return None;
        }
        Some(self.import(old, &format!("proxies[{name}]."), name))
    }

    fn default(&mut self, old: &mut Lookup, kind: &str) -> Option<String> {
        let (_, from) = KINDS.iter().find(|(known, _)| *known == kind)?;
        let mut name = kind.to_owned();
        while self.listed.contains(&name) {
            name.insert_str(0, "default_");
        }
        Some(self.import(old, from, name))
    }

    fn import(&mut self, old: &mut Lookup, from: &str, name: String) -> String {
        if !self.imported.contains_key(&name) {
            self.imported.insert(name.clone(), proxy(old, from).into());
            self.used.push(from.into());
        }
        name
    }

    /// Adds the proxies for connections and calls, and all definitions, to `[apps.centrifuge]`.
    pub(super) fn add(mut self, old: &mut Lookup, centrifuge: &mut Table) {
        for (kind, from) in &KINDS[..2] {
            let to = format!("{kind}_proxy");
            let version = old.version;
            let name = match version {
                Version::Five if self.is_granular => {
                    self.of_namespace(old, &format!("5:{to}"), kind)
                }
                Version::Five if old.text(&format!("{from}endpoint"), &to).is_none() => None,
                Version::Six if !old.is_on(&format!("{from}enabled"), &to) => None,
                _ => self.default(old, kind),
            };
            put(centrifuge, &to, name);
        }
        let calls = self.of_calls(old);
        let listed = self.listed.iter().map(|name| format!("proxies[{name}]."));
        for from in listed.chain(KINDS.map(|(_, from)| from.into())) {
            if !self.used.contains(&from) {
                old.explain(&from, UNUSED);
            }
        }
        for (key, table) in [("rpc_proxies", calls), ("proxies", self.imported)] {
            put(centrifuge, key, (!table.is_empty()).then_some(table));
        }
    }

    fn of_calls(&mut self, old: &mut Lookup) -> Table {
        let mut calls = Table::new();
        if old.version == Version::Five && !self.is_granular {
            let endpoint = old.text("rpc.proxy.endpoint", "rpc_proxies");
            put(
                &mut calls,
                "*",
                endpoint.and_then(|_| self.default(old, "rpc")),
            );
            return calls;
        }
        put(
            &mut calls,
            "",
            self.of_namespace(old, "rpc.without_namespace.proxy", "rpc"),
        );
        for name in old.named("rpc.namespaces", "rpc_proxies") {
            let option = format!("rpc.namespaces[{name}].proxy");
            put(&mut calls, &name, self.of_namespace(old, &option, "rpc"));
        }
        calls
    }
}

fn proxy(old: &mut Lookup, from: &str) -> Table {
    // The defaults of version 5 share all settings except two.
    let is_shared = old.version == Version::Five && !from.contains('[');
    let key = |field: &str| match field {
        _ if !is_shared || ["endpoint", "timeout"].contains(&field) => format!("{from}{field}"),
        "http.static_headers" => "5:proxy_static_http_headers".into(),
        "http.status_to_code_transforms" => "5:proxy_http_status_code_transforms".into(),
        _ => format!("5:proxy_{field}"),
    };
    // Centrifugo ignores HTTP_PROXY here.
    let mut new = table(json!({ "direct": true }));
    let mut headers = old.mapping(&key("http.static_headers"), "static_headers");
    headers = headers
        .into_iter()
        .filter(|(name, _)| !is_own(name))
        .map(|(name, value)| (name.to_lowercase(), value))
        .collect();
    match old.text(&key("endpoint"), "url") {
        Some(url) if url.starts_with("http://") || url.starts_with("https://") => {
            put(&mut new, "url", Some(without_user(url, &mut headers)))
        }
        Some(_) => old.refuse(
            &key("endpoint"),
            "gRPC is not supported, as a second way to do the \
            same; give the proxy an endpoint with http:// or https://",
        ),
        None => old.refuse(
            &key("endpoint"),
            "this proxy is in use, and needs an endpoint",
        ),
    }
    put(
        &mut new,
        "timeout_ms",
        old.duration(&key("timeout"), "timeout_ms", 1, 1..=60_000),
    );
    for field in ["http_headers", "emulated_headers"] {
        let mut names = old.words(&key(field), field);
        names.retain(|name| !is_own(name));
        if names
            .iter()
            .any(|name| headers.contains_key(&name.to_lowercase()))
        {
            old.note(
                &key(field),
                Different,
                "static_headers has one of these, and replaces the value of the client",
            );
        }
        put(&mut new, field, (!names.is_empty()).then_some(names));
    }
    for field in ["binary_encoding", "include_connection_meta"] {
        put(
            &mut new,
            field,
            old.is_on(&key(field), field).then_some(true),
        );
    }
    let statuses = statuses(old, &key("http.status_to_code_transforms"));
    for (field, table) in [("static_headers", headers), ("statuses", statuses)] {
        put(&mut new, field, (!table.is_empty()).then_some(table));
    }
    old.explain(from, OF_PROXY);
    new
}

/// Whether Centrifugo sets a header itself, whatever its settings say.
fn is_own(name: &str) -> bool {
    OWN_HEADERS
        .iter()
        .chain(&["host"])
        .any(|own| own.eq_ignore_ascii_case(name))
}

/// Moves the user and the password of an address into the header that Centrifugo sends for them.
fn without_user(url: String, headers: &mut Table) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let Some((user, _)) = authority.rsplit_once('@') else {
        return url;
    };
    let mut credentials = Vec::from_iter(percent_encoding::percent_decode_str(user));
    credentials.extend((!user.contains(':')).then_some(b':'));
    let value = format!("Basic {}", BASE64_STANDARD.encode(credentials));
    headers.entry("authorization").or_insert(value.into());
    format!("{scheme}://{}", &rest[user.len() + 1..])
}

fn statuses(old: &mut Lookup, key: &str) -> Table {
    let mut statuses = Table::new();
    for transform in old.objects(key, "statuses") {
        let answer = ["error", "disconnect"].into_iter().find_map(|kind| {
            let answer: &Value = &transform[format!("to_{kind}")];
            (answer["code"].as_u64() > Some(0)).then(|| json!({ kind: answer }))
        });
        match transform["status_code"].as_u64().zip(answer) {
            Some((status, answer)) => {
                statuses.entry(status.to_string()).or_insert(answer);
            }
            None => old.refuse(
                key,
                "expected a number in each status_code, and in the code of to_error or \
                 to_disconnect",
            ),
        }
    }
    statuses
}
