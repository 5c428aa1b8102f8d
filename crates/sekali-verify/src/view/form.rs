//! Decodes form fields using the form's declared character set.

use std::borrow::Cow;

use encoding_rs::Encoding;
use percent_encoding::percent_decode;

use crate::request::{Pairs, Request};

/// Parses a form. Valid UTF-8 is read as UTF-8 regardless of the declared character set. Some
/// clients mislabel it as ISO-8859-1, and text in another character set is hardly ever valid UTF-8.
pub(super) fn parse<'a>(request: &Request<'a>) -> Pairs<'a> {
    let pairs: Pairs<'a> = form_urlencoded::parse(request.body).collect();
    match charset(request, &pairs) {
        Some(encoding) if percent_decode(request.body).decode_utf8().is_err() => request
            .body
            .split(|byte| *byte == b'&')
            .filter(|field| !field.is_empty())
            .map(|field| {
                let mut parts = field
                    .splitn(2, |byte| *byte == b'=')
                    .map(|part| decode(part, encoding));
                (
                    parts.next().unwrap_or_default(),
                    parts.next().unwrap_or_default(),
                )
            })
            .collect(),
        _ => pairs,
    }
}

/// Finds the declared character set: in `Content-Type`, or else in the fields that browsers
/// (`_charset_`) and PayPal (`charset`) send.
fn charset(request: &Request<'_>, pairs: &Pairs<'_>) -> Option<&'static Encoding> {
    request
        .headers
        .get(http::header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .split(';')
        .filter_map(|parameter| parameter.split_once('='))
        .chain(pairs.iter().map(|(name, value)| (&**name, &**value)))
        .filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset") || *name == "_charset_")
        .find_map(|(_, label)| Encoding::for_label(label.trim_matches([' ', '"']).as_bytes()))
}

fn decode<'a>(part: &[u8], encoding: &'static Encoding) -> Cow<'a, str> {
    let spaced: Vec<u8> = part
        .iter()
        .map(|byte| if *byte == b'+' { b' ' } else { *byte })
        .collect();
    let bytes: Vec<u8> = percent_decode(&spaced).collect();
    Cow::Owned(encoding.decode_without_bom_handling(&bytes).0.into_owned())
}
