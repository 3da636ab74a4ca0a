//! Numbers of subscribers, in apps that want to know them, and in presence channels whose
//! members are only counted. If only the backend can ask for them, the owner sends no sums.

use std::collections::{BTreeMap, HashMap};

use proto::app::App;
use proto::channel::ChannelKey;
use proto::namespace::Presence;
use proto::rules::ChannelRules;

use crate::access::is_listed;
use crate::broadcast::{Broadcast, Content};
use crate::edge;
use crate::hub::Hub;
use crate::workers::WorkerId;

#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Channels whose subscribers at this worker have changed since the last report, and whether
    /// their clients need the sum.
    changed: BTreeMap<ChannelKey, bool>,
    /// Subscribers at all gateways, as far as they are known. Only of channels in the hub.
    totals: HashMap<ChannelKey, u32>,
}

/// Whether the subscribers of a channel are counted for its clients.
pub(super) fn is_counted(app: &App, rules: &ChannelRules<'_>) -> bool {
    app.subscription_count && !rules.is_of_user() || rules.presence == Some(Presence::Count)
}

impl Counting {
    /// The subscribers of a channel may have changed.
    pub(super) fn touch(&mut self, app: &App, key: &ChannelKey, rules: &ChannelRules<'_>) {
        let needs_sum = is_counted(app, rules);
        if needs_sum || is_listed(app) && !rules.is_of_user() {
            self.changed.insert(key.clone(), needs_sum);
        }
    }

    /// The changed numbers of subscribers of this worker.
    pub(super) fn take(&mut self, worker: WorkerId, hub: &Hub) -> Option<edge::Input> {
        debug_assert!(
            self.totals.len() <= hub.channels(),
            "a total ends with its channel"
        );
        if self.changed.is_empty() {
            return None;
        }
        let counts =
            std::mem::take(&mut self.changed)
                .into_iter()
                .filter_map(|(key, needs_sum)| {
                    // A subscriber can come and go between two reports.
                    let count = hub.index(&key).map(|index| hub.subscribers(index));
                    let count = count.or((!needs_sum).then_some(0))?;
                    Some((key, edge::WorkerCount { count, needs_sum }))
                });
        Some(edge::Input::Counts {
            worker,
            counts: counts.collect(),
        })
    }

    /// Keeps the number of subscribers at all gateways for later acknowledgements.
    pub(super) fn observe(&mut self, hub: &Hub, broadcast: &Broadcast) {
        // A late count of a channel without subscribers would stay forever.
        if let Content::Count(count) = broadcast.content
            && hub.index(&broadcast.key).is_some()
        {
            self.totals.insert(broadcast.key.clone(), count);
        }
    }

    pub(super) fn total(&self, key: &ChannelKey) -> Option<u32> {
        self.totals.get(key).copied()
    }

    /// The channel has lost its last subscriber here.
    pub(super) fn forget(&mut self, key: &ChannelKey) {
        self.totals.remove(key);
    }
}
