//! Delivery of publications to the subscribers of a channel.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::message::Fanout;
use proto::namespace::Slow;
use proto::position::{Offset, Position};
use proto::publication::Publication;
use proto::time::UnixTime;

use super::client::{Offered, Wire};
use super::closing::CLIENT_GONE;
use super::{Count, Effect, Worker};
use crate::broadcast::{Broadcast, Content};
use crate::deliveries::{Deliveries, Main};
use crate::fanout::Slice;
use crate::hub::Recipient;
use crate::outbox::Outbox;
use crate::protocol::{Close, CloseCode, Frame, sse};
use crate::websocket::text_frame;

impl<S: io::Write> Worker<S> {
    /// The next publications and the subscribers that receive them: some of a channel.
    pub fn next_slice(&mut self) -> Option<Slice> {
        self.fanout.next(&mut self.hub)
    }

    /// Sends the publications of a slice to its subscribers. Returns the number of
    /// deliveries.
    pub fn deliver(&mut self, slice: &Slice, effects: &mut Vec<Effect>) -> u64 {
        let mut counts = Counts::default();
        // If nothing else waits, there is nothing to gather: each frame is written at once.
        let direct = self.fanout.is_alone(slice);
        for slot in slice.slots.clone() {
            if let Some(recipient) = self.hub.subscriber(slice.channel, slot) {
                let why = Why::Published { direct };
                self.deliver_to(recipient, &slice.broadcasts, why, &mut counts);
            }
        }
        let deliveries = counts.delivered;
        if let Some(key) = self.hub.key(slice.channel) {
            let app = key.app.clone();
            self.count(Count::Delivered(app, counts));
        }
        effects.append(&mut self.effects);
        deliveries
    }

    /// A slice has been delivered, in this time and until now.
    pub fn finish(
        &mut self,
        slice: &Slice,
        deliveries: u64,
        (busy, now): (Duration, UnixTime),
        effects: &mut Vec<Effect>,
    ) {
        let mut total = Deliveries {
            fanout: Fanout {
                deliveries,
                busy_us: busy.as_micros() as u64,
                ..Fanout::default()
            },
            ..Deliveries::default()
        };
        if slice.last {
            self.count_sweep(now, slice, &mut total);
        }
        // All are of one shard, and nearly always under one fence.
        let origin = slice.broadcasts.iter().rev().find_map(|b| b.origin);
        if let Some((shard, fence)) = origin {
            self.add_deliveries(shard, fence, total);
        }
        let unfollowed = self.fanout.done(slice, &mut self.hub);
        if slice.last && unfollowed.is_none() {
            self.resume_after_sweep(slice.channel);
        }
        self.unfollow(unfollowed);
        effects.append(&mut self.effects);
    }

    /// Sends publications to one client.
    pub(super) fn deliver_to(
        &mut self,
        recipient: Recipient,
        broadcasts: &[Arc<Broadcast>],
        why: Why,
        counts: &mut Counts,
    ) {
        let index = recipient.connection.0 as usize;
        let Some(client) = self.clients.get_mut(index) else {
            return;
        };
        if client.closing_since.is_some() {
            counts.closing += 1;
            return;
        }
        let direct = why == Why::Published { direct: true };
        if client.reader.is_some() {
            return self.deliver_to_reader(index, broadcasts, direct, counts);
        }
        if recipient.watches {
            return self.deliver_news(index, broadcasts);
        }
        let Some(session) = &client.session else {
            return;
        };
        let id = session.connection.id();
        let room = self.config.outbox_bytes_max / 2;
        let mut left_out = None;
        for (at, broadcast) in broadcasts.iter().enumerate() {
            if broadcast.is_end {
                let code = CloseCode::Terminated;
                let message = "all connections of this user have been ended".into();
                return self.refuse(index, Close { code, message });
            }
            // The other half is for frames that cannot be left out.
            if why.waits_for(&client.outbox) > room
                && let Content::Publication(publication) = &broadcast.content
                && (why == Why::Missed
                    || client.outbox.owes()
                    || self.config.namespaces.slow(&broadcast.key) == Slow::Gap)
                && let Some(channel) = self.hub.index(&broadcast.key)
            {
                let Position { epoch, .. } = broadcast.position();
                let offset = Offset(publication.offset.0.saturating_sub(1));
                client.is_behind = true;
                self.hub
                    .fall_behind(recipient.connection, channel, Position { epoch, offset });
                if why != Why::Missed {
                    counts.fell_behind += 1;
                    counts.left_out += (broadcasts.len() - at) as u64;
                    left_out = Some((channel, &broadcasts[at..]));
                }
                break;
            }
            let is_own = |publication: &Arc<Publication>| {
                publication
                    .content()
                    .is_some_and(|content| content.exclude == Some(id))
            };
            let is_left_out = match &broadcast.content {
                Content::Publication(publication) => is_own(publication),
                Content::Gap(_) | Content::Members { .. } | Content::Count(_) => false,
            };
            let is_stream = matches!(client.wire, Wire::EventStream(_));
            if is_left_out || broadcast.is_silent() || is_stream && broadcast.is_for_websockets() {
                if let Wire::EventStream(stream) = &mut client.wire {
                    stream.set(&broadcast.key.channel, broadcast.position());
                    if broadcast.is_branch() {
                        client.outbox.push(sse::tail(&stream.cursor).into());
                    }
                } else if recipient.positions {
                    let moved = text_frame(&client.protocol.encode(&Frame::Moved {
                        channel: broadcast.key.channel.clone(),
                        position: broadcast.position(),
                    }));
                    client.outbox.push(moved);
                }
                continue;
            }
            let (sent, written) = match &mut client.wire {
                Wire::WebSocket(_) => {
                    let frame = broadcast.frame(client.protocol, recipient.positions);
                    (&mut counts.sent[0], client.offer(frame, direct))
                }
                Wire::EventStream(stream) => {
                    stream.set(&broadcast.key.channel, broadcast.position());
                    stream.knows_cursor = true;
                    let written = if stream.channels.len() == 1 && !stream.envelope {
                        client.offer(broadcast.event_stream(), direct)
                    } else {
                        let body = if stream.envelope {
                            broadcast.envelope()
                        } else {
                            broadcast.body()
                        };
                        let tail = sse::tail(&stream.cursor).into();
                        client.outbox.push(body.clone());
                        client.outbox.push(tail);
                        Offered::Queued(body.len())
                    };
                    (&mut counts.sent[1], written)
                }
            };
            match written {
                Offered::Written(bytes) | Offered::Queued(bytes) => {
                    counts.delivered += 1;
                    sent.messages += 1;
                    sent.bytes += bytes as u64;
                }
                Offered::Gone => {
                    counts.gone += 1;
                    self.forget(index, CLIENT_GONE);
                    return;
                }
            }
        }
        client.written_at = self.now;
        if why.is_owed() {
            client.outbox.owe();
        }
        client.begin_if_much_waits();
        if !client.outbox.is_empty() {
            self.mark_dirty(index);
        }
        if let Some((channel, rest)) = left_out {
            self.send_queued_member_changes(index, channel, rest);
        }
    }

    /// A sweep has ended: counts its publications.
    fn count_sweep(&mut self, now: UnixTime, slice: &Slice, total: &mut Deliveries) {
        let recipients = slice.slots.end;
        let all = self.clients.len().max(1);
        let share = (recipients as f64 / all as f64).min(1.0);
        for broadcast in &*slice.broadcasts {
            let Content::Publication(publication) = &broadcast.content else {
                continue;
            };
            if publication.is_blank() || publication.change().is_some() {
                continue;
            }
            total.fanout.spreads += 1;
            total.fanout.share_ppm += (share * 1e6) as u64;
            total.latency_us += now.0.saturating_sub(publication.accepted_at.0);
            self.count(Count::Swept {
                recipients,
                share,
                accepted_at: publication.accepted_at,
            });
        }
        let subscribers = recipients as u32;
        let lead = total.fanout.spreads * u64::from(subscribers);
        let channel = self.hub.key(slice.channel).filter(|_| lead > 0);
        total.main = channel.map(|channel| Main {
            channel: channel.clone(),
            subscribers,
            lead,
        });
    }
}

/// Why a client receives publications. This determines how much may wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Why {
    /// They were just published. `direct`: each frame is written at once.
    Published { direct: bool },
    /// The client missed them. It receives as many as there is room for, and the rest when
    /// it has read those.
    Missed,
    /// A member missed them. They belong to the member list before them, so all of them are
    /// sent at once.
    MissedByMember,
}

impl Why {
    /// Waiting bytes that count against the client's room.
    fn waits_for(self, outbox: &Outbox) -> usize {
        match self {
            Self::Published { .. } => outbox.excess(),
            Self::Missed => outbox.bytes(),
            Self::MissedByMember => 0,
        }
    }

    fn is_owed(self) -> bool {
        !matches!(self, Self::Published { .. })
    }
}

/// Deliveries of one slice.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Publications that were written or queued.
    pub delivered: u64,
    /// Clients that were left out because they are being disconnected.
    pub closing: u64,
    /// Clients whose connection was lost.
    pub gone: u64,
    /// Clients that fell behind.
    pub fell_behind: u64,
    /// Publications that were left out for them.
    pub left_out: u64,
    /// By transport: WebSocket, event stream.
    pub sent: [Sent; 2],
}

/// Publications sent by one transport.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Their number.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}
