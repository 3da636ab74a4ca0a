//! Decides when a voter may start an election.
//!
//! The Raft library has fixed timeouts of some hundred milliseconds, and a vote is synced before
//! it is sent. With slow disks, each election would be replaced by the next one before its votes
//! arrive. Longer timeouts would slow down every failover. So the timeouts stay, and elections
//! are held back only while there is a sign that waiting helps. A dead node gives no such sign.
//!
//! The same holds for a voter that is far from the others. It receives one append per round trip,
//! and would depose each leader before that leader's first message arrives.

use std::time::Duration;

use proto::time::Timestamp;

use super::sync_times::SyncTimes;

/// How long a message of the leader holds elections back. Shorter than the shortest timeout of
/// Raft, so that it does not delay a failover.
const LEADER_SILENCE: Duration = Duration::from_millis(400);
/// How long the news counts that a voter is alive and has not answered yet.
const BUSY_LASTS: Duration = Duration::from_millis(300);
/// Longest wait of the first attempt for other voters, in addition to the time for syncs.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(1);
/// A round trip up to this holds no election back.
const NEAR: Duration = Duration::from_millis(100);
/// How often the timeout doubles.
const DOUBLINGS_MAX: u32 = 3;

/// What a voter knows about the leader and about its own attempts to be elected.
#[derive(Debug, Default)]
pub struct Elections {
    leader_seen_at: Option<Timestamp>,
    attempt: Option<Attempt>,
    /// Attempts since the last leader that have waited for another voter in vain.
    failed_waits: u32,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    began: Timestamp,
    voter_busy_at: Option<Timestamp>,
    has_shorter_log: bool,
}

impl Elections {
    /// Records a message of the present leader, or that this node was elected.
    pub fn leader_seen(&mut self, now: Timestamp) {
        *self = Self {
            leader_seen_at: Some(now),
            ..Self::default()
        };
    }

    /// Records that this node has become a candidate.
    pub fn begin_attempt(&mut self, now: Timestamp) {
        let has_waited = |last: Attempt| last.has_shorter_log || last.voter_busy_at.is_some();
        if self.attempt.is_some_and(has_waited) {
            self.failed_waits = DOUBLINGS_MAX.min(self.failed_waits + 1);
        }
        self.attempt = Some(Attempt {
            began: now,
            voter_busy_at: None,
            has_shorter_log: false,
        });
    }

    /// Records that a voter is alive, but has not answered the request for its vote yet.
    pub fn voter_is_busy(&mut self, now: Timestamp) {
        if let Some(attempt) = &mut self.attempt {
            attempt.voter_busy_at = Some(now);
        }
    }

    /// Records that a voter has a longer log. That voter should be elected. If its disk is slow,
    /// it never reaches the term of a candidate that keeps trying.
    pub fn voter_has_longer_log(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.has_shorter_log = true;
        }
    }

    /// Whether Raft may start an election when its own timeout has passed. `round_trip` is that to a
    /// majority of the voters.
    pub fn may_start(&self, now: Timestamp, disk: &SyncTimes, round_trip: Duration) -> bool {
        let far = 3 * round_trip.saturating_sub(NEAR);
        let is_within = |at: Option<Timestamp>, time| at.is_some_and(|at| now.since(at) < time);
        let timeout = VOTERS_TIMEOUT * (1 << self.failed_waits) + disk.allowance(now, 3);
        let waits_for_voter = self.attempt.is_some_and(|attempt| {
            let has_reason =
                attempt.has_shorter_log || is_within(attempt.voter_busy_at, BUSY_LASTS);
            now.since(attempt.began) < if has_reason { timeout + far } else { far }
        });
        // The timeout of Raft runs on during a write, and the other nodes have to write too.
        let has_written = disk.has_written_within(now, 2);
        !is_within(self.leader_seen_at, LEADER_SILENCE + far) && !has_written && !waits_for_voter
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::sync_times::tests::synced;

    /// The first time from `from` on at which an election may start.
    fn next_start(elections: &mut Elections, disk: &SyncTimes, from: u64, is_busy: bool) -> u64 {
        let may_start = |now: &u64| {
            if is_busy {
                elections.voter_is_busy(Timestamp(*now));
            }
            elections.may_start(Timestamp(*now), disk, NEAR)
        };
        (from..from + 60_000).find(may_start).unwrap()
    }

    #[test]
    fn a_message_of_the_leader_holds_elections_back() {
        let mut elections = Elections::default();
        assert_eq!(next_start(&mut elections, &synced(0, 1), 100, false), 100);
        elections.leader_seen(Timestamp(100));
        assert_eq!(next_start(&mut elections, &synced(0, 1), 100, false), 500);
    }

    #[test]
    fn a_far_voter_waits_for_more_than_two_round_trips() {
        let (mut elections, disk) = (Elections::default(), synced(0, 1));
        let starts = |elections: &Elections, ms| {
            elections.may_start(Timestamp(ms), &disk, Duration::from_millis(700))
        };
        elections.leader_seen(Timestamp(1_000));
        assert!(!starts(&elections, 3_199) && starts(&elections, 3_200));
        elections.begin_attempt(Timestamp(3_200));
        assert!(!starts(&elections, 4_999) && starts(&elections, 5_000));
    }

    #[test]
    fn no_election_starts_during_a_write_or_for_two_syncs_after_it() {
        let (mut elections, mut disk) = (Elections::default(), synced(0, 1_000));
        assert_eq!(next_start(&mut elections, &disk, 1_000, false), 3_000);
        disk.begin_write(Timestamp(5_000));
        assert!(!elections.may_start(Timestamp(60_000), &disk, NEAR));
    }

    #[test]
    fn unreachable_voters_delay_no_attempt() {
        let (mut elections, disk) = (Elections::default(), SyncTimes::default());
        for now in (0..10_000).step_by(200) {
            elections.begin_attempt(Timestamp(now));
            assert_eq!(next_start(&mut elections, &disk, now, false), now);
        }
    }

    #[test]
    fn the_wait_for_a_busy_voter_doubles_until_there_is_a_leader() {
        let (mut elections, disk) = (Elections::default(), SyncTimes::default());
        let mut now = 0;
        for wait in [1_000, 2_000, 4_000, 8_000, 8_000] {
            elections.begin_attempt(Timestamp(now));
            assert_eq!(next_start(&mut elections, &disk, now, true), now + wait);
            now += wait;
        }
        elections.leader_seen(Timestamp(now));
        elections.begin_attempt(Timestamp(now));
        assert_eq!(next_start(&mut elections, &disk, now, true), now + 1_000);
    }

    #[test]
    fn the_wait_ends_when_the_busy_voter_is_silent() {
        let (mut elections, disk) = (Elections::default(), SyncTimes::default());
        elections.begin_attempt(Timestamp(0));
        elections.voter_is_busy(Timestamp(100));
        assert_eq!(next_start(&mut elections, &disk, 100, false), 400);
    }

    #[test]
    fn a_candidate_with_a_shorter_log_leaves_time_to_the_other_voter() {
        let (mut elections, disk) = (Elections::default(), SyncTimes::default());
        for (now, next) in [(0, 1_000), (1_000, 3_000)] {
            elections.begin_attempt(Timestamp(now));
            elections.voter_has_longer_log();
            assert_eq!(next_start(&mut elections, &disk, now, false), next);
        }
    }
}
