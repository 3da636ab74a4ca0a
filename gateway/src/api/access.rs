//! Access to the API: signatures, tokens and rates. All of it is checked before the body of a
//! request is read.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use proto::app::App;
use proto::error::ErrorCode;
use proto::time::UnixTime;

use crate::config::Mode;
use crate::context::Context;
use crate::core::admission::Refusal;
use crate::core::token;
use crate::problem::Problem;
use crate::protocol::pusher::auth;
use crate::request::bearer;

/// A refusal before the body was read.
pub(super) fn refused(problem: Problem, unread: bool) -> Response {
    let problem = if unread { problem.closing() } else { problem };
    problem.into_response()
}

/// Authenticates a signed request. The signature covers the path or its alias.
pub(super) fn authenticate(
    context: &Context,
    id: &str,
    head: &Parts,
    alias: Option<&str>,
) -> Result<(Arc<App>, auth::Signed), Problem> {
    let app = context.apps().by_id(id).cloned().ok_or_else(unknown_app)?;
    let signed = signed(context, &app, head, alias).map_err(|mut problem| {
        if bearer(&head.headers).is_some() {
            problem
                .message
                .push_str("; tokens are only accepted for publishing");
        }
        problem
    })?;
    admit(context, &app)?;
    Ok((app, signed))
}

pub(super) fn unknown_app() -> Problem {
    Problem::new(ErrorCode::UnknownApp, "no app has this id")
}

/// Checks the signature of a request, which covers the path or its alias.
pub(super) fn signed(
    context: &Context,
    app: &App,
    head: &Parts,
    alias: Option<&str>,
) -> Result<auth::Signed, Problem> {
    let now = UnixTime::now();
    let verify = |path: &str| {
        let request = auth::Request {
            method: head.method.as_str(),
            path,
            query: head.uri.query().unwrap_or_default(),
        };
        auth::verify_request(app, request, now)
    };
    let verified = verify(head.uri.path()).or_else(|error| match alias {
        Some(alias) => verify(alias).map_err(|_| error),
        None => Err(error),
    });
    verified.map_err(|error| failed(context, &error))
}

/// Checks the token of a request. Returns what the token allows.
pub(super) fn allowed(context: &Context, app: &App, token: &str) -> Result<token::Claims, Problem> {
    token::verify(app, token, UnixTime::now()).map_err(|error| {
        let failures = &context.metrics.auth_failures;
        failures.with_label_values(&[error.reason()]).inc();
        Problem::new(error.code(), error.to_string())
    })
}

/// Checks that the app is enabled and within its request rate.
pub(super) fn admit(context: &Context, app: &Arc<App>) -> Result<(), Problem> {
    if !app.enabled {
        return Err(Problem::new(ErrorCode::AppDisabled, "the app is disabled"));
    }
    if context.config.mode == Mode::Server && *context.draining.borrow() {
        return Err(Problem::new(
            ErrorCode::Unavailable,
            "the server is restarting",
        ));
    }
    let message = "API rate limit of this app exceeded";
    let within = context.admission.check_request(app);
    within.map_err(|refusal| too_often(context, refusal, message))
}

/// Counts a wrong signature.
pub(super) fn failed(context: &Context, error: &auth::Error) -> Problem {
    context
        .metrics
        .auth_failures
        .with_label_values(&[error.reason()])
        .inc();
    Problem::new(error.code(), error.to_string())
}

pub(super) fn too_often(context: &Context, refusal: Refusal, message: &str) -> Problem {
    context.metrics.count_limited(refusal.limiter, 1);
    Problem::new(ErrorCode::RateLimited, message).after(refusal.wait)
}
