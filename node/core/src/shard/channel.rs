//! One channel at its owner: assigns offsets, keeps the history, and knows the gateways
//! that follow it.

use std::ops::Range;
use std::sync::Arc;

use proto::channel::{ChannelKey, ChannelKind};
use proto::format::Format;
use proto::inspection::ChannelState;
use proto::message::{MissedPublications, Since};
use proto::namespace::HistoryLimits;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::history::{Audience, History, Past};
use super::interest::Interest;
use super::reading::Reader;
use super::record::{ChannelPiece, Record};
use crate::budget::{Account, Kind, Usage};

/// The memory of a channel without its name: its place in a table that grows by doubling, its
/// timer, and the smallest ring.
const CHANNEL_BYTES: usize = 512;

/// The memory of a gateway that follows a channel.
const INTEREST_BYTES: usize = 64;

/// The state of a channel.
#[derive(Debug)]
pub struct Channel {
    epoch: Epoch,
    head: Offset,
    history: History,
    /// The gateways that follow the channel.
    pub interest: Interest,
    /// Whether the shard has a timer for this channel.
    pub has_timer: bool,
    /// Whether only the owner has the channel, because it is not replicated.
    pub is_unreplicated: bool,
    /// Whether the history is on disk.
    pub is_durable: bool,
    /// Whether its namespace asks for the disk, so that the history is never evicted.
    pub is_never_evicted: bool,
    /// Whether new subscribers receive its last event.
    pub is_cache: bool,
    /// Whether its publications come from an external source.
    pub is_fed: bool,
    /// Whether no gateway followed the channel at its last publication. No gateway can then ask for
    /// a repair, so its part of the repair log may be evicted, too.
    pub is_unfollowed: bool,

    /// The reason for the gap of a client with an earlier epoch: the channel's state was
    /// lost, or perhaps only its last position was forgotten.
    other_epoch: GapReason,
}

impl Channel {
    pub(super) fn check_invariants(&self) {
        self.history.check_invariants(self.head);
    }

    /// A channel without publications. `forgetful`: the last positions of some channels
    /// were forgotten, and this may be one of them.
    pub fn new(epoch: Epoch, forgetful: bool) -> Self {
        let position = Position {
            epoch,
            offset: Offset::ZERO,
        };
        Self::begun(position, forgetful)
    }

    /// A channel that continues from its last position.
    pub fn resumed(position: Position) -> Self {
        Self {
            epoch: position.epoch,
            head: position.offset,
            history: History::default(),
            interest: Interest::default(),
            has_timer: false,
            is_unreplicated: false,
            is_durable: false,
            is_never_evicted: false,
            is_cache: false,
            is_fed: false,
            is_unfollowed: false,

            other_epoch: GapReason::NewEpoch,
        }
    }

    /// A channel from the state of another process.
    pub fn of(now: Timestamp, piece: ChannelPiece) -> Self {
        let history = History::of(now, piece.past, piece.retired, piece.held);
        Self {
            history,
            is_unreplicated: piece.is_unreplicated,
            ..Self::begun(piece.position, piece.forgetful)
        }
    }

    /// The state of the channel, without its followers.
    pub fn piece(&self, now: Timestamp, key: ChannelKey) -> ChannelPiece {
        let (past, retired, held) = self.history.piece(now);
        ChannelPiece {
            key,
            position: self.position(),
            forgetful: self.is_forgetful(),
            past,
            retired,
            held,
            is_unreplicated: self.is_unreplicated,
        }
    }

    /// The state of the channel with only the publications of the repair log.
    pub fn repairable_piece(&self, now: Timestamp, key: ChannelKey) -> ChannelPiece {
        let mut piece = self.piece(now, key);
        piece.keep_last(piece.held as usize);
        piece
    }

    /// A channel at this position, without history. `forgetful`: see [`Self::new`].
    pub fn begun(position: Position, forgetful: bool) -> Self {
        Self {
            other_epoch: if forgetful {
                GapReason::Forgotten
            } else {
                GapReason::NewEpoch
            },
            ..Self::resumed(position)
        }
    }

    /// Whether the channel may have had another epoch that was forgotten.
    pub fn is_forgetful(&self) -> bool {
        self.other_epoch == GapReason::Forgotten
    }

    /// Adds a publication of the owner at a standby. `false`: it is not the next one.
    pub fn replay(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        limits: &HistoryLimits,
    ) -> bool {
        let follows = publication.branch().unwrap_or(epoch);
        let is_next = follows == self.epoch && publication.offset == self.head.next();
        if is_next {
            self.epoch = epoch;
            self.head = publication.offset;
            self.history.append(now, publication, limits);
        }
        is_next
    }

    /// The position of the last publication.
    pub fn position(&self) -> Position {
        Position {
            epoch: self.epoch,
            offset: self.head,
        }
    }

    /// Gives the channel a new epoch, and returns the previous one. Offsets continue.
    pub fn replace_epoch(&mut self, epoch: Epoch) -> Epoch {
        std::mem::replace(&mut self.epoch, epoch)
    }

    /// Assigns the next offset to a publication and keeps it.
    pub fn append(
        &mut self,
        now: Timestamp,
        limits: &HistoryLimits,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Arc<Publication> {
        self.head = self.head.next();
        let publication = Arc::new(make(self.head));
        assert_eq!(
            publication.offset, self.head,
            "a publication keeps the offset that it was given"
        );
        self.history.append(now, Arc::clone(&publication), limits);
        publication
    }

    /// The position of the channel, and the publications after `since`. There may be more
    /// than fit into one message; then the list ends early. An earlier epoch is valid up to
    /// its branch. Any other results in a gap that ends before the last branch, or before the first
    /// available publication. `branches` are its branch points.
    pub fn since(
        &self,
        since: Since,
        branches: &[Position],
        format: Format,
        bytes_max: usize,
    ) -> (Position, MissedPublications) {
        let head = self.position();
        let (have, audience) = match since {
            Since::Now => return (head, MissedPublications::Publications(Vec::new())),
            Since::Delivered(position) => (position, Audience::Gateway),
            Since::Cursor(position) => (position, Audience::Client),
        };
        let gap = |reason, offset| {
            let gap = Gap {
                reason,
                earliest: self.history.earliest(self.head),
                latest: Position { offset, ..head },
            };
            (head, MissedPublications::Gap(gap))
        };
        if have.epoch != self.epoch {
            // No epoch continues through a place where the log has lost its end.
            let end = (branches.iter())
                .rfind(|point| point.epoch == have.epoch || point.epoch.is_truncated())
                .filter(|point| point.epoch == have.epoch);
            if end.is_none_or(|end| have.offset >= end.offset) {
                let first = self.history.first(self.head, audience);
                let branch = end.or(branches.last());
                let first = branch.map_or(first, |branch| branch.offset.max(first));
                return gap(self.other_epoch, Offset(first.0.saturating_sub(1)));
            }
        }
        if have.offset > self.head {
            return gap(GapReason::Ahead, self.head);
        }
        let past = self.history.since(
            have.offset,
            self.head,
            audience,
            format,
            branches,
            bytes_max,
        );
        match past {
            // A gateway gives this gap to all its clients before `earliest`, so that must not pass
            // entries which they can do without.
            Past::Expired if audience == Audience::Client => {
                let gap = Gap {
                    reason: GapReason::Expired,
                    earliest: Offset(self.history.skipped(self.head).start),
                    latest: head,
                };
                (head, MissedPublications::Gap(gap))
            }
            Past::Expired => gap(GapReason::Expired, self.head),
            Past::Publications(publications) => {
                (head, MissedPublications::Publications(publications))
            }
        }
    }

    /// A gap up to the last publication.
    pub(super) fn skip_all(&self) -> MissedPublications {
        MissedPublications::Gap(Gap {
            reason: GapReason::Expired,
            earliest: self.head.next(),
            latest: self.position(),
        })
    }

    /// Sets its kind, which decides what counts against its history.
    pub fn set_kind(&mut self, kind: ChannelKind) {
        self.history.set_kind(kind);
    }

    /// See [`History::set_uncounted_max`].
    pub fn set_uncounted_max(&mut self, most: u32) {
        self.history.set_uncounted_max(most);
    }

    /// See [`History::skipped`].
    pub fn skipped(&self) -> Range<u64> {
        self.history.skipped(self.head)
    }

    /// See [`History::add_skipped`].
    pub fn add_skipped(&mut self, earlier: Range<u64>) {
        self.history.add_skipped(earlier, self.head);
    }

    /// What a copy needs after the channel itself, if it has skipped anything. The copy has the
    /// publications from `first` on, or none.
    pub(super) fn skipped_record(&self, key: &ChannelKey, first: Option<Offset>) -> Option<Record> {
        let first = first.unwrap_or(self.head.next());
        let offsets = Some(self.history.skipped_before(first, self.head))
            .filter(|offsets| !offsets.is_empty())?;
        Some(Record::Skipped {
            key: key.clone(),
            offsets,
        })
    }

    /// Whether its history has this version of a publisher's epoch, or a later one.
    pub fn has_version(&self, (epoch, number): &(Box<str>, u64)) -> bool {
        let mut kept = self.history.kept(Offset::ZERO..self.head.next()).rev();
        let last = kept
            .find_map(|(_, publication)| publication.kept_content()?.keeping().version.as_ref());
        last.is_some_and(|(known, last)| (epoch.is_empty() || epoch == known) && number <= last)
    }

    /// Reads pages of its history.
    pub(super) fn reader<'a>(&'a self, branches: &'a [Position]) -> Reader<'a> {
        Reader::new(&self.history, self.position(), branches, self.other_epoch)
    }

    /// Whether the repair log has a clearing after this offset.
    pub(super) fn is_cleared_after(&self, offset: Offset) -> bool {
        let all = self.history.latest().map(|(_, publication)| publication);
        all.take_while(|later| later.offset > offset)
            .any(Publication::is_clear)
    }

    /// The repair log drops its oldest publication of this channel.
    pub fn release(&mut self) {
        self.history.release();
    }

    /// Makes a change that affects the memory of the channel, and counts the difference.
    pub fn change<T>(
        &mut self,
        key: &ChannelKey,
        usage: &mut Usage,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = self.account(key);
        let result = change(self);
        usage.change(Some(&key.app), &before, &self.account(key));
        result
    }

    /// The memory of the channel.
    pub fn account(&self, key: &ChannelKey) -> Account {
        self.account_with(key, &self.history)
    }

    /// The memory of the channel, without trusting any counter.
    pub fn recount(&self, key: &ChannelKey) -> Account {
        let (past, retired, held) = self.history.piece(Timestamp(0));
        self.account_with(key, &History::of(Timestamp(0), past, retired, held))
    }

    fn account_with(&self, key: &ChannelKey, history: &History) -> Account {
        let all = history.released_memory() + history.repair_memory();
        let repair = if self.needs_repair() {
            history.repair_memory()
        } else {
            0
        };
        let kind = if self.is_durable {
            Kind::Durable
        } else {
            Kind::History
        };
        // The table and the timer may each have a copy of the names.
        let names = 2 * (key.app.as_str().len() + key.channel.as_str().len());
        let of_repair = match key.channel.is_of_hashed_session() {
            true => Kind::Commands,
            false => Kind::Repair,
        };
        let mut account = Account::of(kind, all - repair)
            .with(of_repair, repair)
            .with(
                Kind::Channels,
                CHANNEL_BYTES + names + INTEREST_BYTES * self.interest.rows(),
            );
        account.histories = usize::from(account.get(Kind::History) > 0);
        if !self.is_never_evicted {
            account.default_history = account.get(Kind::Durable);
            account.default_histories = usize::from(account.default_history > 0);
        }
        account
    }

    fn needs_repair(&self) -> bool {
        self.is_never_evicted || !self.is_unfollowed
    }

    /// Whether the publication with this offset is in the repair log.
    pub fn holds(&self, offset: Offset) -> bool {
        offset.0 + u64::from(self.history.held()) > self.head.0
    }

    /// Drops the older half of the history that may be evicted. Returns whether the repair log has
    /// lost publications.
    pub fn evict_half(&mut self) -> bool {
        let held = self.history.held();
        self.history.evict_half(self.needs_repair());
        self.history.held() < held
    }

    /// The offset of the first publication that it keeps for anybody.
    pub(super) fn first_kept(&self) -> Offset {
        self.history.oldest(self.head)
    }

    /// Repeats an eviction that has kept the publications from this offset on.
    pub(super) fn evict_before(&mut self, first: Offset) {
        self.history.evict_before(first);
    }

    /// Drops what is too old. Returns when to check again. `None`: nothing can expire.
    pub fn expire(&mut self, now: Timestamp, limits: &HistoryLimits) -> Option<Timestamp> {
        self.history.expire(now, limits);
        self.interest.expire(now);
        self.check_at(limits)
    }

    /// When the next part of the channel's state expires.
    pub fn check_at(&self, limits: &HistoryLimits) -> Option<Timestamp> {
        [self.history.expires_at(limits), self.interest.expires_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// The state of the channel, for operators.
    pub fn describe(&self) -> ChannelState {
        let followers = self.interest.followers();
        ChannelState {
            position: self.position(),
            earliest: self.history.earliest(self.head),
            kept: self.history.len() as u32,
            followers: followers
                .map(|(gateway, count)| (gateway.clone(), count))
                .collect(),
            is_unreplicated: self.is_unreplicated,
        }
    }

    /// The publications in the history with the times at which they were added, the latest first.
    pub fn latest(&self) -> impl Iterator<Item = (Timestamp, &Publication)> {
        self.history.latest()
    }

    /// Whether the channel has neither history nor followers, so it can be removed.
    pub fn is_idle(&self) -> bool {
        self.history.is_empty() && self.interest.is_empty()
    }
}
