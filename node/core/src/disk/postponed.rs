//! An echo whose confirmations all wait for the disk says little, and would wake the owner once more for
//! each publication. So it is postponed, and its time leaves together with the confirmations.
//!
//! It leaves at the next tick otherwise, and an owner gets some echo every 25 ms. So a slow disk
//! still ends no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::NodeId;
use proto::time::Timestamp;

use crate::budget::Refused;
use crate::serving::pairs::{Echo, FEW_BYTES};

/// An echo is postponed only if its owner has had one of a batch that is younger than this.
const PACE: Duration = Duration::from_millis(25);

/// The postponed echoes of a standby: the newest one for each owner.
#[derive(Debug, Default)]
pub struct Postponed(BTreeMap<NodeId, Owner>);

#[derive(Debug)]
struct Owner {
    /// When the last batch arrived whose time has gone back.
    echoed_at: Timestamp,
    /// What that echo said.
    refused_apps: Refused,
    /// The bytes of the records since then.
    bytes: usize,
    /// With the arrival of its batch.
    echo: Option<(Timestamp, Echo)>,
}

impl Postponed {
    /// Takes the answer to a batch, and returns it if it has to leave now. `held_bytes`: those of the batch,
    /// if its confirmations wait for the disk.
    pub fn answer(
        &mut self,
        now: Timestamp,
        echo: Echo,
        held_bytes: Option<usize>,
    ) -> Option<Echo> {
        let has_news = !(echo.refused.is_empty()
            && echo.confirmed.is_empty()
            && echo.lost.is_empty()
            && echo.synced.is_empty());
        if let Some((owner, bytes)) = self.0.get_mut(&echo.to.id).zip(held_bytes)
            && !has_news
            && echo.refused_apps == owner.refused_apps
            && now.since(owner.echoed_at) < PACE
            // The echo also opens the owner's window for records.
            && owner.bytes + bytes <= FEW_BYTES
        {
            owner.bytes += bytes;
            owner.echo = Some((now, echo));
            return None;
        }
        // Its time stands for the earlier batches too.
        let owner = Owner {
            echoed_at: now,
            refused_apps: echo.refused_apps.clone(),
            bytes: 0,
            echo: None,
        };
        self.0.insert(echo.to.id.clone(), owner);
        Some(echo)
    }

    /// Lets an echo that has waited for the disk carry the time of a postponed one.
    pub fn add_time(&mut self, synced: &mut Echo) {
        let owner = self.0.get_mut(&synced.to.id);
        let is_same = |owner: &&mut Owner| {
            owner
                .echo
                .as_ref()
                .is_some_and(|(_, echo)| echo.to == synced.to)
        };
        if let Some(echo) = owner.filter(is_same).and_then(Owner::release) {
            (synced.sent_at, synced.refused_apps) = (echo.sent_at, echo.refused_apps);
        }
    }

    /// Time has passed. Returns all postponed echoes.
    pub fn tick(&mut self, now: Timestamp) -> impl Iterator<Item = Echo> {
        (self.0).retain(|_, owner| owner.echo.is_some() || now.since(owner.echoed_at) < PACE);
        self.0.values_mut().filter_map(Owner::release)
    }

    /// The stream of an owner has ended. It may have lost a refusal, which no later time may overtake.
    pub fn forget(&mut self, owner: &NodeId) {
        self.0.remove(owner);
    }

    /// There is a new map. An echo extends a lease only together with the refusals that follow from it.
    pub fn forget_all(&mut self) {
        self.0.clear();
    }
}

impl Owner {
    fn release(&mut self) -> Option<Echo> {
        let (arrived_at, echo) = self.echo.take()?;
        (self.echoed_at, self.bytes) = (arrived_at, 0);
        Some(echo)
    }
}

#[cfg(test)]
mod tests {
    use proto::id::{Incarnation, NodeRef};
    use proto::shard::{Fence, ShardId};

    use super::*;

    const SMALL: Option<usize> = Some(200);

    fn echo(sent_at: u64) -> Echo {
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        Echo {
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

    /// The first echo has left, and that of the batch at 2 ms waits.
    fn with_one_waiting() -> Postponed {
        let mut postponed = Postponed::default();
        assert_eq!(
            postponed.answer(Timestamp(1), echo(1), SMALL),
            Some(echo(1))
        );
        assert_eq!(postponed.answer(Timestamp(2), echo(2), SMALL), None);
        postponed
    }

    fn time_with_sync(postponed: &mut Postponed) -> u64 {
        let mut synced = echo(0);
        postponed.add_time(&mut synced);
        synced.sent_at
    }

    #[test]
    fn the_newest_time_leaves_once_with_a_sync_or_a_tick() {
        let mut postponed = with_one_waiting();
        assert_eq!(postponed.answer(Timestamp(3), echo(3), SMALL), None);
        assert_eq!([(); 2].map(|()| time_with_sync(&mut postponed)), [3, 0]);
        assert_eq!(postponed.answer(Timestamp(4), echo(4), SMALL), None);
        assert_eq!(Vec::from_iter(postponed.tick(Timestamp(100))), [echo(4)]);
        assert_eq!(time_with_sync(&mut postponed), 0);
    }

    #[test]
    fn an_owner_hears_from_a_standby_whose_disk_hangs() {
        let mut postponed = Postponed::default();
        let sent =
            (1..100).filter(|at| postponed.answer(Timestamp(*at), echo(*at), SMALL).is_some());
        assert_eq!(Vec::from_iter(sent), [1, 26, 51, 76]);
    }

    #[test]
    fn news_beats_and_large_batches_are_answered_at_once() {
        let shards = vec![(ShardId(1), Fence(2))];
        for (echo, bytes) in [
            (
                Echo {
                    refused: shards.clone(),
                    ..echo(3)
                },
                SMALL,
            ),
            (
                Echo {
                    lost: shards,
                    ..echo(3)
                },
                SMALL,
            ),
            (
                Echo {
                    refused_apps: Refused::All,
                    ..echo(3)
                },
                SMALL,
            ),
            (echo(3), None),
            (echo(3), Some(FEW_BYTES)),
        ] {
            let mut postponed = with_one_waiting();
            assert_eq!(
                postponed.answer(Timestamp(3), echo.clone(), bytes),
                Some(echo)
            );
            assert_eq!(time_with_sync(&mut postponed), 0);
        }
    }

    #[test]
    fn no_time_survives_its_stream_or_its_map() {
        let (mut left, mut remapped) = (with_one_waiting(), with_one_waiting());
        left.forget(&echo(0).to.id);
        remapped.forget_all();
        assert_eq!([&mut left, &mut remapped].map(time_with_sync), [0, 0]);
    }
}
