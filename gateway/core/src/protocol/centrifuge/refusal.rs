//! Why a command is not performed: what the client gets, and what operators learn.

use proto::channel::{Alphabet, ChannelName};
use proto::error::ErrorCode;
use proto::outcome::{Operation, Outcome};

use super::codes::{Code, disconnect, error};
use super::messages::{Disconnect, Error};
use crate::access::DenyReason;
use crate::limits::Limiter;
use crate::protocol::RefusedRequest;
use crate::token;

/// A refusal with its cause.
#[derive(Debug, Clone, PartialEq)]
pub struct Refusal {
    pub(super) rejection: Rejection,
    pub(super) cause: Cause,
    is_counted: bool,
}

/// What the client gets.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Rejection {
    Error(Error),
    Disconnect(Disconnect),
}

/// What the words of the protocol do not say.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cause {
    /// The request is wrong, or the backend has refused it.
    Request,
    DenyReason(DenyReason),
    Token(Box<token::Error>),
    Limit(Limiter),
    /// The owner of the channel, or the gateway.
    Cluster(ErrorCode),
    /// A proxy has not answered, or not as it should.
    Proxy,
}

impl Refusal {
    /// The refusal for a limit. `why` names it.
    pub fn limited(code: Code, limiter: Limiter, why: impl std::fmt::Display) -> Self {
        Self::from(code.because(why)).caused_by(Cause::Limit(limiter))
    }

    /// The refusal for a message that exceeds a size. `why` names it.
    pub(super) fn too_large(why: impl std::fmt::Display) -> Self {
        Self::from(error::BAD_REQUEST.because(why)).caused_by(Cause::Cluster(ErrorCode::TooLarge))
    }

    /// Tells the client which rule has refused it.
    pub(super) fn explained(mut self) -> Self {
        if let (Rejection::Error(error), Cause::DenyReason(rule)) =
            (&mut self.rejection, &self.cause)
            && !error.message.contains(':')
        {
            error.message = format!("{}: {rule}", error.message);
        }
        self
    }

    /// Marks the refusal of a publish that the shell has counted.
    #[must_use]
    pub fn counted(self) -> Self {
        Self {
            is_counted: true,
            ..self
        }
    }

    pub(super) fn caused_by(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    /// Whether an owner has not answered in time.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self.cause,
            Cause::Cluster(ErrorCode::Unavailable | ErrorCode::UnknownOutcome)
        )
    }

    /// The error for a backend, which has no connection to end.
    pub fn into_error(self) -> Error {
        match self.rejection {
            Rejection::Error(error) => error,
            Rejection::Disconnect(_) => error::INTERNAL.into(),
        }
    }

    /// The end of a connection that cannot get an error.
    pub(super) fn into_disconnect(self) -> Disconnect {
        match self.rejection {
            Rejection::Disconnect(disconnect) => disconnect,
            Rejection::Error(Error {
                code: 109 | 110, ..
            }) => disconnect::CONNECTION_EXPIRED.into(),
            Rejection::Error(Error { code: 111, .. }) => disconnect::TOO_MANY_REQUESTS.into(),
            Rejection::Error(Error { code: 103, .. }) => disconnect::PERMISSION_DENIED.into(),
            Rejection::Error(_) => disconnect::SERVER_ERROR.into(),
        }
    }

    /// The refusal for the console, metrics and status.
    pub fn describe(&self, operation: Operation, channel: Option<&str>) -> RefusedRequest {
        let (Rejection::Error(Error {
            code,
            message: words,
            ..
        })
        | Rejection::Disconnect(Disconnect {
            code,
            reason: words,
        })) = &self.rejection;
        let outcome = match (&self.cause, code) {
            (Cause::DenyReason(rule), _) => rule.code().into(),
            (Cause::Token(error), _) => error.code().into(),
            (Cause::Cluster(code), _) => (*code).into(),
            (Cause::Limit(_), _) | (_, 106 | 111 | 3_013 | 3_505) => ErrorCode::RateLimited.into(),
            (Cause::Proxy, _) | (_, 100 | 3_004) => Outcome::PROXY_FAILED,
            (_, 109 | 110 | 3_005) => ErrorCode::ExpiredToken.into(),
            (_, 3_500) => ErrorCode::BadToken.into(),
            (_, 102 | 104..=108 | 112 | 3_501 | 3_502 | 3_508) => ErrorCode::BadRequest.into(),
            _ => ErrorCode::ForbiddenChannel.into(),
        };
        let mut refused = RefusedRequest::new(operation, outcome, format!("{words} ({code})"));
        (refused.channel, refused.is_counted) = (channel.map(Into::into), self.is_counted);
        match &self.cause {
            Cause::DenyReason(rule) => refused.message += &format!(": {rule}"),
            Cause::Token(error) => {
                refused.message += &format!(": {error}");
                refused.bad_credential = Some(error.reason());
                refused.user = error.user();
            }
            Cause::Limit(limiter) => refused.limiter = Some(*limiter),
            Cause::Request | Cause::Cluster(_) | Cause::Proxy => {}
        }
        refused
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self {
            rejection: Rejection::Error(error),
            cause: Cause::Request,
            is_counted: false,
        }
    }
}

impl From<Disconnect> for Refusal {
    fn from(end: Disconnect) -> Self {
        Self {
            rejection: Rejection::Disconnect(end),
            cause: Cause::Request,
            is_counted: false,
        }
    }
}

impl From<Code> for Refusal {
    fn from(code: Code) -> Self {
        match code.0 {
            3_000.. => Disconnect::from(code).into(),
            _ => Error::from(code).into(),
        }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::from(Error::from(code)).caused_by(Cause::Cluster(code))
    }
}

impl From<DenyReason> for Refusal {
    fn from(rule: DenyReason) -> Self {
        if let Some(limiter) = rule.limiter() {
            let code = match limiter {
                Limiter::Subscriptions => error::LIMIT_EXCEEDED,
                _ => error::TOO_MANY_REQUESTS,
            };
            return Self::limited(code, limiter, rule);
        }
        let error = match rule {
            DenyReason::PayloadTooLarge { .. } => return Self::too_large(rule),
            DenyReason::UnknownNamespace => error::UNKNOWN_CHANNEL.into(),
            DenyReason::NameNotAllowed => error::BAD_REQUEST.into(),
            DenyReason::Exceeds(..) | DenyReason::InfoTooLarge(_) => {
                error::BAD_REQUEST.because(rule)
            }
            DenyReason::NoHistory | DenyReason::NoMembers => error::NOT_AVAILABLE.into(),
            DenyReason::MemberNeedsUser => error::PERMISSION_DENIED.because(rule),
            _ => Error::from(error::PERMISSION_DENIED),
        };
        Self::from(error).caused_by(Cause::DenyReason(rule))
    }
}

/// Reads the name of a channel.
pub(super) fn channel(name: &str) -> Result<ChannelName, Refusal> {
    Ok(ChannelName::new(name, Alphabet::Wide).map_err(|why| error::BAD_REQUEST.because(why))?)
}
