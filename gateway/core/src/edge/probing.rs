//! Connects the [`Prober`] to the uplinks and links, which treat probes like publications.

use proto::id::NodeId;
use proto::message::CommandKind;
use proto::probe::{self, Echo};
use proto::time::Timestamp;

use super::effect::Effect;
use super::nodes::Nodes;
use super::owners::Owners;
use super::uplinks::Uplinks;
use crate::prober::{self, Prober};
use crate::uplink::{Answer, OwnerRequest, Ticket};

/// Set in the ticket of a probe, beside its number. Other tickets count from 1.
const PROBE: u64 = 1 << 63;

/// The probes of an edge. The default sends none.
#[derive(Debug, Default)]
pub(super) struct Probing {
    prober: Option<Prober>,
    /// Whether the prober knows the present owners.
    knows_owners: bool,
    /// What the prober has decided since the last tick.
    decisions: Vec<prober::Effect>,
}

impl Probing {
    pub(super) fn new(prober: Option<Prober>) -> Self {
        Self {
            prober,
            ..Self::default()
        }
    }

    pub(super) fn change_owner(&mut self) {
        self.knows_owners = false;
    }

    /// Sends the probes that are due, and reports their results.
    pub(super) fn tick(
        &mut self,
        now: Timestamp,
        map_version: u64,
        owners: &Owners,
        nodes: &Nodes,
        uplinks: &mut Uplinks,
        effects: &mut Vec<Effect>,
    ) {
        let Some(prober) = &mut self.prober else {
            return;
        };
        if !std::mem::replace(&mut self.knows_owners, true) {
            prober.set_owners(owners.iter().map(|route| (route.shard, &route.owner.id)));
        }
        prober.tick(
            now,
            map_version,
            |node| nodes.is_silent(node),
            &mut self.decisions,
        );
        for decision in std::mem::take(&mut self.decisions) {
            match decision {
                prober::Effect::Send(number, shard) => {
                    let ticket = Ticket(PROBE | number);
                    let order =
                        OwnerRequest::command(probe::key().clone(), CommandKind::Probe(number));
                    let queued = uplinks.change(now, &owners[shard], effects, |uplink, _| {
                        uplink.push(now, ticket, order)
                    });
                    if let Err(code) = queued {
                        self.answer(now, (ticket, Err(code)), false, effects);
                    }
                }
                prober::Effect::Ended(outcome) => effects.push(Effect::Probed(outcome)),
                prober::Effect::Record(record) => effects.push(Effect::Probes(record)),
            }
        }
    }

    /// Passes an answer to its publisher, or to the prober. `is_skipped`: the owner has closed the
    /// sequence number without a publication.
    pub(super) fn answer(
        &mut self,
        now: Timestamp,
        (ticket, result): Answer,
        is_skipped: bool,
        effects: &mut Vec<Effect>,
    ) {
        if ticket.0 & PROBE == 0 {
            effects.push(Effect::PublishReply((ticket, result)));
        } else if let Some(prober) = &mut self.prober {
            let answer = match result {
                Ok(_) => prober::Answer::Accepted,
                Err(_) if is_skipped => prober::Answer::Skipped,
                Err(code) => prober::Answer::Failed(code),
            };
            prober.answered(now, ticket.0 & !PROBE, answer, &mut self.decisions);
        }
    }

    /// A valid echo has arrived by the link.
    pub(super) fn echo(&mut self, now: Timestamp, from: &NodeId, echo: Echo) {
        if let Some(prober) = &mut self.prober {
            prober.returned(now, from, echo, &mut self.decisions);
        }
    }
}
