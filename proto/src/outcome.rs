//! What became of the requests of clients and backends at a gateway. Status judges by these
//! outcomes, so it also notices faults that no rule knows.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::console::Operation;
use crate::error::ErrorCode;
use crate::id::AppId;

/// Most keys of a [`Tally`] that name an app. Further apps are counted together.
const KEYS_MAX: usize = 4_096;
/// Most callers in a [`Tally`]. With more, a single one makes no difference.
const CALLERS_MAX: usize = 256;

/// How a request has ended, the worst first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Outcome")]
pub enum Verdict {
    /// It was refused or timed out, and the cluster is at fault.
    Failed,
    /// It exceeded a limit of its app or its address.
    Limited,
    /// It was wrong, for example in its signature.
    Refused,
    /// It was served.
    Accepted,
}

/// A verdict with its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outcome {
    /// Who is at fault.
    pub verdict: Verdict,
    /// As in the reference of errors. Empty for an accepted request.
    pub reason: &'static str,
}

impl Outcome {
    /// The request was served.
    pub const ACCEPTED: Self = Self {
        verdict: Verdict::Accepted,
        reason: "",
    };

    /// A proxy of the app has not answered, which is not the cluster's fault.
    pub const PROXY_FAILED: Self = Self::of_status(400, "proxy_failed");

    /// It is ordered before all others.
    pub const FIRST: Self = Self {
        verdict: Verdict::Failed,
        reason: "",
    };

    /// The outcome of a request that got this HTTP status, or would get it.
    pub const fn of_status(status: u16, reason: &'static str) -> Self {
        let verdict = match status {
            ..400 => return Self::ACCEPTED,
            429 => Verdict::Limited,
            500.. => Verdict::Failed,
            _ => Verdict::Refused,
        };
        Self { verdict, reason }
    }
}

impl From<ErrorCode> for Outcome {
    /// A code with a status from 500 is the cluster's fault, unless it is named here.
    fn from(code: ErrorCode) -> Self {
        let status = match code {
            ErrorCode::OverQuota | ErrorCode::RosterFull => 429,
            code => code.http_status(),
        };
        Self::of_status(status, code.as_str())
    }
}

/// The app of a request, if it is known, its operation and its outcome.
pub type Key = (Option<AppId>, Operation, Outcome);

/// Who has sent a request: a hash of its user, or else of its token. It is too short to reveal either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallerId(NonZeroU16);

impl CallerId {
    /// Of a user's id. It is the same in every process.
    pub fn of(text: &str) -> Self {
        let hash = xxhash_rust::xxh3::xxh3_64(text.as_bytes()) as u16;
        Self(NonZeroU16::new(hash).unwrap_or(NonZeroU16::MAX))
    }

    /// Of the user that a token names, right or not, because a script may sign a new one for each request.
    pub fn of_token(token: &str) -> Self {
        #[derive(Deserialize)]
        struct Claims {
            sub: String,
        }
        let claims = token
            .split('.')
            .nth(1)
            .and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        match claims.and_then(|claims| serde_json::from_slice::<Claims>(&claims).ok()) {
            Some(Claims { sub }) if !sub.is_empty() => Self::of(&sub),
            _ => Self::of(token),
        }
    }
}

/// The sender of a refused request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refused {
    /// Who it is.
    pub id: CallerId,
    /// What identifies it.
    pub known_by: KnownBy,
}

/// What a refused request has shown of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownBy {
    /// A token, or a user.
    Token,
    /// A token that is right, and has only expired.
    ExpiredToken,
    /// Only an address, which many clients can share.
    Address,
}

impl Refused {
    /// `expired`: the user of a token that has only expired. `other`: what else is known of the sender.
    pub fn of(expired: Option<&str>, other: Option<CallerId>) -> Option<Self> {
        Some(Self {
            id: expired.map(CallerId::of).or(other)?,
            known_by: expired.map_or(KnownBy::Token, |_| KnownBy::ExpiredToken),
        })
    }
}

/// Numbers of requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// All of them.
    pub all: BTreeMap<Key, u64>,
    /// The part that was refused as wrong, and whose sender is known.
    pub by_caller: BTreeMap<(Key, Refused), u64>,
}

impl Tally {
    /// Counts one request.
    pub fn count(&mut self, mut key: Key, caller: Option<Refused>) {
        if self.all.len() >= KEYS_MAX && !self.all.contains_key(&key) {
            key.0 = None;
        }
        if let Some(caller) = caller.filter(|_| key.2.verdict == Verdict::Refused) {
            let key = (key.clone(), caller);
            if self.by_caller.len() < CALLERS_MAX || self.by_caller.contains_key(&key) {
                *self.by_caller.entry(key).or_default() += 1;
            }
        }
        *self.all.entry(key).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_of_the_cluster_are_failures() {
        let verdict = |code: ErrorCode| Outcome::from(code).verdict;
        assert_eq!(verdict(ErrorCode::DiskFull), Verdict::Failed);
        assert_eq!(verdict(ErrorCode::UnknownOutcome), Verdict::Failed);
        assert_eq!(verdict(ErrorCode::OverCapacity), Verdict::Failed);
        assert_eq!(verdict(ErrorCode::OverQuota), Verdict::Limited);
        assert_eq!(verdict(ErrorCode::RateLimited), Verdict::Limited);
        assert_eq!(verdict(ErrorCode::BadSignature), Verdict::Refused);
    }

    #[test]
    fn a_token_stands_for_its_user() {
        let token = |claims: &str| format!("e30.{}.wrong", URL_SAFE_NO_PAD.encode(claims));
        assert_eq!(
            CallerId::of_token(&token(r#"{"sub":"7","iat":1}"#)),
            CallerId::of("7")
        );
        for other in [token(r#"{"sub":""}"#), token("{}"), "opaque".into()] {
            assert_eq!(CallerId::of_token(&other), CallerId::of(&other));
        }
    }

    #[test]
    fn too_many_apps_are_counted_together() {
        let mut tally = Tally::default();
        for number in 0..KEYS_MAX + 7 {
            let app = format!("app-{number}").parse().unwrap();
            tally.count((Some(app), Operation::Publish, Outcome::ACCEPTED), None);
        }
        assert_eq!(tally.all.len(), KEYS_MAX + 1);
        assert_eq!(tally.all[&(None, Operation::Publish, Outcome::ACCEPTED)], 7);
    }
}
