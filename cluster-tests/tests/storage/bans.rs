//! Bans without durable channels, while processes crash and disks fail.

#![expect(
    clippy::disallowed_methods,
    reason = "shell: signatures and tokens contain the time"
)]

use std::fs;
use std::time::Duration;

use anyhow::Result;
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::client::{Answer, KEY, SECRET, publish, request, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::disk::SmallDisk;
use cluster_tests::process::{Dev, run};
use cluster_tests::single::Single;
use cluster_tests::{eventually, lasts, skipped};
use futures_util::future::join_all;
use gateway_core::token::{Claims, issue};
use proto::app::Secret;
use proto::time::UnixTime;
use rustix::process::Signal;

use super::lost_ends::copy;
use crate::observation::node_conditions::status_says;

const APP: &str =
    "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\nrevocable_for_s = 600\n";

async fn try_ban(gateway: &Dev, user: usize) -> Result<Answer> {
    let (path, body) = (
        format!("/apps/app-id/users/{user}/revoke"),
        r#"{"block_s":600}"#,
    );
    let query = signed_query("POST", &path, body, SECRET, UnixTime::now());
    request(
        &gateway.clients,
        "POST",
        &format!("{path}?{query}"),
        "",
        body,
    )
    .await
}

async fn ban(gateway: &Dev, user: usize) {
    let succeeds = async || {
        try_ban(gateway, user)
            .await
            .ok()
            .filter(|it| it.status == 200)
    };
    eventually("the ban succeeds", succeeds).await;
}

async fn is_banned(gateway: &Dev, user: usize) -> bool {
    let now = UnixTime::now().secs();
    let claims = Claims {
        exp: now + 600,
        iat: Some(now + 1),
        sub: Some(user.to_string()),
        subscribe: vec!["*".into()],
        ..Claims::default()
    };
    let header = format!(
        "authorization: Bearer {}\r\n",
        issue(KEY, &Secret::new(SECRET), &claims)
    );
    let read = async || {
        let path = "/apps/app-id/channels/private-a/history";
        let answer = request(&gateway.clients, "GET", path, &header, "").await;
        answer.ok().filter(|it| it.status != 503)
    };
    eventually("the block is known", read).await.code() == "blocked_user"
}

/// Some shards have both copies on the two nodes that return late.
#[tokio::test]
async fn bans_survive_a_crash_of_all_processes_although_two_of_five_nodes_return_late() -> Result<()>
{
    const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
    const USERS: usize = 100;
    let mut cluster = Cluster::empty(&NODES).await?;
    for name in NODES {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateways_of(APP, &["g1"]).await?;
    cluster.protected().await;
    join_all((0..USERS).map(|user| ban(cluster.gateway("g1"), user))).await;
    for node in cluster.nodes.values() {
        node.signal(Signal::STOP)?;
    }
    cluster.kill_gateway("g1").await?;
    for name in NODES {
        cluster.kill_node(name).await?;
    }
    for name in NODES {
        if name == "n4" {
            cluster.leader().await?;
            // Longer than the leases of the missing owners.
            lasts(Duration::from_secs(5)).await;
        }
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateways_of(APP, &["g1"]).await?;
    for user in 0..=USERS {
        let is_banned = is_banned(cluster.gateway("g1"), user).await;
        assert_eq!(is_banned, user < USERS, "user {user}");
    }
    Ok(())
}

#[tokio::test]
async fn only_the_answer_to_a_ban_waits_for_a_disk_that_hangs() -> Result<()> {
    let (place, disk) = (Single::new()?, BadDisk::new()?);
    let mut command = place.command(APP)?;
    command.envs(disk.env());
    let server = Dev::start_command(command).await?;
    ban(&server, 1).await;
    disk.hang();
    assert_eq!(try_ban(&server, 2).await?.code(), "unknown_outcome");
    assert!(is_banned(&server, 2).await);
    publish(&server, "#server-to-user-2", "e", "in the same shard").await?;
    disk.heal();
    ban(&server, 2).await;
    Ok(())
}

#[tokio::test]
async fn a_ban_acts_on_a_full_disk_and_succeeds_when_it_is_written() -> Result<()> {
    let place = Single::new()?;
    let Some(disk) = SmallDisk::mount(&place.data, 48 << 20).await? else {
        skipped("tests may not mount a small disk on this machine");
        return Ok(());
    };
    let start = async || Dev::start_command(disk.within(&place.command(APP)?)?).await;
    let mut server = start().await?;
    disk.fill()?;
    let refused = try_ban(&server, 1).await?;
    assert_eq!((refused.status, refused.code()), (503, "disk_full".into()));
    assert!(is_banned(&server, 1).await);
    disk.clear()?;
    ban(&server, 1).await;
    server.kill().await?;
    assert!(is_banned(&start().await?, 1).await);
    Ok(())
}

#[tokio::test]
async fn status_says_that_a_restored_backup_may_lack_bans() -> Result<()> {
    const NOTICE: &str = "Revocations and blocks may be lost";
    let place = Single::new()?;
    let start = async || Dev::start_command(place.command(APP)?).await;
    let backup = place.data.with_extension("backup");
    start().await?.terminate().await?;
    copy(&place.data, &backup)?;
    let mut server = start().await?;
    ban(&server, 1).await;
    let status = run(["status", "--admin", &server.admin]).await?;
    assert!(!status.stdout.contains(NOTICE), "{}", status.stdout);
    server.terminate().await?;
    fs::remove_dir_all(&place.data)?;
    fs::rename(&backup, &place.data)?;
    let server = start().await?;
    assert!(!is_banned(&server, 1).await);
    status_says(&server.admin, &[NOTICE, "is a copy"]).await;
    Ok(())
}
