//! Links: the publications that nodes send, and the repair of losses.
//!
//! Lost entries are requested again from the node of the link. Other entries are delivered
//! meanwhile. If a publication arrives too early, its channel waits for the repair instead
//! of asking its owner. Entries that cannot be repaired may belong to any channel of that
//! node, so all its channels are asked for by position.

use proto::channel::ChannelKey;
use proto::codec;
use proto::id::{NodeId, NodeRef};
use proto::message::{Batch, Entry, LinkKind, Repair, Request, SharedBatch, Span};
use proto::position::Position;
use proto::publication::Body;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::nodes::Change;
use super::shared::Answered;
use super::{Edge, Effect, REFRESH_PER_TICK};
use crate::attachment::Ask;

/// The circumstances in which an entry has arrived.
struct Arrival<'a> {
    now: Timestamp,
    from: &'a NodeRef,
    link: LinkKind,
    /// Its number on the link.
    number: u64,
    /// Earlier publications may still arrive without being asked for.
    may_wait: bool,
}

impl Edge {
    /// A batch of a link. `repair`: it was requested again.
    pub(super) fn batch(
        &mut self,
        now: Timestamp,
        batch: &Batch,
        repair: bool,
        effects: &mut Vec<Effect>,
    ) {
        if batch.to == self.me.incarnation {
            self.take_batch(now, LinkKind::Direct, batch, repair, effects);
        }
    }

    /// A batch of a shared link.
    pub(super) fn shared_batch(
        &mut self,
        now: Timestamp,
        shared: &SharedBatch,
        repair: bool,
        effects: &mut Vec<Effect>,
    ) {
        if shared.cluster == self.cluster {
            self.take_batch(now, LinkKind::Shared, &shared.batch, repair, effects);
        }
    }

    fn take_batch(
        &mut self,
        now: Timestamp,
        link: LinkKind,
        batch: &Batch,
        repair: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Some(incoming) = self.nodes.hear(now, &batch.from) else {
            return;
        };
        let receiver = match link {
            LinkKind::Direct => Some(&mut incoming.direct),
            LinkKind::Shared => incoming.shared.receive(now, batch.first, repair),
        };
        let Some(receiver) = receiver else {
            return;
        };
        let mut fresh = std::mem::take(&mut self.fresh);
        let receipt = receiver.receive(now, batch, &mut fresh);
        let last = batch.first.saturating_add(batch.entries.len() as u64);
        let may_wait = incoming.may_bring_earlier(link, last);
        self.sign(now, &batch.from.id, effects);
        if receipt.missed > 0 {
            effects.push(Effect::LinkGap {
                node: batch.from.id.clone(),
                link,
                missed: receipt.missed,
            });
        }
        let entries: usize = fresh.iter().map(ExactSizeIterator::len).sum();
        if repair && entries > 0 {
            effects.push(Effect::LinkRepaired {
                link,
                entries: entries as u64,
            });
        }
        let mut followed = 0;
        for index in fresh.drain(..).flatten() {
            let number = batch.first.saturating_add(index as u64);
            match codec::decode_entry(&batch.entries[index]) {
                Ok(entry) => {
                    let arrival = Arrival {
                        now,
                        from: &batch.from,
                        link,
                        number,
                        may_wait,
                    };
                    followed += u64::from(self.receive(&arrival, entry, effects));
                }
                Err(_) => effects.push(Effect::Malformed),
            }
        }
        self.fresh = fresh;
        if link == LinkKind::Shared && entries > 0 {
            effects.push(Effect::SharedEntries {
                followed,
                other: entries as u64 - followed,
            });
        }
        self.fall_back(&batch.from.id, link, &receipt.lost, effects);
        if receipt.missed > 0 {
            self.tend(now, &batch.from, link, effects);
        }
    }

    /// The node no longer has the entries of its link below this number.
    pub(super) fn unrepairable(
        &mut self,
        node: &NodeId,
        link: LinkKind,
        below: u64,
        effects: &mut Vec<Effect>,
    ) {
        let incoming = self.nodes.incoming(node);
        if let Some(receiver) = incoming.and_then(|it| it.receiver(link)) {
            let lost = receiver.unrepairable(below);
            self.fall_back(node, link, &lost, effects);
        }
    }

    /// A node knows whether this gateway relies on its shared link.
    pub(super) fn read_shared(
        &mut self,
        now: Timestamp,
        node: &NodeRef,
        (version, next): (u64, u64),
        effects: &mut Vec<Effect>,
    ) {
        let Some(incoming) = self.nodes.incoming(&node.id) else {
            return;
        };
        match incoming.shared.answered(now, version, next) {
            Answered::Nothing | Answered::Left { complete: true } => {}
            Answered::Missed(missed) => {
                effects.push(Effect::LinkGap {
                    node: node.id.clone(),
                    link: LinkKind::Shared,
                    missed,
                });
                self.tend(now, node, LinkKind::Shared, effects);
            }
            Answered::Left { complete: false } => self.refresh_all_of(&node.id),
        }
    }

    /// A node has sent a batch or a beat.
    pub(super) fn sign(&mut self, now: Timestamp, node: &NodeId, effects: &mut Vec<Effect>) {
        if self.nodes.sign(now, node) {
            effects.push(Effect::Silence {
                node: node.clone(),
                silent: false,
            });
        }
    }

    /// Nodes that have sent batches or beats before and are silent now.
    pub fn silent_nodes(&self) -> usize {
        self.nodes.silent()
    }

    pub(super) fn tick_links(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for change in self.nodes.tick(now) {
            match change {
                Change::Silent(node) => effects.push(Effect::Silence { node, silent: true }),
                Change::Old(node) => {
                    // Owners stay, because the last number of their link is needed.
                    if !self.shards.iter().any(|shard| shard.owner.id == node) {
                        self.nodes.forget(&node);
                    }
                }
            }
        }
        for (node, link) in self.nodes.with_holes() {
            self.tend(now, &node, link, effects);
        }
        for (node, request) in self.nodes.reading(now, &mut self.version) {
            effects.push(Effect::Request {
                node,
                request: Request::ReadShared(request),
            });
        }
        self.end_waits(now);
    }

    /// Requests lost entries again, or gives them up, when it is time.
    fn tend(&mut self, now: Timestamp, node: &NodeRef, link: LinkKind, effects: &mut Vec<Effect>) {
        let incoming = self.nodes.incoming(&node.id);
        let Some(receiver) = incoming.and_then(|it| it.receiver(link)) else {
            return;
        };
        let due = receiver.due(now);
        if !due.ask.is_empty() {
            effects.push(Effect::Request {
                node: node.id.clone(),
                request: Request::Repair(Repair {
                    node: node.incarnation,
                    spans: due.ask,
                    link,
                }),
            });
        }
        self.fall_back(&node.id, link, &due.lost, effects);
    }

    fn fall_back(
        &mut self,
        node: &NodeId,
        link: LinkKind,
        lost: &[Span],
        effects: &mut Vec<Effect>,
    ) {
        if lost.is_empty() {
            return;
        }
        effects.push(Effect::LinkFallback {
            node: node.clone(),
            link,
            lost: lost
                .iter()
                .fold(0, |sum, span| span.count.saturating_add(sum)),
        });
        self.refresh_all_of(node);
    }

    /// Asks for channels whose repair did not bring the missing publications.
    fn end_waits(&mut self, now: Timestamp) {
        for ((id, key), reached) in self.nodes.done_waiting(now) {
            let position = self.shards[usize::from(id.0)]
                .channels
                .get(&key)
                .and_then(|channel| channel.position());
            let behind = |p: Position| p.epoch == reached.epoch && p.offset < reached.offset;
            if position.is_some_and(behind) {
                self.refresh_later(id, key);
            }
        }
        for (id, key) in self.nodes.take_adrift() {
            self.refresh_later(id, key);
        }
    }

    /// Returns whether this gateway follows the channel.
    fn receive(&mut self, arrival: &Arrival<'_>, entry: Entry, effects: &mut Vec<Effect>) -> bool {
        let (now, from) = (arrival.now, arrival.from);

        let Entry {
            shard: id,
            fence,
            key,
            epoch,
            publication,
        } = entry;
        if self
            .shards
            .get(usize::from(id.0))
            .is_none_or(|shard| fence < shard.floor)
        {
            return false;
        }
        self.heard_from_owner(now, id, from, fence, None, effects);
        if let Body::Echo(echo) = publication.body {
            self.echoed(now, &from.id, echo, effects);
            return false;
        }
        let offset = publication.offset;
        let (mut waits, mut follows) = (false, false);
        self.change(now, id, &key, effects, |attachment, steps| {
            follows = true;
            let before = attachment.position();
            let early = |p: Position| p.epoch == epoch && offset > p.offset.next();
            let ask = attachment.receive(now, epoch, publication, steps);
            waits = ask == Ask::Join && arrival.may_wait && before.is_some_and(early);
            if waits { Ask::No } else { ask }
        });
        if waits {
            let position = Position { epoch, offset };
            let channel = (id, key);
            let entry = (arrival.link, arrival.number);
            let incoming = self.nodes.incoming(&from.id);
            if !incoming.is_some_and(|it| it.wait(now, entry, channel.clone(), position)) {
                self.refresh_later(channel.0, channel.1);
            }
        }
        follows
    }

    /// A link has lost entries. Any channel of that node may have missed something.
    fn refresh_all_of(&mut self, node: &NodeId) {
        let mut keys: Vec<(ShardId, ChannelKey)> = self
            .shards
            .iter()
            .filter(|shard| shard.owner.id == *node)
            .flat_map(|shard| shard.channels.keys().map(|key| (shard.id, key.clone())))
            .collect();
        // The order is fixed, and channels that wait already keep their place. Otherwise
        // repeated losses could delay a channel forever.
        keys.sort_unstable();
        for (id, key) in keys {
            self.refresh_later(id, key);
        }
    }

    pub(super) fn refresh_later(&mut self, id: ShardId, key: ChannelKey) {
        if self.refreshing.insert((id, key.clone())) {
            self.refresh.push_back((id, key));
        }
    }

    pub(super) fn tick_refresh(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for _ in 0..REFRESH_PER_TICK.min(self.refresh.len()) {
            let Some(next) = self.refresh.pop_front() else {
                break;
            };
            // It may have been asked for in the meantime.
            if !self.refreshing.remove(&next) {
                continue;
            }
            let (id, key) = next;
            let restates = self.restates(id, &key);
            self.change(now, id, &key, effects, |attachment, _| {
                if restates {
                    attachment.restate()
                } else {
                    attachment.refresh()
                }
            });
        }
    }
}
