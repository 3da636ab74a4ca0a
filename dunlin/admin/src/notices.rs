//! Sends the [notices](admin_core::events::notices) of this process. At a node, it also turns those of all
//! processes into events.

use std::sync::PoisonError;
use std::time::Duration;

use admin_core::events::notices::LastNotice;
use admin_core::events::outages::Outages;
use admin_core::wire::entry::Entry;
use admin_core::wire::messages::{GatewayNotice, Notice, Outage};
use proto::condition::{Condition, Depth, Impact};
use proto::subject::Address;
use proto::time::{Timestamp, UnixTime};
use serde_json::json;

use super::{Admin, Role};

/// The silence after which a node no longer counts a gateway.
const SILENCE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Notices {
    pub(super) sent: LastNotice,
    outages: Outages,
    has_had_gateways: bool,
}

impl Notices {
    /// Sends the notice of this process, if it is due. `conditions`: the worst first.
    pub(super) fn send_notice<'a>(
        &mut self,
        admin: &Admin,
        mut conditions: impl Iterator<Item = &'a Condition>,
        gateway: Option<GatewayNotice>,
    ) {
        let worst = conditions.find(|condition| condition.impact == Impact::Outage);
        let notice = Notice {
            from: format!("{:?} {}", admin.role, admin.name()),
            outage: worst.map(|condition| Outage {
                depth: condition.depth,
                summary: condition.summary.clone(),
                lasted_s: condition.lasted_s,
            }),
            gateway: gateway.filter(|_| admin.role == Role::Gateway),
        };
        if !admin.relay.is_connected() {
            self.sent.forget();
            self.receive(admin, notice);
        } else if self.sent.is_due(Timestamp::now(), &notice) {
            admin
                .relay
                .send(Address::Watch, &json!({ "notice": notice }));
        }
    }

    /// Takes the notice of any process.
    pub(super) fn receive(&mut self, admin: &Admin, notice: Notice) {
        if admin.role == Role::Gateway {
            return;
        }
        let at = UnixTime::now();
        self.outages.receive(at, &notice.from, notice.outage);
        let Some(notice) = notice.gateway else { return };
        let mut roster = admin.roster.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = !roster.knows(&notice.gateway.id);
        let news = roster.receive(notice.clone());
        drop(roster);
        admin.journal.send_if_modified(|journal| {
            let has_changed = journal.update_gateway(at, &notice, is_first) | !news.is_empty();
            news.into_iter()
                .for_each(|what| journal.add(Entry { at, what }));
            has_changed
        });
    }

    /// Has to be called once a second, with the number of gateways that this node hears.
    pub(super) fn record(&mut self, admin: &Admin, gateways: i64) {
        let now = UnixTime::now();
        self.has_had_gateways |= gateways > 0 && admin.role == Role::Node;
        let has_none = self.has_had_gateways && gateways == 0 && admin.relay.is_connected();
        let outage = has_none.then(|| Outage {
            depth: Depth::Cause,
            summary: "No gateway can be reached".into(),
            lasted_s: SILENCE.as_secs(),
        });
        self.outages.receive(now, "", outage);
        admin
            .journal
            .send_if_modified(|journal| self.outages.record(now, journal));
    }
}
