//! Turns the settings of Centrifugo 5 or 6 into one app that serves the Centrifuge protocol.
//!
//! A setting that Dunlin lacks is left out only if no client gains a right by that. Otherwise the
//! import fails. The app has no key and no secret yet: Centrifugo has none, and they must be random.

mod channels;
mod clients;
mod explanations;
mod lookup;
mod proxies;
mod syntax;
#[cfg(test)]
mod tests;
mod version;

use proto::app::PAYLOAD_BYTES_LIMIT;
use serde_json::{Map, Value, json};

use super::Verdict::{Different, NotNeeded};
use super::{Import, Settings, is_host_name, socket_address};
use lookup::Lookup;
use proxies::Proxies;
pub use version::Version;

/// A table of Dunlin's configuration.
type Table = Map<String, Value>;

const APP_ID: &str = "centrifugo";
const PORT: u64 = 8_000;
const COUNT_MAX: u64 = u32::MAX as u64;

pub(super) fn import(settings: &Settings) -> Result<Import, String> {
    // Each source may have a setting that restricts access.
    if !settings.gaps.is_empty() {
        return Err("some settings cannot be known: name the missing file too, or import the configuration with --env in the environment of Centrifugo".into());
    }
    if let Some(version) = settings.version {
        return convert(settings, version).finish();
    }
    let [five, six] = [Version::Five, Version::Six].map(|version| convert(settings, version));
    match (five.known_only_here(&six), six.known_only_here(&five)) {
        (Some(old), Some(new)) => Err(format!(
            "{old} is a setting of Centrifugo 5, and {new} one of Centrifugo 6; each version ignores those of the other. Choose with --old-version 5 or --old-version 6"
        )),
        (Some(_), None) => five.finish(),
        (None, _) => six.finish(),
    }
}

fn convert(settings: &Settings, version: Version) -> Lookup {
    let mut old = Lookup::new(settings, version);
    let mut proxies = Proxies::new(&mut old);
    let mut centrifuge = clients::settings(&mut old);
    let histories = channels::add(&mut old, &mut proxies, &mut centrifuge);
    proxies.add(&mut old, &mut centrifuge);
    add_api(&mut old, &mut centrifuge);
    let has = |key| centrifuge.contains_key(key);
    if !has("tokens") && !has("connect_proxy") && centrifuge["anonymous"] != "always" {
        old.warn("no client can connect: there is no key for tokens and no connect proxy");
    }
    if settings.file.as_object().is_none_or(Map::is_empty) {
        old.warn("no configuration file was read; if Centrifugo has one, name it too");
    }
    let mut app = table(json!({
        "id": APP_ID,
        "allowed_origins": clients::origins(&mut old),
        // Centrifugo has neither limit.
        "client_events_per_s": 0,
        "payload_bytes_max": PAYLOAD_BYTES_LIMIT,
        "centrifuge": centrifuge,
    }));
    for (key, to) in [
        ("client.connection_limit", "connections_max"),
        ("client.connection_rate_limit", "connects_per_s"),
    ] {
        put(&mut app, to, old.count(key, to, 1..=COUNT_MAX));
    }
    let mut config = server(&mut old);
    config.extend(table(json!({ "apps": [app], "namespaces": histories })));
    old.import.config = config;
    old.explain("", explanations::OF_SERVER);
    old
}

fn server(old: &mut Lookup) -> Table {
    let mut config = Table::new();
    let host = old.text("http_server.address", "listen");
    let host = host.as_deref().unwrap_or("0.0.0.0");
    if is_host_name(host) {
        old.refuse("http_server.address", "expected an IP address");
    }
    let port = old.count("http_server.port", "listen", 1..=COUNT_MAX);
    if port > Some(u16::MAX.into()) {
        old.refuse("http_server.port", "expected 1 to 65535");
    }
    let listen = socket_address(host, &port.unwrap_or(PORT).to_string());
    put(&mut config, "listen", Some(listen));
    let to = "outbox_bytes_max";
    put(
        &mut config,
        to,
        old.count("client.queue_max_size", to, 65_536..=256 << 20),
    );
    for key in ["websocket.compression", "uni_websocket.compression"] {
        put(
            &mut config,
            "compression",
            old.is_on(key, "compression").then_some(true),
        );
    }
    add_tls(old, &mut config);
    config
}

fn add_tls(old: &mut Lookup, config: &mut Table) {
    if old.is_on("http_server.tls_autocert.enabled", "acme") {
        let key = "http_server.tls_autocert.host_whitelist";
        let domains = old.words(key, "acme");
        if domains.is_empty() {
            old.refuse(key, "name the domains of the certificate");
        }
        put(config, "acme", Some(domains));
        put(
            config,
            "acme_email",
            old.text("http_server.tls_autocert.email", "acme_email"),
        );
    } else if old.is_on("http_server.tls.enabled", "tls_cert, tls_key") {
        for (key, to) in [
            ("http_server.tls.cert_pem", "tls_cert"),
            ("http_server.tls.key_pem", "tls_key"),
        ] {
            // The second is the first in base64.
            let is_path =
                |text: &String| !text.contains("-----BEGIN") && !text.starts_with("LS0tLS1");
            match old.text(key, to).filter(is_path) {
                None => old.refuse(key, "save the PEM in a file, and give its path here"),
                path => put(config, to, path),
            }
        }
        old.explain("", explanations::OF_TLS);
    }
}

fn add_api(old: &mut Lookup, centrifuge: &mut Table) {
    let mode = old.text("http_api.error_mode", "api_errors_as_status");
    put(
        centrifuge,
        "api_errors_as_status",
        mode.map(|mode| mode == "transport"),
    );
    if old.is_on("http_api.disabled", "no api_key") {
        return old.note("http_api.key", NotNeeded, "the server API is disabled");
    }
    let Some(key) = old.secret("http_api.key", "api_key") else {
        return old.warn("there is no server API until you set api_key");
    };
    put(centrifuge, "api_key", Some(key));
    let is_external = old.is_on("http_api.external", "the server API is at listen");
    let [port, internal_port] = ["http_server.port", "http_server.internal_port"]
        .map(|key| old.count(key, "listen", 1..=COUNT_MAX));
    let [host, internal_host] =
        ["http_server.address", "http_server.internal_address"].map(|key| old.text(key, "listen"));
    for (part, is_apart) in [
        (
            "port",
            internal_port.is_some_and(|internal| internal != port.unwrap_or(PORT)),
        ),
        ("address", internal_host.is_some() && internal_host != host),
    ] {
        if !is_apart {
            continue;
        }
        let key = format!("http_server.internal_{part}");
        old.note(
            &key,
            Different,
            "metrics and the dashboard are at the address `admin`",
        );
        if !is_external {
            let variable = old.variable("http_api.external");
            old.refuse(&key, &format!(
                "Dunlin serves the server API at the address for clients. Block /api at your proxy or rely on its key; then import with {variable}=true and --env"
            ));
        }
    }
}

fn table(object: Value) -> Table {
    match object {
        Value::Object(table) => table,
        _ => Table::new(),
    }
}

fn put(table: &mut Table, key: &str, value: Option<impl Into<Value>>) {
    table.extend(value.map(|value| (key.to_owned(), value.into())));
}
