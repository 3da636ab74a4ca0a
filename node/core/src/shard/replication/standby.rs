//! One standby of a shard.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::backlog::Backlog;
use super::syncs::Synced;
use crate::cluster::lease::PairLease;
use crate::shard::record::Record;

/// Bytes of one shard's state that a standby may have unconfirmed. Dozens of shards
/// are filled at a time, and the records of other shards wait behind all of them.
const FILL_BYTES: usize = 16 * 1_024;
/// On a long path they grow up to this, while no records wait for room.
const FILL_BYTES_MAX: usize = 512 * 1_024;
const LONG_ROUND_TRIP: Duration = Duration::from_millis(10);

/// A standby. Its records have their own numbers, because they include the pieces
/// of the shard that it was sent at first.
#[derive(Debug)]
pub struct Peer {
    pub(super) node: NodeRef,
    /// The number of this recruitment, counted by the owner.
    pub(super) fill: u64,
    /// The number of the last record.
    pub(super) sent: u64,
    /// The number of the last record that the standby has confirmed.
    pub(super) confirmed: u64,
    /// The number of the last record when decisions began to wait for this standby. Earlier ones
    /// may be acknowledged already, so it is not in sync until it has confirmed them.
    pub(super) awaited_after: u64,
    /// The same for its [syncs](super::syncs).
    pub(super) awaited_sync: u64,
    pub(super) synced: Synced,
    /// Whether it was sent the channels that are not replicated, as the next owner.
    pub(super) has_unreplicated: bool,
    /// The records after `confirmed`, up to `sent`.
    pub(super) unconfirmed: VecDeque<Arc<Record>>,
    /// How many of them, at the back, are still to be sent.
    pub(super) outgoing: usize,
    pub(super) stage: Stage,
    /// Records without a number yet. It is empty from [`Record::Whole`] on.
    pub(super) backlog: Backlog,
    /// The number of the last record that [`Self::fill`] has sent. Later changes do not hold it up,
    /// because a busy shard always has some unconfirmed.
    filled: u64,
    /// The limit for the unconfirmed pieces, and whether it may grow.
    fill_bytes: usize,
    has_room: bool,
}

/// See the drawing in the [parent module](super).
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The standby is being sent the shard.
    Filling {
        /// The channels below this index are still to be sent.
        channels: usize,
        /// The number of the record that ends the shard's state.
        whole: Option<u64>,
    },
    /// The standby has the shard, and decisions wait for it.
    Counting,
    /// The standby is no longer wanted. It counts until the shard's row has a
    /// higher version than this and does not list it as in sync.
    Retiring { version: u64 },
    /// The standby was silent for too long and is sent nothing more. It counts for
    /// as long as a retiring one.
    Leaving { version: u64 },
}

impl Stage {
    /// The table of transitions. `None`: the node is no standby any more.
    fn may_become(&self, next: Option<&Self>) -> bool {
        use Stage::{Counting, Filling, Leaving, Retiring};
        match self {
            Filling { .. } => matches!(next, None | Some(Counting)),
            Counting => matches!(next, Some(Retiring { .. } | Leaving { .. })),
            Retiring { .. } => matches!(next, None | Some(Counting | Leaving { .. })),
            Leaving { .. } => next.is_none(),
        }
    }
}

impl Peer {
    pub(super) fn new(node: NodeRef, fill: u64, stage: Stage) -> Self {
        Self {
            node,
            fill,
            sent: 0,
            confirmed: 0,
            awaited_after: 0,
            awaited_sync: 0,
            synced: Synced::default(),
            has_unreplicated: false,
            unconfirmed: VecDeque::new(),
            outgoing: 0,
            stage,
            backlog: Backlog::default(),
            filled: 0,
            fill_bytes: FILL_BYTES,
            has_room: false,
        }
    }

    /// Queues the beginning of the shard's state for a new standby.
    pub fn add_pieces(&mut self, pieces: Vec<Record>) {
        self.backlog.add_pieces(pieces);
    }

    /// The pieces have revocations, so the standby is not in sync before they are on its disk.
    pub fn ask_for_sync(&mut self, number: u64) {
        self.synced = Synced::default();
        self.add_pieces(vec![Record::Sync(number)]);
    }

    /// Whether it may lack something that was acknowledged before decisions waited for it.
    pub(super) fn is_behind(&self) -> bool {
        self.confirmed < self.awaited_after || self.synced.done < self.awaited_sync
    }

    pub(super) fn add_change(&mut self, change: Arc<Record>) {
        if self.backlog.len() == 0 {
            return self.send(change);
        }
        self.backlog.add_change(change);
        while let Some(record) = self.backlog.pop_displaced() {
            self.send(record);
        }
    }

    /// Takes the state of the path to the standby.
    pub(super) fn observe_path(&mut self, now: Timestamp, pair: &PairLease) {
        self.has_room = pair.round_trip >= LONG_ROUND_TRIP && pair.queue_time(now).is_zero();
    }

    /// Sends more of the shard, as far as the standby has confirmed earlier pieces.
    pub(super) fn fill<P: IntoIterator<Item = Record>>(
        &mut self,
        pieces: impl Fn(usize) -> Option<P>,
    ) {
        let awaited = self.filled.saturating_sub(self.confirmed) as usize;
        if !self.has_room {
            self.fill_bytes = FILL_BYTES.max(self.fill_bytes / 2);
        } else if awaited == 0 {
            self.fill_bytes = FILL_BYTES_MAX.min(self.fill_bytes * 2);
        }
        let awaited = self.unconfirmed.iter().take(awaited);
        let mut bytes: usize = awaited.map(|record| record.bytes()).sum();
        while let Stage::Filling {
            channels,
            whole: whole @ None,
        } = &mut self.stage
            && bytes < self.fill_bytes
        {
            if let Some(record) = self.backlog.pop() {
                bytes += record.bytes();
                self.send(record);
                self.filled = self.sent;
            } else if let Some(index) = channels.checked_sub(1) {
                *channels = index;
                self.backlog.add_pieces(pieces(index).into_iter().flatten());
            } else {
                *whole = Some(self.sent + 1);
                self.send(Arc::new(Record::Whole));
            }
        }
    }

    pub(super) fn send(&mut self, record: Arc<Record>) {
        self.sent += 1;
        if matches!(self.stage, Stage::Leaving { .. }) {
            return;
        }
        self.outgoing += 1;
        self.unconfirmed.push_back(record);
    }

    pub(super) fn unconfirmed_bytes(&self) -> usize {
        self.unconfirmed.iter().map(|record| record.bytes()).sum()
    }

    /// Whether decisions wait for this standby.
    pub(super) fn counts(&self) -> bool {
        !matches!(self.stage, Stage::Filling { .. })
    }

    pub(super) fn become_stage(&mut self, next: Stage) {
        self.assert_transition(Some(&next));
        self.stage = next;
    }

    /// To be called before the standby is removed, or gets another stage.
    pub(super) fn assert_transition(&self, next: Option<&Stage>) {
        let Self { node, stage, .. } = self;
        let is_allowed = stage.may_become(next);
        assert!(
            is_allowed,
            "standby {} may not go from {stage:?} to {next:?}",
            node.id
        );
    }
}
