use super::*;

const DISK: Kind = Kind::plain(
    "disk",
    Impact::Outage,
    Depth::Cause,
    "A disk is full",
    "Free some space.",
);
const BUS: Kind = Kind::plain(
    "bus",
    Impact::Risk,
    Depth::Cause,
    "NATS is away",
    "Start it.",
)
.grace_s(3);

fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1_000)
}

fn change(kind: &'static Kind, subject: &str, cause: Option<&str>) -> Change {
    Change {
        kind,
        subject: subject.into(),
        cause: cause.map(Into::into),
    }
}

#[test]
fn a_condition_is_logged_once_and_shows_its_latest_cause() {
    let mut register = Register::new();
    let first = register.raise(at(0), &DISK, "/data", "full", None);
    assert_eq!(first, Some(change(&DISK, "/data", Some("full"))));
    assert_eq!(
        register.raise(at(4), &DISK, "/data", "read-only", None),
        None
    );
    let [shown] = &register.conditions(at(9))[..] else {
        panic!("one condition")
    };
    assert_eq!(
        (shown.lasted_s, shown.causes["/data"].as_str()),
        (9, "read-only")
    );
    assert_eq!(
        register.clear(&DISK, "/data"),
        Some(change(&DISK, "/data", None))
    );
    assert_eq!(register.clear(&DISK, "/data"), None);
    assert_eq!(register.conditions(at(9)), []);
}

#[test]
fn condition_shorter_than_its_grace_is_not_reported() {
    let mut register = Register::new();
    assert_eq!(register.raise(at(0), &BUS, "", "refused", None), None);
    assert_eq!(register.tick(at(2)), []);
    assert_eq!(register.conditions(at(2)), []);
    assert_eq!(register.clear(&BUS, ""), None);
    register.raise(at(5), &BUS, "", "refused", None);
    assert_eq!(register.tick(at(7)), []);
    assert_eq!(register.tick(at(8)), [change(&BUS, "", Some("refused"))]);
}

#[test]
fn a_timed_condition_ends_unless_it_is_raised_again() {
    let (mut register, lasts) = (Register::new(), Some(Duration::from_secs(10)));
    register.raise(at(0), &DISK, "", "full", lasts);
    register.raise(at(8), &DISK, "", "full", lasts);
    assert_eq!(register.tick(at(17)), []);
    assert_eq!(register.tick(at(18)), [change(&DISK, "", None)]);
}

#[test]
fn replacing_reports_only_the_differences() {
    let causes = |subjects: [&str; 2]| {
        subjects
            .map(|subject| (subject.into(), "full".into()))
            .into()
    };
    let mut register = Register::new();
    register.replace(at(0), &DISK, &causes(["a", "b"]));
    assert_eq!(
        register.replace(at(1), &DISK, &causes(["b", "c"])),
        [change(&DISK, "a", None), change(&DISK, "c", Some("full"))]
    );
}

#[test]
fn subjects_and_texts_are_bounded() {
    let mut register = Register::new();
    for number in 0..SUBJECTS_MAX + 5 {
        register.raise(at(0), &DISK, &number.to_string(), &"ä".repeat(700), None);
    }
    let shown = &register.conditions(at(0))[0];
    assert_eq!((shown.count, shown.causes.len()), (SUBJECTS_MAX, NAMED_MAX));
    assert_eq!(shown.causes["0"].chars().count(), CHARACTERS_MAX);
}
