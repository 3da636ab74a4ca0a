use std::collections::BTreeMap;

use proto::app::Secret;
use proto::catalog::{Catalog, Entry};
use proto::content::Content;
use proto::content::Publisher;
use proto::position::Offset;
use proto::publication::Body;
use proto::time::UnixTime;
use proto::webhook::{Endpoint, JobAction, JobFilter, JobState, Jobs, Webhooks};

use super::dispatcher::{Dispatcher, Effect, Input, Loss, Request};
use super::endpoints::Endpoints;
use super::*;
use crate::shard::hooks::outbox::HookRecord;
use crate::shard::record::Record;

fn event(channel: &str, what: ChannelEvent) -> Arc<Event> {
    let key = ChannelKey {
        app: "a".parse().unwrap(),
        channel: channel.parse().unwrap(),
    };
    Arc::new(Event { key, what })
}

fn client(event: &str, data: &str, user: Option<&str>) -> ChannelEvent {
    ChannelEvent::Client(Arc::new(Publication {
        offset: Offset(1),
        body: Body::Message(Content::new(event, data).with_publisher(Publisher {
            connection: "123.456".parse().ok(),
            user: user.map(Into::into),
            info: None,
        })),
        accepted_at: UnixTime(0),
    }))
}

fn catalog(names: &[&str]) -> Catalog {
    let endpoint = |name: &&str| Endpoint {
        name: (*name).into(),
        url: format!("https://{name}").as_str().into(),
        headers: BTreeMap::new(),
        events: vec![Kind::SubscriptionCount],
        channel_prefix: String::new(),
        channel_suffix: String::new(),
        channel_pattern: String::new(),
        batch_events_max: 20,
        batch_ms: 50,
        timeout_s: 4,
        retry_for_s: 3_600,
    };
    let webhooks = Webhooks {
        key: "k".into(),
        secrets: vec!["old".into(), "new".into()],
        endpoints: names.iter().map(endpoint).collect(),
    };
    let entry = Entry {
        webhooks: Some(webhooks),
        ..Entry::default()
    };
    Catalog {
        version: 1,
        entries: [("a".parse().unwrap(), entry)].into(),
    }
}

/// A dispatcher whose jobs are numbered counts.
#[derive(Default)]
struct Rig {
    dispatcher: Dispatcher,
    endpoints: Arc<Endpoints>,
    effects: Vec<Effect>,
    now: u64,
    requests: usize,
    received: BTreeMap<String, Vec<u32>>,
    lost: Vec<Loss>,
}

impl Rig {
    fn with(mut self, names: &[&str]) -> Self {
        self.endpoints = Arc::new(Endpoints::of(&catalog(names)));
        self.handle(Input::Endpoints(Arc::clone(&self.endpoints)));
        self
    }

    fn handle(&mut self, input: Input) {
        self.dispatcher
            .handle(Timestamp(self.now), input, &mut self.effects);
    }

    fn offer(&mut self, shard: u32, number: u32) {
        for target in Arc::clone(&self.endpoints).all() {
            let job = Job {
                number: number.into(),
                endpoint: target.id,
                event: event("c", ChannelEvent::Count(number)),
                since: Timestamp(self.now),
                failure: None,
            };
            self.handle(Input::Offer(Offer {
                shard: ShardId(shard as u16),
                fence: Fence(1),
                job,
                is_inherited: false,
            }));
        }
    }

    /// `answer` returns the status for a request with these numbers.
    fn run(&mut self, seconds: u64, answer: impl Fn(&Request, &[u32]) -> Option<u16>) {
        for _ in 0..seconds * 20 {
            self.now += 50;
            self.dispatcher.send(Timestamp(self.now), &mut self.effects);
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    Effect::Send(request) => self.answer(request, &answer),
                    Effect::Lost { loss, .. } => self.lost.push(loss),
                    Effect::Settle(_) => {}
                }
            }
        }
    }

    fn answer(&mut self, request: Request, answer: impl Fn(&Request, &[u32]) -> Option<u16>) {
        let number = |event: &Arc<Event>| {
            if let ChannelEvent::Count(number) = event.what {
                number
            } else {
                unreachable!()
            }
        };
        let numbers: Vec<u32> = request.events.iter().map(number).collect();
        self.requests += 1;
        let status = answer(&request, &numbers);
        let received = self
            .received
            .entry(request.target.endpoint.name.clone())
            .or_default();
        let result = (status == Some(200)).then(|| received.extend(numbers));
        self.handle(Input::Ended(
            request,
            result.ok_or(Response {
                status,
                text: "no".into(),
            }),
        ));
    }

    fn operate(&mut self, action: JobAction, state: Option<JobState>) -> Jobs {
        let filter = JobFilter {
            state,
            ..JobFilter::default()
        };
        self.dispatcher
            .operate(Timestamp(self.now), action, &filter, &mut self.effects)
    }
}

/// The signatures were computed with OpenSSL.
#[test]
fn bodies_have_the_signatures_of_the_test_vectors() {
    let signed = |ms: u64, events: &[Arc<Event>]| {
        let body = payload::body(UnixTime((1_700_000_000_000 + ms) * 1_000), events);
        payload::signature(&Secret::new("wh-secret-1"), &body)
    };
    assert_eq!(
        signed(0, &[event("private-orders", ChannelEvent::Occupied)]),
        "e2eb59480cd09878a184d8551bc496132ffba6b8a6855a91cffeebc591f455ad"
    );
    let three = [
        event("presence-room", ChannelEvent::Added("42".into())),
        event(
            "presence-room",
            client("client-typing", r#"{"on":true}"#, Some("42")),
        ),
        event("news", ChannelEvent::Count(3)),
    ];
    assert_eq!(
        signed(250, &three),
        "73e7309620f418e492c5e8a67498c43f916c4c15a7d806e6ee93f5fe75474631"
    );
    let text = event("private-chat", client("client-msg", "héllo", None));
    assert_eq!(
        signed(500, &[text]),
        "2be9567dd5c34b961af7fb27eeb7a2d3fe160c47de92a525043f2aab17d1e048"
    );
}

/// They are in logs, checkpoints and snapshots, so every later version must read them.
#[test]
fn records_and_the_catalog_have_these_bytes() {
    let failure = Arc::new(Failure {
        attempts: 3,
        response: Response {
            status: Some(500),
            text: "t".into(),
        },
    });
    let content = Content::new("e", "d").excluding("123.456".parse().ok());
    let whats = [
        ChannelEvent::Occupied,
        ChannelEvent::Vacated,
        ChannelEvent::Added("u".into()),
        ChannelEvent::Removed("u".into()),
        ChannelEvent::Client(Arc::new(Publication::of_owner(
            Offset(1),
            Body::Message(content),
        ))),
        ChannelEvent::CacheMiss,
    ];
    let events = whats.map(|what| HookRecord::Event(event("c", what), 1, vec![2]));
    let fates = [
        Fate::Removed,
        Fate::Revived(2),
        Fate::Failed(Arc::clone(&failure)),
    ]
    .map(|fate| HookRecord::Settled(1, fate));
    let job = HookRecord::Job {
        number: 1,
        endpoint: 2,
        event: event("c", ChannelEvent::Count(4)),
        age_ms: 5,
        failure: Some(failure),
    };
    let records = events
        .into_iter()
        .chain(fates)
        .chain([job])
        .map(|record| crate::wire::encode(&Record::Hook(record)));
    let catalog = catalog(&["e"]);
    let change = crate::cluster::Command::App(Box::new(
        catalog
            .edit(&"b".parse().unwrap(), |entry| {
                entry.settings = Some("{}".into())
            })
            .unwrap(),
    ));
    let id = Endpoints::of(&catalog).all().next().unwrap().id;
    let all = records.chain([
        crate::wire::encode(&catalog),
        crate::wire::encode(&change),
        crate::wire::encode(&id),
    ]);
    expect_test::expect![[r#"
        0181a4686f6f6b81a56576656e74939292a161a163a86f63637570696564019102
        0181a4686f6f6b81a56576656e74939292a161a163a776616361746564019102
        0181a4686f6f6b81a56576656e74939292a161a16381a56164646564a175019102
        0181a4686f6f6b81a56576656e74939292a161a16381a772656d6f766564a175019102
        0181a4686f6f6b81a56576656e74939292a161a16381a6636c69656e749501a165a164927bcd01c800019102
        0181a4686f6f6b81a56576656e74939292a161a163aa63616368655f6d697373019102
        0181a4686f6f6b81a7736574746c65649201a772656d6f766564
        0181a4686f6f6b81a7736574746c6564920181a77265766976656402
        0181a4686f6f6b81a7736574746c6564920181a66661696c6564920392cd01f4a174
        0181a4686f6f6b81a36a6f629501029292a161a16381a5636f756e740405920392cd01f4a174
        01920181a16193c093a16b92a36f6c64a36e6577919ba165a968747470733a2f2f658091b2737562736372697074696f6e5f636f756e74a0a0a0143204cd0e10c0
        0181a36170709301a16293a27b7dc0c0
        01cfa7282d32b59616e3"#]].assert_eq(&all.map(hex::encode).collect::<Vec<_>>().join("\n"));
}

#[test]
fn a_batch_of_apps_keeps_its_bytes() {
    let change = Catalog::default().edit(&"b".parse().unwrap(), |_| {});
    let batch = crate::cluster::Command::Apps(vec![change.unwrap()]);
    let bytes = hex::encode(crate::wire::encode(&batch));
    assert_eq!(bytes, "0181a461707073919300a16293c0c0c0");
}

#[test]
fn jobs_beyond_their_share_of_the_memory_budget_are_dropped_and_counted() {
    let dropped = |budget| {
        let rig = Rig {
            dispatcher: Dispatcher::within(budget),
            ..Rig::default()
        };
        let mut rig = rig.with(&["e"]);
        (0..2_000).for_each(|number| rig.offer(number % 10, number));
        rig.run(1, |_, _| None);
        rig.lost
            .iter()
            .filter(|loss| **loss == Loss::Overflow)
            .count()
    };
    assert_eq!(dropped(None), 0);
    assert!((1..2_000).contains(&dropped(Some(160_000))));
}

#[test]
fn an_endpoint_that_is_away_for_ten_minutes_gets_everything_and_delays_no_other() {
    let mut rig = Rig::default().with(&["away", "well"]);
    (0..2_000).for_each(|number| rig.offer(number % 100, number));
    let answer =
        |request: &Request, _: &[u32]| (request.target.endpoint.name == "well").then_some(200);
    rig.run(1, answer);
    assert_eq!(rig.received["well"].len(), 2_000);
    rig.requests = 0;
    rig.run(600, answer);
    assert!((20..30).contains(&rig.requests), "{}", rig.requests);
    let away = rig.operate(JobAction::List, None).endpoints.remove(0);
    assert_eq!((away.unreachable, away.waiting), (true, 2_000));
    rig.run(32, |_, _| Some(200));
    for shard in 0..100 {
        let own = rig.received["away"]
            .iter()
            .copied()
            .filter(|number| number % 100 == shard);
        assert!(own.eq((shard..2_000).step_by(100)));
    }
    assert!(!rig.operate(JobAction::List, None).endpoints[0].unreachable);
}

/// A receiver that works in parallel, and needs `event_ms` for each event of a request. 200 events
/// come at once, and then one each second. Returns the longest wait of these, and the size of a last batch.
fn after_burst(event_ms: u64) -> (u64, usize) {
    let mut rig = Rig::default().with(&["slow"]);
    let (mut running, mut arrived, mut size) = (Vec::new(), BTreeMap::new(), 0);
    (0..200).for_each(|number| rig.offer(number, number));
    for now in (50..=150_000_u64).step_by(50) {
        rig.now = now;
        let second = (now / 1_000) as u32;
        if now.is_multiple_of(1_000) && second <= 60 {
            rig.offer(200 + second, 200 + second);
        } else if now == 149_000 {
            (0..20).for_each(|number| rig.offer(number, number));
        }
        rig.dispatcher.send(Timestamp(now), &mut rig.effects);
        for effect in std::mem::take(&mut rig.effects) {
            if let Effect::Send(request) = effect {
                size = request.events.len();
                let took = size as u64 * event_ms;
                running.push((now + took.min(4_000), took < 4_000, request));
            }
        }
        for (_, is_in_time, request) in running.extract_if(.., |(end, ..)| *end <= now) {
            rig.answer(request, |_, _| is_in_time.then_some(200));
        }
        for number in rig.received.remove("slow").unwrap_or_default() {
            arrived.entry(number).or_insert(now);
        }
    }
    assert_eq!(arrived.len(), 260, "with {event_ms} ms for each event");
    let waits = (1..=60).map(|second| arrived[&(200 + second)] - u64::from(second) * 1_000);
    (waits.max().unwrap(), size)
}

#[test]
fn a_burst_delays_a_slow_receiver_for_seconds_and_it_gets_batches_again() {
    for event_ms in [10, 200, 250, 500, 1_000] {
        let (wait_ms, size) = after_burst(event_ms);
        assert!(wait_ms < 30_000, "{wait_ms} ms with {event_ms} ms");
        assert_eq!(size, 20);
    }
}

#[test]
fn an_endpoint_gets_no_request_while_it_asks_to_wait_up_to_a_limit() {
    for (asked, is_retried, waited) in [(60, false, 60), (u64::MAX, false, 600), (60, true, 11)] {
        let mut rig = Rig::default().with(&["e"]);
        rig.offer(0, 0);
        rig.now = 50;
        rig.dispatcher.send(Timestamp(rig.now), &mut rig.effects);
        let Some(Effect::Send(request)) = rig.effects.pop() else {
            panic!("no request");
        };
        let busy = Response {
            status: Some(429),
            text: String::new(),
        };
        rig.handle(Input::Deferred(
            request,
            busy,
            std::time::Duration::from_secs(asked),
        ));
        rig.offer(1, 1);
        rig.run(waited - 1, |_, _| Some(200));
        assert_eq!(rig.requests, 0);
        if is_retried {
            rig.operate(JobAction::Retry, None);
        }
        rig.run(1, |_, _| Some(200));
        assert_eq!(rig.received["e"].len(), 2);
    }
}

#[test]
fn names_with_secrets_are_masked_and_keep_their_stored_jobs() {
    let names = ["h/hooks", "h/in/S3CRET-1", "h/in/S3CRET-2"];
    let mut rig = Rig::default().with(&names);
    let targets: Vec<_> = rig.endpoints.all().cloned().collect();
    assert_eq!(targets[0].name, "h/hooks");
    assert_ne!(targets[1].name, targets[2].name);
    rig.offer(0, 0);
    for (target, name) in targets.iter().zip(names).skip(1) {
        let stored = xxhash_rust::xxh3::xxh3_64(format!("a {name}").as_bytes());
        assert_eq!(target.id, stored);
        assert!(target.name.starts_with("h/in/***"), "{}", target.name);
        for endpoint in [name, &target.name] {
            let filter = JobFilter {
                endpoint: Some(endpoint.into()),
                ..JobFilter::default()
            };
            let jobs =
                rig.dispatcher
                    .operate(Timestamp(0), JobAction::List, &filter, &mut rig.effects);
            assert_eq!(jobs.found, 1);
            assert!(!format!("{jobs:?}").contains("S3CRET"));
        }
    }
}

#[test]
fn only_the_event_that_is_always_refused_is_given_up_and_can_be_retried() {
    let mut rig = Rig::default().with(&["e"]);
    (0..3).for_each(|number| rig.offer(0, number));
    for number in 3..200 {
        rig.offer(number, number);
        rig.run(1, |_, numbers| {
            Some(if numbers.contains(&1) { 500 } else { 200 })
        });
    }
    assert_eq!(
        (rig.received["e"].len(), &rig.lost[..]),
        (199, &[Loss::Refused][..])
    );
    assert_eq!(
        rig.operate(JobAction::Retry, Some(JobState::Failed)).jobs[0].id,
        "0-1"
    );
    rig.run(1, |_, _| Some(200));
    assert_eq!(rig.received["e"].last(), Some(&1));
}

#[test]
fn jobs_of_a_removed_endpoint_can_be_retried_at_its_successor() {
    let mut rig = Rig::default().with(&["typo"]);
    rig.offer(0, 7);
    let mut rig = rig.with(&["right"]);
    assert_eq!(
        rig.operate(JobAction::Retry, Some(JobState::Failed)).found,
        1
    );
    // This receiver has the new secret already.
    rig.run(2, |request, _| {
        Some(if request.secret == 1 { 200 } else { 401 })
    });
    assert_eq!(rig.received, [("right".into(), vec![7])].into());
}

#[test]
fn a_full_queue_drops_its_oldest_jobs() {
    let mut rig = Rig::default().with(&["e"]);
    (0..340_000).for_each(|number| rig.offer(0, number));
    rig.run(1, |_, _| Some(200));
    assert!(rig.lost.len() > 6_000 && rig.lost.iter().all(|loss| *loss == Loss::Overflow));
    assert_eq!(rig.received["e"][0] as usize, rig.lost.len());
}

#[test]
fn half_a_character_becomes_a_replacement_character() {
    let mut data = "hi ".to_owned();
    proto::surrogates::hold(0xd83d, &mut data);
    let json = payload::event(&event("private-a", client("client-a", &data, None)));
    assert!(json.contains("\"data\":\"hi \u{fffd}\""), "{json}");
}

#[test]
fn jobs_of_a_shard_with_a_later_owner_are_not_sent_before_the_shard_has_stopped() {
    use proto::id::{ClusterUuid, Incarnation, NodeRef};
    use proto::shard::{Row, ShardMap, Sharding};
    let mut map = ShardMap::unassigned(ClusterUuid(1), Sharding { seed: 0, count: 2 });
    map.nodes = vec![NodeRef {
        id: "n".parse().unwrap(),
        incarnation: Incarnation(1),
    }];
    map.rows = Vec::from([2, 1].map(|fence| Row {
        owner: 0,
        fence: Fence(fence),
    }));
    let mut rig = Rig::default().with(&["backend"]);
    rig.offer(0, 1);
    rig.offer(1, 2);
    rig.handle(Input::Map(Arc::new(map)));
    rig.offer(0, 3);
    rig.run(1, |_, _| Some(200));
    assert_eq!(rig.received["backend"], [2]);
}
