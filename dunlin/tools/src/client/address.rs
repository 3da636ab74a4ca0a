//! Parses the address of a server from a flag or a variable. Pure.

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;
use clap::{Arg, Command};
use dunlin_config::values::clean;
use hyper::http::uri::Authority;

use crate::terminal::one_line;

/// A server's address: `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Server {
    /// Host and port as in the URL.
    pub(super) authority: String,
    pub(super) host: String,
    pub(super) port: u16,

    pub(crate) is_tls: bool,
    /// A file with the only certificate to trust, instead of the authorities of the process.
    pub(crate) trusted: Option<PathBuf>,
}

impl FromStr for Server {
    type Err = String;

    /// The scheme is optional, and so is the host: `127.0.0.1:6001` and `6001` are
    /// values of `--listen` and `--admin`. `ws` and `wss`, which Pusher's libraries
    /// use, mean the same address. An error does not contain a password.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = clean(text);
        if text.contains('@') {
            return Err(
                "the address of a server cannot contain a user or a password; give the app with \
                 --app or DUNLIN_APP"
                    .into(),
            );
        }
        let expected = |what: &str| {
            format!(
                "{:?} {what}; expected an address such as http://127.0.0.1:6001",
                one_line(text)
            )
        };
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "http" | "ws" => false,
            "https" | "wss" => true,
            _ => return Err(expected("does not start with http:// or https://")),
        };
        let rest = rest.trim_end_matches('/');
        if rest.contains(['/', '?', '#']) {
            return Err(expected("contains more than a host and a port"));
        }
        let port_alone = rest.strip_prefix(':').unwrap_or(rest);
        let rest = match port_alone.parse::<u16>() {
            Ok(port) => format!("127.0.0.1:{port}"),
            Err(_) => rest.to_owned(),
        };
        let authority: Authority = rest.parse().map_err(|_| expected("is not an address"))?;
        let host = authority.host();
        let port = match rest[host.len()..].trim_start_matches(':') {
            "" if is_tls => 443,
            "" => 80,
            port => port.parse().map_err(|_| expected("has an invalid port"))?,
        };
        if host.is_empty() {
            return Err(expected("has no host"));
        }
        Ok(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            authority: rest,
            port,
            is_tls,
            trusted: None,
        })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority)
    }
}

/// Reads the address for clap, whose own parser would print an invalid value. The
/// value may contain a password.
#[derive(Debug, Clone)]
pub(crate) struct ServerParser;

impl ValueParserFactory for Server {
    type Parser = ServerParser;

    fn value_parser() -> ServerParser {
        ServerParser
    }
}

impl TypedValueParser for ServerParser {
    type Value = Server;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Server, clap::Error> {
        value.to_string_lossy().parse().map_err(|problem| {
            let name = argument.and_then(Arg::get_long).unwrap_or("url");
            let message = format!("--{name}: {problem}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_type_them() {
        for (text, host, port, shown) in [
            (
                "http://127.0.0.1:6001",
                "127.0.0.1",
                6001,
                "http://127.0.0.1:6001",
            ),
            ("http://[::1]:7/", "::1", 7, "http://[::1]:7"),
            ("127.0.0.1:6001", "127.0.0.1", 6001, "http://127.0.0.1:6001"),
            (
                " localhost:6001/ \r\n",
                "localhost",
                6001,
                "http://localhost:6001",
            ),
            ("\"http://a.example\"", "a.example", 80, "http://a.example"),
            ("HTTP://a:1", "a", 1, "http://a:1"),
            ("ws://a:1", "a", 1, "http://a:1"),
            ("https://a", "a", 443, "https://a"),
            ("wss://a:8443//", "a", 8443, "https://a:8443"),
            ("6001", "127.0.0.1", 6001, "http://127.0.0.1:6001"),
            (":6001", "127.0.0.1", 6001, "http://127.0.0.1:6001"),
        ] {
            let server: Server = text.parse().unwrap_or_else(|e| panic!("{text:?}: {e}"));
            assert_eq!(
                (server.host.as_str(), server.port),
                (host, port),
                "{text:?}"
            );
            assert_eq!(server.to_string(), shown);
        }
    }

    #[test]
    fn invalid_addresses_are_refused_with_the_reason() {
        for (text, word) in [
            ("", "not an address"),
            ("http://", "not an address"),
            ("http://:x", "port"),
            ("ftp://a", "http://"),
            ("http://a/b", "more than a host"),
            ("http://a?b", "more than a host"),
            ("a:99999", "port"),
            ("a:b", "port"),
            ("a b", "not an address"),
            ("http://u:hunter2@a", "--app"),
        ] {
            let problem = text.parse::<Server>().unwrap_err();
            assert!(problem.contains(word), "{text:?}: {problem}");
            assert!(!problem.contains("hunter2"), "{problem}");
        }
    }
}
