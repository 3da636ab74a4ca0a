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
fn the_clients_of_an_app_are_refused_before_its_backend() {
    let refused = [599, 600, 800].map(|bytes| {
        let pressure = Budget::new(Some(1_000)).report(0, usage(Kind::Channels, &[("a", bytes)]));
        [pressure.of_clients, pressure.refused].map(|refused| refused.contains(&app("a")))
    });
    assert_eq!(refused, [[false, false], [true, false], [true, true]]);
}

#[test]
fn commands_have_their_own_allowance() {
    let refused = [99, 100].map(|bytes| {
        let commands = usage(Kind::Commands, &[("a", bytes - 20), ("b", 20)]);
        let pressure = Budget::new(Some(1_600)).report(0, commands);
        assert_eq!(pressure.of_clients, Refused::None);
        ["a", "b"].map(|name| pressure.of_commands.contains(&app(name)))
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
    assert_eq!(level(&all, 900), Some(400));
    let eviction = Budget::new(Some(1_000)).report(0, all).eviction;
    let loses = ["a", "b", "c"].map(|name| eviction.threshold(&app(name)).is_some());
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
