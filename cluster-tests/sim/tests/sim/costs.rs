//! The formulas of docs/performance.md and the bars of the shared link, in virtual time.
//! `--nocapture` prints the figures.

use node_core::serving::outbound::{Kind, Parcel};
use proto::subject::Address;
use simulation::costs::Fleet;

const BYTES: usize = 1_000;

/// The first `followers` gateways follow a channel.
fn follow(fleet: &mut Fleet, channel: &str, followers: usize) {
    for gateway in 0..followers {
        fleet.follow(gateway, channel);
    }
    fleet.pass(100);
    fleet.sent.clear();
    fleet.delays.iter_mut().for_each(Vec::clear);
}

/// 500 publications per second.
fn publish(fleet: &mut Fleet, channel: &str, count: usize) {
    for _ in 0..count {
        fleet.publish(channel, BYTES);
        fleet.pass(2);
    }
}

fn sent(fleet: &Fleet, kinds: [Kind; 2]) -> Vec<&Parcel> {
    fleet
        .sent
        .iter()
        .filter(|parcel| kinds.contains(&parcel.kind))
        .collect()
}

/// The longest delay, after checking that each follower has everything.
fn longest_delay(fleet: &Fleet, followers: usize, publications: usize) -> u64 {
    for (gateway, delays) in fleet.delays.iter().enumerate() {
        assert_eq!(
            delays.len(),
            if gateway < followers { publications } else { 0 },
            "g{gateway}"
        );
    }
    fleet.delays.iter().flatten().copied().max().unwrap_or(0)
}

#[test]
fn a_hundred_gateways_and_thirty_nodes_follow_the_formula() {
    let mut fleet = Fleet::new(30, 100);
    for (followers, copies) in [(1, 1), (3, 3), (49, 49), (50, 1), (64, 1), (100, 1)] {
        let channel = format!("of-{followers}");
        follow(&mut fleet, &channel, followers);
        publish(&mut fleet, &channel, 100);
        longest_delay(&fleet, followers, 100);
        let batches = sent(&fleet, [Kind::Batch, Kind::SharedBatch]);
        let bytes: usize = batches.iter().map(|parcel| parcel.bytes.len()).sum();
        println!(
            "{followers} followers: {} copies of {} bytes",
            batches.len() / 100,
            bytes / batches.len()
        );
        assert_eq!(batches.len(), 100 * copies);
        assert!((BYTES..BYTES + 100).contains(&(bytes / batches.len())));
    }
}

#[test]
fn an_idle_shared_link_costs_one_message_a_second() {
    let mut fleet = Fleet::new(30, 100);
    fleet.sent.clear();
    fleet.pass(30_000);
    let shared = fleet
        .sent
        .iter()
        .filter(|parcel| parcel.to == Address::Shared)
        .count();
    let per_node_and_second = |count: usize| count as f64 / 900.0;
    let replies = sent(&fleet, [Kind::Replies; 2]).len();
    println!(
        "idle: {:.2} shared beats and {:.2} replies per node and second",
        per_node_and_second(shared),
        per_node_and_second(replies)
    );
    assert!((0.9..=1.0).contains(&per_node_and_second(shared)));
    assert!(
        replies <= 30 * 100,
        "each gateway confirms once in 30 s that it reads"
    );
}

#[test]
fn two_hundred_changes_between_the_links_delay_little() {
    // Four followers are half of eight gateways, and less than half of nine.
    let mut fleet = Fleet::new(3, 9);
    fleet.shared_lag = 5;
    follow(&mut fleet, "c", 4);
    for change in 0..=200 {
        fleet.count_gateways(8 + change % 2);
        publish(&mut fleet, "c", 10);
    }
    fleet.pass(1_000);
    assert_eq!(sent(&fleet, [Kind::SharedBatch; 2]).len(), 1_010);
    let delay = longest_delay(&fleet, 4, 2_010);
    println!("changes between the links: the longest delay is {delay} ms");
    assert!(delay <= 40);
}

#[test]
fn a_batch_that_one_gateway_loses_is_repaired_for_it_alone() {
    let mut fleet = Fleet::new(3, 64);
    follow(&mut fleet, "c", 64);
    for _ in 0..20 {
        fleet.deaf = 1;
        publish(&mut fleet, "c", 1);
        fleet.deaf = 0;
        publish(&mut fleet, "c", 202);
    }
    let delay = longest_delay(&fleet, 64, 20 * 203);
    println!("one lost batch: the longest delay is {delay} ms");
    assert!(delay <= 120);
    let repairs = sent(&fleet, [Kind::Repair, Kind::SharedRepair]);
    let first = Address::Gateway("g0".parse().unwrap());
    assert!(repairs.len() >= 20 && repairs.iter().all(|parcel| parcel.to == first));
}

#[test]
fn loss_at_all_gateways_is_repaired_with_few_messages() {
    let mut fleet = Fleet::new(3, 65);
    follow(&mut fleet, "c", 64);
    for _ in 0..10 {
        fleet.deaf = 64;
        publish(&mut fleet, "c", 250);
        fleet.deaf = 0;
        publish(&mut fleet, "c", 250);
        fleet.pass(1_000);
    }
    longest_delay(&fleet, 64, 5_000);
    // Replies count too, because gateways can also request a channel by position.
    let others = fleet
        .sent
        .iter()
        .filter(|parcel| parcel.kind != Kind::SharedBatch);
    let times = others
        .map(|parcel| parcel.bytes.len() / BYTES)
        .sum::<usize>() as f64
        / 2_500.0;
    println!("ten outages: each missed entry was sent again {times:.1} times");
    assert!((1.0..=10.0).contains(&times));
}
