//! Addresses, paths, TLS, limits and the server API.

use proto::app::centrifuge::{API_IS_OPEN, PATHS};
use serde_json::json;

use super::{COUNT_MAX, Lookup, Table, explanations, put, table};
use crate::import::Verdict::{Different, NotNeeded};
use crate::import::{is_host_name, socket_address};

const PORT: u64 = 8_000;

/// The top-level keys. Adds those of the server API and the paths to `[apps.centrifuge]`.
pub(super) fn settings(old: &mut Lookup, centrifuge: &mut Table) -> Table {
    let mut config = Table::new();
    let (host, port) = (host(old, "address", "listen"), port(old, "port", "listen"));
    let (host, port) = (host.unwrap_or("0.0.0.0".into()), port.unwrap_or(PORT));
    put(
        &mut config,
        "listen",
        Some(socket_address(&host, &port.to_string())),
    );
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
    add_limits(old, &mut config);
    add_paths(old, centrifuge);
    if add_api(old, centrifuge) && !old.is_on("http_api.external", "the server API is at listen") {
        add_api_address(old, &mut config, &host, port);
    }
    config
}

fn host(old: &mut Lookup, key: &str, to: &str) -> Option<String> {
    let key = format!("http_server.{key}");
    let host = old.text(&key, to)?;
    if is_host_name(&host) {
        old.refuse(&key, "expected an IP address");
    }
    Some(host)
}

fn port(old: &mut Lookup, key: &str, to: &str) -> Option<u64> {
    let key = format!("http_server.{key}");
    let port = old.count(&key, to, 1..=COUNT_MAX)?;
    if port > u16::MAX.into() {
        old.refuse(&key, "expected 1 to 65535");
    }
    Some(port)
}

fn add_limits(old: &mut Lookup, config: &mut Table) {
    let mut limits = Table::new();
    // The limit of an app would end a client for good.
    put(
        &mut limits,
        "connections_max",
        old.count(
            "client.connection_limit",
            "limits.connections_max",
            1..=COUNT_MAX,
        ),
    );
    config.extend(table(json!({ "limits": limits })));
}

fn add_paths(old: &mut Lookup, centrifuge: &mut Table) {
    let mut paths = Table::new();
    for usual in PATHS {
        let name = usual.rsplit('/').next().unwrap_or_default();
        let table = if name == "api" { "http_api" } else { name };
        let key = format!("{table}.handler_prefix");
        let prefix = old.text(&key, &format!("paths.{name}"));
        let path = prefix.map(|prefix| format!("/{}", prefix.trim_matches('/')));
        match path.as_deref() {
            Some("/") if name == "api" => {
                old.refuse(&key, "the server API needs a prefix of its own")
            }
            Some("/") => old.note(
                &key,
                Different,
                "it is only served at /, and not at every path",
            ),
            _ => {}
        }
        put(&mut paths, name, path.filter(|path| path != usual));
    }
    put(centrifuge, "paths", (!paths.is_empty()).then_some(paths));
}

/// Returns whether there is a server API.
fn add_api(old: &mut Lookup, centrifuge: &mut Table) -> bool {
    let mode = old.text("http_api.error_mode", "api_errors_as_status");
    put(
        centrifuge,
        "api_errors_as_status",
        mode.map(|mode| mode == "transport"),
    );
    if old.is_on("http_api.disabled", "no api_key") {
        for key in ["http_api.key", "http_api.insecure"] {
            old.note(key, NotNeeded, "the server API is disabled");
        }
        return false;
    }
    if old.is_on("http_api.insecure", "api_without_key") {
        old.note("http_api.key", NotNeeded, "the server API needs no key");
        old.warn(API_IS_OPEN);
        put(centrifuge, "api_without_key", Some(true));
        return true;
    }
    put(centrifuge, "api_key", old.secret("http_api.key", "api_key"));
    let has_key = centrifuge.contains_key("api_key");
    if !has_key {
        old.warn("there is no server API until you set api_key");
    }
    has_key
}

fn add_api_address(old: &mut Lookup, config: &mut Table, client_host: &str, client_port: u64) {
    let own = (
        host(old, "internal_address", "api_listen").unwrap_or(client_host.into()),
        port(old, "internal_port", "api_listen").unwrap_or(client_port),
    );
    let is_shared = (own.0.as_str(), own.1) == (client_host, client_port);
    let why = if is_shared {
        (NotNeeded, "it is the address for clients")
    } else {
        put(
            config,
            "api_listen",
            Some(socket_address(&own.0, &own.1.to_string())),
        );
        (
            Different,
            "api_listen has the server API and /health; metrics and the dashboard are at the address `admin`",
        )
    };
    for key in ["http_server.internal_address", "http_server.internal_port"] {
        old.note(key, why.0, why.1);
    }
    if is_shared {
        return;
    }
    let has_tls = ["tls_cert", "acme"]
        .into_iter()
        .any(|key| config.contains_key(key));
    let is_external = old.is_on("http_server.tls_external", "api_listen has no TLS");
    if old.is_on("http_server.internal_tls.enabled", "") || has_tls && !is_external {
        old.note(
            "http_server.internal_tls.enabled",
            Different,
            "api_listen has no TLS",
        );
        old.warn("api_listen has no TLS, so backends must use http:// in a private network, or a proxy with TLS");
    }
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
