//! Recovery of subscriptions: the requests to the worker, and the replies to the client.

use proto::app::centrifuge::Right;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::publication::{Body, Publication};

use super::*;
use crate::history::Rewind;
use crate::protocol::Recover;

const EPOCH: Epoch = Epoch(7);

fn at(offset: u64) -> Position {
    Position {
        epoch: EPOCH,
        offset: Offset(offset),
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "a".parse().unwrap(),
        channel: "news".parse().unwrap(),
    }
}

fn forced() -> Options {
    Options {
        force_recovery: true,
        ..for_users()
    }
}

/// A subscription that resumes after offset 10.
fn resuming() -> Value {
    json!({ "recover": true, "recoverable": true, "epoch": EPOCH.to_string(), "offset": 10 })
}

fn subscribing(options: Options, mut request: Value) -> Client {
    let mut client = Client::connect(settings(options), "42");
    request["channel"] = "news".into();
    client.send("subscribe", &request);
    client
}

#[test]
fn a_client_recovers_only_where_it_may_read_the_past() {
    let allowed = || Options {
        allow_recovery: true,
        ..for_users()
    };
    let readable = Options {
        history: Right {
            for_subscriber: true,
            ..Right::default()
        },
        ..for_users()
    };
    let cache = |auto_cache_recover| Options {
        is_cache: true,
        auto_cache_recover,
        ..forced()
    };
    let last = Recover::Rewind(Rewind::Messages(1));
    let foreign = json!({ "recover": true, "epoch": "of another server", "offset": 10 });
    for (options, request, expected) in [
        (for_users(), resuming(), Recover::No),
        (allowed(), json!({}), Recover::No),
        (allowed(), json!({ "recoverable": true }), Recover::OptIn),
        (allowed(), resuming(), Recover::From(at(10))),
        (readable, resuming(), Recover::From(at(10))),
        (forced(), json!({}), Recover::OptIn),
        (forced(), resuming(), Recover::From(at(10))),
        (forced(), foreign, Recover::OptIn),
        (cache(false), json!({}), Recover::OptIn),
        (cache(false), resuming(), last),
        (cache(true), json!({}), last),
    ] {
        let row = format!("{request} with {options:?}");
        let client = subscribing(options, request);
        let recover = client.subscription().map(|asked| asked.recover);
        assert_eq!(recover, Some(expected), "{row}");
    }
}

#[test]
fn an_offset_without_an_epoch_counts_in_the_present_epoch() {
    let mut client = subscribing(forced(), json!({ "recover": true, "offset": 10 }));
    assert_eq!(client.outcome(), "owner");
    client.answer(Ok(Found::Position(at(30))));
    let recover = client.subscription().map(|asked| asked.recover);
    assert_eq!(recover, Some(Recover::From(at(10))));
}

#[test]
fn the_reply_says_whether_the_missed_publications_follow() {
    let message = |offset| {
        let body = Body::Message(Content::new("message", "1"));
        let publication = Arc::new(Publication::of_owner(Offset(offset), body));
        Arc::new(Broadcast::publication(key(), EPOCH, publication))
    };
    for (position, recovered, missed) in
        [(10, true, &[][..]), (10, true, &[11, 12]), (30, false, &[])]
    {
        let mut client = subscribing(forced(), resuming());
        let broadcasts: Vec<_> = missed.iter().copied().map(message).collect();
        let included = client.acknowledge(Some(at(position)), Some(recovered), &broadcasts);
        assert_eq!(included, missed.len());
        let reply = &client.outcome()["subscribe"];
        let publications = reply["publications"].as_array().into_iter().flatten();
        let offsets: Vec<_> = publications.map(|one| one["offset"].clone()).collect();
        assert_eq!(json!(offsets), json!(missed), "{reply}");
        assert_eq!(reply["recovered"] == true, recovered, "{reply}");
        assert_eq!(reply["was_recovering"], true, "{reply}");
        assert_eq!(reply["offset"], position, "{reply}");
    }
}

#[test]
fn a_client_can_ask_for_an_error_in_place_of_a_failed_recovery() {
    for recovered in [false, true] {
        let mut request = resuming();
        request["flag"] = 2.into();
        let mut client = subscribing(forced(), request);
        client.acknowledge(Some(at(10)), Some(recovered), &[]);
        assert_eq!(client.outcome() == 112, !recovered);
    }
}

#[test]
fn a_gap_ends_a_subscription_unless_the_reply_has_reported_it() {
    for (latest, expected) in [(30, Value::Null), (40, json!(2500))] {
        let mut client = subscribing(forced(), resuming());
        client.acknowledge(Some(at(30)), Some(false), &[]);
        client.outcome();
        let gap = Gap {
            reason: GapReason::Expired,
            earliest: Offset(latest + 1),
            latest: at(latest),
        };
        let gap = Broadcast::gap(key(), gap);
        let response = (client.harness).call(|session, context| session.filter(&gap, context));
        client.keep(response);
        assert_eq!(client.outcome(), expected, "a gap up to {latest}");
    }
}
