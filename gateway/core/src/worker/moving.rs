//! Which clients a worker moves when its gateway [has too many](crate::rebalance), and how.
//!
//! A client misses nothing by a move if it has a position in each of its channels, and if their
//! histories hold what is published until it is back. Workers count publications for that, but only
//! while their gateway moves clients.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::Duration;

use proto::app::App;
use proto::id::AppId;
use proto::namespace::{ClientHistory, HistoryLimits};
use proto::rules::NamespaceRules;
use proto::time::Timestamp;

use super::Count;
use super::client::Client;
use super::clients::Clients;
use crate::broadcast::{Broadcast, Content};
use crate::hub::{ChannelIndex, Hub};
use crate::protocol::{Close, Notice};
use crate::rebalance::{Scope, Settings};
use crate::workers::ConnectionIndex;

/// How long a client may take to reconnect. The history must hold the publications of that time.
const AWAY: Duration = Duration::from_secs(3);
/// A token or a history that lasts no longer than this is too short for a move.
const MARGIN: Duration = Duration::from_secs(15);
/// Clients stay if their app has this part of its connections. The old connection counts for a
/// moment longer, and a client that is refused for the quota does not come back.
const APP_NEARLY_FULL: f64 = 0.8;

/// What a worker needs to choose clients for a move.
#[derive(Debug)]
pub struct MoveOrder {
    /// The settings of the gateway.
    pub settings: Settings,
    /// Clients that have connected since then stay.
    pub connected_before: Timestamp,
    /// The connections of each app that count against its limit.
    pub connections_of_apps: BTreeMap<AppId, u32>,
}

#[derive(Debug, Default)]
pub(super) struct Moving {
    /// Set while the gateway moves clients.
    traffic: Option<Traffic>,
}

/// What was published lately, by channel, in periods of at least [`AWAY`].
#[derive(Debug)]
struct Traffic {
    ordered_at: Timestamp,
    period_began: Timestamp,
    current: HashMap<ChannelIndex, Published>,
    /// `None`: no period is complete yet.
    previous: Option<HashMap<ChannelIndex, Published>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Published {
    publications: u64,
    bytes: u64,
}

impl MoveOrder {
    /// Whether a client may be moved, and would be admitted again.
    fn can_reconnect<S>(&self, client: &Client<S>, now: Timestamp) -> bool {
        let Some(open) = client.open() else {
            return false;
        };
        let opened_at = open.connection.opened_at();
        opened_at < self.connected_before
            && !client.output.is_blocked()
            && !client.output.is_held()
            // The next gateway would refuse an expired token, and such a client gives up then.
            && (open.session.profile().retries_after_refusal
                || (open.session.expires_at(opened_at)).is_none_or(|at| at.since(now) > MARGIN))
            && self.readmits(open.connection.app())
    }

    /// Whether the limits of an app let its clients in again. Otherwise they would stay away for longer
    /// than the history lasts.
    fn readmits(&self, app: &App) -> bool {
        let connections = self.connections_of_apps.get(&app.id).copied();
        let connections = f64::from(connections.unwrap_or_default());
        let has_room = |most| connections < APP_NEARLY_FULL * f64::from(most);
        let needed_per_s = self.settings.per_s.saturating_mul(2);
        app.limits.connections_max.is_none_or(has_room)
            && (app.limits.connects).is_none_or(|rate| rate.per_s >= needed_per_s)
    }
}

impl Traffic {
    fn is_needed(&self, now: Timestamp) -> bool {
        now.since(self.ordered_at) < AWAY
    }

    /// Whether a client misses nothing if it reconnects now. One without channels has not shown
    /// that it resumes.
    fn can_resume(
        &self,
        hub: &Hub,
        index: ConnectionIndex,
        namespace_rules: &NamespaceRules,
    ) -> bool {
        let fits = |(channel, key)| {
            namespace_rules.rules(key).client_history == ClientHistory::All
                && namespace_rules
                    .histories(key)
                    .all(|kept| self.fits(channel, kept))
        };
        hub.subscriptions_of(index) > 0
            && hub
                .positioned_channels_of(index)
                .all(|channel| channel.is_some_and(fits))
    }

    /// Whether the history of a channel holds what is published while a client is away.
    fn fits(&self, channel: ChannelIndex, history: &HistoryLimits) -> bool {
        let fits = |period: &HashMap<ChannelIndex, Published>| {
            let published = period.get(&channel).copied().unwrap_or_default();
            published.publications < history.publications.into()
                && published.bytes < history.bytes.into()
        };
        history.age > MARGIN && fits(&self.current) && self.previous.as_ref().is_some_and(fits)
    }
}

impl Moving {
    /// Counts a publication, while clients are moved.
    pub(super) fn measure(&mut self, now: Timestamp, channel: ChannelIndex, broadcast: &Broadcast) {
        self.traffic.take_if(|traffic| !traffic.is_needed(now));
        if let Some(traffic) = &mut self.traffic
            && let Content::Publication(publication) = &broadcast.content
        {
            let published = traffic.current.entry(channel).or_default();
            published.publications += 1;
            published.bytes += publication.bytes() as u64;
        }
    }

    /// Moves up to this many clients, first those that miss nothing.
    pub(super) fn move_clients<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        hub: &Hub,
        most: usize,
        order: &MoveOrder,
    ) {
        let now = clients.now;
        let (traffic, all) = (self.renew(now), &*clients);
        let candidates = |resumes: bool| {
            let matching = all.iter_open().filter(move |(index, client)| {
                let misses_nothing = client.open().is_some_and(|open| open.session.resumes())
                    && traffic.can_resume(hub, *index, &all.config.namespace_rules);
                misses_nothing == resumes && order.can_reconnect(client, now)
            });
            matching.map(move |(index, _)| (index, resumes))
        };
        let others = (order.settings.scope == Scope::All).then(|| candidates(false));
        let chosen = candidates(true).chain(others.into_iter().flatten());
        for (index, resumes) in chosen.take(most).collect::<Vec<_>>() {
            clients.count(Count::Moved { resumes });
            if let Some(progress) = clients.open_mut(index).map(|open| open.progress) {
                clients.notify(hub, index, Notice::Moving(progress));
            }
            clients.close(index, &Close::rebalanced());
        }
    }

    /// An order has arrived: begins to measure, or goes on.
    fn renew(&mut self, now: Timestamp) -> &Traffic {
        self.traffic.take_if(|traffic| !traffic.is_needed(now));
        let traffic = self.traffic.get_or_insert_with(|| Traffic {
            ordered_at: now,
            period_began: now,
            current: HashMap::new(),
            previous: None,
        });
        traffic.ordered_at = now;
        if now.since(traffic.period_began) >= AWAY {
            traffic.previous = Some(std::mem::take(&mut traffic.current));
            traffic.period_began = now;
        }
        traffic
    }
}
