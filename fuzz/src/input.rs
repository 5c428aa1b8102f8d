//! Decodes a fuzz input into a request, a key document and the current time.
//!
//! ```text
//! number switches METHOD URL TAIL \n
//! name: value \n …
//! \n
//! body
//! \n\0\n
//! key document
//! ```
//!
//! `number` and `switches` are one byte each, directly followed by the method.
//! Missing parts are empty.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use sekali_verify::{KeyDocument, KeyDocuments, Request};

/// The time for most inputs: 2026-01-01T00:00:01Z.
pub const NOW_MS: i64 = 1_767_225_601_000;

/// Separates the body from the key document.
const DOCUMENT: &[u8] = b"\n\0\n";

/// Further header lines are ignored.
const MAX_HEADERS: usize = 64;

/// A decoded fuzz input.
pub struct Input {
    /// Chooses the source.
    pub number: usize,
    switches: u8,
    method: Method,
    url: String,
    tail: String,
    headers: HeaderMap,
    body: Bytes,
    /// The input's key document.
    pub documents: Documents,
}

/// Returns the same key document for every URL.
pub struct Documents {
    text: Option<Bytes>,
    checks_certificates: bool,
}

impl KeyDocuments for Documents {
    fn find(&self, _: &KeyDocument) -> Option<Bytes> {
        self.text.clone()
    }

    fn checks_certificates(&self) -> bool {
        self.checks_certificates
    }
}

impl Input {
    /// Decodes an input. Returns `None` if it is too short.
    pub fn split(data: &[u8]) -> Option<Self> {
        let [number, switches, rest @ ..] = data else {
            return None;
        };
        let (head, rest) = split_at(rest, b"\n\n");
        let (body, document) = split_at(rest, DOCUMENT);
        let mut lines = head.split(|byte| *byte == b'\n');
        let first = String::from_utf8_lossy(lines.next()?).into_owned();
        let mut words = first.splitn(3, ' ');
        let method = words.next()?.parse().unwrap_or(Method::POST);
        Some(Self {
            number: usize::from(*number),
            switches: *switches,
            method,
            url: words.next().unwrap_or_default().to_owned(),
            tail: words.next().unwrap_or_default().to_owned(),
            headers: lines.take(MAX_HEADERS).fold(HeaderMap::new(), with_line),
            body: Bytes::copy_from_slice(body),
            documents: Documents {
                text: (!document.is_empty()).then(|| Bytes::copy_from_slice(document)),
                checks_certificates: switches & 1 == 0,
            },
        })
    }

    /// Borrows the request for verification.
    pub fn request(&self) -> Request<'_> {
        Request {
            method: &self.method,
            url: &self.url,
            tail: &self.tail,
            headers: &self.headers,
            body: &self.body,
        }
    }

    /// Returns whether to run the diagnosis, which takes a hundred times as long as verification.
    pub fn is_diagnosed(&self) -> bool {
        self.switches & 0xf0 == 0x40
    }

    /// Returns the time of receipt. Some switches select extreme values.
    pub fn now_ms(&self) -> i64 {
        match self.switches >> 2 & 7 {
            1 => 0,
            2 => i64::MIN,
            3 => i64::MAX,
            _ => NOW_MS,
        }
    }
}

/// Splits at the first separator. Without one, the second part is empty.
pub fn split_at<'d>(data: &'d [u8], separator: &[u8]) -> (&'d [u8], &'d [u8]) {
    let found = data
        .windows(separator.len())
        .position(|part| part == separator);
    match found {
        Some(at) => (&data[..at], &data[at + separator.len()..]),
        None => (data, &[]),
    }
}

fn with_line(mut headers: HeaderMap, line: &[u8]) -> HeaderMap {
    if let Some(colon) = line.iter().position(|byte| *byte == b':') {
        let name = HeaderName::from_bytes(line[..colon].trim_ascii());
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    headers
}
