//! Parses addresses that are more than an IP address and a port.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use clap::Arg;
use ipnet::IpNet;
use proto::app::Secret;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::indirect::Reference;
use super::values::{clean, items};
use crate::key::prelude::*;
use crate::key::scalar::Scalar;

/// The error for an invalid address to listen on.
const LISTEN: &str = "expected IP:PORT, such as 127.0.0.1:6001 or [::1]:6001, or :PORT for all \
    IPv4 addresses; host names are not supported";

/// Parses an address to listen on.
fn to_listen_on(text: &str) -> Result<SocketAddr, String> {
    let all = if text.starts_with(':') { "0.0.0.0" } else { "" };
    format!("{all}{text}")
        .parse()
        .map_err(|_| LISTEN.to_owned())
}

pub(crate) struct ListenAddress;

impl<T: From<SocketAddr>> Syntax<T> for ListenAddress {
    const VALUE_NAME: &'static str = "IP:PORT";

    fn parse(text: &str) -> Result<T, String> {
        to_listen_on(text).map(T::from)
    }
}

/// The setting `listen`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Listen {
    /// The command chooses the IP address.
    Port(u16),
    Address(SocketAddr),
    /// The text before a variable, and its name. The image has no shell that would replace it. It is read
    /// only if no flag overrides the setting.
    Variable(String, String),
}

impl Listen {
    pub(crate) fn or_at(&self, ip: IpAddr) -> Result<SocketAddr, String> {
        match self {
            Self::Port(port) => Ok((ip, *port).into()),
            Self::Address(address) => Ok(*address),
            Self::Variable(before, name) => {
                let variable = Reference::Variable(name.clone());
                match format!("{before}{}", clean(&variable.read()?)).parse() {
                    Ok(Self::Variable(..)) | Err(_) => {
                        Err(format!("{variable} is not a port from 0 to 65535"))
                    }
                    Ok(listen) => listen.or_at(ip),
                }
            }
        }
    }
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.split_once('$') {
            Some((before, name)) => {
                let name = name.trim_matches(['{', '}', '(', ')']);
                let is_name = !name.is_empty()
                    && name
                        .chars()
                        .all(|it| it.is_ascii_alphanumeric() || it == '_');
                is_name.then(|| Self::Variable(before.into(), name.into()))
            }
            None => text
                .parse()
                .map(Self::Port)
                .ok()
                .or(to_listen_on(text).map(Self::Address).ok()),
        };
        parsed.ok_or_else(|| format!("{LISTEN}. A port alone, up to 65535, and $PORT work too"))
    }
}

impl Serialize for Listen {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Port(port) => to.collect_str(port),
            Self::Address(address) => to.collect_str(address),
            Self::Variable(before, name) => to.collect_str(&format_args!("{before}${name}")),
        }
    }
}

/// The file can also have `{ env = "NAME" }`.
pub(crate) struct ListenOrVariable;

impl Syntax<Option<Listen>> for ListenOrVariable {
    const VALUE_NAME: &'static str = "IP:PORT";

    fn parse(text: &str) -> Result<Option<Listen>, String> {
        text.parse().map(Some)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Listen>, D::Error> {
        #[derive(Deserialize)]
        #[serde(
            untagged,
            expecting = "expected an address, a port or { env = \"NAME\" }"
        )]
        enum Written {
            Variable { env: String },
            Other(Scalar),
        }
        let text = match Written::deserialize(from)? {
            Written::Variable { env } => format!("${env}"),
            Written::Other(scalar) => scalar.text()?,
        };
        OptionalText::read(text.into_deserializer())
    }
}

/// The error for an invalid admin address.
const ADMIN: &str = "expected IP:PORT, such as 127.0.0.1:9601, or a port of this machine; host names are not supported";

/// Parses an admin address. A port alone means this port on 127.0.0.1.
pub fn admin(text: &str) -> Result<SocketAddr, String> {
    if let Ok(port) = text.parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    text.parse().map_err(|_| ADMIN.to_owned())
}

pub(crate) struct AdminAddress;

impl Syntax<Option<SocketAddr>> for AdminAddress {
    const VALUE_NAME: &'static str = "IP:PORT";

    fn parse(text: &str) -> Result<Option<SocketAddr>, String> {
        admin(text).map(Some)
    }
}

/// The URLs of the NATS servers, separated by commas. They can contain a password, which
/// only [`BusServers::expose`] shows.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct BusServers(Secret);

/// The error for invalid NATS URLs, which it does not contain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}; expected nats://HOST:PORT or tls://HOST:PORT, separated by commas; in a user or \
     password write @ : / ? # , % as %40 %3A %2F %3F %23 %2C %25, or use a credentials file"
)]
pub struct InvalidServers(&'static str);

impl BusServers {
    /// The URLs with their passwords.
    pub fn expose(&self) -> &str {
        self.0.expose()
    }

    /// Returns an error as a value of the flag, because clap would print an invalid value
    /// with its password.
    pub fn value_or_error(text: &str) -> Result<Result<Self, InvalidServers>, InvalidServers> {
        Ok(text.parse())
    }
}

impl FromStr for BusServers {
    type Err = InvalidServers;

    fn from_str(text: &str) -> Result<Self, InvalidServers> {
        let urls: Vec<&str> = items(text).collect();
        if urls.is_empty() {
            return Err(InvalidServers("no server"));
        }
        for url in &urls {
            check_server(url)?;
        }
        Ok(Self(Secret::new(&urls.join(","))))
    }
}

fn check_server(url: &str) -> Result<(), InvalidServers> {
    let Some((scheme, rest)) = url.split_once("://") else {
        return Err(InvalidServers("not a URL"));
    };
    if !["nats", "tls"].contains(&scheme) {
        return Err(InvalidServers("unknown URL scheme"));
    }
    let (user, server) = rest.rsplit_once('@').unwrap_or(("", rest));
    let odd = |c: char| matches!(c, '@' | '/' | '?' | '#') || c.is_whitespace() || c.is_control();
    let server = server.strip_suffix('/').unwrap_or(server);
    if user.contains(odd) || server.contains(odd) {
        return Err(InvalidServers("invalid character"));
    }
    let port = format!("{server}:4222");
    if server.parse::<HostPort>().is_err() && port.parse::<HostPort>().is_err() {
        return Err(InvalidServers("invalid host or port"));
    }
    Ok(())
}

impl TryFrom<String> for BusServers {
    type Error = InvalidServers;

    fn try_from(text: String) -> Result<Self, InvalidServers> {
        text.parse()
    }
}

/// Masks users and passwords.
impl fmt::Display for BusServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, url) in self.expose().split(',').enumerate() {
            let comma = if i == 0 { "" } else { "," };
            match (url.split_once("://"), url.rsplit_once('@')) {
                (Some((scheme, _)), Some((_, server))) => {
                    write!(f, "{comma}{scheme}://***@{server}")?;
                }
                _ => write!(f, "{comma}{url}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for BusServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Serialize for BusServers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The setting `bus`. A flag leaves its error here, because clap would print the value with its password.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UncheckedServers(pub(crate) Result<BusServers, InvalidServers>);

impl Default for UncheckedServers {
    fn default() -> Self {
        Self("nats://127.0.0.1:4222".parse())
    }
}

impl Serialize for UncheckedServers {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.as_ref().ok().serialize(to)
    }
}

pub(crate) struct Urls;

impl Syntax<UncheckedServers> for Urls {
    const VALUE_NAME: &'static str = "URL";

    fn parse(text: &str) -> Result<UncheckedServers, String> {
        Ok(UncheckedServers(text.parse()))
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<UncheckedServers, D::Error> {
        let servers: Option<BusServers> = Joined::read(from)?;
        Ok(servers.map(Ok).map(UncheckedServers).unwrap_or_default())
    }

    fn flag(flag: Arg) -> Arg {
        secret(flag)
    }
}

/// Networks of proxies, separated by commas, or `none`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct TrustedProxies(pub Vec<IpNet>);

/// The error for an invalid network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid network of proxies: expected ADDRESS or ADDRESS/BITS, separated by commas, \
     such as 10.0.0.0/8,fd00::1, or none if there are no proxies"
)]
pub(crate) struct InvalidProxies(String);

impl FromStr for TrustedProxies {
    type Err = InvalidProxies;

    fn from_str(text: &str) -> Result<Self, InvalidProxies> {
        if text.trim().eq_ignore_ascii_case("none") {
            return Ok(Self(Vec::new()));
        }
        let network = |part: &str| {
            let single = |part: &str| part.parse().ok().map(|ip: IpAddr| IpNet::from(ip));
            let network = part.parse().ok().or_else(|| single(part));
            // Trusting every address would let each client choose its own address.
            let network = network.filter(|network: &IpNet| network.prefix_len() > 0);
            network.ok_or_else(|| InvalidProxies(part.chars().take(100).collect()))
        };
        let networks = items(text).map(network).collect::<Result<Vec<_>, _>>()?;
        if networks.is_empty() {
            return Err(InvalidProxies(String::new()));
        }
        Ok(Self(networks))
    }
}

impl TryFrom<String> for TrustedProxies {
    type Error = InvalidProxies;

    fn try_from(text: String) -> Result<Self, InvalidProxies> {
        text.parse()
    }
}

impl From<TrustedProxies> for String {
    fn from(proxies: TrustedProxies) -> Self {
        let networks: Self = proxies
            .0
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",");
        if networks.is_empty() {
            "none".into()
        } else {
            networks
        }
    }
}

/// An address whose host may be a name: `HOST:PORT`, IPv6 in brackets.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostPort {
    host: String,
    port: u16,
}

/// The error for an invalid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an address: expected HOST:PORT, such as node-1.example:7601 or [::1]:7601")]
pub struct InvalidAddress(String);

impl HostPort {
    /// Whether the address is `0.0.0.0` or `[::]`, to which no other machine can connect.
    pub(crate) fn is_unspecified(&self) -> bool {
        self.host
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip.is_unspecified())
    }
}

impl FromStr for HostPort {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let invalid = || InvalidAddress(text.chars().take(300).collect());
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host_is_fine = match bare {
            Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
            None => is_host(host),
        };
        if !host_is_fine || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let port = port.parse().ok().filter(|port| *port > 0);
        Ok(Self {
            host: bare.unwrap_or(host).to_owned(),
            port: port.ok_or_else(invalid)?,
        })
    }
}

/// A DNS name or an IPv4 address.
fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    text.len() <= 253 && text.trim_end_matches('.').split('.').all(is_label)
}

impl TryFrom<String> for HostPort {
    type Error = InvalidAddress;

    fn try_from(text: String) -> Result<Self, InvalidAddress> {
        text.parse()
    }
}

impl From<HostPort> for String {
    fn from(address: HostPort) -> Self {
        address.to_string()
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_of_the_bus_are_shown_nowhere() {
        let servers: BusServers = "nats://user:hunter2@a:4222, tls://token@[::1],nats://c"
            .parse()
            .unwrap();
        let shown = "nats://***@a:4222,tls://***@[::1],nats://c";
        assert_eq!(servers.to_string(), shown);
        assert_eq!(format!("{servers:?}"), shown);
        assert_eq!(
            serde_json::to_string(&servers).unwrap(),
            format!("{shown:?}")
        );
        assert_eq!(
            servers.expose(),
            "nats://user:hunter2@a:4222,tls://token@[::1],nats://c"
        );
        assert!("nats://a:4222/".parse::<BusServers>().is_ok());
        for text in [
            "",
            "hunter2",
            "nats://",
            "http://hunter2",
            " , ",
            "nats://u:hun,ter2@a",
            "nats://u:hun/ter2@a",
            "nats://u:hun@ter2@a",
            "nats://a:hunter2",
            "nats://a/hunter2",
            "nats://a//",
        ] {
            let why = text.parse::<BusServers>().unwrap_err().to_string();
            assert!(!why.contains("ter2"), "{why}");
            assert!(why.contains("nats://HOST:PORT"), "{why}");
        }
    }

    #[test]
    fn listen_takes_a_port_alone_and_all_addresses() {
        let read = |text: &str| {
            Ok(text
                .parse::<Listen>()?
                .or_at([127, 0, 0, 1].into())?
                .to_string())
        };
        for (text, address) in [
            ("8080", "127.0.0.1:8080"),
            (":8080", "0.0.0.0:8080"),
            ("[::]:0", "[::]:0"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ] {
            assert_eq!(read(text), Ok::<_, String>(address.into()));
        }
        for text in [
            "",
            ":",
            "65536",
            "::1",
            "localhost:1",
            "1.2.3.4",
            "80/tcp",
            "${PORT:-1}",
        ] {
            assert!(read(text).unwrap_err().starts_with(LISTEN), "{text}");
        }
        assert!(
            read(":${PATH}")
                .unwrap_err()
                .contains("variable PATH is not a port")
        );
        assert!(read("$NO_SUCH_PORT").unwrap_err().contains("NO_SUCH_PORT"));
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for text in ["a:1", "node-1.example:7601", "127.0.0.1:65535", "[::1]:7"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        for text in [
            "", "a", ":1", "a:", "a:0", "a:x", "a:+1", "a:65536", "a b:1", "::1:7", "[a]:7",
            "a..b:1", "u@a:1",
        ] {
            assert!(text.parse::<HostPort>().is_err(), "{text:?}");
        }
        for (text, unspecified) in [("0.0.0.0:1", true), ("[::]:1", true), ("a:1", false)] {
            assert_eq!(
                text.parse::<HostPort>().unwrap().is_unspecified(),
                unspecified
            );
        }
    }
}
