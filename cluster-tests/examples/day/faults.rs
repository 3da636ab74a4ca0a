//! The steps in which something fails. Each checks that its fault has happened, and that status or
//! the dashboard names it. [`Day::end_faults`] starts the killed processes again.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::metric_at;
use cluster_tests::cluster::Cluster;
use cluster_tests::flood::Flood;
use cluster_tests::memory::check_peak;
use cluster_tests::referee;
use cluster_tests::verify::Load;
use futures_util::future::try_join_all;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::installation::{BUDGET_MIB, GATEWAYS, NODE_WITH_BAD_DISK, NODES, TLS_GATEWAYS};
use crate::operator::{shows, status_has, status_says};
use crate::{Day, judge, load, soon, within};

/// The alert for a process that is down fires within the timeout of [`soon`] after this time.
const ALERTS_AFTER: Duration = Duration::from_secs(270);
/// The most resident memory of a node with its budget.
const PEAK_MIB: usize = BUDGET_MIB * 3 / 2 + 100;
/// What one flood offers between two checks.
const ROUND_MIB: usize = 8;
/// A sync counts as slow from one second on, and as hanging from three.
const SYNC_DELAY: Duration = Duration::from_millis(1_200);
/// Longest time until a node has no shards. Among three nodes, a leader with a slow disk stays the
/// leader, so each of the about 80 decisions waits for that disk.
const GIVES_AWAY: Duration = Duration::from_secs(180);
const EVICTS: &str = "History is shorter than configured";
const INTERRUPTED: &str = "may have missed messages at the failure of";

impl Day {
    pub(crate) async fn kill_leader(&mut self, lasts: Duration) -> Result<()> {
        let cluster = &mut self.installation.cluster;
        let leader = self.killed_node.insert(cluster.leader().await?);
        cluster.kill_node(leader).await?;
        self.ledger
            .record(status_says(cluster, &[&format!("{leader} failed")]).await);
        self.stay_down(lasts).await
    }

    /// Checks that the remaining processes serve everything, and that a long absence has its alert.
    async fn stay_down(&mut self, lasts: Duration) -> Result<()> {
        self.ledger.record(referee::is_served_again().await);
        sleep(lasts).await;
        if lasts >= ALERTS_AFTER {
            self.prometheus.fires("DunlinProcessDown").await?;
            self.aftereffects.allow("DunlinProcessDown", 1);
        }
        Ok(())
    }

    /// The node and the gateways of one zone die at the same moment.
    pub(crate) async fn lose_zone(&mut self, lasts: Duration) -> Result<()> {
        // A fifth restart of one node within the hour would have an alert of its own.
        let zone = usize::from(self.killed_node.as_deref() == Some(NODES[0]));
        let (node, mut gateways) = (NODES[zone], vec![GATEWAYS[zone]]);
        gateways.extend(
            self.installation
                .has_tls_gateways
                .then_some(TLS_GATEWAYS[zone]),
        );
        let cluster = &mut self.installation.cluster;
        cluster.node(node).signal(Signal::KILL)?;
        for name in &gateways {
            cluster.gateway(name).signal(Signal::KILL)?;
        }
        cluster.kill_node(node).await?;
        for name in &gateways {
            cluster.kill_gateway(name).await?;
        }
        self.aftereffects.allow(INTERRUPTED, 61);
        let silent = format!("{} fell silent", gateways.join(" and "));
        self.ledger
            .record(status_says(cluster, &[&silent, INTERRUPTED]).await);
        self.ledger.record(loses_its_shards(cluster, node).await);
        self.ledger.record(status_says(cluster, &[node]).await);
        self.stay_down(lasts).await
    }

    /// Another app publishes more than the nodes can keep. Only that app may be refused.
    pub(crate) async fn flood(&mut self) -> Result<()> {
        let cluster = &self.installation.cluster;
        // Each flood waits for its answers, so one alone is too slow on busy cores.
        let gateways = GATEWAYS
            .repeat(2)
            .into_iter()
            .map(|name| cluster.gateway(name));
        let mut floods = Vec::from_iter(gateways.map(|gateway| Flood::new(&gateway.clients)));
        let has_ended = Cell::new(false);
        let watching = async {
            let texts = [
                "A node refuses requests for lack of memory",
                "the largest user is the app flood",
            ];
            let status = status_says(cluster, &texts).await;
            has_ended.set(true);
            let status = status?;
            ensure!(status.status.code() == Some(1), "{status:?}");
            Ok(())
        };
        let flooding = try_join_all(floods.iter_mut().map(|flood| pin_memory(flood, &has_ended)));
        let (named, flooded) = tokio::join!(watching, flooding);
        self.ledger.record(named);
        self.ledger.record(flooded);
        let refused: usize = floods.iter().map(|flood| flood.refused).sum();
        println!("  {refused} requests of the flood were refused");
        // Publications without readers can be evicted, so the nodes accept them again.
        let evicted = soon(async || {
            try_join_all(floods.iter_mut().map(|flood| flood.large(ROUND_MIB))).await?;
            status_has(cluster, &[EVICTS, "the app flood has the most history"]).await
        });
        self.ledger.record(evicted.await);
        self.aftereffects.allow(EVICTS, 11);
        ensure!(refused > 0, "the flood was never refused");
        for (name, node) in &cluster.nodes {
            print!("  {name}: ");
            self.ledger.record(check_peak(node, PEAK_MIB));
            // The series exists only after a refusal.
            let refusals = metric_at(&node.admin, "dunlin_memory_refusals_total", &["\"app-id\""]);
            let refusals = refusals.await.unwrap_or(0.0);
            ensure!(
                refusals == 0.0,
                "{name} has refused the usual app {refusals} times"
            );
        }
        Ok(())
    }

    /// The disk of one node becomes slow while durable channels are in use.
    pub(crate) async fn slow_disk(&mut self, lasts: Duration) -> Result<()> {
        let arguments = "--prefix=payments --sockets=1 --streams=0";
        let verify = self.installation.verify(load(10, 30), arguments).await?;
        let cluster = &self.installation.cluster;
        self.installation.disk.delay(SYNC_DELAY);
        let cause = format!("{NODE_WITH_BAD_DISK} gets shards again");
        self.ledger
            .record(status_says(cluster, &["its disk is slow or full", &cause]).await);
        self.ledger
            .record(loses_its_shards(cluster, NODE_WITH_BAD_DISK).await);
        sleep(lasts).await;
        self.installation.disk.heal();
        // The alert looks at the syncs of 15 minutes.
        self.aftereffects.allow("DunlinDiskSlow", 16);
        let returned = soon(async || {
            let shards = shards_of(cluster, NODE_WITH_BAD_DISK).await?;
            ensure!(shards > 0, "{NODE_WITH_BAD_DISK} gets no shards back");
            Ok(())
        });
        self.ledger.record(returned.await);
        judge("payments", verify).await
    }

    pub(crate) async fn restart_nats(&mut self) -> Result<()> {
        let cluster = &mut self.installation.cluster;
        cluster.nats.kill();
        let status = status_says(cluster, &["has lost NATS"]).await;
        cluster.nats.restart().await?;
        let status = status?;
        ensure!(status.status.code() == Some(1), "{status:?}");
        Ok(())
    }

    pub(crate) async fn hot_channel(&mut self, lasts: Duration) -> Result<()> {
        let load = Load {
            size: 1_024,
            ..load(500, 1)
        };
        let arguments = "--prefix=goal --reconnect-every=0s --sockets=1 --streams=1";
        let verify = self.installation.verify(load, arguments).await?;
        self.ledger
            .record(shows(&self.installation.cluster, "overview", "goal").await);
        sleep(lasts).await;
        judge("goal", verify).await
    }
}

/// Publishes to channels with a reader. Nodes cannot evict such publications for ten seconds.
async fn pin_memory(flood: &mut Flood, has_ended: &Cell<bool>) -> Result<()> {
    while !has_ended.get() {
        let requests = flood.accepted + flood.refused;
        match flood.followed(4 * ROUND_MIB).await {
            // A gateway with more than its share sends every second new client on.
            Err(error) if flood.accepted + flood.refused == requests => {
                println!("  a reader of the flood connects again after: {error:#}");
                sleep(Duration::from_millis(500)).await;
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    Ok(())
}

async fn shards_of(cluster: &Cluster, node: &str) -> Result<u64> {
    let leader = cluster.node(&cluster.leader().await?);
    let mut report = Cluster::inspect_one(&leader.admin, "nodes", node).await?;
    Ok(serde_json::from_value(report["shards"].take())?)
}

async fn loses_its_shards(cluster: &Cluster, node: &str) -> Result<()> {
    within(GIVES_AWAY, async || {
        let shards = shards_of(cluster, node).await?;
        ensure!(shards == 0, "{node} still owns {shards} shards");
        Ok(())
    })
    .await
}
