//! Chooses the HTTP connections that make room when the server has its most, and new ones wait in the
//! kernel's queue.
//!
//! Those that have waited longest for their clients are closed. Clients could also keep their places by
//! sending request after request. So if too few wait, the oldest of these end after their present requests.

use std::cmp::Reverse;
use std::time::Duration;

use proto::time::Timestamp;

/// A connection is not closed before it has been idle for this long. When many clients
/// connect at once, the server reads their requests late.
const IDLE_AT_LEAST: Duration = Duration::from_secs(1);

/// A connection of a full server.
#[derive(Debug, Clone, Copy)]
pub struct Occupant<K> {
    /// Identifies it.
    pub key: K,
    /// When it was opened.
    pub since: Timestamp,
    /// How long it has waited for its client.
    pub idle_for: Duration,
    /// Whether a client has sent several requests on it, and it has not been asked to end.
    pub is_reused: bool,
}

/// How a connection makes room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// It is closed at once.
    Close,
    /// It ends after its present requests.
    EndKeepAlive,
}

/// Chooses up to a sixteenth of the `most` connections.
pub fn choose<K>(all: impl Iterator<Item = Occupant<K>>, most: usize) -> Vec<(K, Eviction)> {
    let (mut idle, mut busy): (Vec<_>, Vec<_>) = all.partition(|it| it.idle_for >= IDLE_AT_LEAST);
    idle.sort_unstable_by_key(|it| Reverse(it.idle_for));
    busy.retain(|it| it.is_reused);
    busy.sort_unstable_by_key(|it| it.since);
    let idle = idle.into_iter().map(|it| (it.key, Eviction::Close));
    let busy = busy.into_iter().map(|it| (it.key, Eviction::EndKeepAlive));
    idle.chain(busy).take((most / 16).max(1)).collect()
}

#[cfg(test)]
mod tests {
    use super::Eviction::{Close, EndKeepAlive};
    use super::*;

    #[test]
    fn idle_connections_go_first_and_then_the_oldest_that_clients_reuse() {
        let all = [
            (9, 0, true),
            (8, 1, true),
            (7, 0, true),
            (1, 0, false),
            (6, 2, false),
        ];
        let occupants = all.map(|(key, idle_s, is_reused)| Occupant {
            key,
            since: Timestamp(key),
            idle_for: Duration::from_secs(idle_s),
            is_reused,
        });
        let chosen = |most| choose(occupants.into_iter(), most);
        assert_eq!(chosen(1), [(6, Close)]);
        assert_eq!(
            chosen(80),
            [(6, Close), (8, Close), (7, EndKeepAlive), (9, EndKeepAlive)]
        );
    }
}
