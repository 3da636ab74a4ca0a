//! What tools need to maintain a cluster without people: when the next node may be
//! restarted, certificates that are renewed, and nodes that do not come back.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{get, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::free_address;
use cluster_tests::process::{Tool, run};
use cluster_tests::{SETTLES, eventually, pace};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio::time::Instant;

const FOUNDERS: [&str; 3] = ["n1", "n2", "n3"];

/// Starts the founders that do not run yet.
async fn start(cluster: &mut Cluster, names: &[&str]) -> Result<()> {
    for name in names {
        if !cluster.nodes.contains_key(*name) {
            cluster.add_node(name, &[]).await?;
        }
    }
    are_protected(cluster).await;
    Ok(())
}

/// Waits until all running nodes report that every shard has its standby. Panics with their
/// answers if that takes too long.
async fn are_protected(cluster: &Cluster) {
    let deadline = Instant::now() + SETTLES;
    for (name, node) in &cluster.nodes {
        loop {
            let answer = get(&node.admin, "/readyz?protected").await;
            if answer.as_ref().is_ok_and(|answer| answer.status == 200) {
                break;
            }
            let log = node.log();
            assert!(Instant::now() < deadline, "{name}: {answer:?}\n{log}");
            pace(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test]
async fn nodes_are_not_ready_with_protection_while_a_standby_is_missing() -> Result<()> {
    let mut cluster = Cluster::empty(&FOUNDERS).await?;
    cluster.add_node("n1", &[]).await?;
    let first = get(&cluster.node("n1").admin, "/readyz?protected").await?;
    assert_eq!(first.status, 503, "the founders have not met: {first:?}");
    start(&mut cluster, &FOUNDERS).await?;

    cluster.kill_node("n3").await?;
    let admin = cluster.node("n1").admin.clone();
    eventually("shards of the lost node wait for a standby", async || {
        let answer = get(&admin, "/readyz?protected").await.ok()?;
        let waits = answer.status == 503 && answer.body.contains("wait for a standby");
        waits.then_some(())
    })
    .await;
    // The two others do not wait for the lost node.
    are_protected(&cluster).await;
    cluster.add_node("n3", &[]).await?;
    are_protected(&cluster).await;
    Ok(())
}

#[tokio::test]
async fn a_voter_is_removed_after_it_has_stopped_and_can_come_back() -> Result<()> {
    let names = ["n1", "n2", "n3", "n4", "n5"];
    let mut cluster = Cluster::empty(&names).await?;
    start(&mut cluster, &names).await?;
    let at = cluster.node("n1").admin.clone();
    let remove = async |admin: &str| run(["nodes", "remove", "n2", "n9", "--admin", admin]).await;
    let refused = remove(&at).await?;
    assert_eq!(refused.status.code(), Some(65), "{refused:?}");
    assert!(refused.stdout.contains("n9 is not a member"), "{refused:?}");
    assert!(refused.stderr.contains("node n2 owns"), "{refused:?}");
    let unreachable = remove(&free_address()?).await?;
    assert_eq!(unreachable.status.code(), Some(69), "{unreachable:?}");

    let names = ["nodes", "remove", "n5", "n9"];
    let rest = ["--wait-s", "60", "--json", "--admin", &at];
    let mut removing = Tool::start(names.iter().chain(&rest))?;
    removing.note("node n5 still runs").await?;
    let mut leaving = cluster.nodes.remove("n5").context("it runs")?;
    assert!(leaving.terminate().await?.success(), "{}", leaving.log());
    let missing: Value = serde_json::from_str(&removing.line().await?)?;
    assert_eq!(missing, json!({ "incarnation": null, "node": "n9" }));
    let removed: Value = serde_json::from_str(&removing.line().await?)?;
    assert_eq!(removed["node"], "n5");
    assert!(removed["incarnation"].is_u64(), "{removed}");
    let ended = removing.end().await?;
    assert!(ended.status.success(), "{ended:?}");

    let voters = async |count: f64| {
        eventually(&format!("{count} nodes vote"), async || {
            let voters = metric_at(&at, "dunlin_raft_voters", &[]).await.ok()?;
            (voters == count).then_some(())
        })
        .await;
    };
    voters(3.0).await;
    cluster.add_node("n5", &[]).await?;
    are_protected(&cluster).await;
    voters(5.0).await;
    Ok(())
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Result<Authority> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// A directory as Kubernetes mounts a Secret: each file is a link to `..data/FILE`, and
/// `..data` is a link to the directory of the current version, which is replaced.
struct Secret {
    directory: PathBuf,
    version: u32,
}

impl Secret {
    fn new(directory: PathBuf) -> Result<Self> {
        fs::remove_file(directory.join("ca.crt"))?;
        for file in ["ca.crt", "tls.crt", "tls.key"] {
            symlink(format!("..data/{file}"), directory.join(file))?;
        }
        Ok(Self {
            directory,
            version: 0,
        })
    }

    fn replace(&mut self, trusted: &str, certificate: &str, key: &str) -> Result<()> {
        self.version += 1;
        let version = format!("..{}", self.version);
        let folder = self.directory.join(&version);
        fs::create_dir(&folder)?;
        for (file, text) in [
            ("ca.crt", trusted),
            ("tls.crt", certificate),
            ("tls.key", key),
        ] {
            fs::write(folder.join(file), text)?;
        }
        let next = self.directory.join("..data_tmp");
        symlink(version, &next)?;
        Ok(fs::rename(next, self.directory.join("..data"))?)
    }

    /// Replaces the certificate of all nodes by one of this authority.
    fn renew(&mut self, trusted: &[&Authority], by: &Authority) -> Result<()> {
        let trusted: String = trusted.iter().map(|authority| authority.pem()).collect();
        let names = ["node.dunlin".to_owned(), "*.node.dunlin".to_owned()];
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new(names)?.signed_by(&key, by)?;
        self.replace(&trusted, &certificate.pem(), &key.serialize_pem())
    }
}

/// Waits until each node has counted this many reloads with this result.
async fn reloaded(cluster: &Cluster, result: &str, times: f64) {
    for (name, node) in &cluster.nodes {
        eventually(&format!("{name} has read the files"), async || {
            let reloads = "dunlin_certificate_reloads_total";
            let count = metric_at(&node.admin, reloads, &[result]).await.ok()?;
            (count >= times).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn certificates_of_nodes_and_their_authority_are_replaced_without_a_restart() -> Result<()> {
    let mut cluster = Cluster::empty(&FOUNDERS).await?;
    let mut secret = Secret::new(cluster.certs())?;
    let (old, new) = (authority()?, authority()?);
    secret.renew(&[&old], &old)?;
    start(&mut cluster, &FOUNDERS).await?;
    secret.replace(&old.pem(), "nonsense", "nonsense")?;
    reloaded(&cluster, "failed", 1.0).await;
    let n1 = cluster.node("n1");
    assert!(
        n1.log().contains("keeping the current ones"),
        "{}",
        n1.log()
    );
    let expiry = "dunlin_certificate_expiry_timestamp_seconds";
    assert!(metric_at(&n1.admin, expiry, &["use=\"node\""]).await? > 0.0);

    secret.renew(&[&old, &new], &new)?;
    reloaded(&cluster, "ok", 1.0).await;
    secret.renew(&[&new], &new)?;
    reloaded(&cluster, "ok", 2.0).await;
    // A process that knows only the new authority connects to the others, and they to it.
    let mut node = cluster.nodes.remove("n3").context("it runs")?;
    assert!(node.terminate().await?.success(), "{}", node.log());
    cluster.add_node("n3", &[]).await?;
    are_protected(&cluster).await;
    Ok(())
}
