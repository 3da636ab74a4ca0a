//! Nodes that form a cluster: real QUIC on loopback and real data directories, in one
//! process.
#![expect(clippy::disallowed_methods, reason = "shell: tests wait for events")]

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use node::{ClusterMetrics, Config, MapSnapshot, Membership, Metrics, membership, store};
use prometheus::Registry;
use proto::format::Format;
use proto::id::NodeRef;
use proto::namespace::Namespaces;
use proto::node_state::{Liveness, RaftRole};
use proto::shard::{ShardId, ShardMap};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use runtime::{BusHandle, MemoryBus};
use tokio::sync::watch;
use tokio::time::timeout;

/// Longest wait for anything that has to happen. Long, because the machine may be busy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A directory for one test, with a certificate authority.
struct Scratch {
    path: PathBuf,
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Scratch {
    fn new(name: &str) -> Self {
        let path =
            std::env::temp_dir().join(format!("dunlin-membership-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        let authority = authority();
        std::fs::write(path.join("ca.crt"), authority.pem()).unwrap();
        Self { path, authority }
    }

    fn certify(&self, name: &str, directory: &Path) {
        let names = vec!["node.dunlin".to_owned(), format!("{name}.node.dunlin")];
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names)
            .unwrap()
            .signed_by(&key, &self.authority)
            .unwrap();
        std::fs::write(directory.join(format!("{name}.crt")), certificate.pem()).unwrap();
        std::fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// Ports that are currently free.
fn ports(count: usize) -> Vec<u16> {
    let sockets: Vec<UdpSocket> = (0..count)
        .map(|_| UdpSocket::bind("127.0.0.1:0").unwrap())
        .collect();
    let port = |socket: &UdpSocket| socket.local_addr().unwrap().port();
    sockets.iter().map(port).collect()
}

struct Running {
    membership: Membership,
    stop: watch::Sender<bool>,
}

impl Running {
    async fn end(self) {
        self.stop.send_replace(true);
        timeout(WAIT_TIMEOUT, self.membership.ended())
            .await
            .unwrap();
    }

    async fn registered(&self) -> NodeRef {
        let registered = timeout(WAIT_TIMEOUT, self.membership.registered()).await;
        registered.expect("in time").expect("registered")
    }

    /// Serves shards, as `dunlin node` does, because only then does a node send beats. It
    /// has a bus of its own, because there are no gateways.
    async fn serve(&self) {
        let bus: BusHandle = Arc::new(MemoryBus::default());
        let metrics = Metrics::register(&Registry::new(), bus.name()).expect("fresh");
        let config = Config {
            feed: None,
            proxies: node::Proxies::default(),
            memory_budget: None,
            cluster: "test".parse().expect("valid"),
            node: self.registered().await,
            namespaces: Namespaces::default(),
            workers: 1,
        };
        let view = self.membership.view.clone();
        let shutdown = self.stop.subscribe();
        let kept = self.membership.take_saved().unwrap();
        let node = node::start(config, view, kept, bus, Arc::new(metrics), shutdown).await;
        let node = node.expect("it starts");
        tokio::spawn(async move { node.join().await.expect("it stops when it is told to") });
    }

    fn snapshot(&self) -> Arc<MapSnapshot> {
        Arc::clone(&self.membership.view.snapshot.borrow())
    }

    /// Waits for a snapshot.
    async fn wait_for(&self, what: impl Fn(&MapSnapshot) -> bool) -> Arc<MapSnapshot> {
        let mut snapshot = self.membership.view.snapshot.clone();
        let found = timeout(WAIT_TIMEOUT, snapshot.wait_for(|known| what(known))).await;
        let found = found.unwrap_or_else(|_| panic!("{:?}", self.snapshot().members));
        Arc::clone(&found.expect("the node runs"))
    }

    /// Waits for a map.
    async fn map(&self, what: impl Fn(&ShardMap) -> bool) -> Arc<ShardMap> {
        Arc::clone(self.wait_for(|known| what(known.map())).await.map())
    }

    /// Waits for a map in which every shard has an owner. Returns the shards by owner.
    async fn shards(&self) -> BTreeMap<String, usize> {
        let map = self.map(|map| map.is_sound()).await;
        let mut shards = BTreeMap::new();
        for number in 0..map.sharding.count {
            let (owner, _) = map.owner(ShardId(number)).unwrap();
            *shards.entry(owner.id.to_string()).or_default() += 1;
        }
        shards
    }
}

fn config(scratch: &Scratch, name: &str, port: u16, join: &[u16]) -> membership::Config {
    if !scratch.path.join(format!("{name}.crt")).exists() {
        scratch.certify(name, &scratch.path);
    }
    membership::Config {
        cluster: "test".parse().unwrap(),
        name: name.parse().unwrap(),
        data: scratch.path.join(format!("data-{name}-{port}")),
        quic: format!("127.0.0.1:{port}").parse().unwrap(),
        advertise: None,
        join: join
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect(),
        bootstrap_expect: None,
        zone: String::new(),
        machine: String::new(),
        witness: false,
        certs: scratch.path.clone(),
        namespaces: Namespaces::default(),
        disk_wait: Duration::ZERO,
        first_format: Format::LATEST,
        shards: proto::shard::SHARDS_DEFAULT,
        version: "test",
    }
}

fn open(config: membership::Config) -> Result<Running, membership::Error> {
    let metrics = Arc::new(ClusterMetrics::register(&Registry::new()).unwrap());
    let (stop, shutdown) = watch::channel(false);
    let membership = Membership::open(config, metrics, shutdown)?;
    Ok(Running { membership, stop })
}

/// Starts a node. An earlier one in the same place may not have released its resources yet,
/// because they share this process.
fn start(config: membership::Config, expect: Option<u16>) -> Running {
    let config = membership::Config {
        bootstrap_expect: expect,
        ..config
    };
    for _ in 0..500 {
        match open(config.clone()) {
            Ok(running) => return running,
            Err(
                membership::Error::Listen { .. } | membership::Error::Store(store::Error::InUse(_)),
            ) => std::thread::sleep(Duration::from_millis(10)),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the earlier node does not release its resources");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_found_a_cluster_and_share_its_shards() {
    let scratch = Scratch::new("three");
    let ports = ports(4);
    let mut nodes = Vec::new();
    for (at, name) in ["a", "b", "c"].iter().enumerate() {
        nodes.push(start(
            config(&scratch, name, ports[at], &ports[..3]),
            Some(3),
        ));
    }
    let mut uuids = Vec::new();
    for node in &nodes {
        node.registered().await;
        let shards: Vec<usize> = node.shards().await.into_values().collect();
        assert_eq!(shards, [342, 341, 341]);
        uuids.push(node.snapshot().map().cluster);
        assert_eq!(node.membership.readiness(), Ok(()));
    }
    assert!(uuids.iter().all(|uuid| *uuid == uuids[0]));
    let leaders = nodes.iter().filter(|node| node.snapshot().leads);
    assert_eq!(leaders.count(), 1);

    // A fourth node joins, and the shards stay where they are.
    let fourth = start(config(&scratch, "d", ports[3], &ports[..1]), Some(3));
    fourth.registered().await;
    assert_eq!(fourth.shards().await.len(), 3);
    let complete = |snapshot: &MapSnapshot| {
        let members = &snapshot.members;
        members.len() == 4
            && members
                .iter()
                .all(|member| member.gossip == Liveness::Alive)
            && members
                .iter()
                .filter(|member| member.role.raft == RaftRole::Voter)
                .count()
                == 2
            && members.iter().all(|member| member.version == "test")
    };
    fourth.wait_for(complete).await;
    for node in nodes.into_iter().chain([fourth]) {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_majority_says_that_it_is_not_ready() {
    let scratch = Scratch::new("alone");
    let ports = ports(3);
    let mut nodes = Vec::new();
    for (at, name) in ["a", "b", "c"].iter().enumerate() {
        nodes.push(start(config(&scratch, name, ports[at], &ports), Some(3)));
    }
    for node in &nodes {
        node.registered().await;
        node.shards().await;
    }
    let leads = |node: &Running| node.snapshot().leads;
    let leader = nodes.iter().position(leads).expect("one leads");
    let leader = nodes.swap_remove(leader);
    for node in nodes {
        node.end().await;
    }
    let alone = async {
        while leader.membership.readiness().is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_TIMEOUT, alone).await.expect("it notices");
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_gets_its_shards_back_with_a_new_incarnation() {
    let scratch = Scratch::new("restart");
    let ports = ports(3);
    let one = |name: &str, at: usize| start(config(&scratch, name, ports[at], &ports), Some(3));
    let mut nodes = BTreeMap::new();
    for (at, name) in ["a", "b", "c"].iter().enumerate() {
        nodes.insert(*name, one(name, at));
    }
    for node in nodes.values() {
        node.shards().await;
    }
    let before = nodes["b"].registered().await;
    let version = nodes["a"].snapshot().map().version;
    nodes.remove("b").unwrap().end().await;
    let b = one("b", 1);
    let after = b.registered().await;
    assert!(after.incarnation > before.incarnation);
    let is_later = |map: &ShardMap| map.version > version && map.nodes.contains(&after);
    let map = nodes["a"].map(is_later).await;
    assert!(!map.nodes.contains(&before));
    let owned = (0..map.sharding.count).filter(|n| map.owner(ShardId(*n)).unwrap().0 == &after);
    assert_eq!(owned.count(), 341);

    // All at once, as after a power failure.
    let uuid = map.cluster;
    for node in std::mem::take(&mut nodes).into_values().chain([b]) {
        node.end().await;
    }
    for (at, name) in ["a", "b", "c"].iter().enumerate() {
        nodes.insert(*name, one(name, at));
    }
    for node in nodes.values() {
        node.registered().await;
        assert_eq!(node.shards().await.len(), 3);
        assert_eq!(node.snapshot().map().cluster, uuid);
    }
    for node in nodes.into_values() {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn six_nodes_that_expect_three_found_one_cluster() {
    let scratch = Scratch::new("six");
    let ports = ports(6);
    let names = ["a", "b", "c", "d", "e", "f"];
    // Later names first, so that the first node to start is not the founder.
    let mut nodes = Vec::new();
    for at in (0..6).rev() {
        nodes.push(start(
            config(&scratch, names[at], ports[at], &ports),
            Some(3),
        ));
    }
    let mut uuids = Vec::new();
    for node in &nodes {
        // Only a node that sends beats gets a vote.
        node.serve().await;
    }
    for node in &nodes {
        uuids.push(node.map(ShardMap::is_sound).await.cluster);
    }
    assert!(uuids.iter().all(|uuid| *uuid == uuids[0]), "{uuids:?}");
    let five_vote = |snapshot: &MapSnapshot| {
        let members = &snapshot.members;
        let learners = members
            .iter()
            .filter(|member| member.role.raft == RaftRole::Learner);
        members.len() == 6 && learners.count() == 1
    };
    nodes[0].wait_for(five_vote).await;
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_node_is_refused_with_the_reason() {
    let scratch = Scratch::new("refused");
    let free = ports(2);
    let one = start(config(&scratch, "a", free[0], &[]), Some(1));
    one.registered().await;
    let refusal = async |config: membership::Config| {
        let node = start(config, None);
        let refused = timeout(WAIT_TIMEOUT, node.membership.registered()).await;
        let text = refused.expect("in time").expect_err("refused").to_string();
        node.end().await;
        text
    };
    let join = [free[0]];

    let mut other_name = config(&scratch, "b", free[1], &join);
    let corrected = other_name.clone();
    other_name.cluster = "other".parse().unwrap();
    let text = refusal(other_name).await;
    assert!(
        text.contains("--cluster other") && text.contains("--cluster test"),
        "{text}"
    );

    // No cluster knows its data directory, so it can be started again.
    let b = start(corrected, None);
    b.registered().await;
    b.end().await;

    let mut namesake = config(&scratch, "a", free[1], &join);
    namesake.data = scratch.path.join("data-namesake");
    let text = refusal(namesake).await;
    assert!(
        text.contains("named a") && text.contains("--name"),
        "{text}"
    );

    // A certificate for another name does not allow to act as this node.
    scratch.certify("b", &scratch.path);
    for end in ["crt", "key"] {
        std::fs::copy(
            scratch.path.join(format!("b.{end}")),
            scratch.path.join(format!("c.{end}")),
        )
        .unwrap();
    }
    match open(config(&scratch, "c", free[1], &join)) {
        Err(error) => assert!(
            error.to_string().contains("not valid for a node named c"),
            "{error}"
        ),
        Ok(_) => panic!("taken"),
    }

    // A data directory under another name.
    let renamed = membership::Config {
        data: config(&scratch, "a", free[0], &[]).data,
        ..config(&scratch, "b", free[1], &join)
    };
    one.end().await;
    let refused = async {
        loop {
            match open(renamed.clone()) {
                // The earlier node releases it.
                Err(membership::Error::Store(store::Error::InUse(_))) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => break error.to_string(),
                Ok(_) => panic!("taken"),
            }
        }
    };
    let text = timeout(WAIT_TIMEOUT, refused).await.expect("in time");
    assert!(text.contains("belongs to node a"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_two_clusters_with_one_name_do_not_mix() {
    let scratch = Scratch::new("uuid");
    let free = ports(2);
    let one = start(config(&scratch, "a", free[0], &[]), Some(1));
    let two = start(config(&scratch, "b", free[1], &[]), Some(1));
    one.registered().await;
    two.registered().await;
    two.end().await;
    // It now gets the other cluster's address by mistake, and stays in its own.
    let two = start(config(&scratch, "b", free[1], &free[..1]), Some(1));
    two.registered().await;
    one.shards().await;
    two.shards().await;
    let uuid = |node: &Running| node.snapshot().map().cluster;
    assert_ne!(uuid(&one), uuid(&two));
    assert_eq!(one.snapshot().members.len(), 1);
    one.end().await;
    two.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_takes_its_old_place_as_a_new_node() {
    let scratch = Scratch::new("disk");
    let ports = ports(3);
    let one = |name: &str, at: usize| start(config(&scratch, name, ports[at], &ports), Some(3));
    let a = one("a", 0);
    let b = one("b", 1);
    let c = one("c", 2);
    for node in [&a, &b, &c] {
        node.serve().await;
        node.shards().await;
    }
    let before = c.registered().await;
    c.end().await;
    std::fs::remove_dir_all(scratch.path.join(format!("data-c-{}", ports[2]))).unwrap();
    let c = one("c", 2);
    let after = c.registered().await;
    assert!(after.incarnation > before.incarnation);
    c.serve().await;
    // Its shards are with their standbys, or still with it if they had none.
    a.map(|map| map.is_sound() && !map.nodes.contains(&before))
        .await;
    let three_vote = |snapshot: &MapSnapshot| {
        let members = &snapshot.members;
        members.len() == 3 && members.iter().all(|member| member.role.votes())
    };
    a.wait_for(three_vote).await;
    for node in [a, b, c] {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_moved_find_each_other_again() {
    let scratch = Scratch::new("moved");
    let ports = ports(4);
    let one = |name: &str, at: usize, join: &[u16]| {
        let data = scratch.path.join(format!("data-{name}"));
        let config = config(&scratch, name, ports[at], join);
        start(membership::Config { data, ..config }, Some(2))
    };
    let (a, b) = (one("a", 0, &ports[..2]), one("b", 1, &ports[..2]));
    a.shards().await;
    b.shards().await;
    a.end().await;
    b.end().await;
    // One node knows the address of the other, which starts late and does not know where to
    // connect.
    let nobody = tokio::net::UdpSocket::bind(("127.0.0.1", ports[3]));
    let nobody = nobody.await.unwrap();
    let a = one("a", 2, &ports[3..]);
    let called = timeout(WAIT_TIMEOUT, nobody.recv(&mut [0; 2_048])).await;
    called.expect("in time").unwrap();
    drop(nobody);
    let b = one("b", 3, &[]);
    a.registered().await;
    b.registered().await;
    a.end().await;
    b.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_list_may_contain_the_node_itself() {
    let scratch = Scratch::new("itself");
    let ports = ports(2);
    let mut own = config(&scratch, "a", ports[0], &ports);
    // Its own address has another name, which may resolve to IPv6 first.
    own.join.push(format!("localhost:{}", ports[0]));
    let a = start(own, Some(2));
    let mut by_name = config(&scratch, "b", ports[1], &[]);
    by_name.join.push("no-such-host.invalid:1".into());
    by_name.join.push(format!("localhost:{}", ports[0]));
    let b = start(by_name, Some(2));
    a.registered().await;
    b.registered().await;
    a.end().await;
    b.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_data_directory_is_refused() {
    let scratch = Scratch::new("copy");
    let ports = ports(3);
    let a = start(config(&scratch, "a", ports[0], &[]), Some(1));
    a.registered().await;
    let in_b = config(&scratch, "b", ports[1], &ports[..1]);
    let copied = scratch.path.join("copied");
    let b = start(in_b.clone(), None);
    b.registered().await;
    b.end().await;
    std::fs::create_dir_all(&copied).unwrap();
    std::fs::copy(in_b.data.join("dunlin.redb"), copied.join("dunlin.redb")).unwrap();
    let b = start(in_b, None);
    let life = b.registered().await;
    // Together they could vote twice.
    let twin = membership::Config {
        data: copied,
        ..config(&scratch, "b", ports[2], &ports[..2])
    };
    let twin = start(twin, None);
    let refused = timeout(WAIT_TIMEOUT, twin.membership.registered()).await;
    let text = refused.expect("in time").expect_err("refused").to_string();
    assert!(text.contains("copies of one data directory"), "{text}");
    twin.end().await;
    assert_eq!(b.registered().await, life);
    b.end().await;
    a.end().await;
}
