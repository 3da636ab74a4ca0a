//! What a gap means for an operator.

use proto::channel::ChannelKey;
use proto::namespace::Standby;
use proto::position::GapReason;
use proto::rules::NamespaceRules;

/// How status counts a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapKind {
    /// A client has come back later than the history reaches.
    Late,
    /// A channel without a standby was reset, which a failover explains.
    Reset,
    /// No setting explains it.
    Loss,
}

impl GapKind {
    /// `resumes`: the gap answers the cursor of a client.
    pub fn of(
        namespace_rules: &NamespaceRules,
        key: &ChannelKey,
        reason: GapReason,
        resumes: bool,
    ) -> Self {
        match reason {
            GapReason::NewEpoch if namespace_rules.rules(key).standby == Standby::None => {
                Self::Reset
            }
            GapReason::Expired | GapReason::Ahead | GapReason::Forgotten if resumes => Self::Late,
            _ => Self::Loss,
        }
    }
}
