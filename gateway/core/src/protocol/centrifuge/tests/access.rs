//! Who may subscribe, publish and read. 102 is an unknown channel, and 103 a refusal.

use proto::app::centrifuge::Right;

use super::*;

#[test]
fn a_subscription_without_a_token_follows_the_namespace_and_the_name() {
    let closed = Options::default;
    let open = || Options {
        allow_subscribe_for_anonymous: true,
        ..for_users()
    };
    let limited = || Options {
        allow_user_limited_channels: true,
        ..closed()
    };
    let proxied = |options| Options {
        subscribe_proxy: proxy(),
        ..options
    };
    for (options, user, channel, expected) in [
        (closed(), "42", "news", json!(103)),
        (for_users(), "42", "news", json!("worker")),
        (for_users(), "", "news", json!(103)),
        (open(), "", "news", json!("worker")),
        (open(), "42", "unknown:news", json!(102)),
        (open(), "42", "$news", json!(103)),
        (open(), "42", "private-news", json!(103)),
        (open(), "42", "presence-news", json!(103)),
        (open(), "42", "#server-to-user-42", json!(103)),
        (open(), "42", "news#7", json!("worker")),
        (limited(), "42", "news#7,42", json!("worker")),
        (limited(), "42", "news#7,421", json!(103)),
        (limited(), "", "news#", json!(103)),
        (limited(), "42", "news", json!(103)),
        (proxied(closed()), "", "news", json!("proxy")),
        (proxied(open()), "42", "news", json!("proxy")),
        (proxied(open()), "42", "$news", json!(103)),
        (proxied(limited()), "42", "news#7", json!(103)),
    ] {
        let row = format!("{user:?} in {channel} with {options:?}");
        let mut client = Client::connect(settings(options), user);
        client.send("subscribe", &json!({ "channel": channel }));
        assert_eq!(client.outcome(), expected, "{row}");
    }
}

#[test]
fn a_personal_channel_is_closed_to_other_users() {
    for (user, channel) in [("42", "#7"), ("42", "#7,42"), ("42", "#7#42"), ("", "#")] {
        let settings = Settings {
            personal_prefix: Some(String::new()),
            ..settings(Options {
                allow_subscribe_for_anonymous: true,
                allow_user_limited_channels: true,
                ..for_users()
            })
        };
        let mut client = Client::connect(settings, user);
        client.send("subscribe", &json!({ "channel": channel }));
        assert_eq!(client.outcome(), 103, "{user:?} in {channel}");
    }
}

#[test]
fn the_answer_of_a_subscribe_proxy_decides() {
    for (answer, expected) in [
        (Some(json!({ "result": {} })), json!("worker")),
        (Some(json!({ "error": { "code": 403 } })), json!(403)),
        (Some(json!({ "Error": { "Code": 403 } })), json!(403)),
        (Some(json!({ "disconnect": { "code": 4501 } })), json!(4501)),
        (None, json!(100)),
    ] {
        let options = Options {
            subscribe_proxy: proxy(),
            ..Options::default()
        };
        let mut client = Client::connect(settings(options), "42");
        client.send("subscribe", &json!({ "channel": "news" }));
        match &answer {
            Some(answer) => client.answer_as_proxy(answer),
            None => client.answer(Err(Failure::Backend)),
        }
        assert_eq!(client.outcome(), expected, "{answer:?}");
    }
}

#[test]
fn each_request_needs_its_own_right() {
    let right = |who: &str| Right {
        for_client: who.contains("client"),
        for_subscriber: who.contains("subscriber"),
        for_anonymous: who.contains("anonymous"),
    };
    for (who, user, channel, is_subscribed, is_allowed) in [
        ("", "42", "news", true, false),
        ("client", "42", "news", false, true),
        ("client", "", "news", true, false),
        ("client, anonymous", "", "news", false, true),
        ("anonymous", "", "news", true, false),
        ("subscriber", "42", "news", true, true),
        ("subscriber", "42", "news", false, false),
        ("subscriber", "", "news", true, false),
        ("client", "42", "$news", false, false),
        ("client", "42", "news#7", false, false),
        ("client", "42", "news#42", false, true),
    ] {
        let requests = ["publish", "history", "presence"];
        for (granted, asked) in requests
            .into_iter()
            .flat_map(|one| requests.map(|other| (one, other)))
        {
            let of = |request| right(if request == granted { who } else { "" });
            let options = Options {
                publish: of("publish"),
                history: of("history"),
                read_presence: of("presence"),
                presence: true,
                allow_subscribe_for_anonymous: true,
                allow_user_limited_channels: true,
                ..for_users()
            };
            let mut client = Client::connect(settings(options), user);
            if is_subscribed {
                client.subscribe(channel);
            }
            client.send(asked, &json!({ "channel": channel, "data": {} }));
            let expected = match is_allowed && asked == granted {
                true => json!("owner"),
                false => json!(103),
            };
            let row = format!("{asked} by {user:?} in {channel}, with {granted} for {who:?}");
            assert_eq!(client.outcome(), expected, "{row}");
        }
    }
}
