//! What probes have shown. It has times instead of ages, so that the evidence of a gateway that
//! is stuck expires.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::NodeId;
use proto::probe::{Evidence, RECENT};
use proto::time::Timestamp;

use super::SETTLE;

/// How a probe has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Its echo has arrived.
    Delivered,
    /// An owner that sends no echoes has answered it.
    Acknowledged,
    /// The owner has refused it.
    Refused,
    /// It has not come back in time.
    TimedOut,
}

impl Outcome {
    /// All outcomes, for metrics.
    pub const ALL: [Self; 4] = [
        Self::Delivered,
        Self::Acknowledged,
        Self::Refused,
        Self::TimedOut,
    ];

    /// The value of the label `outcome`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Acknowledged => "acknowledged",
            Self::Refused => "refused",
            Self::TimedOut => "timed_out",
        }
    }
}

/// Why the probes to an owner do not come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The owner does not answer.
    NoAnswer,
    /// It acknowledges them, but no echo arrives.
    NotDelivered,
    /// It refuses them.
    Refused(ErrorCode),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer => f.write_str("publishes get no answer"),
            Self::NotDelivered => f.write_str("publications are acknowledged, but not delivered"),
            Self::Refused(code) => write!(f, "publishes are refused with {code}"),
        }
    }
}

/// The results of probes. The default is that of a gateway that does not probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    pub(super) began_at: Option<Timestamp>,
    /// When the last probe came back from each owner.
    pub(super) returned: BTreeMap<NodeId, Timestamp>,
    /// The owners whose probes keep failing.
    pub failing: BTreeMap<NodeId, Cause>,
    /// The owners whose probes take much longer than those of another one, with their time.
    pub slow: BTreeMap<NodeId, Duration>,
    /// See [`Evidence::map_version`].
    pub(super) map_version: u64,
}

impl Record {
    /// The evidence at this time.
    pub fn evidence(&self, now: Timestamp) -> Evidence {
        let returned = self.returned.iter();
        let recent = returned.filter(|(_, at)| now.since(**at) < RECENT);
        let failing = self.failing.iter();
        Evidence {
            is_starting: self.began_at.is_none_or(|at| now.since(at) < SETTLE),
            reached: recent.map(|(node, _)| node.clone()).collect(),
            failing: failing
                .map(|(node, cause)| (node.clone(), cause.to_string()))
                .collect(),
            map_version: self.map_version,
        }
    }
}
