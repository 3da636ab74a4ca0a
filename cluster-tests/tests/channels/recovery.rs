//! Clients resume with a cursor at a server of one process. `faults.rs` tests the same
//! while parts of a cluster die.
use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, KEY, Pusher, get, metric, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::Dev;
use serde_json::{Value, json};

use super::rooms::of_backend;

/// The cursor of an event block.
fn id(block: &str) -> Result<String> {
    let line = block.lines().find_map(|line| line.strip_prefix("id: "));
    Ok(line.with_context(|| format!("no id in {block:?}"))?.into())
}

async fn resume(server: &Dev, query: &str, cursor: &str) -> Result<EventStream> {
    EventStream::open(server, query, &format!("last-event-id: {cursor}\r\n")).await
}

/// Data and cursor of the next event block that has data.
async fn data(stream: &mut EventStream) -> Result<(String, String)> {
    loop {
        let block = stream.block().await?;
        if let Some(data) = block.lines().find_map(|line| line.strip_prefix("data: ")) {
            return Ok((data.to_owned(), id(&block)?));
        }
    }
}

async fn publish_all(server: &Dev, channel: &str, texts: &[&str]) -> Result<()> {
    for text in texts {
        publish(server, channel, "message", text).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_stream_resumes_where_it_was_cut() -> Result<()> {
    let server = Dev::start().await?;
    let mut first = EventStream::open(&server, "channel=a", "").await?;
    publish_all(&server, "a", &["1", "2"]).await?;
    let (text, cursor) = data(&mut first).await?;
    assert_eq!(text, "1");
    drop(first);
    publish_all(&server, "a", &["3"]).await?;
    let mut again = resume(&server, "channel=a", &cursor).await?;
    let mut got = Vec::new();
    for _ in 0..2 {
        got.push(data(&mut again).await?.0);
    }
    publish_all(&server, "a", &["4"]).await?;
    let (text, cursor) = data(&mut again).await?;
    got.push(text);
    assert_eq!(got, ["2", "3", "4"]);
    // With the cursor in the query, and nothing missed.
    let query = format!("channel=a&last_event_id={cursor}");
    let mut third = EventStream::open(&server, &query, "").await?;
    assert_eq!(id(&third.block().await?)?, cursor);
    publish_all(&server, "a", &["5"]).await?;
    assert_eq!(data(&mut third).await?.0, "5");
    let recoveries = async |result: &str| {
        let label = format!("result=\"{result}\"");
        metric(&server, "dunlin_recoveries_total", &[&label]).await
    };
    assert_eq!(recoveries("recovered").await?, 1.0);
    assert_eq!(recoveries("not_needed").await?, 1.0);
    assert_eq!(recoveries("gap").await?, 0.0);
    Ok(())
}

#[tokio::test]
async fn a_stream_of_several_channels_has_all_their_positions_in_its_cursor() -> Result<()> {
    let server = Dev::start().await?;
    let query = "channel=b&channel=a&channel=c&envelope=true";
    let mut first = EventStream::open(&server, query, "").await?;
    publish_all(&server, "a", &["a1"]).await?;
    publish_all(&server, "b", &["b1"]).await?;
    data(&mut first).await?;
    let (text, cursor) = data(&mut first).await?;
    assert_eq!(serde_json::from_str::<Value>(&text)?["data"], "b1");
    assert_eq!(cursor.split(',').count(), 3);
    drop(first);
    publish_all(&server, "a", &["a2"]).await?;
    publish_all(&server, "c", &["c1", "c2"]).await?;
    let mut again = resume(&server, query, &cursor).await?;
    let mut got = Vec::new();
    for _ in 0..3 {
        let message: Value = serde_json::from_str(&data(&mut again).await?.0)?;
        got.push(message["data"].as_str().context("text")?.to_owned());
    }
    got.sort();
    assert_eq!(got, ["a2", "c1", "c2"]);
    publish_all(&server, "b", &["b2"]).await?;
    let message: Value = serde_json::from_str(&data(&mut again).await?.0)?;
    assert_eq!(message["data"], "b2");
    Ok(())
}

/// The history of a channel has 256 publications, and its gateway keeps more.
#[tokio::test]
async fn a_stream_that_was_cut_briefly_gets_more_than_the_history() -> Result<()> {
    let server = Dev::start().await?;
    let mut first = EventStream::open(&server, "channel=a", "").await?;
    let cursor = id(&first.block().await?)?;
    drop(first);
    let texts: Vec<String> = (1..=300).map(|n| n.to_string()).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    publish_all(&server, "a", &texts).await?;
    let mut again = resume(&server, "channel=a", &cursor).await?;
    for text in texts {
        assert_eq!(data(&mut again).await?.0, text);
    }
    Ok(())
}

/// The gap comes before any event that moves the client's cursor past it.
#[tokio::test]
async fn missing_publications_are_announced_and_the_stream_continues() -> Result<()> {
    let server = Dev::start().await?;
    let mut first = EventStream::open(&server, "channel=a", "").await?;
    let cursor = id(&first.block().await?)?;
    drop(first);
    // Until then, the gateway keeps more than the history.
    eventually("the gateway leaves the channel", async || {
        let channel = Cluster::inspect_channel(&server.admin, "a").await.ok()?;
        let followers = channel["state"]["followers"].as_array()?;
        followers.is_empty().then_some(())
    })
    .await;
    let texts: Vec<String> = (1..=300).map(|n| n.to_string()).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    publish_all(&server, "a", &texts).await?;
    let mut again = resume(&server, "channel=a", &cursor).await?;
    let block = again.block().await?;
    assert!(block.starts_with("event: gap\n"), "{block}");
    let gap = block.lines().find_map(|line| line.strip_prefix("data: "));
    let gap: Value = serde_json::from_str(gap.context("data")?)?;
    assert_eq!(gap["reason"], "expired");
    assert_eq!(gap["earliest"], 45);
    assert_eq!(gap["latest"], id(&block)?);
    publish_all(&server, "a", &["after"]).await?;
    assert_eq!(data(&mut again).await?.0, "after");
    // An epoch that never existed.
    let stranger = "00000000000000aa-3";
    let mut other = resume(&server, "channel=a", stranger).await?;
    let block = other.block().await?;
    assert!(block.contains("\"reason\":\"epoch\""), "{block}");
    let label = "reason=\"epoch\"";
    assert_eq!(
        metric(&server, "dunlin_gaps_announced_total", &[label]).await?,
        1.0
    );
    Ok(())
}

#[tokio::test]
async fn invalid_cursors_are_refused() -> Result<()> {
    let server = Dev::start().await?;
    for (query, id) in [
        ("channel=a", "7"),
        ("channel=a", "0000000000000001-1,0000000000000001-1"),
        ("channel=a&channel=b", "0000000000000001-1"),
        ("channel=a", "0000000000000001--1"),
    ] {
        let target = format!("/app/{KEY}/sse?{query}&last_event_id={id}");
        let answer = get(&server.clients, &target).await?;
        assert_eq!(
            (answer.status, answer.code().as_str()),
            (400, "bad_request"),
            "{id}"
        );
        assert!(answer.body.contains("last event id"), "{}", answer.body);
    }
    Ok(())
}

/// Subscribes with `recover`. Returns the data of the acknowledgement.
async fn subscribe(client: &mut Pusher, channel: &str, recover: &Value) -> Result<Value> {
    let data = json!({ "channel": channel, "recover": recover });
    client
        .send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    let frame = client.frame().await?;
    assert_eq!(
        frame["event"], "pusher_internal:subscription_succeeded",
        "{frame}"
    );
    Ok(serde_json::from_str(
        frame["data"].as_str().context("text")?,
    )?)
}

#[tokio::test]
async fn a_pusher_client_that_opts_in_knows_positions_and_resumes() -> Result<()> {
    let server = Dev::start().await?;
    publish_all(&server, "a", &["1"]).await?;
    let mut client = Pusher::connect(&server).await?;
    let acknowledged = subscribe(&mut client, "a", &json!(true)).await?;
    assert_eq!(acknowledged["position"]["offset"], 1);
    assert_eq!(acknowledged.get("recovered"), None);
    let mut plain = Pusher::connect(&server).await?;
    plain.subscribe("a").await?;
    publish_all(&server, "a", &["2"]).await?;
    let frame = client.frame().await?;
    let position = frame["position"].clone();
    assert_eq!(position["offset"], 2);
    assert_eq!(position["epoch"], acknowledged["position"]["epoch"]);
    assert_eq!(plain.frame().await?.get("position"), None, "not for others");
    drop(client);
    publish_all(&server, "a", &["3", "4"]).await?;
    let mut client = Pusher::connect(&server).await?;
    let acknowledged = subscribe(&mut client, "a", &position).await?;
    assert_eq!(acknowledged["recovered"], true);
    assert_eq!(
        acknowledged["position"], position,
        "everything after this position arrives"
    );
    for (text, offset) in [("3", 3), ("4", 4)] {
        let frame = client.frame().await?;
        assert_eq!(
            (&frame["data"], &frame["position"]["offset"]),
            (&json!(text), &json!(offset))
        );
    }
    publish_all(&server, "a", &["5"]).await?;
    assert_eq!(client.frame().await?["data"], "5");
    // The server has never sent this position, so it is not accepted.
    let mut client = Pusher::connect(&server).await?;
    let ahead = json!({ "epoch": position["epoch"], "offset": 99 });
    let acknowledged = subscribe(&mut client, "a", &ahead).await?;
    assert_eq!(acknowledged["recovered"], false);
    assert_eq!(acknowledged["position"]["offset"], 5);
    let gap = client.frame().await?;
    assert_eq!(gap["event"], "dunlin:gap");
    assert!(gap["data"].as_str().context("text")?.contains("\"ahead\""));
    let wrong = json!({ "channel": "a", "recover": { "epoch": 7, "offset": 1 } });
    client
        .send(&json!({ "event": "pusher:subscribe", "data": wrong }))
        .await?;
    assert_eq!(client.frame().await?["event"], "pusher:error");
    Ok(())
}

/// Many clients resume one channel at once, from many positions. The owner gets at most
/// one request.
#[tokio::test]
async fn many_returning_clients_cost_the_owner_one_request() -> Result<()> {
    // With the server API of Centrifuge, a gateway also reports its numbers of subscribers.
    let app = "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'";
    let server = Dev::start_configured(app, &[]).await?;
    let mut first = EventStream::open(&server, "channel=a", "").await?;
    let texts: Vec<String> = (1..=40).map(|n| n.to_string()).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    publish_all(&server, "a", &texts).await?;
    let mut cursors = Vec::new();
    for _ in 0..texts.len() {
        cursors.push(data(&mut first).await?.1);
    }
    drop(first);
    // The gateway tells the owner with a request, which must not count below.
    let is_empty = async || (of_backend(&server, "a").await?["occupied"] == false).then_some(());
    eventually("the owner knows that the channel is empty", is_empty).await;
    let recovered = async || metric(&server, "dunlin_recoveries_total", &["recovered"]).await;
    let published = async |kind| {
        let label = format!("kind=\"{kind}\"");
        metric(&server, "dunlin_bus_messages_published_total", &[&label]).await
    };
    let requests = async || published("request").await;
    // Nor must the request with which a new gateway greets the node, on a tick after the node's first beat.
    let beats = published("beat").await?;
    let has_ticked = async || (published("beat").await.ok()? >= beats + 4.0).then_some(());
    eventually("the gateway has greeted the node", has_ticked).await;
    let (before, sent_before) = (recovered().await?, requests().await?);
    let mut streams = Vec::new();
    for cursor in cursors.iter().cycle().take(200) {
        streams.push(resume(&server, "channel=a", cursor).await?);
    }
    let sent = requests().await? - sent_before;
    assert!(sent <= 1.0, "{sent} requests for 200 clients");
    publish_all(&server, "a", &["end"]).await?;
    for (stream, from) in streams.iter_mut().zip((1..=40_usize).cycle()) {
        for text in &texts[from..] {
            assert_eq!(data(stream).await?.0, *text);
        }
        assert_eq!(data(stream).await?.0, "end");
    }
    let recovered = recovered().await? - before;
    assert_eq!(recovered, 195.0, "five had missed nothing");
    Ok(())
}
