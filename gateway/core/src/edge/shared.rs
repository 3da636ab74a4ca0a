//! The shared link of a node, which all gateways read.
//!
//! ```text
//!          first batch or beat        2 s of silence: repeat the request
//!   Off ───────────────────────▶ Reading ────────────────────┐
//!    ▲                             ▲  │ ◀─────────────────────┘
//!    │ answer                      │  │ 5 s of silence, although the node is alive
//!    └────────── Leaving ◀─────────┼──┘
//! ```
//!
//! The gateway counts the entries of the link before it says so. From then on the node
//! sends wide publications only there, and each number that the gateway misses is a hole.
//! Until then, and after the gateway has left, the direct link has them all.

use std::time::Duration;

use proto::id::Incarnation;
use proto::link::Receiver;
use proto::message::ReadShared;
use proto::time::Timestamp;

use super::context::Versions;

/// After how long without an answer the request is sent again.
const RETRY: Duration = Duration::from_secs(1);
/// How often the request is repeated, in case the node has forgotten it.
const REPEAT: Duration = Duration::from_secs(30);
/// Silence after which the gateway asks whether it has missed something.
const DOUBT: Duration = Duration::from_secs(2);
/// Silence after which the gateway no longer relies on the link.
const LEAVE: Duration = Duration::from_secs(5);

/// The state of the shared link of one incarnation of a node.
#[derive(Debug, Default)]
pub(super) enum SharedLink {
    /// Nothing has arrived, or the gateway has left.
    #[default]
    Off,
    /// The gateway counts the entries, and has said so.
    Reading(Reading),
    /// The gateway has said that it no longer relies on the link.
    Leaving(Reading),
}

#[derive(Debug)]
pub(super) struct Reading {
    receiver: Receiver,
    heard_at: Timestamp,
    /// The version of the latest request. `None`: the request is due.
    version: Option<u64>,
    sent_at: Timestamp,
    is_answered: bool,
}

/// What the answer of a node shows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answered {
    /// Nothing new.
    Nothing,
    /// This many entries are missing, and will be requested again.
    Missed(u64),
    /// The gateway has left the link. `complete`: it has received everything up to then.
    Left {
        /// Nothing is missing.
        complete: bool,
    },
}

impl SharedLink {
    /// The receiver for a message of this link that begins with entry `first`. The first
    /// message starts the link, except a repair, which says nothing about later entries.
    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        first: u64,
        is_repair: bool,
    ) -> Option<&mut Receiver> {
        if matches!(self, Self::Off) && !is_repair {
            *self = Self::Reading(Reading {
                receiver: Receiver::starting_at(first),
                heard_at: now,
                version: None,
                sent_at: now,
                is_answered: false,
            });
        }
        let (Self::Reading(reading) | Self::Leaving(reading)) = self else {
            return None;
        };
        if !is_repair {
            reading.heard_at = now;
        }
        Some(&mut reading.receiver)
    }

    pub(super) fn receiver(&mut self) -> Option<&mut Receiver> {
        match self {
            Self::Off => None,
            Self::Reading(reading) | Self::Leaving(reading) => Some(&mut reading.receiver),
        }
    }

    pub(super) fn lowest_missing(&self) -> Option<u64> {
        match self {
            Self::Off => None,
            Self::Reading(reading) | Self::Leaving(reading) => reading.receiver.lowest_missing(),
        }
    }

    /// The number of the next entry; zero if the gateway does not read the link.
    pub(super) fn next(&self) -> u64 {
        match self {
            Self::Off => 0,
            Self::Reading(reading) | Self::Leaving(reading) => reading.receiver.next(),
        }
    }

    /// Whether publications may arrive by this link.
    pub(super) fn is_on(&self) -> bool {
        !matches!(self, Self::Off)
    }

    /// This gateway has a new incarnation, of which the node knows nothing. The numbers of
    /// the link go on.
    pub(super) fn forget_request(&mut self) {
        *self = match std::mem::take(self) {
            Self::Off => Self::Off,
            Self::Reading(reading) | Self::Leaving(reading) => Self::Reading(Reading {
                version: None,
                is_answered: false,
                ..reading
            }),
        };
    }

    /// The request that is due, if any. `is_alive`: other messages of the node arrive.
    pub(super) fn due(
        &mut self,
        now: Timestamp,
        node: Incarnation,
        is_alive: bool,
        versions: &mut Versions,
    ) -> Option<ReadShared> {
        if let Self::Reading(reading) = self
            && is_alive
            && now.since(reading.heard_at) >= LEAVE
            && let Self::Reading(reading) = std::mem::take(self)
        {
            *self = Self::Leaving(Reading {
                version: None,
                is_answered: false,
                ..reading
            });
        }
        let (reading, reads) = match self {
            Self::Off => return None,
            Self::Reading(reading) => (reading, true),
            Self::Leaving(reading) => (reading, false),
        };
        let wait = if !reading.is_answered {
            RETRY
        } else if now.since(reading.heard_at) >= DOUBT {
            DOUBT
        } else {
            REPEAT
        };
        if reading.version.is_some() && now.since(reading.sent_at) < wait {
            return None;
        }
        reading.sent_at = now;
        let version = *reading.version.get_or_insert_with(|| versions.take());
        Some(ReadShared {
            node,
            version,
            reads,
        })
    }

    /// The node has answered a request: all entries below `next` have been sent.
    pub(super) fn answered(&mut self, now: Timestamp, version: u64, next: u64) -> Answered {
        let (Self::Reading(reading) | Self::Leaving(reading)) = self else {
            return Answered::Nothing;
        };
        if reading.version != Some(version) {
            return Answered::Nothing;
        }
        reading.is_answered = true;
        if let Self::Leaving(reading) = self {
            let missing = reading.receiver.lowest_missing().is_some();
            let complete = !missing && reading.receiver.next() >= next;
            *self = Self::Off;
            return Answered::Left { complete };
        }
        // The answer takes another way. An entry below `next` may still be on its own, unless
        // nothing has arrived there for a while.
        let Self::Reading(reading) = self else {
            return Answered::Nothing;
        };
        if now.since(reading.heard_at) < DOUBT {
            return Answered::Nothing;
        }
        match reading.receiver.expect(now, next) {
            0 => Answered::Nothing,
            missed => Answered::Missed(missed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Incarnation = Incarnation(3);

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis)
    }

    fn request(version: u64, reads: bool) -> Option<ReadShared> {
        Some(ReadShared {
            node: NODE,
            version,
            reads,
        })
    }

    #[test]
    fn the_gateway_counts_before_it_says_so() {
        let (mut link, mut version) = (SharedLink::default(), Versions(7));
        assert_eq!(link.due(at(0), NODE, true, &mut version), None);
        assert!(link.receive(at(0), 5, true).is_none(), "a repair");
        let receiver = link.receive(at(0), 5, false).expect("it counts");
        assert_eq!(receiver.next(), 5);
        assert_eq!(link.due(at(0), NODE, true, &mut version), request(8, true));
        assert_eq!(link.due(at(999), NODE, true, &mut version), None);
        assert_eq!(
            link.due(at(1_000), NODE, true, &mut version),
            request(8, true),
            "until it is answered"
        );
        assert_eq!(link.answered(at(1_001), 8, 9), Answered::Nothing);
        assert!(link.receive(at(30_000), 5, false).is_some());
        assert_eq!(link.due(at(30_999), NODE, true, &mut version), None);
        assert_eq!(
            link.due(at(31_000), NODE, true, &mut version),
            request(8, true),
            "the node may have forgotten it"
        );
    }

    #[test]
    fn after_silence_the_answer_shows_what_is_missing() {
        let (mut link, mut version) = (SharedLink::default(), Versions(0));
        link.receive(at(0), 5, false);
        link.due(at(0), NODE, true, &mut version);
        link.answered(at(1), 1, 5);
        assert_eq!(link.due(at(1_999), NODE, true, &mut version), None);
        assert_eq!(
            link.due(at(2_000), NODE, true, &mut version),
            request(1, true)
        );
        assert_eq!(link.answered(at(2_010), 1, 9), Answered::Missed(4));
        assert_eq!(link.lowest_missing(), Some(5));
    }

    #[test]
    fn a_link_that_brings_nothing_is_left() {
        let (mut link, mut version) = (SharedLink::default(), Versions(0));
        link.receive(at(0), 5, false);
        link.due(at(0), NODE, true, &mut version);
        link.answered(at(1), 1, 5);
        let silent = link.due(at(5_000), NODE, false, &mut version);
        assert_eq!(silent, request(1, true), "the node itself is silent");
        let leaving = link.due(at(7_000), NODE, true, &mut version);
        assert_eq!(leaving, request(2, false));
        assert_eq!(link.answered(at(7_001), 1, 5), Answered::Nothing, "late");
        let left = Answered::Left { complete: false };
        assert_eq!(link.answered(at(7_002), 2, 6), left);
        assert!(!link.is_on());
        link.receive(at(8_000), 9, false);
        assert_eq!(
            link.due(at(8_000), NODE, true, &mut version),
            request(3, true)
        );
    }

    #[test]
    fn a_new_incarnation_of_the_gateway_counts_on_and_says_so() {
        let (mut link, mut version) = (SharedLink::default(), Versions(0));
        link.receive(at(0), 5, false);
        link.due(at(0), NODE, true, &mut version);
        link.answered(at(1), 1, 5);
        link.forget_request();
        version = Versions(0);
        assert_eq!(link.next(), 5);
        assert_eq!(link.due(at(2), NODE, true, &mut version), request(1, true));
    }
}
