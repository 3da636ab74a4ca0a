//! `DUNLIN_ADMIN_TOKEN` as the only token of a server.

use anyhow::Result;
use cluster_tests::client::{get, request};
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{Dev, command, run_command};
use serde_json::json;
use tokio::process::Command;

const TOKEN: &str = "0123456789abcdef";

/// A server with this value of the variable, and the loopback address of its admin port.
fn server(ip: &str, token: &str) -> Result<(Command, String)> {
    let admin = free_address()?;
    let mut command = command(["dev", "--listen", "127.0.0.1:0", "--admin"]);
    command.arg(admin.replace("127.0.0.1", ip));
    command.env("DUNLIN_ADMIN_TOKEN", token);
    Ok((command, admin))
}

async fn scopes(admin: &str) -> Result<serde_json::Value> {
    let header = format!("Authorization: Bearer {TOKEN}\r\n");
    let answer = request(admin, "GET", "/admin/whoami", &header, "").await?;
    Ok(answer.json()["scopes"].take())
}

#[tokio::test]
async fn the_variable_opens_an_address_that_other_machines_can_reach() -> Result<()> {
    let (command, admin) = server("0.0.0.0", &format!("\"{TOKEN}\"\r\n"))?;
    let running = Dev::start_command(command).await?;
    assert_eq!(get(&admin, "/admin/status").await?.status, 401);
    let all = json!([
        "metrics:read",
        "cluster:read",
        "cluster:admin",
        "content:read"
    ]);
    assert_eq!(scopes(&admin).await?, all);
    assert!(!running.log().contains(TOKEN));
    for (token, remedy) in [("", "Set DUNLIN_ADMIN_TOKEN"), (&TOKEN[1..], "at least 16")] {
        let ended = run_command(server("0.0.0.0", token)?.0, "").await?;
        assert_eq!(ended.status.code(), Some(78), "{ended:?}");
        assert!(ended.stderr.contains(remedy), "{ended:?}");
    }
    Ok(())
}

#[tokio::test]
async fn the_variable_changes_nothing_on_loopback_or_beside_a_token_file() -> Result<()> {
    let (command, admin) = server("127.0.0.1", TOKEN)?;
    let _open = Dev::start_command(command).await?;
    assert_eq!(get(&admin, "/metrics").await?.status, 200);

    let folder = Folder::new()?;
    let tokens = folder.file("tokens", "env:DUNLIN_ADMIN_TOKEN cluster:read reader")?;
    let (mut command, admin) = server("0.0.0.0", TOKEN)?;
    command.arg("--admin-token-file").arg(tokens);
    let _guarded = Dev::start_command(command).await?;
    assert_eq!(scopes(&admin).await?, json!(["cluster:read"]));
    Ok(())
}
