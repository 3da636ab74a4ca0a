//! Why an order has failed, in words that tell an operator what to change.

use std::time::Duration;

/// The port at which an authority checks a domain (RFC 8737, 3).
pub const CHECKED_PORT: u16 = 443;
/// How much of the authority's own text is kept.
const DETAIL_CHARACTERS: usize = 300;

/// The cause of a failed order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The domain has no address.
    Dns,
    /// The authority cannot connect to the address of the domain.
    ClosedPort,
    /// Something else answers at the address of the domain.
    OtherServer,
    /// A CAA record forbids this authority.
    Caa,
    /// Too many orders or failures.
    RateLimit,
    /// The authority issues nothing for such a name.
    Name,
    /// The authority does not accept the contact address.
    Contact,
    /// Any other refusal.
    Refused,
    /// The authority cannot be reached, is too slow, or sends something unexpected.
    NoAnswer,
}

/// A failed order.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Failure {
    /// What has to change.
    pub cause: Cause,
    /// The domain whose check has failed.
    pub domain: Option<String>,
    /// The text of the authority, or of the connection.
    pub detail: String,
    /// How long the authority asks to wait.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// A failure of no single domain.
    pub fn new(cause: Cause, detail: impl Into<String>) -> Self {
        Self {
            cause,
            domain: None,
            detail: detail.into(),
            retry_after: None,
        }
    }

    /// Classifies a problem document (RFC 8555, 6.7). `domain`: it is the result of that check.
    pub fn of_problem(r#type: &str, detail: &str, domain: Option<String>) -> Self {
        let name = r#type.strip_prefix("urn:ietf:params:acme:error:");
        let cause = match (name.unwrap_or_default(), domain.is_some()) {
            ("dns", _) => Cause::Dns,
            // Pebble reports these two causes with general types.
            ("malformed", true) if detail.contains("resolv") => Cause::Dns,
            ("unauthorized", true) if detail.starts_with("Failed to connect") => Cause::ClosedPort,
            ("connection", _) => Cause::ClosedPort,
            ("tls" | "incorrectResponse", _) | ("unauthorized", true) => Cause::OtherServer,
            ("caa", _) => Cause::Caa,
            ("rateLimited", _) => Cause::RateLimit,
            ("rejectedIdentifier" | "unsupportedIdentifier", _) => Cause::Name,
            ("invalidContact" | "unsupportedContact", _) => Cause::Contact,
            _ => Cause::Refused,
        };
        Self {
            domain,
            ..Self::new(cause, if detail.is_empty() { r#type } else { detail })
        }
    }

    /// The cause, what to do, the pause, and the detail, on one line.
    pub(super) fn explain(&self, port: u16, pause: Duration) -> String {
        let domain = self.domain.as_deref().unwrap_or("the domain");
        let mut text = match self.cause {
            Cause::Dns => format!(
                "DNS has no address for {domain}; add an A or AAAA record with the public address of this machine"
            ),
            Cause::ClosedPort => format!(
                "the authority cannot connect to port {CHECKED_PORT} of {domain}; open the port in the firewall, and check the A and AAAA records"
            ),
            Cause::OtherServer => format!(
                "another server answers at port {CHECKED_PORT} of {domain}; the A and AAAA records must lead here, without a proxy or CDN that terminates TLS"
            ),
            Cause::Caa => format!("a CAA record in the DNS of {domain} forbids this authority"),
            Cause::RateLimit => "a rate limit of the authority is reached".to_owned(),
            Cause::Name => "the authority refuses a name in `acme`".to_owned(),
            Cause::Contact => "the authority refuses the address in `acme_email`".to_owned(),
            Cause::Refused => "the authority refuses the order".to_owned(),
            Cause::NoAnswer => "the authority gives no usable answer".to_owned(),
        };
        if matches!(self.cause, Cause::ClosedPort | Cause::OtherServer) && port != CHECKED_PORT {
            text += &format!("; this server listens on port {port}");
        }
        let pause = match pause.as_secs().div_ceil(60) {
            minutes @ ..=120 => format!("{minutes} min"),
            minutes => format!("{} h, or at a restart", minutes.div_ceil(60)),
        };
        let detail = self.detail.chars().take(DETAIL_CHARACTERS);
        let detail: String = detail
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect();
        format!("{text} ({detail}); the next attempt follows after {pause}")
    }
}
