//! Sends signals to processes that a test has started.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};

use crate::PATIENCE;

/// Sends a signal. After `SIGSTOP` it returns only when the process has stopped: the signal wakes one
/// thread, and the others go on until that one gets a core.
pub fn send(pid: u32, signal: Signal) -> Result<()> {
    let pid = i32::try_from(pid)?;
    kill_process(Pid::from_raw(pid).context("a pid")?, signal)?;
    let began = Instant::now();
    while signal == Signal::STOP && !has_stopped(pid)? {
        ensure!(began.elapsed() < PATIENCE, "process {pid} does not stop");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn has_stopped(pid: i32) -> Result<bool> {
    // A thread can end meanwhile.
    let threads = Process::new(pid)?.tasks()?.flatten();
    let mut states = threads.filter_map(|thread| Some(thread.stat().ok()?.state));
    Ok(states.all(|state| matches!(state, 'T' | 'Z' | 'X')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_stopped_when_the_signal_is_sent() -> Result<()> {
        let mut child = std::process::Command::new("sleep").arg("60").spawn()?;
        let state = |pid: u32| anyhow::Ok(Process::new(pid.try_into()?)?.stat()?.state);
        let mut states = Vec::new();
        for _ in 0..100 {
            send(child.id(), Signal::STOP)?;
            states.push(state(child.id())?);
            send(child.id(), Signal::CONT)?;
        }
        child.kill()?;
        child.wait()?;
        assert_eq!(states, ['T'; 100]);
        Ok(())
    }
}
