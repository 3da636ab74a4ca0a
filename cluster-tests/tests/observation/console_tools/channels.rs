//! Lists of channels, members, histories and test events.

use anyhow::Result;
use cluster_tests::client::Pusher;
use cluster_tests::member::Member;
use cluster_tests::traffic::Publisher;
use proto::app::Secret;
use serde_json::{Value, json};

use super::{APP, Console, HOSTILE, Site, column, rows, word};

const LONG: &str =
    "[[namespaces]]\nmatch = 'long'\nhistory_publications = 5000\nhistory_bytes = '8M'\n";
const CHAT: &str = "[[apps]]\nid = 'chat'\nkey = 'chat-key'\nsecret = 's'\n[apps.centrifuge]\nanonymous = 'always'\ntokens = { secret = 't' }\n\
    [[apps.centrifuge.namespaces]]\nname = 'room'\npresence = true\nallow_user_limited_channels = true\nallow_subscribe_for_client = true\nallow_subscribe_for_anonymous = true\n";

#[tokio::test]
async fn a_node_lists_searches_and_publishes_to_channels() -> Result<()> {
    // Only one gateway can answer for the app `chat`.
    let mut site = Site::start(LONG, &[APP, &format!("{APP}{CHAT}")]).await?;
    lists_channels_and_members(&site).await?;
    searches_the_whole_history(&site).await?;
    publishes_a_test_event(&site).await?;
    serves_wide_names(&site).await?;
    hides_users_in_names(&site).await?;
    refuses_bad_requests(&site.at("n1", "operator")).await?;

    let viewer = site.at("n1", "viewer");
    site.cluster.kill_gateway("g1").await?;
    viewer.text("inspect history long --limit 1").await?;
    site.cluster.kill_gateway("g2").await?;
    viewer.fails("inspect history long", 69, "gateway").await
}

/// Follows pages of two rows.
async fn paged(console: &Console, route: &str, list: &str, name: &str) -> Result<Vec<Value>> {
    let (mut all, mut after) = (Vec::new(), String::new());
    for _ in 0..5 {
        let page = console
            .http("GET", &format!("{route}&limit=2&after={after}"), "")
            .await?
            .json();
        assert!((1..=2).contains(&rows(&page[list]).len()), "{page}");
        all.extend(column(&page[list], name));
        let Some(next) = page["next"].as_str() else {
            break;
        };
        after = next.into();
    }
    all.sort_by_key(Value::to_string);
    Ok(all)
}

async fn lists_channels_and_members(site: &Site) -> Result<()> {
    let (viewer, reader) = (site.at("n2", "viewer"), site.at("n1", "reader"));
    let mut client = Pusher::connect_to(site.clients("g1")).await?;
    let names = ["news-1", "news-2", "news-3", "news-4", "news-5"];
    for name in names.into_iter().chain(["sport"]) {
        client.subscribe(name).await?;
    }
    let (users, mut members) = (["1", "2", "3\u{202e}"], Vec::new());
    for (user, gateway) in users.into_iter().zip(["g1", "g2", "g2"]) {
        members.push(Member::join(site.clients(gateway), "presence-a", user).await?);
    }
    for console in [&viewer, &site.at("g2", "viewer")] {
        let listed = console.json("inspect channels --prefix news").await?;
        assert_eq!(column(&listed["channels"], "name"), names);
    }
    assert_eq!(
        paged(
            &viewer,
            "/admin/channels?app=app-id&prefix=news",
            "channels",
            "name"
        )
        .await?,
        names
    );
    viewer
        .prints(
            "inspect channels",
            &["presence-a      3            3", "sport"],
        )
        .await?;
    assert!(
        viewer
            .run("inspect channels --limit 2")
            .await?
            .stderr
            .contains("--limit")
    );

    assert_eq!(
        paged(
            &reader,
            "/admin/channel/members?app=app-id&name=presence-a",
            "members",
            "user"
        )
        .await?,
        users
    );
    reader
        .prints("inspect members presence-a", &["3\\u{202e}"])
        .await?;
    viewer
        .fails("inspect members presence-a", 69, "content:read")
        .await
}

async fn searches_the_whole_history(site: &Site) -> Result<()> {
    let (viewer, reader) = (site.at("n1", "viewer"), site.at("n2", "reader"));
    // More messages than a page has, and more bytes than a message of the bus.
    let mut all = vec![format!("Überweisung {HOSTILE}")];
    all.extend((2..=1_200).map(|number| format!("{number:-<1500}")));
    let mut backend = Publisher::connect(site.clients("g1")).await?;
    for batch in all.chunks(10) {
        backend.publish_batch("long", batch).await?;
    }
    all.reverse();
    let whole = reader.json("inspect history long --limit 5000").await?;
    assert!(column(&whole["messages"], "data") == all);
    let found = reader
        .json("inspect history long --search üBERweisung")
        .await?;
    assert_eq!(column(&found["messages"], "offset"), [1]);
    assert_eq!(
        (&found["searched"], &found["next"]),
        (&json!(1_200), &Value::Null)
    );
    reader
        .prints("inspect history long --search forged", &["Überweisung"])
        .await?;
    reader
        .prints(
            "inspect history long --event other",
            &["no match in 1,200 messages"],
        )
        .await?;

    let bare = viewer.json("inspect history long --limit 2").await?;
    assert_eq!(column(&bare["messages"], "offset"), [1_200, 1_199]);
    assert_eq!(
        column(&bare["messages"], "data"),
        [Value::Null, Value::Null]
    );
    viewer
        .fails("inspect history long --search 1", 69, "content:read")
        .await?;

    viewer
        .prints("inspect history unused", &["no messages"])
        .await?;
    assert_eq!(
        viewer.json("inspect channel unused").await?["state"],
        Value::Null
    );
    Ok(())
}

async fn publishes_a_test_event(site: &Site) -> Result<()> {
    let operator = site.at("n2", "operator");
    let mut client = Pusher::connect_to(site.clients("g2")).await?;
    client.subscribe("alerts").await?;
    let line = "test-event alerts --event ping --data hello";
    site.at("n1", "reader")
        .fails(line, 69, "cluster:admin")
        .await?;
    site.at("g1", "operator")
        .fails(line, 69, "not a node")
        .await?;
    let plan = operator.json(&format!("{line} --plan")).await?;
    let expect = word(&plan["expect"]);
    operator
        .fails(&format!("{line}-again --expect {expect}"), 69, "changed")
        .await?;
    assert_eq!(
        operator.json(&format!("{line} --expect {expect}")).await?["offset"],
        1
    );
    let frame = client.frame().await?;
    assert_eq!([&frame["event"], &frame["data"]], ["ping", "hello"]);
    site.at("n1", "viewer")
        .has_event("operator published a test event in app app-id")
        .await;
    Ok(())
}

async fn serves_wide_names(site: &Site) -> Result<()> {
    let (operator, name) = (site.at("n1", "operator"), "room:a/b&c+d%41");
    let mut client = Pusher::open_at(site.clients("g2"), "/connection/websocket").await?;
    client.send(&json!({ "id": 1, "connect": {} })).await?;
    let id = client.frame().await?["connect"]["client"].take();
    client
        .send(&json!({ "id": 2, "subscribe": { "channel": name } }))
        .await?;
    let reply = client.frame().await?;
    assert!(reply["subscribe"].is_object(), "{reply}");
    operator
        .text(&format!("test-event {name} --app chat --data [7]"))
        .await?;
    assert_eq!(client.frame().await?["push"]["pub"]["data"], json!([7]));
    for (question, part) in [
        ("channels --prefix", name),
        ("channel", "g2"),
        ("members", word(&id)),
        ("history", "[7]"),
    ] {
        operator
            .prints(&format!("inspect {question} {name} --app chat"), &[part])
            .await?;
    }
    operator
        .prints(&format!("test-event {name}"), &["published"])
        .await
}

async fn hides_users_in_names(site: &Site) -> Result<()> {
    let claims = json!({ "sub": "ann" });
    let token = gateway_core::token::sign(&Secret::new("t"), &json!({ "alg": "HS256" }), &claims);
    let mut client = Pusher::open_at(site.clients("g2"), "/connection/websocket").await?;
    for command in [
        json!({ "id": 1, "connect": { "token": token } }),
        json!({ "id": 2, "subscribe": { "channel": "room:d#ann,bob" } }),
        json!({ "id": 3, "subscribe": { "channel": "room:d" } }),
    ] {
        client.send(&command).await?;
        let reply = client.frame().await?;
        assert!(reply["error"].is_null(), "{reply}");
    }
    let (viewer, reader) = (site.at("n1", "viewer"), site.at("n1", "reader"));
    let list = "inspect channels --app chat --prefix room:d";
    reader.prints(list, &["room:d#ann,bob"]).await?;
    let shown = viewer.text(list).await?;
    assert!(
        shown.contains("room:d") && !shown.contains("#ann"),
        "{shown}"
    );
    for question in ["channel", "history", "subscribers"] {
        let line = format!("inspect {question} room:d#ann,bob --app chat");
        viewer.fails(&line, 69, "content:read").await?;
    }
    // The dashboard shows where a user is signed in.
    let own = "#server-to-user-ann --app chat";
    viewer
        .prints(&format!("inspect channel {own}"), &["shard"])
        .await?;
    viewer
        .fails(&format!("inspect history {own}"), 69, "content:read")
        .await
}

async fn refuses_bad_requests(operator: &Console) -> Result<()> {
    operator
        .fails("inspect channels --app typo", 69, "no app has the id typo")
        .await?;
    operator
        .fails(
            "inspect channels --prefix #server-to-user-",
            64,
            "not listed",
        )
        .await?;
    operator
        .fails("test-event a --event pusher:error", 64, "reserved")
        .await?;
    operator
        .fails(
            &format!("test-event a --data {}", "x".repeat(65_537)),
            64,
            "65536",
        )
        .await?;
    for route in [
        "s?",
        "s?app=a&limit=0",
        "s?app=a&prefx=a",
        "s?app=a&after=x",
        "s?app=app-id&after=9999:a",
        "/history?app=a&name=a&before=7",
    ] {
        let answer = operator
            .http("GET", &format!("/admin/channel{route}"), "")
            .await?;
        assert_eq!(answer.status, 400, "{route}: {answer:?}");
    }
    for wrong in [r#""plan":"yes""#, r#""pln":true"#, r#""data":{}"#] {
        let body = format!(r#"{{"app":"app-id","name":"a","event":"e",{wrong}}}"#);
        assert_eq!(
            operator
                .http("POST", "/admin/channel/publish", &body)
                .await?
                .status,
            400,
            "{body}"
        );
    }
    Ok(())
}
