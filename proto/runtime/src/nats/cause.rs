//! Explains in the log why a server cannot be used, and what to do about it. Pure: the
//! inputs are the greeting of the server, the error of the client library, and the options
//! of this process.

use super::access::{Access, LoginKind};
use super::greeting::Greeting;
use crate::outgoing::explain_printed;

/// A cause always has the same text, so that it is logged only once.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) text: String,
    /// Whether it persists until a setting is changed.
    pub(super) is_mistake: bool,
}

fn mistake(text: impl Into<String>) -> Option<Cause> {
    Some(Cause {
        text: text.into(),
        is_mistake: true,
    })
}

fn absence(text: impl Into<String>) -> Option<Cause> {
    Some(Cause {
        text: text.into(),
        is_mistake: false,
    })
}

/// Explains the last failure of a server; `None` if there is nothing to explain.
pub(super) fn cause(greeting: &Greeting, failure: Option<&str>, access: Access) -> Option<Cause> {
    let failure = failure.unwrap_or_default();
    match greeting {
        Greeting::Unresolved => {
            absence("the name does not resolve: check it, and the DNS settings of this machine")
        }
        Greeting::Unreachable(error) => absence(format!(
            "{error}: check that nats-server is running there, the port, and firewalls"
        )),
        Greeting::Silent => absence(
            "connected, but the server sends nothing: it hangs, or the port does not belong to a NATS server",
        ),
        Greeting::Foreign => mistake(
            "this is not a NATS server: check the port. The default for NATS clients is 4222; 8222 is for monitoring",
        ),
        Greeting::TlsFirst if !access.tls_first => mistake(
            "the server expects TLS from the first byte (handshake_first): set bus_tls_first (--bus-tls-first)",
        ),
        Greeting::TlsFirst => reported(failure, access),
        Greeting::Nats { tls: false, .. } if access.tls => mistake(
            "the server has no TLS, and this process requires it: configure tls in nats-server, or use nats:// and remove bus_ca, bus_cert and bus_tls_first",
        ),
        Greeting::Nats { verifies: true, .. } if !access.certificate && !is_of_server(failure) => {
            mistake(
                "the server requires a client certificate (verify): set bus_cert and bus_key (--bus-cert, --bus-key)",
            )
        }
        Greeting::Nats { .. } if access.tls_first && failure.contains("corrupt message") => {
            mistake(
                "the server sends its greeting before TLS begins: remove bus_tls_first, or set handshake_first in the tls section of nats-server",
            )
        }
        Greeting::Nats { .. } => reported(failure, access),
    }
}

/// Whether the certificate of the server caused the failure.
fn is_of_server(failure: &str) -> bool {
    failure.contains("the server's certificate") || failure.contains("invalid peer certificate")
}

/// Explains the error that the library reports for a server that can be reached.
fn reported(failure: &str, access: Access) -> Option<Cause> {
    let said = failure.replace("IO error: ", "").replace("nats: ", "");
    let lower = said.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
    // The server has become reachable since.
    if said.is_empty() || has(&["connection refused"]) {
        return None;
    }
    if is_of_server(failure) {
        return mistake(server_certificate(&said, access));
    }
    if has(&["fatal alert"]) && has(&["certificate", "unknownca"]) {
        return mistake(if access.certificate {
            format!(
                "the server refuses the client certificate ({said}): bus_cert must be signed for client authentication by the authority in the server's ca_file, and must not have expired"
            )
        } else {
            "the server requires a client certificate (verify): set bus_cert and bus_key (--bus-cert, --bus-key)".to_owned()
        });
    }
    if let Some(explained) = explain_printed(&said) {
        return mistake(explained);
    }
    if has(&["authorization violation", "signing nonce", "authentication"]) {
        return mistake(format!(
            "the server refuses {}",
            refused_identity(access.login_kind)
        ));
    }
    if has(&["tls", "certs"]) {
        return mistake(format!("TLS fails: {said}"));
    }
    absence(said)
}

fn server_certificate(said: &str, access: Access) -> String {
    match explain_printed(said) {
        Some(text) if !access.ca && text.contains("SSL_CERT_FILE") => {
            format!("{text}. A CA file only for the bus is set with bus_ca (--bus-ca)")
        }
        Some(text) => text,
        // The library has verified it; `trusting` says when.
        None => "TLS fails, because the server's certificate is not signed by an authority in the \
                 file bus_ca, is for other names, or has expired: examine it with `openssl verify \
                 -CAfile`"
            .to_owned(),
    }
}

fn refused_identity(login_kind: LoginKind) -> &'static str {
    match login_kind {
        LoginKind::Anonymous => {
            "connections without a user: use nats://USER:PASSWORD@HOST:PORT, or set a credentials file with bus_creds"
        }
        LoginKind::User => {
            "the user or the password in the URL: compare them with the users in its configuration"
        }
        LoginKind::Token => {
            "the token in the URL: compare it with its configuration. A single word before @ is a token; a user is written as USER:PASSWORD"
        }
        LoginKind::Credentials => {
            "the credentials file: check that its user has not expired or been revoked, and that the server knows the account"
        }
        LoginKind::Nkey => {
            "the NKEY in the credentials file: its public key must be among the users in its configuration"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Access = Access {
        login_kind: LoginKind::Anonymous,
        tls: false,
        tls_first: false,
        ca: false,
        certificate: false,
    };
    const GREETS: Greeting = Greeting::Nats {
        tls: true,
        verifies: false,
    };

    fn text(greeting: &Greeting, failure: &str, access: Access) -> String {
        cause(greeting, Some(failure), access)
            .expect("a cause")
            .text
    }

    #[test]
    fn a_server_that_did_nothing_wrong_has_no_cause() {
        assert_eq!(cause(&GREETS, None, PLAIN), None);
    }

    #[test]
    fn certificates_of_servers_are_explained() {
        let unknown = "TLS fails, because the server's certificate is unknown: set SSL_CERT_FILE";
        let failure = format!("IO error: other error: {unknown}");
        let with_ca = Access { ca: true, ..PLAIN };
        assert_eq!(text(&GREETS, &failure, with_ca), unknown);
        assert!(text(&GREETS, &failure, PLAIN).ends_with("(--bus-ca)"));
        for (failure, words) in [
            ("invalid peer certificate: UnknownIssuer", "the file bus_ca"),
            ("received fatal alert: ProtocolVersion", "enable TLS 1.2"),
            ("received fatal alert: CertificateRequired", "--bus-cert"),
        ] {
            let text = text(&GREETS, failure, with_ca);
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn refusals_name_the_kind_of_login() {
        for (login_kind, words) in [
            (LoginKind::Anonymous, "without a user"),
            (LoginKind::User, "password"),
            (LoginKind::Token, "the token"),
            (LoginKind::Credentials, "credentials file"),
            (LoginKind::Nkey, "NKEY"),
        ] {
            let access = Access {
                login_kind,
                ..PLAIN
            };
            let text = text(&GREETS, "authorization violation: nats: x", access);
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn unknown_errors_are_passed_on() {
        let text = text(
            &GREETS,
            "IO error: nats: maximum connections exceeded",
            PLAIN,
        );
        assert_eq!(text, "maximum connections exceeded");
    }
}
