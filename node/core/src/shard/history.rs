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
use proto::position::{Epoch, Offset};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

/// How many earlier publications the answer for a client includes. Other clients that
/// reconnect to the same gateway may have a slightly older cursor, and this answer
/// serves them, too.
const ALONG: usize = 32;
/// Most bytes of these earlier publications.
const ALONG_BYTES_MAX: usize = 32 * 1_024;

/// Most entries of a history that its limits do not count. Beyond this, they push messages out.
const UNCOUNTED_MAX: u32 = 16_384;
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
    /// The [branches](History::branches) that are not retired, the oldest first. The limit does not count them.
    branches: Box<[(Offset, Epoch)]>,
    /// Whether the limits count joins and leaves.
    counts_members: bool,
    /// How many of the publications that are not retired are [uncounted](History::is_uncounted).
    uncounted: u32,
    /// How many of the last retired publications were uncounted. A client misses nothing with them.
    skipped: u64,
    /// When the latest counted publication was added. Only valid while uncounted ones follow it.
    counted_at: Option<Timestamp>,
}

/// The memory of a publication. The allocator rounds sizes up, by an eighth on average.
pub(super) fn memory(publication: &Publication) -> usize {
    let bytes = publication.bytes();
    bytes + bytes / 8 + 32
}

fn branch_of(publication: &Publication) -> Option<(Offset, Epoch)> {
    Some((publication.offset, publication.branch()?))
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
        if let Some(branch) = branch_of(&publication) {
            self.add_branch(branch);
        }
        self.ring.push_back((now, publication));
        self.held += 1;
        while self.len() - self.kept_branches().len() - self.uncounted() as usize
            > limits.publications as usize
            || self.uncounted()
                > UNCOUNTED_MAX.min(limits.publications.saturating_mul(UNCOUNTED_MAX))
            || self.bytes > limits.bytes as usize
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
        let branches: Box<[_]> = kept
            .clone()
            .filter_map(|(_, publication)| branch_of(publication))
            .collect();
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
            exceptions: (!branches.is_empty()).then(|| {
                Box::new(Exceptions {
                    branches,
                    ..Exceptions::default()
                })
            }),
            held_memory: sizes().take(held as usize).sum(),
            ring: ring.into_iter().map(|(age, p)| (at(age), p)).collect(),
            bytes,
            retired,
            held,
        }
    }

    /// Counts the publications for a channel of this kind.
    pub fn set_kind(&mut self, kind: ChannelKind) {
        let counts_members = !kind.lists_connections();
        if counts_members || self.exceptions.is_some() {
            let exceptions = self.exceptions.get_or_insert_default();
            (exceptions.counts_members, exceptions.uncounted) = (counts_members, 0);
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

    /// Whether no client that returns needs a publication.
    fn is_uncounted(&self, publication: &Publication) -> bool {
        match &publication.body {
            Body::Member(_) => self
                .exceptions
                .as_ref()
                .is_none_or(|known| !known.counts_members),
            Body::Message(content) => content.keeping().is_transient,
            _ => false,
        }
    }

    fn uncounted(&self) -> u32 {
        self.exceptions.as_ref().map_or(0, |known| known.uncounted)
    }

    fn add_branch(&mut self, branch: (Offset, Epoch)) {
        let branches = &mut self.exceptions.get_or_insert_default().branches;
        *branches = branches.iter().copied().chain([branch]).collect();
    }

    fn count(&mut self, publication: &Publication) {
        if self.is_uncounted(publication) {
            self.exceptions.get_or_insert_default().uncounted += 1;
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

    /// The offsets of the last retired publications, as far as they were uncounted.
    pub fn skipped(&self, head: Offset) -> Range<u64> {
        let count = self.exceptions.as_ref().map_or(0, |known| known.skipped);
        let end = self.earliest(head).0;
        end.saturating_sub(count)..end
    }

    /// What would be [skipped](Self::skipped) if everything before `first` were retired.
    pub fn skipped_before(&self, first: Offset, head: Offset) -> Range<u64> {
        let needed = self
            .kept(Offset::ZERO..first)
            .rfind(|(_, publication)| !self.is_uncounted(publication));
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
        let evicted = (self.ring.len() - kept).div_ceil(2);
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

    /// The offsets at which the channel got a new epoch, each with the epoch before, the latest first.
    pub fn branches(&self) -> impl Iterator<Item = (Offset, Epoch)> {
        self.latest()
            .filter_map(|(_, publication)| branch_of(publication))
    }

    /// The [branches](Self::branches) that clients can get, the oldest first.
    pub fn kept_branches(&self) -> &[(Offset, Epoch)] {
        self.exceptions
            .as_ref()
            .map_or(&[], |known| &known.branches)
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

    /// The publications after `after`, which must not be later than the last one, `head`.
    /// The list ends when it reaches `bytes_max`, but has at least one publication. For a
    /// client it may begin a little earlier.
    pub fn since(&self, after: Offset, head: Offset, audience: Audience, bytes_max: usize) -> Past {
        if after == head {
            return Past::Publications(Vec::new());
        }
        let first = self.begin(audience);
        let earliest = self.first(head, audience);
        if after.next() < earliest {
            if audience == Audience::Gateway || self.has_lost(after, head) {
                return Past::Expired;
            }
            let blank = |offset| Arc::new(Publication::of_owner(Offset(offset), Body::Blank));
            let skipped = (after.next().0..earliest.0).take(BLANKS_MAX);
            return Past::Publications(skipped.map(blank).collect());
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
            if let Some(known) = &mut self.exceptions {
                known.uncounted -= u32::from(is_uncounted);
                known.skipped = if is_uncounted {
                    known.skipped.saturating_add(1)
                } else {
                    0
                };
                if publication.branch().is_some() {
                    known.branches = known.branches[1..].into();
                }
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
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::content::Content;
    use proto::publication::Body;
    use proto::time::UnixTime;
    use std::time::Duration;

    fn publication(offset: u64, len: usize) -> Arc<Publication> {
        Arc::new(Publication {
            offset: Offset(offset),
            body: Body::Message(Content::new("e", "x".repeat(len))),
            accepted_at: UnixTime(0),
        })
    }

    fn offsets(past: &Past) -> Option<Vec<u64>> {
        match past {
            Past::Publications(all) => Some(all.iter().map(|p| p.offset.0).collect()),
            Past::Expired => None,
        }
    }

    fn since(history: &History, after: u64, head: u64, audience: Audience) -> Option<Vec<u64>> {
        offsets(&history.since(Offset(after), Offset(head), audience, usize::MAX))
    }

    #[test]
    fn skipped_offsets_of_another_copy_hide_no_later_loss() {
        let (mut history, head) = (History::default(), Offset(6));
        history.add_skipped(3..6, head);
        assert!(history.has_lost(Offset(5), head));
        history.add_skipped(3..7, head);
        assert!(history.has_lost(Offset(1), head) && !history.has_lost(Offset(2), head));
    }

    #[test]
    fn leaves_neither_push_messages_out_nor_cause_a_gap() {
        let mut history = History::default();
        history.set_kind(ChannelKind::Public);
        let limits = HistoryLimits {
            publications: 1,
            ..HistoryLimits::default()
        };
        history.append(Timestamp(0), publication(1, 1), &limits);
        for offset in 2..=3 {
            let leave = proto::presence::Change::Went {
                connection: "1.2".parse().unwrap(),
                user: "42".into(),
                is_last: true,
                info: None,
            };
            let leave = Publication::of_owner(Offset(offset), Body::Member(leave));
            history.append(Timestamp(0), Arc::new(leave), &limits);
        }
        assert_eq!(since(&history, 0, 3, Audience::Client), Some(vec![1, 2, 3]));
        assert_eq!(history.skipped_before(Offset(3), Offset(3)), 2..3);
        assert!(history.skipped_before(Offset(2), Offset(3)).is_empty());
        history.expire(Timestamp(0) + limits.age * 2, &limits);
        assert_eq!(since(&history, 1, 3, Audience::Client), Some(vec![2, 3]));
        assert_eq!(since(&history, 0, 3, Audience::Client), None);
    }

    #[test]
    fn a_history_can_age_as_a_whole() {
        let limits = HistoryLimits {
            age: Duration::from_secs(1),
            ages_from_latest: true,
            ..HistoryLimits::default()
        };
        let mut history = History::default();
        for (offset, now) in [(1, 0), (2, 900), (3, 1_800)] {
            history.append(Timestamp(now), publication(offset, 1), &limits);
        }
        history.expire(Timestamp(2_799), &limits);
        assert_eq!(since(&history, 0, 3, Audience::Client), Some(vec![1, 2, 3]));
        // No timer has run since they expired.
        history.append(Timestamp(2_800), publication(4, 1), &limits);
        assert_eq!(history.len(), 1);
    }

    #[test]
    fn an_answer_ends_early_but_never_empty() {
        let mut history = History::default();
        let limits = HistoryLimits {
            bytes: u32::MAX,
            ..HistoryLimits::default()
        };
        for offset in 1..=3 {
            history.append(Timestamp(0), publication(offset, 1_000), &limits);
        }
        let since = |max| offsets(&history.since(Offset(0), Offset(3), Audience::Gateway, max));
        assert_eq!(since(1), Some(vec![1]));
        assert_eq!(since(2_500), Some(vec![1, 2]));
        assert_eq!(since(usize::MAX), Some(vec![1, 2, 3]));
    }

    #[test]
    fn only_clients_get_some_earlier_publications() {
        let mut history = History::default();
        for offset in 1..=100 {
            history.append(
                Timestamp(0),
                publication(offset, 1),
                &HistoryLimits::default(),
            );
        }
        let first = |after, audience| since(&history, after, 100, audience).unwrap()[0];
        assert_eq!(first(90, Audience::Gateway), 91);
        assert_eq!(first(90, Audience::Client), 91 - ALONG as u64);
        assert_eq!(first(3, Audience::Client), 1);
        assert_eq!(since(&history, 100, 100, Audience::Client), Some(vec![]));
    }

    #[test]
    fn without_history_a_gateway_is_repaired_and_a_client_has_a_gap() {
        let mut history = History::default();
        let limits = HistoryLimits {
            publications: 0,
            ..HistoryLimits::default()
        };
        history.append(Timestamp(0), publication(1, 1), &limits);
        history.append(Timestamp(0), publication(2, 1), &limits);
        assert_eq!(since(&history, 0, 2, Audience::Client), None);
        assert_eq!(since(&history, 2, 2, Audience::Client), Some(vec![]));
        assert_eq!(since(&history, 0, 2, Audience::Gateway), Some(vec![1, 2]));
        assert_eq!((history.len(), history.is_empty()), (0, false));
        history.release();
        assert_eq!(since(&history, 0, 2, Audience::Gateway), None);
        assert_eq!(since(&history, 1, 2, Audience::Gateway), Some(vec![2]));
        history.release();
        assert!(history.is_empty());
    }

    #[test]
    fn publications_in_the_history_stay_when_the_repair_log_drops_them() {
        let mut history = History::default();
        history.append(Timestamp(0), publication(1, 1), &HistoryLimits::default());
        history.release();
        assert_eq!(since(&history, 0, 1, Audience::Client), Some(vec![1]));
    }

    proptest! {
        /// An answer is either complete and contiguous, or reports that it is not. Clients
        /// never get retired publications.
        #[test]
        fn since_is_contiguous_or_expired(
            steps in prop::collection::vec((0_u64..400, 0_usize..200, 0_u64..4), 1..80),
            publications in 0_u32..20, age_ms in 1_u64..2_000, bytes in 1_u32..4_000,
            after in 0_u64..80,
        ) {
            let limits = HistoryLimits { publications, age: Duration::from_millis(age_ms), bytes, ages_from_latest: false };
            let mut history = History::default();
            let mut now = 0;
            let mut head = 0;
            let mut released = 0;
            for (wait, len, release) in steps {
                now += wait;
                head += 1;
                history.append(Timestamp(now), publication(head, len), &limits);
                for _ in 0..release.min(head - released) {
                    released += 1;
                    history.release();
                }
                prop_assert!(history.len() <= publications as usize);
                prop_assert!(history.bytes <= bytes as usize);
                let kept = history.ring.iter().skip(history.retired as usize);
                prop_assert_eq!(history.bytes, kept.map(|(_, p)| p.bytes()).sum::<usize>());
                let front = history.ring.front().map(|(_, p)| p.offset.0);
                prop_assert!(history.retired == 0 || front > Some(released));
                prop_assert!(history.expires_at(&limits).is_none_or(|at| at > Timestamp(now)));
            }
            let after = after.min(head);
            let repaired = since(&history, after, head, Audience::Gateway);
            let want: Vec<u64> = (after + 1..=head).collect();
            // All publications are in the repair log or in the history.
            prop_assert!(repaired.is_some() || after < released);
            if let Some(got) = repaired {
                prop_assert_eq!(&got, &want);
            }
            if let Some(got) = since(&history, after, head, Audience::Client) {
                prop_assert!(got.ends_with(&want));
                prop_assert!(got.is_sorted() && got.len() <= want.len() + ALONG);
                prop_assert!(got.first().is_none_or(|first| *first >= history.earliest(Offset(head)).0));
            } else {
                prop_assert!(after + 1 < history.earliest(Offset(head)).0);
            }
        }
    }
}
