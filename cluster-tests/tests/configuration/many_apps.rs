//! The first start with thousands of apps that have webhooks.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::process::Dev;
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::Single;

const STORED: &str = "a gateway has changed the webhooks";

/// 2,000 apps. The usual one is the last, in the file and by id.
fn config(url: &str) -> String {
    let app = |id: &str, key: &str| {
        format!(
            "[[apps]]\nid = '{id}'\nkey = '{key}'\nsecret = 'app-secret'\nwebhooks = [{{ url = '{url}', events = ['member_added'] }}]\n"
        )
    };
    let others = (1..2_000).map(|n| app(&n.to_string(), &format!("key-{n}")));
    others.chain([app("app-id", "app-key")]).collect()
}

/// A member leaves at once, so webhooks that came into force later would report nothing.
async fn reports_the_first_client(gateway: &Dev, receiver: &Receiver) -> Result<()> {
    drop(Member::join(&gateway.clients, "presence-a", "a").await?);
    receiver.expect(&["presence-a".into()], &["added a"]).await;
    assert!(!gateway.log().contains("has not stored yet"));
    Ok(())
}

#[tokio::test]
async fn a_server_stores_the_webhooks_of_many_apps_before_its_first_client() -> Result<()> {
    let (place, receiver) = (Single::new()?, Receiver::start(Behaviour::Accepts).await?);
    let server = place.start(&config(&receiver.url)).await?;
    reports_the_first_client(&server, &receiver).await?;
    assert!((1..20).contains(&server.log().matches(STORED).count()));
    Ok(())
}

#[tokio::test]
async fn a_cluster_stores_the_webhooks_of_many_apps_before_its_first_client() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Accepts).await?;
    let nodes = ["n1", "n2"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.ready().await;
    let apps = config(&receiver.url);
    cluster.add_gateways_of(&apps, &["g1"]).await?;
    reports_the_first_client(cluster.gateway("g1"), &receiver).await?;
    let stored = nodes.map(|node| cluster.node(node).log().matches(STORED).count());
    assert!(
        (1..20).contains(&stored.iter().sum::<usize>()),
        "{stored:?}"
    );
    Ok(())
}
