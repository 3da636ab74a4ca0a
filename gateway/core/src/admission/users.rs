//! Counts the connections of each user at a gateway, in apps that limit them.
//!
//! The workers share the counts behind a lock, because a user is known only after its connection has
//! a worker, and must be refused before it joins a channel.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};

/// What a client learns above the limit.
pub const TOO_MANY: &str =
    "this user has reached its maximum number of connections (connections_per_user_max)";

/// The counts. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct UserCounts {
    /// The limit of apps that have none of their own, and of Mastodon.
    default_max: Option<u32>,
    counts: Arc<Mutex<HashMap<ChannelKey, u32>>>,
}

impl UserCounts {
    /// Counts without connections.
    pub fn new(default_max: Option<u32>) -> Self {
        Self {
            default_max,
            counts: Arc::default(),
        }
    }

    /// Whether a user may have another connection. With this a route can refuse a client by a status.
    pub fn has_room(&self, app: &App, user: &ChannelName) -> bool {
        let count = || self.lock().get(&app.channel(user.clone())).copied();
        self.max_of(app).is_none_or(|most| count() < Some(most))
    }

    /// The most connections of a user. `None`: they are not counted.
    pub(crate) fn max_of(&self, app: &App) -> Option<u32> {
        app.limits.connections_per_user_max.or(self.default_max)
    }

    /// Counts a connection, unless the user has `most` already.
    pub(crate) fn enter(&self, user: ChannelKey, most: u32) -> bool {
        let mut counts = self.lock();
        let count = counts.entry(user).or_default();
        let has_room = *count < most;
        *count += u32::from(has_room);
        has_room
    }

    /// A counted connection has ended.
    pub(crate) fn leave(&self, user: &ChannelKey) {
        let mut counts = self.lock();
        match counts.get_mut(user) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(user)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ChannelKey, u32>> {
        // A panic cannot leave a count half updated.
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
