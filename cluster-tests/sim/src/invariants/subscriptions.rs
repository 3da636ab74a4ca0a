//! Tracks where and when subscriptions began, for the promises about what was published before.

use std::collections::HashMap;
use std::time::Duration;

use crate::clock::Moment;
use crate::faults::Fault;
use crate::trace::{Channel, Connection, Fact, Process};

/// By how much a worker of a running gateway can be behind its edge, or behind another worker.
const WORKER_LAG: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    gateways: HashMap<Connection, u8>,
    /// When the last pause of each gateway ended.
    woken: HashMap<u8, Moment>,
    beginnings: HashMap<(Connection, Channel), Beginning>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Beginning {
    pub(super) gateway: u8,
    pub(super) at: Moment,
    gateway_woke_at: Moment,
}

impl Subscriptions {
    /// Takes the next fact of a trace.
    pub(super) fn see(&mut self, at: Moment, fact: &Fact) {
        match *fact {
            Fact::Connected {
                connection,
                gateway,
                ..
            } => drop(self.gateways.insert(connection, gateway)),
            Fact::Ends(Fault::Pause {
                process: Process::Gateway(gateway),
                ..
            }) => drop(self.woken.insert(gateway, at)),
            Fact::Subscribed {
                connection,
                channel,
                ..
            } => {
                let gateway = self.gateways.get(&connection).copied().unwrap_or_default();
                let gateway_woke_at = self.woken.get(&gateway).copied().unwrap_or_default();
                let beginning = Beginning {
                    gateway,
                    at,
                    gateway_woke_at,
                };
                self.beginnings.insert((connection, channel), beginning);
            }
            _ => {}
        }
    }

    pub(super) fn beginning(&self, connection: Connection, channel: Channel) -> Option<Beginning> {
        self.beginnings.get(&(connection, channel)).copied()
    }
}

impl Beginning {
    /// Whether its worker had certainly handled what its gateway had at that time.
    pub(super) fn is_after(&self, time: Moment) -> bool {
        self.at.since(time.max(self.gateway_woke_at)) > WORKER_LAG
    }
}
