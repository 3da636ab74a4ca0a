use super::*;

const DAY: Duration = Duration::from_secs(86_400);
const START: Timestamp = Timestamp(1_000);

fn day(number: u64) -> UnixTime {
    UnixTime(number * 86_400_000_000)
}

fn scope(directory: &str, domains: &[&str]) -> Scope {
    Scope {
        directory: directory.into(),
        domains: domains.iter().map(|&domain| domain.into()).collect(),
    }
}

/// Valid from day 100 to day 190.
fn certificate(scope: Scope) -> Certificate {
    Certificate {
        scope,
        not_before: day(100),
        not_after: day(190),
    }
}

fn served() -> Schedule {
    let wanted = scope("ca", &["a.test"]);
    Schedule::new(wanted.clone(), Some(certificate(wanted)), u64::MAX / 2)
}

fn problem(name: &str, detail: &str, domain: Option<&str>) -> Failure {
    let r#type = format!("urn:ietf:params:acme:error:{name}");
    Failure::of_problem(&r#type, detail, domain.map(str::to_owned))
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
    for (today, days) in [(99, 61), (100, 60), (159, 1), (160, 0), (500, 0)] {
        assert_eq!(served().wait(START, day(today)), days * DAY, "{today}");
    }
}

#[test]
fn a_new_domain_or_authority_needs_an_order_and_a_removed_domain_does_not() {
    let stored = certificate(scope("ca", &["a.test", "b.test"]));
    let pending = Health::Pending("it is not valid for c.test".into());
    for (wanted, days, health) in [
        (scope("ca", &["b.test", "a.test"]), 60, Health::Fine),
        (scope("ca", &["b.test"]), 60, Health::Fine),
        (scope("other", &["a.test"]), 0, Health::Fine),
        (scope("ca", &["a.test", "c.test"]), 0, pending),
    ] {
        let schedule = Schedule::new(wanted, Some(stored.clone()), 0);
        assert_eq!(schedule.wait(START, day(100)), days * DAY);
        assert_eq!(schedule.health(day(100)), health);
    }
}

#[test]
fn pauses_double_up_to_a_day_and_begin_again_after_a_success() {
    let (mut schedule, failure) = (served(), problem("dns", "", None));
    let pause = |schedule: &mut Schedule| {
        schedule.failed(START, day(170), &failure, 443);
        schedule.wait(START, day(170)).as_secs() / 60
    };
    for minutes in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 1_440, 1_440] {
        assert_eq!(pause(&mut schedule), minutes);
    }
    schedule.issued(START, certificate(scope("ca", &["a.test"])));
    assert_eq!(schedule.health(day(170)), Health::Fine);
    assert_eq!(schedule.next_pause, PAUSE_MIN);
}

#[test]
fn pauses_shrink_before_the_expiry_and_grow_after_it() {
    let (mut schedule, failure) = (served(), problem("dns", "", None));
    let mut hours = |wall| {
        schedule.failed(START, wall, &failure, 443);
        schedule.wait(START, wall).as_secs() / 3_600
    };
    assert_eq!([day(170); 12].map(&mut hours)[11], 24);
    let last_minute = UnixTime(day(190).0 - 60_000_000);
    assert_eq!([day(189), last_minute, day(191)].map(hours), [6, 1, 24]);
}

/// The window between two days, in an answer of day 110.
fn suggestion(start: u64, end: u64) -> Suggestion {
    Suggestion {
        start: day(start),
        end: day(end),
        sent_at: day(110),
        retry_after: None,
    }
}

#[test]
fn a_certificate_is_renewed_within_the_suggested_window_and_before_the_alert() {
    for (start, end, days) in [
        (120, 124, 12),
        (164, 166, 55),
        (108, 116, 2),
        (90, 91, 0),
        (188, 190, 62),
    ] {
        let mut schedule = served();
        schedule.answered(START, Some(suggestion(start, end)));
        assert_eq!(schedule.wait(START, day(110)), days * DAY, "{start}");
    }
}

#[test]
fn a_suggestion_holds_by_the_clock_of_the_authority_until_the_next_answer() {
    let mut schedule = served();
    schedule.answered(START, Some(suggestion(120, 124)));
    schedule.inquiry_failed(START);
    for today in [1, 110, 150] {
        assert_eq!(schedule.wait(START, day(today)), 12 * DAY, "{today}");
    }
    schedule.answered(START, None);
    assert_eq!(schedule.wait(START, day(110)), 50 * DAY);
}

#[test]
fn an_authority_that_always_suggests_a_renewal_gets_four_orders_a_day() {
    let mut schedule = served();
    schedule.issued(START, certificate(scope("ca", &["a.test"])));
    assert!(schedule.is_inquiry_due(START));
    schedule.answered(START, Some(suggestion(90, 91)));
    assert_eq!(schedule.wait(START, day(110)), DAY / 4);
}

#[test]
fn the_authority_is_asked_twice_a_day_or_as_often_as_it_wants() {
    for (asked, secs) in [
        (None, 43_200),
        (Some(0), 60),
        (Some(21_600), 21_600),
        (Some(u64::MAX), 43_200),
    ] {
        let mut schedule = served();
        assert!(schedule.is_inquiry_due(START));
        let retry_after = asked.map(Duration::from_secs);
        schedule.answered(
            START,
            Some(Suggestion {
                retry_after,
                ..suggestion(120, 124)
            }),
        );
        let is_due = |secs| schedule.is_inquiry_due(START + Duration::from_secs(secs));
        assert_eq!([secs - 1, secs].map(is_due), [false, true], "{asked:?}");
    }
}

#[test]
fn only_a_certificate_of_the_same_authority_with_a_common_domain_is_replaced() {
    for (wanted, replaces) in [
        (scope("ca", &["a.test", "b.test"]), true),
        (scope("ca", &["b.test"]), false),
        (scope("other", &["a.test"]), false),
    ] {
        let schedule = Schedule::new(wanted, served().certificate, 0);
        assert_eq!(
            (schedule.replaces(), schedule.is_inquiry_due(START)),
            (replaces, false)
        );
    }
}

#[test]
fn retry_after_lengthens_the_pause_up_to_a_day() {
    for (asked, pause) in [(1, 60), (7_200, 7_200), (u64::MAX, 86_400)] {
        let failure = Failure {
            retry_after: Some(Duration::from_secs(asked)),
            ..problem("rateLimited", "", None)
        };
        let mut schedule = served();
        schedule.failed(START, day(170), &failure, 443);
        assert_eq!(schedule.wait(START, day(170)).as_secs(), pause);
    }
}

#[test]
fn a_clock_that_is_ahead_causes_no_series_of_orders() {
    let mut schedule = served();
    schedule.issued(START, certificate(scope("ca", &["a.test"])));
    assert_eq!(schedule.wait(START, day(500)), 30 * DAY);
    assert!(matches!(schedule.health(day(500)), Health::Pending(_)));
}

#[test]
fn a_failed_renewal_becomes_an_outage_when_the_certificate_expires() {
    let mut schedule = served();
    schedule.failed(START, day(170), &problem("dns", "", None), 443);
    assert!(matches!(schedule.health(day(190)), Health::NotRenewed(_)));
    assert!(matches!(schedule.health(day(191)), Health::Missing(_)));
}

#[test]
fn problems_are_classified() {
    let checked = Some("a.test");
    for (name, detail, domain, cause) in [
        ("dns", "NXDOMAIN", checked, Cause::Dns),
        ("malformed", "Could not resolve URL", checked, Cause::Dns),
        ("malformed", "no signature", None, Cause::Refused),
        ("connection", "Timeout", checked, Cause::ClosedPort),
        (
            "tls",
            "no application protocol",
            checked,
            Cause::OtherServer,
        ),
        (
            "unauthorized",
            "Failed to connect",
            checked,
            Cause::ClosedPort,
        ),
        ("unauthorized", "ALPN", checked, Cause::OtherServer),
        ("unauthorized", "deactivated", None, Cause::Refused),
        ("caa", "", checked, Cause::Caa),
        ("rateLimited", "", None, Cause::RateLimit),
        ("rejectedIdentifier", "", None, Cause::Name),
        ("invalidContact", "", None, Cause::Contact),
        ("ofALaterStandard", "", None, Cause::Refused),
    ] {
        assert_eq!(problem(name, detail, domain).cause, cause, "{name}");
    }
}

#[test]
fn an_explanation_is_one_short_line_and_names_an_unusual_port() {
    let detail = "refused\n\x1b[2J".repeat(1_000);
    let failure = problem("connection", &detail, Some("a.test"));
    let text = failure.explain(6001, PAUSE_MIN);
    assert!(text.contains("port 443 of a.test") && text.contains("listens on port 6001"));
    assert!(
        text.len() < 600 && !text.contains(char::is_control),
        "{text}"
    );
    assert!(!failure.explain(443, PAUSE_MIN).contains("listens"));
}
