//! What a gateway's shell does for a [crowd](crate::client::crowd) and its backend.

use std::collections::HashMap;

use gateway_core::uplink::{OwnerRequest, Ticket};
use proto::position::{Epoch, Position};
use proto::time::{Timestamp, UnixTime};

use super::serving::Serving;
use super::{Outgoing, WORKERS};
use crate::client::crowd::{self, Wish};
use crate::trace::Trace;

/// What a crowd and its backend do.
#[derive(Debug, Clone, Copy)]
pub enum CrowdInput {
    /// The backend adds a message to this channel.
    Publish(u8, UnixTime),
    /// Two clients come for each of this many channels.
    Arrive(u8),
    Leave,
}

/// What the backend knows.
#[derive(Debug, Default)]
pub(super) struct Stories {
    /// The channels of its unanswered publishes.
    unanswered: HashMap<Ticket, u8>,
    epochs: HashMap<u8, Epoch>,
}

impl Stories {
    /// The edge has answered a publish of any backend.
    pub(super) fn published(&mut self, ticket: Ticket, position: Option<Position>) {
        if let (Some(channel), Some(position)) = (self.unanswered.remove(&ticket), position) {
            self.epochs.insert(channel, position.epoch);
        }
    }
}

impl Serving {
    /// Returns the order for the edge.
    pub(super) fn submit_crowd(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        input: CrowdInput,
        trace: &Trace,
        out: &mut Outgoing,
    ) -> Option<OwnerRequest> {
        match input {
            CrowdInput::Publish(channel, wall) => {
                self.stories.unanswered.insert(ticket, channel);
                return Some(crowd::publish(channel, wall));
            }
            CrowdInput::Arrive(channels) => {
                for channel in 0..channels {
                    let epoch = self.stories.epochs.get(&channel);
                    let epoch = epoch.filter(|_| !channel.is_multiple_of(3));
                    let wish = epoch.map_or(Wish::Rewind, |epoch| Wish::Resume(*epoch));
                    for (at, wish) in (usize::from(channel)..).zip([wish, Wish::Nothing]) {
                        self.workers[at % WORKERS].receive_guest(now, channel, wish);
                    }
                }
            }
            CrowdInput::Leave => self.workers.iter_mut().for_each(|it| it.end_crowd(trace)),
        }
        for worker in &self.workers {
            out.woken.insert(worker.id);
        }
        None
    }
}
