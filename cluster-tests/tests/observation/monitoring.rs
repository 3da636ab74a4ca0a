//! Alerts and dashboards in `charts/monitoring`.

use std::io::ErrorKind;
use std::process::Command;

use cluster_tests::{repository, skipped};

/// Runs a command in `charts/monitoring` and returns whether it is installed. Panics with its
/// output if it fails.
fn run(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments);
    command.current_dir(repository().join("charts/monitoring"));
    let output = match command.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return false,
        output => output.expect("the command starts"),
    };
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{command:?}\n{stdout}\n{stderr}");
    true
}

#[test]
fn alerts_dashboards_and_runbooks_agree() {
    assert!(
        run("node", &["--test", "tests/files.test.mjs"]),
        "Node.js is installed"
    );
}

#[test]
fn rules_and_their_sources_pass_the_linters() {
    make("lint");
}

/// Also compares the generated files with their sources.
#[test]
fn every_alert_fires_when_it_should() {
    make("test");
}

fn make(target: &str) {
    for tool in ["jsonnet", "jsonnetfmt", "promtool"] {
        if !run(tool, &["--version"]) {
            skipped(&format!("{tool} is not installed"));
            return;
        }
    }
    run("make", &[target]);
}
