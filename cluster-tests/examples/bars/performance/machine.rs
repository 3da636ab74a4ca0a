//! The hardware and the versions of a run.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use cluster_tests::nats;
use cluster_tests::process::binary;

/// Two sentences for the page.
pub(super) fn describe(centrifugo: &Path) -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let cpus = fs::read_to_string("/proc/cpuinfo")?;
    let kind = if cpus.contains(" hypervisor") {
        "virtual cores"
    } else {
        "cores"
    };
    // Linux names no model on ARM.
    let model = cpus
        .lines()
        .find_map(|line| line.strip_prefix("model name\t: "));
    let model = model.unwrap_or(std::env::consts::ARCH);
    let memory_kib: f64 =
        number_after(&fs::read_to_string("/proc/meminfo")?, "MemTotal:")?.parse()?;
    Ok(format!(
        "**Machine:** {cores} {kind} ({model}), {:.1} GiB, Linux {}. **Versions:** Dunlin at commit {}, nats-server {}, Centrifugo {}, Redis {}.",
        memory_kib / 1_048_576.0,
        number_after(&fs::read_to_string("/proc/version")?, "version")?,
        commit_of_dunlin()?,
        version(&nats::binary()?, "--version", ": v")?,
        version_of_centrifugo(centrifugo)?,
        version(Path::new("redis-server"), "--version", "v=")?,
    ))
}

fn output_of(program: &Path, argument: &str) -> Result<String> {
    let output = Command::new(program).arg(argument).output();
    let output = output.with_context(|| format!("could not start {}", program.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn version(program: &Path, argument: &str, label: &str) -> Result<String> {
    number_after(&output_of(program, argument)?, label)
}

/// Between two releases, the version would name the earlier one.
fn commit_of_dunlin() -> Result<String> {
    let version = output_of(binary(), "--version")?;
    let rest = version.split_once("commit ").map(|(_, rest)| rest);
    let (commit, _) = rest
        .and_then(|rest| rest.split_once(','))
        .context("dunlin --version names no commit")?;
    Ok(commit.to_owned())
}

/// After `go install`, Centrifugo calls itself 0.0.0, but Go has written the version into the file.
fn version_of_centrifugo(program: &Path) -> Result<String> {
    let stated = version(program, "version", "Centrifugo v")?;
    if stated != "0.0.0" {
        return Ok(stated);
    }
    let bytes = fs::read(program).context("CENTRIFUGO must be the path of the program")?;
    let module = "mod\tgithub.com/centrifugal/centrifugo/v6\tv";
    number_after(&String::from_utf8_lossy(&bytes), module)
}

/// The digits and dots that follow a label.
fn number_after(text: &str, label: &str) -> Result<String> {
    let number = text.split_once(label).and_then(|(_, rest)| {
        let is_end = |letter: char| !letter.is_ascii_digit() && letter != '.';
        rest.trim_start().split(is_end).next()
    });
    let number = number.filter(|number| !number.is_empty());
    number
        .map(str::to_owned)
        .with_context(|| format!("found no number after {label:?}"))
}
