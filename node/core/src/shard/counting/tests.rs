use std::sync::Arc;

use proto::id::{ClusterUuid, Incarnation, NodeRef};
use proto::message::{Join, Leave, Request, Since};
use proto::shard::{Fence, ShardId};

use super::super::{Input, Shard};
use super::*;
use crate::cluster::gateways::LiveGateways;

/// A shard, and the counts that gateways receive.
struct World {
    now: Timestamp,
    shard: Shard,
    version: u64,
}

fn gateway(id: &str) -> GatewayRef {
    GatewayRef {
        id: id.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
        channel: "c".parse().unwrap(),
    }
}

fn around() -> Arc<LiveGateways> {
    Arc::new(LiveGateways {
        hears_since: Some(Timestamp(0)),
        ..LiveGateways::default()
    })
}

impl World {
    fn new() -> Self {
        let tenure = Tenure {
            shard: ShardId(7),
            fence: Fence(1),
            owner: NodeRef {
                id: "n".parse().unwrap(),
                incarnation: Incarnation(1),
            },
            cluster: ClusterUuid(9),
        };
        let mut shard = Shard::new(tenure, Arc::default());
        shard.listen(Timestamp(0), around());
        Self {
            now: Timestamp(10_000),
            shard,
            version: 0,
        }
    }

    /// The counts that gateways receive.
    fn tell(&mut self, input: Input) -> Vec<String> {
        let mut effects = Vec::new();
        self.shard.handle(self.now, input, &mut effects);
        let told = |effect| match effect {
            Decision::Reply {
                to,
                reply: Reply::Subscribers(it),
            } => Some(format!("{}:{}", to.id, it.count)),
            _ => None,
        };
        effects.into_iter().filter_map(told).collect()
    }

    fn join(&mut self, from: &str, count: u32, is_counted: bool) -> Vec<String> {
        self.version += 1;
        let from = gateway(from);
        let request = Request::Join(Join {
            shard: ShardId(7),
            fence: Fence(1),
            key: key(),
            count,
            since: Since::Now,
            version: self.version,
            is_counted,
            bytes_max: None,
            is_signed: false,
            counted: 0,
        });
        self.tell(Input::Request { from, request })
    }

    fn leave(&mut self, from: &str) -> Vec<String> {
        self.version += 1;
        let from = gateway(from);
        let request = Request::Leave(Leave {
            shard: ShardId(7),
            fence: Fence(1),
            key: key(),
            version: self.version,
            is_unanswered: true,
        });
        self.tell(Input::Request { from, request })
    }

    fn pass(&mut self, millis: u64) -> Vec<String> {
        self.now = self.now + Duration::from_millis(millis);
        self.tell(Input::Tick)
    }
}

const NOBODY: [&str; 0] = [];

#[test]
fn the_sum_is_sent_to_all_gateways_that_want_it_and_repeated() {
    let mut world = World::new();
    assert_eq!(world.join("a", 2, true), ["a:2"]);
    assert_eq!(
        world.join("b", 3, true),
        ["a:5", "b:5"],
        "a new gateway, at once"
    );
    assert_eq!(world.join("c", 1, false), NOBODY);
    assert_eq!(
        world.pass(1_000),
        NOBODY,
        "a gateway that does not want counts"
    );
    assert_eq!(world.pass(5_000), ["a:6", "b:6"]);
    for _ in 0..REPEATS {
        let again = world.pass(5_000);
        assert_eq!(again, ["a:6", "b:6"], "messages may have been lost");
    }
    assert_eq!(world.pass(60_000), NOBODY);
}

#[test]
fn a_count_is_told_seldom() {
    let mut world = World::new();
    assert_eq!(world.join("a", 1, true), ["a:1"]);
    assert_eq!(world.join("a", 2, true), NOBODY);
    assert_eq!(world.join("a", 3, true), NOBODY);
    assert_eq!(world.pass(500), ["a:3"]);
    world.pass(1_000);
    assert_eq!(world.join("a", 100, true), ["a:100"]);
    assert_eq!(world.join("a", 99, true), NOBODY);
    assert_eq!(world.pass(4_000), NOBODY, "less often for a crowd");
    assert_eq!(world.pass(1_000), ["a:99"]);
}

#[test]
fn a_new_count_is_first_repeated_soon_in_case_an_earlier_one_arrives_after_it() {
    let mut world = World::new();
    world.join("a", 2, true);
    world.join("a", 1, true);
    assert_eq!(world.pass(500), ["a:1"]);
    for _ in 0..EARLY_REPEATS {
        assert_eq!(world.pass(1_500), ["a:1"]);
    }
    assert_eq!(world.pass(4_000), NOBODY);
    assert_eq!(world.pass(1_000), ["a:1"]);
}

#[test]
fn a_gateway_that_leaves_is_not_counted_and_gets_no_counts() {
    let mut world = World::new();
    world.join("a", 2, true);
    world.join("b", 3, true);
    assert_eq!(world.leave("a"), NOBODY);
    assert_eq!(world.pass(1_000), ["b:3"]);
    let gone = world.tell(Input::Forget(gateway("b")));
    assert_eq!(gone, NOBODY);
    assert_eq!(world.pass(10_000), NOBODY);
    assert!(world.shard.counting.channels.is_empty(), "nothing is left");
}

#[test]
fn a_new_owner_sends_no_counts_before_it_knows_all_gateways() {
    let mut world = World::new();
    world.shard.listen(world.now, around());
    assert_eq!(world.join("a", 2, true), NOBODY);
    assert_eq!(world.pass(1_000), NOBODY);
    world.join("b", 3, true);
    assert_eq!(world.pass(1_000), ["a:5", "b:5"]);
}

#[test]
fn a_gateway_that_returns_gets_the_sum_even_if_unchanged() {
    let mut world = World::new();
    world.join("a", 200, true);
    world.join("b", 3, true);
    assert_eq!(world.leave("b"), NOBODY);
    assert_eq!(world.join("b", 3, true), ["a:203", "b:203"]);
}

#[test]
fn a_gateway_whose_leave_was_lost_gets_the_sum_again() {
    let mut world = World::new();
    assert_eq!(world.join("a", 1, true), ["a:1"]);
    for _ in 0..=REPEATS {
        world.pass(5_000);
    }
    assert_eq!(world.pass(5_000), NOBODY);
    assert_eq!(world.join("a", 1, true), ["a:1"]);
}
