//! Starts the processes of one variant.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::request;
use cluster_tests::cluster::{APP, Cluster};
use cluster_tests::eventually;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, command, command_of};
use cluster_tests::services::Service;
use cluster_tests::usage::Usage;
use tokio::process::Command;

use crate::centrifugo::{self, Centrifugo};
use crate::room;
use crate::variant::{Program, Shape, Variant};

/// Running servers, which end when this is dropped. Only one kind of them exists.
pub(crate) struct Servers {
    pub(crate) single: Option<Dev>,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) centrifugos: Vec<Centrifugo>,
    /// The primary comes first.
    redis: Vec<Service>,
    pub(crate) variant: Variant,
    pub(crate) config: &'static str,
    pub(crate) certificate: Certificate,
    pub(crate) folder: Folder,
}

impl Servers {
    pub(crate) async fn start(variant: Variant, config: &'static str) -> Result<Self> {
        let mut servers = Self {
            single: None,
            cluster: None,
            centrifugos: Vec::new(),
            redis: Vec::new(),
            variant,
            config,
            certificate: Certificate::new()?,
            folder: Folder::new()?,
        };
        let program = variant.program.path().context("no program")?;
        match (variant.program, variant.shape.gateways()) {
            (Program::Centrifugo, _) => servers.start_centrifugo(&program).await?,
            (_, 1) => servers.start_single().await?,
            _ => servers.start_cluster(&program).await?,
        }
        Ok(servers)
    }

    /// Starts or restarts the server of a shape with one process.
    pub(crate) async fn start_single(&mut self) -> Result<()> {
        let Variant { program, shape, .. } = self.variant;
        let role = if shape == Shape::Dev { "dev" } else { "server" };
        let arguments = [role, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
        let mut server = command_of(&program.path().context("no program")?, arguments);
        if shape != Shape::Dev {
            server.arg("--data").arg(self.folder.path("data"));
        }
        server.args((shape == Shape::Durable).then_some("--durable"));
        self.single = Some(Dev::start_command(self.for_clients(server)?).await?);
        Ok(())
    }

    async fn start_cluster(&mut self, program: &Path) -> Result<()> {
        let nodes = match self.variant.shape {
            Shape::Pair => &["n1", "n2"][..],
            _ => &["n1", "n2", "n3"],
        };
        let mut cluster = Cluster::empty(nodes).await?;
        cluster.shards = proto::shard::SHARDS_DEFAULT;
        for name in nodes {
            cluster.binary = self.program_of(name, program)?;
            let mut node = cluster.node_command(name, &[]).await?;
            node.args(self.variant.has_disks.then_some("--durable"));
            if !self.has_apps() {
                let config = self.folder.file("node.toml", self.config)?;
                node.arg("--config").arg(config);
            }
            cluster.add_node_by(name, node).await?;
        }
        for name in (1..=self.variant.shape.gateways()).map(|number| format!("g{number}")) {
            cluster.binary = self.program_of(&name, program)?;
            let mut gateway = self.for_clients(cluster.gateway_without_apps(&name))?;
            // No load balancer could take a client to another gateway.
            gateway.env("DUNLIN_REBALANCE", "none");
            cluster.add_gateway_by(&name, gateway).await?;
        }
        cluster.ready().await;
        if self.variant.shape == Shape::Pair {
            // Nodes of two versions found their cluster in format 1. The older one knows the format of both.
            let older = if self.variant.program == Program::Older {
                "n1"
            } else {
                "n2"
            };
            let admin = &cluster.nodes[older].admin;
            let finish = async || {
                let answer = request(admin, "POST", "/admin/upgrade/finish", "", "").await;
                answer.ok().filter(|answer| answer.status == 200)
            };
            eventually("the pair has its highest format", finish).await;
        }
        cluster.protected().await;
        self.cluster = Some(cluster);
        Ok(())
    }

    /// In a pair, `n2` and `g2` run the other program. Each process has its own copy of the file, because
    /// processes that share code also share caches, which is worth more than most changes.
    fn program_of(&self, process: &str, own: &Path) -> Result<PathBuf> {
        if self.variant.shape != Shape::Pair {
            return Ok(own.into());
        }
        let other = self
            .variant
            .program
            .other()
            .path()
            .context("set OLDER_BINARY")?;
        let copy = self.folder.path(process);
        std::fs::copy(if process.ends_with('1') { own } else { &other }, &copy)?;
        Ok(copy)
    }

    async fn start_centrifugo(&mut self, program: &Path) -> Result<()> {
        if self.variant.shape.gateways() > 1 {
            self.redis
                .push(Service::redis("repl-diskless-sync-delay 0").await?);
        }
        if self.variant.has_replica {
            let replica =
                Service::redis(&format!("replicaof 127.0.0.1 {}", self.redis[0].port)).await?;
            let follows = async || {
                replica
                    .ask(&["INFO", "replication"])
                    .ok()
                    .filter(|info| info.contains("master_link_status:up"))
            };
            eventually("the replica follows", follows).await;
            self.redis.push(replica);
        }
        let tls = self.variant.has_tls.then_some(&self.certificate);
        let mut config = centrifugo::config(self.has_apps(), tls, self.redis.first());
        if self.config == room::CONFIG {
            centrifugo::allow_rooms(&mut config);
        }
        for _ in 0..self.variant.shape.gateways() {
            let server = Centrifugo::start(program, config.clone()).await?;
            self.centrifugos.push(server);
        }
        Ok(())
    }

    /// Whether the configuration has the app, which then serves Centrifuge clients too.
    pub(crate) fn has_apps(&self) -> bool {
        self.config.contains("[[apps]]")
    }

    /// Adds the settings of a process that serves clients.
    fn for_clients(&self, mut server: Command) -> Result<Command> {
        let config = self.folder.file("dunlin.toml", self.config)?;
        server.arg("--config").arg(config);
        if !self.has_apps() {
            server.args(["--app", APP]);
        }
        if self.variant.has_tls {
            server.args(self.certificate.arguments()?);
        }
        server.args(self.variant.has_compression.then_some("--compression"));
        Ok(server)
    }

    /// Dunlin's processes that serve clients.
    pub(crate) fn gateways(&self) -> impl Iterator<Item = &Dev> {
        let gateways = self.cluster.iter().flat_map(|it| it.gateways.values());
        self.single.iter().chain(gateways)
    }

    /// One for each process that serves clients. With TLS, it has the name in the certificate.
    pub(crate) fn urls(&self) -> Vec<String> {
        let addresses = self.gateways().map(|gateway| &gateway.clients);
        let addresses = addresses.chain(self.centrifugos.iter().map(|server| &server.address));
        let url = |address: &String| match self.variant.has_tls {
            true => address.replace("127.0.0.1", "wss://localhost"),
            false => format!("ws://{address}"),
        };
        addresses.map(url).collect()
    }

    /// All processes, including NATS or Redis.
    pub(crate) fn pids(&self) -> Result<Vec<u32>> {
        let mut pids = Vec::from_iter(self.gateways().map(|gateway| gateway.pid()));
        pids.extend(self.centrifugos.iter().map(|server| server.pid));
        if let Some(cluster) = &self.cluster {
            let nodes = cluster.nodes.values().map(|node| node.pid());
            pids.extend(nodes.chain(cluster.nats.pid()));
        }
        for redis in &self.redis {
            let info = redis.ask(&["INFO", "server"])?;
            let pid = info.lines().find_map(|it| it.strip_prefix("process_id:"));
            pids.push(pid.context("Redis names no process id")?.parse()?);
        }
        Ok(pids)
    }

    /// The CPU time of all processes.
    pub(crate) fn cpu_s(&self) -> Result<f64> {
        let cpu_s = |pid| Ok(Usage::of(pid)?.cpu.as_secs_f64());
        self.pids()?.into_iter().map(cpu_s).sum()
    }

    /// A command of this version that publishes to the first gateway.
    pub(crate) fn tool(&self, line: &str) -> Command {
        self.tool_at(line, 0)
    }

    pub(crate) fn tool_at(&self, line: &str, gateway: usize) -> Command {
        let mut tool = command(line.split_whitespace());
        tool.env("SSL_CERT_FILE", self.certificate.folder.path("tls.crt"));
        tool.args(["--url", &self.urls()[gateway]]);
        tool
    }
}
