//! A Linux namespace that only a test and the processes that it starts can see. A process
//! keeps it alive until this value is dropped.

use std::ffi::OsStr;
use std::process::Stdio;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::WAIT_TIMEOUT;

/// A Linux namespace that lives as long as this value.
#[derive(Debug)]
pub(crate) struct Namespace {
    holder: Child,
    kind: &'static str,
    is_root: bool,
    /// The output of the script's variable `$output`.
    pub(crate) output: String,
}

impl Namespace {
    /// Creates a namespace (`--mount` or `--net`) and runs a shell script in it, with
    /// `argument` as `$0`. Returns `None` if the script fails, or if tests may not create
    /// namespaces on this machine.
    pub(crate) async fn make(
        kind: &'static str,
        script: &str,
        argument: impl AsRef<OsStr>,
    ) -> Result<Option<Self>> {
        let is_root = rustix::process::getuid().is_root();
        let mut command = Command::new("unshare");
        if !is_root {
            command.args(["--user", "--map-root-user"]);
        }
        let script = format!("{script} && echo \"made $output\" && exec sleep infinity");
        command.args([kind, "sh", "-c", &script]).arg(argument);
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let Ok(mut holder) = command.kill_on_drop(true).spawn() else {
            return Ok(None);
        };
        let stdout = holder.stdout.take().context("stdout is piped")?;
        let mut lines = BufReader::new(stdout).lines();
        let output = timeout(WAIT_TIMEOUT, lines.next_line()).await;
        let made = output.context("no namespace in time, and no refusal")??;
        Ok(made.map(|line| Self {
            holder,
            kind,
            is_root,
            output: line.trim_start_matches("made").trim().to_owned(),
        }))
    }

    /// The same command, run inside the namespace.
    pub(crate) fn within(&self, command: &Command) -> Result<Command> {
        Ok(self.within_that_of(self.pid()?, command))
    }

    /// The same command, run in the namespace of a process that the script has started.
    pub(crate) fn within_that_of(&self, pid: u32, command: &Command) -> Command {
        let command = command.as_std();
        let mut inside = Command::new("nsenter");
        if !self.is_root {
            inside.args(["--user", "--preserve-credentials"]);
        }
        inside.args([self.kind, "--target", &pid.to_string(), "--"]);
        inside
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Id of the process that keeps the namespace alive.
    pub(crate) fn pid(&self) -> Result<u32> {
        self.holder
            .id()
            .context("the namespace does not exist any more")
    }
}
