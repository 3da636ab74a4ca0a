//! The revocation state of a user: which of its tokens are revoked, and until when it is blocked.
//!
//! The owner of the user's channel keeps it. Each gateway with a revocable app has a copy of all
//! revocations, and trusts the copy of a shard only during a [`LEASE`] of its owner.
//! `docs/internals/revocation.md` explains why that keeps the promise.

use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::app::App;
use crate::channel::ChannelKey;
use crate::error::ErrorCode;
use crate::time::UnixTime;

/// For how long a gateway trusts its copy, from the sending of its request. It is longer than a
/// failover, and shorter than the deadline of a revocation.
pub const LEASE: Duration = Duration::from_secs(3);

/// For how long a revocation state is kept after it has lost its effect. It covers the differences of clocks.
pub const KEPT_AFTER_END: Duration = Duration::from_secs(60);

/// The most seconds of `revocable_for_s` and of a block: 30 days.
pub const SECS_MAX: u64 = 30 * 24 * 3_600;

/// By how many seconds the `iat` of a revocable token can be ahead.
pub const AHEAD_SECS_MAX: u64 = 5;

/// The state of one user. Times are seconds since 1970, and zero stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationState {
    /// Tokens with an earlier `iat` are revoked.
    pub issued_before: u64,
    /// When all of those have expired.
    pub tokens_end: u64,
    /// Until then, the user is refused with any credential.
    pub blocked_until: u64,
}

/// A change of a revocation state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// See [`RevocationState::issued_before`]. The higher value wins.
    pub issued_before: u64,
    /// See [`RevocationState::tokens_end`].
    pub tokens_end: u64,
    /// Replaces [`RevocationState::blocked_until`].
    pub blocked_until: Option<u64>,
}

/// A revocation state on its way to a standby, a disk or a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRevocation {
    /// The channel of the user.
    pub user: ChannelKey,
    /// Its revocation state.
    #[serde(rename = "standing")]
    pub revocation_state: RevocationState,
    /// For how long it is still kept. Not a time, because the clocks of machines differ.
    pub keep_ms: u64,
}

/// What a backend or an operator asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RevokeRequest {
    /// `None`: all tokens that exist now. Zero: no token.
    #[serde(deserialize_with = "seconds")]
    pub issued_before: Option<u64>,
    /// The length of a block. Zero ends a block, and `None` leaves it as it is.
    #[serde(deserialize_with = "seconds")]
    pub block_s: Option<u64>,
}

/// Why a [`RevokeRequest`] is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The app lacks the setting.
    #[error("this app cannot revoke tokens or block users; set revocable_for_s")]
    NotRevocable,
    /// `issued_before` is above this value.
    #[error("issued_before: expected seconds since 1970, at most {0} (6 s from now)")]
    Ahead(u64),
    /// The block is too long.
    #[error("a block lasts at most {SECS_MAX} s (30 days)")]
    BlockTooLong,
}

/// What the caller learns about a revocation that has ended with this error.
pub fn failure(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::UpgradePending => {
            "revoking needs format 3; when all processes run this version, run `dunlin upgrade --finish`"
        }
        ErrorCode::RevocationsFull => {
            "the cluster has no room for another revoked or blocked user of this app; nothing was changed"
        }
        ErrorCode::DiskFull => {
            "the change is in force, but a crash may undo it, because a disk is full or too slow; repeat the request"
        }
        _ => "the user may still have access; repeat the request",
    }
}

impl RevokeRequest {
    /// Reads the body of a request, which may be empty. PHP writes an empty object as a list.
    ///
    /// # Errors
    /// A message for the backend.
    pub fn parse(body: &[u8]) -> Result<Self, String> {
        match body.trim_ascii() {
            b"" | b"[]" | b"null" => Ok(Self::default()),
            json @ [b'{', ..] => serde_json::from_slice(json).map_err(|error| error.to_string()),
            _ => Err(r#"expected no body, or JSON such as {"block_s": 3600}"#.into()),
        }
    }

    /// The change that the request means now.
    ///
    /// # Errors
    /// The app or the limits do not allow it.
    pub fn check(self, app: &App, now: UnixTime) -> Result<Revocation, Error> {
        let revocable_for = app.revocable_for.ok_or(Error::NotRevocable)?;
        let latest = now.secs() + AHEAD_SECS_MAX + 1;
        let issued_before = self.issued_before.unwrap_or(latest);
        if issued_before > latest {
            return Err(Error::Ahead(latest));
        }
        if self.block_s > Some(SECS_MAX) {
            return Err(Error::BlockTooLong);
        }
        // The present second has begun, and a block lasts at least as long as was asked.
        let until = |secs| if secs == 0 { 0 } else { now.secs() + secs + 1 };
        Ok(Revocation {
            issued_before,
            tokens_end: issued_before + revocable_for.as_secs(),
            blocked_until: self.block_s.map(until),
        })
    }
}

impl RevocationState {
    /// The revocation state after a change.
    #[must_use]
    pub fn with(self, change: Revocation) -> Self {
        Self {
            issued_before: self.issued_before.max(change.issued_before),
            tokens_end: self.tokens_end.max(change.tokens_end),
            blocked_until: change.blocked_until.unwrap_or(self.blocked_until),
        }
    }

    /// Whether it has all effects of a change.
    pub fn includes(self, change: Revocation) -> bool {
        self.with(change) == self
    }

    /// Whether the user is blocked.
    pub fn is_blocked(self, now: UnixTime) -> bool {
        now.secs() < self.blocked_until
    }

    /// Whether it can still bar a token.
    pub fn has_effect(self, now: UnixTime) -> bool {
        self.is_blocked(now) || self.issued_before > 0 && now.secs() < self.tokens_end
    }

    /// For how long it has to be kept. The clocks of an owner and a gateway may each be 1% fast.
    pub fn keep(self, now: UnixTime) -> Duration {
        let end = self.tokens_end.max(self.blocked_until);
        let left = end.saturating_sub(now.secs()).min(2 * SECS_MAX);
        Duration::from_secs(left + left / 50) + KEPT_AFTER_END
    }
}

/// A digest of the revocations of a shard, in any order.
pub fn digest<'a>(all: impl IntoIterator<Item = (&'a ChannelKey, RevocationState)>) -> u64 {
    all.into_iter().fold(0, |digest, (user, revocation_state)| {
        let RevocationState {
            issued_before,
            tokens_end,
            blocked_until,
        } = revocation_state;
        let numbers = [user.fingerprint(), issued_before, tokens_end, blocked_until];
        digest ^ xxhash_rust::xxh3::xxh3_64(numbers.map(u64::to_le_bytes).as_flattened())
    })
}

/// Reads seconds as backends write them: also with a fraction, which is rounded up, or as a text.
///
/// # Errors
/// The value is negative, or no number.
pub fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    const EXPECTED: &str = "expected a number of seconds";
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a number of seconds")]
    enum Written {
        Number(f64),
        Text(String),
    }
    let secs = match Option::deserialize(from)? {
        None => return Ok(None),
        Some(Written::Number(secs)) => Some(secs),
        Some(Written::Text(text)) => text.trim().parse().ok(),
    };
    match secs.filter(|secs| *secs >= 0.0) {
        Some(secs) => Ok(Some(secs.ceil() as u64)),
        None => Err(D::Error::custom(EXPECTED)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixTime = UnixTime(1_000_500_000);

    fn check(json: &str) -> Result<Revocation, String> {
        let mut app = App::new("app".parse().unwrap(), "key", "secret");
        app.revocable_for = Some(Duration::from_secs(600));
        let request = RevokeRequest::parse(json.as_bytes())?;
        request.check(&app, NOW).map_err(|it| it.to_string())
    }

    #[test]
    fn a_request_covers_issuers_with_a_fast_clock_and_no_later_token() {
        let times = |json| check(json).map(|it| (it.issued_before, it.tokens_end));
        for empty in ["", "{}", " [] "] {
            assert_eq!(times(empty), Ok((1_006, 1_606)));
        }
        assert_eq!(times(r#"{"issued_before": 1000.5}"#), Ok((1_001, 1_601)));
        assert_eq!(times(r#"{"issued_before": "1006"}"#), Ok((1_006, 1_606)));
        for (json, named) in [
            (r#"{"issued_before": 1007}"#, "at most 1006"),
            (r#"{"issued_before": -1}"#, "number of seconds"),
            (r#"{"block_s": true}"#, "number of seconds"),
            (r#"{"block_s": "NaN"}"#, "number of seconds"),
            (r#"{"block_s": 2592001}"#, "30 days"),
            (r#"{"block": 60}"#, "block_s"),
            ("[0, 60]", "expected no body"),
        ] {
            assert!(check(json).unwrap_err().contains(named), "{json}");
        }
    }

    #[test]
    fn the_highest_revocation_and_the_latest_block_win() {
        let blocked = RevocationState::default().with(check(r#"{"block_s": 60}"#).unwrap());
        assert!(blocked.is_blocked(UnixTime(NOW.0 + 60_000_000)));
        assert!(!blocked.is_blocked(UnixTime(NOW.0 + 61_000_000)));
        assert!(blocked.includes(check(r#"{"issued_before": 7}"#).unwrap()));
        let free = blocked.with(check(r#"{"issued_before": 0, "block_s": 0}"#).unwrap());
        assert_eq!((free.issued_before, free.blocked_until), (1_006, 0));
        assert_eq!(free.keep(NOW).as_secs(), 606 + 12 + 60);
    }
}
