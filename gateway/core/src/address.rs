//! The address of a client behind any number of proxies.

use ::core::net::{IpAddr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;

/// The unit of limits per address: an IPv4 address, or an IPv6 network of 64 bits, which one
/// customer usually has (RFC 6177).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Origin(pub IpAddr);

impl Origin {
    /// The unit that contains an address.
    pub fn of(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = u128::from(address) >> 64 << 64;
                IpAddr::V6(Ipv6Addr::from(network))
            }
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// The address of a client. If the peer is a trusted proxy, the address is in `X-Forwarded-For`.
/// Each proxy appends the address of its own peer there, so the search begins at the end and stops
/// at the first address that is not a trusted proxy. Clients can invent everything before it.
///
/// `forwarded`: the values of that header, in order. The search also stops at an invalid address.
pub fn client_address<'a>(
    peer: IpAddr,
    forwarded: impl DoubleEndedIterator<Item = &'a str>,
    trusted: &[IpNet],
) -> IpAddr {
    let is_trusted = |address: &IpAddr| trusted.iter().any(|network| network.contains(address));
    let mut client = peer.to_canonical();
    let hops = forwarded.rev().flat_map(|value| value.rsplit(','));
    for hop in hops {
        if !is_trusted(&client) {
            break;
        }
        match read(hop.trim()) {
            Some(address) => client = address.to_canonical(),
            None => break,
        }
    }
    client
}

/// Parses an address in the forms that proxies write: bare, in brackets, or with a port.
fn read(text: &str) -> Option<IpAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let address = bare.unwrap_or(text).parse().ok();
    address.or_else(|| {
        text.parse()
            .ok()
            .map(|with_port: SocketAddr| with_port.ip())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn client(peer: &str, forwarded: &[&str]) -> String {
        let trusted = ["10.0.0.0/8", "fd00::/8"].map(|network| network.parse().unwrap());
        let peer = peer.parse().unwrap();
        client_address(peer, forwarded.iter().copied(), &trusted).to_string()
    }

    #[test]
    fn the_header_of_an_untrusted_peer_is_ignored() {
        assert_eq!(client("1.2.3.4", &[]), "1.2.3.4");
        assert_eq!(client("1.2.3.4", &["5.6.7.8"]), "1.2.3.4");
        assert_eq!(client("::ffff:1.2.3.4", &["5.6.7.8"]), "1.2.3.4");
    }

    #[test]
    fn the_last_untrusted_address_is_the_client() {
        assert_eq!(client("10.0.0.1", &["5.6.7.8"]), "5.6.7.8");
        assert_eq!(client("10.0.0.1", &["9.9.9.9, 5.6.7.8"]), "5.6.7.8");
        assert_eq!(
            client("10.0.0.1", &["9.9.9.9, 5.6.7.8,10.0.0.2"]),
            "5.6.7.8"
        );
        assert_eq!(client("10.0.0.1", &["5.6.7.8", "10.0.0.2"]), "5.6.7.8");
        assert_eq!(client("::ffff:10.0.0.1", &["5.6.7.8"]), "5.6.7.8");
        assert_eq!(client("fd00::1", &["[2001:db8::1]:443"]), "2001:db8::1");
        assert_eq!(client("fd00::1", &["[2001:db8::1]"]), "2001:db8::1");
        assert_eq!(client("fd00::1", &["1.2.3.4:5"]), "1.2.3.4");
    }

    /// Google's load balancer appends its own address after that of the client.
    #[test]
    fn a_balancer_that_names_itself_is_no_client_if_it_is_trusted() {
        let seen = |trusted: &[&str], forwarded: &str| {
            let trusted: Vec<IpNet> = trusted
                .iter()
                .map(|address| address.parse().unwrap())
                .collect();
            let peer = "35.191.3.4".parse().unwrap();
            client_address(peer, [forwarded].into_iter(), &trusted).to_string()
        };
        let (networks, balancer) = (["35.191.0.0/16", "130.211.0.0/22"], "198.51.100.7/32");
        let all = [networks[0], networks[1], balancer];
        assert_eq!(seen(&all, "203.0.113.9, 198.51.100.7"), "203.0.113.9");
        assert_eq!(
            seen(&all, "9.9.9.9,203.0.113.9,198.51.100.7"),
            "203.0.113.9"
        );
        assert_eq!(seen(&networks, "203.0.113.9,198.51.100.7"), "198.51.100.7");
    }

    #[test]
    fn an_invalid_address_ends_the_search() {
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &["1.2.3.4, unknown"]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &["1.2.3.4, _x, 10.0.0.9"]), "10.0.0.9");
        assert_eq!(client("10.0.0.1", &[""]), "10.0.0.1");
    }

    #[test]
    fn networks_of_ipv6_count_as_one() {
        let origin = |text: &str| Origin::of(text.parse().unwrap());
        assert_eq!(origin("2001:db8::1"), origin("2001:db8::ffff:2"));
        assert_ne!(origin("2001:db8::1"), origin("2001:db8:0:1::1"));
        assert_ne!(origin("1.2.3.4"), origin("1.2.3.5"));
        assert_eq!(origin("1.2.3.4"), origin("::ffff:1.2.3.4"));
    }

    proptest! {
        #[test]
        fn arbitrary_headers_never_panic(values in prop::collection::vec(".{0,60}", 0..4)) {
            client("10.0.0.1", &values.iter().map(String::as_str).collect::<Vec<_>>());
        }
    }
}
