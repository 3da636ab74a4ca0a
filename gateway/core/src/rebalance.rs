//! How gateways share their load behind any load balancer.
//!
//! A gateway cannot give a client to another one. It can only make the client connect again, and
//! the load balancer then chooses. So each gateway decides alone, from the loads that all announce:
//!
//! | this gateway | new clients | connected clients |
//! |---|---|---|
//! | is full, and another has room | are sent on | |
//! | is far above its share | every second one is sent on, unless its library would wait | some are moved, in rounds |
//!
//! The *share* of a gateway is its part of all clients, in proportion to its capacity.
//!
//! Clients are not recognised when they come back, because many can have one address. Instead, a
//! gateway with room never sends two clients on in a row, and a full one slows down when no clients
//! arrive at the others.

mod peers;
mod rounds;
#[cfg(test)]
mod tests;

use std::time::Duration;

use proto::id::GatewayId;
use proto::load::{GatewayLoad, State};
use proto::time::Timestamp;

use peers::{Heard, Peers};
pub use rounds::Moves;
use rounds::{Arrivals, Rounds, Sample};

/// How often [`Rebalancer::tick`] should be called.
pub const TICK: Duration = Duration::from_millis(250);
/// How often changed numbers are announced, and unchanged ones.
const ANNOUNCE: Duration = Duration::from_secs(1);
const REPEAT: Duration = Duration::from_secs(2);

/// A gateway is far above its share with this part of the share in excess, and this many clients.
const FAR_ABOVE: (f64, f64) = (0.1, 20.0);
/// It sheds clients until its excess is at most one of these.
const NEAR: (f64, f64) = (0.05, 2.0);
/// How long an imbalance is left alone, unless a gateway was added or this one is half full.
/// Without a load balancer, clients choose their gateways on purpose.
const IMBALANCE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a gateway counts as added. Load balancers can take minutes to use it.
const ADDED: Duration = Duration::from_secs(600);

/// How long no client is moved after a gateway has started or a shard has moved.
const QUIET_AFTER_CHANGE: Duration = Duration::from_secs(10);
/// How long no client is moved after a gateway has stopped or a process was silent. It spans the
/// pauses of a rollout.
const QUIET_AFTER_LOSS: Duration = Duration::from_secs(30);

/// Clients per second that a full gateway sends on without delay, even if none arrive elsewhere.
const PROMPT_PER_S: u64 = 5;

/// Which clients a gateway makes connect again. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// None. The gateway still announces its load.
    None,
    /// New clients.
    New,
    /// Connected clients that miss nothing by it.
    Resuming,
    /// All clients.
    All,
}

/// What the operator has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Which clients are sent on or moved.
    pub scope: Scope,
    /// Clients that are moved per second at most.
    pub per_s: u32,
    /// After this time without the bus, the clients that resume are moved. `None`: they stay.
    pub close_without_bus: Option<Duration>,
}

impl Settings {
    /// What a gateway does in one [`TICK`] if it has lacked the bus since this time, and with which
    /// settings. It cannot know whether another gateway is better off.
    pub fn without_bus(self, now: Timestamp, since: Timestamp) -> Option<(Moves, Self)> {
        let moves = Moves {
            clients: (f64::from(self.per_s) * TICK.as_secs_f64()).ceil() as u32,
            connected_before: now,
        };
        let scope = Scope::Resuming;
        (now.since(since) >= self.close_without_bus?).then_some((moves, Self { scope, ..self }))
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            scope: Scope::Resuming,
            per_s: 100,
            close_without_bus: None,
        }
    }
}

/// Why a new client should connect again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendOn {
    /// This gateway is far above its share.
    AboveShare,
    /// This gateway is full.
    Full,
    /// This gateway is full, and sends on more clients than arrive at the others. They probably
    /// come back, so the client should wait first.
    FullDelayed,
}

impl SendOn {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::AboveShare, Self::Full, Self::FullDelayed];

    /// Its name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AboveShare => "above_share",
            Self::Full => "full",
            Self::FullDelayed => "full_delayed",
        }
    }

    /// How long the client should wait before it connects again.
    pub fn delay(self) -> Option<Duration> {
        (self == Self::FullDelayed).then_some(Duration::from_secs(1))
    }
}

/// What the library of a client does if it is sent on before it has connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// It tries again at once, or after a pause that the gateway chooses.
    Promptly,
    /// It doubles its pause each time. After a move, it could return too late for its history.
    WithBackoff,
}

/// This gateway at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Own {
    /// Its connected clients.
    pub clients: u32,
    /// The clients that it can have.
    pub capacity: u32,
    /// Whether it works normally.
    pub state: State,
    /// The version of its shard map.
    pub map_version: u64,
    /// The clients that it has moved since its start.
    pub moved: u64,
}

/// What a gateway does after a tick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The load to announce.
    pub announce: Option<GatewayLoad>,
    /// The clients to move.
    pub moves: Option<Moves>,
}

/// How this gateway compares with its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Balance {
    Even,
    /// Far above it since this time, which is left alone so far.
    Above(Timestamp),
    Sheds,
}

/// The decisions of one gateway about its share of the clients.
#[derive(Debug)]
pub struct Rebalancer {
    me: GatewayId,
    settings: Settings,
    peers: Peers,
    rounds: Rounds,
    balance: Balance,
    /// The first tick, and what the latest one saw.
    serving: Option<(Timestamp, Own)>,
    announced: Option<(Timestamp, GatewayLoad)>,
    arrivals: u64,
    arrivals_at_tick: u64,
    /// Whether the latest new client was sent on because of the share.
    has_sent_on: bool,
    /// A second, and the clients that may still be sent on without delay in it.
    prompt: (u64, u64),
    /// Until when a gateway counts as added to the clients of this one.
    added_until: Timestamp,
    quiet_until: Timestamp,
}

impl Rebalancer {
    /// A gateway that does not serve yet.
    pub fn new(me: GatewayId, settings: Settings) -> Self {
        Self {
            me,
            settings,
            peers: Peers::default(),
            rounds: Rounds::default(),
            balance: Balance::Even,
            serving: None,
            announced: None,
            arrivals: 0,
            arrivals_at_tick: 0,
            has_sent_on: false,
            prompt: (u64::MAX, 0),
            added_until: Timestamp(0),
            quiet_until: Timestamp(0),
        }
    }

    /// Takes the load that a gateway has announced.
    pub fn receive_load(&mut self, now: Timestamp, load: &GatewayLoad) {
        if load.gateway == self.me {
            return;
        }
        self.note(now, load);
        let heard = self.peers.receive_load(now, load, self.arrivals);
        if heard == Heard::Again {
            return;
        }
        self.keep_quiet(now + QUIET_AFTER_CHANGE);
        // The other gateway needs the load of this one as soon as it is full.
        self.announced = None;
        if let Some((began, own)) = self.serving
            && heard == Heard::Started
            && Duration::from_millis(load.uptime_ms) < now.since(began)
            && f64::from(own.clients) >= FAR_ABOVE.1
        {
            self.added_until = now + ADDED;
        }
    }

    /// A new client has arrived. `None`: it is admitted or refused as usual.
    pub fn arrive(&mut self, now: Timestamp, has_room: bool, retry: Retry) -> Option<SendOn> {
        self.arrivals += 1;
        if self.settings.scope == Scope::None || has_room && retry == Retry::WithBackoff {
            return None;
        }
        if has_room {
            self.has_sent_on = self.balance == Balance::Sheds && !self.has_sent_on;
            return self.has_sent_on.then_some(SendOn::AboveShare);
        }
        // If the load balancer spreads clients, about as many arrive at each gateway.
        let elsewhere_per_s = self.peers.arrivals_where_there_is_room(now)?;
        let second = now.0 / 1_000;
        if self.prompt.0 != second {
            self.prompt = (second, elsewhere_per_s.saturating_mul(2).max(PROMPT_PER_S));
        }
        let Some(left) = self.prompt.1.checked_sub(1) else {
            return Some(SendOn::FullDelayed);
        };
        self.prompt.1 = left;
        Some(SendOn::Full)
    }

    /// Lets time pass.
    pub fn tick(&mut self, now: Timestamp, own: Own) -> Decision {
        let (began, before) = self.serving.unwrap_or((now, own));
        self.serving = Some((began, own));
        if now == began || own.map_version != before.map_version {
            self.keep_quiet(now + QUIET_AFTER_CHANGE);
        }
        if self.peers.tick(now, self.arrivals) {
            self.keep_quiet(now + QUIET_AFTER_LOSS);
        }
        let share = self.peers.share(own.clients, own.capacity);
        let part = share.clients / f64::from(own.capacity.max(1));
        let arrivals = Arrivals {
            here: (self.arrivals - self.arrivals_at_tick) as f64,
            below: self.peers.take_arrivals_below(part),
        };
        self.arrivals_at_tick = self.arrivals;
        self.balance = self.next_balance(now, own, share.clients);
        let is_shedding = self.balance == Balance::Sheds || own.clients >= own.capacity;
        let load = GatewayLoad {
            gateway: self.me.clone(),
            uptime_ms: now.since(began).as_millis() as u64,
            clients: own.clients,
            capacity: own.capacity,
            arrivals: self.arrivals,
            state: own.state,
            sheds: is_shedding && self.settings.scope != Scope::None,
        };
        self.note(now, &load);

        let mut moves = None;
        if self.balance == Balance::Even && share.counts_all {
            self.rounds.succeed();
        } else if now < self.quiet_until || self.settings.scope < Scope::Resuming {
            self.rounds.interrupt();
        } else if self.balance == Balance::Sheds {
            let sample = Sample {
                clients: own.clients.into(),
                share: share.clients,
                moved: own.moved,
                arrivals,
            };
            moves = self.rounds.tick(now, sample, self.settings.per_s);
        } else {
            // The emptier gateways have turned out to be unreachable.
            self.rounds.give_up(now);
        }
        let announce = self.is_due(now, &load).then(|| {
            self.announced = Some((now, load.clone()));
            load
        });
        Decision { announce, moves }
    }

    /// Draws the conclusions that are the same for this gateway and for others.
    fn note(&mut self, now: Timestamp, load: &GatewayLoad) {
        if load.state != State::Serving {
            self.keep_quiet(now + QUIET_AFTER_LOSS);
        }
    }

    fn keep_quiet(&mut self, until: Timestamp) {
        self.quiet_until = self.quiet_until.max(until);
    }

    fn next_balance(&self, now: Timestamp, own: Own, share: f64) -> Balance {
        let excess = f64::from(own.clients) - share;
        let exceeds = |(part, clients): (f64, f64)| excess > part * share && excess >= clients;
        let since = match self.balance {
            Balance::Sheds if exceeds(NEAR) => return Balance::Sheds,
            _ if !exceeds(FAR_ABOVE) => return Balance::Even,
            Balance::Above(since) => since,
            Balance::Even | Balance::Sheds => now,
        };
        let is_urgent = now < self.added_until || own.clients >= own.capacity / 2;
        if is_urgent || now.since(since) >= IMBALANCE_TIMEOUT {
            Balance::Sheds
        } else {
            Balance::Above(since)
        }
    }

    fn is_due(&self, now: Timestamp, load: &GatewayLoad) -> bool {
        let Some((at, before)) = &self.announced else {
            return true;
        };
        let essence = |load: &GatewayLoad| (load.has_room(), load.state, load.sheds);
        let numbers = |load: &GatewayLoad| (load.clients, load.arrivals);
        let period = if numbers(load) == numbers(before) {
            REPEAT
        } else {
            ANNOUNCE
        };
        essence(load) != essence(before) || now.since(*at) >= period
    }
}
