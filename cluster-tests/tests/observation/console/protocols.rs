//! Clients of event streams, Centrifuge and Mastodon.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, KEY, Pusher, SECRET, get, publish};
use cluster_tests::lasts;
use cluster_tests::nats::Folder;
use cluster_tests::process::Dev;
use gateway::core::token::sign;
use proto::app::Secret;
use proto::console::TOKEN_NOT_RENEWED;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::{Operator, tokens};
use crate::protocols::mastodon::{Instance, STATUS, follow, passes};

const USER: &str = "inspect/user?app=app-id&id=42";

fn token(secret: &str, header: &Value) -> String {
    let claims =
        json!({ "sub": "42", "exp": UnixTime::now().secs() + 600, "subscribe": ["private-a"] });
    sign(&Secret::new(secret), header, &claims)
}

#[tokio::test]
async fn an_event_stream_is_found_by_its_token() -> Result<()> {
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    let token = token(SECRET, &json!({ "alg": "HS256", "kid": KEY }));
    let mut trace = operator.trace("app=app-id&user=42").await?;
    let refused = get(
        &server.clients,
        &format!("/app/{KEY}/sse?channel=private-b&token={token}"),
    )
    .await?;
    assert_eq!(refused.status, 403, "{refused:?}");
    let headers = "user-agent: curl/8\r\nlast-event-id: 0123456789abcdef-5\r\n";
    let _stream = EventStream::open(
        &server,
        &format!("channel=private-a&token={token}"),
        headers,
    )
    .await?;
    for (channel, verdict, words) in [
        ("private-a", "written", "message 1"),
        ("private-b", "refused", "forbidden_channel"),
    ] {
        publish(&server, channel, "e", "x").await?;
        operator
            .explains(&format!("user=42&channel={channel}"), verdict, words)
            .await?;
    }
    trace
        .shows(json!([{ "kind": "gap" }, { "kind": "delivery" }, { "kind": "refusal" }]))
        .await?;
    let stream = json!({ "protocol": "sse", "transport": "stream", "library": "curl/8", "can_resume": true });
    let user = operator
        .sees(USER, json!({ "connections": [stream] }))
        .await?;
    assert!(!json!([user, trace.events]).to_string().contains(&token));
    Ok(())
}

#[tokio::test]
async fn an_absent_user_is_explained_with_the_cause_of_a_refused_token() -> Result<()> {
    for (claims, reason, verdict, cause) in [
        (
            json!({ "sub": "42", "exp": 1 }),
            "expired_token",
            "refused",
            "refused the connection (expired_token",
        ),
        (
            json!({ "sub": 42 }),
            "bad_token",
            "not_connected",
            "a user id that is not a string",
        ),
    ] {
        let server = Dev::start().await?;
        let token = sign(
            &Secret::new("token-secret"),
            &json!({ "alg": "HS256" }),
            &claims,
        );
        let mut client = Pusher::open(&server, "/connection/websocket").await?;
        client
            .send(&json!({ "id": 1, "connect": { "token": token } }))
            .await?;
        let operator = Operator::at(&server.admin);
        operator
            .sees(
                "inspect/errors",
                json!({ "groups": [{ "reason": reason }] }),
            )
            .await?;
        publish(&server, "news", "e", "{}").await?;
        operator
            .explains("user=42&channel=news", verdict, cause)
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_client_of_centrifuge_is_found_by_its_token() -> Result<()> {
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    let mut client = Pusher::open(&server, "/connection/websocket").await?;
    let token = token("token-secret", &json!({ "alg": "HS256" }));
    for (command, is_refused) in [
        (
            json!({ "id": 1, "connect": { "token": token, "name": "js", "version": "5" } }),
            false,
        ),
        (
            json!({ "id": 2, "subscribe": { "channel": "news" } }),
            false,
        ),
        (
            json!({ "id": 3, "subscribe": { "channel": "tagged", "tf": { "key": "a", "cmp": "eq", "val": "b" } } }),
            false,
        ),
        (
            json!({ "id": 4, "subscribe": { "channel": "private-b" } }),
            true,
        ),
    ] {
        client.send(&command).await?;
        let reply = client.frame().await?;
        assert_eq!(reply["error"].is_object(), is_refused, "{reply}");
    }
    operator
        .sees(
            USER,
            json!({ "connections": [{ "protocol": "centrifuge", "library": "js 5" }] }),
        )
        .await?;
    for (channel, verdict, words) in [
        ("news", "written", "socket"),
        ("tagged", "unknown", "connection"),
        ("private-b", "refused", "permission denied"),
    ] {
        publish(&server, channel, "e", "{}").await?;
        operator
            .explains(&format!("user=42&channel={channel}"), verdict, words)
            .await?;
    }
    let (key, order) = (
        format!("x-api-key: {SECRET}\r\n"),
        r#"{"user":"42","channel":"news"}"#,
    );
    cluster_tests::client::request(&server.clients, "POST", "/api/unsubscribe", &key, order)
        .await?;
    operator
        .sees(USER, json!({ "events": [{ "reason": "revoked" }] }))
        .await?;
    publish(&server, "news", "e", "{}").await?;
    operator
        .explains("user=42&channel=news", "cut_off", "unsubscribed")
        .await
}

#[tokio::test]
async fn a_client_that_leaves_instead_of_renewing_its_token_is_recorded_so() -> Result<()> {
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    for (user, is_due) in [("7", false), ("42", true)] {
        let life_s = if is_due { 3 } else { 600 };
        let claims = json!({ "sub": user, "exp": UnixTime::now().secs() + life_s });
        let header = json!({ "alg": "HS256" });
        let token = sign(&Secret::new("token-secret"), &header, &claims);
        let mut client = Pusher::open(&server, "/connection/websocket").await?;
        client
            .send(&json!({ "id": 1, "connect": { "token": token } }))
            .await?;
        let ttl = client.frame().await?["connect"]["ttl"].as_u64();
        if is_due {
            lasts(Duration::from_secs(ttl.context("no ttl")?)).await;
        }
        client.into_socket().close(None).await?;
        let message = is_due.then_some(TOKEN_NOT_RENEWED);
        let close = json!({ "events": [{ "kind": "close", "message": message }] });
        let path = format!("inspect/user?app=app-id&id={user}");
        operator.sees(&path, close).await?;
    }
    publish(&server, "news", "e", "{}").await?;
    operator
        .explains("user=42&channel=news", "not_connected", TOKEN_NOT_RENEWED)
        .await
}

#[tokio::test]
async fn a_trace_of_mastodon_has_no_content() -> Result<()> {
    let (instance, folder) = (Instance::start().await?, Folder::new()?);
    let server = instance
        .serve(&[("DUNLIN_ADMIN_TOKEN_FILE", &tokens(&folder)?)])
        .await?;
    let operator = Operator::at(&server.admin);
    let mut client = follow(&server, 101, "user").await?;
    operator
        .sees(
            "inspect/user?app=_mastodon&id=101",
            json!({ "connections": [{ "protocol": "mastodon" }] }),
        )
        .await?;
    let mut trace = operator.trace("app=_mastodon&user=101").await?;
    assert_eq!(
        passes(&instance.redis, "101", &[STATUS], &mut client).await?,
        "update"
    );
    client
        .send(&json!({ "type": "subscribe", "stream": "nonsense" }))
        .await?;
    trace
        .shows(json!([{ "kind": "delivery", "reason": "written" }, { "kind": "refusal" }]))
        .await?;
    operator
        .sees(
            "explain?app=_mastodon&user=101&channel=timeline:public",
            json!({ "verdict": "unknown" }),
        )
        .await?;
    let shown = json!(trace.events).to_string();
    assert!(
        !shown.contains("username") && !shown.contains("bench-"),
        "{shown}"
    );
    operator
        .sees(
            "explain?app=_mastodon&user=101&channel=timeline:101",
            json!({ "verdict": "written" }),
        )
        .await?;
    Ok(())
}
