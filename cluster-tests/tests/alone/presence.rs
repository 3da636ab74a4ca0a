//! Presence while real processes die: the members of a killed gateway leave once and in
//! time, and no member leaves because an owner died. The HTTP API and the notifications
//! of members agree.
#![expect(clippy::disallowed_methods, reason = "shell: tests measure durations")]

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::bar::promised;
use cluster_tests::client::{get, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::durations::Durations;
use cluster_tests::member::Member;
use cluster_tests::verify::{is_soak, times};
use cluster_tests::{bar, lasts, pace};
use proto::time::UnixTime;
use tokio::time::{Instant, timeout};

/// Longest time until the members of a dead gateway have left: detection plus grace
/// period.
const LEAVES: Duration = Duration::from_secs(5);
/// Nodes judge the silence of gateways only after they have received their own beats for
/// this long, so that no member leaves just because the bus was away.
const SETTLES: Duration = Duration::from_secs(5);
/// Time during which nothing unexpected may happen.
const QUIET: Duration = Duration::from_secs(6);
/// Interval between requests for the member list.
const ASKS: Duration = Duration::from_millis(20);

/// The users in the member list of the API, and whether the list is complete.
async fn users(address: &str, channel: &str) -> Result<(BTreeSet<String>, bool)> {
    let path = format!("/apps/app-id/channels/{channel}/users");
    let query = signed_query("GET", &path, "", "app-secret", UnixTime::now());
    let answer = get(address, &format!("{path}?{query}")).await?;
    let answer = answer.json();
    let users = answer["users"].as_array().context("users")?;
    let ids = users
        .iter()
        .filter_map(|user| Some(user["id"].as_str()?.to_owned()));
    Ok((ids.collect(), answer["complete"] == true))
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{prefix}{number}"))
        .collect()
}

#[tokio::test]
async fn the_members_of_a_killed_gateway_leave_once_and_in_time() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let (mut leaving, mut asking) = (Durations::default(), Durations::default());
    for turn in 0..times(1, 10) {
        a_gateway_is_killed(&mut cluster, turn, &mut leaving, &mut asking).await?;
        cluster.add_gateway("g2", &[]).await?;
        cluster.ready().await;
    }
    println!("members of killed gateways have left: {leaving}");
    println!("answers of the API meanwhile: {asking}");
    ensure!(leaving.percentile(100) < promised(LEAVES));
    if is_soak() {
        let most = Duration::from_millis(20);
        bar::at_most("p99 of member lists", asking.percentile(99), most);
    }
    Ok(())
}

async fn a_gateway_is_killed(
    cluster: &mut Cluster,
    turn: usize,
    leaving: &mut Durations,
    asking: &mut Durations,
) -> Result<()> {
    let channel = &format!("presence-room{turn}");
    let (here, there) = (
        cluster.gateway("g1").clients.clone(),
        cluster.gateway("g2").clients.clone(),
    );
    let mut watcher = Member::join(&here, channel, "watcher").await?;
    let mut lost = Vec::new();
    for user in names("lost", 10) {
        lost.push(Member::join(&there, channel, &user).await?);
    }
    // This user is connected to both gateways.
    let _twin_there = Member::join(&there, channel, "twin").await?;
    let mut twin = Member::join(&here, channel, "twin").await?;
    let mut all: BTreeSet<String> = names("lost", 10).into_iter().collect();
    all.extend(["watcher".to_owned(), "twin".to_owned()]);
    watcher.sees(&all, promised(LEAVES)).await?;
    ensure!(twin.users == all, "{:?}", twin.users);
    lasts(SETTLES).await;
    cluster.kill_gateway("g2").await?;
    let since = Instant::now();
    let left: BTreeSet<String> = ["watcher".to_owned(), "twin".to_owned()].into();
    let mut requests = tokio::time::interval(ASKS);
    loop {
        let is_over = tokio::select! {
            change = watcher.notification() => {
                let change = change?;
                ensure!(change.starts_with("-lost"), "{change}");
                watcher.users == left
            }
            _ = requests.tick() => {
                let began = Instant::now();
                let (listed, _) = users(&here, channel).await?;
                asking.push(began.elapsed());
                ensure!(listed.is_superset(&left) && listed.is_subset(&all), "{listed:?}");
                false
            }
        };
        if is_over {
            break;
        }
        ensure!(
            since.elapsed() < 2 * promised(LEAVES),
            "still there: {:?}",
            watcher.users
        );
    }
    leaving.push(since.elapsed());
    ensure!(users(&here, channel).await?.0 == left, "the list differs");
    twin.sees(&left, promised(LEAVES)).await?;
    watcher.is_quiet(QUIET).await?;
    drop(lost);
    Ok(())
}

#[tokio::test]
async fn no_member_leaves_because_an_owner_died() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut completing = Durations::default();
    for turn in 0..times(2, 20) {
        cluster.protected().await;
        let node = cluster.victim(turn).await?;
        an_owner_is_killed(&mut cluster, turn, &node, &mut completing).await?;
        cluster.add_node(&node, &[]).await?;
        cluster.ready().await;
    }
    println!("complete after the owner was killed: {completing}");
    if is_soak() {
        let (p99, most) = (completing.percentile(99), Duration::from_millis(2_500));
        bar::at_most("p99 until a member list is complete", p99, most);
    }
    Ok(())
}

async fn an_owner_is_killed(
    cluster: &mut Cluster,
    turn: usize,
    node: &str,
    completing: &mut Durations,
) -> Result<()> {
    let gateways = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    let prefix = format!("presence-room{turn}");
    let channels = cluster.channels_like(&prefix, node, times(10, 30)).await?;
    let mut members = Vec::new();
    let mut leaving = Vec::new();
    for channel in &channels {
        members.push(Member::join(&gateways[0], channel, "a").await?);
        members.push(Member::join(&gateways[1], channel, "b").await?);
        leaving.push(Member::join(&gateways[1], channel, "gone").await?);
    }
    let all: BTreeSet<String> = ["a", "b", "gone"].map(Into::into).into();
    for member in &mut members {
        member.sees(&all, promised(LEAVES)).await?;
    }
    cluster.kill_node(node).await?;
    // These members leave while the channels have no owner.
    drop(leaving);
    let left: BTreeSet<String> = ["a", "b"].map(Into::into).into();
    let complete = channels.iter().map(|channel| {
        let (gateway, channel) = (gateways[0].clone(), channel.clone());
        let (left, all) = (left.clone(), all.clone());
        tokio::spawn(async move { completes(&gateway, &channel, &left, &all).await })
    });
    for completes in complete.collect::<Vec<_>>() {
        completing.push(completes.await??);
    }
    for member in &mut members {
        member.sees(&left, 2 * promised(LEAVES)).await?;
    }
    for channel in &channels {
        let (listed, is_complete) = users(&gateways[0], channel).await?;
        ensure!(is_complete, "the list of {channel} is incomplete again");
        ensure!(listed == left, "{channel}: {listed:?}");
    }
    for member in &mut members {
        member.is_quiet(Duration::from_millis(100)).await?;
    }
    Ok(())
}

/// Waits until the member list of a channel is complete, and returns how long that took.
/// Until then, the list contains every present user, and no user who was never there.
async fn completes(
    gateway: &str,
    channel: &str,
    there: &BTreeSet<String>,
    all: &BTreeSet<String>,
) -> Result<Duration> {
    let since = Instant::now();
    while since.elapsed() < 3 * LEAVES {
        // The request fails while the channel has no owner.
        if let Ok(Ok((listed, complete))) = timeout(LEAVES, users(gateway, channel)).await {
            ensure!(
                listed.is_superset(there) && listed.is_subset(all),
                "{channel}: {listed:?}"
            );
            if complete {
                return Ok(since.elapsed());
            }
        }
        pace(ASKS).await;
    }
    bail!("{channel} is not complete after {:?}", since.elapsed())
}

/// Kills the owner and the standby of some channels.
#[tokio::test]
async fn members_stay_when_the_nodes_have_lost_the_roster() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let gateways = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    let channels = names("presence-room", 12);
    let mut members = Vec::new();
    for channel in &channels {
        members.push(Member::join(&gateways[0], channel, "a").await?);
        members.push(Member::join(&gateways[1], channel, "b").await?);
    }
    let all: BTreeSet<String> = ["a", "b"].map(Into::into).into();
    for member in &mut members {
        member.sees(&all, promised(LEAVES)).await?;
    }
    // Two of three nodes are restarted and have lost all their memory.
    for name in ["n2", "n3"] {
        cluster.kill_node(name).await?;
    }
    for name in ["n2", "n3"] {
        cluster.add_node(name, &[]).await?;
    }
    let since = Instant::now();
    for channel in &channels {
        loop {
            let answer = timeout(Duration::from_secs(8), users(&gateways[0], channel)).await;
            if let Ok(Ok((listed, true))) = &answer
                && *listed == all
            {
                break;
            }
            ensure!(
                since.elapsed() < Duration::from_secs(60),
                "{channel}: {answer:?}"
            );
        }
    }
    println!("all member lists are complete after {:?}", since.elapsed());
    for member in &mut members {
        member.is_quiet(Duration::from_millis(200)).await?;
    }
    Ok(())
}
