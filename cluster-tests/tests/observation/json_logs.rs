//! With JSON logs, every line of a server is JSON.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{CommandOutput, Tool, command, run_command};
use serde_json::Value;

/// The messages of all lines.
fn messages(ended: &CommandOutput) -> String {
    let message = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("{ended:?}"));
        assert!(
            line["timestamp"].is_string() && line["level"].is_string(),
            "{line}"
        );
        line["fields"]["message"].to_string()
    };
    ended
        .stdout
        .lines()
        .chain(ended.stderr.lines())
        .map(message)
        .collect()
}

#[tokio::test]
async fn greetings_and_fatal_errors_are_json() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    let servers = [
        cluster.node_command("n1", &[]).await?,
        cluster.gateway_command("g1", &[]),
        command(["dev", "--listen=127.0.0.1:0", "--admin=127.0.0.1:0"]),
    ];
    for mut server in servers {
        server.env("DUNLIN_LOG", "json");
        let mut server = Tool::start_command(server)?;
        let greeting = server.line().await?;
        let mut ended = server.kill().await?;
        ended.stdout = format!("{greeting}\n{}", ended.stdout);
        assert!(
            messages(&ended).contains("admin     http://127.0.0.1:"),
            "{ended:?}"
        );
    }

    let folder = Folder::new()?;
    let broken = folder.file("broken.toml", "log = \"json\"\nworkers = [\n")?;
    let in_use = cluster.nats.address();
    for (line, code, words) in [
        (
            "node --log=json --no-such-flag".to_owned(),
            64,
            "--no-such-flag",
        ),
        ("node --log json".to_owned(), 78, "--data"),
        (
            format!("gateway --config {}", broken.display()),
            78,
            "broken.toml",
        ),
        (
            format!("dev --log=json --admin={in_use}"),
            74,
            "could not listen",
        ),
    ] {
        let mut failing = command(line.split(' '));
        failing.env("RUST_LOG", "off");
        let ended = run_command(failing, "").await?;
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        assert!(messages(&ended).contains(words), "{ended:?}");
    }
    Ok(())
}
