//! A follower that receives a snapshot, driven by `openraft` as in a cluster.

use std::io::Cursor;
use std::sync::Arc;

use openraft::error::{InstallSnapshotError, RPCError, RaftError};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{
    CommittedLeaderId, Config, EntryPayload, Membership, Raft, RaftSnapshotBuilder, SnapshotMeta,
    StoredMembership, Vote,
};
use proto::id::{ClusterUuid, Incarnation, NodeRef};
use proto::shard::{ShardId, Sharding};

use super::*;
use crate::core::cluster::destinations::{Placement, PlacementKind};
use crate::core::cluster::{Assignment, AssignmentKind, Cluster, Command, Founding, Registration};
use crate::metrics::RaftMetrics;
use crate::raft::log::Log;
use crate::raft::state::State;
use crate::raft::store::tests::Scratch;
use crate::raft::{Entry, Peer, Types};

const ME: RaftId = 1;
const LEADER: RaftId = 2;

/// A follower sends nothing.
struct NoNetwork;

impl RaftNetworkFactory<Types> for NoNetwork {
    type Network = Self;

    async fn new_client(&mut self, _: RaftId, _: &Peer) -> Self {
        Self
    }
}

type Answer<T, E = RaftError<RaftId>> = Result<T, RPCError<RaftId, Peer, E>>;

impl RaftNetwork<Types> for NoNetwork {
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<RaftId>> {
        unreachable!("it does not lead")
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<RaftId>, RaftError<RaftId, InstallSnapshotError>> {
        unreachable!("it does not lead")
    }

    async fn vote(&mut self, _: VoteRequest<RaftId>, _: RPCOption) -> Answer<VoteResponse<RaftId>> {
        unreachable!("it does not vote")
    }
}

fn id(index: u64) -> LogId<RaftId> {
    LogId::new(CommittedLeaderId::new(1, LEADER), index)
}

fn founding(uuid: u128) -> Founding {
    Founding {
        uuid: ClusterUuid(uuid),
        sharding: Sharding { seed: 7, count: 8 },
        expect: 1,
    }
}

/// The agreed state after the entry with this index. The first entry founds a cluster.
fn applied(last: u64) -> AppliedState {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Found(founding(5)));
    let voters = Membership::new(vec![[LEADER].into()], None);
    AppliedState {
        last: Some(id(last)),
        membership: StoredMembership::new(Some(id(2)), voters),
        cluster,
    }
}

struct Follower {
    raft: Raft<Types>,
    shown: watch::Receiver<Arc<Cluster>>,
    store: Store,
}

impl Follower {
    /// Restarts with the data in the directory.
    async fn start(scratch: &Scratch) -> Self {
        let store = Store::open(&scratch.0).unwrap();
        let metrics = RaftMetrics::register(&prometheus::Registry::new()).unwrap();
        let (snapshots, applied) = Snapshots::open(store.clone()).unwrap();
        let log = Log {
            activity: crate::raft::activity::SharedActivity::new(1),
            store: store.clone(),
            me: ME,
            snapshot: snapshots.reach(),
            metrics: metrics.clone(),
        };
        let (shows, shown) = watch::channel(Arc::default());
        let state = State::new(snapshots, applied, shows, metrics);
        let config = Arc::new(Config::default().validate().unwrap());
        let raft = Raft::new(ME, config, NoNetwork, log, state).await.unwrap();
        Self { raft, shown, store }
    }

    /// Receives the entries up to the fifth, all of them decided.
    async fn hear(&self) {
        let membership = applied(2).membership.membership().clone();
        let entries = (0..=5).map(|index| Entry {
            log_id: id(index),
            payload: match index {
                1 => EntryPayload::Normal(Command::Found(founding(5))),
                2 => EntryPayload::Membership(membership.clone()),
                _ => EntryPayload::Blank,
            },
        });
        let entries = AppendEntriesRequest {
            vote: Vote::new_committed(1, LEADER),
            prev_log_id: None,
            entries: entries.collect(),
            leader_commit: Some(id(5)),
        };
        assert!(
            self.raft
                .append_entries(entries)
                .await
                .unwrap()
                .is_success()
        );
        self.has_applied(5).await;
    }

    async fn has_applied(&self, index: u64) {
        let metrics = self.raft.wait(None);
        let applied = metrics.applied_index(Some(index), "applied");
        applied.await.unwrap();
        assert_eq!(self.shown.borrow().founding(), Some(&founding(5)));
    }

    /// Receives a snapshot up to the tenth entry, with these bytes.
    async fn install(&self, bytes: Vec<u8>) -> bool {
        let meta = SnapshotMeta {
            last_log_id: Some(id(10)),
            last_membership: applied(10).membership,
            snapshot_id: "10".into(),
        };
        let snapshot = Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(bytes)),
        };
        let vote = Vote::new_committed(1, LEADER);
        self.raft
            .install_full_snapshot(vote, snapshot)
            .await
            .is_ok()
    }

    async fn end(self) {
        let _ = self.raft.shutdown().await;
    }
}

#[tokio::test]
async fn a_snapshot_is_installed_and_the_log_is_cut_after_it() {
    let scratch = Scratch::new("snapshot-installed");
    let follower = Follower::start(&scratch).await;
    follower.hear().await;
    let bytes = rmp_serde::to_vec(&applied(10)).unwrap();
    assert!(follower.install(bytes).await);
    follower.has_applied(10).await;
    let left: Vec<Entry> = follower.store.entries(.., usize::MAX).unwrap();
    assert_eq!(left, []);
    follower.end().await;
    let follower = Follower::start(&scratch).await;
    follower.has_applied(10).await;
    follower.end().await;
}

/// The task that writes the snapshot ends before it has written it, as if the process had
/// been killed at that moment.
#[tokio::test]
async fn a_node_that_ends_before_its_snapshot_is_on_disk_starts_with_its_data() {
    let scratch = Scratch::new("snapshot-lost");
    let follower = Follower::start(&scratch).await;
    follower.hear().await;
    assert!(!follower.install(b"cut off".to_vec()).await);
    follower.end().await;
    let follower = Follower::start(&scratch).await;
    follower.has_applied(5).await;
    let left: Vec<Entry> = follower.store.entries(.., usize::MAX).unwrap();
    assert_eq!(left.len(), 6);
    follower.end().await;
}

#[tokio::test]
async fn an_older_snapshot_does_not_replace_a_later_one() {
    let scratch = Scratch::new("snapshot-older");
    let store = Store::open(&scratch.0).unwrap();
    let metrics = RaftMetrics::register(&prometheus::Registry::new()).unwrap();
    let (snapshots, _) = Snapshots::open(store.clone()).unwrap();
    let shown = watch::Sender::new(Arc::default());
    let mut state = State::new(snapshots.clone(), applied(5), shown, metrics);
    let mut being_made = state.get_snapshot_builder().await;
    let bytes = rmp_serde::to_vec(&applied(10)).unwrap();
    let meta = SnapshotMeta::default();
    let later = Box::new(Cursor::new(bytes));
    state.install_snapshot(&meta, later).await.unwrap();
    being_made.build_snapshot().await.unwrap();
    assert_eq!(snapshots.stored().unwrap().unwrap().last, Some(id(10)));
    let (_, restarted) = Snapshots::open(store).unwrap();
    assert_eq!(restarted.last, Some(id(10)));
}

/// Stored snapshots without destinations have only the first value.
#[test]
fn destinations_follow_the_state_in_a_snapshot() {
    let scratch = Scratch::new("snapshot-destinations");
    let store = Store::open(&scratch.0).unwrap();
    let (snapshots, _) = Snapshots::open(store.clone()).unwrap();
    let mut whole = applied(10);
    let node = NodeRef {
        id: "a".parse().unwrap(),
        incarnation: Incarnation(2),
    };
    let shard = ShardId(0);
    whole.cluster.apply(2, Command::Register(registration("a")));
    let how = AssignmentKind::Fresh;
    let assignment = Assignment {
        shard,
        owner: node.clone(),
        under: None,
        version: None,
        how,
    };
    whole.cluster.apply(3, Command::Assign(vec![assignment]));
    let without = whole.cluster.clone();
    let kind = PlacementKind::Pin;
    let pin = Placement { shard, node, kind };
    whole.cluster.apply(4, Command::place([pin]));
    snapshots.save(&whole).unwrap();
    let (_, restarted) = Snapshots::open(store.clone()).unwrap();
    assert_eq!(restarted.cluster, whole.cluster);
    let older: AppliedState = store.get(SNAPSHOT).unwrap().unwrap();
    assert_eq!(older.cluster, without);
    let older = rmp_serde::to_vec(&older).unwrap();
    assert_eq!(AppliedState::decode(&older).unwrap().cluster, without);
}

fn registration(name: &str) -> Registration {
    Registration {
        raft_id: 1,
        name: name.parse().unwrap(),
        start: 1,
        address: "a:1".into(),
        zone: String::new(),
        witness: false,
        kept: Vec::new(),
    }
}
