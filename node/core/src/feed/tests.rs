use super::*;

mod gaps;

const NAME: &str = "timeline:1";
const NOW: Timestamp = Timestamp(0);
const SHARD: ShardId = ShardId(0);

const SOURCE: Source = Source {
    topic: |key| Some(format!("timeline:{}", key.channel)),
    has_key: |key| !key.channel.as_str().starts_with("system"),
    begins_within: Duration::from_secs(3),
};

fn message(number: u32) -> Input {
    Input::Message(
        NAME.into(),
        Message {
            event: "e".into(),
            payload: number.to_string().into(),
            received_at: UnixTime(0),
        },
    )
}

/// A gateway begins to follow a channel that is at offset 7.
fn followed(timeline: &str) -> Demand {
    let key = ChannelKey {
        app: "fed".parse().unwrap(),
        channel: timeline.parse().unwrap(),
    };
    Demand {
        shard: SHARD,
        key,
        is_followed: true,
        head: Offset(7),
        resumes: None,
        is_before_start: false,
        is_new_epoch: false,
        is_released: true,
    }
}

fn demand(timeline: &str) -> Input {
    Input::Demand(followed(timeline))
}

/// A gateway continues after an offset.
fn resume(offset: u64, is_released: bool) -> Input {
    Input::Demand(Demand {
        resumes: Some(Offset(offset)),
        is_released,
        ..followed("1")
    })
}

fn run(feed: &mut Feed, inputs: impl IntoIterator<Item = Input>) -> Vec<FeedItem> {
    let mut fed = Vec::new();
    inputs
        .into_iter()
        .for_each(|input| feed.handle(NOW, input, &mut fed));
    fed
}

/// The payloads, with `_` for a gap and `|` for a start.
fn numbers(fed: Vec<FeedItem>) -> String {
    fed.iter()
        .map(|fed| match &fed.event {
            FeedEvent::Message(message) => &*message.payload,
            FeedEvent::Gap => "_",
            FeedEvent::Start => "|",
        })
        .collect()
}

/// A new owner that has received 3, its claim, and 4.
fn claiming(demand: Input) -> (Feed, Notice) {
    let mut new = Feed::new(2, SOURCE);
    run(&mut new, [Input::Started(SHARD), demand]);
    let claim = new.work(NOW).notices.remove(0);
    assert_eq!(
        run(
            &mut new,
            [message(3), Input::Notice(claim.clone()), message(4)]
        ),
        []
    );
    (new, claim)
}

#[test]
fn a_move_loses_and_repeats_nothing() {
    let (mut old, (mut new, claim)) = (Feed::new(1, SOURCE), claiming(resume(7, true)));
    let late = Input::Returned(run(&mut old, [demand("1"), message(1)]));
    let inputs = [
        late,
        Input::Stopped(SHARD),
        Input::Released(SHARD),
        message(2),
        message(3),
        Input::Notice(claim),
        message(4),
    ];
    assert_eq!(run(&mut old, inputs), []);
    let mut work = old.work(NOW);
    assert_eq!(work.unsubscribe, [NAME]);
    let answer = Input::Notice(work.notices.remove(0));
    assert_eq!(
        numbers(run(
            &mut new,
            [Input::Claimed(2), Input::Worked, answer, message(5)]
        )),
        "12345"
    );
    assert_eq!((old.held_bytes, new.held_bytes), (0, 0));
}

/// An earlier owner that learned of a claim before its stop. The claimant has published what it holds.
fn overtaken() -> Feed {
    let (mut old, (_, claim)) = (Feed::new(1, SOURCE), claiming(demand("1")));
    run(
        &mut old,
        [
            demand("1"),
            Input::Notice(claim),
            Input::Stopped(SHARD),
            Input::Released(SHARD),
            message(4),
        ],
    );
    old.work(NOW);
    old
}

#[test]
fn an_overtaken_owner_claims_its_channel_when_the_shard_returns() {
    let mut old = overtaken();
    assert_eq!(run(&mut old, [Input::Started(SHARD), demand("1")]), []);
    let notices = old.work(NOW).notices;
    assert!(matches!(&notices[..], [Notice::Claim { channels, .. }] if channels == &[NAME]));
}

#[test]
fn an_overtaken_owner_hands_nothing_to_a_third() {
    let mut old = overtaken();
    run(&mut old, [Input::Notice(claiming(demand("1")).1)]);
    let notices = old.work(NOW).notices;
    assert!(matches!(&notices[..], [Notice::Answer { held, .. }] if held.is_empty()));
}

/// The claimant was released by an owner in between, which lacked the last publications.
#[test]
fn an_owner_that_has_released_no_other_hands_nothing_over() {
    let (mut old, (_, claim)) = (Feed::new(1, SOURCE), claiming(resume(7, true)));
    run(
        &mut old,
        [
            demand("1"),
            message(1),
            Input::Stopped(SHARD),
            Input::Notice(claim),
        ],
    );
    let notices = old.work(NOW).notices;
    assert!(matches!(&notices[..], [Notice::Answer { held, .. }] if held.is_empty()));
}

#[test]
fn a_dead_owner_is_not_awaited_and_a_silent_one_not_for_long() {
    assert_eq!(
        numbers(run(&mut claiming(demand("1")).0, [Input::Claimed(1)])),
        "|34"
    );
    let (mut new, _) = claiming(demand("1"));
    let mut fed = run(&mut new, [Input::Claimed(2)]);
    assert_eq!(fed, []);
    new.handle(NOW + ANSWER_TIMEOUT, Input::Tick, &mut fed);
    assert_eq!(numbers(fed), "|34");
}

#[test]
fn keys_are_set_again_in_time_but_not_for_system_channels() {
    let mut feed = Feed::new(1, SOURCE);
    run(
        &mut feed,
        [demand("1"), demand("system.1"), Input::Connected],
    );
    for (after, is_due) in [
        (Duration::ZERO, true),
        (REFRESH / 2, false),
        (REFRESH, true),
    ] {
        feed.handle(NOW + after, Input::Tick, &mut Vec::new());
        assert_eq!(
            feed.work(NOW).keys,
            is_due.then(|| NAME.into()).into_iter().collect()
        );
    }
}

#[test]
fn a_new_connection_subscribes_many_channels_in_slices() {
    let (mut feed, count) = (Feed::new(1, SOURCE), 3 * VISITS_MAX + 5);
    run(&mut feed, (0..count).map(|name| demand(&name.to_string())));
    // The keys that the demands have collected.
    feed.work(NOW);
    run(&mut feed, [Input::Claimed(0)]);
    for gaps in [0, count] {
        let mut fed = run(&mut feed, [Input::Connected]);
        let (mut subscribed, mut keys) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..4 {
            let work = feed.work(NOW);
            assert!(work.subscribe.len().max(work.keys.len()) <= VISITS_MAX);
            subscribed.extend(work.subscribe);
            keys.extend(work.keys);
            fed.extend(run(&mut feed, [Input::Claimed(0), Input::Worked]));
        }
        assert_eq!(
            (subscribed.len(), keys.len(), fed.len()),
            (count, count, gaps)
        );
    }
}
