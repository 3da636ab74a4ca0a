//! `scripts/compile-and-lint` fails for each kind of mistake that `make lint` finds.

use anyhow::Result;
use cluster_tests::nats::Folder;
use cluster_tests::process::{CommandOutput, run_command};
use cluster_tests::repository;
use tokio::process::Command;

/// Compiles a library with one file, as Cargo does.
async fn compile(source: &str, kind: &str) -> Result<CommandOutput> {
    let folder = Folder::new()?;
    for name in ["src", "deps"] {
        std::fs::create_dir(folder.path(name))?;
    }
    let mut command = Command::new(repository().join("scripts/compile-and-lint"));
    command
        .current_dir(repository())
        .env("CARGO_CRATE_NAME", "sample")
        .args(["rustc", "--crate-name", "sample", "--edition=2024"])
        .arg(folder.file("src/lib.rs", source)?)
        .args([kind, "--emit=metadata", "--out-dir"])
        .arg(folder.path("deps"));
    run_command(command, "").await
}

#[tokio::test]
async fn warnings_of_rustc_clippy_and_rustdoc_fail_the_build() -> Result<()> {
    let clean = compile("/// Calls [`run`].\npub fn run() {}", "--test").await?;
    assert!(clean.status.success(), "{}", clean.stderr);
    for (source, kind, error) in [
        ("fn run() {}", "--crate-type=lib", "never used"),
        ("pub fn run() -> u8 { return 1; }", "--test", "unneeded"),
        (
            "pub fn run() { let _ = std::time::SystemTime::now(); }",
            "--test",
            "disallowed method",
        ),
        (
            "/// Calls [`absent`].\npub fn run() {}",
            "--test",
            "unresolved link",
        ),
    ] {
        let ended = compile(source, kind).await?;
        assert!(!ended.status.success(), "{source}");
        assert!(ended.stderr.contains(error), "{source}: {}", ended.stderr);
    }
    Ok(())
}
