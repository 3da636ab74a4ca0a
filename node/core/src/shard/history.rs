//! The history of a channel: a ring with limits on count, age and bytes.
//!
//! A publication that exceeds these limits is **retired**. It stays in the ring while
//! the shard's repair log needs it: a gateway that lost it on the bus can get it again,
//! a client cannot. History and repair log share one ring, because both contain the
//! latest publications.
//!
//! Joins, leaves and transient messages do not count against these limits, and never displace a
//! message. Beyond a bound of their own, the oldest of them leave **holes** in the ring. The repair
//! log has no holes.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

use proto::channel::ChannelKind;
use proto::namespace::HistoryLimits;
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

pub use missed::Past;

mod missed;

/// Most entries of a history that its limits do not count, unless the repair log has more.
pub const UNCOUNTED_MAX: u32 = 16_384;
/// Most bytes of the joins and leaves among them.
const MEMBER_BYTES_MAX: usize = 2 * 1_024 * 1_024;

/// The memory of an entry in the repair log, with the names in it.
const REPAIR_ENTRY_BYTES: usize = 160;

/// The latest publications of a channel, up to its head.
#[derive(Debug, Default)]
pub struct History {
    ring: VecDeque<(Timestamp, Arc<Publication>)>,
    /// The bytes of all counted publications that are not retired.
    bytes: usize,
    /// How many publications, at the front, are retired.
    retired: u32,
    /// How many publications, at the back, are in the repair log.
    held: u32,
    exceptions: Option<Box<Exceptions>>,
    /// The [`memory`] of all publications, and of those in the repair log.
    memory: usize,
    held_memory: usize,
    /// No retired message was added later. `None`: it is not known.
    retired_until: Option<NonZeroU64>,
}

/// What few histories have. It is in a box, so that the other channels stay small.
#[derive(Debug, Default)]
struct Exceptions {
    /// Whether joins and leaves count like messages, because clients that return need them.
    counts_members: bool,
    /// The bytes of the joins and leaves that are uncounted and not retired.
    member_bytes: usize,
    /// How many of the publications that are not retired are [uncounted](History::is_uncounted).
    uncounted: u32,
    /// In place of [`UNCOUNTED_MAX`].
    uncounted_max: Option<u32>,
    /// All publications from this offset on are kept or [skippable](History::is_skippable). `None`: from the
    /// first kept one.
    whole_from: Option<Offset>,
    /// The ring has no hole from this offset on.
    dense_from: Offset,
    /// No publication before this offset can become a hole.
    examined_until: Offset,
    /// When the latest counted publication was added. Only valid while uncounted ones follow it.
    counted_at: Option<Timestamp>,
}

/// The memory of a publication. The allocator rounds sizes up, by an eighth on average.
pub(super) fn memory(publication: &Publication) -> usize {
    let bytes = publication.bytes();
    bytes + bytes / 8 + 32
}

/// What an uncounted publication adds to [`Exceptions::member_bytes`].
fn member_bytes(publication: &Publication) -> usize {
    publication.change().map_or(0, |_| publication.bytes())
}

/// The epoch that ends with a branch at this offset.
fn branch_at(branches: &[Position], offset: u64) -> Option<Epoch> {
    let point = branches.iter().find(|point| point.offset.0 == offset)?;
    Some(point.epoch)
}

/// Who requests history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// A gateway that has lost messages. It gets retired publications, too.
    Gateway,
    /// A client that reconnects. It gets what the namespace keeps.
    Client,
}

impl History {
    /// Panics unless the publications lead to `head`, and the counters agree with them.
    pub(super) fn check_invariants(&self, head: Offset) {
        let offsets = self.ring.iter().map(|(_, it)| it.offset.0);
        assert!(offsets.clone().is_sorted_by(|one, next| one < next));
        let dense = self.ring.len() - self.begin(Audience::Gateway);
        let expected = (1..=head.0).rev().take(dense);
        assert!(
            offsets.rev().take(dense).eq(expected),
            "a history ends at its head"
        );
        assert!(self.held as usize <= dense, "the repair log has no holes");
        assert!(self.retired.max(self.held) as usize <= self.ring.len());
        let latest_first = self.ring.iter().rev().map(|(_, it)| memory(it));
        assert_eq!(latest_first.clone().sum::<usize>(), self.memory);
        let held = latest_first.take(self.held as usize);
        assert_eq!(held.sum::<usize>(), self.held_memory);
    }

    /// Adds the next publication, and retires those that exceed the limits. The publication
    /// is in the repair log until [`History::release`].
    pub fn append(
        &mut self,
        now: Timestamp,
        publication: Arc<Publication>,
        limits: &HistoryLimits,
    ) {
        if let Some((_, last)) = self.ring.back() {
            assert_eq!(
                last.offset.next(),
                publication.offset,
                "offsets are contiguous"
            );
        }
        // A timer can be late, and what has expired must not become young again.
        if limits.ages_from_latest {
            self.expire(now, limits);
        }
        while publication.is_clear() && (self.retired as usize) < self.ring.len() {
            self.retire();
        }
        self.memory += memory(&publication);
        self.held_memory += memory(&publication);
        self.count(&publication);
        if self.is_uncounted(&publication) {
            self.exceptions.get_or_insert_default().counted_at = self.counted_at();
        }
        self.ring.push_back((now, publication));
        self.held += 1;
        while self.len() - self.uncounted() as usize > limits.publications as usize
            || self.bytes > limits.bytes as usize
            || limits.publications == 0 && self.uncounted() > 0
        {
            self.retire();
        }
        while self.has_too_many_uncounted() && self.make_hole() {}
        self.expire(now, limits);
    }

    fn has_too_many_uncounted(&self) -> bool {
        self.exceptions.as_ref().is_some_and(|known| {
            known.uncounted > known.uncounted_max.unwrap_or(UNCOUNTED_MAX)
                || known.member_bytes > MEMBER_BYTES_MAX
        })
    }

    /// Drops the oldest join, leave or transient message that has left the repair log. `false`: there is none.
    fn make_hole(&mut self) -> bool {
        let examined = self.exceptions.as_ref().map(|known| known.examined_until);
        let from = (self.place(examined.unwrap_or_default())).max(self.retired as usize);
        let released = self.ring.len() - self.held as usize;
        let found = (from..released).find(|at| self.may_be_left_out(&self.ring[*at].1));
        let earliest = self.ring[self.retired as usize].1.offset;
        let examined_until = self.ring[found.unwrap_or(released)].1.offset;
        let dropped = found.and_then(|at| self.ring.remove(at));
        let known = self.exceptions.get_or_insert_default();
        known.examined_until = examined_until;
        let Some((_, dropped)) = dropped else {
            return false;
        };
        known.whole_from.get_or_insert(earliest);
        known.dense_from = known.dense_from.max(dropped.offset.next());
        self.memory -= memory(&dropped);
        self.uncount(&dropped);
        true
    }

    /// All publications, the latest first.
    pub fn latest(&self) -> impl Iterator<Item = (Timestamp, &Publication)> {
        self.ring
            .iter()
            .rev()
            .map(|(at, publication)| (*at, &**publication))
    }

    /// All publications with their ages in milliseconds, the oldest first; how many of them
    /// are retired, and how many are in the repair log.
    pub fn piece(&self, now: Timestamp) -> (Vec<(u64, Arc<Publication>)>, u32, u32) {
        let aged = |(at, publication): &(Timestamp, Arc<Publication>)| {
            (now.since(*at).as_millis() as u64, Arc::clone(publication))
        };
        let ring = self.ring.iter().map(aged).collect();
        (ring, self.retired, self.held)
    }

    /// The reverse of [`Self::piece`].
    pub fn of(now: Timestamp, ring: Vec<(u64, Arc<Publication>)>, retired: u32, held: u32) -> Self {
        let retired = retired.min(ring.len() as u32);
        let held = held.min(ring.len() as u32);
        let kept = ring.iter().skip(retired as usize);
        let bytes = kept.map(|(_, publication)| publication.bytes()).sum();
        let at = |age: u64| Timestamp(now.0.saturating_sub(age));
        let sizes = || {
            ring.iter()
                .rev()
                .map(|(_, publication)| memory(publication))
        };
        let newest_retired = ring.get((retired as usize).saturating_sub(1));
        let after_hole = |pair: &[(u64, Arc<Publication>)]| {
            Some(pair[1].1.offset).filter(|offset| pair[0].1.offset.next() != *offset)
        };
        let with_holes = |dense_from| Exceptions {
            dense_from,
            ..Exceptions::default()
        };
        let dense_from = ring.windows(2).rev().find_map(after_hole);
        Self {
            retired_until: newest_retired.and_then(|(age, _)| NonZeroU64::new(at(*age).0)),
            memory: sizes().sum(),
            exceptions: dense_from.map(with_holes).map(Box::new),
            held_memory: sizes().take(held as usize).sum(),
            ring: ring.into_iter().map(|(age, p)| (at(age), p)).collect(),
            bytes,
            retired,
            held,
        }
    }

    /// Counts the publications for a channel of this kind.
    pub fn set_kind(&mut self, kind: ChannelKind) {
        let counts_members = kind == ChannelKind::User;
        if counts_members || self.exceptions.is_some() {
            let known = self.exceptions.get_or_insert_default();
            (known.counts_members, known.member_bytes, known.uncounted) = (counts_members, 0, 0);
        }
        self.bytes = 0;
        for at in self.retired as usize..self.ring.len() {
            self.count(&Arc::clone(&self.ring[at].1));
        }
        if self.uncounted() > 0 {
            let mut all = self.ring.iter();
            let counted = all.rfind(|(_, publication)| !self.is_uncounted(publication));
            self.exceptions.get_or_insert_default().counted_at = counted.map(|(at, _)| *at);
        }
    }

    /// Sets another bound than [`UNCOUNTED_MAX`].
    pub fn set_uncounted_max(&mut self, most: u32) {
        self.exceptions.get_or_insert_default().uncounted_max = Some(most);
    }

    /// When the latest publication was added that the limits count.
    fn counted_at(&self) -> Option<Timestamp> {
        match self.ring.back()? {
            (_, latest) if self.is_uncounted(latest) => self.exceptions.as_ref()?.counted_at,
            (at, _) => Some(*at),
        }
    }

    /// Whether the limits of the namespace leave a publication out.
    fn is_uncounted(&self, publication: &Publication) -> bool {
        self.is_skippable(publication) || publication.branch().is_some()
    }

    /// Whether a client that returns need not even learn of a publication. It does learn of each branch.
    fn may_be_left_out(&self, publication: &Publication) -> bool {
        self.is_skippable(publication) && publication.branch().is_none()
    }

    /// Whether no client that returns needs a publication.
    fn is_skippable(&self, publication: &Publication) -> bool {
        match &publication.body {
            Body::Member(_) => !(self.exceptions.as_ref()).is_some_and(|it| it.counts_members),
            Body::Message(content) => content.keeping().is_transient,
            Body::Branch(before) => !before.is_truncated(),
            _ => false,
        }
    }

    fn uncounted(&self) -> u32 {
        self.exceptions.as_ref().map_or(0, |known| known.uncounted)
    }

    fn count(&mut self, publication: &Publication) {
        if self.is_uncounted(publication) {
            let known = self.exceptions.get_or_insert_default();
            known.uncounted += 1;
            known.member_bytes += member_bytes(publication);
        } else {
            self.bytes += publication.bytes();
        }
    }

    /// The reverse of [`Self::count`].
    fn uncount(&mut self, publication: &Publication) {
        if self.is_uncounted(publication) {
            let known = self.exceptions.get_or_insert_default();
            known.uncounted -= 1;
            known.member_bytes -= member_bytes(publication);
        } else {
            self.bytes -= publication.bytes();
        }
    }

    /// Whether a client has missed something that is no longer kept. It has everything up to `after`.
    pub fn has_lost(&self, after: Offset, head: Offset) -> bool {
        after.0.saturating_add(1) < self.skipped(head).start
    }

    /// No message that clients cannot get any more was added later. `None`: it is not known.
    pub fn retired_until(&self) -> Option<Timestamp> {
        self.retired_until.map(|at| Timestamp(at.get()))
    }

    /// The offsets of the last retired publications, as far as they were skippable.
    pub fn skipped(&self, head: Offset) -> Range<u64> {
        let whole_from = self.exceptions.as_ref().and_then(|known| known.whole_from);
        let end = self.earliest(head);
        whole_from.unwrap_or(end).0..end.0
    }

    /// What would be [skipped](Self::skipped) if everything before `first` were retired.
    pub fn skipped_before(&self, first: Offset, head: Offset) -> Range<u64> {
        let needed = self
            .kept(Offset::ZERO..first)
            .rfind(|(_, publication)| !self.is_skippable(publication));
        needed.map_or(self.skipped(head).start, |(_, needed)| needed.offset.0 + 1)..first.0
    }

    /// Adds what an earlier copy of the history has skipped, unless a counted publication was retired since.
    pub fn add_skipped(&mut self, earlier: Range<u64>, head: Offset) {
        let own = self.skipped(head);
        if earlier.start < own.start && own.start <= earlier.end {
            self.exceptions.get_or_insert_default().whole_from = Some(Offset(earlier.start));
        }
    }

    /// Retires publications that are too old.
    pub fn expire(&mut self, now: Timestamp, limits: &HistoryLimits) {
        while self.expires_at(limits).is_some_and(|at| at <= now) {
            self.retire();
        }
        self.trim();
    }

    /// The repair log drops its oldest publication.
    pub fn release(&mut self) {
        self.release_oldest();
        self.trim();
    }

    fn release_oldest(&mut self) {
        if let Some((_, publication)) = self.ring.get(self.ring.len() - self.held as usize) {
            self.held_memory -= memory(publication);
            self.held -= 1;
        }
    }

    /// How many publications are in the repair log.
    pub fn held(&self) -> u32 {
        self.held
    }

    /// Drops the older half of the publications, rounded up. `keeps_held`: only of those that have left
    /// the repair log.
    pub fn evict_half(&mut self, keeps_held: bool) {
        let kept = if keeps_held { self.held as usize } else { 0 };
        self.evict((self.ring.len() - kept).div_ceil(2));
    }

    /// Drops the publications before an offset, also from the repair log.
    pub fn evict_before(&mut self, first: Offset) {
        self.evict(self.place(first));
    }

    /// Drops this many of the oldest publications, also from the repair log.
    pub fn evict(&mut self, evicted: usize) {
        let left = self.ring.len() - evicted;
        while self.held as usize > left {
            self.release_oldest();
        }
        while (self.retired as usize) < evicted {
            self.retire();
        }
        self.trim();
    }

    /// The memory of the publications that have left the repair log.
    pub fn released_memory(&self) -> usize {
        self.memory - self.held_memory
    }

    /// The memory of the publications in the repair log.
    pub fn repair_memory(&self) -> usize {
        self.held_memory + self.held as usize * REPAIR_ENTRY_BYTES
    }

    /// The publications with these offsets that clients can get, and when they were added.
    pub fn kept(
        &self,
        offsets: Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = &(Timestamp, Arc<Publication>)> {
        self.available(offsets, Audience::Client)
    }

    /// The same for any audience.
    pub fn available(
        &self,
        offsets: Range<Offset>,
        audience: Audience,
    ) -> impl DoubleEndedIterator<Item = &(Timestamp, Arc<Publication>)> {
        let start = self.place(offsets.start).max(self.begin(audience));
        self.ring.range(start..self.place(offsets.end).max(start))
    }

    /// The index of the first publication from an offset on.
    fn place(&self, offset: Offset) -> usize {
        self.ring.partition_point(|(_, it)| it.offset < offset)
    }

    /// The offset of the oldest publication that it keeps for anybody.
    pub fn oldest(&self, head: Offset) -> Offset {
        self.ring.front().map_or(head.next(), |(_, it)| it.offset)
    }

    /// When the oldest publication becomes too old.
    pub fn expires_at(&self, limits: &HistoryLimits) -> Option<Timestamp> {
        let (oldest, _) = self.ring.get(self.retired as usize)?;
        let latest = limits.ages_from_latest.then(|| self.counted_at()).flatten();
        Some(latest.map_or(*oldest, |latest| latest.max(*oldest)) + limits.age)
    }

    /// Whether an entry after `after` is no longer kept, other than branches, which `branches` can replace.
    pub fn lacks(&self, after: Offset, head: Offset, branches: &[Position]) -> bool {
        let mut missing = after.0.saturating_add(1)..self.first(head, Audience::Gateway).0;
        missing.any(|offset| branch_at(branches, offset).is_none_or(Epoch::is_truncated))
    }

    /// The offset of the earliest publication that clients can get, or the channel's next
    /// offset if there is none.
    pub fn earliest(&self, head: Offset) -> Offset {
        self.first(head, Audience::Client)
    }

    /// The offset of the earliest publication that an audience can get.
    pub fn first(&self, head: Offset, audience: Audience) -> Offset {
        self.ring
            .get(self.begin(audience))
            .map_or(head.next(), |(_, publication)| publication.offset)
    }

    fn begin(&self, audience: Audience) -> usize {
        match audience {
            Audience::Gateway => {
                (self.exceptions.as_ref()).map_or(0, |it| self.place(it.dense_from))
            }
            Audience::Client => self.retired as usize,
        }
    }

    /// How many publications are kept for clients.
    pub fn len(&self) -> usize {
        self.ring.len() - self.retired as usize
    }

    /// Whether it has no publication, not even a retired one.
    pub fn is_empty(&self) -> bool {
        self.ring.is_empty()
    }

    /// Retires the oldest publication.
    fn retire(&mut self) {
        let Some((at, publication)) = self.ring.get(self.retired as usize).cloned() else {
            return;
        };
        let is_skippable = self.is_skippable(&publication);
        if publication.content().is_some() {
            self.retired_until = NonZeroU64::new(at.0);
        }
        self.uncount(&publication);
        if let Some(known) = &mut self.exceptions {
            known.whole_from = match is_skippable {
                true => known.whole_from.or(Some(publication.offset)),
                false => Some(publication.offset.next()),
            };
        }
        self.retired += 1;
    }

    /// Drops retired publications that are not in the repair log.
    fn trim(&mut self) {
        while self.retired > 0 && self.ring.len() > self.held as usize {
            if let Some((_, publication)) = self.ring.pop_front() {
                self.memory -= memory(&publication);
            }
            self.retired -= 1;
        }
        // A quiet channel does not keep the memory of its ring.
        if self.ring.is_empty() {
            assert_eq!(
                [self.bytes, self.memory, self.held_memory],
                [0; 3],
                "an empty history counts no bytes"
            );
            self.ring = VecDeque::new();
        } else if self.ring.len() * 8 < self.ring.capacity() {
            self.ring.shrink_to(self.ring.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests;
