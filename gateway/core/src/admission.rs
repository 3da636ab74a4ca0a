//! Admission of clients and requests: counts connections and new connections per second,
//! for the whole gateway, for each app and for each address.

pub mod emulation;
pub mod eviction;
pub mod users;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use proto::app::{App, AppLimits, Rate};
use proto::id::AppId;
use proto::time::Timestamp;

use super::address::Origin;
use super::limits::{Bucket, Limiter};
use crate::work::Party;

/// The capacity of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Connections.
    pub connections_max: usize,
    /// Open files for clients: one per connection, and more for clients over HTTP/2.
    pub files_max: usize,
    /// Refused clients that can be connected at once while they read the reason.
    pub refusals_max: usize,
    /// Limits per address. `None`: addresses are not counted.
    pub of_address: Option<AddressLimits>,
}

/// Limits of one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressLimits {
    /// Connections.
    pub connections_max: u32,
    /// New connections.
    pub connects: Rate,
}

/// A client or request that exceeds a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// Whose limit was reached.
    pub of: LimitOwner,
    /// Which limit was reached.
    pub limiter: Limiter,
    /// How long the client should wait before it tries again.
    pub wait: Duration,
}

/// The owner of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitOwner {
    /// The gateway is full.
    Gateway,
    /// The client's app.
    App,
    /// The client's address.
    Address,
}

/// Addresses that are counted; twice the number of connected ones if that is more. Beyond
/// it, addresses without a connection are forgotten: a client with so many addresses is not
/// stopped by limits per address.
const ADDRESSES_MAX: usize = 100_000;

/// Apps that are counted before idle ones are forgotten. Only apps that were removed from the configuration are superfluous.
const APPS_MAX: usize = 10_000;

/// Refused clients receive different times to retry, spread over this many seconds.
const SPREAD_SECS: u64 = 10;

/// Counts all connections of a gateway.
#[derive(Debug)]
pub struct Admission {
    limits: Limits,
    connections: usize,
    /// Files of connections that need more than one.
    further_files: usize,
    refusals: usize,
    apps: HashMap<AppId, OfApp>,
    /// Connections at other gateways, of apps whose limit counts for the cluster.
    elsewhere: BTreeMap<AppId, u32>,
    /// The number of apps at which some are forgotten.
    forget_apps_at: usize,
    addresses: HashMap<Origin, OfAddress>,
    /// The number of addresses at which some are forgotten.
    forget_at: usize,
    /// Clients refused so far because there were too many connections.
    turned_away: u64,
}

#[derive(Debug)]
struct OfApp {
    connections: u32,
    /// The limits of the app when its first request came.
    limits: AppLimits,
    connects: Bucket,
    /// By [`Party`], like the next.
    requests: [Bucket; 2],
    publishes: [Bucket; 2],
}

#[derive(Debug)]
struct OfAddress {
    connections: u32,
    connects: Bucket,
}

/// Fills the bucket of an app without a rate. The app may get a rate later.
const NO_RATE: Rate = Rate { burst: 1, per_s: 1 };

impl OfApp {
    fn new(app: &App, now: Timestamp) -> Self {
        let full = |rate: Option<Rate>| Bucket::full(rate.unwrap_or(NO_RATE), now);
        Self {
            connections: 0,
            limits: app.limits.clone(),
            connects: full(app.limits.connects),
            requests: [app.limits.requests; 2].map(full),
            publishes: [app.limits.publishes; 2].map(full),
        }
    }

    /// Whether the app has no connection and only full buckets, so that it can be forgotten.
    fn is_idle(&self, now: Timestamp) -> bool {
        let is_full =
            |bucket: &Bucket, rate: Option<Rate>| rate.is_none_or(|rate| bucket.is_full(rate, now));
        self.connections == 0
            && is_full(&self.connects, self.limits.connects)
            && self
                .requests
                .iter()
                .all(|bucket| is_full(bucket, self.limits.requests))
            && self
                .publishes
                .iter()
                .all(|bucket| is_full(bucket, self.limits.publishes))
    }
}

/// Takes tokens from the bucket of an app, if the app has a rate.
fn take(
    bucket: &mut Bucket,
    count: u32,
    rate: Option<Rate>,
    now: Timestamp,
    limiter: Limiter,
) -> Result<(), Refusal> {
    let Some(rate) = rate else { return Ok(()) };
    if bucket.take_many(count, rate, now) {
        return Ok(());
    }
    let (of, wait) = (LimitOwner::App, bucket.wait(rate));
    Err(Refusal { of, limiter, wait })
}

impl Admission {
    /// The number of connections of an app.
    pub fn connections_of(&self, app: &AppId) -> u32 {
        self.apps.get(app).map_or(0, |of| of.connections)
    }

    /// A gateway without connections.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            connections: 0,
            further_files: 0,
            refusals: 0,
            apps: HashMap::new(),
            elsewhere: BTreeMap::new(),
            forget_apps_at: APPS_MAX,
            addresses: HashMap::new(),
            forget_at: ADDRESSES_MAX,
            turned_away: 0,
        }
    }

    /// The number of connections.
    pub fn connections(&self) -> usize {
        self.connections
    }

    /// Whether the gateway has room for another client.
    pub fn has_room(&self) -> bool {
        self.has_room_for(0)
    }

    /// Whether the gateway has room for another client that needs further files.
    pub fn has_room_for(&self, further_files: usize) -> bool {
        let files = self.connections + self.further_files + further_files;
        self.connections < self.limits.connections_max && files < self.limits.files_max
    }

    /// The connections that the gateway can have.
    pub fn capacity(&self) -> usize {
        let files = self.limits.files_max.saturating_sub(self.further_files);
        files.min(self.limits.connections_max)
    }

    /// The connections of each app that count against its limit.
    pub fn connections_of_apps(&self) -> BTreeMap<AppId, u32> {
        let connected = self.apps.iter().filter(|(_, of)| of.connections > 0);
        let with_others = |(id, of): (&AppId, &OfApp)| {
            let elsewhere = self.elsewhere.get(id).copied().unwrap_or_default();
            (id.clone(), of.connections.saturating_add(elsewhere))
        };
        connected.map(with_others).collect()
    }

    /// Counts further files of an admitted client, until [`Self::close`].
    ///
    /// # Errors
    /// The gateway has no more files.
    pub fn open(&mut self, files: usize) -> Result<(), Refusal> {
        let all = self.connections + self.further_files + files;
        if all > self.limits.files_max {
            return Err(self.too_many(LimitOwner::Gateway));
        }
        self.further_files += files;
        Ok(())
    }

    /// These files are closed.
    pub fn close(&mut self, files: usize) {
        self.further_files -= files;
    }

    /// Counts an attempt to connect, before its app is known.
    ///
    /// # Errors
    /// The address connects too often.
    pub fn check_rate(&mut self, from: Option<Origin>, now: Timestamp) -> Result<(), Refusal> {
        let Some((origin, limits)) = from.zip(self.limits.of_address) else {
            return Ok(());
        };
        let of_address = self.of_address(origin, limits.connects, now);
        if of_address.connects.take(limits.connects, now) {
            return Ok(());
        }
        Err(Refusal {
            of: LimitOwner::Address,
            limiter: Limiter::ConnectIp,
            wait: of_address.connects.wait(limits.connects),
        })
    }

    /// The gateway has asked a client to connect again, so its attempt does not count.
    pub fn refund_attempt(&mut self, from: Option<Origin>) {
        if let Some(of_address) = from.and_then(|origin| self.addresses.get_mut(&origin)) {
            of_address.connects.give_back();
        }
    }

    /// Admits a client of an app, and counts it until [`Self::leave`].
    ///
    /// # Errors
    /// The limit that it exceeds.
    pub fn enter(
        &mut self,
        app: &App,
        from: Option<Origin>,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let from = from.zip(self.limits.of_address);
        if let Some((origin, limits)) = from {
            let of_address = self.of_address(origin, limits.connects, now);
            if of_address.connections >= limits.connections_max {
                return Err(self.too_many(LimitOwner::Address));
            }
        }
        let elsewhere = self.elsewhere.get(&app.id).copied().unwrap_or_default();
        let has_room = self.has_room();
        let of_app = self.of_app(app, now);
        let rate = app.limits.connects;
        take(&mut of_app.connects, 1, rate, now, Limiter::ConnectApp)?;
        let most = app.limits.connections_max;
        if most.is_some_and(|most| of_app.connections.saturating_add(elsewhere) >= most) {
            return Err(self.too_many(LimitOwner::App));
        }
        if !has_room {
            return Err(self.too_many(LimitOwner::Gateway));
        }
        of_app.connections += 1;
        self.connections += 1;
        if let Some(of_address) = from.and_then(|(origin, _)| self.addresses.get_mut(&origin)) {
            of_address.connections += 1;
        }
        Ok(())
    }

    /// An admitted client has disconnected.
    pub fn leave(&mut self, app: &AppId, from: Option<Origin>) {
        let Some(of_app) = self.apps.get_mut(app) else {
            return;
        };
        of_app.connections -= 1;
        self.connections -= 1;
        if let Some(of_address) = from.and_then(|origin| self.addresses.get_mut(&origin)) {
            of_address.connections -= 1;
        }
    }

    /// Whether a refused client can stay connected while it reads the reason. If so, it is
    /// counted until [`Self::forget_refused`].
    pub fn keep_refused(&mut self) -> bool {
        let has_room = self.refusals < self.limits.refusals_max;
        self.refusals += usize::from(has_room);
        has_room
    }

    /// Whether a refused client may wait for its answer. Half of the room stays for the others.
    pub fn may_delay_refused(&self) -> bool {
        self.refusals <= self.limits.refusals_max / 2
    }

    /// A refused client has disconnected.
    pub fn forget_refused(&mut self) {
        self.refusals -= 1;
    }

    /// Counts an API request. Tokens and backends each have the whole rate.
    ///
    /// # Errors
    /// The app exceeds its rate.
    pub fn request(&mut self, app: &App, party: Party, now: Timestamp) -> Result<(), Refusal> {
        let rate = app.limits.requests;
        let of_app = self.of_app(app, now);
        take(
            &mut of_app.requests[party as usize],
            1,
            rate,
            now,
            Limiter::Api,
        )
    }

    /// Counts an event that is published to this many channels.
    ///
    /// # Errors
    /// The app exceeds its rate.
    pub fn publish(
        &mut self,
        app: &App,
        party: Party,
        channels: u32,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let rate = app.limits.publishes;
        let of_app = self.of_app(app, now);
        take(
            &mut of_app.publishes[party as usize],
            channels,
            rate,
            now,
            Limiter::Publish,
        )
    }

    /// Takes the connections that other gateways have of some apps. Returns those of this one.
    pub fn share(&mut self, elsewhere: BTreeMap<AppId, u32>) -> BTreeMap<AppId, u32> {
        self.elsewhere = elsewhere;
        let here = self
            .elsewhere
            .keys()
            .filter_map(|id| Some((id.clone(), self.apps.get(id)?.connections)));
        here.filter(|(_, connections)| *connections > 0).collect()
    }

    fn of_app(&mut self, app: &App, now: Timestamp) -> &mut OfApp {
        if self.apps.len() >= self.forget_apps_at && !self.apps.contains_key(&app.id) {
            self.apps.retain(|_, of| !of.is_idle(now));
            self.forget_apps_at = APPS_MAX.max(2 * self.apps.len());
        }
        let of_app = self.apps.entry(app.id.clone());
        of_app.or_insert_with(|| OfApp::new(app, now))
    }

    fn of_address(&mut self, origin: Origin, rate: Rate, now: Timestamp) -> &mut OfAddress {
        if self.addresses.len() >= self.forget_at && !self.addresses.contains_key(&origin) {
            self.forget_some(rate, now);
        }
        self.addresses.entry(origin).or_insert_with(|| OfAddress {
            connections: 0,
            connects: Bucket::full(rate, now),
        })
    }

    /// Forgets addresses without a connection: first those with a full bucket, and all of
    /// them if that makes too little room.
    fn forget_some(&mut self, rate: Rate, now: Timestamp) {
        let rests = |of: &OfAddress| of.connections == 0 && of.connects.is_full(rate, now);
        self.addresses.retain(|_, of| !rests(of));
        if self.addresses.len() > ADDRESSES_MAX / 2 {
            self.addresses.retain(|_, of| of.connections > 0);
        }
        // Connected addresses stay. Without a higher threshold each new one would search.
        self.forget_at = ADDRESSES_MAX.max(2 * self.addresses.len());
    }

    /// A refusal because of the number of connections. Clients that are refused together
    /// get different times to wait, so that they do not return together.
    fn too_many(&mut self, of: LimitOwner) -> Refusal {
        self.turned_away += 1;
        Refusal {
            of,
            limiter: Limiter::Connections,
            wait: Duration::from_secs(1 + self.turned_away % SPREAD_SECS),
        }
    }
}

#[cfg(test)]
mod tests;
