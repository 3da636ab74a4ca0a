//! The log of `openraft` in the [`Store`].

use std::fmt::Debug;
use std::ops::RangeBounds;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, LogId, OptionalSend, RaftLogReader, StorageError, StorageIOError, Vote};
use proto::time::Timestamp;

use super::activity::SharedActivity;
use super::snapshots::SnapshotWatch;
use super::store::{self, Store};
use super::{Entry, Types};
use crate::core::cluster::RaftId;
use crate::metrics::RaftMetrics;

/// Most bytes of entries that are read at a time to be sent to another node, so that a message
/// arrives in time on a slow link or a busy machine.
const APPEND_BYTES: usize = 64 * 1_024;

pub(super) const VOTE: &str = "raft-vote";
const COMMITTED: &str = "raft-committed";
pub(super) const PURGED: &str = "raft-purged";

/// Clones share the same log.
#[derive(Debug, Clone)]
pub(super) struct Log {
    pub(super) store: Store,
    /// The Raft id of this node.
    pub(super) me: RaftId,
    pub(super) snapshot: SnapshotWatch,
    pub(super) metrics: RaftMetrics,
    pub(super) activity: SharedActivity,
}

type Result<T> = std::result::Result<T, StorageError<RaftId>>;

fn read_failed(error: store::Error) -> StorageError<RaftId> {
    StorageIOError::read_logs(AnyError::new(&error)).into()
}

fn write_failed(error: store::Error) -> StorageError<RaftId> {
    StorageIOError::write_logs(AnyError::new(&error)).into()
}

fn index_of(entry: Option<LogId<RaftId>>) -> i64 {
    entry.map_or(0, |entry| entry.index as i64)
}

impl Log {
    /// Writes in a separate thread, because a write waits for the disk.
    async fn write(
        &self,
        write: impl FnOnce(&Store) -> std::result::Result<(), store::Error> + Send + 'static,
    ) -> Result<()> {
        let _timer = self.metrics.fsync_duration.start_timer();
        self.run_write(true, write).await
    }

    /// Writes a value that a crash may lose. It can still wait for the write of a snapshot.
    async fn put_unsynced(
        &self,
        key: &'static str,
        value: impl serde::Serialize + Send + 'static,
    ) -> Result<()> {
        self.run_write(false, move |store| store.put_unsynced(key, &value))
            .await
    }

    async fn run_write(
        &self,
        is_synced: bool,
        write: impl FnOnce(&Store) -> std::result::Result<(), store::Error> + Send + 'static,
    ) -> Result<()> {
        let store = self.store.clone();
        self.activity.lock().disk.begin_write(Timestamp::now());
        let written = tokio::task::spawn_blocking(move || write(&store)).await;
        let now = Timestamp::now();
        self.activity.lock().disk.end_write(now, is_synced);
        match written {
            Ok(written) => written.map_err(write_failed),
            Err(error) => Err(StorageIOError::write_logs(AnyError::new(&error)).into()),
        }
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>> {
        self.store.entries(range, usize::MAX).map_err(read_failed)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>> {
        // In a separate thread, because a write that resizes the file makes reads wait for its sync.
        let store = self.store.clone();
        match tokio::task::spawn_blocking(move || store.entries(start..end, APPEND_BYTES)).await {
            Ok(entries) => entries.map_err(read_failed),
            Err(error) => Err(StorageIOError::read_logs(AnyError::new(&error)).into()),
        }
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let purged: Option<LogId<RaftId>> = self.store.get(PURGED).map_err(read_failed)?;
        let last: Option<Entry> = self.store.last().map_err(read_failed)?;
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: last.map(|entry| entry.log_id).or(purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<RaftId>) -> Result<()> {
        let vote = *vote;
        let needs_sync = self.activity.lock().set_vote(Timestamp::now(), vote);
        if needs_sync {
            self.write(move |store| store.put(VOTE, &vote)).await
        } else {
            self.put_unsynced(VOTE, vote).await
        }
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<RaftId>>> {
        let vote: Option<Vote<RaftId>> = self.store.get(VOTE).map_err(read_failed)?;
        // Called only at the start. A process that was the leader begins as a follower, as
        // in the Raft paper (section 5.2). `openraft` would let it continue to lead,
        // although the others may have begun to elect another leader.
        let vote = vote.map(|vote| Vote {
            committed: vote.committed && vote.leader_id.voted_for() != Some(self.me),
            ..vote
        });
        self.activity.lock().vote = vote.unwrap_or_default();
        Ok(vote)
    }

    /// Not synced: a node that has lost the index learns it from the leader again.
    async fn save_committed(&mut self, committed: Option<LogId<RaftId>>) -> Result<()> {
        self.metrics.commit.set(index_of(committed));
        match committed {
            Some(committed) => self.put_unsynced(COMMITTED, committed).await,
            None => self.write(|store| store.remove(COMMITTED)).await,
        }
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<RaftId>>> {
        let committed = self.store.get(COMMITTED).map_err(read_failed)?;
        self.metrics.commit.set(index_of(committed));
        Ok(committed)
    }

    /// The entries are on disk before this returns, so they are readable and durable.
    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<(u64, Entry)> = entries
            .into_iter()
            .map(|entry| (entry.log_id.index, entry))
            .collect();
        self.write(move |store| store.append(&entries)).await?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId<RaftId>) -> Result<()> {
        self.write(move |store| store.cut::<()>(log_id.index.., None))
            .await
    }

    /// Entries are removed only after the stored snapshot contains them: see
    /// [`snapshots`](super::snapshots).
    async fn purge(&mut self, log_id: LogId<RaftId>) -> Result<()> {
        let covered = self.snapshot.covers(log_id).await;
        covered.map_err(|failed| match failed {
            Some(error) => write_failed(error),
            None => {
                let why = AnyError::error("Raft ended before the snapshot was on disk");
                StorageIOError::write_logs(why).into()
            }
        })?;
        self.write(move |store| store.cut(..=log_id.index, Some((PURGED, &log_id))))
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use openraft::testing::{StoreBuilder, Suite};
    use openraft::{CommittedLeaderId, EntryPayload};
    use proto::id::{Incarnation, NodeRef};
    use proto::shard::{Fence, ShardId};

    use super::*;
    use crate::core::cluster::{Command, ReplicaSet};
    use crate::raft::snapshots::Snapshots;
    use crate::raft::state::State;
    use crate::raft::store::tests::Scratch;

    fn log(scratch: &Scratch) -> Log {
        let metrics = RaftMetrics::register(&prometheus::Registry::new()).unwrap();
        let store = Store::open(&scratch.0).unwrap();
        let (snapshots, _) = Snapshots::open(store.clone()).unwrap();
        Log {
            store,
            me: 1,
            snapshot: snapshots.reach(),
            metrics,
            activity: SharedActivity::new(1),
        }
    }

    /// Makes an empty log and state for each test of `openraft`.
    struct Empty(AtomicUsize);

    impl StoreBuilder<Types, Log, State, Scratch> for Empty {
        async fn build(&self) -> Result<(Scratch, Log, State)> {
            let number = self.0.fetch_add(1, Ordering::Relaxed);
            let scratch = Scratch::new(&format!("log-suite-{number}"));
            let mut log = log(&scratch);
            let (snapshots, applied) = Snapshots::open(log.store.clone()).unwrap();
            // The suite removes entries without a snapshot, for which the log would wait.
            let other = Scratch::new(&format!("log-suite-snapshot-{number}"));
            let (covering, mut all) = Snapshots::open(Store::open(&other.0).unwrap()).unwrap();
            all.last = Some(LogId::new(CommittedLeaderId::new(u64::MAX, 0), 0));
            covering.save(&all).unwrap();
            log.snapshot = covering.reach();
            let shown = tokio::sync::watch::Sender::default();
            let state = State::new(snapshots, applied, shown, log.metrics.clone());
            Ok((scratch, log, state))
        }
    }

    #[test]
    fn the_storage_suite_of_openraft_passes() {
        Suite::test_all(Empty(AtomicUsize::new(0))).unwrap();
    }

    fn entry(index: u64, sets: usize) -> Entry {
        let set = ReplicaSet {
            shard: ShardId(1),
            owner: NodeRef {
                id: "owner".parse().unwrap(),
                incarnation: Incarnation(1),
            },
            fence: Fence(1),
            version: 1,
            standbys: Vec::new(),
        };
        Entry {
            log_id: LogId::new(CommittedLeaderId::new(1, 1), index),
            payload: EntryPayload::Normal(Command::Replicas(vec![set; sets])),
        }
    }

    #[tokio::test]
    async fn lagging_follower_receives_bounded_batches() {
        let scratch = Scratch::new("log-limits");
        let mut log = log(&scratch);
        let small = (1..=50).map(|index| (index, entry(index, 1)));
        let large = (51..=100).map(|index| (index, entry(index, 1_024)));
        let all: Vec<(u64, Entry)> = small.chain(large).collect();
        log.store.append(&all).unwrap();
        let whole = log.try_get_log_entries(1..101).await.unwrap();
        assert_eq!(whole.len(), 100, "to be applied");
        let sent = log.limited_get_log_entries(1, 51).await.unwrap();
        assert_eq!(sent.len(), 50);
        let bytes = rmp_serde::to_vec(&whole[50]).unwrap().len();
        let few = (APPEND_BYTES / bytes).max(1);
        let sent = log.limited_get_log_entries(51, 101).await.unwrap();
        assert!((1..=few).contains(&sent.len()), "{} of {few}", sent.len());
        assert_eq!(sent[0].log_id.index, 51);
    }

    #[tokio::test]
    async fn restarted_leader_begins_as_a_follower() {
        let scratch = Scratch::new("log-vote");
        let mut log = log(&scratch);
        for (vote, expected) in [
            (Vote::new_committed(7, 1), Vote::new(7, 1)),
            (Vote::new_committed(7, 2), Vote::new_committed(7, 2)),
            (Vote::new(8, 1), Vote::new(8, 1)),
        ] {
            log.save_vote(&vote).await.unwrap();
            assert_eq!(log.read_vote().await.unwrap(), Some(expected));
        }
    }
}
