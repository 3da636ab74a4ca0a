//! The loads of the other gateways, and whether clients reach them.
//!
//! A gateway at which no client arrives, while many arrive here, is *unreached*: the load balancer
//! does not know it, or there is no load balancer. Its room is of no use, so it does not lower the
//! share of this gateway.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::GatewayId;
use proto::load::{GatewayLoad, State};
use proto::time::Timestamp;

/// How long the load of a silent gateway is valid.
const VALID: Duration = Duration::from_secs(5);
/// A gateway is doubted after this many arrivals here and none there. It is unreached if its
/// announcements of the next [`VALID`] show none either.
const DOUBTED_AFTER: u64 = 40;
/// How long it is unreached at most. Without new clients, nothing would show that this has changed.
const UNREACHED_FOR: Duration = Duration::from_secs(60);

/// The gateways that have announced their load lately.
#[derive(Debug, Default)]
pub(super) struct Peers(BTreeMap<GatewayId, Peer>);

#[derive(Debug)]
struct Peer {
    load: GatewayLoad,
    heard_at: Timestamp,
    /// Between its last two announcements.
    arrivals_per_s: u64,
    /// Its arrivals that [`Peers::take_arrivals_below`] has not counted yet.
    arrived: u64,
    /// The arrivals here when the last client arrived there.
    arrivals_here: u64,
    doubted_since: Option<Timestamp>,
}

/// What an announcement shows about its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    /// It is known.
    Again,
    /// It has just started.
    Started,
    /// It is older, but this gateway is new or has not received its announcements.
    Found,
}

/// The share of this gateway.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Share {
    pub(super) clients: f64,
    /// Whether no gateway was left out because it is unreached.
    pub(super) counts_all: bool,
}

impl Peers {
    /// Takes the load of another gateway.
    pub(super) fn receive_load(
        &mut self,
        now: Timestamp,
        load: &GatewayLoad,
        arrivals_here: u64,
    ) -> Heard {
        let known = self.0.get_mut(&load.gateway);
        if let Some(peer) = known.filter(|peer| peer.load.uptime_ms <= load.uptime_ms) {
            peer.update(now, load, arrivals_here);
            return Heard::Again;
        }
        let peer = Peer {
            load: load.clone(),
            heard_at: now,
            arrivals_per_s: 0,
            arrived: 0,
            arrivals_here,
            doubted_since: None,
        };
        self.0.insert(load.gateway.clone(), peer);
        if Duration::from_millis(load.uptime_ms) < VALID {
            Heard::Started
        } else {
            Heard::Found
        }
    }

    /// Forgets silent gateways. Returns whether there were any.
    pub(super) fn tick(&mut self, now: Timestamp, arrivals_here: u64) -> bool {
        let before = self.0.len();
        self.0.retain(|_, peer| {
            let is_over = |since| now.since(since) >= UNREACHED_FOR;
            if peer.doubted_since.is_some_and(is_over) {
                (peer.doubted_since, peer.arrivals_here) = (None, arrivals_here);
            }
            peer.is_valid(now)
        });
        self.0.len() < before
    }

    /// The share of a gateway with these clients and this capacity.
    pub(super) fn share(&self, clients: u32, capacity: u32) -> Share {
        let (clients, capacity) = (u64::from(clients), u64::from(capacity));
        let (mut all_clients, mut all_capacity, mut counts_all) = (clients, capacity, true);
        for peer in self.0.values() {
            let (its_clients, its_capacity) =
                (u64::from(peer.load.clients), u64::from(peer.load.capacity));
            // A load balancer that counts connections gives none to the fuller gateways.
            let is_emptier = its_clients * capacity < clients * its_capacity;
            if is_emptier && peer.is_unreached() {
                counts_all = false;
            } else if peer.load.state != State::Stopping {
                all_clients += its_clients;
                all_capacity += its_capacity;
            }
        }
        Share {
            clients: all_clients as f64 * capacity as f64 / all_capacity.max(1) as f64,
            counts_all,
        }
    }

    /// The arrivals since the last call at a typical gateway that has less than this part of its
    /// capacity. Each counts by the clients that it lacks.
    pub(super) fn take_arrivals_below(&mut self, part: f64) -> f64 {
        let (mut sum, mut weights) = (0.0, 0.0);
        for peer in self.0.values_mut() {
            let arrived = std::mem::take(&mut peer.arrived) as f64;
            let lacks = part * f64::from(peer.load.capacity) - f64::from(peer.load.clients);
            if lacks > 0.0 && !peer.is_unreached() {
                sum += lacks * arrived;
                weights += lacks;
            }
        }
        if weights > 0.0 { sum / weights } else { 0.0 }
    }

    /// The most arrivals per second at a gateway with room. `None`: none has room.
    pub(super) fn arrivals_where_there_is_room(&self, now: Timestamp) -> Option<u64> {
        let all = self.0.values();
        let with_room = all.filter(|peer| peer.is_valid(now) && peer.load.has_room());
        with_room.map(|peer| peer.arrivals_per_s).max()
    }
}

impl Peer {
    fn is_valid(&self, now: Timestamp) -> bool {
        now.since(self.heard_at) < VALID
    }

    fn is_unreached(&self) -> bool {
        let is_confirmed = |since| self.heard_at.since(since) >= VALID;
        self.doubted_since.is_some_and(is_confirmed)
    }

    fn update(&mut self, now: Timestamp, load: &GatewayLoad, arrivals_here: u64) {
        let arrived = load.arrivals.saturating_sub(self.load.arrivals);
        self.arrived = self.arrived.saturating_add(arrived);
        let passed_ms = load.uptime_ms - self.load.uptime_ms;
        self.arrivals_per_s = arrived.saturating_mul(1_000) / passed_ms.max(1_000);
        if arrived > 0 {
            (self.doubted_since, self.arrivals_here) = (None, arrivals_here);
        } else if arrivals_here - self.arrivals_here >= DOUBTED_AFTER {
            self.doubted_since.get_or_insert(now);
        }
        self.load = load.clone();
        self.heard_at = now;
    }
}
