//! Starts a cluster of real processes (nats-server, nodes, gateways) on free loopback
//! ports, with certificates from `dunlin certs`.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use proto::shard::SHARDS_DEFAULT;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::client::{get, metric_at, metric_in, sum_in};
use crate::log_kind::LogKind;
use crate::nats::{Folder, NatsServer, free_address, free_port};
use crate::process::{Dev, NodeProcess, binary, command_of, is_debug_build, older_binary, run};
use crate::proxy::UdpProxy;
use crate::verify::is_soak;
use crate::{SETTLES, WAIT_TIMEOUT};

/// The app of all gateways.
pub const APP: &str = "app-id:app-key:app-secret";

/// After a restart, a cluster settles with these in a fraction of the time.
const FEW_SHARDS: u16 = 64;

/// Most channel names to try when looking for channels of one node.
const TRIES_MAX: u32 = 20_000;

/// A cluster. Dropping it ends all its processes.
#[derive(Debug)]
pub struct Cluster {
    pub nats: NatsServer,
    /// Running nodes by name.
    pub nodes: BTreeMap<String, NodeProcess>,
    /// Running gateways by name.
    pub gateways: BTreeMap<String, Dev>,
    /// QUIC address of each node, also while the node is stopped.
    quic: BTreeMap<String, String>,
    /// Addresses at which other nodes reach a node, if they differ from its own, for
    /// example a proxy.
    detours: BTreeMap<String, String>,
    /// Addresses at which a process reaches the bus, if they differ from that of the bus.
    buses: BTreeMap<String, String>,
    /// Fixed addresses of gateways that restart at the same place.
    places: BTreeMap<String, String>,
    /// The binary for processes started from now on.
    pub binary: PathBuf,
    /// For processes started from now on.
    pub log: LogKind,
    /// The number of shards. A test may raise it to [`SHARDS_DEFAULT`] before it starts a node.
    pub shards: u16,
    folder: Folder,
}

impl Cluster {
    /// Starts the bus and makes certificates for these founding nodes.
    pub async fn empty(founders: &[&str]) -> Result<Self> {
        Self::on(NatsServer::start().await?, founders).await
    }

    /// Makes certificates for these founding nodes, and uses the given bus.
    pub async fn on(nats: NatsServer, founders: &[&str]) -> Result<Self> {
        let folder = Folder::new()?;
        let cluster = Self {
            nats,
            nodes: BTreeMap::new(),
            gateways: BTreeMap::new(),
            quic: founders
                .iter()
                .map(|name| Ok(((*name).to_owned(), free_udp_address()?)))
                .collect::<Result<_>>()?,
            detours: BTreeMap::new(),
            buses: BTreeMap::new(),
            places: BTreeMap::new(),
            binary: binary().to_owned(),
            log: LogKind::default(),
            shards: match is_soak() || older_binary().is_some() || !is_debug_build() {
                true => SHARDS_DEFAULT,
                false => FEW_SHARDS,
            },
            folder,
        };
        let made = run(["certs", "init", cluster.certs_text()?]).await?;
        if !made.status.success() {
            bail!("no authority: {made:?}");
        }
        Ok(cluster)
    }

    /// Starts three nodes with all shards and two gateways, and waits until they are ready. They run
    /// the earlier version that `OLDER_BINARY` names, if it is set; processes started later run this
    /// version.
    pub async fn start_older() -> Result<Self> {
        let mut cluster = Self::empty(&["n1", "n2", "n3"]).await?;
        cluster.shards = SHARDS_DEFAULT;
        if let Some(older) = older_binary() {
            println!("begins with {}", older.display());
            cluster.binary = older;
        }
        cluster.add_all().await?;
        cluster.ready().await;
        cluster.binary = binary().to_owned();
        Ok(cluster)
    }

    /// Starts three nodes and two gateways, and waits until they are ready.
    pub async fn start() -> Result<Self> {
        Self::start_on(NatsServer::start().await?).await
    }

    /// Like [`Self::start`], with as many shards as a real cluster.
    pub async fn start_with_all_shards() -> Result<Self> {
        let mut cluster = Self::empty(&["n1", "n2", "n3"]).await?;
        cluster.shards = SHARDS_DEFAULT;
        cluster.add_all().await?;
        cluster.ready().await;
        Ok(cluster)
    }

    /// Starts three nodes and two gateways, and waits until all shards have a standby.
    pub async fn start_with_log(log: LogKind) -> Result<Self> {
        let mut cluster = Self::empty(&["n1", "n2", "n3"]).await?;
        cluster.log = log;
        cluster.add_all().await?;
        cluster.ready().await;
        cluster.protected().await;
        Ok(cluster)
    }

    /// Starts three nodes and two gateways on the given bus, and waits until they are
    /// ready.
    pub async fn start_on(nats: NatsServer) -> Result<Self> {
        let mut cluster = Self::on(nats, &["n1", "n2", "n3"]).await?;
        cluster.add_all().await?;
        cluster.ready().await;
        Ok(cluster)
    }

    /// Starts three nodes and two gateways without waiting until they are ready.
    pub async fn add_all(&mut self) -> Result<()> {
        for name in ["n1", "n2", "n3"] {
            self.add_node(name, &[]).await?;
        }
        for name in ["g1", "g2"] {
            self.add_gateway(name, &[]).await?;
        }
        Ok(())
    }

    /// Makes a process use this address (`HOST:PORT`), for example that of a proxy, to
    /// reach the bus. Takes effect when the process is started next.
    pub fn reach_bus_by(&mut self, process: &str, address: &str) {
        self.buses
            .insert(process.to_owned(), format!("nats://{address}"));
    }

    /// Puts a proxy in front of a founding node. Nodes that are started from now on use
    /// it to reach that node.
    pub async fn reach_node_by_proxy(&mut self, node: &str) -> Result<UdpProxy> {
        let proxy = UdpProxy::start(self.quic.get(node).context("a founder")?).await?;
        self.detours
            .insert(node.to_owned(), proxy.address().to_owned());
        Ok(proxy)
    }

    /// The address from which a founding node sends to the others.
    pub fn sends_from(&self, node: &str) -> Result<SocketAddr> {
        Ok(self.quic.get(node).context("a founder")?.parse()?)
    }

    /// Gives a gateway a fixed address for all its later starts, and returns that address.
    pub fn keep_place(&mut self, gateway: &str) -> Result<String> {
        let address = free_address()?;
        self.places.insert(gateway.to_owned(), address.clone());
        Ok(address)
    }

    fn bus_url(&self, process: &str) -> String {
        let other = self.buses.get(process).cloned();
        other.unwrap_or_else(|| self.nats.url())
    }

    /// The folder with the certificates.
    pub fn certs(&self) -> PathBuf {
        self.folder.path("certs")
    }

    /// The data directory of a node.
    pub fn data(&self, node: &str) -> PathBuf {
        self.folder.path(&format!("data-{node}"))
    }

    fn certs_text(&self) -> Result<&'static str> {
        // Arguments are `'static`. Leaking one path per test is simpler than a lifetime
        // everywhere.
        let text = self.certs().to_str().context("a path")?.to_owned();
        Ok(Box::leak(text.into_boxed_str()))
    }

    /// The command that runs a node, with more arguments.
    pub async fn node_command(&mut self, name: &str, arguments: &[&str]) -> Result<Command> {
        let certs = self.certs_text()?;
        let exists = |file: &str| self.certs().join(file).exists();
        if !exists("tls.crt") && !exists(&format!("{name}.crt")) {
            let made = run(["certs", "node", certs, name]).await?;
            if !made.status.success() {
                bail!("no certificate: {made:?}");
            }
        }
        let detours = &self.detours;
        let founders = self.quic.iter();
        let founders = founders.map(|(name, quic)| detours.get(name).unwrap_or(quic).as_str());
        let founders = founders.collect::<Vec<_>>().join(",");
        let count = self.quic.len().to_string();
        let is_founder = self.quic.contains_key(name);
        let address = match self.quic.get(name) {
            Some(address) => address.clone(),
            None => free_udp_address()?,
        };
        let bus = self.bus_url(name);
        let mut command = command_of(&self.binary, ["node", "--name", name, "--bus", &bus]);
        command
            .args(["--admin", "127.0.0.1:0", "--quic", &address])
            .args(["--join", &founders, "--certs", certs])
            .arg("--data")
            .arg(self.data(name));
        if is_founder {
            command.args(["--bootstrap-expect", &count]);
        }
        if self.shards != SHARDS_DEFAULT {
            command.env("DUNLIN_TEST_SHARDS", self.shards.to_string());
        }
        if let Some(detour) = self.detours.get(name) {
            command.args(["--quic-advertise", detour]);
        }
        if let Some(text) = self.log.of_nodes() {
            let file = self.folder.file(&format!("{name}.toml"), text)?;
            command.arg("--config").arg(file);
        }
        command.args(arguments);
        Ok(command)
    }

    /// Starts or restarts a node.
    pub async fn add_node(&mut self, name: &str, arguments: &[&str]) -> Result<()> {
        let command = self.node_command(name, arguments).await?;
        self.add_node_by(name, command).await
    }

    /// Starts a node with the given command.
    pub async fn add_node_by(&mut self, name: &str, command: Command) -> Result<()> {
        let node = NodeProcess::start(command).await?;
        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    /// The command that runs a gateway, with more arguments.
    pub fn gateway_command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.gateway_without_apps(name);
        match self.log.of_gateways() {
            Some(text) => {
                let file = self.folder.file(&format!("{name}.toml"), text);
                command
                    .arg("--config")
                    .arg(file.expect("the folder is writable"))
            }
            None => command.args(["--app", APP]),
        };
        command.args(arguments);
        command
    }

    /// The command that runs a gateway, without the usual app.
    pub fn gateway_without_apps(&self, name: &str) -> Command {
        let bus = self.bus_url(name);
        let mut command = command_of(&self.binary, ["gateway", "--name", name, "--bus", &bus]);
        let place = self.places.get(name).map_or("127.0.0.1:0", String::as_str);
        command.args(["--listen", place, "--admin", "127.0.0.1:0"]);
        command
    }

    /// Starts or restarts a gateway.
    pub async fn add_gateway(&mut self, name: &str, arguments: &[&str]) -> Result<()> {
        let command = self.gateway_command(name, arguments);
        self.add_gateway_by(name, command).await
    }

    /// Replaces the file of [`Self::add_gateways_of`].
    pub fn set_apps(&self, apps: &str) -> Result<PathBuf> {
        self.folder.file("apps.toml", apps)
    }

    /// Starts gateways with this app configuration, and waits until the cluster is ready.
    pub async fn add_gateways_of(&mut self, apps: &str, names: &[&str]) -> Result<()> {
        let path = self.set_apps(apps)?;
        let path = path.to_str().context("the path is not valid UTF-8")?;
        let bus = self.nats.url();
        for name in names {
            let gateway = ["gateway", "--name", name, "--bus", &bus, "--config", path];
            let at = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
            let command = command_of(&self.binary, gateway.iter().chain(&at));
            self.add_gateway_by(name, command).await?;
        }
        self.ready().await;
        Ok(())
    }

    /// Starts a gateway with the given command.
    pub async fn add_gateway_by(&mut self, name: &str, mut command: Command) -> Result<()> {
        // No load balancer needs time to notice that the gateway is leaving.
        command.env("DUNLIN_DRAIN_DELAY_S", "0");
        let gateway = Dev::start_command(command).await?;
        self.gateways.insert(name.to_owned(), gateway);
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub async fn kill_node(&mut self, name: &str) -> Result<()> {
        let mut node = self.nodes.remove(name).context("it runs")?;
        node.kill().await?;
        Ok(())
    }

    /// Kills a gateway with SIGKILL.
    pub async fn kill_gateway(&mut self, name: &str) -> Result<()> {
        let mut gateway = self.gateways.remove(name).context("it runs")?;
        gateway.kill().await?;
        Ok(())
    }

    /// The admin addresses of all running processes, by name.
    pub fn admins(&self) -> BTreeMap<&str, &str> {
        let nodes = self.nodes.iter().map(|(name, node)| (name, &node.admin));
        let gateways = self.gateways.iter().map(|(name, dev)| (name, &dev.admin));
        nodes
            .chain(gateways)
            .map(|(name, admin)| (name.as_str(), admin.as_str()))
            .collect()
    }

    /// Finds channels that a node owns.
    pub async fn channels_of(&self, node: &str, count: usize) -> Result<Vec<String>> {
        self.channels_like("room", node, count).await
    }

    /// Finds channels with this prefix that a node owns, by trying names.
    pub async fn channels_like(
        &self,
        prefix: &str,
        node: &str,
        count: usize,
    ) -> Result<Vec<String>> {
        let gateway = self.gateways.values().next().context("a gateway")?;
        let mut found = Vec::new();
        let mut number = 0;
        while found.len() < count {
            if number >= TRIES_MAX {
                bail!("node {node} owns too few shards to find {count} of its channels");
            }
            let name = format!("{prefix}-{number}");
            number += 1;
            // A shard that is moving has no owner.
            let channel = Self::inspect_channel(&gateway.admin, &name).await;
            if channel.is_ok_and(|channel| channel["owner"]["id"] == node) {
                found.push(name);
            }
        }
        Ok(found)
    }

    /// A running gateway.
    pub fn gateway(&self, name: &str) -> &Dev {
        &self.gateways[name]
    }

    /// A running node.
    pub fn node(&self, name: &str) -> &NodeProcess {
        &self.nodes[name]
    }

    /// Waits until all processes report that they are ready. Panics with their answers if
    /// they do not.
    pub async fn ready(&self) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        for (name, admin) in self.admins() {
            loop {
                let answer = get(admin, "/readyz").await;
                let reports = match &answer {
                    Ok(answer) if answer.status == 200 => break,
                    Ok(answer) => &answer.body,
                    Err(error) => &error.to_string(),
                };
                assert!(Instant::now() < deadline, "{name} is not ready: {reports}");
                sleep(Duration::from_millis(10)).await;
            }
        }
    }

    /// Waits until every shard is at its intended owner and has a standby, and all nodes
    /// know it. Panics with what each node reports if that takes too long.
    pub async fn protected(&self) {
        let began = Instant::now();
        loop {
            let mut reports = BTreeMap::new();
            for (name, node) in &self.nodes {
                let page = get(&node.admin, "/metrics").await;
                let page = page.map(|page| page.body).unwrap_or_default();
                let figures = [
                    "dunlin_shards_without_standby",
                    "dunlin_shards_moving",
                    "dunlin_map_version",
                ]
                .map(|name| metric_in(&page, name, &[]).ok());
                reports.insert(name, figures);
            }
            let version = reports.values().next().map(|[.., version]| *version);
            let are_settled = |[bare, moving, knows]: &[Option<f64>; 3]| {
                (*bare, *moving, Some(*knows)) == (Some(0.0), Some(0.0), version)
            };
            if reports.values().all(are_settled) {
                return;
            }
            if began.elapsed() >= SETTLES {
                let logs = self.nodes.iter().map(|(name, node)| {
                    let log = node.log();
                    let last: Vec<&str> = log.lines().rev().take(5).collect();
                    format!("{name}: {}", last.join("\n"))
                });
                let logs: Vec<String> = logs.collect();
                let gossip = self.gossip().await;
                panic!(
                    "shards without a standby, shards that move, and the map's version: {reports:?}\ngossip at each node: {gossip:?}\n{}",
                    logs.join("\n")
                );
            }
            // The pages are large, so reading them takes CPU from the nodes.
            let pause = (began.elapsed() / 10).max(Duration::from_millis(50));
            sleep(pause.min(Duration::from_millis(200))).await;
        }
    }

    /// The state of each node in the gossip of each node.
    async fn gossip(&self) -> BTreeMap<&str, Vec<(Value, Value)>> {
        let mut gossip = BTreeMap::new();
        for (name, node) in &self.nodes {
            let nodes = Self::inspect(&node.admin, "nodes")
                .await
                .unwrap_or_default();
            let nodes = nodes["nodes"].as_array().cloned().unwrap_or_default();
            let of = |node: &Value| (node["name"].clone(), node["gossip"].clone());
            gossip.insert(name.as_str(), nodes.iter().map(of).collect());
        }
        gossip
    }

    /// The name of the leader. Waits if an election is under way: nodes serve meanwhile, so a
    /// cluster can be ready without a leader.
    pub async fn leader(&self) -> Result<String> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(leader) = self.present_leader().await {
                return Ok(leader);
            }
            sleep(Duration::from_millis(50)).await;
        }
        bail!("no node has become the leader")
    }

    /// The name of the node that leads now.
    pub async fn present_leader(&self) -> Option<String> {
        for (name, node) in &self.nodes {
            let leads = metric_at(&node.admin, "dunlin_raft_is_leader", &[]).await;
            if leads.is_ok_and(|leads| leads > 0.0) {
                return Some(name.clone());
            }
        }
        None
    }

    /// The node to harm next: every third time the leader, otherwise the follower that
    /// owns most shards.
    pub async fn victim(&self, turn: usize) -> Result<String> {
        let leader = self.leader().await?;
        if turn.is_multiple_of(3) {
            return Ok(leader);
        }
        // A node that was stalled has no shards for some seconds.
        let mut most = (-1.0, String::new());
        for (name, node) in &self.nodes {
            let owned = metric_at(&node.admin, "dunlin_shards_owned", &[]).await?;
            if owned > most.0 && *name != leader {
                most = (owned, name.clone());
            }
        }
        Ok(most.1)
    }

    /// What a process reports about `nodes`, `gateways` or `shards`.
    pub async fn inspect(admin: &str, what: &str) -> Result<Value> {
        let answer = get(admin, &format!("/admin/inspect/{what}")).await?;
        if answer.status != 200 {
            bail!("{}: {}", answer.status, answer.body);
        }
        Ok(answer.json())
    }

    /// What a process reports about a channel.
    pub async fn inspect_channel(admin: &str, name: &str) -> Result<Value> {
        Self::inspect(admin, &format!("channel?app=app-id&name={name}")).await
    }

    /// The sum of a metric over all its labels and all nodes.
    pub async fn sum_at_nodes(&self, name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for node in self.nodes.values() {
            let page = get(&node.admin, "/metrics").await?.body;
            sum += sum_in(&page, name)?;
        }
        Ok(sum)
    }

    /// What a process reports about one node or gateway (`what`: `nodes`, `gateways`).
    pub async fn inspect_one(admin: &str, what: &str, name: &str) -> Result<Value> {
        let all = Self::inspect(admin, what).await?;
        let list = all[what].as_array().context("a list")?;
        let one = list.iter().find(|one| one["name"] == name);
        one.cloned()
            .with_context(|| format!("{name} is not among {all}"))
    }
}

/// Shifts the wall clock of a process by this many seconds. Works in debug builds only.
pub fn with_wrong_clock(mut command: Command, offset_s: i64) -> Command {
    command.env("DUNLIN_TEST_CLOCK_OFFSET_S", offset_s.to_string());
    command
}

/// Whether a process reports that it is ready.
pub async fn is_ready(admin: &str) -> Option<()> {
    let answer = get(admin, "/readyz").await.ok()?;
    (answer.status == 200).then_some(())
}

/// A free UDP port on loopback, for a node that restarts at the same address.
pub fn free_udp_address() -> Result<String> {
    let port = free_port(|place| UdpSocket::bind(place).is_ok())?;
    Ok(format!("127.0.0.1:{port}"))
}

/// Time in which everything must work again after the bus has returned.
pub const BUS_HEALS: Duration = Duration::from_secs(10);
