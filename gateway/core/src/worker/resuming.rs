//! Clients that resume a channel: each receives the publications that it missed, and then
//! the same as all other subscribers.

use std::sync::Arc;

use proto::channel::{ChannelKey, ChannelKind};
use proto::namespace::Presence;
use proto::position::{Epoch, Gap, GapReason, Position};
use proto::publication::Publication;

use super::channels::Acknowledged;
use super::client::Wire;
use super::delivery::{Counts, Why};
use super::{Count, Worker};
use crate::attachment::Resumption;
use crate::branches;
use crate::broadcast::Broadcast;
use crate::hub::{ChannelIndex, ConnectionIndex, Given, Return, Returned};

impl<S: std::io::Write> Worker<S> {
    /// Whether members behind this gap have missed changes of the member list. They need a
    /// new list. After any other gap the edge sends all members the difference.
    fn is_list_outdated(&self, key: &ChannelKey, gap: Gap) -> bool {
        key.channel.kind() == ChannelKind::Presence
            && self.config.namespaces.presence(key) == Presence::List
            && gap.reason == GapReason::Expired
    }

    /// The edge returns what was missed by clients at `cursor` or, in the same epoch, after
    /// it.
    pub(super) fn resumed(&mut self, key: &ChannelKey, cursor: Position, resumption: &Resumption) {
        let fanout = &self.fanout;
        let sweeps = |channel| fanout.is_busy(channel);
        let Some(Return {
            back,
            given,
            epoch,
            ask,
        }) = self.hub.resumed(key, cursor, resumption, sweeps)
        else {
            return;
        };
        if ask {
            self.ask_to_resume(key.clone());
        }
        match given {
            Given::Publications(publications) => {
                self.give(key, (cursor.epoch, epoch), back, &publications, Why::Missed);
            }
            Given::Gap(gap) if self.is_list_outdated(key, gap) => {
                for one in back {
                    let message = "reading too slowly: the list of members is out of date";
                    self.cut_off(one.recipient.connection.0 as usize, message.into());
                }
            }
            Given::Gap(gap) => self.send_gap(key, back, gap),
        }
    }

    /// A sweep has ended. Clients that were ahead of this worker may be able to resume now.
    pub(super) fn resume_after_sweep(&mut self, channel: ChannelIndex) {
        if self.hub.waits(channel)
            && let Some(key) = self.hub.key(channel).cloned()
        {
            self.ask_to_resume(key);
        }
    }

    /// Sends to each client the publications after its cursor. They begin in the epoch `first`,
    /// and branches may lead to `latest`.
    pub(super) fn give(
        &mut self,
        key: &ChannelKey,
        (first, latest): (Epoch, Epoch),
        back: Vec<Returned>,
        publications: &[Arc<Publication>],
        why: Why,
    ) {
        let has_list = self.config.namespaces.presence(key) == Presence::List;
        let broadcast = |(publication, position): (&Arc<Publication>, Position)| {
            // A gateway with another configuration may have reported members.
            let publication = match publication.change() {
                Some(_) if !has_list => Arc::new(publication.blank()),
                _ => Arc::clone(publication),
            };
            let broadcast = Broadcast::publication(key.clone(), position.epoch, publication);
            Arc::new(broadcast)
        };
        let positions = branches::positions(first, latest, publications);
        let broadcasts: Vec<_> = publications.iter().zip(positions).map(broadcast).collect();
        let mut counts = Counts::default();
        for one in back {
            self.acknowledge_resumed(key, one, one.cursor, true);
            let seen = broadcasts.partition_point(|b| b.position().offset <= one.cursor.offset);
            let missed = &broadcasts[seen..];
            // A long history comes in parts, and only the first one counts.
            if !one.told || why == Why::MissedByMember {
                self.count(Count::Resumed {
                    missed: !missed.is_empty(),
                });
            }
            self.deliver_to(one.recipient, missed, why, &mut counts);
        }
        self.count(Count::Delivered(key.app.clone(), counts));
    }

    /// Announces to each client that what it missed is no longer available.
    pub(super) fn send_gap(&mut self, key: &ChannelKey, back: Vec<Returned>, gap: Gap) {
        let broadcast = [Arc::new(Broadcast::gap(key.clone(), gap))];
        let mut counts = Counts::default();
        for one in back {
            self.count(Count::ResumedWithGap(gap.reason.as_str()));
            // The acknowledgement of an event stream moves the client's cursor. The gap must
            // come before it: if the connection broke between the two, the client would
            // never learn of the gap. On a WebSocket the acknowledgement itself reports it.
            if self.is_stream(one.recipient.connection) {
                self.deliver_to(one.recipient, &broadcast, Why::Missed, &mut counts);
                self.acknowledge_resumed(key, one, gap.latest, false);
            } else {
                self.acknowledge_resumed(key, one, gap.latest, false);
                self.deliver_to(one.recipient, &broadcast, Why::Missed, &mut counts);
            }
        }
        self.count(Count::Delivered(key.app.clone(), counts));
    }

    fn is_stream(&self, connection: ConnectionIndex) -> bool {
        let client = self.clients.get(connection.0 as usize);
        client.is_some_and(|client| matches!(client.wire, Wire::EventStream(_)))
    }

    /// Acknowledges the subscription, unless an earlier part has done so.
    fn acknowledge_resumed(
        &mut self,
        key: &ChannelKey,
        one: Returned,
        position: Position,
        recovered: bool,
    ) {
        let client = one.recipient.connection.0 as usize;
        if one.told {
            // It may have missed a new number while it was not among the subscribers.
            self.send_count(client, &key.channel);
        } else {
            let acknowledged = Acknowledged::Resumed { recovered };
            self.acknowledge(client, &key.channel, position, acknowledged);
        }
    }
}
