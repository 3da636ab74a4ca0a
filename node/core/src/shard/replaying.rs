//! Replication of a shard's state: what the owner sends, and how a standby applies it.

use std::collections::HashSet;
use std::iter;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::{GatewayRef, NodeRef};
use proto::message::{Cached, Published};
use proto::namespace::Standby;
use proto::position::{Epoch, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::idempotency;
use super::record::{Begin, ChannelPiece, Held, Performed, PresencePiece, Record, TombstonePiece};
use super::roster::Roster;
use super::tombstones::LastPosition;
use super::{Channel, PublishTable, Shard, Tenure};

/// Most keys, or tombstones, in one record.
const PIECES: usize = 1_024;

impl Shard {
    /// Makes a node a standby. It receives the state of the shard, and all changes from now
    /// on.
    pub(super) fn recruit(&mut self, now: Timestamp, node: NodeRef) {
        let replicated = self
            .channels
            .iter()
            .filter(|(_, channel)| !channel.is_alone);
        let mut channels: Vec<ChannelKey> = replicated.map(|(key, _)| key.clone()).collect();
        // The last channel is sent first.
        channels.sort_unstable_by(|a, b| b.cmp(a));
        let head = self.head(now, |stone| !stone.is_alone);
        let Some(peer) = self.replication.recruit(node, channels) else {
            return;
        };
        for record in head {
            peer.push(record);
        }
        self.fill(now);
    }

    /// The whole state, as the records that a standby would receive.
    pub fn checkpoint(&self, now: Timestamp) -> Vec<Record> {
        let mut records = self.head(now, |_| true);
        let mut channels: Vec<(&ChannelKey, &Channel)> = self.channels.iter().collect();
        channels.sort_unstable_by_key(|(key, _)| *key);
        let clock = self.replication.clock(now);
        for (key, channel) in channels {
            let piece = channel.piece(clock, key.clone());
            records.extend(pieces(
                piece,
                self.rosters.get(key),
                self.caches.get(now, key),
            ));
        }
        records.push(Record::Whole);
        records
    }

    /// The state that no standby has, for the next owner.
    pub(super) fn alone(&self, now: Timestamp) -> Vec<Record> {
        let mut records = self.stones(now, |stone| stone.is_alone);
        let alone = self.channels.iter().filter(|(_, channel)| channel.is_alone);
        let mut alone: Vec<(&ChannelKey, &Channel)> = alone.collect();
        alone.sort_unstable_by_key(|(key, _)| *key);
        let clock = self.replication.clock(now);
        for (key, channel) in alone {
            let piece = channel.repairable_piece(clock, key.clone());
            records.extend(pieces(
                piece,
                self.rosters.get(key),
                self.caches.get(now, key),
            ));
        }
        records
    }

    fn stones(&self, now: Timestamp, is_selected: impl Fn(&TombstonePiece) -> bool) -> Vec<Record> {
        let stones: Vec<_> = self.tombstones.pieces(now).filter(is_selected).collect();
        let stones = stones.chunks(PIECES);
        stones
            .map(|piece| Record::Tombstones(piece.to_vec()))
            .collect()
    }

    /// The state without the channels. `is_selected` selects the tombstones.
    fn head(&self, now: Timestamp, is_selected: impl Fn(&TombstonePiece) -> bool) -> Vec<Record> {
        let mut tables: Vec<_> = self
            .gateways
            .values()
            .filter_map(|gateway| Some((gateway.me.clone(), gateway.publishes.as_ref()?)))
            .chain(self.silent.iter().map(|(me, table)| (me.clone(), table)))
            .map(|(me, table)| {
                let (next, results) = table.piece();
                (me, next, results)
            })
            .collect();
        tables.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut head = vec![Record::Begin(Begin {
            forgetful: self.tombstones.is_forgetful(),
            tables,
        })];
        let keys: Vec<_> = self.keys.pieces(now).collect();
        head.extend(
            keys.chunks(PIECES)
                .map(|piece| Record::Keys(piece.to_vec())),
        );
        head.extend(self.stones(now, is_selected));
        let mut closed: Vec<Epoch> = self.closed.iter().copied().collect();
        closed.sort_unstable();
        head.extend(
            closed
                .chunks(PIECES)
                .map(|piece| Record::Closed(piece.to_vec())),
        );
        head.extend(self.hooks.outbox.pieces(now).map(Record::Hook));
        head
    }

    /// Sends the next channels to new standbys, as far as they have confirmed earlier ones.
    pub(super) fn fill(&mut self, now: Timestamp) {
        let (channels, rosters, caches) = (&self.channels, &self.rosters, &self.caches);
        let clock = self.replication.clock(now);
        self.replication.fill(|key| {
            let channel = channels.get(key)?;
            let piece = channel.piece(clock, key.clone());
            Some(pieces(piece, rosters.get(key), caches.get(now, key)))
        });
    }

    /// Applies a record of the owner. Nothing else changes the shard of a standby.
    pub fn replay(&mut self, now: Timestamp, record: Record) {
        match record {
            Record::Begin(begin) => self.begin(begin),
            Record::Hook(record) => self.hooks.outbox.apply(now, &record),
            Record::Keys(keys) => {
                for piece in &keys {
                    self.keys.restore(now, piece);
                }
            }
            Record::Tombstones(stones) => {
                for piece in &stones {
                    self.tombstones.restore(now, piece);
                }
            }
            Record::Channel(piece) => {
                self.restore(now, *piece);
            }
            Record::Presence(piece) => {
                let PresencePiece { channel, roster } = *piece;
                let key = channel.key.clone();
                if self.restore(now, channel) {
                    self.change_roster(&key, |known| *known = Roster::of_piece(&roster));
                }
            }
            Record::Cached { key, cached } => {
                if self.channels.contains_key(&key) {
                    self.caches.restore(now, key.clone(), cached);
                    self.set_expiry(now, &key);
                }
            }
            Record::Closed(epochs) => self.closed.extend(epochs),
            Record::Whole => self.attribute_keys(),
            // `Replicas` handles these.
            Record::Release(_) | Record::Attach(_) | Record::Dismiss => {}
            Record::Create {
                key,
                position,
                forgetful,
            } => {
                self.tombstones.take(&key);
                self.insert_channel(key, Channel::begun(position, forgetful));
            }
            Record::Publish(performed) => self.replay_publish(now, *performed),
            Record::Append {
                key,
                epoch,
                publication,
            } => {
                self.replay_append(now, key, epoch, publication, None);
            }
            Record::Confirm {
                key,
                connection,
                gateway,
            } => {
                if let Some(roster) = self.rosters.get_mut(&key) {
                    roster.confirm(&gateway, connection);
                }
            }
            Record::Close {
                from,
                sequence,
                low_mark,
                result,
                idempotency,
            } => {
                if let Some(idempotency) = idempotency
                    && let Ok(Published::Accepted { position, .. }) = result
                {
                    let is_alone = true;
                    let first = idempotency::FirstResult { position, is_alone };
                    self.keys.replace(now, &idempotency, first, None);
                }
                if let Some(table) = self.table_of(now, &from, low_mark) {
                    table.replay(sequence, low_mark, result);
                }
            }
            Record::Evict { key, position } => {
                self.remove_channel(&key);
                let is_alone = false;
                let last = LastPosition { position, is_alone };
                self.tombstones.insert(now, &key, last);
            }
            Record::Forget { key } => {
                self.tombstones.take(&key);
                self.drop_channels(&[key]);
            }
        }
    }

    /// Drops old state at a standby. Channels stay until the owner removes them.
    pub fn age(&mut self, now: Timestamp) {
        self.release_repaired(now);
        self.keys.expire(now);
        while let Some(key) = self.timers.pop_due(now) {
            self.expire_channel(now, &key);
            self.set_expiry(now, &key);
        }
        if self.has_many_stale_timers() {
            self.reset_timers(now, Self::set_expiry);
        }
        self.shrink();
    }

    /// Sets the timer of a channel at a standby, if the channel has something that expires.
    fn set_expiry(&mut self, now: Timestamp, key: &ChannelKey) {
        let limits = self.namespaces.history(key);
        let channel = self.channels.get(key);
        if channel.is_some_and(|channel| channel.check_at(limits).is_some())
            || self.caches.contains(key)
        {
            self.set_check(now, key);
        }
    }

    /// The whole log is replayed. Its gateways end no others, as in [`Record::Begin`]: a gateway may
    /// have restarted with its clock set back, and no node remembers its earlier incarnation.
    pub(crate) fn end_recovery(&mut self) {
        let tables = self
            .gateways
            .drain()
            .filter_map(|(_, gateway)| Some((gateway.me, gateway.publishes?)));
        let mut tables: Vec<_> = tables.collect();
        tables.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.silent.extend(tables);
        self.attribute_keys();
    }

    /// Finds the apps of idempotency keys, after all channels have arrived.
    fn attribute_keys(&mut self) {
        let channels = self.channels.iter();
        self.keys
            .attribute(channels.map(|(key, channel)| (channel.position().epoch, &key.app)));
    }

    /// The standby stays one, with a new owner.
    pub fn attach(&mut self, tenure: Tenure) {
        self.tenure = tenure;
    }

    /// The standby becomes the owner. Another standby may stay. Gateways restate their
    /// interest.
    pub fn succeed(&mut self, now: Timestamp, tenure: Tenure, stays: Option<Held>) {
        self.tenure = tenure;
        self.created = 0;
        self.replication.begin(stays);
        self.rosters.values_mut().for_each(Roster::begin);
        self.drop_changed();
        self.forget_lost();
        self.reset_timers(now, Self::set_check);
    }

    /// Drops channels whose namespace has changed between replicated and not replicated.
    /// They get new epochs, so that neither clients nor standbys mistake new publications
    /// for old ones.
    fn drop_changed(&mut self) {
        let is_changed = |(key, channel): &(&ChannelKey, &Channel)| {
            channel.is_alone != (self.namespaces.standby(key) == Standby::None)
        };
        let changed = self.channels.iter().filter(is_changed);
        let mut changed: Vec<ChannelKey> = changed.map(|(key, _)| key.clone()).collect();
        changed.sort_unstable();
        for key in &changed {
            self.replication.log(|| Record::Forget { key: key.clone() });
        }
        self.drop_channels(&changed);
    }

    /// Publications in channels that are not replicated are lost with their owner, unless
    /// it has handed them over. Forgets the results that refer to lost ones.
    fn forget_lost(&mut self) {
        let met = self.gateways.values_mut();
        let met = met.filter_map(|gateway| gateway.publishes.as_mut());
        let silent = self.silent.iter_mut().map(|(_, table)| table);
        let mut tables: Vec<&mut PublishTable> = met.chain(silent).collect();
        let named = tables.iter().flat_map(|table| table.positions());
        let named = named.chain(self.keys.alone());
        let mut lost: HashSet<Epoch> = named.map(|position| position.epoch).collect();
        if lost.is_empty() {
            return;
        }
        for channel in self.channels.values() {
            lost.remove(&channel.position().epoch);
        }
        for epoch in self.tombstones.epochs() {
            lost.remove(&epoch);
        }
        let is_lost = |position: &Position| lost.contains(&position.epoch);
        for table in &mut tables {
            table.forget_results_at(is_lost);
        }
        self.keys
            .forget(|first| first.is_alone && is_lost(&first.position));
    }

    pub(super) fn drop_channels(&mut self, keys: &[ChannelKey]) {
        let mut dropped = HashSet::new();
        for key in keys {
            if self.remove_channel(key) {
                dropped.insert(key);
            }
        }
        if !dropped.is_empty() {
            self.repair.drop_all(|key| dropped.contains(key));
        }
    }

    fn begin(&mut self, begin: Begin) {
        *self = Self::new(self.tenure.clone(), Arc::clone(&self.namespaces));
        if begin.forgetful {
            self.tombstones.mark_forgetful();
        }
        // The tables are valid only for the same incarnations, and do not end others: until
        // this node serves the shard, a gateway may have restarted with its clock set back.
        // Requests of older incarnations have an old fence and are refused. Inconsistent
        // tables are left out, and start again at the gateway's low mark.
        let tables = begin.tables.into_iter();
        self.silent = tables
            .filter_map(|(from, next, results)| Some((from, PublishTable::of(next, results).ok()?)))
            .collect();
    }

    /// Adds a channel. `false`: it was created again since the filling began, so it is
    /// complete through other records.
    fn restore(&mut self, now: Timestamp, piece: ChannelPiece) -> bool {
        let key = piece.key.clone();
        if self.channels.contains_key(&key) {
            return false;
        }
        let held = piece.held as usize;
        let repairable = piece.past.len().saturating_sub(held);
        for (age, publication) in &piece.past[repairable..] {
            let at = Timestamp(now.0.saturating_sub(*age));
            let bytes = publication.bytes();
            self.repair.push(at, key.clone(), publication.offset, bytes);
        }
        self.tombstones.take(&key);
        self.insert_channel(key.clone(), Channel::of(now, piece));
        self.set_expiry(now, &key);
        true
    }

    fn replay_publish(&mut self, now: Timestamp, performed: Performed) {
        let Performed {
            from,
            sequence,
            low_mark,
            key,
            epoch,
            publication,
            idempotency,
            is_unfollowed,
        } = performed;
        let position = Position {
            epoch,
            offset: publication.offset,
        };
        let copies = 2;
        let app = idempotency.map(|_| key.app.clone());
        self.replay_append(now, key, epoch, publication, Some((&from, is_unfollowed)));
        if let Some(idempotency) = idempotency {
            let is_alone = false;
            let first = idempotency::FirstResult { position, is_alone };
            self.keys.replace(now, &idempotency, first, app);
        }
        let fence = self.tenure.fence;
        if let Some(table) = self.table_of(now, &from, low_mark) {
            let result = Published::Accepted {
                fence,
                position,
                copies,
            };
            table.replay(sequence, low_mark, Ok(result));
        }
    }

    /// `request` is the gateway that has published, and whether no gateway follows the channel.
    fn replay_append(
        &mut self,
        now: Timestamp,
        key: ChannelKey,
        epoch: Epoch,
        publication: Arc<Publication>,
        request: Option<(&GatewayRef, bool)>,
    ) {
        let (from, is_unfollowed) = request.unzip();
        let limits = self.namespaces.history(&key);
        let (offset, bytes) = (publication.offset, publication.bytes());
        let change = publication.change().cloned();
        if let Some(before) = publication.branch() {
            self.closed.remove(&before);
        }
        let replay = |channel: &mut Channel| {
            channel.is_unfollowed = is_unfollowed == Some(true);
            channel.replay(now, epoch, Arc::clone(&publication), limits)
        };
        if let Some(channel) = self.channels.get_mut(&key)
            && channel.change(&key, &mut self.usage, replay)
        {
            let has_timer = channel.has_timer;
            self.caches.keep(now, &key, &publication);
            if !has_timer {
                self.set_expiry(now, &key);
            }
            if let Some(change) = change {
                self.apply_change(&key, &change, from);
            }
            self.repair.push(now, key, offset, bytes);
            self.release_repaired(now);
        }
    }

    fn table_of(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        low_mark: u64,
    ) -> Option<&mut PublishTable> {
        self.meet(now, from).ok()?;
        Some(self.table(from, low_mark))
    }
}

/// The records for a channel: its state with its members, then its cached event.
fn pieces(
    channel: ChannelPiece,
    roster: Option<&Roster>,
    cached: Option<Cached>,
) -> impl Iterator<Item = Record> + use<> {
    let cached = cached.map(|cached| Record::Cached {
        key: channel.key.clone(),
        cached,
    });
    let whole = match roster.and_then(Roster::piece) {
        Some(roster) => Record::Presence(Box::new(PresencePiece { channel, roster })),
        None => Record::Channel(Box::new(channel)),
    };
    iter::once(whole).chain(cached)
}

#[cfg(test)]
mod tests;
