//! Decides whether a client gets permessage-deflate (RFC 7692, 7.1).
//!
//! The server always requires that neither side keeps a context between messages. So all clients
//! can receive the same compressed bytes, and no client needs a window of its own.

const EXTENSION: &str = "permessage-deflate";
const RESPONSE: &str = "permessage-deflate; server_no_context_takeover; client_no_context_takeover";
/// For an offer with `server_max_window_bits`, which the response must repeat.
const RESPONSE_WITH_WINDOW: &str = "permessage-deflate; server_no_context_takeover; client_no_context_takeover; server_max_window_bits=15";

/// The result of a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Negotiation {
    /// The response has this value of `Sec-WebSocket-Extensions`.
    Accepted(&'static str),
    /// The client did not ask for compression.
    NotOffered,
    /// Each offer is invalid, or asks for a smaller window than the shared frames have.
    UnsupportedParameters,
    /// The browser is known to keep its context although it may not.
    FaultyBrowser,
}

impl Negotiation {
    /// All values of [`Self::label`].
    pub const LABELS: [&str; 4] = [
        "accepted",
        "not_offered",
        "unsupported_parameters",
        "faulty_browser",
    ];

    /// Chooses the first acceptable offer. `extensions`: the values of `Sec-WebSocket-Extensions`.
    pub fn of<'a>(extensions: impl IntoIterator<Item = &'a str>, user_agent: &str) -> Self {
        let mut result = Self::NotOffered;
        for offer in extensions.into_iter().flat_map(|value| value.split(',')) {
            let mut parts = offer.split(';').map(str::trim);
            if parts.next() != Some(EXTENSION) {
                continue;
            }
            if is_faulty_browser(user_agent) {
                return Self::FaultyBrowser;
            }
            match response(parts) {
                Some(response) => return Self::Accepted(response),
                None => result = Self::UnsupportedParameters,
            }
        }
        result
    }

    /// Its label in metrics.
    pub const fn label(self) -> &'static str {
        Self::LABELS[match self {
            Self::Accepted(_) => 0,
            Self::NotOffered => 1,
            Self::UnsupportedParameters => 2,
            Self::FaultyBrowser => 3,
        }]
    }
}

/// `None`: a parameter is unknown, repeated, or has a value that the server cannot follow.
fn response<'a>(parameters: impl Iterator<Item = &'a str>) -> Option<&'static str> {
    let (mut response, mut seen) = (RESPONSE, Vec::new());
    for parameter in parameters {
        let (name, value) = match parameter.split_once('=') {
            Some((name, value)) => (name.trim_end(), Some(unquoted(value.trim_start()))),
            None => (parameter, None),
        };
        match (name, value) {
            _ if seen.contains(&name) => return None,
            ("server_no_context_takeover" | "client_no_context_takeover", None)
            | (
                "client_max_window_bits",
                None | Some("8" | "9" | "10" | "11" | "12" | "13" | "14" | "15"),
            ) => {}
            ("server_max_window_bits", Some("15")) => response = RESPONSE_WITH_WINDOW,
            _ => return None,
        }
        seen.push(name);
    }
    Some(response)
}

fn unquoted(value: &str) -> &str {
    let inner = value.strip_prefix('"');
    inner
        .and_then(|inner| inner.strip_suffix('"'))
        .unwrap_or(value)
}

/// Safari 15.0 to 15.3 ignores `client_no_context_takeover`. All browsers on these versions of iOS
/// use the same engine.
fn is_faulty_browser(user_agent: &str) -> bool {
    [" Version/15.", " OS 15_"].into_iter().any(|marker| {
        user_agent.split_once(marker).is_some_and(|(_, rest)| {
            let minor = rest.split(|c: char| !c.is_ascii_digit()).next();
            matches!(minor, Some("0" | "1" | "2" | "3"))
        })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::websocket::tests::seeded;

    #[test]
    fn first_acceptable_offer_is_chosen() {
        use Negotiation::{Accepted, NotOffered, UnsupportedParameters};
        for (headers, expected) in [
            (&[][..], NotOffered),
            (&["x-webkit-deflate-frame", ""], NotOffered),
            (&["permessage-deflate"], Accepted(RESPONSE)),
            (
                &["other; a=1", "permessage-deflate; client_max_window_bits"],
                Accepted(RESPONSE),
            ),
            (
                &["permessage-deflate; server_max_window_bits=\"15\", permessage-deflate"],
                Accepted(RESPONSE_WITH_WINDOW),
            ),
            (
                &["permessage-deflate; server_max_window_bits=10, permessage-deflate"],
                Accepted(RESPONSE),
            ),
            (
                &["permessage-deflate; server_max_window_bits=14"],
                UnsupportedParameters,
            ),
        ] {
            let negotiation = Negotiation::of(headers.iter().copied(), "");
            assert_eq!(negotiation, expected, "{headers:?}");
        }
    }

    #[test]
    fn early_versions_of_safari_15_are_declined() {
        let mac = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_3) AppleWebKit/605.1.15";
        let phone =
            |version| format!("Mozilla/5.0 (iPhone; CPU iPhone OS {version} like Mac OS X)");
        for (user_agent, is_declined) in [
            (format!("{mac} Version/15.0 Safari/605.1.15"), true),
            (format!("{mac} Version/15.3 Safari/605.1.15"), true),
            (format!("{mac} Version/15.4 Safari/605.1.15"), false),
            (format!("{mac} Version/17.1 Safari/605.1.15"), false),
            (format!("{mac} Chrome/115.0.0.0 Safari/537.36"), false),
            (format!("{} CriOS/96.0 Safari/604.1", phone("15_2_1")), true),
            (format!("{} CriOS/99.0 Safari/604.1", phone("15_10")), false),
        ] {
            let negotiation = Negotiation::of([EXTENSION], &user_agent);
            assert_eq!(
                negotiation == Negotiation::FaultyBrowser,
                is_declined,
                "{user_agent}"
            );
        }
    }

    /// Parameters, and whether each is acceptable alone.
    const PARAMETERS: &[(&str, bool)] = &[
        ("server_no_context_takeover", true),
        ("client_no_context_takeover", true),
        ("client_max_window_bits", true),
        ("client_max_window_bits=8", true),
        ("client_max_window_bits=\"15\"", true),
        ("server_max_window_bits=15", true),
        ("server_max_window_bits", false),
        ("server_max_window_bits=9", false),
        ("client_max_window_bits=16", false),
        ("client_max_window_bits=08", false),
        ("client_no_context_takeover=1", false),
        ("level=9", false),
    ];

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn offer_is_accepted_if_its_parameters_are_valid_and_distinct(
            parameters in prop::collection::vec(select(PARAMETERS), 0..5),
            separator in "[ \t]?;[ \t]{0,2}",
            before in "([a-z]{1,5}(; [a-z]=1)?, ?)?",
        ) {
            let texts: Vec<&str> = parameters.iter().map(|(text, _)| *text).collect();
            let offer = before + &[&[EXTENSION][..], &texts[..]].concat().join(&separator);
            let names = texts.iter().map(|text| text.split('=').next());
            let names: std::collections::BTreeSet<_> = names.collect();
            let is_valid = names.len() == texts.len() && parameters.iter().all(|(_, valid)| *valid);
            let expected = match (is_valid, offer.contains("server_max")) {
                (false, _) => Negotiation::UnsupportedParameters,
                (true, false) => Negotiation::Accepted(RESPONSE),
                (true, true) => Negotiation::Accepted(RESPONSE_WITH_WINDOW),
            };
            prop_assert_eq!(Negotiation::of([offer.as_str()], ""), expected, "{}", offer);
        }
    }
}
