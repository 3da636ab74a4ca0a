//! `scripts/prerequisites` for a user who is not root.

use std::os::unix::fs::{PermissionsExt, symlink};

use anyhow::{Context, Result};
use cluster_tests::nats::Folder;
use cluster_tests::process::run_command;
use cluster_tests::repository;
use tokio::process::Command;

#[tokio::test]
async fn missing_packages_are_named_in_one_line_before_anything_is_compiled() -> Result<()> {
    let folder = Folder::new()?;
    let path = std::env::var_os("PATH").context("PATH is set")?;
    for name in ["dirname", "make", "node", "npm"] {
        let mut places = std::env::split_paths(&path).map(|place| place.join(name));
        let program = places.find(|file| file.exists()).context(name)?;
        symlink(program, folder.path(name))?;
    }
    for (name, script) in [("id", "echo 1000"), ("cargo", "echo compiling")] {
        let file = folder.file(name, &format!("#!/bin/sh\n{script}\n"))?;
        std::fs::set_permissions(file, PermissionsExt::from_mode(0o755))?;
    }
    let mut make = Command::new(folder.path("make"));
    make.arg("test")
        .current_dir(repository())
        .env_clear()
        .env("PATH", folder.path(""));
    let ended = run_command(make, "").await?;
    assert!(!ended.status.success(), "{ended:?}");
    assert!(!ended.stdout.contains("compiling"), "{ended:?}");
    let lines = ended.stderr.lines();
    let lines: Vec<&str> = lines.filter(|line| line.contains("apt-get")).collect();
    assert_eq!(lines.len(), 1, "{ended:?}");
    for package in ["chromium", "redis-server", "mariadb-client-core", "jsonnet"] {
        assert!(lines[0].split(' ').any(|word| word == package), "{ended:?}");
    }
    Ok(())
}
