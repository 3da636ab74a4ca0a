//! Ordinary cases in which a part of the evidence suggests a wrong verdict.

use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::{KEY, Pusher, SECRET, get, post_event, publish, request};
use cluster_tests::lasts;
use cluster_tests::nats::Folder;
use cluster_tests::process::Dev;
use gateway::core::token::sign;
use gateway::protocol::pusher::auth::channel_signature;
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::{Operator, sign_in, start, subscribe_wrongly};

const ORDERS: &str = "user=42&channel=private-orders";
const WITH_PRESENCE: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
[apps.centrifuge]
api_key = "api-key"
tokens = { secret = "token-secret" }
[[apps.centrifuge.namespaces]]
name = "chat"
allow_subscribe_for_client = true
presence = true
join_leave = true
"#;

/// Subscribes as Laravel Echo does, with a signature that names no user.
async fn subscribe_signed(client: &mut Pusher, channel: &str) -> Result<()> {
    let (id, name) = (client.socket_id.parse()?, channel.parse()?);
    let signature = channel_signature(&Secret::new(SECRET), id, &name, None);
    let data = json!({ "channel": channel, "auth": format!("{KEY}:{signature}") });
    let frame = json!({ "event": "pusher:subscribe", "data": data });
    client.send(&frame).await?;
    let frame = client.frame().await?;
    ensure!(frame["event"] == "pusher_internal:subscription_succeeded");
    Ok(())
}

fn expired_token(user: &str) -> String {
    let claims = json!({ "sub": user, "exp": 1, "subscribe": ["private-orders"] });
    let header = json!({ "alg": "HS256", "kid": KEY });
    sign(&Secret::new(SECRET), &header, &claims)
}

async fn open_stream_with_expired_token(server: &Dev, user: &str) -> Result<()> {
    let token = expired_token(user);
    let target = format!("/app/{KEY}/sse?channel=private-orders&token={token}");
    ensure!(get(&server.clients, &target).await?.status == 401);
    Ok(())
}

/// A client can have its refusal before the record has dated it.
async fn wait_for_refusal(operator: &Operator) -> Result<()> {
    let refused = json!({ "events": [{ "kind": "refusal" }] });
    let user = "inspect/user?app=app-id&id=42";
    operator.sees(user, refused).await.map(drop)
}

async fn start_server() -> Result<(Dev, Operator)> {
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    Ok((server, operator))
}

#[tokio::test]
async fn a_signed_subscriber_is_named_and_may_be_the_user() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut client = Pusher::connect(&server).await?;
    subscribe_signed(&mut client, "private-orders").await?;
    publish(&server, "private-orders", "e", "x").await?;
    client.frame().await?;
    let (id, words) = (client.socket_id.clone(), "Written to a connection without");
    let listed = "inspect/subscribers?app=app-id&channel=private-orders";
    let connections = json!({ "connections": [{ "id": id }] });
    operator.sees(listed, connections).await?;
    let answer = operator.explanation(ORDERS, "unknown", words).await?;
    assert_eq!(answer["unidentified"], id);

    drop(client);
    let closed = json!({ "events": [{ "kind": "close" }] });
    let connection = format!("inspect/connection?id={id}");
    operator.sees(&connection, closed).await?;
    operator.explains(ORDERS, "unknown", words).await?;
    let query = format!("connection={id}&channel=private-orders");
    operator.explains(&query, "written", "message 1").await
}

#[tokio::test]
async fn the_close_of_the_user_comes_before_a_subscriber_without_one() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut stranger = Pusher::connect(&server).await?;
    stranger.subscribe("news").await?;
    sign_in(&server, "42").await?.subscribe("news").await?;
    let closed = json!({ "events": [{ "kind": "close" }] });
    operator
        .sees("inspect/user?app=app-id&id=42", closed)
        .await?;
    publish(&server, "news", "e", "x").await?;
    let words = "may also have reached 1 connection";
    operator
        .explains("user=42&channel=news", "not_connected", words)
        .await
}

#[tokio::test]
async fn a_join_is_no_message() -> Result<()> {
    let server = Dev::start_configured(WITH_PRESENCE, &[]).await?;
    let mut clients = Vec::new();
    for user in ["42", "43"] {
        let (header, claims) = (json!({ "alg": "HS256" }), json!({ "sub": user }));
        let token = sign(&Secret::new("token-secret"), &header, &claims);
        let mut client = Pusher::open(&server, "/connection/websocket").await?;
        for command in [
            json!({ "id": 1, "connect": { "token": token } }),
            json!({ "id": 2, "subscribe": { "channel": "chat:room" } }),
        ] {
            client.send(&command).await?;
            let reply = client.frame().await?;
            assert!(reply["error"].is_null(), "{reply}");
        }
        clients.push(client);
    }
    let operator = Operator::at(&server.admin);
    for (query, words) in [("", "no message"), ("&position=2", "a join")] {
        let query = format!("user=42&channel=chat:room{query}");
        operator.explains(&query, "never_published", words).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_refused_publish_is_named_until_a_later_one_is_accepted() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut client = sign_in(&server, "42").await?;
    subscribe_signed(&mut client, "private-orders").await?;
    publish(&server, "private-orders", "e", "small").await?;
    let large = json!({ "name": "e", "channel": "private-orders", "data": "x".repeat(110_000) });
    assert_eq!(post_event(&server, &large).await?.status, 413);
    let words = "A publish to private-orders was refused";
    let answer = operator.explanation(ORDERS, "written", words).await?;
    assert_eq!(answer["others"][0]["reason"], "too_large", "{answer}");

    lasts(Duration::from_millis(5)).await;
    publish(&server, "private-orders", "e", "later").await?;
    let answer = operator.explanation(ORDERS, "written", "message 2").await?;
    assert!(answer["notes"][0].is_null(), "{answer}");
    Ok(())
}

#[tokio::test]
async fn an_expired_token_counts_for_its_own_user_only() -> Result<()> {
    let (server, operator) = start_server().await?;
    drop(sign_in(&server, "42").await?);
    let closed = json!({ "events": [{ "kind": "close" }] });
    let user = "inspect/user?app=app-id&id=42";
    operator.sees(user, closed).await?;
    open_stream_with_expired_token(&server, "7").await?;
    lasts(Duration::from_millis(5)).await;
    publish(&server, "private-orders", "e", "x").await?;
    let stranger = "user=7&channel=private-orders";
    operator
        .explains(stranger, "refused", "expired_token")
        .await?;
    let answer = operator.explanation(ORDERS, "not_connected", "had ended");
    let answer = answer.await?.to_string();
    assert!(!answer.contains("expired_token"), "{answer}");
    Ok(())
}

#[tokio::test]
async fn a_subscription_without_a_gap_proves_what_has_left_the_history() -> Result<()> {
    let config = "[[namespaces]]\nmatch = \"*\"\nhistory_publications = 3\n";
    let server = Dev::start_configured(config, &[]).await?;
    let mut client = sign_in(&server, "42").await?;
    client.subscribe("news").await?;
    // The start of a subscription is kept in tenths of a second.
    lasts(Duration::from_millis(150)).await;
    publish(&server, "news", "e", "first").await?;
    let at = UnixTime::now().millis();
    client.frame().await?;
    lasts(Duration::from_millis(50)).await;
    for _ in 0..30 {
        publish(&server, "news", "e", "later").await?;
        client.frame().await?;
    }
    let query = format!("user=42&channel=news&at={at}");
    let operator = Operator::at(&server.admin);
    let words = "subscribed without a gap from";
    operator.explains(&query, "written", words).await?;
    let absent = "user=9&channel=news&position=1";
    operator.explains(absent, "unknown", "add its time").await?;
    let dated = format!("user=9&channel=news&position=1&at={at}");
    operator.explains(&dated, "not_connected", "user 9").await
}

#[tokio::test]
async fn an_added_gateway_is_no_doubt() -> Result<()> {
    let folder = Folder::new()?;
    let (mut cluster, [node, _]) = start(&folder, &[]).await?;
    let mut client = sign_in(cluster.gateway("g2"), "42").await?;
    subscribe_wrongly(&mut client, "private-orders").await?;
    wait_for_refusal(&node).await?;
    for channel in ["news", "private-orders"] {
        publish(cluster.gateway("g1"), channel, "e", "x").await?;
    }
    let bus = format!("gateway:for-gateway@{}", cluster.nats.address());
    cluster.reach_bus_by("g3", &bus);
    cluster.add_gateway("g3", &[]).await?;
    let with_it = json!({ "gateways": [{ "name": "g3" }] });
    node.sees("inspect/gateways", with_it).await?;
    for (query, verdict, words) in [
        ("user=9&channel=news", "not_connected", "user 9"),
        ("user=42&channel=news", "not_subscribed", "1 connection"),
        (ORDERS, "refused", "bad_signature"),
    ] {
        node.explains(query, verdict, words).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_refused_second_device_is_in_the_sentence() -> Result<()> {
    let (server, operator) = start_server().await?;
    let (mut phone, mut laptop) = (sign_in(&server, "42").await?, sign_in(&server, "42").await?);
    subscribe_signed(&mut phone, "private-orders").await?;
    subscribe_wrongly(&mut laptop, "private-orders").await?;
    wait_for_refusal(&operator).await?;
    publish(&server, "private-orders", "e", "x").await?;
    let words = "Written to 1 of 2 connections";
    let answer = operator.explanation(ORDERS, "written", words).await?;
    let sentence = answer["sentence"].to_string();
    assert!(sentence.contains("bad_signature"), "{sentence}");
    Ok(())
}

#[tokio::test]
async fn a_second_device_with_an_expired_token_counts() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut phone = sign_in(&server, "42").await?;
    subscribe_signed(&mut phone, "private-orders").await?;
    lasts(Duration::from_millis(50)).await;
    let (header, claims) = (json!({ "alg": "HS256" }), json!({ "sub": "42", "exp": 1 }));
    let token = sign(&Secret::new("token-secret"), &header, &claims);
    let mut laptop = Pusher::open(&server, "/connection/websocket").await?;
    let connect = json!({ "id": 1, "connect": { "token": token } });
    laptop.send(&connect).await?;
    laptop.frame().await?;
    wait_for_refusal(&operator).await?;
    publish(&server, "private-orders", "e", "x").await?;
    let words = "Written to 1 of 2 connections";
    operator.explains(ORDERS, "written", words).await
}

#[tokio::test]
async fn a_signature_after_an_expired_token_is_of_the_same_user() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut client = Pusher::connect(&server).await?;
    let data = json!({ "channel": "private-orders", "auth": expired_token("42") });
    let frame = json!({ "event": "pusher:subscribe", "data": data });
    client.send(&frame).await?;
    assert_eq!(client.frame().await?["event"], "pusher:subscription_error");
    subscribe_signed(&mut client, "private-orders").await?;
    publish(&server, "private-orders", "e", "x").await?;
    operator.explains(ORDERS, "written", "message 1").await
}

#[tokio::test]
async fn a_stream_that_was_refused_for_one_channel_explains_its_others() -> Result<()> {
    let (server, operator) = start_server().await?;
    let exp = UnixTime::now().secs() + 600;
    let claims = json!({ "sub": "42", "exp": exp, "subscribe": ["private-orders"] });
    let header = json!({ "alg": "HS256", "kid": KEY });
    let token = sign(&Secret::new(SECRET), &header, &claims);
    let target = format!("/app/{KEY}/sse?channel=private-orders&channel=private-b&token={token}");
    assert_eq!(get(&server.clients, &target).await?.status, 403);
    publish(&server, "private-orders", "e", "x").await?;
    operator.explains(ORDERS, "refused", "private-b").await
}

#[tokio::test]
async fn a_similar_name_is_offered() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut client = sign_in(&server, "42").await?;
    subscribe_signed(&mut client, "private-orders").await?;
    publish(&server, "private-orders", "e", "x").await?;
    for (channel, similar) in [
        ("orders", json!("private-orders")),
        ("private-odrers", json!("private-orders")),
        ("private-orders2", Value::Null),
        ("weather", Value::Null),
    ] {
        let query = format!("user=42&channel={channel}");
        let answer = operator.explanation(&query, "never_published", channel);
        assert_eq!(answer.await?["similar"][0], similar, "{channel}");
    }
    Ok(())
}

#[tokio::test]
async fn a_publish_to_a_wrong_name_is_found_from_the_right_name() -> Result<()> {
    let (server, operator) = start_server().await?;
    let mut client = sign_in(&server, "42").await?;
    subscribe_signed(&mut client, "private-orders").await?;
    let words = "was sent to orders";
    publish(&server, "orders", "e", "x").await?;
    operator.explains(ORDERS, "never_published", words).await?;
    publish(&server, "private-orders", "e", "x").await?;
    client.frame().await?;
    let answer = operator.explanation(ORDERS, "written", "Written").await?;
    assert!(!answer.to_string().contains(words), "{answer}");
    publish(&server, "orders", "e", "x").await?;
    operator.explains(ORDERS, "written", words).await?;
    publish(&server, "private-order", "e", "x").await?;
    operator
        .explains(ORDERS, "written", "was sent to private-order,")
        .await
}

#[tokio::test]
async fn a_refused_origin_is_named_for_a_user_who_is_away() -> Result<()> {
    let apps = format!(
        "[[apps]]\nid = 'app-id'\nkey = '{KEY}'\nsecret = '{SECRET}'\nallowed_origins = ['https://example.com']"
    );
    let server = Dev::start_configured(&apps, &[]).await?;
    let (target, origin) = (
        format!("/app/{KEY}/sse?channel=a"),
        "origin: https://example.org\r\n",
    );
    let refused = request(&server.clients, "GET", &target, origin, "").await?;
    assert_eq!(refused.status, 403);
    publish(&server, "private-orders", "e", "x").await?;
    let operator = Operator::at(&server.admin);
    operator
        .explains(ORDERS, "not_connected", "forbidden_origin")
        .await
}
