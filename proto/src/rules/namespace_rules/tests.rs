use super::*;
use crate::format::Format;
use crate::namespace::Presence;

fn entry(pattern: &str, change: impl FnOnce(&mut Namespace)) -> Namespace {
    let mut entry = Namespace {
        pattern: pattern.into(),
        app: None,
        history: HistoryLimits::default(),
        standby: Standby::Prefer,
        slow: Slow::Disconnect,
        presence: Presence::List,
        client_history: ClientHistory::All,
        is_durable: false,
    };
    change(&mut entry);
    entry
}

fn strict(entry: &mut Namespace) {
    entry.history.publications = 7;
    (entry.slow, entry.presence) = (Slow::Gap, Presence::Count);
    entry.client_history = ClientHistory::None;
}

/// The tables of nodes pass the wire in this format.
fn namespace_rules(own: Namespaces, format: Format, of_nodes: &[Namespaces]) -> NamespaceRules {
    let sent = |table: &Namespaces| {
        let mut table = table.clone();
        table.set_format(format);
        let received: Namespaces =
            rmp_serde::from_slice(&rmp_serde::to_vec(&table).unwrap()).unwrap();
        assert_eq!(received.digest_as_sent(), table.digests().of(format));
        Arc::new(received)
    };
    NamespaceRules::new(Arc::new(own), of_nodes.iter().map(sent).collect())
}

fn table(change: impl FnOnce(&mut Namespace)) -> Namespaces {
    Namespaces::new(vec![entry("room*", change)])
}

fn room() -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
        channel: "presence-room.7".parse().unwrap(),
    }
}

fn in_force(namespace_rules: &NamespaceRules) -> (u32, Slow, Option<Presence>, ClientHistory) {
    let rules = namespace_rules.rules(&room());
    (
        rules.history.publications,
        rules.slow,
        rules.presence,
        rules.client_history,
    )
}

const STRICT: (u32, Slow, Option<Presence>, ClientHistory) =
    (7, Slow::Gap, Some(Presence::Count), ClientHistory::None);
const USUAL: (u32, Slow, Option<Presence>, ClientHistory) = (
    256,
    Slow::Disconnect,
    Some(Presence::List),
    ClientHistory::All,
);

#[test]
fn one_node_restricts_in_any_order_but_only_in_format_3() {
    let (none, one) = (Namespaces::default, || table(strict));
    for tables in [vec![one()], vec![none(), one()], vec![one(), none()]] {
        let whole = namespace_rules(none(), Format::Three, &tables);
        assert_eq!(in_force(&whole), STRICT);
        assert!(matches!(
            whole.origin(&room(), Key::ClientHistory),
            Origin::Nodes(_)
        ));
        assert_eq!(
            in_force(&namespace_rules(none(), Format::Two, &tables)),
            USUAL
        );
    }
}

#[test]
fn the_file_of_a_gateway_still_restricts_its_clients() {
    let namespace_rules = namespace_rules(table(strict), Format::Three, &[Namespaces::default()]);
    assert_eq!(
        in_force(&namespace_rules),
        (256, STRICT.1, STRICT.2, STRICT.3)
    );
    assert!(matches!(
        namespace_rules.origin(&room(), Key::Slow),
        Origin::Gateway(_)
    ));
    assert_eq!(namespace_rules.own_keys().count(), 3);
    let named = Vec::from_iter(namespace_rules.conflicts().map(|(key, _)| key));
    assert_eq!(named, [r#"history_publications = 7 for match = "room*""#]);
}

#[test]
fn a_gateway_without_a_history_offers_none() {
    let own = table(|entry| entry.history.publications = 0);
    assert_eq!(
        in_force(&namespace_rules(own, Format::Three, &[table(strict)])).0,
        0
    );
}

#[test]
fn a_written_default_wins_and_is_named_but_cannot_open_the_history() {
    let written = [Key::Slow, Key::Presence, Key::ClientHistory].map(|key| (0, key));
    let own = table(|_| {}).with_written(written.into());
    let contradicted = namespace_rules(own, Format::Three, &[table(strict)]);
    assert_eq!(in_force(&contradicted), (7, USUAL.1, USUAL.2, STRICT.3));
    assert_eq!(contradicted.conflicts().count(), 3);
    assert_eq!(
        in_force(&namespace_rules(
            table(|_| {}),
            Format::Three,
            &[table(strict)]
        )),
        STRICT
    );
}

#[test]
fn a_key_is_no_conflict_if_any_node_has_its_effect() {
    let durable = || table(|entry| entry.is_durable = true);
    let conflicts = |format, tables: &[Namespaces]| {
        namespace_rules(durable(), format, tables)
            .conflicts()
            .count()
    };
    let wider = Namespaces::new(vec![entry("r*", |entry| entry.is_durable = true)]);
    let narrower = Namespaces::new(vec![entry("room.*", |entry| entry.is_durable = true)]);
    assert_eq!(
        conflicts(Format::Three, &[Namespaces::default(), durable()]),
        0
    );
    assert_eq!(
        conflicts(
            Format::Three,
            &[Namespaces::default().durable_by_default(true)]
        ),
        0
    );
    assert_eq!(conflicts(Format::Three, &[wider]), 0);
    assert_eq!(conflicts(Format::Three, &[narrower]), 1);
    assert_eq!(conflicts(Format::Two, &[durable()]), 0, "it is not sent");
}

#[test]
fn an_entry_behind_one_for_all_its_channels_is_shadowed() {
    let of_app = |entry: &mut Namespace| entry.app = "app".parse().ok();
    let entries = [
        entry("a*", of_app),
        entry("ab*", |_| {}),
        entry("a*c", |_| {}),
        entry("ab*c", |_| {}),
        entry("ax", of_app),
    ];
    let table = Namespaces::new(entries.into());
    let found = Vec::from_iter(
        table
            .shadowed()
            .map(|(entry, by)| (&*entry.pattern, &*by.pattern)),
    );
    assert_eq!(found, [("ab*c", "ab*"), ("ax", "a*")]);
}

#[test]
fn the_whole_digest_covers_each_key_and_the_partial_one_only_those_of_format_2() {
    let changes: [fn(&mut Namespace); 5] = [
        |entry| entry.history.ages_from_latest = true,
        |entry| entry.is_durable = true,
        |entry| entry.slow = Slow::Gap,
        |entry| entry.presence = Presence::Count,
        |entry| entry.client_history = ClientHistory::None,
    ];
    let usual = table(|_| {}).digests();
    let durable = table(|_| {}).durable_by_default(true);
    for changed in changes.map(table).into_iter().chain([durable]) {
        let digests = changed.digests();
        assert!(
            digests.partial == usual.partial && digests.whole != usual.whole,
            "{changed:?}"
        );
    }
}
