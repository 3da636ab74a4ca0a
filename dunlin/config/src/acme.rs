//! The values of the keys with which `dunlin server` orders its certificate.

use std::str::FromStr;

use clap::Arg;
use serde::{Deserializer, Serialize};
use url::{Host, Url};

use crate::key::prelude::*;

/// A domain as a certificate has it: in lower case and ASCII, without a final dot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Domain(pub(crate) String);

/// An e-mail address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Email(pub(crate) String);

/// The URL of an ACME directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Directory(pub(crate) String);

/// A list whose flag must not be empty: an unset variable of a shell would otherwise turn TLS off.
pub(crate) struct Domains;

impl Syntax<Vec<Domain>> for Domains {
    const VALUE_NAME: &'static str = "DOMAINS";

    fn parse(text: &str) -> Result<Vec<Domain>, String> {
        let list: Vec<Domain> = List::parse(text)?;
        if list.is_empty() {
            return Err("expected a domain such as ws.example.com".into());
        }
        Ok(list)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Domain>, D::Error> {
        List::read(from)
    }

    fn flag(flag: Arg) -> Arg {
        flag.action(clap::ArgAction::Append)
    }

    fn join(first: Vec<Domain>, second: Vec<Domain>) -> Vec<Domain> {
        List::join(first, second)
    }

    fn is_absent(domains: &Vec<Domain>) -> bool {
        domains.is_empty()
    }
}

impl FromStr for Domain {
    type Err = String;

    /// Also reads a URL, if nothing but its path is dropped.
    fn from_str(text: &str) -> Result<Self, String> {
        let refuse = |why: &str| Err(format!("{text:?} {why}"));
        let no_domain = "is not a domain such as ws.example.com";
        let no_address = "is an IP address; expected a domain that leads to it";
        if text.contains('*') {
            return refuse("is a wildcard, which cannot be checked at port 443; list each domain");
        }
        if text.parse::<std::net::IpAddr>().is_ok() {
            return refuse(no_address);
        }
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let url = match Url::parse(&format!("https://{rest}")) {
            Ok(url) if !url.authority().contains('@') => url,
            _ => return refuse(no_domain),
        };
        let Some(Host::Domain(name)) = url.host() else {
            return refuse(no_address);
        };
        if url.port().is_some() {
            return refuse(
                "has a port; the authority checks port 443, and `listen` sets the port of this server",
            );
        }
        let name = name.strip_suffix('.').unwrap_or(name);
        let is_label = |label: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
            (1..=63).contains(&label.len())
                && label.bytes().all(is_allowed)
                && label.trim_matches('-') == label
        };
        if name.len() > 253 || !name.contains('.') || !name.split('.').all(is_label) {
            return refuse(no_domain);
        }
        Ok(Self(name.to_owned()))
    }
}

impl FromStr for Email {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let address = text.strip_prefix("mailto:").unwrap_or(text);
        let is_part = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_graphic() && !"@,;<>?".contains(c);
            !part.is_empty() && part.chars().all(is_allowed)
        };
        match address.split_once('@') {
            Some((user, host)) if is_part(user) && is_part(host) => Ok(Self(address.to_owned())),
            _ => Err("expected one address in ASCII, such as ops@example.com"),
        }
    }
}

impl FromStr for Directory {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let url = Url::parse(text).ok().filter(|url| {
            url.scheme() == "https"
                && !url.authority().contains('@')
                && url.as_str().parse::<hyper::Uri>().is_ok()
        });
        url.map(|url| Self(url.into()))
            .ok_or("expected a URL without a user, such as https://ca.example.com/directory")
    }
}

#[cfg(test)]
mod tests {
    use gateway::Http2;
    use gateway::tls::{Source, acme};

    use super::*;
    use crate::file::File;
    use crate::{Clients, Gateway, Single};

    fn file(text: &str) -> File {
        File::parse(&format!("data = 'd'\nname = 'n'\n{text}")).unwrap()
    }

    #[test]
    fn domains_are_read_as_people_type_them() {
        for text in [
            "ws.example.com",
            "WS.Example.COM.",
            "https://ws.example.com/",
            "wss://ws.example.com:443/app/key",
        ] {
            assert_eq!(text.parse(), Ok(Domain("ws.example.com".into())), "{text}");
        }
        let international = "bücher.example".parse();
        assert_eq!(international, Ok(Domain("xn--bcher-kva.example".into())));
    }

    #[test]
    fn names_that_get_no_certificate_are_refused_with_the_reason() {
        for (text, reason) in [
            ("*.example.com", "wildcard"),
            ("192.0.2.1", "IP address"),
            ("2001:db8::1", "IP address"),
            ("https://[2001:db8::1]/", "IP address"),
            ("ws.example.com:6001", "has a port"),
            ("ops@example.com", "not a domain"),
            ("localhost", "not a domain"),
            ("true", "not a domain"),
            ("a_b.example.com", "not a domain"),
            ("a..example.com", "not a domain"),
            ("-a.example.com", "not a domain"),
            (" , ", "expected a domain"),
        ] {
            let problem = Domains::parse(text).unwrap_err();
            assert!(problem.contains(reason), "{text}: {problem}");
        }
    }

    #[test]
    fn acme_changes_defaults_and_no_explicit_setting() {
        let clients = |text: &str| Single::from_file(&file(text)).unwrap().clients;
        let shown = |clients: &Clients| {
            (
                clients.listen.port(),
                clients.connections.http2(),
                clients.scheme(),
            )
        };
        assert_eq!(shown(&clients("acme = ''")), (6001, Http2::All, "http"));
        let ordered = clients("acme = ['b.example', 'a.example, B.example.']");
        assert_eq!(shown(&ordered), (443, Http2::Requests, "https"));
        let Some(Source::Acme(ordered)) = ordered.tls else {
            panic!("it orders none")
        };
        let scope = ordered.scope;
        assert_eq!(scope.domains, ["b.example", "a.example"]);
        assert_eq!(scope.directory, acme::LETS_ENCRYPT);
        let explicit = clients("acme = 'a.example'\nhttp2 = 'all'\nlisten = '[::]:8443'");
        assert_eq!(shown(&explicit), (8443, Http2::All, "https"));
    }

    #[test]
    fn settings_that_would_have_no_effect_are_refused() {
        for (text, reason) in [
            ("acme_email = 'a@b.example'", "acme is not"),
            ("acme = 'a.example'\ntls_cert = 'c'\ntls_key = 'k'", "both"),
        ] {
            let problem = Single::from_file(&file(text)).unwrap_err();
            assert!(problem.contains(reason), "{problem}");
        }
        let problem = Gateway::from_file(&file("acme = 'a.example'")).unwrap_err();
        assert!(problem.contains("only `dunlin server`"), "{problem}");
        for text in ["acme_directory = 'http://a/dir'", "acme_email = 'a@b, c@d'"] {
            assert!(File::parse(text).is_err(), "{text}");
        }
    }
}
