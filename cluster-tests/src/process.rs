//! Starts and stops processes of the real binary.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::nats::Folder;
use crate::usage::Usage;
use crate::{WAIT_TIMEOUT, records, repository, signals, skipped};

/// Path of the program: `TESTED_BINARY`, or else the debug build for clusters under load.
pub fn binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        if let Some(path) = crate::program_in("TESTED_BINARY") {
            return path;
        }
        let cargo = option_env!("CARGO").unwrap_or("cargo");
        let mut build = std::process::Command::new(cargo);
        build
            .args(["build-loaded", "--quiet"])
            .current_dir(repository());
        // Variables that cargo sets for tests would make some build scripts run again,
        // and rebuild half of the binary.
        for (name, _) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
                build.env_remove(name);
            }
        }
        let status = build.status().expect("cargo runs");
        assert!(status.success(), "the binary builds");
        // The path of the test is <target>/<profile>/deps/<name>.
        let test = std::env::current_exe().expect("a test has a path");
        let target = test.ancestors().nth(3);
        let target = target.expect("a test is in target/PROFILE/deps");
        target.join("debug/dunlin")
    });
    &BINARY
}

/// Whether the program is a debug build. Only those read the variables `DUNLIN_TEST_*`, and so only
/// those refuse an invalid value.
pub fn is_debug_build() -> bool {
    static IS_DEBUG: LazyLock<bool> = LazyLock::new(|| {
        let mut probe = command(["completions", "bash"]);
        probe.env("DUNLIN_TEST_CLOCK_OFFSET_S", "invalid");
        let output = probe.as_std_mut().output().expect("the program runs");
        let is_debug = String::from_utf8_lossy(&output.stderr).contains("CLOCK_OFFSET_S");
        let is_missed = !is_debug && binary().ends_with("debug/dunlin");
        assert!(!is_missed, "a debug build was not recognised: {output:?}");
        is_debug
    });
    *IS_DEBUG
}

/// Reports the test as skipped, and returns true, if the program is no debug build.
pub fn is_skipped_in_release() -> bool {
    if !is_debug_build() {
        skipped("only with a debug build");
    }
    !is_debug_build()
}

/// Path of an earlier version, if `OLDER_BINARY` is set.
pub fn older_binary() -> Option<PathBuf> {
    crate::program_in("OLDER_BINARY")
}

/// The program of the earlier version. Without one, the test is reported as skipped.
pub fn older_or_skip() -> Option<PathBuf> {
    let older = older_binary();
    if older.is_none() {
        skipped("OLDER_BINARY names no earlier version");
    }
    older
}

/// A command of the binary. Variables of the environment that would configure it are
/// removed.
pub fn command<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Command {
    command_of(binary(), arguments)
}

/// The same for another binary.
pub fn command_of<S: AsRef<OsStr>>(
    binary: &Path,
    arguments: impl IntoIterator<Item = S>,
) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy().to_uppercase();
        if text.starts_with("DUNLIN_") || text == "RUST_LOG" || text.ends_with("_PROXY") {
            command.env_remove(name);
        }
    }
    command
        .args(arguments)
        .kill_on_drop(true)
        .stdin(Stdio::null());
    command
}

/// Result of a command that has ended.
#[derive(Debug)]
pub struct CommandOutput {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a command until it ends.
pub async fn run<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Result<CommandOutput> {
    run_command(command(arguments), "").await
}

/// Runs a command with this input until it ends.
pub async fn run_command(mut command: Command, input: impl AsRef<[u8]>) -> Result<CommandOutput> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().context("stdin is piped")?;
    let input = input.as_ref().to_vec();
    // Written in its own task, because the command may print before it has read
    // everything.
    let writing = tokio::spawn(async move {
        // A command that ends early does not read its input.
        let _ = stdin.write_all(&input).await;
    });
    let output = timeout(WAIT_TIMEOUT, child.wait_with_output())
        .await
        .context("the command did not end")??;
    writing.abort();
    Ok(CommandOutput {
        status: output.status,
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// A running server process.
#[derive(Debug)]
pub struct ServerProcess {
    child: Child,
    log: PathBuf,
}

impl ServerProcess {
    /// Starts a server and reads the addresses that it prints first. `admin` is the last
    /// one.
    async fn start(mut command: Command) -> Result<(Self, HashMap<String, String>)> {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let folder = records::folder().unwrap_or_else(std::env::temp_dir);
        let log = folder.join(format!("dunlin-test-{}-{number}.log", std::process::id()));
        let file = std::fs::File::create(&log).context("a log file")?;
        let mut child = command.stdout(Stdio::piped()).stderr(file).spawn()?;
        let stdout = child.stdout.take().context("stdout is piped")?;
        let mut lines = BufReader::new(stdout).lines();
        let began = timeout(WAIT_TIMEOUT, addresses(&mut lines)).await;
        let running = Self { child, log };
        match began {
            Ok(Ok(addresses)) => {
                // Keep reading, so that the pipe never fills up.
                tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
                Ok((running, addresses))
            }
            failed => bail!("the server did not start: {failed:?}\n{}", running.log()),
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id().expect("the process is running")
    }

    pub fn usage(&self) -> Result<Usage> {
        Usage::of(self.pid()).with_context(|| format!("the process has died:\n{}", self.log()))
    }

    /// What the process has logged. A thread of the process writes the lines, so they can still be
    /// on their way after a request was answered. This waits until that thread is idle.
    pub fn log(&self) -> String {
        let began = Instant::now();
        let is_writing = |pid| crate::system::is_writing_log(pid, began.elapsed());
        while self.child.id().is_some_and(is_writing) && began.elapsed() < WAIT_TIMEOUT {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Sends SIGTERM and waits until the process ends.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        self.signal(rustix::process::Signal::TERM)?;
        self.ended().await
    }

    /// Kills the process with SIGKILL.
    pub async fn kill(&mut self) -> Result<ExitStatus> {
        self.signal(rustix::process::Signal::KILL)?;
        self.ended().await
    }

    pub fn signal(&self, signal: rustix::process::Signal) -> Result<()> {
        signals::send(self.pid(), signal)
    }

    /// Waits until the process ends.
    pub async fn ended(&mut self) -> Result<ExitStatus> {
        self.ended_within(WAIT_TIMEOUT).await
    }

    /// Waits at most this long until the process ends.
    pub async fn ended_within(&mut self, limit: Duration) -> Result<ExitStatus> {
        Ok(timeout(limit, self.child.wait())
            .await
            .context("the server did not end")??)
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let breach = crate::referee::take_breach();
        assert!(breach.is_none(), "{}", breach.unwrap_or_default());
        // The test may still fail, so a log among the records stays until the next run.
        if records::folder().is_none() {
            let _ = std::fs::remove_file(&self.log);
        }
    }
}

/// A running `dunlin dev` or `dunlin gateway`.
#[derive(Debug)]
pub struct Dev {
    process: ServerProcess,
    /// A configuration file that disappears is a condition.
    _config: Option<Folder>,
    /// Address for clients: `127.0.0.1:PORT`.
    pub clients: String,
    /// Admin address, for health and metrics.
    pub admin: String,
}

impl Dev {
    /// Starts `dunlin dev` with default settings on free ports.
    pub async fn start() -> Result<Self> {
        Self::start_with::<&str>([]).await
    }

    /// Starts `dunlin dev` with more arguments.
    pub async fn start_with<S: AsRef<OsStr>>(
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<Self> {
        let mut command = command(["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.args(arguments);
        Self::start_command(command).await
    }

    /// Starts `dunlin dev` with this configuration file and more arguments.
    pub async fn start_configured(text: &str, arguments: &[&str]) -> Result<Self> {
        let folder = Folder::new()?;
        let file = folder.file("dunlin.toml", text)?;
        let config = [
            "--config",
            file.to_str().context("the path is not valid UTF-8")?,
        ];
        let server = Self::start_with(config.iter().chain(arguments)).await?;
        Ok(Self {
            _config: Some(folder),
            ..server
        })
    }

    /// Starts `dunlin dev` with a limit on open files.
    pub async fn start_with_files(most: u32) -> Result<Self> {
        Self::start_with_files_and(most, &[]).await
    }

    /// Starts `dunlin dev` with a limit on open files, and more arguments.
    pub async fn start_with_files_and(most: u32, arguments: &[String]) -> Result<Self> {
        let limited = format!("ulimit -n {most} && exec \"$0\" \"$@\"");
        let mut command = command_of("bash".as_ref(), ["-c", &limited]);
        command
            .arg(binary())
            .args(["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .args(arguments);
        Self::start_command(command).await
    }

    /// Starts a server with the given command.
    pub async fn start_command(command: Command) -> Result<Self> {
        let (process, mut addresses) = ServerProcess::start(command).await?;
        let clients = addresses.remove("clients").context("a client address")?;
        let admin = addresses.remove("admin").context("an admin address")?;
        crate::referee::add_gateway(&clients, &admin);
        Ok(Self {
            process,
            _config: None,
            clients,
            admin,
        })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.clients)
    }
}

impl Deref for Dev {
    type Target = ServerProcess;

    fn deref(&self) -> &ServerProcess {
        &self.process
    }
}

impl DerefMut for Dev {
    fn deref_mut(&mut self) -> &mut ServerProcess {
        &mut self.process
    }
}

/// A running `dunlin node`.
#[derive(Debug)]
pub struct NodeProcess {
    process: ServerProcess,
    /// Address for other nodes.
    pub quic: String,
    /// Admin address, for health and metrics.
    pub admin: String,
}

impl NodeProcess {
    /// Starts a node with the given command.
    pub async fn start(command: Command) -> Result<Self> {
        let (process, mut addresses) = ServerProcess::start(command).await?;
        let quic = addresses.remove("quic").context("a quic address")?;
        let admin = addresses.remove("admin").context("an admin address")?;
        crate::referee::add_node(&admin);
        Ok(Self {
            process,
            quic,
            admin,
        })
    }

    /// Sends SIGTERM and waits until the node ends. It first gives away its shards, which
    /// may take [`WAIT_TIMEOUT`] as well.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        self.process.signal(rustix::process::Signal::TERM)?;
        self.process.ended_within(2 * WAIT_TIMEOUT).await
    }

    /// Like [`Self::terminate`], but sends a second signal if the node stays for its vote.
    pub async fn terminate_despite_its_vote(&mut self) -> Result<ExitStatus> {
        self.process.signal(rustix::process::Signal::TERM)?;
        let stays = crate::eventually_within(2 * WAIT_TIMEOUT, "the drain ends", async || {
            let log = self.process.log();
            let ends = log.contains("shutting down");
            (ends || log.contains("the vote of this node is needed")).then_some(!ends)
        });
        if stays.await {
            self.process.signal(rustix::process::Signal::TERM)?;
        }
        self.process.ended().await
    }
}

impl Deref for NodeProcess {
    type Target = ServerProcess;

    fn deref(&self) -> &ServerProcess {
        &self.process
    }
}

impl DerefMut for NodeProcess {
    fn deref_mut(&mut self) -> &mut ServerProcess {
        &mut self.process
    }
}

/// Reads the addresses that a server prints first; `admin` is the last one.
async fn addresses(lines: &mut Lines<BufReader<ChildStdout>>) -> Result<HashMap<String, String>> {
    let mut addresses = HashMap::new();
    while let Some(mut text) = lines.next_line().await? {
        // With JSON logs, the whole greeting is one message.
        if let Ok(json) = serde_json::from_str::<serde_json::Value>(&text) {
            text = json["fields"]["message"]
                .as_str()
                .context("a message")?
                .to_owned();
        }
        for line in text.lines() {
            let mut words = line.split_whitespace();
            if let (Some(name @ ("clients" | "quic" | "admin")), Some(address)) =
                (words.next(), words.next())
            {
                let address = address.trim_start_matches("http://");
                let address = address.trim_start_matches("https://");
                addresses.insert(name.to_owned(), address.to_owned());
                if name == "admin" {
                    return Ok(addresses);
                }
            }
        }
    }
    bail!("the server printed no addresses")
}

/// A tool that keeps running, such as `dunlin sub`.
#[derive(Debug)]
pub struct Tool {
    child: Child,
    /// Its stdin, until it is closed.
    pub input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    notes: Lines<BufReader<tokio::process::ChildStderr>>,
}

impl Tool {
    /// Starts a tool with these arguments.
    pub fn start<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Result<Self> {
        Self::start_command(command(arguments))
    }

    /// Starts a tool with the given command.
    pub fn start_command(mut command: Command) -> Result<Self> {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        Ok(Self {
            input: child.stdin.take(),
            output: BufReader::new(child.stdout.take().context("stdout is piped")?).lines(),
            notes: BufReader::new(child.stderr.take().context("stderr is piped")?).lines(),
            child,
        })
    }

    /// Starts `dunlin sub` and waits until it is subscribed.
    pub async fn subscribe(server: &Dev, arguments: &[&str]) -> Result<Self> {
        let url = server.url();
        let mut all = vec!["sub", "--url", &url];
        all.extend(arguments);
        let mut tool = Self::start(all)?;
        tool.note("subscribed").await?;
        Ok(tool)
    }

    pub fn pid(&self) -> Result<u32> {
        self.child.id().context("the tool has ended")
    }

    /// The next line of its output.
    pub async fn line(&mut self) -> Result<String> {
        let next = timeout(WAIT_TIMEOUT, self.output.next_line())
            .await
            .context("no line came")??;
        next.context("it has ended")
    }

    /// The next note on stderr that contains this word.
    pub async fn note(&mut self, word: &str) -> Result<String> {
        let last = self.notes_until(word).await?.pop();
        last.context("a note")
    }

    /// The notes on stderr up to the first that contains this word.
    pub async fn notes_until(&mut self, word: &str) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        loop {
            let next = timeout(WAIT_TIMEOUT, self.notes.next_line())
                .await
                .context("no note came")??;
            let note = next
                .with_context(|| format!("the tool ended without a note that contains {word:?}"))?;
            let is_it = note.contains(word);
            notes.push(note);
            if is_it {
                return Ok(notes);
            }
        }
    }

    /// Writes to its stdin, which stays open.
    pub async fn write(&mut self, text: &str) -> Result<()> {
        let input = self.input.as_mut().context("stdin is closed")?;
        Ok(timeout(WAIT_TIMEOUT, input.write_all(text.as_bytes()))
            .await
            .context("the tool does not read its stdin")??)
    }

    /// Kills the tool. Returns the rest of its output.
    pub async fn kill(mut self) -> Result<CommandOutput> {
        self.child.start_kill()?;
        self.end().await
    }

    /// Waits until the tool ends. Returns the rest of its output.
    pub async fn end(mut self) -> Result<CommandOutput> {
        drop(self.input.take());
        let status = timeout(WAIT_TIMEOUT, self.child.wait())
            .await
            .context("the tool did not end")??;
        let (mut stdout, mut stderr) = (String::new(), String::new());
        self.output.into_inner().read_to_string(&mut stdout).await?;
        self.notes.into_inner().read_to_string(&mut stderr).await?;
        Ok(CommandOutput {
            status,
            stdout,
            stderr,
        })
    }
}
