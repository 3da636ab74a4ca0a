//! `make cluster` works as described, and leaves nothing behind.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use cluster_tests::cluster::is_ready;
use cluster_tests::process::{CommandOutput, Tool, binary, command, run_command};
use cluster_tests::{PATIENCE, eventually, nats, repository};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// The script uses ports from its base up to this distance.
const PORTS: u16 = 40;

/// The running script, and its output so far.
struct Script {
    child: Child,
    pid: Pid,
    lines: Lines<BufReader<ChildStdout>>,
    printed: Vec<String>,
}

impl Script {
    /// Starts the script with these ports, and waits until it reports that the cluster is
    /// ready.
    async fn start(base: u16) -> Result<Self> {
        // If tests run in the background, SIGINT may be ignored, and a shell cannot
        // handle signals that were ignored when it started.
        let mut child = Command::new("env")
            .args(["--default-signal=INT", "scripts/cluster"])
            .current_dir(repository())
            .env("CLUSTER_BINARY", binary())
            .env("CLUSTER_PORTS", base.to_string())
            .env("NATS_SERVER", nats::binary()?)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()?;
        let pid = i32::try_from(child.id().context("it runs")?)?;
        let pid = Pid::from_raw(pid).context("a pid")?;
        let stdout = child.stdout.take().context("stdout is piped")?;
        let mut script = Self {
            child,
            pid,
            lines: BufReader::new(stdout).lines(),
            printed: Vec::new(),
        };
        script.line("Ctrl-C").await?;
        Ok(script)
    }

    /// Waits for a line that contains these words.
    async fn line(&mut self, words: &str) -> Result<String> {
        while let Some(line) = timeout(PATIENCE, self.lines.next_line()).await?? {
            self.printed.push(line.clone());
            if line.contains(words) {
                return Ok(line);
            }
        }
        bail!(
            "the script ended without printing {words:?}: {:?}",
            self.printed
        )
    }

    /// The first process that the script started with this name.
    fn process(&self, name: &str) -> Result<Pid> {
        let all = self.value_of("by name")?;
        let mut all = all.split(", ").filter_map(|one| one.split_once(' '));
        let (_, pid) = all
            .find(|(process, _)| *process == name)
            .context("a process")?;
        Pid::from_raw(pid.parse()?).context("a pid")
    }

    /// Starts the script with free ports. Retries if another process takes one of them
    /// first.
    async fn start_anywhere() -> Result<(Self, u16)> {
        let mut failure = None;
        for base in free_bases().take(3) {
            match Self::start(base).await {
                Ok(script) => return Ok((script, base)),
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.context("no ports are free")?)
    }

    /// The child processes of the script.
    fn children(&self) -> Result<Vec<u32>> {
        let pid = self.pid.as_raw_nonzero();
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        let pids = children.split_whitespace().map(str::parse);
        Ok(pids.collect::<Result<_, _>>()?)
    }

    /// The rest of the line that begins with this word.
    fn value_of(&self, word: &str) -> Result<&str> {
        let rest = |line: &'_ String| line.trim_start().starts_with(word);
        let line = self.printed.iter().find(|line| rest(line));
        let line = line.with_context(|| format!("{word:?} in {:?}", self.printed))?;
        Ok(line.trim_start()[word.len()..].trim())
    }

    /// Sends SIGINT, as Ctrl-C does, and waits until the script ends.
    async fn interrupt(&mut self) -> Result<()> {
        kill_process(self.pid, Signal::INT)?;
        let ended = timeout(PATIENCE, self.child.wait()).await;
        let status = ended.context("the script did not end")??;
        assert!(status.success(), "{status}");
        Ok(())
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // After a failure, the script still has to stop its processes.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(self.pid, Signal::TERM);
        }
    }
}

/// Ranges of free ports. Concurrent test processes start their search at different ports.
fn free_bases() -> impl Iterator<Item = u16> {
    let places = (20_000..32_000 - PORTS).step_by(usize::from(PORTS));
    let skip = std::process::id() as usize % places.len();
    let free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let bases = places.clone().skip(skip).chain(places);
    bases.filter(move |base| (*base..base + PORTS).all(free))
}

/// Runs a tool with this input.
async fn tool(arguments: &[&str], input: &str) -> Result<CommandOutput> {
    let ended = run_command(command(arguments), input).await?;
    assert!(ended.status.success(), "{ended:?}");
    Ok(ended)
}

#[tokio::test]
async fn a_cluster_of_one_command_works_and_leaves_nothing_behind() -> Result<()> {
    let (mut script, base) = Script::start_anywhere().await?;
    let url = |gateway: u16| format!("http://127.0.0.1:{}", base + gateway);

    let mut subscriber = Tool::start(["sub", "logs", "--url", &url(1)])?;
    subscriber.note("subscribed").await?;
    tool(&["pub", "logs", "--url", &url(2)], "hello\n").await?;
    assert_eq!(subscriber.line().await?, "hello");
    let admin = format!("127.0.0.1:{}", base + 6);
    let nodes = tool(&["inspect", "nodes", "--admin", &admin], "").await?;
    for name in ["n1", "n2", "n3"] {
        assert!(nodes.stdout.contains(name), "{nodes:?}");
    }

    let children = script.children()?;
    assert!(children.len() >= 6, "{children:?}");
    let folder = script.value_of("logs")?.to_owned();
    assert!(Path::new(&folder).join("n1.log").is_file(), "{folder}");
    let file = format!("{folder}/gateway.toml");
    let settings = tool(&["config", "gateway", "--config", &file], "").await?;
    assert!(
        settings.stdout.contains("client_events = true"),
        "{settings:?}"
    );
    script.interrupt().await?;
    for pid in children {
        assert!(!Path::new(&format!("/proc/{pid}")).exists(), "{pid} lives");
    }
    assert!(!Path::new(&folder).exists(), "{folder} is still there");
    Ok(())
}

#[tokio::test]
async fn a_killed_process_can_be_restarted_while_the_others_keep_running() -> Result<()> {
    let (mut script, base) = Script::start_anywhere().await?;
    let url = |gateway: u16| format!("http://127.0.0.1:{}", base + gateway);
    let mut subscriber = Tool::start(["sub", "logs", "--url", &url(2)])?;
    subscriber.note("subscribed").await?;
    for (name, admin) in [("n2", Some(12)), ("g1", Some(6)), ("nats", None)] {
        kill_process(script.process(name)?, Signal::KILL)?;
        script
            .line(&format!(
                "{name} was ended by signal 9; the others keep running"
            ))
            .await?;
        if name != "nats" {
            tool(&["pub", "logs", "--url", &url(2)], "without it\n").await?;
            assert_eq!(subscriber.line().await?, "without it");
        }
        script.line(&format!("To restart {name}")).await?;
        let command = script.line("  ").await?;
        let mut shell = Command::new("sh");
        shell.args(["-c", command.trim()]).current_dir("/");
        let ended = run_command(shell, "").await?;
        assert!(ended.status.success(), "{ended:?}");
        script.line(&format!("{name} was restarted")).await?;
        let ready = format!("127.0.0.1:{}", base + admin.unwrap_or(6));
        eventually(&format!("{name} serves"), async || is_ready(&ready).await).await;
    }
    let folder = script.value_of("logs")?.to_owned();
    let children = script.children()?;
    script.interrupt().await?;
    for pid in children {
        assert!(!Path::new(&format!("/proc/{pid}")).exists(), "{pid} lives");
    }
    assert!(!Path::new(&folder).exists(), "{folder} is still there");
    Ok(())
}

#[tokio::test]
async fn a_port_in_use_is_reported() -> Result<()> {
    // Not where the other test begins.
    let base = free_bases().nth(9).context("no ports are free")?;
    let port = base + 1;
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let mut script = Command::new("scripts/cluster");
    script
        .current_dir(repository())
        .env("CLUSTER_BINARY", binary())
        .env("CLUSTER_PORTS", base.to_string())
        .env("NATS_SERVER", nats::binary()?);
    let ended = run_command(script, "").await?;
    assert!(!ended.status.success(), "{ended:?}");
    assert!(ended.stderr.contains("g1 has ended"), "{ended:?}");
    assert!(ended.stderr.contains(&port.to_string()), "{ended:?}");
    let folder = ended.stderr.split("logs are in ").nth(1);
    let folder = folder.and_then(|rest| rest.split(".\n").next());
    std::fs::remove_dir_all(folder.context("where the logs are")?)?;
    Ok(())
}
