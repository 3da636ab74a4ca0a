//! The admin address of every process serves the dashboard. Tests with a browser operate it.

use anyhow::{Context, Result};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;

#[tokio::test]
async fn every_process_serves_the_dashboard_with_the_whole_cluster() -> Result<()> {
    let cluster = Cluster::start().await?;
    for (name, admin) in cluster.admins() {
        let page = get(admin, "/").await?;
        assert!(page.body.contains("<title>Dunlin"), "{name}: {page:?}");
        let (_, rest) = page.body.split_once(" src=\"").context("a script")?;
        let (path, _) = rest.split_once('"').context("the end of its path")?;
        let script = get(admin, &format!("/{path}")).await?;
        assert_eq!(script.status, 200, "{name}: {path}");
        assert!(script.head.contains("javascript"), "{}", script.head);

        eventually(&format!("{name} shows all processes"), async || {
            let overview = get(admin, "/admin/overview").await.ok()?.json();
            let count = |kind: &str| Some(overview[kind].as_object()?.len());
            ((count("nodes")?, count("gateways")?) == (3, 2)).then_some(())
        })
        .await;
    }
    Ok(())
}
