//! New epochs after a start from disk, so that no position ever names two publications.
//!
//! A node cannot know that its disk has kept everything. The end of the log may be lost, or the
//! whole directory may be an older copy. So an epoch that was read from disk is **closed**: the next
//! publication of its channel begins a new one, after a blank entry that names the old one.
//!
//! ```text
//!   epoch A   … 37  38 ┬ 39  40          lost; a client at A-40 gets a gap
//!   epoch B            └ 39  40  41 …    39 is the branch; a client at A-37 misses nothing
//! ```
//!
//! The history contains the branch, so it is replicated, stored and expired like any publication.

use std::collections::HashSet;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::message::Refusal;
use proto::position::{Epoch, Offset};
use proto::publication::Body;
use proto::publication::Publication;
use proto::time::{Timestamp, UnixTime};

use super::effect::Decision;
use super::record::Record;
use super::tombstones::Tombstones;
use super::{Shard, Tenure};

impl Shard {
    /// Closes the epochs of all durable channels. Format 1 has no branches, so there they continue.
    pub fn close_epochs(&mut self, format: Format) {
        if format.is_one() {
            return;
        }
        let durable = self.channels.values().filter(|channel| channel.is_durable);
        self.closed
            .extend(durable.map(|channel| channel.position().epoch));
        if self.namespaces.is_durable_by_default() {
            self.closed.extend(self.tombstones.epochs());
        }
    }

    /// The log is known to have lost its end, but not of which channels. All get epochs that
    /// continue no other, so that every client gets a gap. `seed` is a random number.
    pub fn replace_epochs(&mut self, now: Timestamp, format: Format, seed: u64) {
        self.created = seed;
        self.tombstones = Tombstones::default();
        let mut keys: Vec<ChannelKey> = self.channels.keys().cloned().collect();
        keys.sort_unstable();
        for key in keys {
            let (unknown, epoch) = (self.mint(), self.mint());
            if let Some(channel) = self.channels.get_mut(&key) {
                channel.replace_epoch(epoch);
            }
            // Clients continue here after their gap, and do not receive the history again. The
            // channel exists, so it is not refused.
            if !format.is_one() {
                let _ =
                    self.append_entry(now, &key, &mut Vec::new(), |offset| branch(offset, unknown));
            }
        }
    }

    /// Begins a new epoch if the channel's epoch is closed.
    pub(super) fn branch_if_closed(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        if self.closed.is_empty() {
            return Ok(());
        }
        let before = self.channel(key)?.channel.position().epoch;
        if !self.closed.remove(&before) {
            return Ok(());
        }
        let epoch = self.mint();
        let channel = self.channel(key)?.channel;
        channel.replace_epoch(epoch);
        let is_replicated = !channel.is_alone;
        let (_, publication) =
            self.append_entry(now, key, decisions, |offset| branch(offset, before))?;
        if is_replicated {
            let key = key.clone();
            self.replication.log(|| Record::Append {
                key,
                epoch,
                publication,
            });
        }
        Ok(())
    }

    /// Forgets closed epochs whose tombstones have expired. Only for the owner, because a standby
    /// may not have all channels yet.
    pub(super) fn forget_closed(&mut self) {
        if self.closed.len() > 2 * (self.channels.len() + self.tombstones.len()) {
            let epochs = self
                .channels
                .values()
                .map(|channel| channel.position().epoch);
            let epochs = epochs.chain(self.tombstones.epochs());
            let closed: HashSet<Epoch> =
                epochs.filter(|epoch| self.closed.contains(epoch)).collect();
            self.closed = closed;
        }
    }

    /// An epoch that no channel has had.
    pub(super) fn mint(&mut self) -> Epoch {
        let Tenure {
            shard,
            fence,
            cluster,
            ..
        } = self.tenure;
        let epoch = Epoch::mint(cluster, shard, fence, self.created);
        self.created = self.created.wrapping_add(1);
        epoch
    }

    /// Begins to count new epochs at a random number. A cluster that was restored from a backup
    /// uses its fences again.
    pub fn mint_from(&mut self, seed: u64) {
        self.created = seed;
    }
}

fn branch(offset: Offset, before: Epoch) -> Publication {
    Publication {
        offset,
        body: Body::Branch(before),
        accepted_at: UnixTime(0),
    }
}
