//! Connections that resume with a cursor and wait for missed publications.
//!
//! The edge answers for the lowest cursor among the connections of a channel, as of its own
//! position. The worker may be behind the edge by the publications that wait for a sweep.
//! So a connection continues from the position of the worker, and one that is ahead of it
//! waits for the sweep.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::position::{Epoch, Gap, Offset, Position};
use proto::publication::Publication;

use crate::branches::concerns;
use crate::step::Resumption;

use super::{
    ChannelIndex, ConnectionIndex, Hub, List, Recipient, ResumedSubscriber, Resuming, Stage,
    Subscriber, Subscription,
};

/// Connections that resume together at most. The edge is asked again for the rest, so that
/// other work is not delayed.
const TOGETHER: usize = 256;

/// Connections that can resume, and what they receive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumeBatch {
    /// The connections.
    pub back: Vec<ResumedSubscriber>,
    /// What they receive.
    pub given: ResumeOutcome,
    /// The epoch after a branch among the publications.
    pub epoch: Epoch,
    /// Whether the edge must be asked for others.
    pub ask: bool,
}

/// A connection that has become a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewMember {
    /// The channel.
    pub channel: ChannelIndex,
    /// The connection.
    pub recipient: Recipient,
    /// The position from which it resumes; [`NOWHERE`](super::NOWHERE) if it does not
    /// resume.
    pub cursor: Position,
    /// Whether it receives publications now. Otherwise the edge must be asked for them.
    pub is_live: bool,
}

/// What resuming connections receive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResumeOutcome {
    /// Each receives the publications after its cursor.
    Publications(Vec<Arc<Publication>>),
    /// The missed publications are no longer available. They continue from the end of the
    /// gap.
    Gap(Gap),
}

impl Hub {
    /// The lowest cursor of the waiting connections, for a question to the edge. `None`: no
    /// connection waits, or the edge was asked already.
    pub fn ask(&mut self, index: ChannelIndex) -> Option<Position> {
        let channel = self.channels.get_mut(index.0 as usize)?;
        // Cursors of the current epoch first: they can be answered at once.
        let epoch = channel.position.map(|position| position.epoch);
        let order = |cursor: &Position| (Some(cursor.epoch) != epoch, cursor.offset);
        let able = channel.resuming.iter().filter(|one| one.asks());
        let cursors = able.map(|resuming| resuming.cursor);
        let lowest = cursors.min_by_key(order)?;
        let covers = |asked: Position| asked.epoch != lowest.epoch || asked.offset <= lowest.offset;
        // The answer for a lower cursor has the publications for all higher ones.
        if channel.asked.is_some_and(covers) {
            return None;
        }
        channel.asked = Some(lowest);
        Some(lowest)
    }

    /// Whether any connection waits for missed publications.
    pub fn waits(&self, index: ChannelIndex) -> bool {
        let channel = self.channels.get(index.0 as usize);
        channel.is_some_and(|channel| channel.resuming.iter().any(Resuming::asks))
    }

    /// There is no room for the publications after this cursor. The connection receives
    /// nothing from the channel until it [catches up](Hub::catch_up).
    pub fn fall_behind(
        &mut self,
        connection: ConnectionIndex,
        index: ChannelIndex,
        cursor: Position,
    ) {
        let Some((at, link)) = self.link(connection, index) else {
            return;
        };
        let subscriber = match link.list {
            List::Subscribers => self.take_subscriber(index, link.slot),
            List::Resuming => self.take_resuming(index, link.slot),
        };
        let resuming = &mut self.channels[index.0 as usize].resuming;
        resuming.push(Resuming {
            subscriber,
            cursor,
            told: true,
            changes_after: cursor.offset,
            stage: Stage::IsFull,
        });
        self.connections[connection.0 as usize][at] = Subscription {
            channel: index,
            list: List::Resuming,
            slot: resuming.len() as u32 - 1,
            ..link
        };
    }

    /// There is room again. Returns the channels in which the connection fell behind; the
    /// edge must be asked for each of them.
    pub fn catch_up(&mut self, connection: ConnectionIndex) -> Vec<ChannelIndex> {
        let links = self.connections.get(connection.0 as usize);
        let waits = |link: &&Subscription| link.list == List::Resuming;
        let waiting = links.into_iter().flatten().filter(waits);
        let mut behind = Vec::new();
        for link in waiting {
            let channel = &mut self.channels[link.channel.0 as usize];
            let resuming = &mut channel.resuming[link.slot as usize];
            if resuming.stage == Stage::IsFull {
                resuming.stage = Stage::Asks;
                behind.push(link.channel);
            }
        }
        behind
    }

    /// A connection has become a member of a channel at this position, and receives
    /// everything after it. `None`: it does not wait for a membership. `sweeps`: whether
    /// earlier publications still wait for a sweep.
    pub fn welcome(
        &mut self,
        connection: ConnectionIndex,
        key: &ChannelKey,
        position: Position,
        sweeps: impl FnOnce(ChannelIndex) -> bool,
    ) -> Option<NewMember> {
        let index = *self.indices.get(key)?;
        let (_, link) = self.link(connection, index)?;
        if link.list != List::Resuming {
            return None;
        }
        let channel = &mut self.channels[index.0 as usize];
        let one = &mut channel.resuming[link.slot as usize];
        if one.stage != Stage::Enters {
            return None;
        }
        let (recipient, cursor) = (one.subscriber.recipient(), one.cursor);
        (one.stage, one.cursor, one.told) = (Stage::Asks, position, true);
        one.changes_after = position.offset;
        // Publications that wait for a sweep are older than the member list it receives.
        let is_live = channel.position == Some(position) && !sweeps(index);
        if is_live {
            self.go_live(index, connection);
        }
        Some(NewMember {
            channel: index,
            recipient,
            cursor,
            is_live,
        })
    }

    /// A connection that has waited for a page resumes from this cursor. `enters`: it goes on waiting,
    /// for its membership.
    pub fn set_cursor(
        &mut self,
        connection: ConnectionIndex,
        key: &ChannelKey,
        cursor: Position,
        enters: bool,
    ) {
        if let Some(index) = self.index(key)
            && let Some((_, link)) = self.link(connection, index)
            && link.list == List::Resuming
        {
            let one = &mut self.channels[index.0 as usize].resuming[link.slot as usize];
            one.cursor = cursor;
            one.stage = if enters { Stage::Enters } else { Stage::Asks };
        }
    }

    /// A connection that still waits for missed publications gets no join or leave up to this offset.
    pub fn begin_changes(&mut self, connection: ConnectionIndex, key: &ChannelKey, after: Offset) {
        if let Some(index) = self.index(key)
            && let Some((_, link)) = self.link(connection, index)
            && link.list == List::Resuming
        {
            self.channels[index.0 as usize].resuming[link.slot as usize].changes_after = after;
        }
    }

    /// Acknowledged subscribers that currently receive no publications.
    pub fn told_and_waiting(&self, index: ChannelIndex) -> Vec<Recipient> {
        let channel = self.channels.get(index.0 as usize);
        let waiting = channel.into_iter().flat_map(|channel| &channel.resuming);
        let told = waiting.filter(|one| one.told);
        told.map(|one| one.subscriber.recipient()).collect()
    }

    /// The edge has answered a question. Returns some of the connections that can resume
    /// now; the others continue to wait. `None`: the answer does not belong to the last
    /// question. `sweeps`: whether publications wait for a sweep.
    pub fn resumed(
        &mut self,
        key: &ChannelKey,
        cursor: Position,
        resumption: &Resumption,
        sweeps: impl FnOnce(ChannelIndex) -> bool,
    ) -> Option<ResumeBatch> {
        let (channel, position) = self.answered(key, cursor)?;
        let mut epoch = cursor.epoch;
        let (back, given) = match resumption {
            Resumption::Gap(gap) => self.with_gap(channel, position, cursor, gap),
            Resumption::Whole(publications) => {
                // Later publications arrive with the next sweep.
                let end = end(publications, cursor).min(position.offset);
                let mut back = self.with_publications(channel, cursor, end);
                back.retain(|one| one.cursor.epoch == position.epoch);
                for one in &back {
                    self.go_live(channel, one.recipient.connection);
                }
                (back, given(publications, end))
            }
            // These end before the position of the channel. The connections go on waiting, because
            // a live publication would overtake the rest.
            Resumption::Part(publications) => {
                let offset = end(publications, cursor);
                let back = self.with_publications(channel, cursor, offset);
                for one in &back {
                    let cursor = Position { offset, ..cursor };
                    self.advance(channel, one.recipient.connection, cursor);
                }
                (back, given(publications, offset))
            }
            // A cursor of the old epoch is valid only before the branch. One beyond it names a
            // publication that was lost, and gets a gap from a later answer.
            Resumption::Branch {
                publications,
                branch,
            } => {
                let last = Offset(branch.offset.0.saturating_sub(1));
                let back = self.with_publications(channel, cursor, last);
                for one in &back {
                    self.advance(channel, one.recipient.connection, *branch);
                }
                epoch = branch.epoch;
                (back, given(publications, branch.offset))
            }
        };
        let ask = self.is_to_ask(channel, position, sweeps(channel));
        Some(ResumeBatch {
            back,
            given,
            epoch,
            ask,
        })
    }

    fn with_publications(
        &self,
        channel: ChannelIndex,
        cursor: Position,
        end: Offset,
    ) -> Vec<ResumedSubscriber> {
        self.returned(channel, TOGETHER, |theirs| {
            theirs.epoch == cursor.epoch && (cursor.offset..=end).contains(&theirs.offset)
        })
    }

    fn with_gap(
        &mut self,
        channel: ChannelIndex,
        position: Position,
        cursor: Position,
        gap: &Gap,
    ) -> (Vec<ResumedSubscriber>, ResumeOutcome) {
        // They continue from the position of this worker.
        let told = Gap {
            latest: position,
            ..*gap
        };
        let back = self.returned(channel, TOGETHER, |theirs| {
            // A connection cannot continue if the publications that wait for a sweep are of
            // another epoch, or are older than its cursor. But a cursor ahead of the owner
            // is invalid, and the gap corrects it.
            let behind = theirs.epoch != position.epoch || theirs.offset <= position.offset;
            gap.latest.epoch == position.epoch
                && concerns(gap, cursor, theirs)
                && (behind || theirs.offset > gap.latest.offset)
        });
        for one in &back {
            self.go_live(channel, one.recipient.connection);
        }
        (back, ResumeOutcome::Gap(told))
    }

    /// Whether the edge must be asked for the remaining connections. Those that are only
    /// ahead of a pending sweep resume after it.
    fn is_to_ask(&self, channel: ChannelIndex, position: Position, sweeps: bool) -> bool {
        let ahead =
            |theirs: Position| theirs.epoch != position.epoch || theirs.offset > position.offset;
        let left = &self.channels[channel.0 as usize].resuming;
        let mut able = left.iter().filter(|one| one.asks());
        able.any(|one| !(sweeps && ahead(one.cursor)))
    }

    /// The position of the channel here; `None`: the answer does not belong to the last
    /// question.
    pub(crate) fn answered(
        &mut self,
        key: &ChannelKey,
        cursor: Position,
    ) -> Option<(ChannelIndex, Position)> {
        let index = *self.indices.get(key)?;
        let channel = &mut self.channels[index.0 as usize];
        let position = channel.position?;
        // A lower cursor may have been asked for since. Its answer will serve everybody.
        channel.asked.take_if(|asked| *asked == cursor)?;
        Some((index, position))
    }

    /// At most `count` of the waiting connections whose cursor is `meant`.
    pub(super) fn returned(
        &self,
        index: ChannelIndex,
        count: usize,
        meant: impl Fn(Position) -> bool,
    ) -> Vec<ResumedSubscriber> {
        let channel = &self.channels[index.0 as usize];
        let position = channel.position.map_or(Offset::ZERO, |it| it.offset);
        let able = channel.resuming.iter().filter(|one| one.asks());
        let meant = able.filter(|resuming| meant(resuming.cursor));
        meant
            .take(count)
            .map(|one| one.returned(position))
            .collect()
    }

    /// A waiting connection receives everything after the channel's position from now on.
    pub(super) fn go_live(&mut self, index: ChannelIndex, connection: ConnectionIndex) {
        let Some((at, link)) = self.link(connection, index) else {
            return;
        };
        if link.list == List::Subscribers {
            return;
        }
        let subscriber = self.take_resuming(index, link.slot);
        let subscribers = &mut self.channels[index.0 as usize].subscribers;
        subscribers.push(subscriber);
        self.connections[connection.0 as usize][at] = Subscription {
            channel: index,
            list: List::Subscribers,
            slot: subscribers.len() as u32 - 1,
            ..link
        };
    }

    /// A waiting connection has received a first part and continues from here.
    pub(super) fn advance(
        &mut self,
        index: ChannelIndex,
        connection: ConnectionIndex,
        cursor: Position,
    ) {
        if let Some((_, link)) = self.link(connection, index)
            && link.list == List::Resuming
        {
            let resuming = &mut self.channels[index.0 as usize].resuming[link.slot as usize];
            (resuming.cursor, resuming.told) = (cursor, true);
        }
    }

    pub(super) fn take_resuming(&mut self, index: ChannelIndex, slot: u32) -> Subscriber {
        let resuming = &mut self.channels[index.0 as usize].resuming;
        let taken = resuming.swap_remove(slot as usize).subscriber;
        if let Some(moved) = resuming.get(slot as usize) {
            let Subscriber {
                connection, back, ..
            } = moved.subscriber;
            self.connections[connection.0 as usize][back as usize].slot = slot;
        }
        if resuming.is_empty() {
            // The list is rarely used, but can be long.
            *resuming = Vec::new();
        }
        taken
    }
}

/// The offset of the last of these publications, or the cursor.
fn end(publications: &[Arc<Publication>], cursor: Position) -> Offset {
    publications
        .last()
        .map_or(cursor.offset, |last| last.offset)
}

fn given(publications: &[Arc<Publication>], end: Offset) -> ResumeOutcome {
    let until = publications.partition_point(|publication| publication.offset <= end);
    ResumeOutcome::Publications(publications[..until].to_vec())
}
