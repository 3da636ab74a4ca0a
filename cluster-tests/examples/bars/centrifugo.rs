//! The Centrifugo beside which Dunlin is measured.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::command_of;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Child;

/// The value of `http_server.tls`.
pub(crate) fn tls_config(certificate: &Certificate, is_enabled: bool) -> Value {
    json!({
        "enabled": is_enabled,
        "cert_pem": certificate.folder.path("tls.crt"),
        "key_pem": certificate.folder.path("tls.key"),
    })
}

/// A running server, which ends when this is dropped.
pub(crate) struct Centrifugo {
    pub(crate) address: String,
    pub(crate) pid: u32,
    _process: Child,
}

impl Centrifugo {
    /// The program in `CENTRIFUGO`.
    pub(crate) fn program() -> Option<PathBuf> {
        let program = std::env::var_os("CENTRIFUGO");
        program.filter(|path| !path.is_empty()).map(PathBuf::from)
    }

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
