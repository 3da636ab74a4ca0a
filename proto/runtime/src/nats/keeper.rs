//! Looks at the bus a few times a second: it repeats refused subscriptions, and derives the
//! conditions of the bus from its state. The events of the client library would not do for
//! that, because it drops some under load.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::codec::PAYLOAD_BYTES_MAX;
use proto::pace::Pace;
use proto::payload::PayloadLimit;
use proto::time::Timestamp;

use super::NatsBus;
use super::permissions::{is_for_dashboards, is_optional};
use crate::conditions::of_processes::{
    BUS_AWAY, BUS_OVERRUN, BUS_PAYLOAD_SMALL, BUS_PERMISSION_MISSING, BUS_PERMISSION_REFUSED,
};
use crate::{conditions, ticks};

const PERIOD: Duration = Duration::from_millis(250);
/// How often the credentials file is read.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// An overrun has ended after this time without a dropped message.
const OVERRUN_ENDS: Duration = Duration::from_secs(5);

/// Runs while the bus exists.
pub(super) async fn run(bus: Weak<NatsBus>) {
    let (mut ticks, mut renewals, mut dropped) = (ticks::every(PERIOD), Pace::new(RENEW_EVERY), 0);
    // The first tick is at once, when the bus may still be under construction.
    tokio::time::sleep(PERIOD).await;
    loop {
        ticks.tick().await;
        let Some(bus) = bus.upgrade() else { return };
        bus.review();
        report_connection(&bus);
        report_refusals(&bus);
        let before = std::mem::replace(&mut dropped, bus.counters.dropped.load(Ordering::Relaxed));
        if dropped > before {
            let cause = "messages from the bus arrive faster than it reads them, and are dropped";
            conditions::raise_for(OVERRUN_ENDS, BUS_OVERRUN, "", cause);
        }
        if renewals.allows(Timestamp::now()) {
            bus.connector.login.renew();
        }
    }
}

fn report_connection(bus: &NatsBus) {
    let connection = bus.current.get();
    let bytes_max = connection
        .is_connected()
        .then(|| connection.client.max_payload());
    drop(connection);
    conditions::set(
        BUS_AWAY,
        "",
        bytes_max.is_none().then(|| bus.reporter.absence()),
    );
    let refused = |bytes| {
        let content = PayloadLimit::new(bytes).content();
        format!("{bytes} bytes, so publications above {content} bytes are refused")
    };
    let of_account = bus.counters.account_limit().map(|bytes| {
        let refused = refused(bytes);
        format!(
            "the account or user has a lower max_payload than the server; until it restarts, this \
             process sends at most {refused}"
        )
    });
    let small = bytes_max.filter(|bytes| *bytes < PAYLOAD_BYTES_MAX);
    let small = of_account.or(small.map(|bytes| format!("it accepts {}", refused(bytes))));
    conditions::set(BUS_PAYLOAD_SMALL, "", small);
}

fn report_refusals(bus: &NatsBus) {
    let (mut needed, mut optional) = (BTreeMap::new(), BTreeMap::new());
    for (action, subject) in bus.refusals.change(|permissions| permissions.all()) {
        let (causes, cause) = if is_for_dashboards(&subject) {
            (
                &mut optional,
                "without it, status lacks figures, and stored apps and webhooks do not work",
            )
        } else if is_optional(&subject) {
            (
                &mut optional,
                "without it, nodes send each gateway a copy of its own",
            )
        } else {
            (
                &mut needed,
                "it is connected as the wrong user, or this user lacks the permission",
            )
        };
        causes.insert(format!("{} to {subject}", action.as_str()), cause.into());
    }
    conditions::replace(BUS_PERMISSION_REFUSED, &needed);
    conditions::replace(BUS_PERMISSION_MISSING, &optional);
}
