//! Access to the API: signatures, tokens and rates. All of it is checked before the body of a
//! request is read.

use std::sync::Arc;

use axum::http::request::Parts;
use proto::app::App;
use proto::error::ErrorCode;
use proto::time::UnixTime;

use crate::body::RequestBody;
use crate::context::Context;
use crate::problem::Problem;
use crate::protocol::pusher::auth;
use crate::request::bearer;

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
                .push_str("; tokens are only accepted for publishing and for reading the history");
        }
        context.record_request(&app, Some(head), &problem);
        problem
    })?;
    context
        .admit_request(&app)
        .inspect_err(|problem| context.record_request(&app, Some(head), problem))?;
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

/// Checks that this body was signed. SDKs sign the bytes that they send. If a proxy compresses
/// the request later, the signature covers the decompressed body.
pub(super) fn check_body(
    context: &Context,
    signed: &auth::Signed,
    body: &RequestBody,
) -> Result<(), Problem> {
    let of_sent = signed.check_body(&body.sent);
    let checked = of_sent.or_else(|error| signed.check_body(&body.unpacked).map_err(|_| error));
    checked.map_err(|error| failed(context, &error))
}

/// Counts a wrong signature.
fn failed(context: &Context, error: &auth::Error) -> Problem {
    context.metrics.count_auth_failure(error.reason());
    Problem::new(error.code(), error.to_string())
}
