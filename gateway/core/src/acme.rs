//! When a server orders its certificate from an authority (ACME, RFC 8555).
//!
//! It orders when its certificate lacks a domain or is of another authority, and otherwise when the
//! authority suggests it (RFC 9773). Without a suggestion, it orders after two thirds of the
//! lifetime. The certificate that it has stays in use until the next one arrives.
//! Authorities limit orders, so neither failures nor a wrong clock may cause many of them.

use std::time::Duration;

use proto::time::{Timestamp, UnixTime};

mod failure;
#[cfg(test)]
mod tests;

pub use failure::{CHECKED_PORT, Cause, Failure};

/// The pause after the first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// The longest pause, also if the authority asks for more. Let's Encrypt blocks a name after some
/// weeks of hourly failures.
const PAUSE_MAX: Duration = HOUR.saturating_mul(24);
const HOUR: Duration = Duration::from_secs(3_600);
/// The longest time between two requests for a suggestion.
const INQUIRY_MAX: Duration = HOUR.saturating_mul(12);
/// The shortest time between a certificate and its suggested renewal, unless its lifetime is short.
const SUGGESTED_MIN: Duration = HOUR.saturating_mul(6);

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

/// When the authority wants a certificate to be renewed (RFC 9773, 4.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suggestion {
    /// The beginning of the window. It is in the past for a certificate that is revoked.
    pub start: UnixTime,
    /// The end of the window.
    pub end: UnixTime,
    /// The time of the answer by the authority's clock, because the local one may be wrong.
    pub sent_at: UnixTime,
    /// When to ask again.
    pub retry_after: Option<Duration>,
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
    /// When this process has received the certificate.
    issued_at: Option<Timestamp>,
    /// The time of the renewal that follows from the authority's last suggestion.
    suggested: Option<Timestamp>,
    next_inquiry: Timestamp,
    /// Which part of a suggested window passes before the order, from 0 to 1.
    place_in_window: f64,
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
    fn lifetime(&self) -> Duration {
        self.not_after.since(self.not_before)
    }
}

impl Schedule {
    /// Begins with the certificate of the data directory. `random` spreads the renewals of all
    /// servers over their windows.
    pub fn new(wanted: Scope, stored: Option<Certificate>, random: u64) -> Self {
        Self {
            wanted,
            certificate: stored,
            failure: None,
            next_pause: PAUSE_MIN,
            earliest: Timestamp(0),
            issued_at: None,
            suggested: None,
            next_inquiry: Timestamp(0),
            place_in_window: random as f64 / u64::MAX as f64,
        }
    }

    /// The certificate, unless it has to be replaced for its authority or its domains.
    fn fitting(&self) -> Option<&Certificate> {
        self.certificate.as_ref().filter(|certificate| {
            certificate.scope.directory == self.wanted.directory
                && self.wanted.lacking_in(certificate).is_none()
        })
    }

    /// Whether the next order replaces the certificate: it is of the same authority, and for one
    /// of the same domains (RFC 9773, 5).
    pub fn replaces(&self) -> bool {
        self.certificate
            .as_ref()
            .is_some_and(|Certificate { scope, .. }| {
                scope.directory == self.wanted.directory
                    && scope
                        .domains
                        .iter()
                        .any(|domain| self.wanted.domains.contains(domain))
            })
    }

    /// The time until the next order; zero if it is due.
    pub fn wait(&self, now: Timestamp, wall: UnixTime) -> Duration {
        let until_renewal = self.fitting().map_or(Duration::ZERO, |certificate| {
            let (lifetime, left) = (certificate.lifetime(), certificate.not_after.since(wall));
            let after_issue = |time| {
                self.issued_at
                    .map_or(Duration::ZERO, |at| (at + time).since(now))
            };
            // If the wall clock is far ahead, each new certificate is due at once.
            let until_left = |part| left.saturating_sub(part).max(after_issue(lifetime / 3));
            match self.suggested {
                None => until_left(lifetime / 3),
                // In any case before the alert, which fires with a sixth of the lifetime left.
                Some(at) => (at.since(now))
                    .max(after_issue(SUGGESTED_MIN.min(lifetime / 3)))
                    .min(until_left(lifetime / 5)),
            }
        });
        until_renewal.max(self.earliest.since(now))
    }

    /// Whether to ask the authority when it wants the certificate to be renewed.
    pub fn is_inquiry_due(&self, now: Timestamp) -> bool {
        self.fitting().is_some() && now >= self.next_inquiry
    }

    /// The authority has answered. `None`: it makes no suggestions.
    pub fn answered(&mut self, now: Timestamp, suggestion: Option<Suggestion>) {
        let asked = suggestion.and_then(|suggestion| suggestion.retry_after);
        self.next_inquiry = now + asked.unwrap_or(INQUIRY_MAX).clamp(PAUSE_MIN, INQUIRY_MAX);
        self.suggested = suggestion.map(
            |Suggestion {
                 start,
                 end,
                 sent_at,
                 ..
             }| {
                let into_window = end.since(start).mul_f64(self.place_in_window);
                let until_start = start.since(sent_at);
                now + (until_start + into_window).saturating_sub(sent_at.since(start))
            },
        );
    }

    /// The authority has given no usable answer. Its last suggestion stays.
    pub fn inquiry_failed(&mut self, now: Timestamp) {
        self.next_inquiry = now + HOUR;
    }

    /// An order has succeeded.
    pub fn issued(&mut self, now: Timestamp, certificate: Certificate) {
        self.certificate = Some(certificate);
        (self.issued_at, self.suggested, self.next_inquiry) = (Some(now), None, now);
        (self.failure, self.next_pause, self.earliest) = (None, PAUSE_MIN, now);
    }

    /// An order has failed. `port` is the one on which the server listens.
    pub fn failed(&mut self, now: Timestamp, wall: UnixTime, failure: &Failure, port: u16) {
        // Several attempts remain before the certificate expires.
        let left = self
            .fitting()
            .map(|certificate| certificate.not_after.since(wall));
        let longest = left
            .filter(|left| !left.is_zero())
            .map_or(PAUSE_MAX, |left| HOUR.max(left / 4));
        let asked = failure.retry_after.unwrap_or_default();
        let pause = self.next_pause.min(longest).max(asked.min(PAUSE_MAX));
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
