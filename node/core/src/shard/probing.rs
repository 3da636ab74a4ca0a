//! The owner's part of a [probe](proto::probe): it waits for all that a publication would wait
//! for, and changes no channel.

use proto::id::GatewayRef;
use proto::message::Refusal;
use proto::namespace::Namespaces;
use proto::probe::{self, Echo, Rank};

use super::capacity::Capacity;
use super::census::Census;
use super::effect::Decision;
use super::interest::Recipients;
use super::outcome::Outcome;
use super::record::Record;
use super::replication::Replication;
use super::{Shard, Tenure};

/// Answers probes.
pub(super) struct Probing<'a> {
    tenure: &'a Tenure,
    namespaces: &'a Namespaces,
    census: &'a Census,
    capacity: &'a Capacity,
    replication: &'a mut Replication,
}

impl<'a> Probing<'a> {
    pub(super) fn new(shard: &'a mut Shard) -> Self {
        Self {
            tenure: &shard.tenure,
            namespaces: &shard.channels.namespaces,
            census: &shard.gateways.census,
            capacity: &shard.capacity,
            replication: &mut shard.replication,
        }
    }

    /// Refuses the probe if the shard would refuse the publications of any namespace.
    pub(super) fn echo(
        self,
        from: &GatewayRef,
        number: u64,
        decisions: &mut Vec<Decision>,
    ) -> Result<Outcome, Refusal> {
        if self.namespaces.requires_standby() && !self.replication.is_protected() {
            return Err(Refusal::NoStandby);
        }
        if self.namespaces.has_durable() {
            if self.capacity.is_disk_full {
                return Err(Refusal::DiskFull);
            }
            // It changes nothing, but owner and standbys sync it before the gate opens.
            self.replication.log(|| Record::Keys(Vec::new()));
        }
        let live = self.census.live().gateways.iter();
        let others = live.filter(|other| other.id != from.id);
        let rank = Rank {
            index: others.clone().filter(|other| other.id < from.id).count(),
            of: others.count() + 1,
        };
        decisions.push(Decision::Deliver {
            to: Recipients::only(from.clone()),
            is_wide: false,
            entry: Echo { number, rank }.entry(self.tenure.shard, self.tenure.fence),
        });
        Ok(Outcome::Accepted(probe::POSITION))
    }
}
