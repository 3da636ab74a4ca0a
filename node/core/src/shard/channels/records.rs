//! The channels at a standby: how records change them, and what a new owner does with them.
//!
//! Records come from another process or from the disk. One that does not fit is ignored.

use std::ops::Range;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::message::CachedEvent;
use proto::namespace::Standby;
use proto::position::{Epoch, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::Channels;
use crate::shard::channel::Channel;
use crate::shard::record::{ChannelPiece, Record, RosterPiece};
use crate::shard::replication::Replication;
use crate::shard::roster::Roster;

/// A publication that the owner has appended.
pub(crate) struct Append<'a> {
    pub(crate) key: ChannelKey,
    pub(crate) epoch: Epoch,
    pub(crate) publication: Arc<Publication>,
    /// The gateway that has sent the request. `None`: the owner has made the publication.
    pub(crate) from: Option<&'a GatewayRef>,
    /// Whether no gateway follows the channel.
    pub(crate) is_unfollowed: bool,
}

impl Channels {
    /// Adds a channel that the owner has created.
    pub(crate) fn replay_create(&mut self, key: &ChannelKey, position: Position, forgetful: bool) {
        self.tombstones.take(key);
        self.insert(key, Channel::begun(position, forgetful));
    }

    /// Adds a publication, if it is the next one of its channel.
    pub(crate) fn replay_append(
        &mut self,
        now: Timestamp,
        append: Append<'_>,
        replication: &Replication,
    ) {
        let Append {
            key,
            epoch,
            publication,
            from,
            is_unfollowed,
        } = append;
        if let Some(before) = publication.branch() {
            let (offset, after) = (publication.offset, epoch);
            let point = Position {
                epoch: before,
                offset,
            };
            self.epochs.branch(before, after, point);
        }
        let limits = self.namespaces.rules(&key).history;
        let replay = |channel: &mut Channel| {
            channel.is_unfollowed = is_unfollowed;
            channel.replay(now, epoch, Arc::clone(&publication), limits)
        };
        if let Some(channel) = self.by_key.get_mut(&key)
            && channel.change(&key, &mut self.usage, replay)
        {
            let has_timer = channel.has_timer;
            if channel.is_cache {
                self.caches.keep(now, &key, &publication);
            }
            if !has_timer {
                self.schedule_at_standby(now, &key);
            }
            if let Some(change) = publication.change() {
                self.rosters.apply(&key, change, from);
            }
            self.repair
                .push(now, key, publication.offset, publication.bytes());
            self.release_repaired(now, replication);
        }
    }

    /// Adds a channel with its members. A channel that was created again since the filling began
    /// is complete through other records, and stays as it is.
    pub(crate) fn restore(
        &mut self,
        now: Timestamp,
        mut piece: ChannelPiece,
        roster: Option<&RosterPiece>,
    ) {
        let key = piece.key.clone();
        if self.by_key.contains_key(&key) {
            return;
        }
        // Clients get a gap, instead of other publications than they ask for.
        if !piece.is_in_order() {
            piece.past.clear();
        }
        // Before format 4, only the history has the branch points.
        let points = piece.past.iter().filter_map(|(_, publication)| {
            let (epoch, offset) = (publication.branch()?, publication.offset);
            Some(Position { epoch, offset })
        });
        self.epochs
            .set_branches(piece.position.epoch, points.collect());
        let repairable = piece.past.len().saturating_sub(piece.held as usize);
        for (age_ms, publication) in &piece.past[repairable..] {
            let at = Timestamp(now.0.saturating_sub(*age_ms));
            self.repair
                .push(at, key.clone(), publication.offset, publication.bytes());
        }
        self.tombstones.take(&key);
        self.insert(&key, Channel::of(now, piece));
        self.schedule_at_standby(now, &key);
        if let Some(roster) = roster {
            self.rosters.replace(
                &key,
                Roster::of_piece(roster, key.channel.kind().lists_connections()),
            );
        }
    }

    /// Adds the cached event of a channel that has arrived before.
    pub(crate) fn restore_cached(&mut self, now: Timestamp, key: &ChannelKey, cached: CachedEvent) {
        if self.by_key.contains_key(key) {
            self.caches.restore(now, key.clone(), cached);
            self.schedule_at_standby(now, key);
        }
    }

    /// Applies [`Record::Skipped`] to a channel that has arrived before.
    pub(crate) fn restore_skipped(&mut self, key: &ChannelKey, offsets: Range<u64>) {
        if let Some(channel) = self.by_key.get_mut(key) {
            channel.add_skipped(offsets);
        }
    }

    /// The standby becomes the owner. Drops channels whose namespace has changed between
    /// replicated and not replicated. They get new epochs, so that neither clients nor standbys
    /// mistake new publications for old ones.
    pub(crate) fn succeed(&mut self, replication: &mut Replication) {
        self.epochs.count_from(0);
        self.rosters.unconfirm();
        self.awaits_gateways = true;
        if !std::mem::take(&mut self.has_foreign) {
            return;
        }
        let changed = self.keys(|key, channel| {
            channel.is_unreplicated != (self.namespaces.rules(key).standby == Standby::None)
        });
        for key in &changed {
            replication.log(|| Record::Forget { key: key.clone() });
        }
        self.discard(&changed);
    }
}
