//! One channel at its owner: assigns offsets, keeps the history, and knows the gateways
//! that follow it.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::inspection::{ChannelState, Excerpt};
use proto::message::{Missed, Since};
use proto::namespace::HistoryLimits;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::history::{Audience, History, Past};
use super::interest::Interest;
use super::record::ChannelPiece;

/// Most bytes of missed publications in one answer. A gateway requests the rest.
const MISSED_BYTES_MAX: usize = 400 * 1_024;

/// The state of a channel during one epoch.
#[derive(Debug)]
pub struct Channel {
    epoch: Epoch,
    head: Offset,
    history: History,
    /// The gateways that follow the channel.
    pub interest: Interest,
    /// Whether the shard has a timer for this channel.
    pub check_is_set: bool,
    /// Whether only the owner has the channel, because it is not replicated.
    pub is_alone: bool,
    /// The reason for the gap of a client with an earlier epoch: the channel's state was
    /// lost, or perhaps only its last position was forgotten.
    other_epoch: GapReason,
}

impl Channel {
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
            check_is_set: false,
            is_alone: false,
            other_epoch: GapReason::NewEpoch,
        }
    }

    /// A channel from the state of another process.
    pub fn of(now: Timestamp, piece: ChannelPiece) -> Self {
        let history = History::of(now, piece.past, piece.retired, piece.held);
        Self {
            history,
            is_alone: piece.is_alone,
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
            is_alone: self.is_alone,
        }
    }

    /// The same, but only with the publications of the repair log.
    pub fn repairable_piece(&self, now: Timestamp, key: ChannelKey) -> ChannelPiece {
        let mut piece = self.piece(now, key);
        let older = piece.past.len().saturating_sub(piece.held as usize);
        piece.past.drain(..older);
        piece.retired = piece.retired.saturating_sub(older as u32);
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
        publication: Arc<Publication>,
        limits: &HistoryLimits,
    ) -> bool {
        let is_next = publication.offset == self.head.next();
        if is_next {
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

    /// Assigns the next offset to a publication and keeps it.
    pub fn append(
        &mut self,
        now: Timestamp,
        limits: &HistoryLimits,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Arc<Publication> {
        self.head = self.head.next();
        let publication = Arc::new(make(self.head));
        self.history.append(now, Arc::clone(&publication), limits);
        publication
    }

    /// The position of the channel, and the publications after `since`. There may be more
    /// than fit into one message; then the list ends early. A position of an earlier epoch
    /// results in a gap that ends before the first available publication.
    pub fn since(&self, since: Since) -> (Position, Missed) {
        let head = self.position();
        let (have, audience) = match since {
            Since::Now => return (head, Missed::Publications(Vec::new())),
            Since::Delivered(position) => (position, Audience::Gateway),
            Since::Cursor(position) => (position, Audience::Client),
        };
        let gap = |reason, offset| {
            let gap = Gap {
                reason,
                earliest: self.history.earliest(self.head),
                latest: Position { offset, ..head },
            };
            (head, Missed::Gap(gap))
        };
        if have.epoch != self.epoch {
            let first = self.history.first(self.head, audience);
            return gap(self.other_epoch, Offset(first.0.saturating_sub(1)));
        }
        if have.offset > self.head {
            return gap(GapReason::Ahead, self.head);
        }
        let past = self
            .history
            .since(have.offset, self.head, audience, MISSED_BYTES_MAX);
        match past {
            Past::Expired => gap(GapReason::Expired, self.head),
            Past::Publications(publications) => (head, Missed::Publications(publications)),
        }
    }

    /// The repair log drops its oldest publication of this channel.
    pub fn release(&mut self) {
        self.history.release();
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
            is_alone: self.is_alone,
        }
    }

    /// The latest publications, for operators.
    pub fn latest(&self) -> Vec<Excerpt> {
        let latest = self.history.latest().take(Excerpt::LISTED_MAX);
        latest.map(Excerpt::of).collect()
    }

    /// Whether the channel has neither history nor followers, so it can be removed.
    pub fn is_idle(&self) -> bool {
        self.history.is_empty() && self.interest.is_empty()
    }
}
