//! Clients that resume a channel: each receives the publications that it missed, and then
//! the same as all other subscribers. The hub knows which of them wait.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::publication::{Body, Publication};
use proto::rules::ChannelRules;

use super::beginnings::Past;
use super::channels::Channels;
use super::delivery::{Cause, Delivery};
use super::{Count, Counts, Transport, rewinding};
use crate::branches;
use crate::broadcast::Broadcast;
use crate::history::Rewound;
use crate::hub::{Recipient, ResumeBatch, ResumeOutcome, ResumedSubscriber, Role};
use crate::step::Resumption;
use crate::workers::ConnectionIndex;

/// Publications from the history of a channel.
pub(super) struct Replay<'a> {
    pub(super) key: &'a ChannelKey,
    /// The epoch in which they begin.
    pub(super) first: Epoch,
    /// The epoch to which branches among them may lead.
    pub(super) latest: Epoch,
    pub(super) publications: &'a [Arc<Publication>],
}

impl Replay<'_> {
    /// Leaves out blanks, and the joins and leaves up to an offset. The last entry stays as a blank, for
    /// its position.
    fn broadcasts(&self, rules: &ChannelRules<'_>, changes_after: Offset) -> Vec<Arc<Broadcast>> {
        let positions = branches::positions(self.first, self.latest, self.publications);
        let last = self.publications.last().map(|last| last.offset);
        let broadcast = |(publication, position): (&Arc<Publication>, Position)| {
            let is_hidden = match publication.body {
                _ if rules.is_of_user() => false,
                Body::Member(_) => publication.offset <= changes_after,
                Body::Blank => true,
                _ => false,
            };
            let publication = match is_hidden {
                false => Arc::clone(publication),
                true if Some(publication.offset) == last => Arc::new(publication.blank()),
                true => return None,
            };
            let broadcast = Broadcast::publication(self.key.clone(), position.epoch, publication);
            Some(Arc::new(broadcast.under(rules)))
        };
        let all = self.publications.iter().zip(positions);
        all.filter_map(broadcast).collect()
    }
}

/// Whether a subscriber is owed joins or leaves that may be missing among these publications.
fn lacks_changes(
    subscriber: &ResumedSubscriber,
    publications: &[Arc<Publication>],
    complete_after: Offset,
) -> bool {
    let owed_after = subscriber.cursor.offset.max(subscriber.changes_after);
    let rest = &publications[publications.partition_point(|it| it.offset <= owed_after)..];
    subscriber.told
        && subscriber.recipient.role.gets_changes()
        && !rest.is_empty()
        && owed_after < complete_after
        && {
            let whole = branches::whole_after(owed_after, rest);
            whole < rest.len() && owed_after.0 + (whole as u64) < complete_after.0
        }
}

impl<S: io::Write> Delivery<'_, S> {
    /// The edge returns what was missed by clients at `cursor` or, in the same epoch, after it.
    pub(super) fn resume(
        &mut self,
        key: &ChannelKey,
        cursor: Position,
        resumption: &Resumption,
        changes_after: Offset,
    ) {
        let Channels { hub, fanout, .. } = &mut *self.channels;
        // A waiting member has these changes already, and the sweep would repeat them. The edge is
        // asked again after it.
        let has_changes = |channel| fanout.waiting(channel).any(|one| one.changes_members());
        if hub.index(key).is_some_and(has_changes) {
            hub.answered(key, cursor);
            return;
        }
        let sweeps = |channel| fanout.is_busy(channel);
        let Some(ResumeBatch {
            back,
            given,
            epoch,
            ask,
        }) = hub.resumed(key, cursor, resumption, sweeps)
        else {
            return;
        };
        if ask {
            self.channels.ask_to_resume(key.clone());
        }
        let is_room = !self.channels.rules(key).is_of_user();
        // After any other gap, the edge sends members the difference between their list and the new one.
        let (outdated, back): (Vec<_>, Vec<_>) = back.into_iter().partition(|one| match &given {
            ResumeOutcome::Publications(all) => is_room && lacks_changes(one, all, changes_after),
            ResumeOutcome::Gap(gap) => {
                is_room && gap.reason == GapReason::Expired && one.recipient.role == Role::Member
            }
        });
        for member in outdated {
            let message = "reading too slowly: the list of members is out of date";
            let (hub, index) = (&self.channels.hub, member.recipient.connection);
            self.clients.cut_off(hub, index, message.into());
        }
        match given {
            ResumeOutcome::Publications(publications) => {
                let replay = Replay {
                    key,
                    first: cursor.epoch,
                    latest: epoch,
                    publications: &publications,
                };
                self.replay(&replay, &back, Cause::Missed);
            }
            ResumeOutcome::Gap(gap) => self.announce_gap(key, &back, gap),
        }
    }

    /// Sends to each client the publications after its cursor.
    pub(super) fn replay(
        &mut self,
        replay: &Replay<'_>,
        subscribers: &[ResumedSubscriber],
        cause: Cause,
    ) {
        let listeners = subscribers
            .iter()
            .filter(|it| it.recipient.role.gets_changes());
        let changes_after = listeners.map(|it| it.changes_after).min();
        let rules = self.channels.rules(replay.key);
        let broadcasts = replay.broadcasts(&rules, changes_after.unwrap_or(Offset(u64::MAX)));
        let mut counts = Counts::default();
        for subscriber in subscribers {
            let seen = broadcasts.partition_point(|broadcast| {
                broadcast.position().offset <= subscriber.cursor.offset
            });
            let mut missed = Cow::Borrowed(&broadcasts[seen..]);
            let gets_changes = subscriber.recipient.role.gets_changes();
            if gets_changes && Some(subscriber.changes_after) > changes_after {
                (missed.to_mut()).retain(|it| {
                    !it.is_about_members() || it.position().offset > subscriber.changes_after
                });
            }
            let missed = &*missed;
            let included = if let Some(page) = self.page_for(replay.key, subscriber) {
                let all = Ok(&*page.broadcasts);
                let included = self.acknowledge(replay.key, subscriber, page.start, all);
                self.send_page(
                    replay.key,
                    subscriber.recipient,
                    &page.broadcasts[included..],
                );
                0
            } else {
                let included =
                    self.acknowledge(replay.key, subscriber, subscriber.cursor, Ok(missed));
                // A long history comes in parts, and only the first one counts.
                if !subscriber.told || cause == Cause::Acknowledged {
                    self.clients.count(Count::Resumed {
                        missed: missed.iter().any(|step| step.is_message()),
                    });
                }
                included
            };
            self.send_observed(subscriber.recipient, missed, included, cause, &mut counts);
            if gets_changes {
                let (index, after) = (subscriber.recipient.connection, subscriber.changes_after);
                self.channels.hub.begin_changes(index, replay.key, after);
            }
        }
        self.clients
            .count(Count::Delivered(replay.key.app.clone(), counts));
    }

    /// The page that a subscriber receives with its acknowledgement, if it rewinds.
    fn page_for(&self, key: &ChannelKey, subscriber: &ResumedSubscriber) -> Option<Arc<Rewound>> {
        let index = subscriber.recipient.connection;
        match self.channels.beginnings.past(index, &key.channel)? {
            Past::Rewound(page) => Some(Arc::clone(page)),
            _ => None,
        }
    }

    pub(super) fn send_page(
        &mut self,
        key: &ChannelKey,
        recipient: Recipient,
        page: &[Arc<Broadcast>],
    ) {
        let mut counts = Counts::default();
        self.send_observed(recipient, page, 0, Cause::Acknowledged, &mut counts);
        self.clients
            .count(Count::Delivered(key.app.clone(), counts));
    }

    /// Lets a subscription begin with a gap, because its client may not resume.
    pub(super) fn forbid(&mut self, index: ConnectionIndex, key: &ChannelKey, cursor: Position) {
        if let Some(recipient) = self.channels.hub.recipient(index, key) {
            let subscriber = ResumedSubscriber {
                recipient,
                cursor,
                told: false,
                changes_after: cursor.offset,
            };
            self.announce_gap(key, &[subscriber], rewinding::forbidden(cursor));
        }
    }

    /// Announces to each client that what it missed is no longer available.
    pub(super) fn announce_gap(
        &mut self,
        key: &ChannelKey,
        subscribers: &[ResumedSubscriber],
        gap: Gap,
    ) {
        let broadcast = [Arc::new(Broadcast::gap(key.clone(), gap))];
        let mut counts = Counts::default();
        for subscriber in subscribers {
            self.clients
                .count(Count::ResumedWithGap(key.clone(), gap.reason));
            // The acknowledgement of a stream moves the client's cursor. The gap must come before
            // it: if the connection broke between the two, the client would never learn of the
            // gap. On a WebSocket the acknowledgement itself reports it.
            let client = self.clients.get(subscriber.recipient.connection);
            if client.is_some_and(|client| client.transport() == Transport::Stream) {
                self.send(subscriber.recipient, &broadcast, Cause::Missed, &mut counts);
                self.acknowledge(key, subscriber, gap.latest, Err(gap));
            } else {
                self.acknowledge(key, subscriber, gap.latest, Err(gap));
                self.send(subscriber.recipient, &broadcast, Cause::Missed, &mut counts);
            }
            self.observe_gap(
                subscriber.recipient.connection,
                subscriber.cursor,
                &broadcast[0],
            );
            let index = subscriber.recipient.connection;
            let open = self.clients.open_mut(index).filter(|_| !subscriber.told);
            let gets_cached = open.map(|open| open.session.profile().gets_cached);
            if gets_cached.is_some_and(|when| when.follows_gap(&self.channels.rules(key))) {
                (self.channels).send_kept(self.clients, index, key, gap.latest);
            }
        }
        self.clients
            .count(Count::Delivered(key.app.clone(), counts));
    }

    /// Acknowledges the subscription, unless an earlier part has done so.
    fn acknowledge(
        &mut self,
        key: &ChannelKey,
        subscriber: &ResumedSubscriber,
        position: Position,
        missed: Result<&[Arc<Broadcast>], Gap>,
    ) -> usize {
        let index = subscriber.recipient.connection;
        if subscriber.told {
            // The client may have missed a new number while it was not among the subscribers.
            self.channels.send_count(self.clients, index, key);
            0
        } else {
            self.channels
                .acknowledge(self.clients, index, key, Some(position), Some(missed))
        }
    }
}
