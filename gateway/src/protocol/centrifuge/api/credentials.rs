//! Who may use the server API, and at which path.
//!
//! | path | key |
//! |---|---|
//! | `/apps/ID/api` | the secret of the app, if it has no `[apps.centrifuge]`, or `app_tokens` |
//! | `/app/KEY/api` | `api_key`. Reverse proxies may expose `/app/`, so never the secret |
//! | `/api` | `api_key`; without `[apps.centrifuge]`, the secret |

use std::borrow::Cow;

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use proto::app::App;
use proto::app::centrifuge::{Api, Settings};
use proto::error::ErrorCode;
use subtle::ConstantTimeEq;

use crate::context::Context;
use crate::problem::Problem;
use crate::protocol::centrifuge::AppPath;
use crate::request::parameter;

const BY_ID: &str =
    "the server API of this app is at /apps/ID/api, with the app's secret as its key";

/// The code and the message of a refusal.
type Refused = (ErrorCode, &'static str);

pub(super) fn check(
    context: &Context,
    app: &App,
    settings: &Settings,
    path: AppPath<'_>,
    head: &Parts,
) -> Result<(), Problem> {
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let in_scheme = header(AUTHORIZATION.as_str())
        .and_then(|value| value.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("apikey"));
    let in_header = header("x-api-key").or(in_scheme.map(|(_, key)| key.trim()));
    let checked = match (path, settings.is_plain()) {
        (AppPath::Id(_), _) if !settings.accepts_app_credentials() => {
            let why = "with [apps.centrifuge], the server API is at /app/KEY/api; this path needs app_tokens = true";
            return Err(Problem::not_served(Some(app), why));
        }
        (AppPath::Key(_), true) => return Err(Problem::not_served(Some(app), BY_ID)),
        (AppPath::Id(_), _) | (AppPath::Bare, true) => check_secret(app, in_header),
        (AppPath::Key(_) | AppPath::Bare, false) => {
            let in_query = || parameter(&head.uri, "api_key").map(Cow::Owned);
            let shown = in_header.map(Cow::Borrowed).or_else(in_query);
            if matches!(path, AppPath::Key(_)) {
                app.note_leniency("the server API at /app/KEY/api", BY_ID);
            }
            check_key(&settings.api, shown.as_deref())
        }
    };
    checked.map_err(|(code, message)| {
        let is_missing = code == ErrorCode::MissingSignature;
        let reason = if is_missing {
            "missing"
        } else {
            "bad_signature"
        };
        context.metrics.count_auth_failure(reason);
        Problem::new(code, message)
    })
}

/// The secret is never read from the query, which logs have.
fn check_secret(app: &App, shown: Option<&str>) -> Result<(), Refused> {
    let shown = shown.ok_or((
        ErrorCode::MissingSignature,
        "send the secret of the app in the header X-API-Key",
    ))?;
    let is_secret = app.secrets().any(|secret| is_key(shown, secret.expose()));
    is_secret
        .then_some(())
        .ok_or((ErrorCode::BadSignature, "this is not the secret of the app"))
}

fn check_key(api: &Api, shown: Option<&str>) -> Result<(), Refused> {
    Err(match (shown, api) {
        (_, Api::Open) => return Ok(()),
        (Some(shown), Api::WithKey(key)) if is_key(shown, key.expose()) => return Ok(()),
        (_, Api::Off) => (
            ErrorCode::MissingSignature,
            "this app has no api_key, so its server API is off",
        ),
        (None, _) => (
            ErrorCode::MissingSignature,
            "send the api_key in the header X-API-Key",
        ),
        _ => (
            ErrorCode::BadSignature,
            "this is not the api_key of the app",
        ),
    })
}

/// The time of the comparison depends only on the length of `shown`, and so says nothing about the key.
fn is_key(shown: &str, key: &str) -> bool {
    let pairs = shown.bytes().zip(key.bytes().cycle());
    let is_as_long = shown.len().ct_eq(&key.len());
    pairs
        .fold(is_as_long, |is_equal, (one, other)| {
            is_equal & one.ct_eq(&other)
        })
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_key_is_accepted() {
        assert!(is_key("abc", "abc"));
        for shown in ["", "ab", "abcabc", "abd", "xbc"] {
            assert!(!is_key(shown, "abc"), "{shown}");
        }
    }
}
