//! Pages of a history. The time for a page follows its length, not that of the history.

use std::sync::Arc;
use std::time::Duration;

use proto::message::{HistoryPage, PAGE_MESSAGES_MAX, Read, ReadFrom};
use proto::payload::PayloadLimit;
use proto::position::{Epoch, GapReason, Offset, Position};
use proto::publication::Publication;
use proto::shard::Fence;
use proto::time::Timestamp;

use super::history::{Audience, History};

/// Most bytes of a page with several messages, so that it fits into a message on the bus.
const BYTES_MAX: usize = 400 * 1_024;
/// Most entries that are examined for a page. A rewind reads one page, so this covers all joins and
/// leaves of a history beside the most messages of a page.
const EXAMINED_MAX: usize = 25_000;

/// A channel, as far as pages need it.
pub(super) struct Reader<'a> {
    history: &'a History,
    head: Position,
    /// The reason of the gap for a position that the channel has never had.
    other_epoch: GapReason,
    /// The end of each earlier epoch: the offset of its branch. The oldest first.
    branches: &'a [Position],
    limit: PayloadLimit,
    /// For how long the namespace keeps messages.
    age_max: Duration,
    /// Only gateways get transient messages.
    audience: Audience,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        history: &'a History,
        head: Position,
        branches: &'a [Position],
        other_epoch: GapReason,
    ) -> Self {
        Self {
            history,
            head,
            other_epoch,
            branches,
            limit: PayloadLimit::default(),
            age_max: Duration::ZERO,
            audience: Audience::Client,
        }
    }

    pub(super) fn within(self, limit: PayloadLimit) -> Self {
        Self { limit, ..self }
    }

    pub(super) fn keeping_for(self, age_max: Duration) -> Self {
        Self { age_max, ..self }
    }

    pub(super) fn page(&self, now: Timestamp, fence: Fence, read: &Read) -> HistoryPage {
        let mut page = HistoryPage {
            fence,
            position: self.head,
            messages: Vec::new(),
            next: None,
            gap: None,
        };
        let limit = usize::from(read.limit.min(PAGE_MESSAGES_MAX));
        let (earliest, end) = (self.earliest(), self.head.offset.next());
        let kept = |offsets| self.history.kept(offsets);
        match read.from {
            ReadFrom::Oldest => self.fill(&mut page, limit, kept(earliest..end)),
            ReadFrom::After(position) => {
                let is_expired = self.history.has_lost(position.offset, self.head.offset);
                page.gap = self.check(position, position.offset);
                page.gap = page.gap.or(is_expired.then_some(GapReason::Expired));
                let first = page
                    .gap
                    .map_or_else(|| position.offset.next(), |_| earliest);
                self.fill(&mut page, limit, kept(first..end));
            }
            ReadFrom::Delivered(position) => self.fill_delivered(&mut page, limit, position),
            ReadFrom::Newest => self.fill_backwards(&mut page, limit, end),
            ReadFrom::Before(position) => {
                page.gap = self.check(position, Offset(position.offset.0.saturating_sub(1)));
                if page.gap.is_none() {
                    self.fill_backwards(&mut page, limit, position.offset);
                }
            }
            ReadFrom::Younger(age_ms) => {
                let age = Duration::from_millis(age_ms);
                let young = kept(earliest..end).rev();
                self.fill(
                    &mut page,
                    limit,
                    young.take_while(|(at, _)| now.since(*at) < age),
                );
                page.messages.reverse();
                if page.next.is_none() && self.may_have_lost_within(now, age) {
                    page.gap = Some(GapReason::Expired);
                }
            }
        }
        page
    }

    /// Whether a message younger than `age` may have left the history. An unused channel keeps only
    /// its position, so its messages are at least as old as the namespace allows.
    fn may_have_lost_within(&self, now: Timestamp, age: Duration) -> bool {
        let retired = self.history.retired_until();
        self.history.has_lost(Offset::ZERO, self.head.offset)
            && retired.map_or(self.age_max, |at| now.since(at)) < age
    }

    fn earliest(&self) -> Offset {
        self.history.earliest(self.head.offset)
    }

    /// The gap for a reader that relies on the epoch of `position` up to the offset `last`.
    fn check(&self, position: Position, last: Offset) -> Option<GapReason> {
        if position.epoch == self.head.epoch {
            return (last > self.head.offset).then_some(GapReason::Ahead);
        }
        let mut ends = self.branches.iter();
        let is_continued = ends.any(|end| end.epoch == position.epoch && last < end.offset);
        (!is_continued).then_some(self.other_epoch)
    }

    fn fill_delivered(&self, page: &mut HistoryPage, limit: usize, after: Position) {
        let (first, end) = (after.offset.next(), self.head.offset.next());
        let history = self.history;
        let is_expired = history.lacks(after.offset, self.head.offset, self.branches);
        page.gap = (self.check(after, after.offset)).or(is_expired.then_some(GapReason::Expired));
        let entries = self.history.available(first..end, Audience::Gateway);
        let reader = Self {
            audience: Audience::Gateway,
            ..*self
        };
        reader.fill(page, limit, entries);
    }

    fn fill_backwards(&self, page: &mut HistoryPage, limit: usize, end: Offset) {
        let earliest = self.earliest();
        self.fill(page, limit, self.history.kept(earliest..end).rev());
        page.messages.reverse();
        let lacks_beginning =
            end > Offset(1) && self.history.has_lost(Offset::ZERO, self.head.offset);
        if limit > 0 && page.next.is_none() && lacks_beginning {
            page.gap = Some(GapReason::Expired);
        }
    }

    /// Adds messages until the page is full. It gets a `next` if entries are left.
    fn fill(
        &self,
        page: &mut HistoryPage,
        limit: usize,
        entries: impl Iterator<Item = &'a (Timestamp, Arc<Publication>)>,
    ) {
        let (mut bytes, mut last) = (0, None);
        for (examined, (_, publication)) in entries.enumerate() {
            let is_kept = match self.audience {
                Audience::Gateway => publication.content().is_some(),
                Audience::Client => publication.kept_content().is_some(),
            };
            let is_message = is_kept && publication.bytes() <= self.limit.batch();
            bytes += if is_message { publication.bytes() } else { 0 };
            if page.messages.len() == limit
                || examined == EXAMINED_MAX
                || bytes > self.limit.share(BYTES_MAX) && !page.messages.is_empty()
            {
                page.next = last;
                return;
            }
            // A message that the bus cannot take is a gap too.
            if is_kept != is_message || publication.branch().is_some_and(Epoch::is_truncated) {
                page.gap.get_or_insert(GapReason::Expired);
            }
            let position = self.position_of(publication.offset);
            if is_message {
                page.messages
                    .push((position.epoch, Arc::clone(publication)));
            }
            last = Some(position);
        }
    }

    /// Everything before the loss of a log's end has a truncated epoch, also if it had an earlier
    /// branch. That shows a gateway where a rewind has to begin.
    fn position_of(&self, offset: Offset) -> Position {
        let later = || self.branches.iter().filter(|end| offset < end.offset);
        let loss = later().find(|end| end.epoch.is_truncated());
        let ended = loss.or_else(|| later().next());
        let epoch = ended.map_or(self.head.epoch, |end| end.epoch);
        Position { epoch, offset }
    }
}

#[cfg(test)]
mod tests;
