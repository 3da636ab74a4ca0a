//! Users, connections, errors, traces and explanations on the command line.

use anyhow::{Result, bail};
use cluster_tests::client::{Pusher, publish};
use cluster_tests::member::Member;
use cluster_tests::process::{Dev, Tool};
use serde_json::{Value, json};

use super::{Console, HOSTILE, assert_is_text, column, rows};

/// Subscribes with a wrong signature.
pub(super) async fn be_refused(client: &mut Pusher, channel: &str) -> Result<()> {
    let data = json!({ "channel": channel, "auth": format!("app-key:{}", "0".repeat(64)) });
    client
        .send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    assert!(client.text().await?.contains("error"));
    Ok(())
}

#[tokio::test]
async fn commands_find_a_user_and_explain_its_messages() -> Result<()> {
    let server = Dev::start().await?;
    let (console, user) = (Console::without_token(&server.admin), "4&2\u{202e}");
    let mut client = Member::join(&server.clients, "presence-a", user)
        .await?
        .client;
    let id = client.socket_id.clone();
    be_refused(&mut client, "private-orders").await?;
    be_refused(&mut client, HOSTILE).await?;
    client.subscribe("news").await?;
    for channel in ["private-orders", "news"] {
        console
            .prints(&format!("test-event {channel}"), &["published at"])
            .await?;
    }
    client.frame().await?;

    for line in [
        format!("inspect user {user}"),
        format!("inspect connection {id}"),
    ] {
        console
            .prints(
                &line,
                &[&id, "127.0.0.1", "presence-a", "reason=bad_signature"],
            )
            .await?;
        assert_eq!(
            column(&console.json(&line).await?["connections"], "id"),
            [&*id]
        );
    }
    console
        .prints("inspect user other", &["no open connection"])
        .await?;
    console
        .prints(
            "inspect errors",
            &["bad_signature", "channel=private-orders"],
        )
        .await?;
    assert_eq!(
        console.json("inspect errors --app other").await?["groups"],
        json!([])
    );
    for (message, verdict) in [
        ("news", "written"),
        ("news --at 1s --within 5m", "written"),
        ("news --position 2", "never_published"),
        ("private-orders", "refused"),
    ] {
        let found = console
            .json(&format!("explain --user {user} --channel {message}"))
            .await?;
        assert_eq!(found["verdict"], verdict, "{found}");
    }
    console
        .prints(
            &format!("explain --connection {id} --channel private-orders"),
            &["refused"],
        )
        .await?;
    console
        .fails("explain --user 1 --channel news --at 12:30", 64, "zone")
        .await?;
    console
        .fails(
            "explain --user 1 --channel news --position x",
            64,
            "position",
        )
        .await?;

    console
        .prints("inspect lagging", &["no lagging client"])
        .await?;
    for _ in 0..20 {
        publish(&server, "news", "e", &"x".repeat(100_000)).await?;
        // The kernel can still grow its buffers, which ends the lag between two commands.
        if !rows(&console.json("inspect lagging").await?["connections"]).is_empty()
            && console.text("inspect lagging").await?.contains(&id)
        {
            return Ok(());
        }
    }
    bail!("a client that does not read was never listed")
}

#[tokio::test]
async fn a_trace_prints_one_line_for_each_event() -> Result<()> {
    let server = Dev::start().await?;
    let console = Console::without_token(&server.admin);
    let member = Member::join(&server.clients, "presence-a", "42").await?;
    let by_id = format!("--connection {}", member.client.socket_id);
    for subject in ["--user 42", &by_id, "--channel presence-a", "--all --json"] {
        let mut trace = Tool::start_command(console.command(&format!("trace {subject}")))?;
        trace.note("tracing").await?;
        publish(&server, "presence-a", "e", HOSTILE).await?;
        let mut line = String::new();
        while !line.contains("forged") {
            line = trace.line().await?;
        }
        println!("{line}");
        assert_is_text(&format!("\n{line}"));
        if subject.ends_with("--json") {
            assert_eq!(serde_json::from_str::<Value>(&line)?["data"], HOSTILE);
        }
        trace.kill().await?;
    }
    assert_eq!(console.text("trace --user other --for 1s").await?, "");
    console
        .fails("trace --user 1 --all", 64, "cannot be used with")
        .await
}
