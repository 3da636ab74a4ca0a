//! The Centrifugo beside which Dunlin is measured.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::command_of;
use cluster_tests::services::Service;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Child;

/// With `checks_keys`, it matches `centrifuge.toml`. Otherwise it checks nothing, because it has no
/// counterpart of Pusher's signatures.
pub(crate) fn config(
    checks_keys: bool,
    tls: Option<&Certificate>,
    redis: Option<&Service>,
) -> Value {
    let mut config = match checks_keys {
        false => json!({ "client": { "insecure": true }, "http_api": { "insecure": true } }),
        true => json!({
            "client": {
                "allow_anonymous_connect_without_token": true,
                "token": { "hmac_secret_key": "token-secret" },
            },
            "http_api": { "key": "app-secret" },
            "channel": { "without_namespace": {
                "allow_subscribe_for_client": true,
                "allow_subscribe_for_anonymous": true,
                "force_recovery": true,
            }, "namespaces": [{
                "name": "members",
                "allow_subscribe_for_client": true,
                "allow_subscribe_for_anonymous": true,
                "presence": true,
            }] },
        }),
    };
    if let Some(Certificate { folder, .. }) = tls {
        let (cert, key) = (folder.path("tls.crt"), folder.path("tls.key"));
        config["http_server"]["tls"] = json!({ "enabled": true, "cert_pem": cert, "key_pem": key });
    }
    if let Some(redis) = redis {
        config["engine"] = json!({ "type": "redis", "redis": { "address": redis.url } });
    }
    config
}

/// Makes a configuration match `room.toml`.
pub(crate) fn allow_rooms(config: &mut Value) {
    config["channel"]["without_namespace"] = json!({
        "presence": true,
        "force_recovery": true,
        "allow_publish_for_subscriber": true,
        "allow_presence_for_subscriber": true,
        "allow_history_for_subscriber": true,
    });
    // Otherwise each question for the count reads all members.
    config["engine"]["redis"]["presence_user_mapping"] = true.into();
}

/// A running server, which ends when this is dropped.
pub(crate) struct Centrifugo {
    pub(crate) address: String,
    pub(crate) pid: u32,
    _process: Child,
}

impl Centrifugo {
    /// Starts it on loopback, with this configuration and the same history as Dunlin.
    pub(crate) async fn start(program: &Path, mut config: Value) -> Result<Self> {
        let (address, folder) = (free_address()?, Folder::new()?);
        let (host, port) = address.split_once(':').context("a port")?;
        config["http_server"]["address"] = host.into();
        config["http_server"]["port"] = port.parse::<u16>()?.into();
        config["client"]["ping_interval"] = "600s".into();
        config["channel"]["without_namespace"]["history_size"] = 256.into();
        config["channel"]["without_namespace"]["history_ttl"] = "300s".into();
        config["log"]["level"] = "error".into();
        config["usage_stats"]["disabled"] = true.into();
        let config = folder.file("centrifugo.json", &config.to_string())?;
        let mut server = command_of(program, ["--config"]);
        let server = server.arg(config).stdout(Stdio::null()).spawn();
        let server = server.with_context(|| format!("could not start {}", program.display()))?;
        let is_open = async || TcpStream::connect(&address).await.ok();
        eventually("Centrifugo listens", is_open).await;
        Ok(Self {
            address,
            pid: server.id().context("Centrifugo has ended")?,
            _process: server,
        })
    }
}
