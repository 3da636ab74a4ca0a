//! Connects the [`Prober`] to the uplinks and links, which treat probes like publications.

use proto::id::NodeId;
use proto::message::CommandKind;
use proto::probe::{self, Echo};
use proto::time::Timestamp;

use super::{Edge, Effect};
use crate::prober::{self, Prober, Record};
use crate::uplink::{Answer, Order, Ticket};

/// Set in the ticket of a probe, beside its number. Other tickets count from 1.
const PROBE: u64 = 1 << 63;

/// The probes of an edge.
#[derive(Debug)]
pub(super) struct Probing {
    prober: Prober,
    /// Whether the prober knows the present owners.
    pub(super) knows_owners: bool,
    effects: Vec<prober::Effect>,
}

impl Edge {
    pub(super) fn set_probing(&mut self, now: Timestamp, is_on: bool, effects: &mut Vec<Effect>) {
        self.probing = is_on.then(|| Probing {
            prober: Prober::new(now, self.map_version),
            knows_owners: false,
            effects: Vec::new(),
        });
        effects.push(Effect::Probes(Record::default()));
        self.tick_probes(now, effects);
    }

    pub(super) fn tick_probes(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let Some(probing) = &mut self.probing else {
            return;
        };
        if !std::mem::replace(&mut probing.knows_owners, true) {
            let owners = self.shards.iter().map(|shard| (shard.id, &shard.owner.id));
            probing.prober.set_owners(owners);
        }
        let is_silent = |node: &NodeId| self.nodes.is_silent(node);
        probing
            .prober
            .tick(now, self.map_version, is_silent, &mut probing.effects);
        for effect in std::mem::take(&mut probing.effects) {
            match effect {
                prober::Effect::Send(number, shard) => {
                    let order = Order::command(probe::key().clone(), CommandKind::Probe(number));
                    self.publish_in(now, shard, Ticket(PROBE | number), order, effects);
                }
                prober::Effect::Ended(outcome) => effects.push(Effect::Probed(outcome)),
                prober::Effect::Record(record) => effects.push(Effect::Probes(record)),
            }
        }
    }

    /// Passes an answer to its publisher, or to the prober. `is_skipped`: the owner has closed the
    /// sequence number without a publication.
    pub(super) fn answer_publisher(
        &mut self,
        now: Timestamp,
        (ticket, result): Answer,
        is_skipped: bool,
        effects: &mut Vec<Effect>,
    ) {
        if ticket.0 & PROBE == 0 {
            effects.push(Effect::PublishReply((ticket, result)));
        } else if let Some(Probing {
            prober, effects, ..
        }) = &mut self.probing
        {
            let answer = match result {
                Ok(_) => prober::Answer::Accepted,
                Err(_) if is_skipped => prober::Answer::Skipped,
                Err(code) => prober::Answer::Failed(code),
            };
            prober.answered(now, ticket.0 & !PROBE, answer, effects);
        }
    }

    /// An echo  has arrived by the link.
    pub(super) fn echoed(
        &mut self,
        now: Timestamp,
        from: &NodeId,
        echo: Echo,
        effects: &mut Vec<Effect>,
    ) {
        if !echo.is_valid() {
            effects.push(Effect::Malformed);
            return;
        }
        if let Some(probing) = &mut self.probing {
            probing
                .prober
                .returned(now, from, echo, &mut probing.effects);
        }
        // At once, so that a gateway has its evidence right after the start.
        self.tick_probes(now, effects);
    }
}
