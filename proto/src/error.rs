//! The error codes that clients can receive, the same for all protocols.
//!
//! `docs/reference/errors.md` is generated from this file.

use serde::{Deserialize, Serialize};

macro_rules! error_codes {
    ($($(#[doc = $meaning:literal])+ $variant:ident = $name:literal, $status:literal, $remedy:literal;)+) => {
        /// An error code that programs can compare.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum ErrorCode {
            $($(#[doc = $meaning])+ #[serde(rename = $name)] $variant,)+
        }

        impl ErrorCode {
            /// Every code, in the order of the reference page.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// The code in answers, such as `code` in a JSON body.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// The HTTP status of answers with this code.
            pub fn http_status(self) -> u16 {
                match self { $(Self::$variant => $status,)+ }
            }

            /// What the code means, for the reference page.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$variant => concat!($($meaning),+),)+ }
            }

            /// What the caller can do, for the reference page.
            pub fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $remedy,)+ }
            }
        }
    };
}

error_codes! {
    /// The request is not valid. The message names the faulty part.
    BadRequest = "bad_request", 400, "Correct the request; the same one will fail again.";
    /// The signature does not match the request and the app's secret, or the key belongs to another app.
    BadSignature = "bad_signature", 401, "Check key and secret, and that no proxy rewrites path, \
        query or body.";
    /// `auth_timestamp` is more than 600 s away from the server's clock.
    StaleTimestamp = "stale_timestamp", 401, "Correct the clock of the calling machine.";
    /// A part of the signature is missing.
    MissingSignature = "missing_signature", 401, "Sign the request: auth_key, auth_timestamp, \
        auth_version, body_md5 and auth_signature.";
    /// The token is not signed by the app or by one of its issuers, or a claim is missing or wrong.
    BadToken = "bad_token", 401, "`dunlin token check` shows the reason. `dunlin token app` \
        creates a token of the app.";
    /// The token has expired.
    ExpiredToken = "expired_token", 401, "Get a new token from the app's backend.";
    /// The backend has revoked the tokens of this user.
    RevokedToken = "revoked_token", 401, "Get a new token from the app's backend. For up to 6 s \
        after a revocation, new tokens can be revoked too.";
    /// The backend has blocked this user.
    BlockedUser = "blocked_user", 403, "Wait until the block ends. `dunlin inspect user` shows it.";
    /// The app is disabled in the configuration.
    AppDisabled = "app_disabled", 403, "Enable the app, or use another one.";
    /// The page's origin is not among the app's allowed origins.
    ForbiddenOrigin = "forbidden_origin", 403, "Add the origin to the app's allowed_origins.";
    /// The channel cannot be read or published to this way, or not with this token.
    ForbiddenChannel = "forbidden_channel", 403, "Get a token that names the channel. Presence \
        channels need a WebSocket connection, or an app with `listed_max`.";
    /// The namespace of the channel has `client_history = "none"`, so clients may not read or rewind it.
    ForbiddenHistory = "forbidden_history", 403, "Let the backend read the history with a signed \
        request.";
    /// No app has this id or key.
    UnknownApp = "unknown_app", 404, "Compare the id or key with the server's configuration.";
    /// This path does not exist.
    UnknownRoute = "unknown_route", 404, "See docs/protocol for the paths that exist.";
    /// The path exists, but not for this method.
    MethodNotAllowed = "method_not_allowed", 405, "Use the method in the Allow header.";
    /// The body, the data or the name is larger than the app allows, or than `max_payload` of NATS.
    TooLarge = "too_large", 413, "Send less, or raise the app's limit. The message names the \
        limit; see also docs/operating/limits.md.";
    /// The encoding of the body is not supported.
    UnsupportedEncoding = "unsupported_encoding", 415, "Send the body uncompressed, or with gzip \
        or deflate.";
    /// The channel has reached its limit of present users.
    RosterFull = "roster_full", 403, "Try again when a user has left.";
    /// The idempotency key was already used for a different request in at least one of the channels. Nothing was published in that channel.
    IdempotencyMismatch = "idempotency_mismatch", 422, "Use a new key for every new request, and \
        repeat a request byte for byte.";
    /// This path accepts only WebSocket connections.
    UpgradeRequired = "upgrade_required", 426, "Connect with a WebSocket client.";
    /// A rate limit is exceeded: requests or publications of the app, or connections from this address. The message names the limit. Nothing was done.
    RateLimited = "rate_limited", 429, "Try again after the time in Retry-After, and less often.";
    /// The user has reached its limit of connections at this gateway.
    UserLimit = "user_limit", 429, "Close another connection of the user, or raise \
        connections_per_user_max.";
    /// The app has reached its limit of connections.
    OverQuota = "over_quota", 503, "Close connections, or raise connections_max.";
    /// The server has reached its limit of connections.
    OverCapacity = "over_capacity", 503, "Try again after the time in Retry-After.";
    /// A queue is full, or a node has no more memory for this app. Nothing was published.
    Overloaded = "overloaded", 503, "Try again after the time in Retry-After. If it lasts, see \
        `dunlin status`.";
    /// The owner of the channel cannot remember more idempotency keys. Nothing was published.
    IdempotencyFull = "idempotency_full", 503, "Try again with the same key after the time in \
        Retry-After, or without a key.";
    /// The cluster cannot keep the revocations and blocks of more users of this app. Nothing was changed.
    RevocationsFull = "revocations_full", 503, "Try again when earlier ones have ended. With \
        shorter tokens and a lower revocable_for_s, they end sooner.";
    /// The channel's owner has no standby, and the namespace requires one. Nothing was published.
    NoStandby = "no_standby", 503, "Try again after the time in Retry-After. If the error \
        persists, check that a second node is running.";
    /// The standby was lost during the request, and the namespace requires one. The publication is in the channel, but only one process has it.
    Unprotected = "unprotected", 503, "Try again with the same Idempotency-Key; the request \
        succeeds once a second process has the publication. Without a key, a repetition publishes \
        a duplicate.";
    /// The channel is durable, and the disk of its owner is full or cannot be written. Nothing was published. A revocation is in force, but may not survive a crash.
    DiskFull = "disk_full", 503, "Try again after the time in Retry-After. Make room on the disk \
        of the data directory; no restart is needed.";
    /// The channel's owner cannot be reached. Nothing was published.
    Unavailable = "unavailable", 503, "Try again after the time in Retry-After.";
    /// The key that has signed the token is not known yet, because the keys of its issuer could not be fetched.
    KeysUnavailable = "keys_unavailable", 503, "Try again after the time in Retry-After. If it \
        lasts, see `dunlin status`.";
    /// The request needs a later format than the cluster has. Nothing was published.
    UpgradePending = "upgrade_pending", 409, "When all processes run this version, run `dunlin \
        upgrade --finish`.";
    /// The channel's owner did not answer in time. The publication may or may not be in the channel.
    UnknownOutcome = "unknown_outcome", 503, "Try again with the same Idempotency-Key. Without \
        one, try again only if a duplicate does no harm.";
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        for (i, code) in ErrorCode::ALL.iter().enumerate() {
            assert!(
                !ErrorCode::ALL[..i]
                    .iter()
                    .any(|c| c.as_str() == code.as_str()),
                "{code}"
            );
        }
    }
}
