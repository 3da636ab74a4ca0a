use proto::format::Format;

use super::*;

fn app(name: &str) -> AppId {
    name.parse().unwrap()
}

fn usage(kind: Kind, apps: &[(&str, usize)]) -> Usage {
    let mut usage = Usage::default();
    for (name, bytes) in apps {
        usage.add(Some(&app(name)), &Account::of(kind, *bytes));
    }
    usage
}

fn refused(pinned: &[(&str, usize)]) -> Vec<&'static str> {
    let pressure = Budget::new(Some(1_000)).report(0, usage(Kind::Repair, pinned));
    let names = ["a", "b", "c", "new"].into_iter();
    names
        .filter(|name| pressure.refused.contains(&app(name)))
        .collect()
}

#[test]
fn the_largest_users_are_refused_first() {
    assert!(refused(&[("a", 700), ("b", 99)]).is_empty());
    assert_eq!(refused(&[("a", 500), ("b", 250), ("c", 50)]), ["a", "b"]);
    assert_eq!(refused(&[("a", 900), ("b", 90), ("c", 89)]), ["a", "b"]);
    assert_eq!(refused(&[("a", 1_500)]), ["a", "b", "c", "new"]);
}

#[test]
fn anonymous_clients_are_refused_before_signed_ones_and_these_before_the_backend() {
    let refused = [599, 600, 640, 800].map(|bytes| {
        let pressure = Budget::new(Some(1_000)).report(0, usage(Kind::Channels, &[("a", bytes)]));
        let Pressure {
            partly, refused, ..
        } = pressure;
        let all = [partly.anonymous, partly.signed, refused];
        all.iter().filter(|it| it.contains(&app("a"))).count()
    });
    assert_eq!(refused, [0, 1, 2, 3]);
}

/// An account with firm bytes, idempotency keys and default history.
fn mixed(firm: usize, keys: usize, history: usize) -> Account {
    let all = Account::of(Kind::Repair, firm).with(Kind::Keys, keys);
    let mut account = all.with(Kind::Durable, history);
    (account.idempotency, account.default_history) = (keys, history);
    account
}

/// What happens to an app with this account, beside a small app with default history.
fn consequences(budget: &mut Budget, account: Account, format: Format) -> Vec<&'static str> {
    let (mut all, small) = (Usage::default(), mixed(0, 0, 50));
    all.add(Some(&app("a")), &account);
    all.add(Some(&app("small")), &small);
    let pressure = budget.report(0, all.in_format(format));
    assert_eq!(pressure.eviction.wanted(&app("small"), &small), None);
    let is_evicted = pressure.eviction.wanted(&app("a"), &account).is_some();
    let all = [
        ("evicted", is_evicted),
        ("no keys", pressure.partly.keys.contains(&app("a"))),
        ("no clients", pressure.partly.anonymous.contains(&app("a"))),
        ("refused", pressure.refused.contains(&app("a"))),
    ];
    let found = all.into_iter().filter(|(_, is_so)| *is_so);
    found.map(|(name, _)| name).collect()
}

#[test]
fn default_history_and_then_keys_give_way_to_live_delivery() {
    let everything = ["evicted", "no keys", "no clients", "refused"];
    for (account, expected) in [
        (mixed(100, 0, 649), &[][..]),
        (mixed(100, 649, 0), &[]),
        (mixed(100, 0, 650), &["evicted"]),
        (mixed(100, 600, 200), &["evicted"]),
        (mixed(100, 650, 0), &["no keys"]),
        (mixed(599, 300, 50), &["evicted", "no keys"]),
        (mixed(750, 10, 10), &everything),
        (mixed(100, 850, 0), &["no keys", "refused"]),
    ] {
        let found = consequences(&mut Budget::new(Some(1_000)), account, Format::Four);
        assert_eq!(found, expected, "{account:?}");
    }
    let earlier = consequences(
        &mut Budget::new(Some(1_000)),
        mixed(100, 0, 650),
        Format::Three,
    );
    assert_eq!(earlier, everything[1..]);
}

#[test]
fn default_history_is_evicted_from_eight_tenths_down_to_three_quarters() {
    let mut budget = Budget::new(Some(1_000));
    let evicts = [749, 750, 701, 700, 749]
        .map(|bytes| !consequences(&mut budget, mixed(0, 0, bytes), Format::Four).is_empty());
    assert_eq!(evicts, [false, true, true, false, false]);
}

#[test]
fn default_history_is_not_evicted_for_volatile_history() {
    let account = mixed(0, 0, 700).with(Kind::History, 5_000);
    let mut all = Usage::default();
    all.add(Some(&app("a")), &account);
    let eviction = Budget::new(Some(1_000)).report(0, all).eviction;
    assert!(!eviction.is_done());
    assert_eq!(eviction.wanted(&app("a"), &mixed(0, 0, 700)), None);
}

#[test]
fn commands_have_their_own_allowance() {
    let refused = [99, 100].map(|bytes| {
        let commands = usage(Kind::Commands, &[("a", bytes - 20), ("b", 20)]);
        let pressure = Budget::new(Some(1_600)).report(0, commands);
        assert_eq!(pressure.partly.anonymous, Refused::None);
        ["a", "b"].map(|name| pressure.partly.commands.contains(&app(name)))
    });
    assert_eq!(refused, [[false, false], [true, false]]);
}

#[test]
fn evictable_bytes_cause_no_refusal() {
    let pressure = Budget::new(Some(1_000)).report(0, usage(Kind::History, &[("a", 5_000)]));
    assert_eq!(pressure.refused, Refused::None);
}

#[test]
fn eviction_begins_above_the_budget_and_ends_at_nine_tenths() {
    let mut budget = Budget::new(Some(1_000));
    let evicts = [1_000, 1_001, 950, 900, 950].map(|bytes| {
        let pressure = budget.report(0, usage(Kind::History, &[("a", bytes)]));
        !pressure.eviction.is_done()
    });
    assert_eq!(evicts, [false, true, true, false, false]);
}

#[test]
fn the_largest_histories_are_cut_to_one_level() {
    let all = usage(Kind::History, &[("a", 700), ("b", 500), ("c", 100)]);
    assert_eq!(level([700, 500, 100].into_iter(), 900), Some(400));
    let eviction = Budget::new(Some(1_000)).report(0, all).eviction;
    let any = Account::of(Kind::History, 1);
    let loses = ["a", "b", "c"].map(|name| eviction.wanted(&app(name), &any).is_some());
    assert_eq!(loses, [true, true, false]);
}

#[test]
fn a_small_history_stays_beside_pinned_bytes_above_the_budget() {
    let mut budget = Budget::new(Some(1_000));
    budget.report(0, usage(Kind::Durable, &[("a", 1_200)]));
    let pressure = budget.report(1, usage(Kind::History, &[("b", 100)]));
    assert!(pressure.eviction.is_done());
    assert!(!pressure.refused.contains(&app("b")));
}

#[test]
fn a_task_reports_each_second_and_after_growing() {
    let mut schedule = Budget::new(Some(6_400)).schedule();
    let due = [(0, 0), (1, 99), (2, 100), (1_001, 0), (1_002, 0)]
        .map(|(ms, changed)| schedule.is_due(Timestamp(ms), changed));
    assert_eq!(due, [true, false, true, false, true]);
}
