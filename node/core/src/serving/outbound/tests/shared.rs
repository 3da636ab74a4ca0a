//! The shared link: who gets a copy by which link, and how losses are repaired.

use super::*;
use proto::message::SharedBatch;

/// A node with this number of gateways that follow a channel. All have joined.
struct World {
    outbound: Outbound,
    now: u64,
    followers: Vec<GatewayRef>,
}

/// A message: the recipient, the first number, and the number of entries.
type Seen = (String, u64, usize);

impl World {
    fn new(gateways: usize) -> Self {
        let followers: Vec<_> = (0..gateways).map(|n| named(&format!("g{n}"))).collect();
        let mut world = Self {
            outbound: outbound(),
            now: 0,
            followers: followers.clone(),
        };
        for to in followers {
            let ToEgress::Reply { reply, .. } = joined(1, 1) else {
                unreachable!("it is a reply");
            };
            world.tell(ToEgress::Reply { to, reply });
        }
        world
    }

    fn tell(&mut self, effect: ToEgress) -> Vec<Parcel> {
        let mut parcels = Vec::new();
        let effects = [effect].into_iter();
        self.outbound
            .send(Timestamp(self.now), effects, &mut parcels);
        parcels
    }

    fn reads(&mut self, number: usize, version: u64, reads: bool) -> Vec<Parcel> {
        let request = ReadShared {
            node: Incarnation(1),
            version,
            reads,
        };
        let to = self.followers[number].clone();
        self.tell(ToEgress::ReadShared { to, request })
    }

    fn publish(&mut self) -> Vec<Seen> {
        let ToEgress::Deliver { entry, .. } = deliver(1) else {
            unreachable!("it is a delivery");
        };
        let mut interest = Interest::default();
        for gateway in &self.followers {
            interest.set(Timestamp(0), gateway, 1, 1);
        }
        let to = interest.recipients();
        let wide = ToEgress::Deliver {
            to,
            is_wide: true,
            entry,
        };
        seen(&self.tell(wide))
    }

    fn misses(&mut self, number: usize, first: u64, count: u64) -> Vec<Parcel> {
        let repair = Repair {
            node: Incarnation(1),
            spans: vec![Span { first, count }],
            link: LinkKind::Shared,
        };
        let to = self.followers[number].clone();
        self.tell(ToEgress::Repair { to, repair })
    }

    fn pass(&mut self, millis: u64) -> Vec<Seen> {
        self.now += millis;
        let mut parcels = Vec::new();
        self.outbound.tick(Timestamp(self.now), &mut parcels);
        parcels.retain(|parcel| parcel.kind != Kind::Beat);
        seen(&parcels)
    }
}

fn seen(parcels: &[Parcel]) -> Vec<Seen> {
    let of = |parcel: &Parcel| {
        let to = match &parcel.to {
            Address::Shared => "all".to_owned(),
            Address::Gateway(id) | Address::Inbox(id) => id.to_string(),
            other => panic!("{other:?}"),
        };
        match codec::decode(&parcel.bytes).unwrap() {
            Message::Batch(batch)
            | Message::Shared(SharedBatch { batch, .. })
            | Message::SharedRepair(SharedBatch { batch, .. }) => {
                (to, batch.first, batch.entries.len())
            }
            other => panic!("{other:?}"),
        }
    };
    parcels.iter().map(of).collect()
}

fn once(to: &str, first: u64) -> Seen {
    (to.to_owned(), first, 1)
}

#[test]
fn a_wide_publication_is_sent_once_and_to_gateways_that_do_not_read_the_shared_link() {
    let mut world = World::new(64);
    assert_eq!(world.publish().len(), 64, "no gateway reads it yet");
    for number in 0..63 {
        world.reads(number, 1, true);
    }
    assert_eq!(world.outbound.direct_only(), 1);
    assert_eq!(world.publish(), [once("all", 1), once("g63", 2)]);
    let answer = world.reads(63, 1, true);
    let Message::Replies(answer) = codec::decode(&answer[0].bytes).unwrap() else {
        panic!("replies");
    };
    let (version, next) = (1, 2);
    assert_eq!(answer.replies, [Reply::ReadShared { version, next }]);
    assert_eq!(world.publish(), [once("all", 2)]);
    world.reads(5, 2, false);
    assert_eq!(world.publish(), [once("all", 3), once("g5", 2)]);
    world.reads(5, 1, true);
    assert_eq!(world.publish().len(), 2, "an old request");
}

#[test]
fn request_for_an_earlier_incarnation_of_the_node_is_ignored() {
    let mut world = World::new(4);
    let request = ReadShared {
        node: Incarnation(0),
        version: 1,
        reads: true,
    };
    let to = world.followers[0].clone();
    assert_eq!(world.tell(ToEgress::ReadShared { to, request }), []);
    assert_eq!(world.outbound.direct_only(), 4);
}

#[test]
fn a_new_incarnation_of_a_gateway_gets_direct_copies() {
    let mut world = World::new(4);
    for number in 0..4 {
        world.reads(number, 1, true);
    }
    world.followers[2].incarnation = Incarnation(2);
    let ToEgress::Reply { reply, .. } = joined(2, 1) else {
        unreachable!("it is a reply");
    };
    let to = world.followers[2].clone();
    world.tell(ToEgress::Reply { to, reply });
    assert_eq!(world.publish(), [once("all", 1), once("g2", 1)]);
}

#[test]
fn loss_of_one_gateway_is_repaired_directly() {
    let mut world = World::new(8);
    for number in 0..8 {
        world.reads(number, 1, true);
    }
    for _ in 0..5 {
        world.publish();
    }
    assert_eq!(world.misses(3, 2, 2), []);
    assert_eq!(world.pass(25), [("g3".to_owned(), 2, 2)]);
    assert_eq!(world.pass(25), []);
}

#[test]
fn loss_of_many_gateways_is_repaired_once_for_all() {
    let mut world = World::new(8);
    for number in 0..8 {
        world.reads(number, 1, true);
    }
    for _ in 0..5 {
        world.publish();
    }
    world.misses(3, 2, 2);
    world.misses(4, 3, 2);
    assert_eq!(world.pass(25), [], "others may ask, too");
    world.misses(5, 2, 1);
    world.misses(4, 3, 2);
    assert_eq!(world.pass(225), []);
    assert_eq!(world.pass(25), [("all".to_owned(), 2, 3)]);
    assert_eq!(world.pass(25), []);
}

#[test]
fn a_few_gateways_get_their_repairs_separately() {
    let mut world = World::new(12);
    for _ in 0..2 {
        for number in 0..12 {
            world.reads(number, 1, true);
        }
        world.publish();
    }
    world.misses(3, 1, 1);
    world.misses(4, 2, 1);
    world.pass(25);
    assert_eq!(world.pass(250), [once("g3", 1), once("g4", 2)]);
}

#[test]
fn entries_that_are_no_longer_kept_are_reported() {
    let mut world = World::new(4);
    world.reads(0, 1, true);
    world.publish();
    world.pass(11_000);
    let answer = world.misses(0, 1, 1);
    let Message::Replies(answer) = codec::decode(&answer[0].bytes).unwrap() else {
        panic!("replies");
    };
    let lost = Reply::Unrepairable {
        below: 2,
        link: LinkKind::Shared,
    };
    assert_eq!(answer.replies, [lost]);
}
