//! Turns the errors of TLS into plain words.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use rustls::{AlertDescription as Alert, Error};

const VERSIONS: &str = "enable TLS 1.2 or 1.3 there, with ECDHE and AES-GCM or ChaCha20";

/// The cause of a failure, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[error("TLS fails, because {0}")]
pub(super) struct Explanation(pub(super) String);

impl Explanation {
    pub(super) fn into_io(self, kind: io::ErrorKind) -> io::Error {
        io::Error::new(kind, self)
    }
}

/// Explains a failure of TLS that is this error or one of its causes. `None` if the error
/// is not about TLS.
pub fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    if let Some(explained) = error.downcast_ref::<Explanation>() {
        return Some(explained.to_string());
    }
    if let Some(error) = error.downcast_ref::<Error>() {
        return Some(match error {
            Error::Other(other) if other.0.is::<Explanation>() => other.0.to_string(),
            error => Explanation(cause(error)).to_string(),
        });
    }
    // The `source` of an `io::Error` skips the error that it wraps.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => explain(wrapped),
        None => explain(error.source()?),
    }
}

/// [`explain`] for a library that passes on only the text of an error.
pub fn explain_printed(printed: &str) -> Option<String> {
    if let Some((_, cause)) = printed.split_once(&Explanation(String::new()).to_string()) {
        return Some(Explanation(cause.to_owned()).to_string());
    }
    let cause = match printed.split_once("received fatal alert: ") {
        Some((_, rest)) => {
            let name = rest.split(|letter: char| !letter.is_alphanumeric()).next();
            let mut alerts = (0..=u8::MAX).map(Alert::from);
            of_alert(alerts.find(|alert| Some(format!("{alert:?}").as_str()) == name)?)
        }
        None if printed.contains("peer is incompatible") => nothing_in_common(),
        None => return None,
    };
    Some(Explanation(cause).to_string())
}

pub(super) fn of_handshake(error: &io::Error) -> io::Error {
    let cause = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::Other(other)) => match other.0.downcast_ref::<Explanation>() {
            Some(explained) => explained.0.clone(),
            None => other.to_string(),
        },
        Some(error) => cause(error),
        None => format!(
            "the connection ended during the handshake ({}): check that the server uses TLS at this port, and accepts TLS 1.2 or 1.3 and this client",
            error.kind()
        ),
    };
    Explanation(cause).into_io(error.kind())
}

pub(super) fn of_silence(limit: Duration) -> io::Error {
    let cause = format!(
        "the server did not finish the handshake within {limit:?}: check that it uses TLS at this port, and is not overloaded"
    );
    Explanation(cause).into_io(io::ErrorKind::TimedOut)
}

fn cause(error: &Error) -> String {
    match error {
        Error::InvalidMessage(_) => {
            "the server does not use TLS at this port: check the port, or connect without TLS"
                .to_owned()
        }
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::PeerIncompatible(_) => nothing_in_common(),
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            "the server sends no certificate that can be read: give it a new one".to_owned()
        }
        error => format!(
            "the server breaks the protocol ({error}): check for a proxy or firewall that changes the traffic"
        ),
    }
}

fn nothing_in_common() -> String {
    format!("the server has no version or cipher in common with this process: {VERSIONS}")
}

fn of_alert(alert: Alert) -> String {
    match alert {
        Alert::CertificateRequired | Alert::NoCertificate => {
            "the server requires a client certificate: configure one with its key, or let the \
             server accept clients without one"
                .to_owned()
        }
        Alert::CertificateExpired => {
            "the server refuses the client certificate as expired: renew it".to_owned()
        }
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateRevoked
        | Alert::CertificateUnknown
        | Alert::UnknownCA
        | Alert::DecryptError => "the server refuses the client certificate, or the lack of one: \
                                  it needs a valid certificate for client authentication, from an \
                                  authority that it trusts"
            .to_owned(),
        // A server with rustls, such as Dunlin, sends this alert while it has no certificate.
        Alert::AccessDenied => "the server has no certificate for this host name yet, or refuses \
                                this client: its log has the reason, and for Dunlin `dunlin \
                                status`"
            .to_owned(),
        Alert::ProtocolVersion => {
            format!("the server has no version of TLS in common with this process: {VERSIONS}")
        }
        // In TLS 1.2, this alert is also the answer to a missing client certificate.
        Alert::HandshakeFailure | Alert::InsufficientSecurity => format!(
            "the server has no cipher in common with this process, or requires a client \
             certificate: {VERSIONS}, or configure a client certificate"
        ),
        Alert::UnrecognisedName | Alert::InternalError => "the server has no certificate for this \
                                                           host name, or failed internally: check \
                                                           the name, and the log of the server"
            .to_owned(),
        alert => format!(
            "the server ends the handshake with the alert {alert:?}: its log has the reason"
        ),
    }
}
