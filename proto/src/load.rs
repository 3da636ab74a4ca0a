//! The load of a gateway, as it announces it to the other gateways on `admin.watch`. Beats have
//! the number of clients too, but only nodes may read them.

use serde::{Deserialize, Serialize};

use crate::id::GatewayId;

/// A load on the bus, as JSON. It is written only in format 2: in format 1, every object on the
/// subject is a request for stats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The load of the sender.
    pub load: GatewayLoad,
}

/// The clients of one gateway, and its room for more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayLoad {
    /// The gateway.
    pub gateway: GatewayId,
    /// How long it has been serving.
    pub uptime_ms: u64,
    /// Its connected clients.
    pub clients: u32,
    /// The clients that it can have.
    pub capacity: u32,
    /// Clients that have tried to connect since its start.
    pub arrivals: u64,
    /// Whether it works normally.
    pub state: State,
    /// Whether it may send clients to other gateways at the moment. Gateways of 0.2.0 then give new event
    /// streams their usual `retry`.
    pub sheds: bool,
}

/// Whether a gateway works normally.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It does.
    Serving,
    /// It takes clients, but a node is silent.
    Troubled,
    /// It is shutting down.
    Stopping,
}

impl GatewayLoad {
    /// Whether the gateway can take another client, and keep it.
    pub fn has_room(&self) -> bool {
        self.state != State::Stopping && self.clients < self.capacity
    }
}
