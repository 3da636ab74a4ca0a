//! Delivery of broadcasts to the subscribers of a channel.
//!
//! For a subscription without a filter, the loop over recipients reads the shared bytes of its
//! encoding and writes them. It does not call the session, and takes no lock. It allocates only if
//! an outbox must grow. The first recipient that needs the bytes encodes them. They are compressed,
//! or put into a chunk, only once too.

use std::io;
use std::sync::Arc;

use proto::namespace::Slow;
use proto::position::{Offset, Position};
use proto::publication::Body;

use super::channels::Channels;
use super::client::{OpenClient, Stage};
use super::clients::Clients;
use super::watching::Watchlists;
use super::{Count, Counts};
use crate::broadcast::Broadcast;
use crate::fanout::Slice;
use crate::hub::{Recipient, Role};
use crate::outbox::Outbox;
use crate::output::{Sent, Write};
use crate::protocol::{Close, CloseReason, Encoded, Notice, Progress};
use crate::workers::ConnectionIndex;

/// The parts that a delivery changes.
pub(super) struct Delivery<'a, S> {
    pub(super) clients: &'a mut Clients<S>,
    pub(super) channels: &'a mut Channels,
    pub(super) watchlists: &'a mut Watchlists,
}

/// Why a client receives publications. This determines how much may wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// They were just published. `is_direct`: each frame is written at once.
    Published { is_direct: bool },
    /// The client missed them. It receives as many as there is room for, and the rest when
    /// it has read those.
    Missed,
    /// They belong to the acknowledgement before them, so all of them are sent at once: a member
    /// has missed them, or the client rewinds.
    Acknowledged,
}

impl Cause {
    /// Whether the gateway was so far behind that the owner had only a blank for a join.
    fn has_lost_changes(self, broadcast: &Broadcast) -> bool {
        matches!(self, Self::Published { .. }) && broadcast.body() == Some(&Body::Blank)
    }

    /// Whether a publication waits until the client has read what is in its outbox.
    fn postpones(
        self,
        broadcast: &Broadcast,
        outbox: &Outbox,
        open: &OpenClient,
        room: usize,
    ) -> bool {
        let is_full = match self {
            Self::Published { .. } => {
                outbox.excess() > room && (outbox.owes() || broadcast.slow() == Slow::Gap)
            }
            Self::Missed => outbox.bytes() + open.session.held_bytes() > room,
            Self::Acknowledged => false,
        };
        is_full && broadcast.body().is_some()
    }
}

impl<S: io::Write> Delivery<'_, S> {
    /// Sends the broadcasts of a slice to its subscribers. Returns the number of deliveries.
    pub(super) fn sweep(&mut self, slice: &Slice) -> u64 {
        let mut counts = Counts::default();
        // If nothing else waits, there is nothing to gather.
        let cause = Cause::Published {
            is_direct: self.channels.fanout.is_alone(slice),
        };
        if self.is_observed(slice) {
            self.sweep_observed(slice, cause, &mut counts);
        } else {
            for slot in slice.slots.clone() {
                if let Some(recipient) = self.channels.hub.subscriber(slice.channel, slot) {
                    self.send(recipient, &slice.broadcasts, cause, &mut counts);
                }
            }
        }
        let deliveries = counts.delivered;
        if let Some(key) = self.channels.hub.key(slice.channel) {
            debug_assert!(
                slice
                    .broadcasts
                    .iter()
                    .all(|broadcast| broadcast.key == *key),
                "a channel keeps its index during a sweep"
            );
            self.clients
                .count(Count::Delivered(key.app.clone(), counts));
        }
        deliveries
    }

    /// Sends broadcasts of one channel to one client.
    pub(super) fn send(
        &mut self,
        recipient: Recipient,
        broadcasts: &[Arc<Broadcast>],
        cause: Cause,
        counts: &mut Counts,
    ) {
        let Recipient {
            connection: index,
            view,
            ..
        } = recipient;
        if self
            .clients
            .get(index)
            .is_some_and(|client| client.open().is_none())
        {
            counts.closing += 1;
            return;
        }
        if recipient.role == Role::Watcher {
            return broadcasts
                .iter()
                .for_each(|broadcast| self.forward(recipient, broadcast));
        }
        // The other half is for frames that cannot be left out.
        let (now, room) = (self.clients.now, self.clients.config.outbox_bytes_max / 2);
        let is_direct = cause == Cause::Published { is_direct: true };
        for (at, broadcast) in broadcasts.iter().enumerate() {
            if broadcast.is_about_members() && !recipient.role.gets_changes() {
                continue;
            }
            if recipient.role == Role::Listener && cause.has_lost_changes(broadcast) {
                let message = "joins and leaves were lost; connect again";
                return (self.clients).close(index, &Close::new(CloseReason::GoingAway, message));
            }
            let Some((client, deflater)) = self.clients.recipient(index) else {
                return;
            };
            let transport = client.transport();
            let Stage::Open(open) = &mut client.stage else {
                return;
            };
            if let Some(reason) = broadcast.ends_user() {
                self.end_user(recipient, broadcast, reason);
                continue;
            }
            if cause.postpones(broadcast, &client.output.outbox, open, room)
                && view.encoding.encoder().is_replayable
            {
                client.is_behind = true;
                return self.fall_behind(recipient, &broadcasts[at..], cause, counts);
            }
            if broadcast.excludes(open.connection.id()) {
                self.exclude(recipient, broadcast);
                continue;
            }
            let shared = match (!view.is_filtered).then(|| broadcast.try_encoded(view.encoding)) {
                Some(None) => return self.clients.close_after_panic(index),
                shared => shared.flatten(),
            };
            if let Some(Encoded::Frame(frame)) = shared {
                let (frame, saved) = frame.for_client(client.output.coding(deflater));
                if client
                    .output
                    .offer(&mut client.socket, frame, is_direct, now)
                    == Write::Gone
                {
                    counts.gone += 1;
                    return self.clients.lose(index);
                }
                open.progress = Progress::Delivered;
                let sent = Sent {
                    messages: 1,
                    bytes: frame.len() as u64,
                };
                if broadcast.is_message() {
                    counts.add(transport, sent, saved);
                }
            } else if let None | Some(Encoded::Parsed(_)) = shared {
                let (sent, saved, has_ended) = self.filter(index, broadcast, is_direct);
                if broadcast.is_message() {
                    counts.add(transport, sent, saved);
                }
                counts.gone += u64::from(self.clients.get(index).is_none());
                if has_ended {
                    break;
                }
            } else {
                if let Some(Encoded::Position(frame)) = shared {
                    client.output.push_shared(frame, None, now);
                }
                open.progress.skip_to(broadcast.position());
            }
        }
        self.queue_flush(index, cause);
    }

    /// Sends changes of the member list to members that wait for missed publications. These
    /// changes are not publications, so the members would not receive them later.
    pub(super) fn inform_waiting_members(&mut self, broadcast: &Broadcast) {
        if broadcast.changes_members()
            && let Some(channel) = self.channels.hub.index(&broadcast.key)
        {
            for recipient in self.channels.hub.told_and_waiting(channel) {
                self.forward(recipient, broadcast);
            }
        }
    }

    pub(super) fn notify(&mut self, index: ConnectionIndex, notice: Notice<'_>) {
        self.clients.notify(&self.channels.hub, index, notice);
    }

    /// Returns what the session has delivered, the bytes that compression has saved, and whether the
    /// session has ended the subscription.
    pub(super) fn filter(
        &mut self,
        index: ConnectionIndex,
        broadcast: &Broadcast,
        is_direct: bool,
    ) -> (Sent, u64, bool) {
        let sent = self
            .clients
            .call(&self.channels.hub, index, |session, context| {
                context.writes.is_direct = is_direct;
                session.filter(broadcast, context);
                // The caller counts them, once for all recipients.
                (
                    std::mem::take(&mut context.writes.delivered),
                    context.writes.saved,
                )
            });
        let has_ended = self
            .clients
            .has_just_unsubscribed(index, &broadcast.key.channel);
        // If its turn has come, the client receives nothing after the step that ends it.
        self.clients.close_turns();
        let (sent, saved) = sent.unwrap_or_default();
        (sent, saved, has_ended)
    }

    /// The client does not receive its own publication. This happens once per publication.
    fn exclude(&mut self, recipient: Recipient, broadcast: &Broadcast) {
        let (channel, position) = (&broadcast.key.channel, broadcast.position());
        if let Some(open) = self
            .clients
            .open_mut(recipient.connection)
            .filter(|_| !recipient.view.is_filtered)
        {
            open.progress.skip_to(position);
        }
        if recipient.positions {
            self.notify(recipient.connection, Notice::Advanced { channel, position });
        }
    }

    /// Sends a change of users. It is never left out, and does not count as a delivery.
    fn forward(&mut self, recipient: Recipient, broadcast: &Broadcast) {
        let Recipient {
            connection: index,
            view,
            ..
        } = recipient;
        let is_unwanted = broadcast.is_about_members() && !recipient.role.gets_changes();
        if is_unwanted || self.clients.connection(index).is_none() {
            return;
        }
        if recipient.role == Role::Watcher {
            self.watchlists
                .deliver(self.clients, &self.channels.hub, recipient, broadcast);
        } else if view.is_filtered {
            self.filter(index, broadcast, false);
        } else {
            self.clients.send_shared(index, broadcast, view.encoding);
        }
    }

    /// Leaves a client out of `rest` and of later publications, until it has room.
    fn fall_behind(
        &mut self,
        recipient: Recipient,
        rest: &[Arc<Broadcast>],
        cause: Cause,
        counts: &mut Counts,
    ) {
        let index = recipient.connection;
        self.queue_flush(index, cause);
        let Some(channel) = self.channels.hub.index(&rest[0].key) else {
            return;
        };
        let Position { epoch, offset } = rest[0].position();
        let cursor = Position {
            epoch,
            offset: Offset(offset.0.saturating_sub(1)),
        };
        self.channels.hub.fall_behind(index, channel, cursor);
        if cause == Cause::Missed {
            return;
        }
        counts.fell_behind += 1;
        counts.left_out += rest.len() as u64;
        // Changes of the member list that are on their way will not be among the missed publications.
        // The end of a user must not wait for room.
        let queued = rest.iter().chain(self.channels.fanout.waiting(channel));
        let changes = queued
            .filter(|broadcast| broadcast.changes_members() || broadcast.ends_user().is_some());
        for broadcast in changes.cloned().collect::<Vec<_>>() {
            match broadcast.ends_user() {
                Some(reason) => self.end_user(recipient, &broadcast, reason),
                None => self.forward(recipient, &broadcast),
            }
        }
    }

    fn queue_flush(&mut self, index: ConnectionIndex, cause: Cause) {
        let Some(client) = self
            .clients
            .get_mut(index)
            .filter(|client| !client.output.outbox.is_empty())
        else {
            return;
        };
        if !matches!(cause, Cause::Published { .. }) {
            client.output.outbox.owe();
        }
        client.output.release_head_if_full();
        self.clients.mark_dirty(index);
    }
}
