//! The headers `X-Forwarded-For`, `-Proto`, `-Host` and `-Port`, which no standard describes.
//!
//! Each is either a list that every proxy extends, or a single value from the outermost proxy. A list must have one
//! value per address, and a single value applies to all hops. Any other length is ambiguous and invalidates all four
//! headers.

use http::HeaderMap;

use super::{Hop, Proto, is_host, is_obfuscated, parse_address};

/// Parses the headers into hops. Returns `None` if any is malformed.
pub(super) fn read(headers: &HeaderMap) -> Option<Vec<Hop>> {
    let mut addresses = list(headers, "x-forwarded-for", |text| {
        if is_obfuscated(text) {
            Some(None)
        } else {
            parse_address(text, true).map(Some)
        }
    })?;
    let protos = list(headers, "x-forwarded-proto", Proto::parse)?;
    let hosts = list(headers, "x-forwarded-host", |text| {
        is_host(text).then(|| text.to_owned())
    })?;
    let ports = list(headers, "x-forwarded-port", port)?;
    if addresses.is_empty() {
        if protos.is_empty() && hosts.is_empty() && ports.is_empty() {
            return Some(Vec::new());
        }
        addresses.push(None);
    }
    let len = addresses.len();
    let (protos, hosts, ports) = (
        spread(protos, len)?,
        spread(hosts, len)?,
        spread(ports, len)?,
    );
    let fields = addresses.into_iter().zip(protos).zip(hosts).zip(ports);
    let hop = |(((address, proto), host), port)| Hop {
        address,
        proto,
        host,
        port,
    };
    Some(fields.map(hop).collect())
}

/// Reads all values of a header as one list.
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

fn port(text: &str) -> Option<u16> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|port| is_number && *port > 0)
}
