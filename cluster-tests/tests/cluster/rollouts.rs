//! The commands for the hooks of a StatefulSet: `nodes check`, and `nodes remove` without names.

use std::ffi::OsStr;

use anyhow::{Context, Result};
use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{
    CommandOutput, Dev, command, command_of, older_or_skip, run, run_command,
};
use cluster_tests::{SETTLES, eventually_within, pace};

/// Nodes whose admin addresses differ only in their ordinal.
struct Pods {
    cluster: Cluster,
    pattern: String,
}

impl Pods {
    async fn new() -> Result<Self> {
        Ok(Self {
            cluster: Cluster::empty(&["pod-0", "pod-1", "pod-2"]).await?,
            pattern: free_address()?.replace("127.0.0.1", "127.0.0.1{}"),
        })
    }

    fn admin(&self, ordinal: u32) -> String {
        self.pattern.replace("{}", &ordinal.to_string())
    }

    /// Starts a node with the revision `A`.
    async fn start(&mut self, ordinal: u32) -> Result<()> {
        let (name, admin) = (format!("pod-{ordinal}"), self.admin(ordinal));
        let usual = self.cluster.node_command(&name, &[]).await?;
        let arguments = usual.as_std().get_args().map(|argument| {
            if argument == "127.0.0.1:0" {
                OsStr::new(&admin)
            } else {
                argument
            }
        });
        let mut command = command_of(&self.cluster.binary, arguments);
        command.env("DUNLIN_REVISION", "A");
        self.cluster.add_node_by(&name, command).await
    }

    async fn check(&self, change: &str) -> Result<CommandOutput> {
        let line = format!(
            "nodes check --statefulset=pod --pod-admin={} {change}",
            self.pattern
        );
        run(line.split(' ')).await
    }

    /// Waits until a change gets this verdict.
    async fn expect(&self, change: &str, code: i32, words: &str) {
        eventually_within(SETTLES, &format!("{change}: {words}"), async || {
            let ended = self.check(change).await.ok()?;
            let text = if code == 0 {
                &ended.stdout
            } else {
                &ended.stderr
            };
            if ended.status.code() == Some(code) && text.contains(words) {
                return Some(());
            }
            println!("{ended:?}");
            pace(std::time::Duration::from_millis(250)).await;
            None
        })
        .await;
    }

    async fn remove_beyond_three(&self, wait_s: u32) -> Result<CommandOutput> {
        let admin = self.admin(1);
        let line = format!(
            "nodes remove --statefulset=pod --replicas=3 --wait-s={wait_s} --admin={admin}"
        );
        run(line.split(' ')).await
    }
}

#[tokio::test]
async fn hooks_refuse_unsafe_changes_allow_repairs_and_remove_members() -> Result<()> {
    let mut pods = Pods::new().await?;
    // A network policy refuses connections in the same way as a pod without its process.
    pods.expect("--replicas=3 --revision=A", 69, "could not find out")
        .await;
    for ordinal in 0..4 {
        pods.start(ordinal).await?;
    }
    pods.cluster.ready().await;
    pods.expect("--replicas=4 --revision=B", 0, "has 4 members")
        .await;
    pods.expect("--replicas=1 --revision=A", 1, "would lose its majority")
        .await;
    pods.expect("--replicas=3 --revision=B", 1, "together with fewer nodes")
        .await;
    pods.expect("--replicas=4 --cluster=other", 1, "belong to dunlin")
        .await;
    pods.expect("--replicas=3 --revision=A --cluster=dunlin", 0, "is safe")
        .await;

    let early = pods.remove_beyond_three(1).await?;
    assert_eq!(early.status.code(), Some(65), "{early:?}");
    assert!(early.stderr.contains("pod-3 still runs"), "{early:?}");
    pods.cluster
        .nodes
        .remove("pod-3")
        .context("it runs")?
        .terminate()
        .await?;
    let removed = pods.remove_beyond_three(15).await?;
    assert!(removed.status.success(), "{removed:?}");
    assert!(removed.stdout.contains("removed node pod-3"), "{removed:?}");
    pods.expect("--replicas=3 --revision=B", 0, "has 3 members")
        .await;
    let again = pods.remove_beyond_three(15).await?;
    assert!(again.status.success(), "{again:?}");
    assert_eq!(again.stdout, "no member is beyond pod-2\n");

    pods.cluster.kill_node("pod-0").await?;
    pods.expect("--replicas=3 --revision=B", 1, "pod-0 is not ready")
        .await;
    pods.expect("--replicas=3 --revision=A", 0, "2 nodes answer")
        .await;
    pods.expect("--replicas=3", 0, "2 nodes answer").await;

    // A rollout that is stuck at its first pod can be corrected.
    pods.start(0).await?;
    pods.cluster.kill_node("pod-2").await?;
    pods.expect("--replicas=3 --revision=B", 0, "2 nodes answer")
        .await;
    Ok(())
}

#[tokio::test]
async fn unknown_names_prove_that_no_cluster_runs() -> Result<()> {
    // A label of more than 63 bytes is unknown without a question to a name server.
    let host = "a".repeat(64);
    let line =
        format!("nodes check --statefulset=pod --replicas=3 --pod-admin=http://{host}-{{}}:9611");
    let ended = run(line.split(' ')).await?;
    assert_eq!(
        ended.stdout, "no cluster runs, so the change is safe\n",
        "{ended:?}"
    );
    let ended = run(format!("{line} --known-host={host}").split(' ')).await?;
    assert!(ended.stderr.contains("is not found either"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn a_refused_token_does_not_count_as_a_missing_cluster() -> Result<()> {
    let pattern = free_address()?.replace("127.0.0.1", "127.0.0.1{}");
    let folder = Folder::new()?;
    let tokens = folder.file("tokens", &format!("{} cluster:read\n", "0".repeat(64)))?;
    let mut server = command([
        "dev",
        "--listen=127.0.0.1:0",
        "--admin",
        &pattern.replace("{}", "0"),
    ]);
    server.env("DUNLIN_ADMIN_TOKEN_FILE", tokens);
    let _server = Dev::start_command(server).await?;
    let line = format!("nodes check --statefulset=pod --replicas=1 --pod-admin={pattern}");
    let ended = run_command(command(line.split(' ')), "").await?;
    assert_eq!(ended.status.code(), Some(69), "{ended:?}");
    assert!(ended.stderr.contains("DUNLIN_ADMIN_TOKEN"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn a_cluster_of_the_earlier_version_is_checked() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let mut pods = Pods::new().await?;
    pods.cluster.binary = older;
    for ordinal in 0..3 {
        pods.start(ordinal).await?;
    }
    pods.cluster.ready().await;
    pods.expect("--replicas=3 --revision=A", 0, "has 3 members")
        .await;
    pods.expect("--replicas=1", 1, "would lose its majority")
        .await;
    pods.cluster.kill_node("pod-0").await?;
    pods.expect("--replicas=3 --revision=B", 1, "pod-0 is not ready")
        .await;
    Ok(())
}

#[tokio::test]
async fn the_hook_refuses_gateways_that_cannot_hold_the_present_clients() -> Result<()> {
    let mut pods = Pods::new().await?;
    for ordinal in 0..3 {
        pods.start(ordinal).await?;
    }
    let config = "apps = [{ id = 'app-id', key = 'app-key', secret = 'app-secret' }]\n[limits]\nconnections_max = 2";
    let names = ["web-a", "web-b", "other"];
    pods.cluster.add_gateways_of(config, &names).await?;
    let mut clients = Vec::new();
    for name in names.into_iter().chain(["web-a"]) {
        clients.push(Pusher::connect(pods.cluster.gateway(name)).await?);
    }
    let refusal = "3 clients are connected, but 1 gateway would have room for only 2";
    for (change, code, words) in [
        ("--gateways=1 --connections-max=2", 1, refusal),
        ("--gateways=1", 1, refusal),
        ("--gateways=1 --connections-max=3", 0, "is safe"),
        ("--gateways=1-5", 0, "is safe"),
        (
            "--gateways=1-5 --connections-max=1",
            1,
            "at least 3 gateways",
        ),
        ("--gateways=5-1", 64, "a range such as"),
    ] {
        pods.expect(
            &format!("--replicas=3 --deployment=web {change}"),
            code,
            words,
        )
        .await;
    }
    Ok(())
}
