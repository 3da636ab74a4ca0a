//! Origins of web pages that may connect to an app: the entries of `allowed_origins`.
//!
//! A browser sends the origin of a page as scheme, host and port: in lower case, with
//! international names in ASCII form, and without the default port. People write origins
//! in other forms. Each entry is therefore converted to the browser's form once, when the
//! configuration is read. An entry that cannot match any page is refused then.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::namespace::matches;

/// One entry of `allowed_origins`. It is serialised as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AllowedOrigin {
    /// `*`: every page.
    Any,
    /// `null`: pages without an origin, such as files and sandboxed frames.
    Null,
    /// The pages of a site.
    Site(Site),
}

/// Scheme, host and port. `*` in the host matches any characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// `None`: any.
    scheme: Option<Box<str>>,
    host: Box<str>,
    port: Port,
}

/// The ports of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Any,
    /// `None`: the scheme has no ports.
    Is(Option<u16>),
}

/// A text that is not a valid entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} matches no page: {why}; expected *, null, or an origin such as https://example.com, https://*.example.com or example.com"
)]
pub struct InvalidOrigin {
    text: String,
    why: &'static str,
}

/// An origin, split but not checked.
struct Parts<'a> {
    scheme: Option<&'a str>,
    host: &'a str,
    port: Option<&'a str>,
}

impl<'a> Parts<'a> {
    fn of(text: &'a str) -> Self {
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest),
            None => (None, text),
        };
        let rest = rest.trim_end_matches('/');
        // An IPv6 address has colons inside its brackets.
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, Some(port)),
            _ => (rest, None),
        };
        Self { scheme, host, port }
    }
}

fn default_port(scheme: &str) -> Option<u16> {
    match scheme {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    }
}

impl AllowedOrigin {
    /// Whether this entry matches the `Origin` header of a browser.
    pub fn allows(&self, origin: &str) -> bool {
        // Browsers send lower case, so this rarely allocates.
        let origin = if origin.bytes().any(|byte| byte.is_ascii_uppercase()) {
            Cow::Owned(origin.to_ascii_lowercase())
        } else {
            Cow::Borrowed(origin)
        };
        match self {
            Self::Any => true,
            Self::Null => origin == "null",
            Self::Site(site) => site.allows(&Parts::of(&origin)),
        }
    }
}

impl Site {
    fn allows(&self, origin: &Parts<'_>) -> bool {
        let Some(scheme) = origin.scheme else {
            return false;
        };
        let port = match origin.port {
            Some(port) => match port.parse() {
                Ok(port) => Some(port),
                Err(_) => return false,
            },
            None => default_port(scheme),
        };
        let scheme_fits = match self.scheme.as_deref() {
            Some(wanted) => wanted == scheme,
            None => ["http", "https"].contains(&scheme),
        };
        scheme_fits
            && (self.port == Port::Any || self.port == Port::Is(port))
            && !origin.host.contains(['/', '@', '?', '#'])
            && matches(&self.host, origin.host)
    }
}

impl FromStr for AllowedOrigin {
    type Err = InvalidOrigin;

    fn from_str(text: &str) -> Result<Self, InvalidOrigin> {
        let entry = text.trim().to_lowercase();
        match entry.as_str() {
            "*" => Ok(Self::Any),
            "null" => Ok(Self::Null),
            entry => site(entry).map(Self::Site).map_err(|why| InvalidOrigin {
                text: text.chars().take(300).collect(),
                why,
            }),
        }
    }
}

fn site(entry: &str) -> Result<Site, &'static str> {
    let parts = Parts::of(entry);
    let scheme = match parts.scheme {
        None | Some("*") => None,
        // A copied WebSocket address. Its pages have the scheme of the website.
        Some("ws") => Some("http"),
        Some("wss") => Some("https"),
        Some(scheme) if is_scheme(scheme) => Some(scheme),
        Some(_) => return Err("the scheme is not valid"),
    };
    if parts.host.contains(['/', '?', '#']) {
        return Err("an origin has no path");
    }
    if parts.host.is_empty() && scheme != Some("file") {
        return Err("it has no host");
    }
    let port = match (parts.port, scheme) {
        (Some("*"), _) | (None, None) => Port::Any,
        (None, Some(scheme)) => Port::Is(default_port(scheme)),
        (Some(port), _) => match port.parse() {
            Ok(port) if port > 0 => Port::Is(Some(port)),
            _ => return Err("the port is not a number from 1 to 65535"),
        },
    };
    Ok(Site {
        scheme: scheme.map(Into::into),
        host: host(parts.host)?.into(),
        port,
    })
}

fn is_scheme(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || ['+', '-', '.'].contains(&c);
    text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.chars().all(fits)
}

/// Converts a host to the form that browsers send.
fn host(text: &str) -> Result<String, &'static str> {
    if text.starts_with('[') {
        let address = text.trim_matches(['[', ']']).parse::<core::net::Ipv6Addr>();
        return match address {
            Ok(address) => Ok(format!("[{address}]")),
            Err(_) => Err("the IPv6 address is not valid"),
        };
    }
    let no_host = "it has a character that host names cannot have";
    let ascii = idna::domain_to_ascii_cow(text.as_bytes(), idna::AsciiDenyList::URL)
        .map_err(|_| no_host)?
        .into_owned();
    if ascii.contains([',', '(', ')', '$', '"', '\'', ';', '&', '=', '`']) {
        return Err(no_host);
    }
    let mut labels = ascii.rsplit('.');
    let (last, before) = (labels.next().unwrap_or_default(), labels.next());
    if ascii != "*" && last.contains('*') {
        return Err("with * at the end, anyone could register a matching domain");
    }
    if before.is_some_and(|label| label.contains('*') && label != "*") {
        return Err("anyone could register a matching domain; write *. before the domain");
    }
    if ascii
        .split('.')
        .any(|label| label.starts_with("xn--") && label.contains('*'))
    {
        return Err("* cannot be part of an international name");
    }
    Ok(ascii)
}

/// Writes the form that browsers send.
impl fmt::Display for AllowedOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Site { scheme, host, port } = match self {
            Self::Any => return f.write_str("*"),
            Self::Null => return f.write_str("null"),
            Self::Site(site) => site,
        };
        if let Some(scheme) = scheme {
            write!(f, "{scheme}://")?;
        }
        f.write_str(host)?;
        match (port, scheme.as_deref()) {
            (Port::Any, Some(_)) => f.write_str(":*"),
            (Port::Is(Some(port)), scheme) if scheme.and_then(default_port) != Some(*port) => {
                write!(f, ":{port}")
            }
            _ => Ok(()),
        }
    }
}

impl TryFrom<String> for AllowedOrigin {
    type Error = InvalidOrigin;

    fn try_from(text: String) -> Result<Self, InvalidOrigin> {
        text.parse()
    }
}

impl From<AllowedOrigin> for String {
    fn from(allowed: AllowedOrigin) -> Self {
        allowed.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_match_what_browsers_send() {
        for (entry, origin, shown) in [
            ("*", "https://any.example", "*"),
            ("https://example.com", "https://example.com", ""),
            ("https://example.com", "HTTPS://Example.com:443", ""),
            (
                "HTTPS://Example.COM",
                "https://example.com",
                "https://example.com",
            ),
            (
                " https://example.com\n",
                "https://example.com",
                "https://example.com",
            ),
            (
                "https://example.com/",
                "https://example.com",
                "https://example.com",
            ),
            (
                "https://example.com:443",
                "https://example.com",
                "https://example.com",
            ),
            (
                "http://example.com:80/",
                "http://example.com",
                "http://example.com",
            ),
            (
                "wss://example.com",
                "https://example.com",
                "https://example.com",
            ),
            ("https://example.com:8443", "https://example.com:8443", ""),
            ("http://localhost:*", "http://localhost:5173", ""),
            ("https://*.example.com", "https://shop.example.com", ""),
            ("https://*.example.com", "https://a.b.example.com", ""),
            (
                "https://shop-*.pages.example",
                "https://shop-7f3a.pages.example",
                "",
            ),
            (
                "https://münchen.example",
                "https://xn--mnchen-3ya.example",
                "https://xn--mnchen-3ya.example",
            ),
            (
                "*.MÜNCHEN.example",
                "https://a.xn--mnchen-3ya.example",
                "*.xn--mnchen-3ya.example",
            ),
            ("example.com", "https://example.com", ""),
            ("example.com", "http://example.com:3000", ""),
            ("localhost:3000", "http://localhost:3000", ""),
            ("http://[::1]:3000", "http://[::1]:3000", ""),
            ("http://[0:0:0:0:0:0:0:1]", "http://[::1]", "http://[::1]"),
            ("null", "null", ""),
            ("file://", "file://", ""),
            ("file:///", "file://", "file://"),
            ("capacitor://localhost", "capacitor://localhost", ""),
            (
                "chrome-extension://*",
                "chrome-extension://abcdef",
                "chrome-extension://*",
            ),
        ] {
            let allowed: AllowedOrigin = entry.parse().unwrap_or_else(|error| panic!("{error}"));
            assert!(allowed.allows(origin), "{entry} {origin}");
            let shown = if shown.is_empty() { entry } else { shown };
            assert_eq!(allowed.to_string(), shown);
            assert_eq!(allowed.to_string().parse(), Ok(allowed));
        }
    }

    #[test]
    fn other_pages_are_refused() {
        for (entry, origin) in [
            ("https://example.com", "http://example.com"),
            ("https://example.com", "https://example.com:8443"),
            ("https://example.com", "https://example.com.evil.example"),
            ("https://example.com", "null"),
            ("https://*.example.com", "https://example.com"),
            ("https://*.example.com", "https://evilexample.com"),
            ("https://*.example.com", "https://evil.example/.example.com"),
            ("example.com", "https://shop.example.com"),
            ("example.com", "capacitor://example.com"),
            ("example.com", "example.com"),
            ("localhost:3000", "http://localhost:3001"),
            ("null", "https://null"),
            ("file://", "null"),
            ("https://*", "http://example.com"),
            ("https://example.com", "https://example.com:x"),
        ] {
            let allowed: AllowedOrigin = entry.parse().unwrap();
            assert!(!allowed.allows(origin), "{entry} {origin}");
        }
    }

    #[test]
    fn entries_that_match_nothing_or_too_much_are_refused() {
        for (entry, why) in [
            ("", "no host"),
            ("https://", "no host"),
            ("https://example.com/app", "no path"),
            ("https://example.com:https", "port"),
            ("https://user@example.com", "character"),
            ("https://exa mple.com", "character"),
            ("https://a.example,https://b.example", "port"),
            ("(.*).example.com", "character"),
            ("ht*tp://example.com", "scheme"),
            ("https://example.*", "register"),
            ("https://*example.com", "register"),
            ("https://mün*.a.example", "international"),
        ] {
            let error = entry.parse::<AllowedOrigin>().unwrap_err().to_string();
            assert!(error.contains(why), "{entry}: {error}");
        }
    }
}
