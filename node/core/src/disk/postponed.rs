//! An ack whose confirmations all wait for the disk says little, and would wake the owner once more for
//! each publication. So it is postponed, and its time leaves together with the confirmations.
//!
//! It leaves at the next tick otherwise, and an owner gets some ack every 25 ms. So a slow disk
//! still ends no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::NodeId;
use proto::time::Timestamp;

use crate::budget::Refused;
use crate::serving::pairs::{Ack, FEW_BYTES};

/// An ack is postponed only if its owner has had one of a batch that is younger than this.
const PACE: Duration = Duration::from_millis(25);

/// The postponed acks of a standby: the newest one for each owner.
#[derive(Debug, Default)]
pub struct Postponed(BTreeMap<NodeId, Owner>);

#[derive(Debug)]
struct Owner {
    /// When the last batch arrived whose time has gone back.
    echoed_at: Timestamp,
    /// What that ack said.
    refused_apps: Refused,
    /// The bytes of the records since then.
    bytes: usize,
    /// With the arrival of its batch.
    ack: Option<(Timestamp, Ack)>,
}

impl Postponed {
    /// Takes the answer to a batch, and returns it if it has to leave now. `held_bytes`: those of the batch,
    /// if its confirmations wait for the disk.
    pub fn answer(&mut self, now: Timestamp, ack: Ack, held_bytes: Option<usize>) -> Option<Ack> {
        let has_news = !(ack.refused.is_empty()
            && ack.confirmed.is_empty()
            && ack.lost.is_empty()
            && ack.synced.is_empty());
        if let Some((owner, bytes)) = self.0.get_mut(&ack.to.id).zip(held_bytes)
            && !has_news
            && ack.refused_apps == owner.refused_apps
            && now.since(owner.echoed_at) < PACE
            // The ack also opens the owner's window for records.
            && owner.bytes + bytes <= FEW_BYTES
        {
            owner.bytes += bytes;
            owner.ack = Some((now, ack));
            return None;
        }
        // Its time stands for the earlier batches too.
        let owner = Owner {
            echoed_at: now,
            refused_apps: ack.refused_apps.clone(),
            bytes: 0,
            ack: None,
        };
        self.0.insert(ack.to.id.clone(), owner);
        Some(ack)
    }

    /// Lets an ack that has waited for the disk carry the time of a postponed one.
    pub fn add_time(&mut self, synced: &mut Ack) {
        let owner = self.0.get_mut(&synced.to.id);
        let is_same = |owner: &&mut Owner| {
            owner
                .ack
                .as_ref()
                .is_some_and(|(_, ack)| ack.to == synced.to)
        };
        if let Some(ack) = owner.filter(is_same).and_then(Owner::release) {
            (synced.sent_at, synced.refused_apps) = (ack.sent_at, ack.refused_apps);
        }
    }

    /// Time has passed. Returns all postponed acks.
    pub fn tick(&mut self, now: Timestamp) -> impl Iterator<Item = Ack> {
        (self.0).retain(|_, owner| owner.ack.is_some() || now.since(owner.echoed_at) < PACE);
        self.0.values_mut().filter_map(Owner::release)
    }

    /// The stream of an owner has ended. It may have lost a refusal, which no later time may overtake.
    pub fn forget(&mut self, owner: &NodeId) {
        self.0.remove(owner);
    }

    /// There is a new map. An ack extends a lease only together with the refusals that follow from it.
    pub fn forget_all(&mut self) {
        self.0.clear();
    }
}

impl Owner {
    fn release(&mut self) -> Option<Ack> {
        let (arrived_at, ack) = self.ack.take()?;
        (self.echoed_at, self.bytes) = (arrived_at, 0);
        Some(ack)
    }
}

#[cfg(test)]
mod tests {
    use proto::id::{Incarnation, NodeRef};
    use proto::shard::{Fence, ShardId};

    use super::*;

    const SMALL: Option<usize> = Some(200);

    fn ack(sent_at: u64) -> Ack {
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        Ack {
            from: node.clone(),
            to: node,
            sent_at,
            refused: Vec::new(),
            confirmed: Vec::new(),
            lost: Vec::new(),
            synced: Vec::new(),
            refused_apps: Refused::None,
        }
    }

    /// The first ack has left, and that of the batch at 2 ms waits.
    fn with_one_waiting() -> Postponed {
        let mut postponed = Postponed::default();
        assert_eq!(postponed.answer(Timestamp(1), ack(1), SMALL), Some(ack(1)));
        assert_eq!(postponed.answer(Timestamp(2), ack(2), SMALL), None);
        postponed
    }

    fn time_with_sync(postponed: &mut Postponed) -> u64 {
        let mut synced = ack(0);
        postponed.add_time(&mut synced);
        synced.sent_at
    }

    #[test]
    fn the_newest_time_leaves_once_with_a_sync_or_a_tick() {
        let mut postponed = with_one_waiting();
        assert_eq!(postponed.answer(Timestamp(3), ack(3), SMALL), None);
        assert_eq!([(); 2].map(|()| time_with_sync(&mut postponed)), [3, 0]);
        assert_eq!(postponed.answer(Timestamp(4), ack(4), SMALL), None);
        assert_eq!(Vec::from_iter(postponed.tick(Timestamp(100))), [ack(4)]);
        assert_eq!(time_with_sync(&mut postponed), 0);
    }

    #[test]
    fn an_owner_hears_from_a_standby_whose_disk_hangs() {
        let mut postponed = Postponed::default();
        let sent =
            (1..100).filter(|at| postponed.answer(Timestamp(*at), ack(*at), SMALL).is_some());
        assert_eq!(Vec::from_iter(sent), [1, 26, 51, 76]);
    }

    #[test]
    fn news_beats_and_large_batches_are_answered_at_once() {
        let shards = vec![(ShardId(1), Fence(2))];
        for (ack, bytes) in [
            (
                Ack {
                    refused: shards.clone(),
                    ..ack(3)
                },
                SMALL,
            ),
            (
                Ack {
                    lost: shards,
                    ..ack(3)
                },
                SMALL,
            ),
            (
                Ack {
                    refused_apps: Refused::All,
                    ..ack(3)
                },
                SMALL,
            ),
            (ack(3), None),
            (ack(3), Some(FEW_BYTES)),
        ] {
            let mut postponed = with_one_waiting();
            assert_eq!(
                postponed.answer(Timestamp(3), ack.clone(), bytes),
                Some(ack)
            );
            assert_eq!(time_with_sync(&mut postponed), 0);
        }
    }

    #[test]
    fn no_time_survives_its_stream_or_its_map() {
        let (mut left, mut remapped) = (with_one_waiting(), with_one_waiting());
        left.forget(&ack(0).to.id);
        remapped.forget_all();
        assert_eq!([&mut left, &mut remapped].map(time_with_sync), [0, 0]);
    }
}
