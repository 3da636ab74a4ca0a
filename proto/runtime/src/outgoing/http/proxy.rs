//! Which proxy a request goes through, by the variables that curl and Node.js programs read.
//!
//! A proxy is often what keeps the URLs of tenants away from internal addresses. So if its
//! variable cannot be used, requests fail instead of going directly. The matcher of hyper-util
//! drops such a value silently, and knows neither ports nor `*.` in `NO_PROXY`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Uri;
use hyper::header::HeaderValue;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// The proxies of the environment. By default, there is none.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    http: Option<Result<Proxy, String>>,
    https: Option<Result<Proxy, String>>,
    exceptions: Vec<Exception>,
    /// What is set and has no effect.
    warnings: Vec<String>,
}

/// One proxy. It is displayed without its credentials.
#[derive(Debug, Clone)]
pub struct Proxy {
    variable: String,
    /// Scheme, host and port.
    pub(super) address: Uri,
    /// The value of `Proxy-Authorization`.
    pub credentials: Option<HeaderValue>,
}

/// An entry of `NO_PROXY`.
#[derive(Debug, Clone)]
struct Exception {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Debug, Clone)]
enum Hosts {
    All,
    Network(IpNet),
    /// With its subdomains.
    Domain(String),
}

impl Proxies {
    /// Reads variables that are not empty. A name in lower case wins over one in upper case.
    pub fn of(variables: &BTreeMap<String, String>) -> Self {
        let mut warnings = Vec::new();
        let [http, https, all, no] =
            ["http_proxy", "https_proxy", "all_proxy", "no_proxy"].map(|name| {
                let upper = variables.get_key_value(&name.to_uppercase());
                let lower = variables.get_key_value(name);
                if let (Some((ignored, other)), Some((_, value))) = (upper, lower)
                    && other != value
                {
                    warnings.push(format!(
                        "{ignored} is ignored, because {name} has another value"
                    ));
                }
                lower.or(upper)
            });
        let mut exceptions = Vec::new();
        let entries = no
            .into_iter()
            .flat_map(|(_, list)| list.split([',', ' ', '\t', '\n']));
        for (place, entry) in entries.filter(|entry| !entry.is_empty()).enumerate() {
            match Exception::parse(&entry.to_lowercase()) {
                Some(exception) => exceptions.push(exception),
                None => warnings.push(format!(
                    "entry {} of NO_PROXY is ignored: expected a host, a domain or a network such \
                     as 10.0.0.0/8, with or without :PORT",
                    place + 1
                )),
            }
        }
        let proxy = |(name, value): (&String, &String)| Proxy::parse(name, value);
        Self {
            http: http.or(all).map(proxy),
            https: https.or(all).map(proxy),
            exceptions,
            warnings,
        }
    }

    /// Logs the way of `requests`, such as "webhooks", and what is set and has no effect.
    pub fn log(&self, requests: &str) {
        for (scheme, proxy) in [("http", &self.http), ("https", &self.https)] {
            match proxy {
                Some(Ok(proxy)) => tracing::info!(
                    "{requests} to {scheme}:// go through {proxy}, except to the hosts in NO_PROXY"
                ),
                Some(Err(problem)) => {
                    tracing::warn!("{requests} to {scheme}:// will fail: {problem}")
                }
                None => {}
            }
        }
        if self.http.is_some() || self.https.is_some() {
            self.warnings
                .iter()
                .for_each(|warning| tracing::warn!("{warning}"));
        }
    }

    /// The proxy for a URL, or why it cannot be used.
    pub fn to(&self, url: &Uri) -> Result<Option<&Proxy>, String> {
        let proxy = if is_tls(url) { &self.https } else { &self.http };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']', '.']);
        let is_direct = || {
            self.exceptions
                .iter()
                .any(|exception| exception.covers(host, port(url)))
        };
        let proxy = proxy.as_ref().filter(|_| !is_direct());
        proxy
            .map(|proxy| proxy.as_ref().map_err(Clone::clone))
            .transpose()
    }
}

/// Whether a URL names this machine.
pub fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']', '.']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

pub(super) fn is_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

pub(super) fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if is_tls(url) { 443 } else { 80 })
}

impl Proxy {
    /// The error does not repeat the value, which may have a password.
    fn parse(variable: &str, value: &str) -> Result<Self, String> {
        let unusable = || {
            format!(
                "{variable} cannot be used: expected http://HOST:PORT or https://HOST:PORT, optionally with USER:PASSWORD@ and special characters as %XX; SOCKS is not supported. NO_PROXY=* sends all requests directly"
            )
        };
        let scheme = if value.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{value}")).map_err(|_| unusable())?;
        // With `/`, `?` or `#` in a password, its beginning would count as the port.
        if !["http", "https"].contains(&url.scheme()) || &url[Position::BeforePath..] != "/" {
            return Err(unusable());
        }
        let host = &url[Position::BeforeHost..Position::AfterPort];
        let credentials = url.authority().contains('@').then(|| {
            let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let pair = BASE64_STANDARD.encode(percent_decode_str(&pair).collect::<Vec<u8>>());
            let mut value = HeaderValue::try_from(format!("Basic {pair}")).expect("it is ASCII");
            value.set_sensitive(true);
            value
        });
        Ok(Self {
            variable: variable.to_owned(),
            address: format!("{}://{host}", url.scheme())
                .parse()
                .map_err(|_| unusable())?,
            credentials,
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = (self.address.host().unwrap_or_default(), port(&self.address));
        write!(f, "the proxy {host}:{port} ({})", self.variable)
    }
}

impl Exception {
    fn parse(entry: &str) -> Option<Self> {
        if let Some(hosts) = Hosts::parse(entry) {
            return Some(Self { hosts, port: None });
        }
        let (hosts, port) = entry.rsplit_once(':')?;
        Some(Self {
            hosts: Hosts::parse(hosts)?,
            port: Some(port.parse().ok()?),
        })
    }

    fn covers(&self, host: &str, port: u16) -> bool {
        let has_host = match &self.hosts {
            Hosts::All => true,
            Hosts::Network(network) => host.parse().is_ok_and(|ip: IpAddr| network.contains(&ip)),
            Hosts::Domain(domain) => {
                let before = host.strip_suffix(domain.as_str());
                before.is_some_and(|before| before.is_empty() || before.ends_with('.'))
            }
        };
        has_host && self.port.is_none_or(|own| own == port)
    }
}

impl Hosts {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        let address = text.trim_matches(['[', ']']).parse::<IpAddr>();
        if let Some(network) = address.ok().map(IpNet::from).or_else(|| text.parse().ok()) {
            return Some(Self::Network(network));
        }
        let domain = text.strip_prefix('*').unwrap_or(text).trim_matches('.');
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        (!domain.is_empty() && domain.bytes().all(fits)).then(|| Self::Domain(domain.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Proxies::of(&variables.iter().map(owned).collect())
    }

    fn route(proxies: &Proxies, url: &str) -> String {
        let proxy = proxies.to(&url.parse().unwrap());
        proxy.map_or_else(
            |why| why,
            |proxy| proxy.map_or("direct".into(), Proxy::to_string),
        )
    }

    #[test]
    fn the_variable_of_the_scheme_wins_and_lower_case_first() {
        let all = proxies(&[
            ("HTTP_PROXY", "a:1"),
            ("http_proxy", "u:p@ss%2F@b:2"),
            ("ALL_PROXY", "https://c/"),
        ]);
        assert_eq!(route(&all, "http://x/"), "the proxy b:2 (http_proxy)");
        assert_eq!(route(&all, "https://x/"), "the proxy c:443 (ALL_PROXY)");
        assert_eq!(all.warnings.len(), 1);
        assert_eq!(
            all.http.unwrap().unwrap().credentials.unwrap(),
            "Basic dTpwQHNzLw=="
        );
        assert_eq!(
            route(&proxies(&[("HTTP_PROXY", "a:1")]), "https://x/"),
            "direct"
        );
    }

    #[test]
    fn exceptions_are_hosts_domains_and_networks_with_or_without_a_port() {
        let list = "A.example, .b.example *.c.example,d:81,10.0.0.0/8,::1,[::2]:81,10.*";
        let some = proxies(&[("all_proxy", "p:1"), ("NO_PROXY", list)]);
        let is_direct = |host: &str| route(&some, &format!("http://{host}/")) == "direct";
        for host in [
            "a.example",
            "x.a.example",
            "b.example",
            "x.c.example",
            "d:81",
            "10.1.2.3",
            "[::1]",
            "[::2]:81",
        ] {
            assert!(is_direct(host), "{host}");
        }
        for host in ["xa.example", "d", "11.0.0.1", "[::2]", "localhost"] {
            assert!(!is_direct(host), "{host}");
        }
        assert!(some.warnings[0].starts_with("entry 8 "), "{some:?}");
        let none = proxies(&[("all_proxy", "socks5://p:1"), ("no_proxy", "*")]);
        assert_eq!(route(&none, "http://127.0.0.1/"), "direct");
    }

    #[test]
    fn an_unusable_proxy_is_not_bypassed_and_not_shown() {
        for value in [
            "socks5://u:hunter2@p:1",
            "http://u:12/hunter2@p",
            "http://u:hunter2#@p",
            "p:port",
        ] {
            let why = route(&proxies(&[("HTTP_PROXY", value)]), "http://x/");
            assert!(
                why.starts_with("HTTP_PROXY cannot be used") && !why.contains("hunter2"),
                "{why}"
            );
        }
    }
}
