//! The headers `X-Forwarded-For`, `-Proto`, `-Host` and `-Port`, which no standard describes.
//!
//! Each is either a list that every proxy extends, or a single value from the outermost proxy. A
//! list must have one value per address, and a single value applies to all hops. Any other length
//! is ambiguous and invalidates all four headers.

use http::HeaderMap;

use super::{Hop, Proto, is_host, is_obfuscated, parse_address};

/// Parses the headers into hops. Returns `None` if any is malformed.
pub(super) fn read(headers: &HeaderMap) -> Option<Vec<Hop>> {
    let mut hops = list(headers, "x-forwarded-for", hop_of_address)?;
    let protos = list(headers, "x-forwarded-proto", Proto::parse)?;
    let hosts = list(headers, "x-forwarded-host", host)?;
    let ports = list(headers, "x-forwarded-port", port)?;

    // A proxy may describe the URL without naming its client. That is one hop without an address.
    if hops.is_empty() {
        if protos.is_empty() && hosts.is_empty() && ports.is_empty() {
            return Some(Vec::new());
        }
        hops.push(Hop::default());
    }

    let len = hops.len();
    for (hop, proto) in hops.iter_mut().zip(spread(protos, len)?) {
        hop.proto = proto;
    }
    for (hop, host) in hops.iter_mut().zip(spread(hosts, len)?) {
        hop.host = host;
    }
    for (hop, port) in hops.iter_mut().zip(spread(ports, len)?) {
        hop.port = port;
    }
    Some(hops)
}

/// Parses one value of `X-Forwarded-For`. An obfuscated value is a hop without an address.
fn hop_of_address(text: &str) -> Option<Hop> {
    let mut hop = Hop::default();
    if !is_obfuscated(text) {
        hop.address = Some(parse_address(text, true)?);
    }
    Some(hop)
}

/// Reads all values of a header as one list. Returns `None` if `read` refuses any of them.
fn list<T>(headers: &HeaderMap, name: &str, read: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    let mut values = Vec::new();
    for value in headers.get_all(name) {
        let texts = value.to_str().ok()?.split(',').map(str::trim);
        for text in texts.filter(|text| !text.is_empty()) {
            values.push(read(text)?);
        }
    }
    Some(values)
}

/// Returns one value per hop, or `None` if the number of values does not fit.
fn spread<T: Clone>(values: Vec<T>, len: usize) -> Option<Vec<Option<T>>> {
    match values.as_slice() {
        [] => Some(vec![None; len]),
        [value] => Some(vec![Some(value.clone()); len]),
        values if values.len() == len => Some(values.iter().cloned().map(Some).collect()),
        _ => None,
    }
}

fn host(text: &str) -> Option<String> {
    if is_host(text) {
        Some(text.to_owned())
    } else {
        None
    }
}

fn port(text: &str) -> Option<u16> {
    // `parse` alone would accept a leading `+`.
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|port| is_number && *port > 0)
}
