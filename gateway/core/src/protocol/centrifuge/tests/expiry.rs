//! The end of connections and subscriptions. The grace is 25 s.

use super::*;

/// The part of a proxy's result that ends something this many seconds after the start.
fn until(secs: u64) -> Value {
    json!({ "user": "42", "expire_at": START_S + secs })
}

#[test]
fn a_client_learns_when_it_must_refresh() {
    const YEAR_S: u64 = 365 * 24 * 3_600;
    for (refresh_proxy, result, ttl) in [
        (None, json!({ "user": "42" }), None),
        (None, json!({ "user": "42", "expire_at": 0 }), None),
        (None, until(60), Some(60)),
        (None, until(10 * YEAR_S), Some(YEAR_S)),
        (proxy(), until(60), None),
    ] {
        let settings = Settings {
            refresh_proxy,
            ..settings(for_users())
        };
        let (_, reply) = Client::try_connect(settings, &result);
        let connect = reply["connect"].as_object().expect("it has connected");
        assert_eq!(
            connect.get("ttl"),
            ttl.map(Value::from).as_ref(),
            "{result}"
        );
        assert_eq!(connect.contains_key("expires"), ttl.is_some(), "{result}");
    }
}

#[test]
fn an_end_in_the_past_refuses_the_connection() {
    for result in [until(0), json!({ "user": "42", "expire_at": -5 })] {
        let (_, outcome) = Client::try_connect(settings(for_users()), &result);
        assert_eq!(outcome, 110, "{result}");
    }
}

#[test]
fn a_connection_ends_after_its_grace() {
    let (client, _) = Client::try_connect(settings(for_users()), &until(60));
    let end = client.harness.session.expires_at(client.harness.now);
    assert_eq!(end, Some(client.harness.now + Duration::from_secs(85)));
}

/// What a proxy answers at 60 s, or `None` for a failure. Then the second at which it is asked again, or
/// `None` if the answer ends what it was asked about.
fn refreshes() -> [(Option<Value>, Option<u64>); 5] {
    [
        (Some(json!({ "result": until(200) })), Some(200)),
        (None, Some(120)),
        (Some(json!({ "result": { "expired": true } })), None),
        (Some(json!({ "result": until(59) })), None),
        (Some(json!({})), None),
    ]
}

/// Checks a row of [`refreshes`]. `ended`: the code that the client gets at the end.
fn check_refresh(mut client: Client, answer: Option<&Value>, next_s: Option<u64>, ended: u16) {
    let asks_at = |client: &mut Client, secs| {
        for (secs, expected) in [(secs - 1, Value::Null), (secs, json!("proxy"))] {
            client.tick(secs);
            assert_eq!(client.outcome(), expected, "{answer:?}, after {secs} s");
        }
    };
    asks_at(&mut client, 60);
    match answer {
        Some(answer) => client.answer_as_proxy(answer),
        None => client.answer(Err(Failure::Backend)),
    }
    match next_s {
        Some(secs) => asks_at(&mut client, secs),
        None => assert_eq!(client.outcome(), ended, "{answer:?}"),
    }
}

#[test]
fn a_refresh_proxy_extends_or_ends_a_connection() {
    for (answer, next_s) in refreshes() {
        let settings = Settings {
            refresh_proxy: proxy(),
            ..settings(for_users())
        };
        let (client, _) = Client::try_connect(settings, &until(60));
        check_refresh(client, answer.as_ref(), next_s, 3005);
    }
}

/// A client with a subscription that ends after 60 s, and the reply to it.
fn subscribed(sub_refresh_proxy: Option<Arc<Proxy>>) -> (Client, Value) {
    let options = Options {
        subscribe_proxy: proxy(),
        sub_refresh_proxy,
        ..Options::default()
    };
    let mut client = Client::connect(settings(options), "42");
    client.send("subscribe", &json!({ "channel": "news" }));
    client.answer_as_proxy(&json!({ "result": until(60) }));
    client.acknowledge(None, None, &[]);
    let reply = client.outcome();
    (client, reply)
}

#[test]
fn a_subscription_ends_after_its_grace_and_the_connection_stays() {
    let (mut client, reply) = subscribed(None);
    assert_eq!(reply["subscribe"]["ttl"], 60);
    for (secs, expected) in [(84, Value::Null), (85, json!(2501)), (86, Value::Null)] {
        client.tick(secs);
        assert_eq!(client.outcome(), expected, "after {secs} s");
    }
}

#[test]
fn a_refresh_proxy_extends_or_ends_a_subscription() {
    for (answer, next_s) in refreshes() {
        check_refresh(subscribed(proxy()).0, answer.as_ref(), next_s, 2501);
    }
}

#[test]
fn a_token_that_is_refused_does_not_extend_anything() {
    use crate::token::Error::{Expired, KeysUnavailable};
    for (method, error, expected) in [
        ("refresh", Expired(None), 3005),
        ("refresh", KeysUnavailable, 100),
        ("sub_refresh", Expired(None), 109),
        ("sub_refresh", KeysUnavailable, 100),
    ] {
        let (mut client, _) = subscribed(None);
        client.send(method, &json!({ "channel": "news", "token": "t" }));
        assert_eq!(client.outcome(), "token");
        client.answer(Err(Failure::Token(error)));
        assert_eq!(client.outcome(), expected, "{method}");
        assert_eq!(client.harness.due(0), Duration::from_secs(85), "{method}");
    }
}
