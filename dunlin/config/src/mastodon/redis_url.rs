//! The parts of a URL of Redis. Unlike a general parser, this one accepts a password whose
//! special characters are not encoded, unless the URL could then mean something else.

use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;

const EXPECTED: &str = "expected redis://USER:PASSWORD@HOST:PORT/DB, rediss://… or unix:///PATH, with special characters of the password as %XX";

/// A URL, decoded.
#[derive(Default)]
pub(super) struct Url {
    pub(super) has_tls: bool,
    /// Its parts, then its query and its fragment, in the form of parameters. The first of a
    /// name counts.
    pub(super) parameters: Vec<(String, String)>,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = match text.split_once(':') {
            _ if text.starts_with("//") => ("redis", &text[2..]),
            _ if text.starts_with('/') => ("unix", text),
            Some((scheme, rest)) if rest.starts_with("//") => (scheme, &rest[2..]),
            Some((scheme, rest)) if scheme.ends_with("unix") => (scheme, rest),
            Some(_) => ("redis", text),
            None => return Err(EXPECTED),
        };
        let (has_tls, is_unix) = match scheme.to_lowercase().replace("valkey", "redis").as_str() {
            "redis" | "tcp" => (false, false),
            "rediss" | "redis+tls" | "redis+ssl" | "tls" | "ssl" => (true, false),
            "unix" | "redis+unix" => (false, true),
            _ => return Err(EXPECTED),
        };
        // The login ends at the first `@` after which a valid address follows.
        let splits = rest
            .match_indices('@')
            .map(|(at, _)| (&rest[..at], &rest[at + 1..]));
        let parameters = [("", rest)]
            .into_iter()
            .chain(splits)
            .find_map(|(login, address)| {
                Some([of_login(login)?, of_address(address, is_unix)?].concat())
            });
        let parameters = parameters.ok_or(EXPECTED)?;
        Ok(Self {
            has_tls,
            parameters,
        })
    }
}

/// Divides `HOST`, `HOST:PORT`, `[IPV6]:PORT` or `IPV6`. A missing port is empty.
pub(super) fn host_and_port(text: &str) -> Option<(&str, &str)> {
    let is_ipv6 = |host: &str| host.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok();
    let (host, port) = text
        .rsplit_once(':')
        .filter(|_| !is_ipv6(text))
        .unwrap_or((text, ""));
    let is_name = !host.is_empty()
        && host
            .chars()
            .all(|letter| letter.is_alphanumeric() || "-._".contains(letter));
    let is_valid = (is_name || is_ipv6(host)) && (port.is_empty() || port.parse::<u16>().is_ok());
    is_valid.then(|| (host.trim_matches(['[', ']']), port))
}

fn of_login(login: &str) -> Option<Vec<(String, String)>> {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    // Such a login is more likely a wrong address whose query contains an `@`.
    let has_query = password
        .split_once('?')
        .is_some_and(|(_, query)| query.contains('='));
    if has_query || user.contains(['/', '?', '#']) {
        return None;
    }
    decoded(&[("username", user), ("password", password)])
}

fn of_address(address: &str, is_unix: bool) -> Option<Vec<(String, String)>> {
    let (address, fragment) = address.split_once('#').unwrap_or((address, ""));
    let (address, query) = address.split_once('?').unwrap_or((address, ""));
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    if fragment.contains('@') || names.any(|name| name.contains('@')) {
        return None;
    }
    let mut parameters = if is_unix {
        let path = address.strip_prefix("localhost").unwrap_or(address);
        decoded(&[("path", Some(path).filter(|path| path.starts_with('/'))?)])?
    } else {
        let (place, database) = address.split_once('/').unwrap_or((address, ""));
        let (host, port) = if place.is_empty() {
            ("", "")
        } else {
            host_and_port(place)?
        };
        let database = database.trim_matches('/');
        if !database.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        decoded(&[("host", host), ("port", port), ("db", database)])?
    };
    parameters.extend(url::form_urlencoded::parse(query.as_bytes()).into_owned());
    match fragment {
        "" => {}
        "insecure" => parameters.push(("insecure".into(), "true".into())),
        _ => parameters.push(("#…".into(), fragment.into())),
    }
    Some(parameters)
}

/// Leaves out empty parts.
fn decoded(parts: &[(&str, &str)]) -> Option<Vec<(String, String)>> {
    let parts = parts.iter().filter(|(_, value)| !value.is_empty());
    parts
        .map(|&(name, value)| {
            Some((
                name.into(),
                percent_decode_str(value).decode_utf8().ok()?.into(),
            ))
        })
        .collect()
}
