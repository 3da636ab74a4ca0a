//! The owner's part of a [probe](proto::probe): it waits for all that a publication would wait
//! for, and changes no channel.

use proto::id::GatewayRef;
use proto::message::{PublishResult, Published, Refusal, Sequenced};
use proto::probe::{self, Echo, Rank};

use super::effect::Decision;
use super::interest::Recipients;
use super::record::Record;
use super::{Shard, published};
use crate::cluster::gone::Gone;

impl Shard {
    /// Answers a probe of a gateway that [`Self::meet`] has accepted.
    pub(super) fn probe(
        &mut self,
        from: &GatewayRef,
        place: Sequenced,
        number: u64,
        decisions: &mut Vec<Decision>,
    ) {
        // Otherwise each restart of a single server would add a table to its stored state.
        self.silent
            .retain(|(known, _)| known.id != from.id || known.incarnation >= from.incarnation);
        let result = self.sequenced(from, place, |shard, _| shard.echo(from, number, decisions));
        decisions.push(Decision::Acknowledge {
            to: from.clone(),
            reply: published(place, result),
            allows_one_copy: true,
        });
    }

    /// Refuses the probe if the shard would refuse the publications of any namespace.
    fn echo(
        &mut self,
        from: &GatewayRef,
        number: u64,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        if self.namespaces.requires_standby() && !self.replication.is_protected() {
            return Err(Refusal::NoStandby);
        }
        if self.namespaces.has_durable() {
            if self.is_disk_full {
                return Err(Refusal::DiskFull);
            }
            // It changes nothing, but owner and standbys sync it before the gate opens.
            self.replication.log(|| Record::Keys(Vec::new()));
        }
        let live = self.live_gateways().gateways.iter();
        let others = live.filter(|other| other.id != from.id);
        let rank = Rank {
            index: others.clone().filter(|other| other.id < from.id).count(),
            of: others.count() + 1,
        };
        let fence = self.tenure.fence;
        decisions.push(Decision::Deliver {
            to: Recipients::only(from.clone()),
            is_wide: false,
            entry: Echo { number, rank }.entry(self.tenure.shard, fence),
        });
        Ok(Published::Accepted {
            fence,
            position: probe::POSITION,
            copies: 1,
        })
    }

    /// Drops the publish tables of dead gateways at a standby. Because of probes, every gateway
    /// has some.
    pub(crate) fn drop_tables(&mut self, gone: &Gone) {
        self.silent.retain(|(gateway, _)| !gone.contains(gateway));
        self.gateways.retain(|_, known| !gone.contains(&known.me));
    }
}
