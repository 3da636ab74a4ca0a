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

/// The memory of a changed channel without its name.
const CHANGED_BYTES: usize = 96;
/// With so many bytes of changed channels, a report does not wait for its time.
const CHANGED_BYTES_MAX: usize = 1_024 * 1_024;
/// Most channels in one report.
const REPORTED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Channels whose subscribers at this worker have changed since the last report, and whether
    /// their clients need the sum.
    changed: BTreeMap<ChannelKey, bool>,
    changed_bytes: usize,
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
        if (needs_sum || is_listed(app) && !rules.is_of_user())
            && self.changed.insert(key.clone(), needs_sum).is_none()
        {
            self.changed_bytes += changed_bytes(key);
        }
    }

    /// The memory of what has not been reported.
    pub(super) fn bytes(&self) -> usize {
        self.changed_bytes
    }

    pub(super) fn is_large(&self) -> bool {
        self.changed_bytes > CHANGED_BYTES_MAX
    }

    /// Some changed numbers of subscribers of this worker.
    pub(super) fn take(&mut self, worker: WorkerId, hub: &Hub) -> Option<edge::Input> {
        debug_assert!(
            self.totals.len() <= hub.channels(),
            "a total ends with its channel"
        );
        if self.changed.is_empty() {
            return None;
        }
        let changed = std::iter::from_fn(|| self.changed.pop_first()).take(REPORTED_MAX);
        let counts = changed.filter_map(|(key, needs_sum)| {
            self.changed_bytes -= changed_bytes(&key);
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

fn changed_bytes(key: &ChannelKey) -> usize {
    CHANGED_BYTES + key.channel.as_str().len()
}
