//! Access to the API: signatures, tokens and rates. All of it is checked before the body of a
//! request is read.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use proto::time::UnixTime;

use crate::body::RequestBody;
use crate::context::Context;
use crate::core::access;
use crate::core::access::{Authorization, Caller, Principal};
use crate::core::work::Party;
use crate::problem::{Problem, refused};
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

        problem
    })?;
    context.admit_request(&app, Party::Backend)?;
    Ok((app, signed))
}

/// The right of a backend, after its request is authenticated.
pub(super) fn of_backend<A: access::Action>(
    context: &Context,
    app: &App,
    channel: &ChannelName,
) -> Result<Authorization<A>, Problem> {
    Caller::new(app, &context.namespace_rules(), Principal::Backend)
        .require(channel)
        .map_err(|rule| Problem::of_rule(channel, rule))
}

/// Records the outcome of a request that does not publish, and returns its response.
pub(super) fn conclude(
    context: &Context,
    id: &str,
    head: &Parts,
    body: &Body,
    result: Result<impl IntoResponse, Problem>,
) -> Response {
    let app = context.apps().by_id(id).cloned();
    match result {
        Ok(response) => {
            app.inspect(|app| context.accept(Operation::Request, app));
            response.into_response()
        }
        Err(problem) => {
            context.refuse(Operation::Request, app.as_deref(), Some(head), &problem);
            refused(problem, !body.is_end_stream())
        }
    }
}

pub(super) fn unknown_app() -> Problem {
    Problem::new(ErrorCode::UnknownApp, "no app has this id")
}

/// Checks the signature of a request, which covers the path or its alias.
pub(crate) fn signed(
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
