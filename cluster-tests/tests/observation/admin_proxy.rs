//! `dunlin admin-proxy`, which the Helm chart puts behind the Service of the dashboard.

use anyhow::{Context, Result};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::free_address;
use cluster_tests::process::Tool;
use cluster_tests::{WAIT_TIMEOUT, eventually};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The node that answers through the proxy.
async fn answering(proxy: &str) -> Result<String> {
    let status = get(proxy, "/admin/status").await?;
    anyhow::ensure!(status.status == 200, "{status:?}");
    Ok(status.json()["name"].as_str().context("a name")?.to_owned())
}

#[tokio::test]
async fn the_proxy_leads_to_a_node_that_answers_until_none_is_left() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let proxy = free_address()?;
    let admins = cluster.nodes.values().map(|node| node.admin.as_str());
    let _proxy = Tool::start(
        ["admin-proxy", "--listen", &proxy]
            .into_iter()
            .chain(admins),
    )?;
    let frozen = eventually("the proxy listens", async || answering(&proxy).await.ok()).await;

    // A frozen node still accepts connections. The stream of a page must end, so that it connects again.
    let mut stream = TcpStream::connect(&proxy).await?;
    stream
        .write_all(b"GET /admin/watch HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .await?;
    timeout(WAIT_TIMEOUT, stream.read_u8()).await??;
    cluster.node(&frozen).signal(Signal::STOP)?;
    timeout(2 * WAIT_TIMEOUT, stream.read_to_end(&mut Vec::new())).await??;
    for _ in 0..20 {
        assert_ne!(answering(&proxy).await?, frozen);
    }

    // The last node has no majority, so it is not ready.
    cluster.kill_node(&frozen).await?;
    let killed = answering(&proxy).await?;
    cluster.kill_node(&killed).await?;
    let last = answering(&proxy).await?;
    eventually("the last node is not ready", async || {
        (get(&proxy, "/readyz").await.ok()?.status == 503).then_some(())
    })
    .await;
    assert_eq!(get(&proxy, "/").await?.status, 200);

    cluster.kill_node(&last).await?;
    let mut stream = TcpStream::connect(&proxy).await?;
    stream
        .write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .await?;
    let mut answer = String::new();
    timeout(WAIT_TIMEOUT, stream.read_to_string(&mut answer)).await??;
    assert!(
        answer.starts_with("HTTP/1.1 503") && answer.contains("No node"),
        "{answer}"
    );
    Ok(())
}
