//! The settings with which `dunlin server` orders its certificate.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use gateway::core::acme::Scope;
use gateway::tls::acme;
use schemars::JsonSchema;
use serde::Serialize;
use url::{Host, Url};

use crate::file::File;
use crate::http2::Http2;
use crate::keys::AcmeKeys;
use crate::values::List;
use crate::{Clients, outgoing};

/// A domain as a certificate has it: in lower case and ASCII, without a final dot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Domain(String);

/// An e-mail address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Email(String);

/// The URL of an ACME directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Directory(String);

/// Settings of a server that orders its certificate. Without domains, it orders none.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct Acme {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    acme: Vec<Domain>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    acme_email: Option<Email>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    acme_directory: Option<Directory>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acme_ca: Option<PathBuf>,
}

impl AcmeKeys {
    pub(crate) fn has_domains(&self) -> bool {
        self.acme.iter().any(|list| !list.0.is_empty())
    }
}

impl Acme {
    pub(crate) fn from_file(file: &File) -> Result<Self, String> {
        let keys = &file.acme;
        let mut domains: Vec<Domain> = Vec::new();
        for domain in keys.acme.iter().flat_map(|list| &list.0) {
            if !domains.contains(domain) {
                domains.push(domain.clone());
            }
        }
        let others = [
            ("acme_email", keys.acme_email.is_some()),
            ("acme_directory", keys.acme_directory.is_some()),
            ("acme_ca", keys.acme_ca.is_some()),
        ];
        if domains.is_empty()
            && let Some((key, _)) = others.iter().find(|(_, is_set)| *is_set)
        {
            return Err(format!(
                "{key} is set and acme is not; name the domain with --acme DOMAIN"
            ));
        }
        if !domains.is_empty() && file.clients.tls_cert.is_some() {
            return Err(
                "acme and tls_cert are both set; the certificate is either ordered or read from files, so remove one of them".into(),
            );
        }
        let default = || {
            keys.has_domains()
                .then(|| Directory(acme::LETS_ENCRYPT.into()))
        };
        Ok(Self {
            acme: domains,
            acme_email: keys.acme_email.clone(),
            acme_directory: keys.acme_directory.clone().or_else(default),
            acme_ca: keys.acme_ca.clone(),
        })
    }

    /// With domains, gives the clients their certificate, and the defaults that browsers need.
    pub(crate) fn apply(&self, file: &File, data: &Path, clients: &mut Clients) {
        let Some(Directory(directory)) = self.acme_directory.clone() else {
            return;
        };
        if file.clients.listen.is_none() {
            clients.listen = (std::net::Ipv4Addr::UNSPECIFIED, acme::CHECKED_PORT).into();
        }
        clients.http2 = file.clients.http2.unwrap_or(Http2::Requests);
        let domains = self.acme.iter().map(|domain| domain.0.clone()).collect();
        clients.acme = Some(acme::Config {
            scope: Scope { directory, domains },
            email: self.acme_email.clone().map(|email| email.0),
            ca: self.acme_ca.clone(),
            folder: data.join("acme"),
            proxies: outgoing::proxies(),
        });
    }
}

/// Reads the flag. An empty one, as from an unset variable of a shell, must not turn TLS off.
pub(crate) fn domains(text: &str) -> Result<List<Domain>, String> {
    let list: List<Domain> = text.parse()?;
    if list.0.is_empty() {
        return Err("expected a domain such as ws.example.com".into());
    }
    Ok(list)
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
    use super::*;
    use crate::{Gateway, Single};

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
            let problem = domains(text).unwrap_err();
            assert!(problem.contains(reason), "{text}: {problem}");
        }
    }

    #[test]
    fn acme_changes_defaults_and_no_explicit_setting() {
        let clients = |text: &str| Single::from_file(&file(text)).unwrap().clients;
        let shown = |clients: &Clients| (clients.listen.port(), clients.http2, clients.scheme());
        assert_eq!(shown(&clients("acme = ''")), (6001, Http2::All, "http"));
        let ordered = clients("acme = ['b.example', 'a.example, B.example.']");
        assert_eq!(shown(&ordered), (443, Http2::Requests, "https"));
        let scope = ordered.acme.unwrap().scope;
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
