//! When a process sends its [`Notice`]. Every process receives each one, so they are rare.

use std::time::Duration;

use proto::time::Timestamp;

use crate::wire::messages::{GatewayNotice, Notice};

/// Time between two notices of an outage.
pub(crate) const OUTAGE: Duration = Duration::from_secs(1);
/// Time between two notices whose figures differ a little.
const DRIFT: Duration = Duration::from_secs(10);
/// Time between two equal notices of a gateway. The bus may have lost the first.
const REPEAT: Duration = Duration::from_secs(60);

/// The last notice that a process has sent.
#[derive(Debug, Default)]
pub struct LastNotice(Option<(Timestamp, Notice)>);

impl LastNotice {
    /// Whether to send this notice now. Has to be called once a second.
    pub fn is_due(&mut self, now: Timestamp, notice: &Notice) -> bool {
        let is_due = match &self.0 {
            None => notice.gateway.is_some() || notice.outage.is_some(),
            Some((at, last)) => pause(last, notice).is_some_and(|pause| now.since(*at) >= pause),
        };
        if is_due {
            self.0 = Some((now, notice.clone()));
        }
        is_due
    }

    /// A node may not have the last notice.
    pub fn forget(&mut self) {
        self.0 = None;
    }
}

/// `None`: there is nothing to tell.
fn pause(last: &Notice, next: &Notice) -> Option<Duration> {
    let is_urgent = match (&last.gateway, &next.gateway) {
        (Some(last), Some(next)) => next.stops || differs_much(last, next),
        (last, next) => last.is_some() != next.is_some(),
    };
    if is_urgent || last.outage.is_some() || next.outage.is_some() {
        return Some(Duration::ZERO);
    }
    let (last, next) = (last.gateway.as_ref()?, next.gateway.as_ref()?);
    Some(if last.clients == next.clients {
        REPEAT
    } else {
        DRIFT
    })
}

fn differs_much(last: &GatewayNotice, next: &GatewayNotice) -> bool {
    let by_a_tenth = |last: u32, next: u32| last.abs_diff(next) > last / 10;
    last.rebirths != next.rebirths
        || by_a_tenth(last.clients.all, next.clients.all)
        || by_a_tenth(last.clients.plain, next.clients.plain)
        || by_a_tenth(last.clients.losses, next.clients.losses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::notice;

    #[test]
    fn larger_changes_send_a_notice_sooner() {
        let first_after = |plain| {
            let mut sent = LastNotice::default();
            assert!(sent.is_due(Timestamp(0), &notice("g1", 1, 100)));
            (1..=60).find(|second| sent.is_due(Timestamp(second * 1_000), &notice("g1", 1, plain)))
        };
        assert_eq!([100, 110, 111].map(first_after), [60, 10, 1].map(Some));
        assert!(!LastNotice::default().is_due(Timestamp(0), &Notice::default()));
    }
}
