//! When a server orders its certificate from an authority (ACME, RFC 8555).
//!
//! It orders when its certificate lacks a domain, is of another authority, or has passed two
//! thirds of its lifetime. The certificate that it has stays in use until the next one arrives.
//! Authorities limit orders, so neither failures nor a wrong clock may cause many of them.

use std::time::Duration;

use proto::time::{Timestamp, UnixTime};

mod failure;
#[cfg(test)]
mod tests;

pub use failure::{CHECKED_PORT, Cause, Failure};

/// The pause after the first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The longest pause that an authority can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3_600);

/// What a certificate is ordered for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The URL that identifies the authority.
    pub directory: String,
    /// In lower case and ASCII.
    pub domains: Vec<String>,
}

/// A certificate that the server has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Its authority and its domains.
    pub scope: Scope,
    /// The beginning of its lifetime.
    pub not_before: UnixTime,
    /// The end of its lifetime.
    pub not_after: UnixTime,
}

/// What an operator has to know. Each text is the cause of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// All domains are served, and the last order has not failed.
    Fine,
    /// A domain has no valid certificate, and no order has failed yet.
    Pending(String),
    /// A domain has no valid certificate, and the last order has failed.
    Missing(String),
    /// All domains are served, but the last order has failed.
    NotRenewed(String),
}

/// Decides when to order.
#[derive(Debug, Clone)]
pub struct Schedule {
    wanted: Scope,
    certificate: Option<Certificate>,
    /// The explanation of the last order, if it has failed.
    failure: Option<String>,
    next_pause: Duration,
    /// No order begins before this time.
    earliest: Timestamp,
}

impl Scope {
    /// The first domain that a certificate lacks.
    pub fn lacking_in(&self, certificate: &Certificate) -> Option<&str> {
        let mut domains = self.domains.iter();
        let lacking = domains.find(|domain| !certificate.scope.domains.contains(domain));
        lacking.map(String::as_str)
    }
}

impl Certificate {
    fn third_of_lifetime(&self) -> Duration {
        self.not_after.since(self.not_before) / 3
    }
}

impl Schedule {
    /// Begins with the certificate of the data directory.
    pub fn new(wanted: Scope, stored: Option<Certificate>) -> Self {
        Self {
            wanted,
            certificate: stored,
            failure: None,
            next_pause: PAUSE_MIN,
            earliest: Timestamp(0),
        }
    }

    /// The time until the next order; zero if it is due.
    pub fn wait(&self, now: Timestamp, wall: UnixTime) -> Duration {
        let fitting = self.certificate.as_ref().filter(|certificate| {
            certificate.scope.directory == self.wanted.directory
                && self.wanted.lacking_in(certificate).is_none()
        });
        let until_renewal = fitting.map_or(Duration::ZERO, |certificate| {
            let left = certificate.not_after.since(wall);
            left.saturating_sub(certificate.third_of_lifetime())
        });
        until_renewal.max(self.earliest.since(now))
    }

    /// An order has succeeded.
    pub fn issued(&mut self, now: Timestamp, certificate: Certificate) {
        // If the wall clock is far ahead, each new certificate is due at once.
        self.earliest = now + certificate.third_of_lifetime();
        self.certificate = Some(certificate);
        (self.failure, self.next_pause) = (None, PAUSE_MIN);
    }

    /// An order has failed. `port` is the one on which the server listens.
    pub fn failed(&mut self, now: Timestamp, failure: &Failure, port: u16) {
        let asked = failure.retry_after.unwrap_or_default();
        let pause = self.next_pause.max(asked.min(RETRY_AFTER_MAX));
        self.earliest = now + pause;
        self.next_pause = (2 * self.next_pause).min(PAUSE_MAX);
        self.failure = Some(failure.explain(port, pause));
    }

    /// Whether clients accept the certificate, and whether it will be renewed.
    pub fn health(&self, wall: UnixTime) -> Health {
        let problem = match &self.certificate {
            None => Some("none has been issued yet".to_owned()),
            Some(certificate) if certificate.not_after < wall => {
                Some("by the clock of this machine it has expired".to_owned())
            }
            Some(certificate) => {
                let lacking = self.wanted.lacking_in(certificate);
                lacking.map(|domain| format!("it is not valid for {domain}"))
            }
        };
        match (problem, self.failure.clone()) {
            (None, None) => Health::Fine,
            (Some(problem), None) => Health::Pending(problem),
            (Some(_), Some(failure)) => Health::Missing(failure),
            (None, Some(failure)) => Health::NotRenewed(failure),
        }
    }
}
