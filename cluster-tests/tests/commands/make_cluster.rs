//! `make cluster` works as described, and leaves nothing behind.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use cluster_tests::cluster::is_ready;
use cluster_tests::nats::{Folder, free_range};
use cluster_tests::process::{CommandOutput, Tool, binary, command, run_command};
use cluster_tests::{WAIT_TIMEOUT, eventually, nats, repository};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::protocols::clients::run_node_test;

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
        Self::spawn(Self::in_sources(base)?).await
    }

    /// The command for a copy of the script.
    fn command(script: &Path, base: u16) -> Result<Command> {
        // If tests run in the background, SIGINT may be ignored, and a shell cannot
        // handle signals that were ignored when it started.
        let mut command = Command::new("env");
        command
            .arg("--default-signal=INT")
            .arg(script)
            .env("CLUSTER_PORTS", base.to_string())
            .env("NATS_SERVER", nats::binary()?);
        Ok(command)
    }

    /// The command for `scripts/cluster`, with the tested program.
    fn in_sources(base: u16) -> Result<Command> {
        let mut command = Self::command(&repository().join("scripts/cluster"), base)?;
        command.env("CLUSTER_BINARY", binary());
        Ok(command)
    }

    async fn spawn(mut command: Command) -> Result<Self> {
        let mut child = command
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
        while let Some(line) = timeout(WAIT_TIMEOUT, self.lines.next_line()).await?? {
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
        let ended = timeout(WAIT_TIMEOUT, self.child.wait()).await;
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

/// Runs the script with these ports and arguments until it ends.
async fn run_script(base: u16, arguments: &[&str]) -> Result<CommandOutput> {
    let mut script = Script::in_sources(base)?;
    script.args(arguments);
    run_command(script, "").await
}

/// Runs a tool with this input.
async fn tool(arguments: &[&str], input: &str) -> Result<CommandOutput> {
    let ended = run_command(command(arguments), input).await?;
    assert!(ended.status.success(), "{ended:?}");
    Ok(ended)
}

#[tokio::test]
async fn a_cluster_of_one_command_works_and_leaves_nothing_behind() -> Result<()> {
    let base = free_range(PORTS)?;
    let mut script = Script::start(base).await?;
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
    let base = free_range(PORTS)?;
    let mut script = Script::start(base).await?;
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
    let base = free_range(PORTS)?;
    let port = base + 1;
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let ended = run_script(base, &[]).await?;
    assert!(!ended.status.success(), "{ended:?}");
    assert!(ended.stderr.contains("g1 has ended"), "{ended:?}");
    assert!(ended.stderr.contains(&port.to_string()), "{ended:?}");
    let folder = ended.stderr.split("logs are in ").nth(1);
    let folder = folder.and_then(|rest| rest.split(".\n").next());
    std::fs::remove_dir_all(folder.context("where the logs are")?)?;
    Ok(())
}

#[tokio::test]
async fn the_tour_works_as_written() -> Result<()> {
    let base = free_range(PORTS)?;
    let places = [
        ("CLUSTER_PORTS", base.to_string()),
        ("DUNLIN_URL", format!("http://127.0.0.1:{}", base + 1)),
        ("NATS_SERVER", nats::binary()?.display().to_string()),
    ];
    run_node_test("tour.test.mjs", &places, String::new).await
}

#[tokio::test]
async fn the_copy_in_a_package_runs_five_gateways_without_the_sources() -> Result<()> {
    let (package, base) = (Folder::new()?, free_range(PORTS)?);
    let copy = package.path("a package/packaging/local-cluster");
    std::fs::create_dir_all(package.path("a package/packaging"))?;
    std::fs::copy(repository().join("scripts/cluster"), &copy)?;
    std::os::unix::fs::symlink(binary(), package.path("a package/dunlin"))?;
    let mut command = Script::command(&copy, base)?;
    command.env("CLUSTER_GATEWAYS", "5").current_dir("/");
    let mut script = Script::spawn(command).await?;
    script.value_of("Three nodes and five gateways")?;
    let url = |gateway: u16| format!("http://127.0.0.1:{}", base + gateway);
    let mut subscriber = Tool::start(["sub", "logs", "--url", &url(1)])?;
    subscriber.note("subscribed").await?;
    let shell = async |part: &str| {
        let line = script.printed.iter().find(|line| line.contains(part));
        let mut shell = Command::new("sh");
        shell.args(["-c", line.context("a printed command")?]);
        run_command(shell, "").await
    };
    assert!(shell(&url(5)).await?.status.success());
    subscriber.line().await?;
    assert_eq!(shell(" kill n2").await?.stdout, "n2 was killed.\n");

    for (arguments, code, words) in [
        (&["start", "g6"][..], 64, "there is no process 'g6'"),
        (&["kill"], 64, "usage:"),
        (&["stop", "n1"], 64, "usage:"),
        (&[], 1, "already running"),
    ] {
        let ended = run_script(base, arguments).await?;
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        assert!(ended.stderr.contains(words), "{ended:?}");
    }
    script.interrupt().await?;
    let ended = run_script(base, &["start", "g3"]).await?;
    assert!(ended.stderr.contains("no cluster is running"), "{ended:?}");
    Ok(())
}
