//! CPU time and memory of processes, and helper processes.

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, anyhow};
pub(super) use runtime::system::{Usage, open_files};
use runtime::system::{command_line, peers_of, usage};

/// The sum of several processes, or `None` without any.
pub(super) fn usage_of_all(pids: &[u32]) -> anyhow::Result<Option<Usage>> {
    let usages = pids.iter().map(|pid| usage(*pid));
    Ok(usages.reduce(|sum, next| Ok(sum? + next?)).transpose()?)
}

/// The usage of some processes and of this one, at one moment.
pub(super) struct Processes(Vec<(u32, Usage)>);

/// The CPU time of a process.
#[derive(Debug)]
pub(super) struct Cpu {
    pub(super) pid: u32,
    /// The name of the program; for Dunlin also the command.
    pub(super) process: String,
    pub(super) seconds: f64,
}

impl Processes {
    pub(super) fn of(pids: &[u32]) -> anyhow::Result<Self> {
        let own = std::process::id();
        let usages = pids.iter().copied().chain([own]);
        let usages = usages.map(|pid| Ok((pid, usage(pid)?)));
        usages.collect::<anyhow::Result<_>>().map(Self)
    }

    pub(super) fn cpu_until_now(&self) -> anyhow::Result<Vec<Cpu>> {
        let cpu = self.0.iter().map(|(pid, before)| {
            Ok(Cpu {
                pid: *pid,
                process: process_name(*pid)?,
                seconds: usage(*pid)?.cpu_since(before),
            })
        });
        cpu.collect()
    }
}

fn process_name(pid: u32) -> anyhow::Result<String> {
    let line =
        command_line(pid).with_context(|| format!("could not read the name of process {pid}"))?;
    let mut words = line.iter().map(String::as_str);
    let program = words.next().unwrap_or_default();
    let program = program.rsplit('/').next().unwrap_or_default();
    // Only the command, because later arguments can be secrets.
    let command = words
        .next()
        .filter(|word| word.chars().all(char::is_alphabetic));
    Ok(match command {
        Some(command) if program == "dunlin" && !command.is_empty() => format!("dunlin {command}"),
        _ => program.to_owned(),
    })
}

/// Another process of this binary, controlled by lines on its stdin. It ends when its
/// stdin closes, and is killed when the `Helper` is dropped.
pub(super) struct Helper {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Helper {
    pub(super) fn start(
        arguments: &[String],
        environment: impl IntoIterator<Item = (&'static str, String)>,
    ) -> anyhow::Result<Self> {
        let binary = std::env::current_exe().context("could not find this binary")?;
        let mut child = Command::new(binary)
            .args(arguments)
            .envs(environment)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("could not start `dunlin {}`", arguments.join(" ")))?;
        let output = child
            .stdout
            .take()
            .map(BufReader::new)
            .context("the helper has no stdout")?;
        Ok(Self {
            input: child.stdin.take(),
            child,
            output,
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the next line of its output.
    pub(super) fn line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        if self
            .output
            .read_line(&mut line)
            .context("could not read from a helper process")?
            == 0
        {
            let status = self
                .child
                .wait()
                .context("could not wait for a helper process")?;
            return Err(anyhow!("a helper process stopped unexpectedly: {status}"));
        }
        Ok(line.trim_end().to_owned())
    }

    /// Sends a line to its stdin.
    pub(super) fn ask(&mut self, line: &str) -> anyhow::Result<()> {
        let input = self.input.as_mut().context("the helper has no stdin")?;
        writeln!(input, "{line}").context("could not write to a helper process")
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        drop(self.input.take());
        // The child has not been waited for, so its process id is still valid.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The number of established connections to a local port from the network
/// `127.0.NETWORK.0/24`.
pub(super) fn established_from(network: u8, port: u16) -> anyhow::Result<usize> {
    let peers = peers_of(port).context("could not list the connections of stalled subscribers")?;
    let is_counted = |peer: &Ipv4Addr| peer.octets()[..3] == [127, 0, network];
    Ok(peers.into_iter().filter(is_counted).count())
}

/// Nanoseconds of the monotonic clock, which all processes of a machine share.
pub(super) fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}
