//! Deliveries that leave evidence: those during a trace, and those with a gap or a new epoch. A sweep
//! chooses this way once for each slice, so its usual loop over recipients knows nothing of it.

use std::io;
use std::sync::Arc;

use proto::console::{Event, Kind, Subject};
use proto::position::Position;
use proto::publication::Body;

use super::Counts;
use super::delivery::{Cause, Delivery};
use crate::broadcast::{Broadcast, Content};
use crate::fanout::Slice;
use crate::hub::{Recipient, Role};
use crate::workers::ConnectionIndex;

impl<S: io::Write> Delivery<'_, S> {
    pub(super) fn is_observed(&self, slice: &Slice) -> bool {
        self.clients.observer.is_tracing() || last_break(&slice.broadcasts).is_some()
    }

    pub(super) fn sweep_observed(&mut self, slice: &Slice, cause: Cause, counts: &mut Counts) {
        let has_break = last_break(&slice.broadcasts).is_some();
        if slice.slots.start == 0 {
            self.observe_sweep(slice);
        }
        for slot in slice.slots.clone() {
            let Some(recipient) = self.channels.hub.subscriber(slice.channel, slot) else {
                continue;
            };
            if has_break || self.is_traced(recipient.connection) {
                self.send_observed(recipient, &slice.broadcasts, 0, cause, counts);
            } else {
                self.send(recipient, &slice.broadcasts, cause, counts);
            }
        }
    }

    /// Sends broadcasts to one client, except the first `included`, which its acknowledgement had.
    pub(super) fn send_observed(
        &mut self,
        recipient: Recipient,
        broadcasts: &[Arc<Broadcast>],
        included: usize,
        cause: Cause,
        counts: &mut Counts,
    ) {
        let (index, before) = (recipient.connection, counts.delivered);
        if let Some(last) = last_break(broadcasts) {
            let now = self.clients.now;
            self.channels
                .hub
                .restart(now, index, &last.key, last.position());
        }
        self.send(recipient, &broadcasts[included..], cause, counts);
        if self.is_traced(index) && recipient.role != Role::Watcher {
            self.trace(index, broadcasts, included > 0 || counts.delivered > before);
        }
    }

    /// A client that was at `cursor` has got a gap of its own.
    pub(super) fn observe_gap(
        &mut self,
        index: ConnectionIndex,
        cursor: Position,
        gap: &Broadcast,
    ) {
        let now = self.clients.now;
        self.channels
            .hub
            .restart(now, index, &gap.key, gap.position());
        if let Some(event) = event_of(gap) {
            self.clients.observe(
                index,
                Event {
                    previous: Some(cursor),
                    ..event
                },
            );
        }
    }

    fn is_traced(&self, index: ConnectionIndex) -> bool {
        self.clients.observer.identity(index).is_traced
    }

    /// Reports what concerns all subscribers: gaps, and the messages of a traced channel.
    fn observe_sweep(&mut self, slice: &Slice) {
        let count = Some(self.channels.hub.audience(slice.channel) as u64);
        let mut previous = self.channels.fanout.before_sweep(slice.channel);
        for broadcast in &*slice.broadcasts {
            let is_its = |subject: &Subject| matches!(subject, Subject::Channel(key) if *key == broadcast.key);
            let is_traced = self.clients.observer.subjects.iter().any(is_its);
            if (is_traced || matches!(broadcast.content, Content::Gap(_)))
                && let Some(event) = event_of(broadcast)
            {
                self.clients.emit(Event {
                    count,
                    previous,
                    data: None,
                    ..event
                });
            }
            previous = Some(broadcast.position());
        }
    }

    fn trace(
        &mut self,
        index: ConnectionIndex,
        broadcasts: &[Arc<Broadcast>],
        has_delivered: bool,
    ) -> Option<()> {
        let key = &broadcasts.first()?.key;
        let progress = self.channels.progress(index, None, Some(key)).next()?;
        let (queued, id) = (progress.queued?, self.clients.connection(index)?.id());
        for broadcast in broadcasts {
            let Some(event) = event_of(broadcast) else {
                continue;
            };
            let (event, position) = (self.clients.attribute(index, event)?, broadcast.position());
            let event = if event.kind == Kind::Gap {
                event
            } else if broadcast.excludes(id) {
                event.because("left_out", "the publisher has excluded this connection")
            } else if position.epoch == queued.epoch && position.offset > queued.offset {
                event.because(
                    "left_out",
                    "the client is behind, and catches up when it has room",
                )
            } else if !has_delivered {
                event.because("left_out", "the filter of the subscription has withheld it")
            } else if progress.is_filtered && broadcasts.len() > 1 {
                event.because(
                    "filtered",
                    "the filter of the subscription has passed some of several messages",
                )
            } else {
                self.clients.observer.deliveries.push((index, event));
                continue;
            };
            self.clients.emit(event);
        }
        Some(())
    }
}

/// The last step whose position does not follow that of the step before it.
fn last_break(broadcasts: &[Arc<Broadcast>]) -> Option<&Arc<Broadcast>> {
    broadcasts.iter().rfind(|broadcast| {
        matches!(broadcast.content, Content::Gap(_))
            || matches!(broadcast.body(), Some(Body::Branch(_)))
    })
}

/// The event for a gap, or for a message to clients.
fn event_of(broadcast: &Broadcast) -> Option<Event> {
    let event = |kind| Event {
        position: Some(broadcast.position()),
        ..Event::in_channel(kind, &broadcast.key)
    };
    match (&broadcast.content, broadcast.body()) {
        (Content::Gap(gap), _) => Some(event(Kind::Gap).because(gap.reason.as_str(), "")),
        (_, Some(Body::Message(content))) if broadcast.is_message() => {
            Some(event(Kind::Delivery).with_content(content))
        }
        _ => None,
    }
}
