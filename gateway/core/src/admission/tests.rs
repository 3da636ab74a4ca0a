use ::core::net::{IpAddr, Ipv4Addr};
use std::collections::HashSet;

use super::*;
use proptest::prelude::*;
use proto::app::AppLimits;

fn app(name: &str) -> App {
    App::new(name.parse().unwrap(), name, "secret")
}

fn limited(name: &str, limits: AppLimits) -> App {
    App {
        limits,
        ..app(name)
    }
}

fn origin(number: u32) -> Option<Origin> {
    Some(Origin::of(IpAddr::V4(Ipv4Addr::from_bits(number))))
}

fn limits() -> Limits {
    Limits {
        connections_max: 4,
        files_max: usize::MAX,
        refusals_max: 1,
        of_address: Some(AddressLimits {
            connections_max: 2,
            connects: Rate { burst: 3, per_s: 1 },
        }),
    }
}

fn admission() -> Admission {
    Admission::new(limits())
}

fn why(result: Result<(), Refusal>) -> Option<(LimitOwner, Limiter)> {
    result.err().map(|refusal| (refusal.of, refusal.limiter))
}

#[test]
fn gateway_apps_and_addresses_have_separate_limits() {
    let of_app = AppLimits {
        connections_max: Some(3),
        ..AppLimits::default()
    };
    let (a, b) = (limited("a", of_app), app("b"));
    let mut admission = admission();
    let mut enter = |app: &App, from| {
        let knocked = admission.check_rate(origin(from), Timestamp(0));
        why(knocked.and_then(|()| admission.enter(app, origin(from), Timestamp(0))))
    };
    assert_eq!([enter(&a, 1), enter(&a, 1)], [None, None]);
    assert_eq!(
        enter(&a, 1),
        Some((LimitOwner::Address, Limiter::Connections))
    );
    assert_eq!(
        enter(&a, 1),
        Some((LimitOwner::Address, Limiter::ConnectIp))
    );
    assert_eq!(enter(&a, 2), None);
    assert_eq!(enter(&a, 2), Some((LimitOwner::App, Limiter::Connections)));
    assert_eq!(enter(&b, 2), None);
    assert_eq!(
        enter(&b, 3),
        Some((LimitOwner::Gateway, Limiter::Connections))
    );
    admission.leave(&b.id, origin(2));
    assert_eq!(why(admission.enter(&b, origin(3), Timestamp(0))), None);
}

#[test]
fn an_address_that_connects_too_often_gets_a_retry_time() {
    let mut admission = admission();
    let mut knock = |from, at| admission.check_rate(origin(from), Timestamp(at));
    for _ in 0..3 {
        assert_eq!(knock(1, 0), Ok(()));
    }
    let refusal = knock(1, 400).unwrap_err();
    assert_eq!(refusal.limiter, Limiter::ConnectIp);
    assert_eq!(refusal.wait, Duration::from_millis(600));
    assert_eq!(knock(2, 400), Ok(()), "another one");
    assert_eq!(knock(1, 1_000), Ok(()));
}

#[test]
fn addresses_are_not_counted_without_limits_for_them() {
    let limits = Limits {
        of_address: None,
        ..limits()
    };
    let mut admission = Admission::new(limits);
    for _ in 0..4 {
        assert_eq!(why(admission.check_rate(origin(1), Timestamp(0))), None);
        assert_eq!(
            why(admission.enter(&app("a"), origin(1), Timestamp(0))),
            None
        );
    }
}

#[test]
fn a_refusal_has_a_retry_time() {
    let rate = Some(Rate { burst: 2, per_s: 4 });
    let of_app = AppLimits {
        connections_max: None,
        connections_per_user_max: None,
        connects: rate,
        requests: rate,
        publishes: rate,
    };
    let mut admission = admission();
    let a = limited("a", of_app);
    let expected = |limiter, wait| {
        let wait = Duration::from_millis(wait);
        Err(Refusal {
            of: LimitOwner::App,
            limiter,
            wait,
        })
    };
    for _ in 0..2 {
        assert_eq!(admission.request(&a, Party::Backend, Timestamp(0)), Ok(()));
        assert_eq!(admission.enter(&a, None, Timestamp(0)), Ok(()));
    }
    assert_eq!(
        admission.request(&a, Party::Backend, Timestamp(0)),
        expected(Limiter::Api, 250)
    );
    assert_eq!(
        admission.enter(&a, None, Timestamp(0)),
        expected(Limiter::ConnectApp, 250)
    );
    // An event for 10 channels is admitted while a token is left, but takes all 10.
    assert_eq!(
        admission.publish(&a, Party::Backend, 10, Timestamp(0)),
        Ok(())
    );
    assert_eq!(
        admission.publish(&a, Party::Backend, 1, Timestamp(0)),
        expected(Limiter::Publish, 2_250)
    );
    assert_eq!(
        admission.publish(&a, Party::Backend, 1, Timestamp(2_250)),
        Ok(())
    );
    assert_eq!(
        admission.request(&app("b"), Party::Backend, Timestamp(0)),
        Ok(()),
        "another app"
    );
}

#[test]
fn new_limits_of_an_app_apply_at_once() {
    let rate = |burst, per_s| AppLimits {
        requests: Some(Rate { burst, per_s }),
        ..AppLimits::default()
    };
    let mut admission = admission();
    let mut request = |limits, at| {
        admission
            .request(&limited("a", limits), Party::Backend, Timestamp(at))
            .is_ok()
    };
    assert!(request(AppLimits::default(), 0));
    assert!(request(rate(1, 1), 0));
    assert!(!request(rate(1, 1), 0));
    assert!(
        request(rate(10, 100), 10),
        "10 ms are enough at the new rate"
    );
    assert!(request(AppLimits::default(), 10));
}

#[test]
fn many_removed_apps_are_forgotten() {
    let mut admission = admission();
    let connected = app("connected");
    admission.enter(&connected, None, Timestamp(0)).unwrap();
    for number in 0..2 * APPS_MAX {
        let _ = admission.request(&app(&number.to_string()), Party::Backend, Timestamp(0));
        assert!(admission.apps.len() <= APPS_MAX);
    }
    admission.leave(&connected.id, None);
    assert_eq!(admission.connections(), 0);
}

#[test]
fn an_app_that_has_used_its_rate_is_not_forgotten() {
    let requests = Some(Rate { burst: 1, per_s: 1 });
    let limits = AppLimits {
        requests,
        ..AppLimits::default()
    };
    let busy = limited("busy", limits);
    let mut admission = admission();
    assert!(
        admission
            .request(&busy, Party::Backend, Timestamp(0))
            .is_ok()
    );
    for number in 0..2 * APPS_MAX {
        let _ = admission.request(&app(&number.to_string()), Party::Backend, Timestamp(0));
    }
    assert!(
        admission
            .request(&busy, Party::Backend, Timestamp(0))
            .is_err()
    );
}

#[test]
fn clients_refused_together_get_different_retry_times() {
    let mut admission = admission();
    for from in 0..4 {
        admission
            .enter(&app("a"), origin(from), Timestamp(0))
            .unwrap();
    }
    let waits: HashSet<Duration> = (10..20)
        .map(|from| {
            admission
                .enter(&app("a"), origin(from), Timestamp(0))
                .unwrap_err()
                .wait
        })
        .collect();
    assert_eq!(waits.len(), SPREAD_SECS as usize);
    assert!(
        waits
            .iter()
            .all(|wait| (1..=SPREAD_SECS).contains(&wait.as_secs()))
    );
}

/// Clients that need several files leave room for fewer clients.
#[test]
fn files_end_before_connections_do() {
    let limits = Limits {
        files_max: 4,
        of_address: None,
        ..limits()
    };
    let mut admission = Admission::new(limits);
    let enter = |admission: &mut Admission| why(admission.enter(&app("a"), None, Timestamp(0)));
    assert_eq!(enter(&mut admission), None);
    let full = Some((LimitOwner::Gateway, Limiter::Connections));
    assert_eq!(why(admission.open(2)), None);
    assert_eq!(why(admission.open(2)), full);
    assert_eq!(enter(&mut admission), None);
    assert!(!admission.has_room());
    assert_eq!(enter(&mut admission), full);
    admission.close(2);
    assert_eq!(enter(&mut admission), None);
}

#[test]
fn refused_clients_that_stay_connected_are_limited() {
    let mut admission = admission();
    assert!(admission.keep_refused());
    assert!(!admission.keep_refused());
    admission.forget_refused();
    assert!(admission.keep_refused());
}

#[test]
fn of_very_many_addresses_those_without_a_connection_are_forgotten() {
    let limits = Limits {
        connections_max: 10,
        ..limits()
    };
    let mut admission = Admission::new(limits);
    admission.enter(&app("a"), origin(0), Timestamp(0)).unwrap();
    admission.enter(&app("a"), origin(0), Timestamp(0)).unwrap();
    for from in 1..3 * ADDRESSES_MAX as u32 {
        let _ = admission.check_rate(origin(from), Timestamp(0));
        assert!(admission.addresses.len() <= ADDRESSES_MAX);
    }
    let again = admission.enter(&app("a"), origin(0), Timestamp(0));
    assert_eq!(
        why(again),
        Some((LimitOwner::Address, Limiter::Connections)),
        "not forgotten"
    );
}

/// The threshold doubles each time, so that few new addresses cause a search for superfluous ones.
#[test]
fn very_many_connected_addresses_are_all_kept() {
    let connected = 2 * ADDRESSES_MAX as u32;
    let limits = Limits {
        connections_max: usize::MAX,
        ..limits()
    };
    let mut admission = Admission::new(limits);
    let mut looked_at = HashSet::new();
    for from in 0..=connected {
        admission
            .enter(&app("a"), origin(from), Timestamp(0))
            .unwrap();
        looked_at.insert(admission.forget_at);
    }
    assert_eq!(admission.addresses.len(), connected as usize + 1);
    let expected = [1, 2, 4].map(|times| times * ADDRESSES_MAX);
    assert_eq!(looked_at, HashSet::from(expected));
}

proptest! {
    /// Clients enter and leave in any order: no limit is exceeded, each client that leaves is no
    /// longer counted, and no client is refused while there is room.
    #[test]
    fn counts_are_those_of_who_is_in(
        steps in prop::collection::vec((any::<bool>(), 0_usize..2, 0_u32..3, any::<prop::sample::Index>()), 0..60),
    ) {
        let of_app = AppLimits { connections_max: Some(2), ..AppLimits::default() };
        let apps = [limited("a", of_app), app("b")];
        let mut admission = admission();
        let mut within: Vec<(usize, u32)> = Vec::new();
        // So slowly that no rate limit applies.
        let mut now = 0;
        for (enters, name, from, who) in steps {
            now += 3_000;
            if enters {
                let of_name = within.iter().filter(|(other, _)| *other == name).count();
                let of_from = within.iter().filter(|(_, other)| *other == from).count();
                let fits = within.len() < 4 && of_from < 2 && (name == 1 || of_name < 2);
                let entered = admission.enter(&apps[name], origin(from), Timestamp(now)).is_ok();
                prop_assert_eq!(entered, fits);
                if entered {
                    within.push((name, from));
                }
            } else if !within.is_empty() {
                let (name, from) = within.swap_remove(who.index(within.len()));
                admission.leave(&apps[name].id, origin(from));
            }
            prop_assert_eq!(admission.connections(), within.len());
        }
    }
}
