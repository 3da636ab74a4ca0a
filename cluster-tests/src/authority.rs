//! A certificate authority on loopback addresses: Pebble, with a DNS server of its own.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use runtime::outgoing::{Authorities, Tls, TlsStream, Verification};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::certificate::Certificate;
use crate::client::request;
use crate::nats::free_address;
use crate::{WAIT_TIMEOUT, eventually, repository, skipped};

/// A running Pebble. Dropping it ends its processes.
#[derive(Debug)]
pub struct Authority {
    /// The URL of its directory.
    pub directory: String,
    /// The certificate of that URL, for the name `localhost`.
    own: Certificate,
    management: String,
    dns_management: String,
    _processes: [Child; 2],
}

impl Authority {
    /// Starts an authority that checks domains at the port of `checked`. Its DNS knows no name yet.
    /// `None`: Pebble is not installed, and the test is skipped.
    pub async fn start(checked: &str, lifetime_s: u32) -> Result<Option<Self>> {
        Self::start_program("pebble".as_ref(), checked, lifetime_s).await
    }

    /// Starts the newer Pebble of scripts/prerequisites, which suggests times of renewal.
    pub async fn start_suggesting(checked: &str, lifetime_s: u32) -> Result<Option<Self>> {
        let program = repository().join("target/tools/newer/pebble");
        if !program.exists() {
            skipped("a newer pebble is not installed");
            return Ok(None);
        }
        Self::start_program(&program, checked, lifetime_s).await
    }

    async fn start_program(program: &Path, checked: &str, lifetime_s: u32) -> Result<Option<Self>> {
        let own = Certificate::new()?;
        let (listen, management) = (free_address()?, free_address()?);
        let (dns, dns_management) = (free_address()?, free_address()?);
        let port = |address: &str| address.parse().map(|a: std::net::SocketAddr| a.port());
        let config = json!({ "pebble": {
            "listenAddress": listen,
            "managementListenAddress": management,
            "certificate": own.folder.path("tls.crt"),
            "privateKey": own.folder.path("tls.key"),
            "tlsPort": port(checked)?,
            "certificateValidityPeriod": lifetime_s,
            "profiles": { "default": { "description": "", "validityPeriod": lifetime_s } },
        }});
        let config = own.folder.file("pebble.json", &config.to_string())?;
        let spawn = |command: &mut Command, log: &str| {
            let log = File::create(own.folder.path(log))?;
            let command = command.stdout(log.try_clone()?).stderr(log);
            command.kill_on_drop(true).spawn()
        };
        let mut resolver = Command::new("pebble-challtestsrv");
        resolver
            .args(["-dns01", &dns, "-management", &dns_management])
            .args(["-http01=", "-https01=", "-tlsalpn01="])
            .args(["-defaultIPv4=", "-defaultIPv6="]);
        let resolver = match spawn(&mut resolver, "dns.log") {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                skipped("pebble is not installed");
                return Ok(None);
            }
            resolver => resolver?,
        };
        let mut pebble = Command::new(program);
        pebble.args(["-dnsserver", &dns, "-config"]).arg(config);
        pebble.env("PEBBLE_VA_NOSLEEP", "1");
        pebble.env("PEBBLE_WFE_NONCEREJECT", "0");
        let processes = [resolver, spawn(&mut pebble, "pebble.log")?];
        for address in [&dns, &dns_management, &listen, &management] {
            eventually("Pebble listens", || async {
                TcpStream::connect(address).await.ok()
            })
            .await;
        }
        let ca = own.folder.path("tls.crt");
        let mut stream = connect(&management, "localhost", ca, "http/1.1").await?;
        stream.write_all(b"GET /roots/0 HTTP/1.0\r\n\r\n").await?;
        let mut answer = String::new();
        timeout(WAIT_TIMEOUT, stream.read_to_string(&mut answer)).await??;
        let (_, root) = answer.split_once("\r\n\r\n").context("a body")?;
        own.folder.file("root.crt", root)?;
        Ok(Some(Self {
            directory: format!("https://localhost:{}/dir", port(&listen)?),
            own,
            management,
            dns_management,
            _processes: processes,
        }))
    }

    /// The file with which a server verifies the directory.
    pub fn ca(&self) -> PathBuf {
        self.own.folder.path("tls.crt")
    }

    /// Gives a domain the address 127.0.0.1.
    pub async fn add_domain(&self, domain: &str) -> Result<()> {
        let record = json!({ "host": domain, "addresses": ["127.0.0.1"] }).to_string();
        let answer = request(&self.dns_management, "POST", "/add-a", "", &record).await?;
        ensure!(answer.status == 200, "{answer:?}");
        Ok(())
    }

    /// Connects to a server whose certificate this authority has issued for the domain.
    pub async fn connect(
        &self,
        address: &str,
        domain: &str,
        protocol: &str,
    ) -> Result<TlsStream<TcpStream>> {
        connect(address, domain, self.own.folder.path("root.crt"), protocol).await
    }

    /// Suggests a window in the past for a certificate, as an authority does before it revokes one.
    pub async fn recall(&self, certificate: &str) -> Result<()> {
        let window = json!({ "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" });
        let suggestion = json!({ "suggestedWindow": window }).to_string();
        let body = json!({ "Certificate": certificate, "ARIResponse": suggestion }).to_string();
        let head = format!(
            "POST /set-renewal-info/ HTTP/1.0\r\nuser-agent: test\r\ncontent-length: {}",
            body.len()
        );
        let mut stream = connect(&self.management, "localhost", self.ca(), "http/1.1").await?;
        stream
            .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
            .await?;
        let mut answer = String::new();
        timeout(WAIT_TIMEOUT, stream.read_to_string(&mut answer)).await??;
        ensure!(answer.starts_with("HTTP/1.0 200"), "{answer}");
        Ok(())
    }

    /// How many orders it has received.
    pub fn orders(&self) -> usize {
        let log = fs::read_to_string(self.own.folder.path("pebble.log"));
        log.unwrap_or_default().matches("Added order").count()
    }
}

async fn connect(
    address: &str,
    name: &str,
    ca: PathBuf,
    protocol: &str,
) -> Result<TlsStream<TcpStream>> {
    let tls = Tls::new(Verification::Full(Authorities::Only(ca)), None)?.offering(protocol);
    let stream = TcpStream::connect(address).await?;
    Ok(tls.connect_within(WAIT_TIMEOUT, name, stream).await?)
}
