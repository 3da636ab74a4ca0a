//! Errors of the HTTP API: a status, and a JSON body with a message for people and a code for
//! programs.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::header::{ALLOW, CONNECTION, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use runtime::conditions::{self, of_gateways::PATH_NOT_SERVED};
use serde_json::{Map, Value};

use crate::core::access::DenyReason;
use crate::core::admission::{LimitOwner, Refusal};
use crate::core::limits::Limiter;
use crate::core::token;
use crate::publishing::only_channel;

/// For how long a request keeps the condition about its path. It is longer than the pauses of SDKs, and
/// shorter than the condition's grace, so one request shows nothing.
const NOT_SERVED_LASTS: Duration = Duration::from_secs(22);

/// The error response to a request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Problem {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
    /// Further members of the body.
    pub(crate) details: Map<String, Value>,
    pub(crate) about: Option<Box<About>>,
    allow: Option<&'static str>,
    closes: bool,
    retry_after_secs: Option<u64>,
}

/// What only operators learn about a refused request.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct About {
    /// The channel of a publish, if it names only one.
    pub(crate) channel: Option<String>,
    /// The user of its token, if that has only expired.
    user: Option<Arc<str>>,
    /// Whether a proxy of the app has not answered.
    has_proxy_failed: bool,
}

impl Problem {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            details: Map::new(),
            about: None,
            allow: None,
            closes: false,
            retry_after_secs: None,
        }
    }

    /// The error for a question that the owner of a channel has not answered.
    pub(crate) fn of_owner(code: ErrorCode) -> Self {
        let message = match code {
            ErrorCode::UpgradePending => {
                "this needs a later format; when all processes run this version, run `dunlin upgrade --finish`"
            }
            ErrorCode::Overloaded => "the owner of the channel or this gateway has no room now",
            _ => "the owner of the channel did not answer",
        };
        Self::new(code, message)
    }

    /// The error for a caller that may not do something in a channel.
    pub(crate) fn of_rule(channel: &ChannelName, rule: DenyReason) -> Self {
        Self::new(rule.code(), format!("{channel}: {rule}"))
    }

    /// The error for a request that a proxy of the app has refused, or has not answered.
    pub(crate) fn of_proxy(code: ErrorCode, message: String) -> Self {
        let mut problem = Self::new(code, message);
        problem.about.get_or_insert_default().has_proxy_failed = code == ErrorCode::Unavailable;
        problem
    }

    /// Who is at fault, and why.
    pub(crate) fn outcome(&self) -> Outcome {
        match &self.about {
            Some(about) if about.has_proxy_failed => Outcome::PROXY_FAILED,
            _ => self.code.into(),
        }
    }

    pub(crate) fn outcome_of<T>(result: &Result<T, Self>) -> Outcome {
        result
            .as_ref()
            .map_or_else(Self::outcome, |_| Outcome::ACCEPTED)
    }

    pub(crate) fn of_token(error: &token::Error) -> Self {
        let mut problem = Self::new(error.code(), error.to_string());
        problem.about.get_or_insert_default().user = error.user();
        problem
    }

    /// Notes the channel that the body of a refused publish names.
    pub(crate) fn of_publish(mut self, body: &[u8]) -> Self {
        self.about.get_or_insert_default().channel = only_channel(body);
        self
    }

    pub(crate) fn user(&self) -> Option<Arc<str>> {
        self.about.as_ref()?.user.clone()
    }

    /// Adds `Retry-After`.
    pub(crate) fn after(self, wait: Duration) -> Self {
        Self {
            // Rounded up: a client that returns too early is only refused again.
            retry_after_secs: Some((wait.as_millis().div_ceil(1_000) as u64).max(1)),
            ..self
        }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.details.insert(name.to_owned(), value.into());
        self
    }

    /// Closes the connection. Necessary if a part of the request was not read, because no other
    /// request can follow it.
    pub(crate) fn closing(self) -> Self {
        Self {
            closes: true,
            ..self
        }
    }

    /// The error for a path without a route.
    pub(crate) fn unknown_route(path: &str) -> Self {
        let message = format!("there is nothing at {}", shown_path(path));
        Self::new(ErrorCode::UnknownRoute, message)
    }

    /// The error for a path that a setting has turned off. It raises a condition if such requests keep
    /// coming.
    pub(crate) fn not_served(app: Option<&App>, why: &str) -> Self {
        let subject = app.map_or("", |app| app.id.as_str());
        conditions::raise_for(NOT_SERVED_LASTS, PATH_NOT_SERVED, subject, why);
        Self::new(ErrorCode::UnknownRoute, why)
    }

    pub(crate) fn method_not_allowed(allow: &'static str) -> Self {
        let message = format!("this path supports only {allow}");
        Self {
            allow: Some(allow),
            ..Self::new(ErrorCode::MethodNotAllowed, message)
        }
    }
}

/// The response to a request that is refused. `is_unread`: its body was not read.
pub(crate) fn refused(problem: Problem, is_unread: bool) -> Response {
    let problem = if is_unread {
        problem.closing()
    } else {
        problem
    };
    problem.into_response()
}

/// A path as it can be part of a message.
pub(crate) fn shown_path(path: &str) -> String {
    let visible = path.chars().filter(|char| !char.is_control());
    visible.take(100).collect()
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let (code, message) = match (refusal.of, refusal.limiter) {
            (LimitOwner::Address, Limiter::Connections) => (
                ErrorCode::RateLimited,
                "this address has reached its maximum number of connections (connections_per_ip_max)",
            ),
            (LimitOwner::Address, _) => (
                ErrorCode::RateLimited,
                "too many new connections from this address (connects_per_ip_per_s)",
            ),
            (LimitOwner::App, Limiter::Connections) => (
                ErrorCode::OverQuota,
                "the app has reached its maximum number of connections (connections_max)",
            ),
            (LimitOwner::App, _) => (
                ErrorCode::RateLimited,
                "too many new connections to this app (connects_per_s)",
            ),
            (LimitOwner::Gateway, _) => (
                ErrorCode::OverCapacity,
                "the server has reached its maximum number of connections",
            ),
        };
        Self::new(code, message).after(refusal.wait)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.code.http_status();
        let mut body = self.details;
        body.insert("error".into(), self.message.into());
        body.insert("code".into(), self.code.as_str().into());
        body.insert("status".into(), status.into());
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(Value::Object(body))).into_response();
        let soon = (status == StatusCode::SERVICE_UNAVAILABLE).then_some(1);
        if let Some(secs) = self.retry_after_secs.or(soon) {
            response.headers_mut().insert(RETRY_AFTER, secs.into());
        }
        if let Some(allow) = self.allow {
            response
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static(allow));
        }
        if self.closes {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
