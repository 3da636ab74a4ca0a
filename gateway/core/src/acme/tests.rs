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
    Schedule::new(wanted.clone(), Some(certificate(wanted)))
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
        let schedule = Schedule::new(wanted, Some(stored.clone()));
        assert_eq!(schedule.wait(START, day(100)), days * DAY);
        assert_eq!(schedule.health(day(100)), health);
    }
}

#[test]
fn pauses_double_up_to_an_hour_and_begin_again_after_a_success() {
    let (mut schedule, failure) = (served(), problem("dns", "", None));
    let pause = |schedule: &mut Schedule| {
        schedule.failed(START, &failure, 443);
        schedule.wait(START, day(170)).as_secs() / 60
    };
    for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
        assert_eq!(pause(&mut schedule), minutes);
    }
    schedule.issued(START, certificate(scope("ca", &["a.test"])));
    assert_eq!(schedule.health(day(170)), Health::Fine);
    assert_eq!(pause(&mut schedule), 1);
}

#[test]
fn retry_after_lengthens_the_pause_up_to_a_day() {
    for (asked, pause) in [(1, 60), (7_200, 7_200), (u64::MAX, 86_400)] {
        let failure = Failure {
            retry_after: Some(Duration::from_secs(asked)),
            ..problem("rateLimited", "", None)
        };
        let mut schedule = served();
        schedule.failed(START, &failure, 443);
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
    schedule.failed(START, &problem("dns", "", None), 443);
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
