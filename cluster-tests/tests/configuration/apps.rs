//! The apps of a gateway are replaced while it runs.

use std::sync::Arc;

use anyhow::Result;
use cluster_tests::client::{KEY, Pusher, get, post_event_to};
use cluster_tests::in_process::Pair;
use proto::app::{App, Apps, Secret};
use runtime::{BusHandle, MemoryBus};
use serde_json::{Value, json};

fn app(id: &str, key: &str) -> App {
    App::new(id.parse().expect("an id"), key, "app-secret")
}

/// The first frame of a new connection.
async fn greeting(pair: &Pair, key: &str) -> Result<Value> {
    let path = format!("/app/{key}");
    Pusher::open_at(&pair.address, &path).await?.frame().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apps_are_added_changed_and_removed_at_once() -> Result<()> {
    let bus: BusHandle = Arc::new(MemoryBus::default());
    let pair = Pair::start(&bus).await?;
    let replace = |apps: Vec<App>| pair.apps.send_replace(Arc::new(Apps::new(apps)));
    let event = json!({"name": "e", "channels": ["a"], "data": "{}"});

    assert_eq!(greeting(&pair, "new").await?["data"]["code"], 4001);
    replace(vec![app("app-id", KEY), app("new", "new")]);
    let established = "pusher:connection_established";
    assert_eq!(greeting(&pair, "new").await?["event"], established);

    assert_eq!(post_event_to(&pair.address, &event).await?.status, 200);
    let changed = App {
        secret: Secret::new("changed"),
        ..app("app-id", KEY)
    };
    replace(vec![changed, app("new", "new")]);
    assert_eq!(post_event_to(&pair.address, &event).await?.status, 401);

    let mut client = Pusher::open_at(&pair.address, "/app/new").await?;
    assert_eq!(client.frame().await?["event"], established);
    let mut other = Pusher::connect_to(&pair.address).await?;
    let disabled = App {
        enabled: false,
        ..app("new", "new")
    };
    replace(vec![app("app-id", KEY), disabled]);
    assert_eq!(greeting(&pair, "new").await?["data"]["code"], 4003);
    assert_eq!(client.frame().await?["data"]["code"], 4003);
    replace(vec![app("app-id", KEY)]);
    assert_eq!(greeting(&pair, "new").await?["data"]["code"], 4001);
    assert_eq!(get(&pair.address, "/up/new").await?.status, 404);
    other.subscribe("a").await?;
    replace(Vec::new());
    assert_eq!(other.frame().await?["data"]["code"], 4001);
    Ok(())
}
