use proto::mastodon;
use proto::time::UnixTime;

use super::*;

mod gaps;

const NAME: &str = "timeline:1";
const NOW: Timestamp = Timestamp(0);
const SHARD: ShardId = ShardId(0);

fn parse(text: &str) -> Result<Message, &'static str> {
    Message::parse(text.as_bytes(), UnixTime(0))
}

fn message(number: u32) -> Input {
    Input::Message(
        NAME.into(),
        parse(&format!(r#"{{"event":"e","payload":{number}}}"#)).unwrap(),
    )
}

/// A gateway begins to follow a channel that is at offset 7.
fn followed(timeline: &str) -> Demand {
    let key = ChannelKey {
        app: mastodon::app(),
        channel: mastodon::channel(timeline).unwrap(),
    };
    Demand {
        shard: SHARD,
        key,
        is_followed: true,
        head: Offset(7),
        resumes: None,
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

/// The payloads, with `_` for a gap.
fn numbers(fed: Vec<FeedItem>) -> String {
    fed.iter()
        .map(|fed| fed.message.as_ref().map_or("_", |message| &message.payload))
        .collect()
}

/// A new owner that has received 3, its claim, and 4.
fn claiming(demand: Input) -> (Feed, Notice) {
    let mut new = Feed::new(2);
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
    let (mut old, (mut new, claim)) = (Feed::new(1), claiming(resume(7, true)));
    let late = Input::Returned(run(&mut old, [demand("1"), message(1)]));
    let inputs = [
        late,
        Input::Stopped(SHARD),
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

#[test]
fn a_dead_owner_is_not_awaited_and_a_silent_one_not_for_long() {
    assert_eq!(
        numbers(run(&mut claiming(demand("1")).0, [Input::Claimed(1)])),
        "34"
    );
    let (mut new, _) = claiming(demand("1"));
    let mut fed = run(&mut new, [Input::Claimed(2)]);
    assert_eq!(fed, []);
    new.handle(NOW + PATIENCE, Input::Tick, &mut fed);
    assert_eq!(numbers(fed), "34");
}

#[test]
fn keys_are_set_again_in_time_but_not_for_system_channels() {
    let mut feed = Feed::new(1);
    run(
        &mut feed,
        [demand("1"), demand("system:1"), Input::Connected],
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
fn payloads_are_written_as_javascript_writes_them() {
    let text = "{\"event\":\"e\",\"payload\": {\"z\" : [1.0,\n-0.0, 12345678901234567890, true], \"a\": \"\\u003c\\/ é\\n\", \"s\": \"\\ud800\"}}";
    assert_eq!(
        &*parse(text).unwrap().payload,
        r#"{"z":[1,0,12345678901234567000,true],"a":"</ é\n","s":"\ud800"}"#
    );
    for text in [
        "",
        "null",
        r#"["e",1]"#,
        r#"{"payload":1}"#,
        r#"{"event":"a\nb"}"#,
    ] {
        assert_eq!(parse(text), Err("malformed"), "{text}");
    }
}

proptest::proptest! {
    #[test]
    fn any_text_stays_the_same_value(key: String, text: String, number: i32) {
        let payload = serde_json::json!({ key: [text, number, null] });
        let message = parse(&format!(r#"{{"event":"e","payload":{payload:#}}}"#)).unwrap();
        assert_eq!(*message.payload, payload.to_string());
    }
}
