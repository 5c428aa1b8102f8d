//! Finds the sender's address and the URL that it called, behind reverse proxies.
//!
//! A sender can forge forwarding headers, so only entries written by trusted proxies count. They
//! are followed hop by hop from the connection's peer towards the sender, up to the first untrusted
//! address. Malformed headers are ignored. This module never refuses a request.
//!
//! Example: `10.0.0.0/8` is trusted. The peer `10.0.0.1` sends
//! `X-Forwarded-For: 192.0.2.1, 198.51.100.7, 10.0.0.2`. The sender is `198.51.100.7`. It is not
//! trusted, so it may have made up `192.0.2.1`.

use std::net::{IpAddr, SocketAddr};

use axum::extract::ConnectInfo;
use http::header::HOST;
use http::request::Parts;
use http::{Extensions, HeaderMap, Uri};
use sekali_sources::Addresses;

use super::ReceiverOptions;

mod forwarded;
mod x_forwarded;

/// One proxy's report of the request that it received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Hop {
    /// The proxy's client, unless the proxy hides it.
    address: Option<IpAddr>,
    proto: Option<Proto>,
    host: Option<String>,
    /// The port to use if the host has none.
    port: Option<u16>,
}

/// The sender of a request, as far as trusted proxies vouch for it.
struct TracedSender {
    address: IpAddr,
    /// The report of the outermost trusted proxy, which has seen the URL that the sender called.
    hop: Option<Hop>,
}

/// The URL scheme of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proto {
    Http,
    Https,
}

impl Proto {
    fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Https]
            .into_iter()
            .find(|proto| text.eq_ignore_ascii_case(proto.name()))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

/// Returns the sender's address: the first untrusted one, starting from the peer.
pub(crate) fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &Addresses) -> IpAddr {
    find_sender(peer, headers, trusted).address
}

/// Returns the absolute URL that the sender called.
/// Path and query are copied from the request byte for byte.
///
/// The peer is read from the request's extensions.
/// If neither the request nor the configuration names a host, the URL has none.
pub(crate) fn public_url(parts: &Parts, config: &ReceiverOptions) -> String {
    let target = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    if let Some(base) = &config.public_url {
        return format!("{base}{target}");
    }

    let hop = peer(&parts.extensions)
        .and_then(|peer| find_sender(peer.ip(), &parts.headers, &config.trusted_proxies).hop)
        .unwrap_or_default();
    let proto = hop.proto.unwrap_or(Proto::Http);
    let host = hop.host.unwrap_or_else(|| host(&parts.headers, &parts.uri));
    let port = match hop.port {
        Some(port) if port != proto.default_port() && !has_port(&host) => format!(":{port}"),
        _ => String::new(),
    };
    [proto.name(), "://", &host, &port, target].concat()
}

/// Finds the sender through both kinds of headers.
/// For the URL, `Forwarded` takes precedence over `X-Forwarded-*`.
fn find_sender(peer: IpAddr, headers: &HeaderMap, trusted: &Addresses) -> TracedSender {
    let peer = peer.to_canonical();
    let peer_itself = TracedSender {
        address: peer,
        hop: None,
    };
    if !trusted.contains(peer) {
        return peer_itself;
    }

    let forwarded_hops = forwarded::read(headers).unwrap_or_default();
    let x_forwarded_hops = x_forwarded::read(headers).unwrap_or_default();
    let forwarded_has_address = forwarded_hops.iter().any(|hop| hop.address.is_some());
    let x_forwarded_has_address = x_forwarded_hops.iter().any(|hop| hop.address.is_some());
    let by_forwarded = walk(peer, forwarded_hops, trusted);
    let by_x_forwarded = walk(peer, x_forwarded_hops, trusted);

    if !forwarded_has_address {
        return TracedSender {
            address: by_x_forwarded.address,
            hop: by_forwarded.hop.or(by_x_forwarded.hop),
        };
    }

    // A proxy that supports one kind of header passes the other on unchecked.
    // If the two name different senders, either could be forged, so both are ignored.
    if x_forwarded_has_address && by_forwarded.address != by_x_forwarded.address {
        return peer_itself;
    }
    by_forwarded
}

/// Walks from the peer towards the sender while a trusted proxy reports the next hop.
///
/// Each proxy appends its hop, so the list is read from its end.
fn walk(peer: IpAddr, hops: Vec<Hop>, trusted: &Addresses) -> TracedSender {
    let mut sender = TracedSender {
        address: peer,
        hop: None,
    };
    for hop in hops.into_iter().rev() {
        let client = hop.address;
        sender.hop = Some(hop);
        // If a proxy hides its client, the proxy's own address is the best that is known.
        let Some(client) = client else {
            break;
        };
        sender.address = client.to_canonical();
        if !trusted.contains(sender.address) {
            break;
        }
    }
    sender
}

/// Returns the request's host, or an empty string if it has several `Host` headers.
fn host(headers: &HeaderMap, uri: &Uri) -> String {
    let mut hosts = headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => host.to_str().unwrap_or_default(),
        (None, _) => uri.authority().map_or("", |authority| authority.as_str()),
        _ => "",
    }
    .to_owned()
}

/// Returns whether a host has a port. Colons in a bracketed IPv6 address do not count.
fn has_port(host: &str) -> bool {
    host.rsplit(']')
        .next()
        .is_some_and(|rest| rest.contains(':'))
}

/// Parses an address with an optional port.
/// An IPv6 address needs brackets unless `is_bare_allowed`.
fn parse_address(text: &str, is_bare_allowed: bool) -> Option<IpAddr> {
    let (address, rest) = match text.strip_prefix('[') {
        Some(text) => {
            let (address, rest) = text.split_once(']')?;
            (IpAddr::V6(address.parse().ok()?), rest)
        }
        None if is_bare_allowed && text.matches(':').count() > 1 => {
            (IpAddr::V6(text.parse().ok()?), "")
        }
        None => {
            let (address, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
            (IpAddr::V4(address.parse().ok()?), rest)
        }
    };

    let has_valid_port = rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port);
    if has_valid_port { Some(address) } else { None }
}

/// Returns whether this is a numeric or obfuscated port (RFC 7239).
fn is_port(text: &str) -> bool {
    let is_obfuscated = text.starts_with('_');
    let is_number = (1..=5).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    is_obfuscated || is_number
}

/// Returns whether this is `unknown` or an obfuscated identifier (RFC 7239) instead of an address.
fn is_obfuscated(text: &str) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    // The port is optional, so a missing one is replaced by a valid one.
    let (name, port) = text.split_once(':').unwrap_or((text, "0"));
    let is_identifier = name.len() > 1 && name.starts_with('_') && name.bytes().all(is_name_byte);
    (is_identifier || name.eq_ignore_ascii_case("unknown")) && is_port(port)
}

/// Returns whether this is a host with an optional port.
fn is_host(text: &str) -> bool {
    !text.contains('@')
        && text
            .parse::<http::uri::Authority>()
            .is_ok_and(|authority| !authority.host().is_empty())
}

/// Returns the peer address that Sekali's server or axum attached to the request.
pub(super) fn peer(extensions: &Extensions) -> Option<SocketAddr> {
    extensions.get::<SocketAddr>().copied().or_else(|| {
        extensions
            .get::<ConnectInfo<SocketAddr>>()
            .map(|info| info.0)
    })
}

#[cfg(test)]
mod tests;
