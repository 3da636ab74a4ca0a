//! Revoking and blocking for an operator: the request, its plan, and the revocation state that results.

use proto::channel::ChannelKey;
use proto::revocation::{RevocationState, RevokeRequest};
use proto::time::UnixTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::words::length;
use crate::wire::api::console::Unanswered;
use crate::wire::api::plan::Plan;

/// The body of `/admin/users/revoke`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UserChange {
    /// The channel of the user.
    pub user: ChannelKey,
    pub request: RevokeRequest,
}

/// What is in force for a user of a revocable app. Times are seconds since 1970.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
pub struct Restrictions {
    /// Tokens that were issued earlier are revoked. `None`: no such token could still be valid.
    pub issued_before: Option<u64>,
    pub blocked_until: Option<u64>,
    /// Whether the user is blocked, but a client that has its id only as a member is admitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub members_can_return: bool,
}

/// The restrictions of a user after a change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Revoked {
    #[serde(flatten)]
    pub restrictions: Restrictions,
    /// After a block with `members_can_return`: the gateways that may still have members with this id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<Unanswered>,
}

/// What operators learn if [`Restrictions::members_can_return`].
pub const MEMBERS_CAN_RETURN: &str = "A client that has this id only in the signature of a presence channel is disconnected, but can return. Stop signing for this user, or set members_are_users for the app.";

impl UserChange {
    /// What the change would do.
    pub fn plan(&self, members_are_users: bool) -> Plan {
        let RevokeRequest {
            issued_before,
            block_s,
        } = self.request;
        let tokens = match issued_before {
            None => Some(
                "All tokens that the user has now are revoked, and the connections that have shown them are closed.",
            ),
            Some(0) => None,
            Some(_) => Some(
                "The user's tokens from before that time are revoked, and the connections that have shown them are closed.",
            ),
        };
        let block = match block_s {
            None => "The user can return with a new token, unless your backend refuses one or the \
                     user is blocked."
                .into(),
            Some(0) => "A block of the user ends.".into(),
            Some(secs) => format!(
                "For {}, all connections and tokens of the user are refused, also new ones.",
                length(secs)
            ),
        };
        let members = (self.is_block() && !members_are_users).then(|| MEMBERS_CAN_RETURN.into());
        let says = [tokens.map(String::from), Some(block), members];
        let says = says.into_iter().flatten();
        Plan::of(Ok(says.collect()), self)
    }

    pub fn is_block(&self) -> bool {
        self.request.block_s.is_some_and(|secs| secs > 0)
    }

    /// The verb for the journal.
    pub fn verb(&self) -> &'static str {
        match (self.request.block_s, self.request.issued_before) {
            (Some(1..), _) => "blocked",
            (Some(0), Some(0)) => "unblocked",
            _ => "revoked the tokens of",
        }
    }
}

impl Restrictions {
    /// The parts of a revocation state that still have an effect.
    pub fn of(revocation_state: RevocationState, members_are_users: bool, now: UnixTime) -> Self {
        Self {
            issued_before: (now.secs() < revocation_state.tokens_end)
                .then_some(revocation_state.issued_before),
            blocked_until: revocation_state
                .is_blocked(now)
                .then_some(revocation_state.blocked_until),
            members_can_return: revocation_state.is_blocked(now) && !members_are_users,
        }
    }

    /// One sentence for each restriction. `now`: seconds since 1970.
    pub fn sentences(self, now: u64) -> Vec<String> {
        let revoked = self.issued_before.map(|at| match now.checked_sub(at) {
            Some(secs @ 1..) => format!(
                "The user's tokens that were issued more than {} ago are revoked.",
                length(secs)
            ),
            _ => "All present tokens of the user are revoked.".into(),
        });
        let blocked = self.blocked_until.map(|until| {
            let left = length(until.saturating_sub(now));
            format!("The user is blocked for another {left}.")
        });
        blocked.into_iter().chain(revoked).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_still_has_an_effect_is_shown() {
        let revocation_state = RevocationState {
            issued_before: 1_000,
            tokens_end: 1_600,
            blocked_until: 1_300,
        };
        let at = |secs| {
            Restrictions::of(revocation_state, true, UnixTime(secs * 1_000_000)).sentences(secs)
        };
        assert_eq!(
            at(995),
            [
                "The user is blocked for another 5 min.",
                "All present tokens of the user are revoked."
            ]
        );
        assert_eq!(
            at(1_300),
            ["The user's tokens that were issued more than 5 min ago are revoked."]
        );
        assert_eq!(at(1_600), [""; 0]);
    }
}
