//! Gateways behind a load balancer, and their clients. Each gateway runs the real rebalancer.

use gateway_core::rebalance::{Own, Rebalancer, Retry, Settings};
use proto::load::{GatewayLoad, State};
use proto::time::Timestamp;
use simulation::random::Random;

/// Attempts that a client makes within one second if it is not delayed.
const ATTEMPTS_PER_S: u32 = 4;
/// Seconds in which a stopping gateway disconnects its clients.
const DRAIN_S: u64 = 10;

/// How the load balancer chooses a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Balancer {
    RoundRobin,
    Random,
    /// At random, and then always the same while that gateway runs.
    Sticky,
}

#[derive(Debug, Clone, Copy)]
struct Client {
    /// When it began to connect, or was admitted.
    since_s: u64,
    /// The number of its first gateway.
    home: Option<u32>,
    retry: Retry,
    /// When it tries next, and how often it has had to since it was last admitted.
    due_ms: u64,
    failures: u32,
}

#[derive(Debug)]
pub(crate) struct Gateway {
    number: u32,
    rebalancer: Rebalancer,
    capacity: u32,
    clients: Vec<Client>,
    /// From when the load balancer uses it.
    pub(crate) reachable_from_s: u64,
    stops_at_s: Option<u64>,
    moved: u64,
}

/// What has happened to clients so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) attempts: u64,
    pub(crate) admitted: u64,
    /// Those that were admitted after more than 5 s.
    pub(crate) late: u64,
    /// The longest time that one has waited.
    pub(crate) away_ms_max: u64,
    pub(crate) refused: u64,
    pub(crate) sent_on: u64,
    pub(crate) moved: u64,
    pub(crate) client_seconds: u64,
}

#[derive(Debug)]
pub(crate) struct Fleet {
    pub(crate) gateways: Vec<Gateway>,
    pub(crate) totals: Totals,
    pub(crate) now_s: u64,
    /// Announcements that are lost, per thousand.
    pub(crate) loss_permille: u32,
    /// How long announcements take, in addition to the second that they always take.
    pub(crate) lag_s: u64,
    /// Whether the gateways see a silent node.
    pub(crate) is_troubled: bool,
    /// The mean time that a client stays. `None`: for ever.
    pub(crate) session_s: Option<u64>,
    /// New clients whose library backs off, per thousand.
    pub(crate) backoff_permille: u32,
    /// A planted mistake: gateways treat all libraries alike.
    pub(crate) hides_libraries: bool,
    balancer: Balancer,
    random: Random,
    started: u32,
    turn: usize,
    connecting: Vec<Client>,
    /// With the second in which each arrives.
    announcements: Vec<(u64, GatewayLoad)>,
}

impl Fleet {
    pub(crate) fn new(balancer: Balancer, seed: u64) -> Self {
        Self {
            gateways: Vec::new(),
            totals: Totals::default(),
            now_s: 1,
            loss_permille: 0,
            lag_s: 0,
            is_troubled: false,
            session_s: None,
            backoff_permille: 300,
            hides_libraries: false,
            balancer,
            random: Random::new(seed),
            started: 0,
            turn: 0,
            connecting: Vec::new(),
            announcements: Vec::new(),
        }
    }

    /// Starts a gateway, which the load balancer notices after two seconds.
    pub(crate) fn start(&mut self, capacity: u32) -> &mut Gateway {
        self.started += 1;
        let name = format!("g{}", self.started).parse().unwrap();
        self.gateways.push(Gateway {
            number: self.started,
            rebalancer: Rebalancer::new(name, Settings::default()),
            capacity,
            clients: Vec::new(),
            reachable_from_s: self.now_s + 2,
            stops_at_s: None,
            moved: 0,
        });
        self.gateways.last_mut().unwrap()
    }

    /// Stops the gateway at this place among those that run.
    pub(crate) fn stop(&mut self, place: usize) {
        let all = self.gateways.iter_mut();
        let mut running = all.filter(|gateway| gateway.stops_at_s.is_none());
        running.nth(place).unwrap().stops_at_s = Some(self.now_s + DRAIN_S);
    }

    /// The clients of each gateway that is not stopping.
    pub(crate) fn spread(&self) -> Vec<usize> {
        let all = self.gateways.iter();
        let running = all.filter(|gateway| gateway.stops_at_s.is_none());
        running.map(|gateway| gateway.clients.len()).collect()
    }

    /// The clients of the fullest gateway, as a multiple of the mean.
    pub(crate) fn fullest(&self) -> f64 {
        let spread = self.spread();
        let (most, all) = (spread.iter().max().unwrap(), spread.iter().sum::<usize>());
        (most * spread.len()) as f64 / all as f64
    }

    /// All clients, connected or not.
    pub(crate) fn clients(&self) -> usize {
        let connected = self.gateways.iter().map(|gateway| gateway.clients.len());
        connected.sum::<usize>() + self.connecting.len()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.connecting.len()
    }

    pub(crate) fn add_clients(&mut self, count: usize) {
        for _ in 0..count {
            let backs_off = self.random.chance(self.backoff_permille);
            self.connecting.push(Client {
                since_s: self.now_s,
                home: None,
                retry: if backs_off {
                    Retry::WithBackoff
                } else {
                    Retry::Promptly
                },
                due_ms: 0,
                failures: 0,
            });
        }
    }

    /// Lets seconds pass. Clients that leave are replaced.
    pub(crate) fn run(&mut self, seconds: u64) {
        let clients = self.clients();
        for _ in 0..seconds {
            self.step();
            self.add_clients(clients - self.clients());
        }
    }

    /// Lets one second pass.
    pub(crate) fn step(&mut self) {
        self.now_s += 1;
        self.totals.client_seconds += self.clients() as u64;
        self.deliver_announcements();
        for at in 0..self.gateways.len() {
            self.end_sessions(at);
            self.tick(at);
        }
        let is_running = |gateway: &Gateway| gateway.stops_at_s != Some(self.now_s);
        self.gateways.retain(is_running);
        let reachable = (0..self.gateways.len()).filter(|at| {
            let gateway = &self.gateways[*at];
            gateway.stops_at_s.is_none() && gateway.reachable_from_s <= self.now_s
        });
        let reachable: Vec<usize> = reachable.collect();
        for client in std::mem::take(&mut self.connecting) {
            self.connect(client, &reachable);
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.now_s * 1_000)
    }

    fn deliver_announcements(&mut self) {
        let now = self.now();
        let has_arrived = |(at_s, _): &mut (u64, GatewayLoad)| *at_s <= self.now_s;
        let arrived: Vec<_> = self.announcements.extract_if(.., has_arrived).collect();
        for gateway in &mut self.gateways {
            for (_, load) in &arrived {
                if !self.random.chance(self.loss_permille) {
                    gateway.rebalancer.receive_load(now, load);
                }
            }
        }
    }

    fn end_sessions(&mut self, at: usize) {
        let Some(session_s) = self.session_s else {
            return;
        };
        let clients = &mut self.gateways[at].clients;
        let ending = (clients.len() as u64 + self.random.below(session_s)) / session_s;
        for _ in 0..ending {
            clients.swap_remove(self.random.index(clients.len()));
        }
    }

    fn tick(&mut self, at: usize) {
        let (now, since_s) = (self.now(), self.now_s);
        let gateway = &mut self.gateways[at];
        let own = Own {
            clients: gateway.clients.len() as u32,
            capacity: gateway.capacity,
            state: match gateway.stops_at_s {
                Some(_) => State::Stopping,
                None if self.is_troubled => State::Troubled,
                None => State::Serving,
            },
            map_version: 1,
            moved: gateway.moved,
        };
        let decision = gateway.rebalancer.tick(now, own);
        let arrives_s = self.now_s + 1 + self.lag_s;
        let announced = decision.announce.map(|load| (arrives_s, load));
        self.announcements.extend(announced);

        let mut leaving = Vec::new();
        if let Some(moves) = decision.moves {
            let is_old = |client: &mut Client| client.since_s * 1_000 < moves.connected_before.0;
            let old = gateway.clients.extract_if(.., is_old);
            leaving.extend(old.take(moves.clients as usize));
            gateway.moved += leaving.len() as u64;
            self.totals.moved += leaving.len() as u64;
        }
        if let Some(stops_at_s) = gateway.stops_at_s {
            let seconds = (stops_at_s - self.now_s + 1) as usize;
            let due = gateway.clients.len().div_ceil(seconds);
            leaving.extend(gateway.clients.drain(..due));
        }
        for client in leaving {
            let client = self.after_failure(Client { since_s, ..client });
            self.connecting.push(client);
        }
    }

    fn connect(&mut self, mut client: Client, reachable: &[usize]) {
        let now = self.now();
        for _ in 0..ATTEMPTS_PER_S {
            let is_due = client.due_ms < now.0 + 1_000;
            let Some(at) = is_due.then(|| self.choose(client, reachable)).flatten() else {
                break;
            };
            let gateway = &mut self.gateways[at];
            client.home = Some(gateway.number);
            self.totals.attempts += 1;
            let has_room = gateway.clients.len() < gateway.capacity as usize;
            let retry = if self.hides_libraries {
                Retry::Promptly
            } else {
                client.retry
            };
            match gateway.rebalancer.arrive(now, has_room, retry) {
                None if has_room => {
                    let away_ms = client.due_ms.max(now.0) - client.since_s * 1_000;
                    self.totals.admitted += 1;
                    self.totals.late += u64::from(self.now_s - client.since_s > 5);
                    self.totals.away_ms_max = self.totals.away_ms_max.max(away_ms);
                    (client.since_s, client.failures) = (self.now_s, 0);
                    return gateway.clients.push(client);
                }
                None => return self.totals.refused += 1,
                Some(why) => {
                    self.totals.sent_on += 1;
                    client = self.after_failure(client);
                    if why.delay().is_some() {
                        break;
                    }
                }
            }
        }
        self.connecting.push(client);
    }

    /// A client has lost its connection, or an attempt. The pauses are those of centrifuge-js.
    fn after_failure(&mut self, mut client: Client) -> Client {
        if client.retry == Retry::WithBackoff {
            let pause_ms = 500 + self.random.below(500 << client.failures.min(6));
            client.due_ms = client.due_ms.max(self.now().0) + pause_ms.min(20_000);
            client.failures += 1;
        }
        client
    }

    fn choose(&mut self, client: Client, reachable: &[usize]) -> Option<usize> {
        if reachable.is_empty() {
            return None;
        }
        self.turn += 1;
        let any = *self.random.pick(reachable);
        // Gateways are in the order of their numbers.
        let number = |at: &usize| Some(self.gateways[*at].number);
        Some(match self.balancer {
            Balancer::RoundRobin => reachable[self.turn % reachable.len()],
            Balancer::Random => any,
            Balancer::Sticky => reachable
                .binary_search_by_key(&client.home, number)
                .map_or(any, |home| reachable[home]),
        })
    }
}
