//! Answers with content, over a bus with a limited rate.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use proto::message::{HistoryPage, Query, Read, ReadFrom};

use super::*;
use crate::step::Delay;
use crate::uplink::Ticket;

/// 1 MB/s.
const BYTES_PER_MS: u64 = 1_000;

fn bench() -> Bench {
    let mut bench = Bench::new();
    bench.edge = bench.edge.with_format(Format::Four);
    // The answers of a node count only when its namespaces are known.
    bench.reply(0, "a", whole(&map(1, "a", FENCE.0)));
    bench
}

fn key_in(app: &str, channel: &str) -> ChannelKey {
    let app = app.parse().unwrap();
    ChannelKey {
        app,
        ..key(channel)
    }
}

fn resume(key: ChannelKey) -> Input {
    let (worker, follow, cursor) = (W, FollowId(1), Some(at(0)));
    Input::Follow {
        worker,
        follow,
        key,
        cursor,
    }
}

fn too_large(version: u64, bytes: u32) -> Reply {
    let result = Err(Refusal::TooLarge { bytes });
    Reply::Joined { version, result }
}

fn joins(effects: &[Effect]) -> Vec<Join> {
    restating::sorted(effects).0
}

/// An owner whose channels have one publication each, and its replies on their way.
#[derive(Default)]
struct Owner {
    publications: BTreeMap<ChannelKey, Arc<Publication>>,
    /// With the time of their arrival.
    replies: VecDeque<(u64, Reply)>,
    /// How often the content of each channel has arrived.
    carried: BTreeMap<ChannelKey, usize>,
    /// Every reply whose number is a multiple of this is lost.
    loses_each: usize,
    answered: usize,
    longest_wait_ms: u64,
}

impl Owner {
    fn answer(&mut self, now: u64, request: &Request) {
        let (key, bytes_max) = match request {
            Request::Join(join) => (&join.key, join.bytes_max),
            Request::Query(query) => (query.what.key().unwrap(), query.bytes_max),
            _ => return,
        };
        let publication = Arc::clone(&self.publications[key]);
        let bytes = publication.bytes() as u32;
        let result = match bytes <= bytes_max.unwrap() {
            true => Ok(publication),
            false => Err(Refusal::TooLarge { bytes }),
        };
        self.answered += 1;
        if self.answered.is_multiple_of(self.loses_each) {
            return;
        }
        *self.carried.entry(key.clone()).or_default() += usize::from(result.is_ok());
        let free_at = self.replies.back().map_or(now, |(at, _)| now.max(*at));
        let arrival = free_at + u64::from(result.is_ok()) * u64::from(bytes) / BYTES_PER_MS;
        self.longest_wait_ms = self.longest_wait_ms.max(arrival - now);
        let (fence, position) = (FENCE, at(1));
        let reply = match request {
            Request::Join(Join { version, .. }) => {
                let missed = result.map(|it| MissedPublications::Publications(vec![it]));
                let result = missed.map(|missed| Joined {
                    fence,
                    position,
                    missed,
                    cached: None,
                });
                Reply::Joined {
                    version: *version,
                    result,
                }
            }
            Request::Query(Query { id, .. }) => {
                let page = |it| HistoryPage {
                    fence,
                    position,
                    messages: vec![(EPOCH, it)],
                    next: None,
                    gap: None,
                };
                Reply::Queried {
                    id: *id,
                    result: result.map(page).map(QueryAnswer::History),
                }
            }
            _ => unreachable!(),
        };
        self.replies.push_back((arrival, reply));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// A crowd of one app resumes at once. Another app resumes and reads after a second.
    #[test]
    fn content_arrives_once_and_delays_nothing_else_for_long(
        sizes in prop::collection::vec(prop_oneof![1..2_000_usize, 100_000..400_000_usize], 20..60),
        loses_each in prop_oneof![Just(usize::MAX), 7..20_usize],
    ) {
        let (mut bench, mut owner) = (bench(), Owner { loses_each, ..Owner::default() });
        let crowd = sizes.iter().enumerate().map(|(at, size)| (key(&format!("c{at}")), *size));
        let (resumed, read) = (key_in("small", "resumed"), key_in("small", "read"));
        let mut inputs = VecDeque::from_iter(crowd.clone().map(|(key, _)| (0, resume(key))));
        let what = QueryKind::Read(Read { key: read.clone(), from: ReadFrom::Oldest, limit: 1 });
        inputs.push_back((1_000, resume(resumed.clone())));
        inputs.push_back((1_000, Input::Query { ticket: Ticket(1), shard: None, what }));
        for (key, size) in crowd.chain([(resumed, 100), (read, 100)]) {
            let body = Body::Message(Content::new("e", "x".repeat(size).as_str()));
            owner.publications.insert(key, Arc::new(Publication::of_owner(Offset(1), body)));
        }
        let mut served = Vec::new();
        for now in (0..60_000).step_by(50) {
            let mut effects = Vec::new();
            inputs.push_front((now, Input::Tick));
            while let Some((_, input)) = inputs.pop_front_if(|(at, _)| *at <= now) {
                bench.tell(now, input);
                effects.append(&mut bench.effects);
            }
            while let Some((_, reply)) = owner.replies.pop_front_if(|(at, _)| *at <= now) {
                bench.reply(now, "a", reply);
                effects.append(&mut bench.effects);
            }
            for effect in effects {
                match effect {
                    Effect::Request { request, .. } => owner.answer(now, &request),
                    Effect::Step { key, step: Step::Resumed { .. } } => served.push((key.app == self::key("c").app, now)),
                    Effect::QueryReply { result: Ok(_), .. } => served.push((false, now)),
                    _ => {}
                }
            }
        }
        prop_assert_eq!(served.len(), sizes.len() + 2);
        prop_assert!(owner.carried.values().all(|times| *times == 1), "{:?}", owner.carried);
        prop_assert!(owner.longest_wait_ms <= 600, "{} ms", owner.longest_wait_ms);
        let is_late = |(is_of_crowd, at): &(bool, u64)| !is_of_crowd && *at > 3_500;
        prop_assert!(loses_each < usize::MAX || !served.iter().any(is_late), "{served:?}");
    }
}

/// A bench in which the content of a join fills the window of the node. Returns that join.
fn filled() -> (Bench, Join) {
    let mut bench = bench();
    bench.attach("live", 1);
    let first = join(bench.tell(0, resume(key("first"))));
    assert_eq!(first.bytes_max, Some(0));
    let second = join(bench.reply(0, "a", too_large(first.version, 400_000)));
    assert_eq!(second.bytes_max, Some(512 * 1_024));
    assert_eq!(bench.reply(0, "a", too_large(first.version, 400_000)), []);
    (bench, second)
}

#[test]
fn a_join_for_live_delivery_goes_before_those_of_clients_that_resume() {
    let (mut bench, first) = filled();
    let resumed = join(bench.tell(0, resume(key("resumed"))));
    let early = bench.entry("live", FENCE, 3);
    let live = join(bench.batch("a", 1, &[early]));
    for join in [resumed, live] {
        assert_eq!(bench.reply(0, "a", too_large(join.version, 400_000)), []);
    }
    let next = joins(bench.reply(0, "a", too_large(first.version, 400_000)));
    assert!(
        matches!(&next[..], [next] if next.key == key("live")),
        "{next:?}"
    );
}

#[test]
fn subscribers_learn_that_their_join_waits_and_an_allowance_without_an_answer_ends() {
    let (mut bench, _) = filled();
    let waiting = [key("a"), key("b")].map(|key| join(bench.tell(0, resume(key))));
    for join in &waiting {
        bench.reply(0, "a", too_large(join.version, 400_000));
    }
    let repeated = joins(bench.tell(4_999, Input::Tick));
    assert!(matches!(&repeated[..], [it] if it.key == key("first") && it.bytes_max == Some(0)));
    let effects = bench.tell(5_000, Input::Tick);
    let (workers, cause) = (crate::workers::Workers::only(W), Delay::Allowance);
    let step = Step::Delayed { workers, cause };
    assert!(effects.contains(&Effect::Step {
        key: key("b"),
        step
    }));
    assert!(matches!(&joins(effects)[..], [it] if it.key == key("a") && it.bytes_max > Some(0)));
}

#[test]
fn a_refused_join_is_repeated_for_a_signed_client_when_a_worker_has_one() {
    let mut bench = bench();
    let version = bench.follow(0, "c").version;
    let result = Err(Refusal::Overloaded);
    let effects = bench.reply(0, "a", Reply::Joined { version, result });
    assert!(matches!(
        effects,
        [Effect::Step {
            step: Step::Delayed {
                cause: Delay::Memory,
                ..
            },
            ..
        }]
    ));
    bench.tell(0, Input::Sign { key: key("c") });
    assert!(matches!(&joins(bench.tell(50, Input::Tick))[..], [it] if it.is_signed));
}

#[test]
fn before_format_4_a_join_has_no_limit() {
    assert_eq!(Bench::new().follow(0, "c").bytes_max, None);
}

#[test]
fn a_live_channel_whose_content_is_lost_again_and_again_is_behind() {
    let mut bench = bench();
    bench.attach("live", 1);
    let early = bench.entry("live", FENCE, 3);
    let mut live = join(bench.batch("a", 1, &[early]));
    let mut resumed = join(bench.tell(0, resume(key("resumed"))));
    for now in [1_000, 3_000, 4_999] {
        for asked in [&mut live, &mut resumed] {
            *asked = join(bench.reply(now, "a", too_large(asked.version, 100)));
        }
    }
    assert_eq!(bench.edge.channels_behind(Timestamp(4_999)), 0);
    assert_eq!(bench.edge.channels_behind(Timestamp(5_000)), 1);
    let (worker, key) = (W, key("live"));
    bench.tell(5_000, Input::Unfollow { worker, key });
    for now in [10_000, 11_000] {
        bench.tell(now, Input::Tick);
    }
    assert_eq!(bench.edge.channels_behind(Timestamp(11_000)), 0);
}
