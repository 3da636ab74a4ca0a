//! Shell: the members of a large room ask in rounds. So they [share](crate::callers) their questions, even if
//! they arrive one at a time.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::channel::ChannelKey;
use tokio::time::{Instant, sleep, sleep_until};

/// The time between two rounds.
const ROUND: Duration = Duration::from_millis(500);
/// The time that the callers of one round get to arrive. They run on several threads.
const GATHERING: Duration = Duration::from_millis(30);

/// Clones share their rounds.
#[derive(Debug, Clone)]
pub(crate) struct Rounds {
    first: Instant,
    crowded: Arc<Mutex<Crowded>>,
}

/// The channels in which a counted member has asked, in one round and in the round before.
#[derive(Debug, Default)]
struct Crowded {
    round: u64,
    channels: [HashSet<ChannelKey>; 2],
}

impl Crowded {
    fn check(&mut self, key: &ChannelKey, round: u64, is_counted: bool) -> bool {
        for _ in (self.round..round).take(self.channels.len()) {
            self.channels = [HashSet::new(), std::mem::take(&mut self.channels[0])];
        }
        self.round = self.round.max(round);
        if is_counted {
            self.channels[0].insert(key.clone());
        }
        self.channels.iter().any(|all| all.contains(key))
    }
}

impl Rounds {
    pub(crate) fn new() -> Self {
        Self {
            first: Instant::now(),
            crowded: Arc::default(),
        }
    }

    /// In a channel in which counted members ask, returns for all callers at once.
    pub(crate) async fn wait(&self, key: &ChannelKey, is_counted: bool) {
        if let Some(next) = self.next(key, is_counted) {
            sleep_until(next).await;
        }
    }

    /// Lets the callers arrive that were woken together with the first.
    pub(crate) async fn gather(&self, key: &ChannelKey) {
        match self.next(key, false) {
            Some(_) => sleep(GATHERING).await,
            None => tokio::task::yield_now().await,
        }
    }

    /// `None`: the channel has no rounds.
    fn next(&self, key: &ChannelKey, is_counted: bool) -> Option<Instant> {
        let round = self.first.elapsed().div_duration_f64(ROUND).ceil();
        let mut crowded = self.crowded.lock().unwrap_or_else(PoisonError::into_inner);
        (crowded.check(key, round as u64, is_counted)).then(|| self.first + ROUND.mul_f64(round))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_members_wait_only_just_after_a_counted_one_has_asked() {
        let key = |name: &str| ChannelKey {
            app: "a".parse().unwrap(),
            channel: name.parse().unwrap(),
        };
        let mut crowded = Crowded::default();
        assert!(!crowded.check(&key("large"), 7, false));
        assert!(crowded.check(&key("large"), 7, true));
        assert!(!crowded.check(&key("small"), 7, false));
        let later = [8, 9].map(|round| crowded.check(&key("large"), round, false));
        assert_eq!(later, [true, false]);
    }
}
