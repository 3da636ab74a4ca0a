//! Nodes die, hang and return under load. `dunlin verify` creates the load and checks the
//! result, as in `faults.rs`. The tests also measure how long a channel is interrupted
//! when its owner fails.
//!
//! `make test-all` repeats each fault a few times, with a load that a busy machine can
//! handle. `make soak` sets `SOAK`, for the load and the repetitions of the bars. Each test
//! draws what the nodes write to their logs.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: faults last for some time"
)]

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::durations::Durations;
use cluster_tests::log_kind::LogKind;
use cluster_tests::nats::Folder;
use cluster_tests::probes::Probes;
use cluster_tests::process::run;
use cluster_tests::proxy::{Direction, UdpProxy};
use cluster_tests::traffic::Publisher;
use cluster_tests::verify::{Load, Verify, is_soak, times};
use cluster_tests::{SETTLES, bar, eventually, eventually_within, lasts};
use proto::shard::SHARDS_DEFAULT;
use rustix::process::Signal;
use tokio::time::{Instant, timeout};

/// Longest interruption of a channel after any fault of its owner, on a busy machine.
/// `make soak` checks the bar of 2.5 s.
const GOES_ON: Duration = Duration::from_secs(10);

/// Number of channels whose interruption is measured after each fault.
fn samples() -> usize {
    if is_soak() { 100 } else { 10 }
}

/// Prints how long channels were interrupted, and checks the bars.
fn check_interruptions(what: &str, gaps: &Durations) {
    println!("{what}: channels were interrupted for {gaps}");
    assert!(gaps.percentile(100) < GOES_ON, "for too long");
    if is_soak() {
        for (of, most_ms) in [(50, 1_000), (99, 2_500)] {
            let what = format!("{what}, p{of} of interruptions");
            bar::at_most(&what, gaps.percentile(of), Duration::from_millis(most_ms));
        }
    }
}

/// Measures the time from a fault until a publication accepted after it is delivered by
/// another gateway.
async fn interruptions(
    cluster: &mut Cluster,
    node: &str,
    gaps: &mut Durations,
    harm: impl AsyncFnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let channels = cluster.channels_of(node, samples()).await?;
    let (g1, g2) = (
        cluster.gateway("g1").clients.clone(),
        cluster.gateway("g2").clients.clone(),
    );
    let mut streams = Vec::new();
    for channel in &channels {
        let mut stream = EventStream::open_at(&g2, &format!("channel={channel}"), "").await?;
        assert!(stream.block().await?.starts_with("id: "), "attached");
        streams.push(stream);
    }
    let began = Instant::now();
    harm(cluster).await?;
    let measures = channels
        .into_iter()
        .zip(streams)
        .map(|(channel, mut stream)| {
            let g1 = g1.clone();
            tokio::spawn(async move {
                let publish = async {
                    loop {
                        let accepted = async {
                            let mut publisher = Publisher::connect(&g1).await?;
                            publisher.publish(&channel, "after").await
                        };
                        if accepted.await.is_ok() {
                            return;
                        }
                    }
                };
                let receive = async {
                    while !stream.block().await?.contains("after") {}
                    anyhow::Ok(())
                };
                let received = timeout(2 * GOES_ON, async { tokio::join!(publish, receive).1 });
                received.await.context("the channel does not continue")??;
                anyhow::Ok(began.elapsed())
            })
        });
    let measures: Vec<_> = measures.collect();
    for measure in measures {
        gaps.push(measure.await??);
    }
    Ok(())
}

/// Ends the load. Checks that every acknowledged publication arrived once and in order,
/// and that no client was notified of a gap.
pub(super) async fn nothing_is_lost(what: &str, verify: Verify) -> Result<()> {
    let verdict = verify.judge().await?;
    println!("{what}: {:#}", verdict.report);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// Harms one node after another and repairs each. Waits every time until all shards have
/// a standby again.
async fn harm_again_and_again(
    what: &str,
    times: usize,
    harm: impl AsyncFn(&mut Cluster, &str) -> Result<()>,
    mend: impl AsyncFn(&mut Cluster, &str) -> Result<()>,
) -> Result<()> {
    let mut cluster = Cluster::start_with_log(LogKind::draw()).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let mut gaps = Durations::default();
    for turn in 0..times {
        let node = cluster.victim(turn).await?;
        interruptions(&mut cluster, &node, &mut gaps, async |cluster| {
            harm(cluster, &node).await
        })
        .await?;
        mend(&mut cluster, &node).await?;
        cluster.ready().await;
        cluster.protected().await;
    }
    nothing_is_lost(what, verify).await?;
    check_interruptions(what, &gaps);
    Ok(())
}

#[tokio::test]
async fn owners_are_killed() -> Result<()> {
    harm_again_and_again(
        "owners killed",
        times(3, 50),
        async |cluster, node| cluster.kill_node(node).await,
        async |cluster, node| cluster.add_node(node, &[]).await,
    )
    .await
}

#[tokio::test]
async fn owners_hang_and_continue() -> Result<()> {
    harm_again_and_again(
        "owners paused for five seconds",
        times(2, 20),
        async |cluster, node| cluster.node(node).signal(Signal::STOP),
        async |cluster, node| {
            lasts(Duration::from_secs(5)).await;
            let node = cluster.node(node);
            node.signal(Signal::CONT)?;
            // The node noticed that its lease had expired before it did anything else.
            eventually("the node has logged the pause", async || {
                let name = "dunlin_owner_paused_seconds_total";
                let paused = metric_at(&node.admin, name, &["lease=\"node\""]).await;
                paused.ok().filter(|seconds| *seconds > 0.0)
            })
            .await;
            Ok(())
        },
    )
    .await
}

#[tokio::test]
async fn owners_are_restarted_in_place() -> Result<()> {
    harm_again_and_again(
        "owners restarted in place",
        times(2, 10),
        async |cluster, node| {
            cluster.kill_node(node).await?;
            cluster.add_node(node, &[]).await
        },
        async |_, _| Ok(()),
    )
    .await
}

/// Three nodes, each behind its own proxy.
pub(super) async fn behind_proxies(
    log: LogKind,
    has_all_shards: bool,
) -> Result<(Cluster, BTreeMap<&'static str, UdpProxy>)> {
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    cluster.log = log;
    if has_all_shards {
        cluster.shards = SHARDS_DEFAULT;
    }
    let mut proxies = BTreeMap::new();
    for node in ["n1", "n2", "n3"] {
        proxies.insert(node, cluster.reach_node_by_proxy(node).await?);
    }
    cluster.add_all().await?;
    cluster.ready().await;
    cluster.protected().await;
    Ok((cluster, proxies))
}

/// Everything that one node sends to the leader is delayed, also its beats. The leader
/// declares the node dead although it lives, and its standbys take over.
#[tokio::test]
async fn living_nodes_are_declared_dead() -> Result<()> {
    let (cluster, proxies) = behind_proxies(LogKind::draw(), false).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..times(2, 20) {
        let leader = cluster.leader().await?;
        let proxy = &proxies[leader.as_str()];
        let other = proxies.keys().find(|node| **node != leader);
        proxy.only(cluster.sends_from(other.context("another")?)?);
        for late in [700, 2_000, 1_200] {
            proxy.delay(Direction::Both, Duration::from_millis(late));
            lasts(Duration::from_secs(1)).await;
        }
        proxy.heal();
        cluster.ready().await;
        cluster.protected().await;
    }
    let taken_over = taken_over(&cluster).await?;
    println!("living nodes declared dead: {taken_over} shards were taken over");
    assert!(taken_over > 0.0, "no node was declared dead");
    nothing_is_lost("taken for dead", verify).await
}

/// Number of shards that were taken over because their owner was silent.
async fn taken_over(cluster: &Cluster) -> Result<f64> {
    let mut taken_over = 0.0;
    for node in cluster.nodes.values() {
        let name = "dunlin_failovers_total";
        taken_over += metric_at(&node.admin, name, &["cause=\"silence\""]).await?;
    }
    Ok(taken_over)
}

/// Pseudo-random numbers, the same in each run.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

/// Messages from nodes to the leader, also beats, are delayed by up to two seconds: a
/// random node and a random delay each time. Lasts a minute in `make soak`, otherwise
/// until a node was declared dead.
#[tokio::test]
async fn beats_are_delayed_at_random() -> Result<()> {
    let (cluster, proxies) = behind_proxies(LogKind::draw(), false).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let mut dice = Random(0x5eed);
    let (began, seconds) = (Instant::now(), times(5, 60) as u64);
    let mut took_over = 0.0;
    while took_over == 0.0 || began.elapsed() < Duration::from_secs(seconds) {
        assert!(began.elapsed() < 2 * SETTLES, "no node was declared dead");
        // Without a leader, the last one counts.
        if let Some(leader) = cluster.present_leader().await {
            let others = proxies.keys().filter(|node| **node != leader);
            let others: Vec<_> = others.collect();
            let late = others[dice.below(2) as usize];
            let proxy = &proxies[leader.as_str()];
            proxy.only(cluster.sends_from(late)?);
            proxy.delay(
                Direction::ToServer,
                Duration::from_millis(dice.below(2_000)),
            );
            lasts(Duration::from_millis(200 + dice.below(1_300))).await;
            // Sometimes the delay stays while another node leads.
            if dice.below(4) > 0 {
                proxy.heal();
            }
        }
        took_over = taken_over(&cluster).await?;
    }
    proxies.values().for_each(UdpProxy::heal);
    cluster.ready().await;
    cluster.protected().await;
    println!("random delays: {took_over} shards were taken over");
    nothing_is_lost("late at random", verify).await
}

/// Channels by the role of a node, found by trying names.
struct ChannelsByRole {
    /// The node is their standby.
    stood_by: Vec<String>,
    /// The node has no part of them.
    other_channels: Vec<String>,
}

impl ChannelsByRole {
    async fn by(cluster: &Cluster, node: &str, count: usize) -> Result<Self> {
        let (mut stood_by, mut other_channels) = (Vec::new(), Vec::new());
        let admin = &cluster.node(node).admin;
        let map = Cluster::inspect(admin, "shards").await?;
        for number in 0..10_000 {
            if stood_by.len() == count && other_channels.len() == count {
                return Ok(Self {
                    stood_by,
                    other_channels,
                });
            }
            let name = format!("concerned-{number}");
            let channel = Cluster::inspect_channel(admin, &name).await?;
            let shard = channel["shard"].as_u64().context("a number")?;
            let shard = &map["shards"][shard as usize];
            let standbys = shard["standbys"].as_array().context("known")?;
            let list = if shard["owner"]["id"] == node {
                continue;
            } else if standbys.iter().any(|standby| standby == node) {
                &mut stood_by
            } else {
                &mut other_channels
            };
            if list.len() < count {
                list.push(name);
            }
        }
        anyhow::bail!("{node} is the standby of all channels, or of none")
    }
}

/// Waits until everything that a dead node had is on two nodes again. Returns how long
/// that took.
async fn is_made_up_for(cluster: &Cluster) -> Duration {
    let began = Instant::now();
    eventually("shards without a standby are reported", async || {
        for node in cluster.nodes.values() {
            let bare = metric_at(&node.admin, "dunlin_shards_without_standby", &[]).await;
            if bare.is_ok_and(|bare| bare > 0.0) {
                return Some(());
            }
        }
        None
    })
    .await;
    cluster.protected().await;
    began.elapsed()
}

/// A dead standby delays acknowledgements in its channels until the cluster agrees to
/// continue without it. Other channels are not affected.
#[tokio::test]
async fn a_dead_standby_delays_only_its_own_channels() -> Result<()> {
    let mut cluster = Cluster::start_with_log(LogKind::draw()).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let count = if is_soak() { 10 } else { 5 };
    let (mut acks, mut delays) = (Durations::default(), Durations::default());
    let mut alone = Durations::default();
    for turn in 0..times(2, 20) {
        let node = cluster.victim(turn).await?;
        let concerned = ChannelsByRole::by(&cluster, &node, count).await?;
        let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
        let (g1, g2) = (g1.clients.clone(), g2.clients.clone());
        let stood_by = Probes::start(&g1, &g2, concerned.stood_by.clone()).await?;
        let other_channels = Probes::start(&g1, &g2, concerned.other_channels).await?;
        cluster.kill_node(&node).await?;
        // Longer than all leases.
        let longer = lasts(Duration::from_secs(4));
        let ((), took) = tokio::join!(longer, is_made_up_for(&cluster));
        alone.push(took);
        let took = stood_by.end().await?;
        for channel in &concerned.stood_by {
            let of_it = took.iter().filter(|took| took.channel == *channel);
            acks.extend(of_it.map(|took| took.acknowledged).max());
        }
        delays.extend(other_channels.end().await?.last().map(|took| took.received));
        cluster.add_node(&node, &[]).await?;
        cluster.ready().await;
        cluster.protected().await;
    }
    assert_eq!(
        acks.count(),
        count * times(2, 20),
        "each channel was measured"
    );
    assert_eq!(delays.count(), times(2, 20), "each time");
    println!("a standby lost: the slowest acknowledgement of a channel took {acks}");
    println!("owner and standby live: the slowest publication took {delays}");
    println!("its shards had a standby again after {alone}");
    nothing_is_lost("standby killed", verify).await?;
    if is_soak() {
        for (what, took, most_ms) in [
            ("p99 of acknowledgements", acks.percentile(99), 1_500),
            ("delay in other channels", delays.percentile(100), 250),
            ("time without a standby", alone.percentile(100), 15_000),
        ] {
            let what = format!("standby killed, {what}");
            bar::at_most(&what, took, Duration::from_millis(most_ms));
        }
    }
    Ok(())
}

/// Copying all shards takes seconds here, and a standby is dropped after 400 ms without an ack.
#[tokio::test]
async fn shards_get_new_standbys_over_a_slow_network() -> Result<()> {
    let (mut cluster, proxies) = behind_proxies(LogKind::draw(), true).await?;
    let mut publisher = Publisher::connect(&cluster.gateway("g1").clients).await?;
    let history = vec!["x".repeat(8_000); 3];
    for channel in 0..1_000 {
        publisher
            .publish_batch(&format!("full-{channel}"), &history)
            .await?;
    }
    for proxy in proxies.values() {
        proxy.throttle(2_500_000);
    }
    cluster.kill_node("n3").await?;
    let took = is_made_up_for(&cluster).await;
    println!("over a slow network, shards had a standby again after {took:?}");
    Ok(())
}

/// The history of one channel is larger than any frame between nodes may be.
#[tokio::test]
async fn a_large_history_gets_a_new_standby_and_outlives_its_owner() -> Result<()> {
    let folder = Folder::new()?;
    let text =
        "[[namespaces]]\nmatch = \"*\"\nhistory_publications = 1000\nhistory_bytes = 100000000\n";
    let file = folder.file("large.toml", text)?;
    let options = ["--config", file.to_str().context("a path")?];
    let mut cluster = Cluster::empty(&["n1", "n2", "w"]).await?;
    cluster.shards = SHARDS_DEFAULT;
    cluster.add_node("n1", &options).await?;
    cluster.add_node("n2", &options).await?;
    cluster
        .add_node("w", &["--witness", options[0], options[1]])
        .await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let clients = cluster.gateway("g1").clients.clone();
    let mut publisher = Publisher::connect(&clients).await?;
    let padding = "x".repeat(90_000);
    let history = Vec::from_iter((0..800).map(|number| format!("{number}{padding}")));
    for data in &history {
        publisher.publish("large", data).await?;
    }
    for node in ["n1", "n2"] {
        cluster.kill_node(node).await?;
        let began = Instant::now();
        cluster.add_node(node, &options).await?;
        cluster.ready().await;
        cluster.protected().await;
        println!("{node} had its copies again after {:?}", began.elapsed());
    }
    let read = run(["history", "large", "--all", "--url", &clients]).await?;
    assert!(read.stdout.lines().eq(&history), "{}", read.stderr);
    Ok(())
}

/// Cuts connections between nodes again and again, each time for longer than their idle
/// timeout.
async fn cut_again_and_again(
    what: &str,
    times: usize,
    cut: impl AsyncFn(&Cluster, &BTreeMap<&'static str, UdpProxy>, usize) -> Result<()>,
) -> Result<()> {
    let (cluster, proxies) = behind_proxies(LogKind::draw(), false).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for turn in 0..times {
        cut(&cluster, &proxies, turn).await?;
        lasts(Duration::from_secs(5)).await;
        proxies.values().for_each(UdpProxy::heal);
        cluster.ready().await;
        cluster.protected().await;
    }
    // Owners have noticed that their standbys do not answer.
    let mut paused = 0.0;
    for node in cluster.nodes.values() {
        let name = "dunlin_owner_paused_seconds_total";
        paused += metric_at(&node.admin, name, &["lease=\"pair\""]).await?;
    }
    assert!(paused > 0.0, "nothing was cut");
    nothing_is_lost(what, verify).await
}

/// All nodes are cut off from each other until their leases have ended. Then the beats of one
/// follower reach the former leader again. The other follower returns later, and keeps its shards,
/// although some of them have no standby.
#[tokio::test]
async fn node_that_returns_last_from_a_split_keeps_its_shards() -> Result<()> {
    let (cluster, proxies) = behind_proxies(LogKind::draw(), false).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let leader = cluster.leader().await?;
    let followers: Vec<_> = proxies.keys().filter(|node| **node != leader).collect();
    let (first, last) = (followers[0], followers[1]);
    proxies[first].only(cluster.sends_from(last)?);
    proxies[first].lose(Direction::Both, 100);
    eventually("shards have lost their standby", async || {
        let name = "dunlin_shards_without_standby";
        let bare = metric_at(&cluster.node(&leader).admin, name, &[]).await;
        bare.ok().filter(|shards| *shards > 0.0)
    })
    .await;
    for proxy in proxies.values() {
        proxy.heal();
        proxy.lose(Direction::Both, 100);
    }
    lasts(Duration::from_millis(3_500)).await;
    // Answers on this connection pass, so the follower can send. No other connection works.
    proxies[leader.as_str()].only(cluster.sends_from(last)?);
    lasts(Duration::from_millis(1_500)).await;
    proxies.values().for_each(UdpProxy::heal);
    cluster.ready().await;
    cluster.protected().await;
    nothing_is_lost("returned last", verify).await
}

/// One direction, the other, or both.
fn direction(turn: usize) -> Direction {
    [Direction::ToServer, Direction::ToClient, Direction::Both][(turn + turn / 3) % 3]
}

/// Everything that the others send to a node is lost, or all its answers. Its beats use
/// separate connections and still arrive. The others can neither use it as a standby nor
/// send it Raft entries. The bus works.
#[tokio::test]
async fn the_others_cannot_reach_a_node() -> Result<()> {
    cut_again_and_again(
        "not reached by the others",
        times(3, 18),
        async |cluster, proxies, turn| {
            let node = cluster.victim(turn).await?;
            proxies[node.as_str()].lose(direction(turn), 100);
            Ok(())
        },
    )
    .await
}

/// Otherwise the node at the other end of that path would learn no decisions.
#[tokio::test]
async fn a_leader_that_lacks_a_path_is_replaced_by_the_node_that_has_all() -> Result<()> {
    let (cluster, proxies) = behind_proxies(LogKind::draw(), false).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let leader = cluster.leader().await?;
    let followers = Vec::from_iter(proxies.keys().filter(|node| **node != leader));
    let (cut_off, between) = (*followers[0], *followers[1]);
    for (one, other) in [(leader.as_str(), cut_off), (cut_off, &leader)] {
        proxies[one].only(cluster.sends_from(other)?);
        proxies[one].lose(Direction::Both, 100);
    }
    let began = Instant::now();
    eventually_within(3 * GOES_ON, "the third node leads", async || {
        (cluster.present_leader().await).filter(|name| name == between)
    })
    .await;
    println!("the third node has led after {:?}", began.elapsed());
    cluster.ready().await;
    let term = async || metric_at(&cluster.node(between).admin, "dunlin_raft_term", &[]).await;
    let before = term().await?;
    lasts(GOES_ON).await;
    assert_eq!(term().await?, before, "it has not stayed the leader");
    let admin = &cluster.node(between).admin;
    assert_eq!(
        metric_at(admin, "dunlin_shards_without_standby", &[]).await?,
        0.0
    );
    nothing_is_lost("no path to the leader", verify).await
}

/// Two nodes cannot reach each other, or one cannot reach the other. Both reach the
/// third.
#[tokio::test]
async fn two_nodes_cannot_reach_each_other() -> Result<()> {
    cut_again_and_again(
        "two not reached by each other",
        times(3, 18),
        async |cluster, proxies, turn| {
            let one = cluster.victim(turn).await?;
            let other = proxies.keys().find(|node| **node != one);
            let other = *other.context("another")?;
            let way = direction(turn);
            proxies[one.as_str()].only(cluster.sends_from(other)?);
            proxies[one.as_str()].lose(way, 100);
            // The answers on the connections of the other node take the same direction.
            let back = match way {
                Direction::ToServer => Direction::ToClient,
                Direction::ToClient => Direction::ToServer,
                Direction::Both => Direction::Both,
            };
            proxies[other].only(cluster.sends_from(&one)?);
            proxies[other].lose(back, 100);
            Ok(())
        },
    )
    .await
}
