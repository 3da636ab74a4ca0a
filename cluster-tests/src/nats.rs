//! Starts and stops a real nats-server.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::Instant;

use crate::client::exchange;
use crate::{WAIT_TIMEOUT, repository, signals, skipped};

/// Ports to try. They are below the range for outgoing connections: a client that keeps
/// trying to reach a dead server at a port of that range may connect to itself.
const PORTS: std::ops::Range<u32> = 20_000..32_000;

static STARTED: AtomicU32 = AtomicU32::new(0);

/// A nats-server on its own loopback port.
#[derive(Debug)]
pub struct NatsServer {
    binary: PathBuf,
    child: Option<Child>,
    port: u16,
    folder: Folder,
}

/// The nats-server for tests: `NATS_SERVER`, otherwise the one that scripts/prerequisites
/// has installed, otherwise the one in the `PATH`.
pub fn binary() -> Result<PathBuf> {
    if let Some(named) = crate::program_in("NATS_SERVER") {
        return Ok(named);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    std::iter::once(repository().join("target/tools"))
        .chain(folders)
        .map(|folder| folder.join("nats-server"))
        .find(|file| file.is_file())
        .context("nats-server is not installed: run make test, or set NATS_SERVER to its path")
}

/// The oldest supported nats-server, 2.9: `NATS_SERVER_FLOOR`, otherwise the one that
/// scripts/prerequisites has installed. Without it, reports that the test is skipped.
pub fn floor() -> Option<PathBuf> {
    if let Some(named) = crate::program_in("NATS_SERVER_FLOOR") {
        return Some(named);
    }
    let floor = Some(repository().join("target/tools/floor/nats-server"))
        .filter(|file| version(file).is_ok_and(|version| version.contains("v2.9.")));
    if floor.is_none() {
        skipped("nats-server 2.9 is not installed; run scripts/prerequisites");
    }
    floor
}

/// The version that a nats-server prints, such as `nats-server: v2.15.1`.
pub fn version(binary: &Path) -> Result<String> {
    let output = Command::new(binary).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl NatsServer {
    /// Starts a server with default settings.
    pub async fn start() -> Result<Self> {
        Self::start_with("").await
    }

    /// Starts a server with this configuration. Its listen address is ignored.
    pub async fn start_with(config: &str) -> Result<Self> {
        Self::start_binary(&binary()?, config).await
    }

    /// Starts a server from this binary.
    pub async fn start_binary(binary: &Path, config: &str) -> Result<Self> {
        let mut server = Self::stopped(binary, config)?;
        let mut started = server.restart().await;
        if started.is_err() && server.log().contains("address already in use") {
            server = Self::stopped(binary, config)?;
            started = server.restart().await;
        }
        started?;
        Ok(server)
    }

    /// Reserves a port for a server without starting it.
    pub fn stopped(binary: &Path, config: &str) -> Result<Self> {
        let folder = Folder::new()?;
        folder.file("nats.conf", config)?;
        Ok(Self {
            binary: binary.to_owned(),
            child: None,
            port: free_tcp_port()?,
            folder,
        })
    }

    /// Starts the server at its port, for the first time or again.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill();
        let _ = fs::remove_file(self.folder.path("log"));
        let child = Command::new(&self.binary)
            .args(["--addr", "127.0.0.1", "--port", &self.port.to_string()])
            .arg("--config")
            .arg(self.folder.path("nats.conf"))
            .arg("--log")
            .arg(self.folder.path("log"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(self.folder.path("stderr"))?)
            .spawn()
            .with_context(|| format!("{} does not run", self.binary.display()))?;
        self.child = Some(child);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.log().contains("Server is ready") {
            let ended = self.child.as_mut().map(Child::try_wait).transpose()?;
            if let Some(Some(status)) = ended {
                bail!("nats-server has ended with {status}: {}", self.log());
            }
            if Instant::now() > deadline {
                bail!("nats-server does not serve: {}", self.log());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The server may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// The process id; `None` if the server has ended.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Changes the configuration and makes the server reload it.
    pub async fn reload(&self, config: &str) -> Result<()> {
        let reloads = || self.log().matches("Reloaded server configuration").count();
        let before = reloads();
        self.folder.file("nats.conf", config)?;
        self.signal(Signal::HUP)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while reloads() == before {
            if Instant::now() > deadline {
                bail!(
                    "nats-server did not reload the configuration: {}",
                    self.log()
                );
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Pauses the process with SIGSTOP. Its connections stay open.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Continues a paused process.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        signals::send(self.pid().context("it runs")?, signal)
    }

    /// Address: `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// URL: `nats://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("nats://{}", self.address())
    }

    /// Address of the monitoring page, which needs `http: "127.0.0.1:-1"` in the
    /// configuration.
    pub fn monitor(&self) -> Result<String> {
        let log = self.log();
        let (_, rest) = log
            .split_once("http monitor on ")
            .context("the server has no monitoring address")?;
        let address = rest.split_whitespace().next();
        Ok(address.context("an address")?.to_owned())
    }

    /// What the server reports about each connection, with its subscriptions. The
    /// configuration must contain `http: "127.0.0.1:-1"`.
    pub async fn connections(&self) -> Result<Vec<Value>> {
        // HTTP/1.0 has no chunked responses.
        let request = b"GET /connz?subs=1 HTTP/1.0\r\n\r\n";
        let page = exchange(&self.monitor()?, request).await?.json();
        let connections = page["connections"].as_array();
        Ok(connections.context("connections")?.clone())
    }

    /// Bytes that the server holds for a process (`gateway g1`) that reads too slowly.
    /// Needs monitoring as well.
    pub async fn kept_for(&self, process: &str) -> Result<u64> {
        let connections = self.connections().await?;
        let connection = connections
            .iter()
            .find(|connection| connection["name"] == process);
        let kept = connection.and_then(|connection| connection["pending_bytes"].as_u64());
        kept.with_context(|| format!("{process} is not among {connections:?}"))
    }

    /// How often the server has disconnected a client that read too slowly.
    pub fn slow_consumers(&self) -> usize {
        self.log().matches("Slow Consumer").count()
    }

    /// Its log, and what it has written to stderr.
    pub fn log(&self) -> String {
        ["log", "stderr"]
            .map(|file| fs::read_to_string(self.folder.path(file)).unwrap_or_default())
            .concat()
    }
}

impl Drop for NatsServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A free loopback address in that range, for a server that restarts at the same address.
pub fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_tcp_port()?))
}

fn free_tcp_port() -> Result<u16> {
    free_port(|place| TcpListener::bind(place).is_ok())
}

/// A free port that the system does not give to processes that ask for any port.
pub(crate) fn free_port(is_free: impl Fn((Ipv4Addr, u16)) -> bool) -> Result<u16> {
    let places = PORTS.end - PORTS.start;
    for _ in 0..1_000 {
        // Concurrent test processes start their search at different ports.
        let step =
            STARTED.fetch_add(1, Ordering::Relaxed) + std::process::id().wrapping_mul(37) % 12_000;
        let port = u16::try_from(PORTS.start + step % places)?;
        if reserve(port) && is_free((Ipv4Addr::LOCALHOST, port)) {
            return Ok(port);
        }
    }
    bail!("no port is free")
}

/// The first of `count` free ports in a row, which is a multiple of `count`.
pub fn free_range(count: u16) -> Result<u16> {
    let is_free = |port| reserve(port) && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let (start, end) = (u16::try_from(PORTS.start)?, u16::try_from(PORTS.end)?);
    let mut firsts = (start.next_multiple_of(count)..end - count).step_by(count.into());
    let first = firsts.find(|first| (*first..first + count).all(is_free));
    first.context("no range of ports is free")
}

/// Keeps other tests from choosing a port until this process ends, also while its server is down.
fn reserve(port: u16) -> bool {
    crate::system::hold_until_exit(&format!("dunlin-test-port-{port}"))
}

/// A folder for the files of a test. It is removed when dropped.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn new() -> Result<Self> {
        let name = format!(
            "dunlin-nats-{}-{}",
            std::process::id(),
            STARTED.fetch_add(1, Ordering::Relaxed)
        );
        let path = std::env::temp_dir().join(name);
        // A test that was killed leaves its folder, and process ids repeat.
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    /// The path of a file in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn file(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.path(name);
        fs::write(&path, text)?;
        Ok(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
