//! Links: the publications that nodes send, and the repair of losses.
//!
//! Lost entries are requested again from the node of the link. Other entries are delivered
//! meanwhile. If a publication arrives too early, its channel waits for the repair instead
//! of asking its owner. Entries that cannot be repaired may belong to any channel of that
//! node, so all its channels are asked for by position.

use proto::codec;
use proto::id::{NodeId, NodeRef};
use proto::message::{Batch, Entry, LinkKind, Span};
use proto::position::Position;
use proto::publication::Body;
use proto::time::Timestamp;

use super::context::ChannelAddress;
use super::incoming::EntryNumber;
use super::shared::Answered;
use super::{Edge, Effect};
use crate::attachment::Ask;

/// The circumstances in which an entry has arrived.
struct Arrival<'a> {
    from: &'a NodeRef,
    entry: EntryNumber,
    /// Whether earlier publications may still arrive without being asked for.
    may_wait: bool,
}

impl Edge {
    /// Takes a batch of a link. `is_repair`: it was requested again.
    pub(super) fn receive_batch(
        &mut self,
        now: Timestamp,
        link: LinkKind,
        batch: &Batch,
        is_repair: bool,
        effects: &mut Vec<Effect>,
    ) {
        let from = &batch.from;
        let Some(incoming) = self.nodes.hear(now, from) else {
            return;
        };
        let receiver = match link {
            LinkKind::Direct => Some(&mut incoming.direct),
            LinkKind::Shared => incoming.shared.receive(now, batch.first, is_repair),
        };
        let Some(receiver) = receiver else {
            return;
        };
        let number = |index: usize| batch.first.saturating_add(index as u64);
        if link == LinkKind::Direct && !is_repair {
            let is_behind = number(batch.entries.len()) < receiver.next();
            self.continuity.batch(now, from, is_behind);
        }
        let mut fresh = std::mem::take(&mut self.fresh);
        let receipt = receiver.receive(now, batch, &mut fresh);
        let may_wait = incoming.may_bring_earlier(link, number(batch.entries.len()));
        self.nodes.sign(now, &from.id, effects);
        if receipt.missed > 0 {
            effects.push(Effect::LinkGap {
                node: from.id.clone(),
                link,
                missed: receipt.missed,
            });
        }
        let entries: u64 = fresh.iter().map(|range| range.len() as u64).sum();
        if is_repair && entries > 0 {
            effects.push(Effect::LinkRepaired { link, entries });
        }
        let mut followed = 0;
        for index in fresh.drain(..).flatten() {
            let entry = EntryNumber {
                link,
                number: number(index),
            };
            let arrival = Arrival {
                from,
                entry,
                may_wait,
            };
            match codec::decode_entry(&batch.entries[index]) {
                Ok(entry) => {
                    followed += u64::from(self.receive_entry(now, &arrival, entry, effects))
                }
                Err(_) => effects.push(Effect::Malformed),
            }
        }
        self.fresh = fresh;
        if link == LinkKind::Shared && entries > 0 {
            let other = entries - followed;
            effects.push(Effect::SharedEntries { followed, other });
        }
        self.fall_back(now, &from.id, link, &receipt.lost, effects);
        if receipt.missed > 0 {
            self.repair(now, from, link, effects);
        }
    }

    /// The node no longer has the entries of its link below this number.
    pub(super) fn unrepairable(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        link: LinkKind,
        below: u64,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(receiver) = self.nodes.receiver(node, link) {
            let lost = receiver.unrepairable(below);
            self.fall_back(now, node, link, &lost, effects);
        }
    }

    /// A node knows whether this gateway relies on its shared link.
    pub(super) fn read_shared(
        &mut self,
        now: Timestamp,
        node: &NodeRef,
        version: u64,
        next: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(incoming) = self.nodes.incoming(&node.id) else {
            return;
        };
        match incoming.shared.answered(now, version, next) {
            Answered::Nothing | Answered::Left { complete: true } => {}
            Answered::Missed(missed) => {
                let link = LinkKind::Shared;
                effects.push(Effect::LinkGap {
                    node: node.id.clone(),
                    link,
                    missed,
                });
                self.repair(now, node, link, effects);
            }
            Answered::Left { complete: false } => {
                self.following(now, effects).refresh_node(&node.id)
            }
        }
    }

    pub(super) fn tick_links(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.nodes.tick(now, &self.owners, effects);
        for (node, link) in self.nodes.with_holes() {
            self.repair(now, &node, link, effects);
        }
        self.nodes.read_shared(now, &mut self.versions, effects);
        for (channel, expected) in self.nodes.done_waiting(now) {
            self.following(now, effects)
                .refresh_if_behind(&channel, expected);
        }
        for channel in self.nodes.take_adrift() {
            self.following(now, effects).refresh(&channel);
        }
    }

    /// Returns whether this gateway follows the channel.
    fn receive_entry(
        &mut self,
        now: Timestamp,
        arrival: &Arrival<'_>,
        entry: Entry,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Entry {
            shard,
            fence,
            key,
            epoch,
            publication,
        } = entry;
        if self
            .owners
            .get(shard)
            .is_none_or(|route| fence < route.floor)
        {
            return false;
        }
        if self.owners.hear(shard, arrival.from, fence) {
            self.change_owner(now, shard, effects);
        }
        if let Body::Echo(echo) = publication.body {
            if echo.is_valid() {
                self.probing.echo(now, &arrival.from.id, echo);
                // At once, so that a gateway has its evidence right after the start.
                self.tick_probes(now, effects);
            } else {
                effects.push(Effect::Malformed);
            }
            return false;
        }
        let (channel, offset) = (ChannelAddress { shard, key }, publication.offset);
        let (mut waits, mut is_followed) = (false, false);
        self.following(now, effects)
            .change(&channel, |attachment, steps| {
                is_followed = true;
                let before = attachment.position();
                let is_early =
                    |before: Position| before.epoch == epoch && offset > before.offset.next();
                let ask = attachment.receive(now, epoch, publication, steps);
                waits = ask == Ask::Join && arrival.may_wait && before.is_some_and(is_early);
                if waits { Ask::No } else { ask }
            });
        if waits {
            let position = Position { epoch, offset };
            let incoming = self.nodes.incoming(&arrival.from.id);
            if !incoming.is_some_and(|incoming| {
                incoming.wait(now, arrival.entry, channel.clone(), position)
            }) {
                self.following(now, effects).refresh(&channel);
            }
        }
        is_followed
    }

    /// Requests lost entries again, or gives them up, when it is time.
    fn repair(
        &mut self,
        now: Timestamp,
        node: &NodeRef,
        link: LinkKind,
        effects: &mut Vec<Effect>,
    ) {
        let lost = self.nodes.repair(now, node, link, effects);
        self.fall_back(now, &node.id, link, &lost, effects);
    }

    /// Asks for the channels of a node by position, if entries of its link are lost for good.
    fn fall_back(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        link: LinkKind,
        lost: &[Span],
        effects: &mut Vec<Effect>,
    ) {
        if !lost.is_empty() {
            let lost = lost
                .iter()
                .fold(0, |sum, span| span.count.saturating_add(sum));
            effects.push(Effect::LinkFallback {
                node: node.clone(),
                link,
                lost,
            });
            self.following(now, effects).refresh_node(node);
        }
    }
}
