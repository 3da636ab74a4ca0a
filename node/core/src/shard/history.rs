//! The history of a channel: a ring with limits on count, age and bytes.
//!
//! A publication that exceeds these limits is **retired**. It stays in the ring while
//! the shard's repair log needs it: a gateway that lost it on the bus can get it again,
//! a client cannot. History and repair log share one ring, because both contain the
//! latest publications.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

use proto::channel::ChannelKind;
use proto::namespace::HistoryLimits;
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

/// How many earlier publications the answer for a client includes. Other clients that
/// reconnect to the same gateway may have a slightly older cursor, and this answer
/// serves them, too.
const ALONG: usize = 32;
/// Most bytes of these earlier publications.
const ALONG_BYTES_MAX: usize = 32 * 1_024;

/// Most entries of a history that its limits do not count. Beyond this, they push messages out.
pub(super) const UNCOUNTED_MAX: u32 = 16_384;
/// Most bytes of the joins and leaves of a `presence-` channel. Beyond this, they push messages out.
const MEMBER_BYTES_MAX: usize = 2 * 1_024 * 1_024;
/// Most blanks in one answer, in place of entries that are no longer kept.
const BLANKS_MAX: usize = 4_096;

/// The memory of an entry in the repair log, with the names in it.
const REPAIR_ENTRY_BYTES: usize = 160;

/// The latest publications of a channel, contiguous up to the channel's head.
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
    members: MemberEntries,
    /// The bytes of the joins and leaves that are [`MemberEntries::Uncounted`] and not retired.
    member_bytes: usize,
    /// How many of the publications that are not retired are [uncounted](History::is_uncounted).
    uncounted: u32,
    /// How many of the last retired publications were [skippable](History::is_skippable).
    skipped: u64,
    /// When the latest counted publication was added. Only valid while uncounted ones follow it.
    counted_at: Option<Timestamp>,
}

/// How a history treats joins and leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum MemberEntries {
    /// The limits do not count them, and a client that returns does not need them.
    #[default]
    Skippable,
    /// The limits do not count them. A client that lacks a retired one gets a gap, because format 1 has
    /// such channels and cannot store what was skipped.
    Uncounted,
    /// They count like messages.
    Counted,
}

/// The memory of a publication. The allocator rounds sizes up, by an eighth on average.
pub(super) fn memory(publication: &Publication) -> usize {
    let bytes = publication.bytes();
    bytes + bytes / 8 + 32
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

/// The history after a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Past {
    /// All publications after the position, or as many as fit into one answer.
    Publications(Vec<Arc<Publication>>),
    /// The first publication after the position is no longer kept.
    Expired,
}

impl History {
    /// Panics unless the publications are contiguous up to `head`, and the counters agree with them.
    pub(super) fn check_invariants(&self, head: Offset) {
        let offsets = self
            .ring
            .iter()
            .map(|(_, publication)| publication.offset.0);
        let first = head.0 + 1 - self.ring.len() as u64;
        assert!(offsets.eq(first..=head.0), "a history ends at its head");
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
            || self.uncounted()
                > UNCOUNTED_MAX.min(limits.publications.saturating_mul(UNCOUNTED_MAX))
            || self.bytes > limits.bytes as usize
            || (self.exceptions.as_ref()).is_some_and(|it| it.member_bytes > MEMBER_BYTES_MAX)
        {
            self.retire();
        }
        self.expire(now, limits);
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
        Self {
            retired_until: newest_retired.and_then(|(age, _)| NonZeroU64::new(at(*age).0)),
            memory: sizes().sum(),
            exceptions: None,
            held_memory: sizes().take(held as usize).sum(),
            ring: ring.into_iter().map(|(age, p)| (at(age), p)).collect(),
            bytes,
            retired,
            held,
        }
    }

    /// Counts the publications for a channel of this kind.
    pub fn set_kind(&mut self, kind: ChannelKind) {
        let members = match kind {
            ChannelKind::Presence => MemberEntries::Uncounted,
            ChannelKind::User => MemberEntries::Counted,
            _ => MemberEntries::Skippable,
        };
        if members != MemberEntries::Skippable || self.exceptions.is_some() {
            let known = self.exceptions.get_or_insert_default();
            (known.members, known.member_bytes, known.uncounted) = (members, 0, 0);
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

    /// When the latest publication was added that the limits count.
    fn counted_at(&self) -> Option<Timestamp> {
        match self.ring.back()? {
            (_, latest) if self.is_uncounted(latest) => self.exceptions.as_ref()?.counted_at,
            (at, _) => Some(*at),
        }
    }

    /// Whether the limits of the namespace leave a publication out.
    fn is_uncounted(&self, publication: &Publication) -> bool {
        self.is_skippable(publication)
            || self.is_uncounted_member(publication)
            || publication.branch().is_some()
    }

    /// Whether no client that returns needs a publication.
    fn is_skippable(&self, publication: &Publication) -> bool {
        match &publication.body {
            Body::Member(_) => self.members() == MemberEntries::Skippable,
            Body::Message(content) => content.keeping().is_transient,
            Body::Branch(before) => !before.is_truncated(),
            _ => false,
        }
    }

    fn is_uncounted_member(&self, publication: &Publication) -> bool {
        matches!(publication.body, Body::Member(_)) && self.members() == MemberEntries::Uncounted
    }

    fn members(&self) -> MemberEntries {
        (self.exceptions.as_ref()).map_or_else(MemberEntries::default, |known| known.members)
    }

    /// What a publication adds to [`Exceptions::member_bytes`].
    fn member_bytes(&self, publication: &Publication) -> usize {
        match self.is_uncounted_member(publication) {
            true => publication.bytes(),
            false => 0,
        }
    }

    fn uncounted(&self) -> u32 {
        self.exceptions.as_ref().map_or(0, |known| known.uncounted)
    }

    fn count(&mut self, publication: &Publication) {
        if self.is_uncounted(publication) {
            let member_bytes = self.member_bytes(publication);
            let known = self.exceptions.get_or_insert_default();
            known.uncounted += 1;
            known.member_bytes += member_bytes;
        } else {
            self.bytes += publication.bytes();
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
        let count = self.exceptions.as_ref().map_or(0, |known| known.skipped);
        let end = self.earliest(head).0;
        end.saturating_sub(count)..end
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
            self.exceptions.get_or_insert_default().skipped = own.end - earlier.start;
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
        let first = self.ring.front().map_or(0, |(_, first)| first.offset.0);
        let place = |offset: Offset| {
            let place = offset.0.saturating_sub(first);
            place.clamp(self.begin(audience) as u64, self.ring.len() as u64) as usize
        };
        let start = place(offsets.start);
        self.ring.range(start..place(offsets.end).max(start))
    }

    /// When the oldest publication becomes too old.
    pub fn expires_at(&self, limits: &HistoryLimits) -> Option<Timestamp> {
        let (oldest, _) = self.ring.get(self.retired as usize)?;
        let latest = limits.ages_from_latest.then(|| self.counted_at()).flatten();
        Some(latest.map_or(*oldest, |latest| latest.max(*oldest)) + limits.age)
    }

    /// Whether an audience needs an entry after `after` that is no longer kept. A gateway needs all
    /// except branches, which `branches` can replace.
    pub fn lacks(
        &self,
        after: Offset,
        head: Offset,
        audience: Audience,
        branches: &[Position],
    ) -> bool {
        if audience == Audience::Client {
            return self.has_lost(after, head);
        }
        let mut missing = after.0.saturating_add(1)..self.first(head, audience).0;
        missing.any(|offset| branch_at(branches, offset).is_none_or(Epoch::is_truncated))
    }

    /// The publications after `after`, which must not be later than the last one, `head`.
    /// The list ends when it reaches `bytes_max`, but has at least one publication. For a
    /// client it may begin a little earlier. `branches` are the branch points of the channel.
    pub fn since(
        &self,
        after: Offset,
        head: Offset,
        audience: Audience,
        branches: &[Position],
        bytes_max: usize,
    ) -> Past {
        if after == head {
            return Past::Publications(Vec::new());
        }
        let first = self.begin(audience);
        let earliest = self.first(head, audience);
        if after.next() < earliest {
            if self.lacks(after, head, audience, branches) {
                return Past::Expired;
            }
            let replace = |offset| {
                let body = branch_at(branches, offset).map_or(Body::Blank, Body::Branch);
                Arc::new(Publication::of_owner(Offset(offset), body))
            };
            let skipped = (after.next().0..earliest.0).take(BLANKS_MAX);
            return Past::Publications(skipped.map(replace).collect());
        }
        let at = first + (after.next().0 - earliest.0) as usize;
        // A publication that fills the answer comes alone.
        let room = bytes_max.saturating_sub(self.ring[at].1.bytes());
        let along = match audience {
            Audience::Gateway => 0,
            Audience::Client => self.along(first, at, ALONG_BYTES_MAX.min(room / 8)),
        };
        let mut bytes = 0;
        let wanted = self.ring.range(at..).map(|(_, publication)| publication);
        let wanted = wanted.take_while(|publication| {
            let first = bytes == 0;
            bytes += publication.bytes();
            first || bytes <= bytes_max
        });
        let along = self.ring.range(at - along..at);
        let along = along.map(|(_, publication)| publication);
        let all = along.chain(wanted);
        Past::Publications(match audience {
            Audience::Gateway => all.cloned().collect(),
            Audience::Client => all.map(Publication::for_later).collect(),
        })
    }

    /// How many publications before the one at `at` are included for clients.
    fn along(&self, first: usize, at: usize, bytes_max: usize) -> usize {
        let mut bytes = 0;
        let before = self.ring.range(first..at).rev().take(ALONG);
        before
            .take_while(|(_, publication)| {
                bytes += publication.bytes();
                bytes <= bytes_max
            })
            .count()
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
            Audience::Gateway => 0,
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
        if let Some((at, publication)) = self.ring.get(self.retired as usize) {
            if publication.content().is_some() {
                self.retired_until = NonZeroU64::new(at.0);
            }
            let is_uncounted = self.is_uncounted(publication);
            if !is_uncounted {
                self.bytes -= publication.bytes();
            }
            let is_skippable = self.is_skippable(publication);
            let member_bytes = self.member_bytes(publication);
            if let Some(known) = &mut self.exceptions {
                known.uncounted -= u32::from(is_uncounted);
                known.member_bytes -= member_bytes;
                known.skipped = if is_skippable {
                    known.skipped.saturating_add(1)
                } else {
                    0
                };
            }
            self.retired += 1;
        }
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
