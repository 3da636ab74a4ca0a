use proto::channel::ChannelName;
use serde_json::json;

use super::*;
use crate::status::patch;
use crate::world::{World, busy, key};

#[test]
fn the_stream_of_a_large_cluster_is_bounded() {
    let mut world = World::with_shards(30, 100, 1_024);
    let mut state = |turn: u32| {
        for (name, heard) in &mut world.stats_cache.nodes {
            let stats = &mut heard.stats;
            stats.busy = (0..8)
                .map(|n| busy(key(&format!("{name}-{n:0190}")), 900.0 + f64::from(turn)))
                .collect();
            stats.loads = format!("{turn}9").repeat(512);
            (stats.published_per_s, stats.standby_p99_us) =
                (30_000.0 + turn as f32, Some(1_000 + turn));
            (stats.process.cpu_percent, stats.published_trend) =
                (100 + turn, vec![30_000 + turn; 90]);
        }
        for heard in world.stats_cache.gateways.values_mut() {
            let stats = &mut heard.stats;
            (stats.clients, stats.delivered_per_s) = (100_000 + turn, 900_000.0 + turn as f32);
            (stats.delay_p99_us, stats.process.cpu_percent) = (Some(9_000 + turn), 300 + turn);
            stats.clients_trend = vec![100_000 + turn; 90];
        }
        json!(Overview::of(&world.seen()))
    };
    let (before, after) = (state(1), state(7));
    assert_eq!(after["hot"].as_object().unwrap().len(), 50);
    let [whole, change] =
        [&after, &patch::between(&before, &after)].map(|state| state.to_string().len());
    assert!(
        whole < 80_000 && change < 20_000,
        "{whole} and {change} bytes"
    );
}

#[test]
fn a_silent_process_keeps_its_figures_with_their_age() {
    let mut world = World::new(3, 2);
    world.gateway("g1").clients_trend = vec![1, 2, 3];
    world.gateway("g2").clients_trend = vec![10, 20];
    world.gateway("g2").delivered_per_s = 5.0;
    world.pass(14, "g2");
    let overview = Overview::of(&world.seen());
    let row = |name: &str| {
        (
            overview.gateways[name].age_s,
            overview.gateways[name].delivered_per_s,
        )
    };
    assert_eq!(
        [row("g1"), row("g2")],
        [(None, Some(0.0)), (Some(14), Some(5.0))]
    );
    assert_eq!(overview.clients.trend, [11, 22, 3]);
}

#[test]
fn shards_are_shaded_by_their_owners_and_users_are_not_named() {
    let mut world = World::new(3, 1);
    world.node("n1").loads = "a001008".into();
    // The first shard has moved away from this node.
    world.node("n2").loads = "z9".into();
    let mut user = key("any");
    user.channel = ChannelName::of_user("customer-7").unwrap();
    world.node("n1").busy = vec![busy(user, 5.0)];
    let overview = Overview::of(&world.seen());
    assert_eq!(overview.shards.loads, "440100300000");
    assert_eq!(overview.hot.len(), 1);
    assert!(!json!(overview).to_string().contains("customer-7"));
}

#[test]
fn the_load_of_a_dead_node_counts_until_its_successors_report_it() {
    let mut world = World::new(3, 1);
    world.node("n3").published_per_s = 100.0;
    world.node("n3").busy = vec![busy(key("ticker"), 100.0)];
    world.node("n1").published_per_s = 50.0;
    world.node("n1").busy = vec![busy(key("ticker"), 50.0)];
    let mut after = |secs| {
        world.pass(secs, "n3");
        let overview = Overview::of(&world.seen());
        let rates: Vec<_> = overview
            .hot
            .values()
            .map(|row| row.published_per_s)
            .collect();
        (overview.published_per_s.now, rates)
    };
    assert_eq!(after(5), (Some(100), vec![100.0]));
    assert_eq!(after(16), (Some(50), vec![50.0]));
}
