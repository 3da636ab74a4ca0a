//! The state of a shard as records: for a new standby, for the next owner, and for the disk.

use std::collections::HashSet;
use std::iter;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::NodeRef;
use proto::time::Timestamp;

use super::channel::Channel;
use super::channels::Channels;
use super::record::{Begin, ChannelPiece, PresencePiece, Record, TombstonePiece};
use super::replication::Replication;
use super::roster::Roster;
use super::{Shard, fragments};
use crate::disk::{Entry, durable_part};

/// Most keys, tombstones or epochs in one record.
const PIECES: usize = 1_024;

impl Shard {
    /// The whole state, as the records that a standby would receive. It goes to a disk, so it lacks
    /// the commands of sessions, which can contain tokens.
    pub fn checkpoint(&self, now: Timestamp) -> Vec<Record> {
        self.state_with(now, self.channels.iter())
    }

    fn state_with<'a>(
        &self,
        now: Timestamp,
        channels: impl Iterator<Item = (&'a ChannelKey, &'a Channel)>,
    ) -> Vec<Record> {
        let mut records = head(self, now, |_| true);
        let mut channels = Vec::from_iter(channels);
        channels.sort_unstable_by_key(|(key, _)| *key);
        let clock = self.replication.clock(now);
        for (key, channel) in channels {
            let mut piece = channel.piece(clock, key.clone());
            if key.channel.is_of_hashed_session() {
                (piece.past, piece.retired, piece.held) = (Vec::new(), 0, 0);
            }
            records.extend(complete(now, piece, &self.channels));
        }
        records.push(Record::Whole);
        records
    }

    /// An entry for the disk that replaces all earlier ones of this shard.
    pub fn durable_state(&self, now: Timestamp) -> Entry {
        // A log that only webhooks need begins in all shards at once, and must visit no channel.
        let has_durable = self.channels.namespaces.has_durable();
        let channels = self
            .channels
            .iter()
            .take_while(|_| has_durable)
            .filter(|(_, channel)| channel.is_durable);
        let all = self.state_with(now, channels).into_iter().map(Arc::new);
        let durable = all.flat_map(|record| self.for_log(now, &record));
        Entry {
            shard: self.tenure.shard,
            fence: self.tenure.fence,
            records: durable.collect(),
        }
    }

    /// What the log needs of a record that belongs to the state of this shard, or changes it next.
    ///
    /// The idempotency keys go to the end of the state, because only the channels show which of them
    /// to omit: after a power cut, a key would report success for a publication that is lost.
    pub(crate) fn for_log(
        &self,
        now: Timestamp,
        record: &Arc<Record>,
    ) -> impl Iterator<Item = Arc<Record>> + use<> {
        let namespaces = &self.channels.namespaces;
        let mut keys = Vec::new();
        if matches!(**record, Record::Whole) && namespaces.has_durable() && !self.keys.is_empty() {
            let unlogged = self
                .channels
                .iter()
                .filter(|(_, channel)| !channel.is_durable);
            let unlogged: HashSet<_> = unlogged
                .flat_map(|(_, channel)| self.channels.with_earlier(channel.position().epoch))
                .collect();
            let pieces = self
                .keys
                .pieces(now)
                .filter(|key| key.copies > 1 && !unlogged.contains(&key.position.epoch));
            keys.extend(chunks(&Vec::from_iter(pieces), Record::Keys).map(Arc::new));
        }
        keys.into_iter().chain(durable_part(record, namespaces))
    }

    /// The owner writes to the log from now on. `is_on_disk`: the log has the present state.
    pub fn use_disk(&mut self, now: Timestamp, is_on_disk: bool) {
        let unwritten = match is_on_disk {
            true => Vec::new(),
            false => self.durable_state(now).records,
        };
        self.replication
            .use_disk(Arc::clone(&self.channels.namespaces), unwritten);
    }

    /// Ends the shard at this owner. Returns the standbys, and the state that the
    /// next owner needs and no standby has.
    pub fn stop(self, now: Timestamp) -> (Replication, Vec<Record>) {
        let (channels, clock) = (&self.channels, self.replication.clock(now));
        let mut records = tombstones(now, channels, |tombstone| tombstone.is_unreplicated);
        let unreplicated = channels
            .iter()
            .filter(|(_, channel)| channel.is_unreplicated);
        let mut unreplicated: Vec<_> = unreplicated.collect();
        unreplicated.sort_unstable_by_key(|(key, _)| *key);
        for (key, channel) in unreplicated {
            records.extend(complete(
                now,
                channel.repairable_piece(clock, key.clone()),
                channels,
            ));
        }
        if !records.is_empty() {
            records.extend(branches(&self));
        }
        (self.replication, records)
    }

    /// Sets the wanted standbys. A new one receives the state of the shard, and all changes from
    /// now on.
    pub(super) fn recruit(&mut self, now: Timestamp, wanted: &[NodeRef]) {
        let wanted: Vec<&NodeRef> = wanted.iter().collect();
        for node in self.replication.want(&wanted) {
            let head = head(self, now, |tombstone| !tombstone.is_unreplicated);
            let needs_sync = self.has_revocations() && self.asks_for_syncs();
            let number = self.replication.syncs();
            if let Some(peer) = self.replication.recruit(node.clone(), self.channels.len()) {
                peer.add_pieces(head);
                if needs_sync {
                    peer.ask_for_sync(number);
                }
                self.fill(now);
            }
        }
    }

    /// Sends the next channels to new standbys, as far as they have confirmed earlier ones.
    pub(super) fn fill(&mut self, now: Timestamp) {
        let (channels, clock) = (&self.channels, self.replication.clock(now));
        self.replication.fill(|index| {
            let (key, channel) = channels
                .at(index)
                .filter(|(_, channel)| !channel.is_unreplicated)?;
            let piece = channel.piece(clock, key.clone());
            let records = complete(now, piece, channels);
            Some(match self.channels.format.is_one() {
                true => Vec::from_iter(records),
                false => records.flat_map(fragments::split).collect(),
            })
        });
    }
}

/// The state without the channels. `is_included` selects the tombstones.
fn head(
    shard: &Shard,
    now: Timestamp,
    is_included: impl Fn(&TombstonePiece) -> bool,
) -> Vec<Record> {
    let Shard {
        channels,
        gateways,
        keys,
        revocations,
        hooks,
        ..
    } = shard;
    let mut head = vec![Record::Begin(Begin {
        forgetful: channels.tombstones.is_forgetful(),
        tables: gateways.pieces(),
    })];
    head.extend(chunks(&keys.pieces(now).collect::<Vec<_>>(), Record::Keys));
    let users = revocations.since(now, 0).into_iter().map(|(_, user)| user);
    head.extend(chunks(&Vec::from_iter(users), Record::Revocations));
    head.extend(tombstones(now, channels, is_included));
    head.extend(chunks(&channels.epochs.closed(), Record::Closed));
    head.extend(branches(shard));
    head.extend(hooks.outbox.pieces(now).map(Record::Hook));
    head
}

fn branches(shard: &Shard) -> Vec<Record> {
    match shard.channels.format >= Format::Four {
        true => chunks(&shard.channels.epochs.all_branches(), Record::Branches).collect(),
        false => Vec::new(),
    }
}

fn tombstones(
    now: Timestamp,
    channels: &Channels,
    is_included: impl Fn(&TombstonePiece) -> bool,
) -> Vec<Record> {
    let pieces: Vec<_> = channels
        .tombstones
        .pieces(now)
        .filter(is_included)
        .collect();
    chunks(&pieces, Record::Tombstones).collect()
}

fn chunks<T: Clone>(pieces: &[T], record: fn(Vec<T>) -> Record) -> impl Iterator<Item = Record> {
    pieces
        .chunks(PIECES)
        .map(move |chunk| record(chunk.to_vec()))
}

/// The records for a channel: its state with its members, its skipped entries, and its cached event.
fn complete(
    now: Timestamp,
    mut channel: ChannelPiece,
    channels: &Channels,
) -> impl Iterator<Item = Record> + use<> {
    if channels.format < Format::Four {
        channel.keep_last(channel.dense());
    }
    let key = &channel.key;
    let cached = channels.caches.get(now, key).map(|cached| Record::Cached {
        key: key.clone(),
        cached,
    });
    let first = channel.past.get(channel.retired as usize);
    let skipped = channels.get(key).filter(|_| !channels.format.is_one());
    let skipped = skipped.and_then(|it| it.skipped_record(key, first.map(|(_, it)| it.offset)));
    let state = match channels.rosters.get(key).and_then(Roster::piece) {
        Some(roster) => Record::Presence(Box::new(PresencePiece { channel, roster })),
        None => Record::Channel(Box::new(channel)),
    };
    iter::once(state).chain(skipped).chain(cached)
}
