//! A server as a process of its machine: file modes, SIGHUP, and limits of the kernel.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Result;
use cluster_tests::client::publish;
use cluster_tests::eventually;
use cluster_tests::process::{Dev, command, run_command};
use cluster_tests::single::Single;
use rustix::process::Signal;

use crate::observation::process_conditions::status_names;

const ORDERS: &str = "[[namespaces]]\nmatch = 'order-*'\nack = 'disk'\n";

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

#[tokio::test]
async fn other_users_cannot_read_new_files_or_those_of_an_earlier_version() -> Result<()> {
    let place = Single::new()?;
    let at = |name: &str| place.data.join(name);
    let mut server = place.start(ORDERS).await?;
    for channel in ["order-1", "chat"] {
        publish(&server, channel, "e", "an address").await?;
    }
    assert!(server.terminate().await?.success());
    let modes = ["", "log", "dunlin.redb", "checkpoint"].map(|name| mode(&at(name)));
    assert_eq!(modes, [0o700, 0o700, 0o600, 0o600]);
    for file in fs::read_dir(at("log"))? {
        assert_eq!(mode(&file?.path()), 0o600);
    }

    fs::write(at("notes"), "of an operator")?;
    let names = ["", "log", "dunlin.redb", "notes"];
    for (name, open) in names.into_iter().zip([0o755, 0o755, 0o644, 0o644]) {
        fs::set_permissions(at(name), Permissions::from_mode(open))?;
    }
    let _server = place.start(ORDERS).await?;
    assert_eq!(
        names.map(|name| mode(&at(name))),
        [0o755, 0o700, 0o600, 0o644]
    );
    Ok(())
}

#[tokio::test]
async fn only_the_token_in_the_data_directory_shows_users_without_a_token_file() -> Result<()> {
    let place = Single::new()?;
    let file = place.data.join("content-token");
    let look_up = async |server: &Dev, token: &str| {
        let mut asking = command(["inspect", "user", "42", "--admin", &server.admin]);
        asking.env("DUNLIN_ADMIN_TOKEN", token.trim());
        run_command(asking, "").await
    };
    assert!(place.start("").await?.terminate().await?.success());
    let earlier = fs::read_to_string(&file)?;
    fs::set_permissions(&file, Permissions::from_mode(0o644))?;

    // The command finds the only app by itself.
    let server = place
        .start("[[apps]]\nid = 'shop'\nkey = 'k'\nsecret = 's'")
        .await?;
    assert_eq!(mode(&file), 0o600);
    for token in ["", &earlier] {
        let refused = look_up(&server, token).await?;
        let names_the_file = refused.stderr.contains(&*file.to_string_lossy());
        assert!(!refused.status.success() && names_the_file, "{refused:?}");
    }
    let second = run_command(place.command("")?, "").await?;
    assert!(!second.status.success(), "the directory is locked");
    let answered = look_up(&server, &fs::read_to_string(&file)?).await?;
    assert!(answered.status.success(), "{answered:?}");
    Ok(())
}

#[tokio::test]
async fn a_server_logs_sighup_and_goes_on() -> Result<()> {
    let mut server = Dev::start().await?;
    server.signal(Signal::HUP)?;
    let is_logged = async || server.log().contains("SIGHUP has no effect").then_some(());
    eventually("the signal is logged", is_logged).await;
    publish(&server, "a", "e", "afterwards").await?;
    assert!(server.terminate().await?.success());
    Ok(())
}

#[tokio::test]
async fn settings_beyond_the_limits_of_the_machine_are_warned_about() -> Result<()> {
    let server = Dev::start_with(["--send-buffer-bytes=16M", "--memory-budget=100000G"]).await?;
    let log = server.log();
    status_names(&server.admin, &["above the memory limit"]).await;
    let wmem_max = fs::read_to_string("/proc/sys/net/core/wmem_max").unwrap_or_default();
    let is_cut = wmem_max.trim().parse().is_ok_and(|max: u64| max < 16 << 20);
    assert_eq!(log.contains("net.core.wmem_max"), is_cut, "{log}");
    Ok(())
}

#[tokio::test]
async fn a_limit_of_open_files_below_the_settings_is_a_condition() -> Result<()> {
    let place = Single::new()?;
    let server = place
        .start("[limits]\nconnections_max = 2000000000\n")
        .await?;
    status_names(
        &server.admin,
        &["open files is too low", "of 2000000000 clients"],
    )
    .await;
    Ok(())
}
