//! Backends that read and clear histories, and clients that ask for the past.

use gateway_core::history::Rewind;
use proto::message::{Read, ReadFrom};
use proto::position::{Offset, Position};

use super::{Event, World};
use crate::clock::Moment;
use crate::features::Feature;
use crate::gateway::ClientInput;
use crate::trace::{Channel, FAR_AHEAD};
use crate::workload;

impl World {
    pub(super) fn begin_history(&mut self) {
        if self.scenario.features.has(Feature::History) {
            self.schedule(Moment::ms(1_000), Event::History);
        }
    }

    /// A backend clears a history, or begins to read one.
    pub(super) fn use_history(&mut self) {
        let next = self.soon(0, 600_000);
        self.schedule(next, Event::History);
        let Some(at) = self.open_gateway().filter(|at| self.has_format_2(*at)) else {
            return;
        };
        let channel = workload::published_channel(&mut self.random);
        let key = self.channels[usize::from(channel)].clone();
        if self.healing.is_none() && self.random.chance(80) {
            return self.submit(at, ClientInput::Clear(key));
        }
        // The cursors of clients are of any age, and of any epoch.
        let mut clients = self.clients.iter();
        let cursor = clients.find_map(|client| *client.wants.get(&channel)?);
        let from = *self.random.pick(&[
            ReadFrom::Newest,
            ReadFrom::Oldest,
            cursor.map_or(ReadFrom::Newest, ReadFrom::Before),
            cursor.map_or(ReadFrom::Oldest, ReadFrom::After),
        ]);
        let limit = *self.random.pick(&[3, 10, 30, 1_000]);
        self.submit(at, ClientInput::Read(Read { key, from, limit }));
    }

    /// Whether clients get nothing of the history of a channel.
    pub(super) fn is_closed(&self, channel: Channel) -> bool {
        self.scenario.rules.of(channel).is_closed
    }

    /// Every second client rewinds, if the world has that.
    pub(super) fn draw_rewind(&mut self, client: usize) -> Option<Rewind> {
        let at = self.nodes() + usize::from(self.clients[client].place?.gateway);
        let rewinds = [
            Rewind::Messages(1),
            Rewind::Messages(50),
            Rewind::Seconds(2),
        ];
        (self.scenario.features.has(Feature::History)
            && self.has_format_2(at)
            && self.random.chance(500))
        .then(|| *self.random.pick(&rewinds))
    }

    /// Every second cursor for a closed history is an invented, earlier one. A few others are
    /// far ahead.
    pub(super) fn draw_cursor(&mut self, channel: Channel, mut cursor: Position) -> Position {
        if self.is_closed(channel) && self.random.chance(500) {
            cursor.offset = Offset(self.random.below(cursor.offset.0 + 1));
        } else if self.random.chance(20) {
            cursor.offset.0 += FAR_AHEAD;
        }
        cursor
    }
}
