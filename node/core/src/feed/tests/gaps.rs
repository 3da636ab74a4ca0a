use super::*;

/// The source performs the next work. Returns what is published then.
fn work(feed: &mut Feed, now: Timestamp) -> String {
    let mut fed = Vec::new();
    feed.work(now);
    feed.handle(now, Input::Worked, &mut fed);
    numbers(fed)
}

fn listening() -> Feed {
    let mut feed = Feed::new(1, SOURCE);
    run(&mut feed, [demand("1"), Input::Connected]);
    assert_eq!(work(&mut feed, NOW), "");
    feed
}

#[test]
fn a_new_connection_is_one_gap_when_the_node_listens_again() {
    let mut feed = listening();
    assert_eq!(
        run(&mut feed, [Input::Connected, Input::Tick, Input::Connected]),
        []
    );
    assert_eq!([work(&mut feed, NOW), work(&mut feed, NOW)], ["_", ""]);
    assert_eq!(
        numbers(run(&mut feed, [Input::Connected, message(1), message(2)])),
        "_12"
    );
    assert_eq!(work(&mut feed, NOW), "");
    assert_eq!(feed.take_gaps(), [(Cause::Connection, 2)].into());
}

#[test]
fn a_late_subscription_is_a_gap() {
    let mut feed = listening();
    run(&mut feed, [demand("2")]);
    assert_eq!(work(&mut feed, NOW + SOURCE.begins_within), "_");
    assert_eq!(feed.take_gaps(), [(Cause::Late, 1)].into());
}

#[test]
fn a_new_owner_has_a_gap_unless_it_was_released_and_answered() {
    for (is_released, is_answered, expected) in
        [(true, true, "4"), (true, false, "_34"), (false, true, "_4")]
    {
        let (mut new, _) = claiming(resume(7, is_released));
        let held = is_answered
            .then(|| (NAME.into(), Vec::new()))
            .into_iter()
            .collect();
        let answer = Input::Notice(Notice::Answer {
            to: 2,
            number: 1,
            held,
        });
        assert_eq!(
            numbers(run(&mut new, [Input::Claimed(2), Input::Worked, answer])),
            expected
        );
        // A second gateway causes no further gap.
        run(&mut new, [resume(7, is_released)]);
        assert_eq!(work(&mut new, NOW), "");
    }
}

#[test]
fn a_gateway_that_returns_has_a_gap_if_the_node_did_not_listen_meanwhile() {
    for (offset, expected) in [(7, "_"), (8, "")] {
        let mut feed = listening();
        run(&mut feed, [resume(offset, true)]);
        assert_eq!(work(&mut feed, NOW), expected);
    }
}

#[test]
fn an_owner_that_owes_a_gap_leaves_the_channel_out_of_its_answer() {
    let (mut old, (_, claim)) = (listening(), claiming(resume(7, true)));
    run(
        &mut old,
        [
            Input::Stopped(SHARD),
            Input::Released(SHARD),
            Input::Connected,
            Input::Notice(claim),
        ],
    );
    let held = Vec::new();
    assert_eq!(
        old.work(NOW).notices,
        [Notice::Answer {
            to: 2,
            number: 1,
            held
        }]
    );
}

#[test]
fn a_dropped_message_is_counted_and_its_gap_is_repeated_until_the_shard_takes_it() {
    let mut feed = listening();
    let dropped = run(&mut feed, [message(1)]).remove(0);
    let gap = run(&mut feed, [Input::Dropped(dropped), Input::Worked]);
    assert_eq!(numbers(gap.clone()), "_");
    run(&mut feed, gap.into_iter().map(Input::Dropped));
    assert_eq!([work(&mut feed, NOW), work(&mut feed, NOW)], ["_", ""]);
    assert_eq!(feed.dropped, 1);
}

/// The owner in between may have published the same message.
#[test]
fn a_shard_that_comes_back_from_another_owner_has_a_gap_and_no_repetition() {
    let claim = || Input::Notice(claiming(demand("1")).1);
    for (early_claim, is_released) in [(None, false), (Some(claim()), true)] {
        let mut feed = listening();
        run(&mut feed, early_claim);
        let inputs = [
            Input::Stopped(SHARD),
            Input::Released(SHARD),
            message(1),
            resume(7, is_released),
        ];
        assert_eq!(run(&mut feed, inputs), []);
        assert_eq!(numbers(run(&mut feed, [message(2)])), "_2");
        assert_eq!(feed.held_bytes, 0);
    }
}

#[test]
fn an_owner_without_an_answer_marks_its_start_unless_the_epoch_is_new() {
    for (is_new_epoch, expected) in [(false, "|34"), (true, "34")] {
        let (mut new, _) = claiming(Input::Demand(Demand {
            is_new_epoch,
            ..followed("1")
        }));
        assert_eq!(numbers(run(&mut new, [Input::Claimed(1)])), expected);
    }
}

#[test]
fn a_gateway_from_before_a_marked_start_has_a_gap_although_the_last_move_was_answered() {
    let (mut new, _) = claiming(Input::Demand(Demand {
        resumes: Some(Offset(6)),
        is_before_start: true,
        ..followed("1")
    }));
    let answer = Input::Notice(Notice::Answer {
        to: 2,
        number: 1,
        held: vec![(NAME.into(), Vec::new())],
    });
    let inputs = [Input::Claimed(2), Input::Worked, answer];
    assert_eq!(numbers(run(&mut new, inputs)), "_4");
}
