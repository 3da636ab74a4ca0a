//! A shard at a standby: it applies the records of the owner, and may become the owner.

use std::collections::HashSet;
use std::sync::Arc;

use proto::id::GatewayRef;
use proto::message::Published;
use proto::position::{Epoch, Position};
use proto::quota::Quota;
use proto::time::Timestamp;

use super::channels::{Append, Channels};
use super::following::Following;
use super::gateways::Gateways;
use super::idempotency::{FirstResult, Keys};
use super::publish_table::PublishTable;
use super::record::{PublishRecord, Record, StandbyProgress};
use super::tombstones::LastPosition;
use super::{Shard, Tenure};
use crate::cluster::gone::Gone;

impl Shard {
    /// Applies a record of the owner. Nothing else changes the shard of a standby.
    pub fn replay(&mut self, now: Timestamp, record: Record) {
        let channels = &mut self.channels;
        match record {
            Record::Begin(begin) => {
                let format = channels.format;
                *self = Self::new(self.tenure.clone(), Arc::clone(&channels.namespaces));
                self.write_in(format);
                if begin.forgetful {
                    self.channels.tombstones.mark_forgetful();
                }
                self.gateways.restore(begin.tables);
            }
            Record::Keys(keys) => keys.iter().for_each(|key| self.keys.restore(now, key)),
            Record::Tombstones(pieces) => {
                for piece in &pieces {
                    channels.tombstones.restore(now, piece);
                }
            }
            Record::Revocations(users) => self.revocations.insert(now, users),
            Record::Closed(epochs) => channels.epochs.close(epochs),
            Record::Branches(all) => {
                for (epoch, points) in all {
                    channels.epochs.set_branches(epoch, points);
                }
            }
            Record::Channel(piece) => channels.restore(now, *piece, None),
            Record::Presence(piece) => channels.restore(now, piece.channel, Some(&piece.roster)),
            Record::Cached { key, cached } => channels.restore_cached(now, &key, cached),
            Record::Skipped { key, offsets } => channels.restore_skipped(&key, offsets),
            Record::Shortened(firsts) => channels.replay_eviction(firsts),
            Record::Whole => attribute_keys(&mut self.keys, channels),
            Record::Create {
                key,
                position,
                forgetful,
            } => channels.replay_create(&key, position, forgetful),
            Record::Publish(performed) => replay_publish(self, now, *performed),
            Record::Append {
                key,
                epoch,
                publication,
            } => {
                let append = Append {
                    key,
                    epoch,
                    publication,
                    from: None,
                    is_unfollowed: false,
                };
                channels.replay_append(now, append, &self.replication);
            }
            Record::Confirm {
                key,
                connection,
                gateway,
            } => channels.rosters.confirm(&key, &gateway, connection),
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
                    let first = FirstResult {
                        position,
                        is_unreplicated: true,
                    };
                    self.keys.replace(now, &idempotency, first, None);
                }
                table_of(self, now, &from, low_mark).replay(sequence, low_mark, result);
            }
            Record::Evict {
                key,
                position,
                skipped,
            } => {
                let is_unreplicated = false;
                channels.evict(
                    now,
                    &key,
                    LastPosition {
                        position,
                        is_unreplicated,
                        skipped,
                    },
                );
            }
            Record::Forget { key } => {
                channels.tombstones.take(&key);
                channels.discard(&[key]);
            }
            Record::Hook(record) => self.hooks.outbox.apply(now, &record),
            // `Replicas` handles these.
            Record::Release(_)
            | Record::Attach(_)
            | Record::Dismiss
            | Record::Sync(_)
            | Record::Fragment(_) => {}
        }
    }

    /// Drops old state at a standby. Channels stay until the owner removes them. `is_served`:
    /// gateways can ask an owner for what they have missed.
    pub fn age(&mut self, now: Timestamp, is_served: bool, quota: &mut Quota) {
        self.channels.age(now, is_served, &self.replication, quota);
        self.keys.expire(now, quota);
        self.revocations.expire(now);
    }

    /// Drops the publish tables of dead gateways at a standby. Because of probes, every gateway
    /// has some.
    pub(crate) fn drop_tables(&mut self, gone: &Gone) {
        self.gateways.remove_dead(gone);
    }

    /// The whole log is replayed. Its gateways end no others, as in [`Record::Begin`]: a gateway may
    /// have restarted with its clock set back, and no node remembers its earlier incarnation.
    pub(crate) fn end_recovery(&mut self) {
        self.gateways.keep_only_tables();
        attribute_keys(&mut self.keys, &self.channels);
    }

    /// The standby stays one, with a new owner. The caller has refused lower fences.
    pub fn attach(&mut self, tenure: Tenure) {
        assert_eq!(
            tenure.shard, self.tenure.shard,
            "a replica belongs to one shard"
        );
        assert!(
            tenure.fence >= self.tenure.fence,
            "the fence of a replica only rises"
        );
        self.tenure = tenure;
    }

    /// The standby becomes the owner. Another standby may stay. Gateways restate their
    /// interest.
    pub fn succeed(&mut self, tenure: Tenure, stays: Option<StandbyProgress>) {
        // The fence may be lower than that of the copy, if this node's map is out of date.
        assert_eq!(
            tenure.shard, self.tenure.shard,
            "a replica belongs to one shard"
        );
        self.tenure = tenure;
        self.replication.begin(stays);
        self.channels.succeed(&mut self.replication);
        forget_lost(&mut self.gateways, &mut self.keys, &self.channels);
    }
}

fn replay_publish(shard: &mut Shard, now: Timestamp, performed: PublishRecord) {
    let PublishRecord {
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
    if let Some(idempotency) = idempotency {
        let first = FirstResult {
            position,
            is_unreplicated: false,
        };
        shard
            .keys
            .replace(now, &idempotency, first, Some(key.app.clone()));
    }
    let append = Append {
        key,
        epoch,
        publication,
        from: Some(&from),
        is_unfollowed,
    };
    shard
        .channels
        .replay_append(now, append, &shard.replication);
    let result = Published::Accepted {
        fence: shard.tenure.fence,
        position,
        copies: 2,
    };
    table_of(shard, now, &from, low_mark).replay(sequence, low_mark, Ok(result));
}

/// The publish table of a gateway. The owner has accepted this incarnation, so it also replaces a higher
/// one: the gateway has restarted with its clock set back.
fn table_of<'a>(
    shard: &'a mut Shard,
    now: Timestamp,
    from: &GatewayRef,
    low_mark: u64,
) -> &'a mut PublishTable {
    let mut following = Following::new(shard, now);
    if let Err(incarnation) = following.meet(from) {
        let id = from.id.clone();
        following.forget(&GatewayRef { id, incarnation });
        following.meet(from).expect("no other incarnation is known");
    }
    shard.gateways.table(from, low_mark)
}

/// Finds the apps of idempotency keys, after all channels have arrived.
fn attribute_keys(keys: &mut Keys, channels: &Channels) {
    keys.attribute(channels.iter().flat_map(|(key, channel)| {
        let epochs = channels.with_earlier(channel.position().epoch);
        epochs.map(|epoch| (epoch, &key.app))
    }));
}

/// Publications in channels that are not replicated are lost with their owner, unless
/// it has handed them over. Forgets the results that refer to lost ones.
fn forget_lost(gateways: &mut Gateways, keys: &mut Keys, channels: &Channels) {
    let mut tables: Vec<&mut PublishTable> = gateways.tables_mut().collect();
    let named = tables.iter().flat_map(|table| table.positions());
    let named = named.chain(keys.unreplicated());
    let mut lost: HashSet<Epoch> = named.map(|position| position.epoch).collect();
    if lost.is_empty() {
        return;
    }
    let in_use = channels.epochs_in_use();
    for epoch in in_use.flat_map(|epoch| channels.with_earlier(epoch)) {
        lost.remove(&epoch);
    }
    let is_lost = |position: &Position| lost.contains(&position.epoch);
    for table in &mut tables {
        table.forget_results_at(is_lost);
    }
    keys.forget(|first| first.is_unreplicated && is_lost(&first.position));
}

#[cfg(test)]
mod tests;
