//! `scripts/prerequisites` on machines that lack programs, or have other versions of them.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use anyhow::{Context, Result};
use cluster_tests::nats::Folder;
use cluster_tests::process::{CommandOutput, run_command};
use cluster_tests::repository;
use tokio::process::Command;

/// A clone without tools, on a machine with few programs, for a user who is not root.
struct Machine(Folder);

impl Machine {
    fn new() -> Result<Self> {
        let machine = Self(Folder::new()?);
        for name in ["bin", "scripts"] {
            fs::create_dir(machine.0.path(name))?;
        }
        for name in ["Makefile", "scripts/prerequisites", "scripts/test"] {
            symlink(repository().join(name), machine.0.path(name))?;
        }
        let path = std::env::var_os("PATH").context("PATH is set")?;
        for name in
            "cc cksum comm cut date dirname grep ln make mkdir node npm rm sed sort".split(' ')
        {
            let mut places = std::env::split_paths(&path).map(|place| place.join(name));
            let program = places.find(|file| file.exists()).context(name)?;
            symlink(program, machine.0.path("bin").join(name))?;
        }
        machine.has("id", "echo 1000")?;
        machine.has("cargo", "echo compiling >&2; exit 1")?;
        Ok(machine)
    }

    fn has(&self, program: &str, script: &str) -> Result<()> {
        let text = format!("#!/bin/sh\n{script}\n");
        let file = self.0.file(&format!("bin/{program}"), &text)?;
        Ok(fs::set_permissions(file, PermissionsExt::from_mode(0o755))?)
    }

    async fn run(&self, line: &str) -> Result<CommandOutput> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).current_dir(self.0.path(""));
        shell.env_clear().env("PATH", self.0.path("bin"));
        run_command(shell, "").await
    }

    /// The error of a command that has compiled nothing.
    async fn refuses(&self, line: &str) -> Result<String> {
        let ended = self.run(line).await?;
        assert!(!ended.status.success(), "{ended:?}");
        assert!(!ended.stderr.contains("compiling"), "{ended:?}");
        Ok(ended.stderr)
    }
}

#[tokio::test]
async fn missing_packages_are_named_in_one_line_before_anything_is_compiled() -> Result<()> {
    let machine = Machine::new()?;
    let without_apt = machine.refuses("make test-all").await?;
    assert!(
        without_apt.contains("chromium") && !without_apt.contains("sudo"),
        "{without_apt}"
    );

    machine.has("apt-get", "exit 1")?;
    let error = machine.refuses("make test-all").await?;
    let lines = Vec::from_iter(error.lines().filter(|line| line.contains("sudo ")));
    assert_eq!(lines.len(), 1, "{error}");
    for package in ["chromium", "redis-server", "mariadb-client-core", "jsonnet"] {
        assert!(lines[0].split(' ').any(|word| word == package), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn make_test_needs_a_supported_nats_server_before_it_compiles() -> Result<()> {
    let machine = Machine::new()?;
    machine.has("nats-server", "echo nats-server: v2.7.4")?;
    let error = machine.refuses("make test").await?;
    assert!(
        error.contains("missing: nats-server 2.9 or newer"),
        "{error}"
    );

    let error = machine.refuses("NATS_SERVER=nats-server make test").await?;
    assert!(error.contains("is no nats-server 2.9 or newer"), "{error}");

    // A source that fails is followed by the next one.
    machine.has("conda", "exit 1")?;
    machine.has("go", "ln -s \"$NATS\" \"$GOBIN/nats-server\"")?;
    let real = cluster_tests::nats::binary()?;
    let ended = machine
        .run(&format!("NATS='{}' make test", real.display()))
        .await?;
    assert!(ended.stderr.contains("compiling"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn other_versions_of_pinned_tools_are_not_used() -> Result<()> {
    let machine = Machine::new()?;
    machine.has("helm", "echo v3.19.0+g3d8990f")?;
    machine.has("shellcheck", "echo version: 0.11.0")?;
    for target in ["make lint", "make verify"] {
        let error = machine.refuses(target).await?;
        assert!(
            error.contains("helm=4.") && error.contains("shellcheck="),
            "{error}"
        );
    }
    machine.has("cargo-nextest", "echo cargo-nextest 0.9.100")?;
    let ended = machine.run("scripts/prerequisites nextest").await?;
    assert!(ended.stderr.contains("missing: cargo-nextest"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn make_test_fails_if_it_compiles_a_library_of_the_program_again() -> Result<()> {
    let machine = Machine::new()?;
    machine.has("nats-server", "echo nats-server: v2.9.0")?;
    // The name of a library has a hash of its features. Here, that of tokio depends on the command.
    let messages = r#"printf '{"filenames":["lib%s.rlib"]}\n' bytes-same "tokio-$1""#;
    machine.has("cargo", messages)?;
    let error = machine.refuses("make test").await?;
    assert!(
        error.contains("program:\nlibtokio-build.rlib\nGive"),
        "{error}"
    );
    Ok(())
}
