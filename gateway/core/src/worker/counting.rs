//! Numbers of subscribers, in apps that want to know them, and in presence channels whose
//! members are only counted.

use std::collections::{BTreeSet, HashMap};

use proto::app::App;
use proto::channel::ChannelKey;
use proto::namespace::Presence;
use proto::rules::ChannelRules;

use crate::broadcast::{Broadcast, Content};
use crate::edge;
use crate::hub::Hub;
use crate::workers::WorkerId;

#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Channels whose subscribers at this worker have changed since the last report.
    changed: BTreeSet<ChannelKey>,
    /// Subscribers at all gateways, as far as they are known. Only of channels in the hub.
    totals: HashMap<ChannelKey, u32>,
}

/// Whether the subscribers of a channel are counted.
pub(super) fn is_counted(app: &App, rules: &ChannelRules<'_>) -> bool {
    app.subscription_count && !rules.is_of_user() || rules.presence == Some(Presence::Count)
}

impl Counting {
    /// The subscribers of a channel may have changed.
    pub(super) fn touch(&mut self, app: &App, key: &ChannelKey, rules: &ChannelRules<'_>) {
        if is_counted(app, rules) {
            self.changed.insert(key.clone());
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
        let counts = std::mem::take(&mut self.changed)
            .into_iter()
            .filter_map(|key| {
                let count = hub.subscribers(hub.index(&key)?);
                Some((key, count))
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
