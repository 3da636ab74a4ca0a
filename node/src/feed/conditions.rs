//! The conditions of the connection to Redis, and of the events that Mastodon's clients have lost.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use proto::shard::ShardId;
use runtime::conditions::{self, of_nodes};

use crate::core::feed::{Cause, Input};

/// For how long a loss is reported.
const LOSS_LASTS: Duration = Duration::from_secs(900);

/// Whether the node lacks Redis, and whether clients notice that.
#[derive(Debug)]
pub(super) struct Outage {
    redis: String,
    shards: BTreeSet<ShardId>,
    is_raised: bool,
}

impl Outage {
    pub(super) fn new(redis: String) -> Self {
        Self {
            redis,
            shards: BTreeSet::new(),
            is_raised: false,
        }
    }

    /// Follows the shards that the node serves.
    pub(super) fn observe(&mut self, input: &Input) {
        match input {
            Input::Started(shard) => {
                self.shards.insert(*shard);
            }
            Input::Stopped(shard) => {
                self.shards.remove(shard);
            }
            _ => {}
        }
    }

    /// A connection has ended, or an attempt has failed. Clients follow this many channels.
    pub(super) fn raise(&mut self, why: &str, channels: usize) {
        self.set(Some(why));
        if channels > 0 {
            missed(Cause::Connection);
        }
    }

    /// Redis has done what it was asked.
    pub(super) fn clear(&mut self) {
        if self.is_raised {
            self.set(None);
        }
    }

    fn set(&mut self, why: Option<&str>) {
        self.is_raised = why.is_some();
        let is_idle = self.shards.is_empty();
        conditions::set(of_nodes::REDIS_DOWN, &self.redis, why.filter(|_| !is_idle));
        conditions::set(
            of_nodes::REDIS_DOWN_WITHOUT_SHARDS,
            &self.redis,
            why.filter(|_| is_idle),
        );
    }
}

/// Channels have a gap.
pub(super) fn missed(cause: Cause) {
    let why = match cause {
        Cause::Connection => "the node had no connection to Redis",
        Cause::Owner => "no node listened to Redis while channels got another owner",
        Cause::Late => "Redis has confirmed subscriptions too late",
        Cause::Overflow => "the node had no room for events",
    };
    let why = format!("{why}; clients are made to reload");
    conditions::raise_for(LOSS_LASTS, of_nodes::EVENTS_MISSED, cause.as_str(), why);
}

/// Rails publishes to a timeline only while its key exists.
pub(super) fn keys_refused(error: impl Display) {
    let why = format!(
        "Redis refuses the keys subscribed:… ({error}), so Mastodon publishes no home timelines and notifications"
    );
    conditions::raise_for(LOSS_LASTS, of_nodes::EVENTS_MISSED, "keys", why);
}

/// Messages were not published. `total` counts since the start of the process.
pub(super) fn dropped(reason: &str, total: u64) {
    let cause = format!("{total} since the node started");
    conditions::raise_for(LOSS_LASTS, of_nodes::EVENTS_DROPPED, reason, cause);
}
