//! The lists that divide the tests among `make test`, `make test-rest` and `make nightly`, and the
//! scripts that run them.

use std::fs;

use anyhow::Result;
use cluster_tests::nats::Folder;
use cluster_tests::process::{CommandOutput, run_command};
use cluster_tests::repository;
use tokio::process::Command;

use crate::repository::tidy::files;

/// The tests in `first.txt` or `nightly.txt`.
pub(super) fn listed(tier: &str) -> Result<Vec<String>> {
    let text = fs::read_to_string(repository().join(format!("cluster-tests/tests/{tier}.txt")))?;
    let names = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(names.map(str::to_owned).collect())
}

#[test]
fn listed_tests_exist() -> Result<()> {
    let sources = files("cluster-tests", ".rs");
    for name in [listed("first")?, listed("nightly")?].concat() {
        let (module, function) = name.rsplit_once("::").unwrap_or(("main", &name));
        let file = format!("{}.rs", module.replace("::", "/"));
        let mut texts = sources
            .iter()
            .filter(|path| path.ends_with(&file))
            .flat_map(fs::read_to_string);
        assert!(
            texts.any(|text| text.contains(&format!("fn {function}("))),
            "{name}"
        );
    }
    Ok(())
}

/// `scripts/test` checks that the tests reuse this build.
#[test]
fn make_test_begins_with_the_build_of_the_readme() -> Result<()> {
    let readme = fs::read_to_string(repository().join("README.md"))?;
    let first = readme
        .lines()
        .find_map(|line| line.strip_prefix("cargo run "));
    let (flags, _) = first
        .and_then(|rest| rest.split_once(" -- "))
        .expect("a first command");
    let script = fs::read_to_string(repository().join("scripts/test"))?;
    assert!(
        script.contains(&format!("cargo build --locked {flags} --message-format")),
        "{flags}"
    );
    Ok(())
}

/// Runs one test that cannot run, through `scripts/nextest` and the real runner.
#[tokio::test]
async fn a_test_that_cannot_run_is_never_counted_as_passed() -> Result<()> {
    const NAME: &str = "storage::upgrade::rollback::a_server_loses_nothing";
    let folder = Folder::new()?;
    let run = async |mut command: Command| {
        command
            .env_remove("OLDER_BINARY")
            .env_remove("TEST_RECORDS");
        command.env("CARGO_TARGET_DIR", folder.path(""));
        run_command(command, "").await
    };
    let mut plain = Command::new(std::env::current_exe()?);
    plain.args(["--exact", NAME]);
    let ended = run(plain).await?;
    assert!(ended.stdout.contains("0 passed; 1 failed"), "{ended:?}");

    let mut script = Command::new(repository().join("scripts/nextest"));
    script.args(["sample", "--binaries-metadata", "target/tests.json", "-E"]);
    script.arg(format!(
        "test(={NAME}) | test(=repository::tiers::listed_tests_exist)"
    ));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("NEXTEST") {
            script.env_remove(name);
        }
    }
    let CommandOutput { status, stdout, .. } = run(script).await?;
    assert!(status.success(), "{stdout}");
    let line = stdout.lines().find(|line| line.contains(NAME));
    assert!(
        line.is_some_and(|line| line.trim().starts_with("SKIP")),
        "{stdout}"
    );
    assert!(stdout.contains(": 1 passed, 1 skipped;"), "{stdout}");
    Ok(())
}
