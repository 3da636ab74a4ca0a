use super::*;

const CAPACITY: u32 = 10_000;

/// The gateway `a`, beside the gateway `b`.
struct Pair {
    rebalancer: Rebalancer,
    now: Timestamp,
    own: Own,
    /// `None`: it does not run, or is silent.
    other: Option<GatewayLoad>,
    /// Whether moved clients come back.
    is_sticky: bool,
}

impl Pair {
    /// `a` has served these clients alone for a minute.
    fn alone(scope: Scope, clients: u32) -> Self {
        let settings = Settings {
            scope,
            ..Settings::default()
        };
        let mut pair = Self {
            rebalancer: Rebalancer::new("a".parse().unwrap(), settings),
            now: Timestamp(1_000_000),
            own: Own {
                clients,
                capacity: CAPACITY,
                state: State::Serving,
                map_version: 1,
                moved: 0,
            },
            other: None,
            is_sticky: false,
        };
        assert_eq!(pair.run(60), 0);
        pair
    }

    /// Then `b` has started.
    fn grown(scope: Scope, clients: u32) -> Self {
        let mut pair = Self::alone(scope, clients);
        pair.other = Some(GatewayLoad {
            gateway: "b".parse().unwrap(),
            uptime_ms: 0,
            clients: 0,
            capacity: CAPACITY,
            arrivals: 0,
            state: State::Serving,
            sheds: false,
        });
        assert_eq!(pair.run(1), 0);
        pair
    }

    fn other(&mut self) -> &mut GatewayLoad {
        self.other.as_mut().unwrap()
    }

    /// Lets seconds pass. Returns the number of moved clients.
    fn run(&mut self, seconds: u32) -> u32 {
        let mut moved = 0;
        for _ in 0..4 * seconds {
            self.now = self.now + TICK;
            if let Some(other) = &mut self.other {
                other.uptime_ms += TICK.as_millis() as u64;
                self.rebalancer.receive_load(self.now, other);
            }
            let moves = self.rebalancer.tick(self.now, self.own).moves;
            let clients = moves.map_or(0, |moves| moves.clients);
            moved += clients;
            self.own.moved += u64::from(clients);
            if self.is_sticky {
                // A new client arrives at both in each second.
                let new = u64::from(self.now.0.is_multiple_of(1_000));
                self.rebalancer.arrivals += u64::from(clients) + new;
                self.other().arrivals += new;
            } else if clients > 0 {
                self.own.clients -= clients;
                self.other().clients += clients;
                self.other().arrivals += u64::from(clients);
            }
        }
        moved
    }

    fn arrive<const N: usize>(&mut self, has_room: bool) -> [Option<SendOn>; N] {
        [(); N].map(|()| self.rebalancer.arrive(self.now, has_room, Retry::Promptly))
    }
}

#[test]
fn a_full_gateway_sends_clients_on_only_while_another_has_room() {
    let mut pair = Pair::grown(Scope::New, 0);
    assert_eq!(pair.arrive(false), [Some(SendOn::Full)]);
    for (clients, state, expected) in [
        (CAPACITY, State::Serving, None),
        (0, State::Stopping, None),
        (0, State::Troubled, Some(SendOn::Full)),
    ] {
        (pair.other().clients, pair.other().state) = (clients, state);
        pair.run(1);
        assert_eq!(pair.arrive(false), [expected], "{clients}, {state:?}");
    }
    pair.other = None;
    pair.run(5);
    assert_eq!(pair.arrive(false), [None]);
}

#[test]
fn a_full_gateway_delays_more_clients_than_arrive_elsewhere() {
    let mut pair = Pair::grown(Scope::New, 0);
    let prompt = |pair: &mut Pair| {
        let answers = pair.arrive::<100>(false);
        assert_eq!(answers[99], Some(SendOn::FullDelayed));
        let is_prompt = |answer: &Option<SendOn>| *answer == Some(SendOn::Full);
        answers.into_iter().filter(is_prompt).count()
    };
    assert_eq!(prompt(&mut pair), 5);
    pair.now = pair.now + Duration::from_secs(1);
    pair.other().uptime_ms += 1_000;
    pair.other().arrivals += 30;
    let load = pair.other().clone();
    pair.rebalancer.receive_load(pair.now, &load);
    assert_eq!(prompt(&mut pair), 60);
}

#[test]
fn a_gateway_with_room_never_sends_two_clients_on_in_a_row() {
    let mut pair = Pair::grown(Scope::New, 1_000);
    let sent_on = Some(SendOn::AboveShare);
    assert_eq!(pair.arrive(true), [sent_on, None, sent_on, None]);
    assert_eq!(pair.run(600), 0, "connected clients stay");
}

#[test]
fn only_a_full_gateway_sends_a_client_on_whose_library_backs_off() {
    let mut pair = Pair::grown(Scope::New, 1_000);
    let arrive = |has_room| {
        pair.rebalancer
            .arrive(pair.now, has_room, Retry::WithBackoff)
    };
    let expected = [None, None, Some(SendOn::Full)];
    assert_eq!([true, true, false].map(arrive), expected);
}

#[test]
fn nothing_happens_if_it_is_turned_off() {
    let mut pair = Pair::grown(Scope::None, 1_000);
    assert_eq!(pair.arrive(true), [None; 2]);
    assert_eq!(pair.arrive(false), [None; 2]);
    assert_eq!(pair.run(600), 0);
}

#[test]
fn a_few_clients_are_left_alone() {
    let mut pair = Pair::grown(Scope::All, 39);
    assert_eq!(pair.run(3_600), 0);
    assert_eq!(pair.arrive(true), [None; 2]);
}

#[test]
fn clients_that_chose_between_existing_gateways_are_left_alone_for_two_minutes() {
    let mut pair = Pair::grown(Scope::Resuming, 0);
    pair.own.clients = 1_000;
    assert_eq!(pair.run(119), 0);
    assert_eq!(pair.arrive(true), [None; 2]);
    assert!(pair.run(60) > 400);
}

#[test]
fn a_gateway_that_no_client_reaches_does_not_count() {
    let mut pair = Pair::grown(Scope::New, 1_000);
    pair.arrive::<40>(true);
    pair.run(6);
    assert_eq!(pair.arrive(true), [None; 2]);
    pair.other().arrivals += 1;
    pair.run(1);
    assert_eq!(pair.arrive(true), [Some(SendOn::AboveShare), None]);
}

#[test]
fn clients_move_at_a_bounded_pace_until_the_load_is_even() {
    let mut pair = Pair::grown(Scope::Resuming, 4_000);
    assert_eq!(pair.run(14), 0);
    let moved: Vec<u32> = (0..60).map(|_| pair.run(1)).collect();
    assert_eq!(moved.iter().max(), Some(&100));
    assert!((2_000..=2_200).contains(&pair.own.clients), "{moved:?}");
    assert_eq!(pair.run(3_600), 0);
}

#[test]
fn the_share_follows_the_capacity() {
    let mut pair = Pair::grown(Scope::Resuming, 1_000);
    pair.other().capacity = 3 * CAPACITY;
    pair.run(120);
    assert!((250..=275).contains(&pair.own.clients), "{:?}", pair.own);
}

#[test]
fn moving_pauses_longer_and_longer_if_clients_come_back() {
    let mut pair = Pair::grown(Scope::Resuming, 1_000);
    pair.is_sticky = true;
    assert_eq!(pair.run(30), 60, "two probes");
    for seconds in [60, 240, 960] {
        assert_eq!(pair.run(seconds - 15), 0);
        assert_eq!(pair.run(30), 60, "after {seconds} s");
    }
}

#[test]
fn moving_pauses_if_no_client_can_be_moved() {
    let mut pair = Pair::grown(Scope::Resuming, 1_000);
    let mut ordered = 0;
    for _ in 0..4 * 60 {
        pair.now = pair.now + TICK;
        let other = pair.other().clone();
        pair.rebalancer.receive_load(pair.now, &other);
        let moves = pair.rebalancer.tick(pair.now, pair.own).moves;
        ordered += moves.map_or(0, |moves| moves.clients);
    }
    assert_eq!(ordered, 60, "two probes");
}

#[test]
fn no_client_moves_during_a_rollout_or_an_outage() {
    let troubles: [fn(&mut Pair); 6] = [
        |pair| pair.own.state = State::Stopping,
        |pair| pair.own.state = State::Troubled,
        |pair| pair.own.map_version += 1,
        |pair| pair.other().state = State::Troubled,
        |pair| pair.other().uptime_ms = 0,
        |pair| {
            // A third gateway, which falls silent.
            let mut third = pair.other().clone();
            third.gateway = "c".parse().unwrap();
            pair.rebalancer.receive_load(pair.now, &third);
        },
    ];
    for (number, trouble) in troubles.into_iter().enumerate() {
        let mut pair = Pair::grown(Scope::All, 4_000);
        assert!(pair.run(16) > 0);
        for _ in 0..10 {
            trouble(&mut pair);
            assert_eq!(pair.run(10), 0, "trouble {number}");
        }
        (pair.own.state, pair.other().state) = (State::Serving, State::Serving);
        assert!(pair.run(45) > 0, "after trouble {number}");
    }
}

#[test]
fn a_load_is_announced_at_once_only_if_others_must_react() {
    let mut pair = Pair::alone(Scope::Resuming, 0);
    let mut announcements = |change: fn(&mut Own)| {
        let ticks = (0..8).filter(|_| {
            pair.now = pair.now + TICK;
            change(&mut pair.own);
            pair.rebalancer.tick(pair.now, pair.own).announce.is_some()
        });
        ticks.count()
    };
    assert_eq!(announcements(|_| {}), 1);
    assert_eq!(announcements(|own| own.clients += 1), 2);
    let fills_and_empties = |own: &mut Own| {
        own.clients = if own.clients < CAPACITY { CAPACITY } else { 0 };
    };
    assert_eq!(announcements(fills_and_empties), 8);
}
