use proto::app::App;
use serde_json::json;

use super::*;
use crate::connection::Limits;
use crate::limits::Limiter;
use crate::protocol::harness::{Channels, Harness, Response};
use crate::protocol::pusher::{self, auth};
use crate::websocket::PING;

fn app() -> App {
    App::new("a".parse().unwrap(), "key", "secret")
}

fn client_of(app: App) -> Harness {
    Harness::open(pusher::session(), app).0
}

fn client() -> Harness {
    client_of(app())
}

fn subscribe(client: &mut Harness, channel: &str, auth: &str) -> Response {
    let data = json!({ "channel": channel, "auth": auth });
    client.receive(&json!({ "event": "pusher:subscribe", "data": data }).to_string())
}

fn signature(channel: &str) -> String {
    let (id, channel) = (client().connection.id(), channel.parse().unwrap());
    format!(
        "key:{}",
        auth::channel_signature(&app().secret, id, &channel, None)
    )
}

fn subscribed(channel: &str) -> Response {
    let (app, namespace_rules) = (app(), Default::default());
    let proof = if channel.starts_with("private-") {
        Proof::Approval
    } else {
        Proof::None
    };
    let caller = Caller {
        proof,
        ..Caller::new(&app, &namespace_rules, Principal::Client)
    };
    let subscription = Subscription::new(caller.require(&channel.parse().unwrap()).unwrap(), PLAIN);
    Response {
        actions: vec![
            Action::Count(Metric::Received("subscribe")),
            Action::Subscribe(subscription),
        ],
        written: Vec::new(),
    }
}

#[track_caller]
fn assert_refused<'a>(response: &'a Response, kind: &str, status: u16) -> &'a RefusedRequest {
    let text = response.text();
    assert!(text.contains(&format!(r#""type":"{kind}""#)), "{text}");
    assert!(text.contains(&format!(r#""status":{status}"#)), "{text}");
    match &response.actions[..] {
        [Action::Count(_), Action::Refuse(refused)] => refused,
        other => panic!("{other:?}"),
    }
}

/// A tick just after the server has sent something.
fn busy_tick(client: &mut Harness, now_ms: u64) -> Response {
    client.write_at(now_ms);
    client.tick(now_ms)
}

fn close_code(response: &Response) -> Option<u16> {
    match &response.actions[..] {
        [Action::Close(close)] | [Action::Refuse(_), Action::Close(close)] => {
            Some(close::code(close.reason))
        }
        _ => None,
    }
}

#[test]
fn public_channels_need_no_signature_and_private_ones_do() {
    let room = "private-room";
    assert_eq!(subscribe(&mut client(), "room", ""), subscribed("room"));
    assert_eq!(
        subscribe(&mut client(), room, &signature(room)),
        subscribed(room)
    );
    for (auth, reason) in [("key:00", "bad_signature"), ("", "missing")] {
        let response = subscribe(&mut client(), room, auth);
        assert_eq!(
            assert_refused(&response, "AuthError", 401).bad_credential,
            Some(reason)
        );
    }
}

#[test]
fn the_channel_of_a_user_needs_a_sign_in() {
    assert_refused(
        &subscribe(&mut client(), "#server-to-user-a", "key:00"),
        "AuthError",
        401,
    );
    let text = r##"{"event":"pusher:unsubscribe","data":{"channel":"#server-to-user-a"}}"##;
    assert_eq!(
        client().receive(text).actions,
        [Action::Count(Metric::Received("unsubscribe"))]
    );
}

#[test]
fn names_outside_the_basic_alphabet_are_refused() {
    for name in ["a b", "chat:7"] {
        assert_refused(&subscribe(&mut client(), name, ""), "InvalidChannel", 400);
    }
}

#[test]
fn a_client_at_its_limit_can_only_repeat_subscriptions() {
    let mut client = client();
    client.subscriptions = Channels(1_000);
    let response = subscribe(&mut client, "y", "");
    assert_eq!(
        assert_refused(&response, "LimitReached", 400).limiter,
        Some(Limiter::Subscriptions)
    );
    assert_eq!(subscribe(&mut client, "x", ""), subscribed("x"));
}

#[test]
fn subscriptions_over_the_rate_are_refused() {
    let mut client = client();
    for _ in 0..1_000 {
        assert_eq!(subscribe(&mut client, "x", ""), subscribed("x"));
    }
    let response = subscribe(&mut client, "x", "");
    assert_eq!(
        assert_refused(&response, "LimitReached", 429).limiter,
        Some(Limiter::Subscribe)
    );
    client.now = Timestamp(1_000 / u64::from(Limits::default().subscribes.per_s));
    assert_eq!(subscribe(&mut client, "x", ""), subscribed("x"));
}

#[test]
fn errors_of_clients_keep_the_connection() {
    for (text, code) in [
        (
            r#"{"event":"client-x","channel":"private-x","data":{}}"#,
            "4301",
        ),
        // Clients cannot send events of the server.
        (r#"{"event":"dunlin:gap"}"#, "null"),
        (r#"{"event":"foo"}"#, "null"),
        ("{", "null"),
    ] {
        let response = client().receive(text);
        let error = format!(r#"{{"event":"pusher:error","data":{{"code":{code},"#);
        assert_eq!(response.text().matches(&error).count(), 1, "{text}");
        let has_refusal = matches!(response.actions[..], [Action::Count(_), Action::Refuse(_)]);
        assert!(
            has_refusal || matches!(response.actions[..], [Action::Count(_)]),
            "{text}"
        );
        assert_eq!(has_refusal, code == "4301", "{text}");
    }
}

#[test]
fn a_client_that_answers_no_ping_is_disconnected() {
    let mut client = client();
    for at in [25_000, 50_000, 75_000, 100_000] {
        assert_eq!(busy_tick(&mut client, at - 1), Response::default());
        assert_eq!(busy_tick(&mut client, at).written, PING);
    }
    let both = [PING, &ServerMessage::Ping.frame()].concat();
    assert_eq!(busy_tick(&mut client, 120_000).written, both);
    assert_eq!(busy_tick(&mut client, 145_000).written, PING);
    assert_eq!(busy_tick(&mut client, 149_999), Response::default());
    assert_eq!(close_code(&busy_tick(&mut client, 150_000)), Some(4201));
}

/// Pusher's client for iOS answers ping frames but not `pusher:ping`. Other clients cannot
/// see ping frames.
#[test]
fn the_answer_to_either_ping_is_a_sign_of_life() {
    for ping in [PING, &ServerMessage::Ping.frame()] {
        let mut client = client();
        for second in 1..3_600 {
            let response = busy_tick(&mut client, second * 1_000);
            assert_eq!(response.actions, [], "at {second} s");
            if response
                .written
                .windows(ping.len())
                .any(|bytes| bytes == ping)
            {
                client.connection.heard(client.now);
            }
        }
    }
}

/// Proxies have a timeout for each direction.
#[test]
fn no_direction_is_quiet_for_a_minute() {
    let mut talking = client();
    for second in 1..25 {
        talking.connection.heard(Timestamp(second * 1_000));
        assert_eq!(talking.tick(second * 1_000), Response::default());
    }
    assert_eq!(talking.tick(25_000).written, PING);

    for (written_at, due_ms) in [(24_000, 25_000), (10_000, 11_000)] {
        let mut client = client();
        client.connection.heard(Timestamp(24_000));
        client.write_at(written_at);
        assert_eq!(client.due(24_000).as_millis(), due_ms);
    }
}
