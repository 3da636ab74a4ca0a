//! Sends signals to processes that a test has started.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::WAIT_TIMEOUT;
use crate::system::states;

/// Sends a signal. After `SIGSTOP` it returns only when the process has stopped: the signal wakes one
/// thread, and the others go on until that one gets a core.
pub fn send(pid: u32, signal: Signal) -> Result<()> {
    kill_process(Pid::from_raw(pid.try_into()?).context("a pid")?, signal)?;
    let began = Instant::now();
    while signal == Signal::STOP && !has_stopped(pid)? {
        ensure!(
            began.elapsed() < WAIT_TIMEOUT,
            "process {pid} does not stop"
        );
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn has_stopped(pid: u32) -> Result<bool> {
    Ok(states(pid)?
        .iter()
        .all(|state| matches!(state, 'T' | 'Z' | 'X')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_stopped_when_the_signal_is_sent() -> Result<()> {
        let mut child = std::process::Command::new("sleep").arg("60").spawn()?;
        let mut seen = Vec::new();
        for _ in 0..100 {
            send(child.id(), Signal::STOP)?;
            seen.extend(states(child.id())?);
            send(child.id(), Signal::CONT)?;
        }
        child.kill()?;
        child.wait()?;
        assert_eq!(seen, ['T'; 100]);
        Ok(())
    }
}
