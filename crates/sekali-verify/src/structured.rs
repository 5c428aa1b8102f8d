//! Structured fields (RFC 9651), the format of the message signature and digest headers.

use http::HeaderMap;
use sfv::{BareItem, Dictionary, InnerList, Parser};

use crate::problem::SignatureProblem;

/// Parses a header as a dictionary.
pub(crate) fn dictionary(headers: &HeaderMap, name: &str) -> Result<Dictionary, SignatureProblem> {
    let values: Vec<&[u8]> = headers
        .get_all(name)
        .iter()
        .map(http::HeaderValue::as_bytes)
        .collect();
    if values.is_empty() {
        return Err(SignatureProblem::Missing);
    }
    Parser::new(&values.join(&b", "[..]))
        .parse()
        .map_err(|_| SignatureProblem::Malformed)
}

/// Returns a parameter's value if it is a string.
pub(crate) fn text<'i>(input: &'i InnerList, name: &str) -> Option<&'i str> {
    match input.params.get(name)? {
        BareItem::String(text) => Some(text.as_str()),
        _ => None,
    }
}
