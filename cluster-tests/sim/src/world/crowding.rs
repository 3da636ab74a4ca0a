//! Crowds, and the load of the bus that they cause.

use std::time::Duration;

use super::{Event, World};
use crate::client::crowd::MESSAGES;
use crate::faults::Fault;
use crate::gateway::{ClientInput, CrowdInput};
use crate::trace::{Fact, Process};

/// The time between two steps. In the first ones, the backend publishes to all channels.
const STEP: Duration = Duration::from_millis(100);
/// The step in which the clients arrive.
const ARRIVAL: u8 = 20;

impl World {
    /// The crowd of a fault takes a step, or leaves if the fault has ended.
    pub(super) fn move_crowd(&mut self, window: usize, step: u8) {
        let Fault::Crowd { gateway, channels } = self.scenario.faults[window].fault else {
            unreachable!("only a crowd has steps");
        };
        let at = self.network.index(Process::Gateway(gateway));
        if !self.open[window] {
            return self.submit(at, ClientInput::Crowd(CrowdInput::Leave));
        }
        if step == ARRIVAL {
            return self.submit(at, ClientInput::Crowd(CrowdInput::Arrive(channels)));
        }
        let wall = self.slots[at].clock.wall(self.now);
        for channel in (0..channels).filter(|_| step < MESSAGES) {
            self.submit(at, ClientInput::Crowd(CrowdInput::Publish(channel, wall)));
        }
        self.schedule(self.now + STEP, Event::Crowd(window, step + 1));
    }

    /// Records what the bus has brought to each gateway since the last call.
    pub(super) fn sample_bus(&mut self) {
        if !self.scenario.has_crowd() {
            return;
        }
        for gateway in 0..self.scenario.gateways {
            let at = self.network.index(Process::Gateway(gateway));
            let bytes = std::mem::take(&mut self.slots[at].received_bytes);
            self.trace.add(Fact::Carried { gateway, bytes });
        }
    }
}
