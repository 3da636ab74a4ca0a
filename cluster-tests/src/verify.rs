//! Runs `dunlin verify` against a cluster while a test harms the cluster.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cluster::{APP, Cluster};
use crate::process::command;
use crate::{WAIT_TIMEOUT, referee};

/// Longer than any test; the test stops it earlier.
const LONG: &str = "24h";
/// How long `dunlin verify` waits for late publications, and how long the test waits for
/// `dunlin verify`.
const SETTLE: Duration = Duration::from_secs(40);
const ENDS: Duration = Duration::from_secs(100);

/// The load that `dunlin verify` creates.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub rate: u32,
    pub channels: u32,
    /// Bytes of data in a publication.
    pub size: u32,
}

impl Load {
    /// The load of the bars in `make soak`, which sets `SOAK`; otherwise a load that a
    /// busy machine can handle.
    pub fn of_this_run() -> Self {
        let (rate, channels) = if is_soak() { (2_000, 500) } else { (200, 40) };
        Self {
            rate,
            channels,
            size: 128,
        }
    }
}

/// Whether this is `make soak`.
pub fn is_soak() -> bool {
    std::env::var_os("SOAK").is_some()
}

/// Number of repetitions: `few` normally, `many` in `make soak`.
pub fn times(few: usize, many: usize) -> usize {
    if is_soak() { many } else { few }
}

/// A running `dunlin verify`.
#[derive(Debug)]
pub struct Verify {
    child: Child,
    /// Returns all its notes when it has ended.
    notes: JoinHandle<Vec<String>>,
}

impl Verify {
    /// Starts it against all gateways of a cluster, with more arguments. Returns when it
    /// has begun to publish.
    pub async fn start(cluster: &Cluster, load: Load, arguments: &[&str]) -> Result<Self> {
        let urls: Vec<String> = cluster.gateways.values().map(|dev| dev.url()).collect();
        Self::start_at(&urls, load, arguments).await
    }

    /// Starts `dunlin verify` against these addresses.
    pub async fn start_at(urls: &[String], load: Load, arguments: &[&str]) -> Result<Self> {
        Self::start_command(Self::command(urls, load, arguments)).await
    }

    /// The command that runs `dunlin verify` against these addresses.
    pub fn command(urls: &[String], load: Load, arguments: &[&str]) -> Command {
        let mut command = Self::command_at(urls);
        command
            .args(["--rate", &load.rate.to_string()])
            .args(["--channels", &load.channels.to_string()])
            .args(["--size", &load.size.to_string()])
            .args(arguments);
        command
    }

    /// Starts it in one presence channel, with 1,000 members for each address.
    pub async fn start_in_room(urls: &[String], room: &str) -> Result<Self> {
        let mut command = Self::command_at(urls);
        let members = "--sockets 0 --streams 0 --centrifuge 1000 --reconnect-every 0s --rate 2";
        command.args(["--channel", room]).args(members.split(' '));
        Self::start_command(command).await
    }

    fn command_at(urls: &[String]) -> Command {
        let mut command = command(["verify", "--json", "--app", APP]);
        command
            .args(["--url", &urls.join(","), "--duration", LONG])
            .args(["--settle", &format!("{}s", SETTLE.as_secs())])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Starts a command from [`Self::command`]. Returns when it has begun to publish.
    pub async fn start_command(mut command: Command) -> Result<Self> {
        let mut child = command.spawn()?;
        let stderr = child.stderr.take().context("stderr is piped")?;
        let (mut lines, mut notes) = (BufReader::new(stderr).lines(), Vec::new());
        // If clients cannot be attached, `dunlin verify` exits by itself.
        while let Some(note) = timeout(ENDS, lines.next_line()).await?? {
            if note.contains("publishing") {
                return Ok(Self {
                    child,
                    notes: tokio::spawn(read_notes(lines)),
                });
            }
            notes.push(note);
        }
        bail!("verify did not start to publish: {notes:?}")
    }

    /// Whether the process has ended by itself, as it does when a server refuses a client.
    pub fn has_ended(&self) -> bool {
        self.notes.is_finished()
    }

    /// Makes it stop publishing, wait for publications on their way, and print its
    /// report. All faults must have ended.
    pub async fn judge(self) -> Result<Verdict> {
        let pid = i32::try_from(self.child.id().context("verify has already ended")?)?;
        kill_process(Pid::from_raw(pid).context("a pid")?, Signal::INT)?;
        let output = timeout(ENDS, self.child.wait_with_output())
            .await
            .context("verify did not end")??;
        let notes = timeout(WAIT_TIMEOUT, self.notes).await??;
        let report = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("no report: {notes:?}"))?;
        referee::is_served_again().await?;
        Ok(Verdict {
            report,
            code: output.status.code(),
        })
    }
}

async fn read_notes(mut lines: Lines<BufReader<ChildStderr>>) -> Vec<String> {
    let mut notes = Vec::new();
    while let Ok(Some(note)) = lines.next_line().await {
        if note.contains("has been failing for") {
            referee::verify_fails();
        }
        notes.push(note);
    }
    notes
}

#[derive(Debug)]
pub struct Verdict {
    /// The whole report.
    pub report: Value,
    pub code: Option<i32>,
}

impl Verdict {
    /// A number of the report.
    pub fn figure(&self, name: &str) -> u64 {
        let figure = self.report[name].as_u64();
        figure.unwrap_or_else(|| panic!("no figure {name}: {:#}", self.report))
    }

    /// Checks that nothing was lost, duplicated, reordered or hidden, and that enough was
    /// published.
    pub fn is_kept(&self) {
        let breaches = [
            "lost",
            "duplicated",
            "reordered",
            "silent_gaps",
            "stale_answers",
            "contradictions",
        ];
        let kept = breaches.iter().all(|name| self.figure(name) == 0);
        assert!(
            kept && self.code == Some(0),
            "{:?}: {:#}",
            self.code,
            self.report
        );
    }

    /// Checks that no client was notified of a gap.
    pub fn has_no_gaps(&self) {
        let gaps = self.report["gaps"].as_object();
        assert!(
            gaps.is_some_and(|gaps| gaps.is_empty()),
            "{:#}",
            self.report
        );
    }
}
