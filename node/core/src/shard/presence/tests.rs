use std::sync::Arc;

use proto::catalog::{Catalog, Entry};
use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, ConnectionId, Incarnation, NodeRef};
use proto::message::{
    Enter, Exit, MembersComplete, PublishResult, Published, Refusal, Reply, Request, SequenceNumber,
};
use proto::namespace::Namespaces;
use proto::position::Offset;
use proto::presence::{Change, Member, RosterPage, User};
use proto::shard::{Fence, ShardId};
use proto::webhook::{Endpoint, Kind, Webhooks};

use super::super::effect::Decision;
use super::super::queries::Queries;
use super::super::{Input, Shard, Tenure};
use super::*;
use crate::cluster::gateways::LiveGateways;
use crate::cluster::gone::Gone;
use crate::shard::hooks::DOUBT;
use crate::webhooks::ChannelEvent;
use crate::webhooks::endpoints::Endpoints;

const SHARD: ShardId = ShardId(7);

fn tenure(fence: u64) -> Tenure {
    Tenure {
        shard: SHARD,
        fence: Fence(fence),
        owner: NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        },
        cluster: ClusterUuid(9),
    }
}

fn gateway(id: &str, incarnation: u64) -> GatewayRef {
    GatewayRef {
        id: id.parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
        channel: "presence-room".parse().unwrap(),
    }
}

fn connection(number: u64) -> ConnectionId {
    ConnectionId { gateway: 1, number }
}

/// A shard with its gateways.
struct World {
    now: Timestamp,
    shard: Shard,
    key: ChannelKey,
    sequences: std::collections::BTreeMap<GatewayRef, u64>,
    /// The publications of the channel, abbreviated.
    told: Vec<String>,
    offsets: Vec<Offset>,
    webhooks: Vec<ChannelEvent>,
}

impl World {
    fn new() -> Self {
        let mut shard = Shard::new(tenure(1), Arc::default());
        let now = Timestamp(1_000);
        shard.listen(now, Arc::default());
        Self {
            now,
            shard,
            key: key(),
            sequences: std::collections::BTreeMap::new(),
            told: Vec::new(),
            offsets: Vec::new(),
            webhooks: Vec::new(),
        }
    }

    fn place(&mut self, from: &GatewayRef) -> SequenceNumber {
        let sequence = self.sequences.entry(from.clone()).or_insert(0);
        *sequence += 1;
        SequenceNumber {
            shard: SHARD,
            fence: self.shard.fence(),
            sequence: *sequence,
            low_mark: *sequence,
        }
    }

    fn tell(&mut self, input: Input) -> Option<Reply> {
        let mut effects = Vec::new();
        self.shard.handle(self.now, input, &mut effects);
        let mut reply = None;
        for effect in effects {
            match effect {
                Decision::Deliver { entry, .. } => {
                    self.offsets.push(entry.publication.offset);
                    self.told.push(match entry.publication.change() {
                        Some(Change::Came { member, is_first }) => {
                            let mark = if *is_first { "+" } else { "=" };
                            format!("{mark}{}", member.user.id)
                        }
                        Some(Change::Went { user, is_last, .. }) => {
                            let mark = if *is_last { "-" } else { "~" };
                            format!("{mark}{user}")
                        }
                        None => "message".into(),
                    });
                }
                Decision::Reply { reply: it, .. } | Decision::Acknowledge { reply: it, .. } => {
                    reply = Some(it);
                }
                Decision::Offer(offer) => self.webhooks.push(offer.job.event.what.clone()),
                _ => {}
            }
        }
        reply
    }

    fn ask(&mut self, from: &GatewayRef, request: Request) -> Option<Reply> {
        let from = from.clone();
        self.tell(Input::Request { from, request })
    }

    fn enter(&mut self, from: &GatewayRef, number: u64, user: &str) -> PublishResult {
        self.enter_if(from, number, user, None)
    }

    fn enter_if(
        &mut self,
        from: &GatewayRef,
        number: u64,
        user: &str,
        users_max: Option<u32>,
    ) -> PublishResult {
        let user = User {
            id: user.into(),
            info: None,
        };
        let enter = Enter {
            place: self.place(from),
            key: self.key.clone(),
            member: Member {
                connection: connection(number),
                user,
            },
            users_max,
        };
        published(self.ask(from, Request::Enter(enter)))
    }

    fn exit(&mut self, from: &GatewayRef, number: u64) -> PublishResult {
        let exit = Exit {
            place: self.place(from),
            key: self.key.clone(),
            connection: connection(number),
        };
        published(self.ask(from, Request::Exit(exit)))
    }

    fn stated(&mut self, from: &GatewayRef, to: u64) {
        let stated = MembersComplete {
            place: self.place(from),
            to: Fence(to),
        };
        let _ = self.ask(from, Request::MembersComplete(stated));
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.tell(Input::Tick);
    }

    fn hear(&mut self, gateways: &[&GatewayRef]) {
        self.hear_since(Timestamp(0), gateways);
    }

    fn hear_since(&mut self, since: Timestamp, gateways: &[&GatewayRef]) {
        let around = LiveGateways {
            gateways: gateways.iter().map(|gateway| (*gateway).clone()).collect(),
            hears_since: Some(since),
        };
        self.tell(Input::LiveGateways(Arc::new(around)));
    }

    /// A standby becomes the owner.
    fn fail_over(&mut self, fence: u64) {
        let mut next = Shard::new(tenure(fence), Arc::new(Namespaces::default()));
        next.write_in(self.shard.channels.format);
        for record in self.shard.checkpoint(self.now) {
            next.replay(self.now, record);
        }
        next.succeed(tenure(fence), None);
        next.listen(self.now, Arc::default());
        self.shard = next;
    }

    fn page(&self) -> RosterPage {
        Queries::new(&self.shard, self.now).users(&key(), None)
    }

    fn users(&self) -> Vec<String> {
        let users = self.page().users.into_iter();
        users.map(|user| user.id.to_string()).collect()
    }
}

fn published(reply: Option<Reply>) -> PublishResult {
    match reply {
        Some(Reply::Published { result, .. }) => result,
        other => panic!("an answer expected, got {other:?}"),
    }
}

fn at(result: PublishResult) -> u64 {
    match result {
        Ok(Published::Accepted { position, .. }) => position.offset.0,
        other => panic!("taken, not {other:?}"),
    }
}

#[test]
fn each_change_is_a_publication() {
    let mut world = World::new();
    let g = gateway("g", 1);
    assert_eq!(at(world.enter(&g, 1, "a")), 1);
    assert_eq!(at(world.enter(&g, 2, "a")), 2);
    assert_eq!(at(world.enter(&g, 2, "a")), 2, "present already");
    assert_eq!(at(world.exit(&g, 1)), 3);
    assert_eq!(world.exit(&g, 1), Ok(Published::Skipped));
    assert_eq!(at(world.exit(&g, 2)), 4);
    assert_eq!(world.told, ["+a", "=a", "~a", "-a"]);
    let all: Vec<u64> = world.offsets.iter().map(|offset| offset.0).collect();
    assert_eq!(all, [1, 2, 3, 4]);
    assert!(world.users().is_empty());
}

#[test]
fn a_channel_with_members_is_kept() {
    let mut world = World::new();
    let g = gateway("g", 1);
    world.enter(&g, 1, "a").unwrap();
    for _ in 0..20 {
        world.pass(60_000);
    }
    assert_eq!(
        (world.users(), world.shard.channels()),
        (vec!["a".to_owned()], 1)
    );
    world.exit(&g, 1).unwrap();
    for _ in 0..20 {
        world.pass(60_000);
    }
    assert_eq!(world.shard.channels(), 0);
}

#[test]
fn members_of_a_dead_gateway_leave_once_after_the_grace_period() {
    let mut world = World::new();
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    world.enter(&g, 1, "a").unwrap();
    world.enter(&h, 2, "b").unwrap();
    let mut gone = Gone::default();
    gone.declare(5, g.clone());
    world.tell(Input::Gone(Arc::new(gone.clone())));
    world.pass(1_000);
    world.tell(Input::Gone(Arc::new(gone)));
    world.pass(999);
    assert_eq!(world.users(), ["a", "b"]);
    world.pass(1);
    assert_eq!(world.users(), ["b"]);
    world.pass(5_000);
    assert_eq!(world.told, ["+a", "+b", "-a"]);
}

/// The gateway was declared dead, but is alive.
#[test]
fn members_that_a_new_incarnation_states_in_time_never_leave() {
    let mut world = World::new();
    let (before, after) = (gateway("g", 1), gateway("g", 2));
    world.enter(&before, 1, "a").unwrap();
    world.enter(&before, 2, "b").unwrap();
    let mut gone = Gone::default();
    gone.declare(5, before);
    world.tell(Input::Gone(Arc::new(gone)));
    assert_eq!(
        at(world.enter(&after, 1, "a")),
        2,
        "the position is unchanged"
    );
    world.pass(5_000);
    assert_eq!(world.told, ["+a", "+b", "-b"]);
    assert_eq!(world.users(), ["a"]);
}

#[test]
fn members_of_a_restarted_gateway_leave() {
    let mut world = World::new();
    world.enter(&gateway("g", 1), 1, "a").unwrap();
    world.tell(Input::Met(gateway("g", 2)));
    world.pass(1_999);
    assert_eq!(world.users(), ["a"]);
    world.pass(1);
    assert!(world.users().is_empty());
}

#[test]
fn members_of_a_restarted_gateway_leave_also_if_the_shard_moves_meanwhile() {
    let mut world = World::new();
    world.enter(&gateway("g", 1), 1, "a").unwrap();
    world.enter(&gateway("h", 2), 2, "b").unwrap();
    world.fail_over(2);
    world.hear(&[&gateway("g", 2), &gateway("h", 1), &gateway("i", 9)]);
    world.pass(2_000);
    assert_eq!(world.users(), ["b"]);
}

/// The gateway's clock was set back, and no node remembered its earlier incarnation.
#[test]
fn members_leave_when_a_gateway_restarts_with_a_lower_incarnation() {
    let mut world = World::new();
    world.enter(&gateway("g", 5), 1, "a").unwrap();
    world.fail_over(2);
    let now = gateway("g", 3);
    world.hear(&[&now]);
    world.enter(&now, 2, "b").unwrap();
    world.stated(&now, 2);
    world.pass(2_000);
    assert_eq!(world.told, ["+a", "+b", "-a"]);
    assert!(world.page().complete);
}

#[test]
fn after_a_failover_only_members_that_are_not_stated_leave() {
    let mut world = World::new();
    let g = gateway("g", 1);
    for (number, user) in [(1, "a"), (2, "b"), (3, "b")] {
        world.enter(&g, number, user).unwrap();
    }
    world.fail_over(2);
    assert_eq!(world.users(), ["a", "b"]);
    world.hear(&[&g]);
    world.pass(2_000);
    assert!(!world.page().complete, "no member is stated yet");
    assert_eq!(at(world.enter(&g, 1, "a")), 3);
    assert_eq!(at(world.enter(&g, 3, "b")), 3);
    // Members that were stated only to the previous owner.
    world.stated(&g, 1);
    assert_eq!(world.users(), ["a", "b"]);
    assert!(!world.page().complete);
    world.stated(&g, 2);
    assert_eq!(world.users(), ["a", "b"], "one connection of b is left");
    assert!(world.page().complete);
    world.pass(10_000);
    assert_eq!(world.told, ["+a", "+b", "=b", "~b"]);
}

#[test]
fn a_roster_is_complete_when_all_gateways_have_stated_their_members() {
    let mut world = World::new();
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    world.hear(&[&g, &h]);
    world.stated(&g, 1);
    world.pass(2_000);
    assert!(!world.page().complete);
    world.stated(&h, 1);
    assert!(world.page().complete);
    // A new incarnation has stated nothing yet.
    world.hear(&[&g, &gateway("h", 2)]);
    assert!(!world.page().complete);
}

/// The next owner knows all gateways already, but may have been paused just now.
/// An owner without the roster, at which `g` has stated its member `a`, and `h` nothing yet.
fn after_a_loss(g: &GatewayRef, h: &GatewayRef) -> World {
    let mut world = World::new();
    world.shard.set_lost_rosters(LostRosters::Any);
    world.hear(&[g, h]);
    world.enter(g, 1, "a").unwrap();
    world.stated(g, 1);
    world
}

fn converge(world: &mut World, last: &GatewayRef) {
    world.stated(last, 1);
    world.pass(2_000);
    world.shard.converge(world.now);
    world.pass(1);
    assert!(world.shard.is_presence_settled());
}

#[test]
fn after_a_loss_a_user_leaves_only_when_all_gateways_have_stated_their_members() {
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    for (elsewhere, told) in [("a", ["+a", "=a", "~a"]), ("b", ["+a", "+b", "-a"])] {
        let mut world = after_a_loss(&g, &h);
        world.exit(&g, 1).unwrap();
        world.pass(5_000);
        world.enter(&h, 2, elsewhere).unwrap();
        converge(&mut world, &h);
        assert_eq!(world.told, told);
        world.exit(&h, 2).unwrap();
        assert!(world.users().is_empty());
    }
}

#[test]
fn a_member_whose_leave_is_withheld_can_enter_again() {
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    for (user, told) in [("a", &["+a"][..]), ("b", &["+a", "-a", "+b"])] {
        let mut world = after_a_loss(&g, &h);
        world.exit(&g, 1).unwrap();
        world.enter(&g, 1, user).unwrap();
        converge(&mut world, &h);
        assert_eq!(world.told, told);
    }
}

#[test]
fn no_leave_is_withheld_with_a_whole_roster() {
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    for lost in [LostRosters::None, LostRosters::Unreplicated] {
        let mut world = after_a_loss(&g, &h);
        world.shard.set_lost_rosters(lost);
        world.exit(&g, 1).unwrap();
        assert_eq!(world.told, ["+a", "-a"]);
    }
}

#[test]
fn the_next_owner_waits_less_long() {
    let mut world = World::new();
    let g = gateway("g", 1);
    world.enter(&g, 1, "a").unwrap();
    world.pass(60_000);
    world.fail_over(2);
    world.hear(&[&g]);
    world.enter(&g, 1, "a").unwrap();
    world.stated(&g, 2);
    world.pass(499);
    assert!(!world.page().complete);
    world.pass(1);
    assert!(world.page().complete);
    // Unless the node itself has only just started to receive beats.
    world.hear_since(world.now, &[&g]);
    world.pass(1_999);
    assert!(!world.page().complete);
    world.pass(1);
    assert!(world.page().complete);
}

/// A gateway starts long after the owner, and its first member arrives before its first
/// beat is processed.
#[test]
fn members_of_a_new_gateway_stay() {
    let mut world = World::new();
    world.hear(&[&gateway("h", 1)]);
    world.pass(120_000);
    world.enter(&gateway("g", 1), 1, "a").unwrap();
    world.pass(1_000);
    world.pass(5_000);
    assert_eq!(world.users(), ["a"]);
}

/// A gateway that never sent a beat to this owner is never reported as silent.
#[test]
fn members_of_a_gateway_without_any_beat_leave_eventually() {
    let mut world = World::new();
    let (g, h) = (gateway("g", 1), gateway("h", 1));
    world.enter(&g, 1, "a").unwrap();
    world.enter(&h, 2, "b").unwrap();
    world.fail_over(2);
    world.hear(&[&h]);
    world.enter(&h, 2, "b").unwrap();
    world.pass(59_000);
    assert_eq!(world.users(), ["a", "b"]);
    world.pass(1_000);
    assert_eq!(world.users(), ["b"]);
}

#[test]
fn a_standby_has_the_members_with_their_gateways() {
    let mut world = World::new();
    let (g, h) = (gateway("g", 1), gateway("h", 4));
    world.enter(&g, 1, "a").unwrap();
    world.enter(&h, 2, "a").unwrap();
    world.fail_over(2);
    world.fail_over(3);
    let mut gone = Gone::default();
    gone.declare(5, h);
    world.tell(Input::Gone(Arc::new(gone)));
    world.pass(2_000);
    assert_eq!(world.told, ["+a", "=a", "~a"]);
    assert_eq!(world.users(), ["a"]);
}

#[test]
fn a_gateway_may_set_a_lower_limit_of_users() {
    let mut world = World::new();
    let one = gateway("g", 1);
    let mut enter = |number, user| world.enter_if(&one, number, user, Some(2));
    assert!(enter(1, "a").is_ok());
    assert!(enter(2, "b").is_ok());
    assert_eq!(enter(3, "c"), Err(Refusal::RosterFull));
    assert!(
        enter(4, "a").is_ok(),
        "a present user may have further connections"
    );
    assert!(world.enter_if(&one, 5, "c", None).is_ok());
}

fn endpoint_for(events: &[Kind]) -> Input {
    let endpoint = Endpoint {
        name: "backend".into(),
        url: "url".into(),
        headers: Default::default(),
        events: events.to_vec(),
        channel_prefix: String::new(),
        channel_suffix: String::new(),
        channel_pattern: String::new(),
        batch_events_max: 1,
        batch_ms: 0,
        timeout_s: 1,
        retry_for_s: 1,
    };
    let entry = Entry {
        webhooks: Some(Webhooks {
            key: "key".into(),
            secrets: vec!["secret".into()],
            endpoints: vec![endpoint],
        }),
        ..Entry::default()
    };
    let catalog = Catalog {
        version: 1,
        entries: [(key().app, entry)].into(),
    };
    Input::Endpoints(Arc::new(Endpoints::of(&catalog)))
}

#[test]
fn an_owner_without_rosters_reports_no_removal_before_all_gateways_have_stated() {
    let (mut world, first, second) = (World::new(), gateway("a", 1), gateway("b", 1));
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&first, &second]);
    for (number, user) in [(1, "stays"), (2, "leaves")] {
        world.enter(&first, number, user).unwrap();
        world.exit(&first, number).unwrap();
    }
    world.stated(&first, 1);
    world.pass(3_000);
    assert_eq!(world.webhooks, []);

    world.enter(&second, 3, "stays").unwrap();
    world.stated(&second, 1);
    world.shard.converge(world.now);
    world.pass(1_000);
    assert_eq!(world.webhooks, [ChannelEvent::Removed("leaves".into())]);
}

#[test]
fn a_node_that_has_received_no_beat_yet_reports_no_removal() {
    let (mut world, one) = (World::new(), gateway("a", 1));
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.enter(&one, 1, "ann").unwrap();
    world.exit(&one, 1).unwrap();
    world.pass(1_000);
    assert_eq!(world.webhooks, []);
}

/// The lost end may have had another connection of the user.
#[test]
fn a_roster_from_a_truncated_log_reports_no_removal_before_all_gateways_have_stated() {
    let (mut world, first, second) = (World::new(), gateway("a", 1), gateway("b", 1));
    world.enter(&first, 1, "ann").unwrap();
    world.fail_over(2);
    world
        .shard
        .replace_epochs(world.now, proto::format::Format::Two, 7);
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&first, &second]);
    for (number, user) in [(2, "stays"), (3, "leaves")] {
        world.enter(&first, number, user).unwrap();
        world.exit(&first, number).unwrap();
    }
    world.enter(&first, 1, "ann").unwrap();
    world.stated(&first, 2);
    world.pass(3_000);
    assert_eq!(world.webhooks, []);

    world.enter(&second, 4, "stays").unwrap();
    world.stated(&second, 2);
    world.shard.converge(world.now);
    world.pass(1_000);
    assert_eq!(world.webhooks, [ChannelEvent::Removed("leaves".into())]);
}

#[test]
fn after_a_restart_with_their_gateway_only_members_that_stay_away_are_reported() {
    let (mut world, before, after) = (World::new(), gateway("a", 1), gateway("a", 2));
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&before]);
    world.enter(&before, 1, "returns").unwrap();
    world.enter(&before, 2, "leaves").unwrap();
    world.fail_over(2);
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&after]);
    world.webhooks.clear();
    world.stated(&after, 2);
    (0..16).for_each(|_| world.pass(1_000));
    world.enter(&after, 3, "returns").unwrap();
    assert_eq!(world.webhooks, []);
    (0..6).for_each(|_| world.pass(1_000));
    assert_eq!(world.webhooks, [ChannelEvent::Removed("leaves".into())]);
}

#[test]
fn after_a_restart_a_reported_user_keeps_its_place_until_its_leave_is_reported() {
    let (mut world, before, after) = (World::new(), gateway("a", 1), gateway("a", 2));
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&before]);
    world.enter(&before, 1, "returns").unwrap();
    world.enter(&before, 2, "leaves").unwrap();
    world.fail_over(2);
    world.tell(endpoint_for(&[Kind::MemberRemoved]));
    world.hear(&[&after]);
    world.stated(&after, 2);
    let is_listed =
        |world: &mut World, number, user| world.enter_if(&after, number, user, Some(2)).is_ok();
    assert!(!is_listed(&mut world, 3, "new"));
    assert!(is_listed(&mut world, 4, "returns"));
    assert!(!is_listed(&mut world, 5, "new"));
    (0..22).for_each(|_| world.pass(1_000));
    assert!(is_listed(&mut world, 6, "new"));
}

#[test]
fn expired_joins_and_leaves_cause_no_gap_at_a_later_owner() {
    use proto::message::{MissedPublications, Since};

    let (mut world, one) = (World::new(), gateway("a", 1));
    world.shard.write_in(proto::format::Format::Two);
    world.enter(&one, 1, "ann").unwrap();
    let cursor = world.shard.describe(&world.key).unwrap().position;
    world.exit(&one, 1).unwrap();
    (0..400).for_each(|_| world.pass(1_000));
    assert_eq!(world.shard.channels(), 0, "only a tombstone is left");
    world.fail_over(2);
    world.enter(&one, 2, "ann").unwrap();
    world.fail_over(3);
    let missed = world
        .shard
        .since(&world.key, Since::Cursor(cursor))
        .unwrap()
        .1;
    assert!(
        matches!(missed, MissedPublications::Publications(_)),
        "{missed:?}"
    );
}

/// The lost end may have had the removal of a user who is present again.
#[test]
fn members_are_reported_again_after_the_log_has_lost_its_end() {
    let endpoint = || endpoint_for(&[Kind::MemberAdded, Kind::MemberRemoved]);
    let (mut before, one) = (World::new(), gateway("a", 1));
    before.tell(endpoint());
    before.enter(&one, 1, "stays").unwrap();
    before.enter(&one, 2, "leaves").unwrap();

    let mut world = World::new();
    world.shard.hooks.outbox = std::mem::take(&mut before.shard.hooks.outbox);
    world
        .shard
        .replace_epochs(world.now, proto::format::Format::Two, 7);
    world.tell(endpoint());
    world.webhooks.clear();
    world.hear(&[&one]);
    world.enter(&one, 1, "stays").unwrap();
    world.stated(&one, 1);
    assert_eq!(world.webhooks, [ChannelEvent::Added("stays".into())]);
    for _ in 0..=DOUBT.as_secs() {
        world.hear(&[&one]);
        world.pass(1_000);
    }
    assert_eq!(
        world.webhooks[1..],
        [ChannelEvent::Removed("leaves".into())]
    );
}

#[test]
fn operators_see_members_and_the_age_of_changes_from_format_two_on() {
    use proto::inspection::{MembersInfo, OwnerEvent};

    let mut world = World::new();
    let (first, second) = (gateway("g1", 1), gateway("g2", 1));
    world.enter(&first, 1, "bob").unwrap();
    world.enter(&first, 2, "ann").unwrap();
    world.enter(&second, 3, "ann").unwrap();
    let later = world.now + Duration::from_secs(3);
    assert_eq!(world.shard.describe_members(&key()), None);
    assert_eq!(world.shard.latest(later, &key())[0].made, None);
    world.shard.write_in(proto::format::Format::Two);
    let expected = MembersInfo {
        users: 2,
        ids: vec!["ann".into(), "bob".into()],
        connections: [(first.id, 2), (second.id, 1)].into(),
        counted: 0,
    };
    assert_eq!(world.shard.describe_members(&key()), Some(expected));
    let made = Some((3_000, OwnerEvent::Joined("ann".into())));
    assert_eq!(world.shard.latest(later, &key())[0].made, made);
}
