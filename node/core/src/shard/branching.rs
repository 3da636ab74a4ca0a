//! New epochs after a start from disk, so that no position ever names two publications.
//!
//! A node cannot know that its disk has kept everything. The end of the log may be lost, or the
//! whole directory may be an older copy. So an epoch that was read from disk is **closed**: the next
//! publication or subscription of its channel begins a new one, with a blank entry that names the old one.
//!
//! ```text
//!   epoch A   … 37  38 ┬ 39  40          lost; a client at A-40 gets a gap
//!   epoch B            └ 39  40  41 …    39 is the branch; a client at A-37 misses nothing
//! ```
//!
//! The branch is replicated, stored and expired like any publication. Its *point*, here A-39, stays
//! for as long as the channel or its tombstone, so that a client at A-38 never gets a gap for it.

use proto::format::Format;
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

use super::Shard;
use super::appending::Appender;
use super::tombstones::Tombstones;

impl Shard {
    /// Closes the epochs of all channels. Earlier formats cannot store branch points, so only durable
    /// channels take the risk of a needless gap there. Format 1 has no branches.
    pub fn close_epochs(&mut self, format: Format) {
        if format.is_one() {
            return;
        }
        let (channels, closes_all) = (&mut self.channels, format >= Format::Four);
        let all = channels.iter().map(|(_, channel)| channel);
        let closed = all.filter(|channel| closes_all || channel.is_durable);
        let closed = Vec::from_iter(closed.map(|channel| channel.position().epoch));
        channels.epochs.close(closed);
        if closes_all || channels.namespaces.is_durable_by_default() {
            channels.epochs.close(channels.tombstones.epochs());
        }
    }

    /// The log is known to have lost its end, but not of which channels. All get epochs that
    /// continue no other, so that every client gets a gap. `seed` is a random number.
    pub fn replace_epochs(&mut self, now: Timestamp, format: Format, seed: u64) {
        self.mint_from(seed);
        self.hooks.distrust_reported();
        self.channels.tombstones = Tombstones::default();
        for key in self.channels.keys(|_, _| true) {
            let unknown = self.channels.epochs.mint(&self.tenure).truncated();
            let named = (!format.is_one()).then_some(unknown);
            self.channels.replace_epoch(&key, &self.tenure, named);
            // Clients continue here after their gap, and do not receive the history again. The
            // channel exists, so it is not refused.
            if !format.is_one() {
                let branch = |offset| Publication::of_owner(offset, Body::Branch(unknown));
                let _ = Appender::new(self, now, &mut Vec::new()).append_in_epoch(key, branch);
            }
        }
    }

    /// Begins to count new epochs at a random number. A cluster that was restored from a backup
    /// uses its fences again.
    pub fn mint_from(&mut self, seed: u64) {
        self.channels.epochs.count_from(seed);
    }
}
