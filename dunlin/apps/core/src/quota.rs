//! The connections of apps at the other gateways, for limits that count for the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::{AppId, GatewayId};
use proto::time::Timestamp;

/// How often unchanged counts are sent.
const REPEAT: Duration = Duration::from_millis(400);
/// How long the counts of a silent gateway are valid. Its clients reconnect after a second, and
/// give up for good if their old connections still count.
const VALID: Duration = Duration::from_millis(800);

type Counts = BTreeMap<AppId, u32>;

/// The latest counts of the other gateways, and those that this gateway has sent.
#[derive(Debug, Default)]
pub struct Quota {
    others: BTreeMap<GatewayId, (Timestamp, Counts)>,
    sent: Option<(Timestamp, Counts)>,
}

impl Quota {
    /// Takes the counts of another gateway.
    pub fn receive(&mut self, now: Timestamp, from: GatewayId, counts: Counts) {
        self.others.retain(|_, (at, _)| now.since(*at) < VALID);
        self.others.insert(from, (now, counts));
    }

    /// The connections of these apps at all other gateways.
    pub fn elsewhere(&self, now: Timestamp, apps: &[AppId]) -> Counts {
        let valid = || {
            self.others
                .values()
                .filter(|(at, _)| now.since(*at) < VALID)
        };
        let sum = |app| {
            valid()
                .filter_map(|(_, counts)| counts.get(app).copied())
                .fold(0, u32::saturating_add)
        };
        apps.iter().map(|app| (app.clone(), sum(app))).collect()
    }

    /// Whether to send the counts of this gateway now.
    pub fn is_due(&mut self, now: Timestamp, here: &Counts) -> bool {
        let is_due = self
            .sent
            .as_ref()
            .is_none_or(|(at, sent)| sent != here || !here.is_empty() && now.since(*at) >= REPEAT);
        if is_due {
            self.sent = Some((now, here.clone()));
        }
        is_due
    }
}
