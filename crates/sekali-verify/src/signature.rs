//! Finds the signatures in a request and decodes them.
//!
//! This module works on raw field values and limits the number of entries. It does not know what is signed.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use crate::context::VerificationContext;
use crate::key::decode_base64;
use crate::problem::SignatureProblem;
use crate::scheme::{Algorithm, Encoding, Entries, RequestField, Signature};

/// Secret rotation needs two entries, and parallel signature versions a few more. More than this indicates an attack.
const MAX_ENTRIES: usize = 16;

/// DocuSign numbers its headers up to 100, one for each active key.
const MAX_NUMBERED: usize = 100;

/// Collects the well-formed signatures of one request.
pub(crate) fn find(
    context: &VerificationContext<'_, '_>,
    signature: &Signature,
    label: &str,
    algorithm: Algorithm,
) -> Result<Vec<Vec<u8>>, SignatureProblem> {
    let limit = match signature.spot {
        RequestField::Numbered(_) => MAX_NUMBERED,
        _ => MAX_ENTRIES,
    };
    let mut found = Vec::with_capacity(1);
    let (mut seen, mut is_missing, mut has_other_key) = (0, true, false);
    for value in context.values(&signature.spot)? {
        // A blank value counts as missing.
        is_missing &= value.trim_ascii().is_empty();
        for entry in entries(&signature.entries, &value) {
            seen += 1;
            if seen > limit {
                return Err(SignatureProblem::TooMany);
            }
            has_other_key |= names_another_key(&signature.entries.label, entry);
            let text = strip_label(entry, label, signature.entries.label_optional);
            found.extend(text.and_then(|text| decode(signature.encoding, algorithm, text)));
        }
    }
    match found.len() {
        _ if is_missing => Err(SignatureProblem::Missing),
        0 if has_other_key => Err(SignatureProblem::UntrustedKey),
        0 => Err(SignatureProblem::Malformed),
        _ => Ok(found),
    }
}

/// Returns whether an entry has the label's format, whatever value replaces the label's `{setting}` placeholder.
fn names_another_key(label: &str, entry: &[u8]) -> bool {
    let Some((_, end)) = label.rsplit_once('}') else {
        return false;
    };
    !end.is_empty() && entry.windows(end.len()).any(|part| part == end.as_bytes())
}

/// Returns the value of the entries with the label, such as the `1` in `t=1,v1=…`, if they all agree. Persona repeats
/// the time for each secret. If the label is empty, returns the first entry.
pub(crate) fn labelled<'v>(format: &Entries, value: &'v [u8]) -> Option<&'v [u8]> {
    let mut texts =
        entries(format, value).filter_map(|entry| strip_label(entry, &format.label, false));
    let first = texts.next()?;
    let is_one = format.label.is_empty() || texts.all(|text| text == first);
    is_one.then_some(first)
}

fn entries<'v>(entries: &Entries, value: &'v [u8]) -> impl Iterator<Item = &'v [u8]> {
    let is_separator = move |byte: &u8| entries.separator.as_bytes().contains(byte);
    value
        .split(is_separator)
        .map(<[u8]>::trim_ascii)
        .filter(|entry| !entry.is_empty())
}

/// Strips the label from an entry. Returns `None` if the entry lacks a required label.
fn strip_label<'v>(entry: &'v [u8], label: &str, is_optional: bool) -> Option<&'v [u8]> {
    let label = label.as_bytes();
    let Some((front, text)) = entry.split_at_checked(label.len()) else {
        return is_optional.then_some(entry);
    };
    // HTTP authentication scheme names are case-insensitive (RFC 9110 §11.1).
    let is_labelled = match label.last() {
        Some(b' ') => front.eq_ignore_ascii_case(label),
        _ => front == label,
    };
    if is_labelled {
        Some(text)
    } else {
        is_optional.then_some(entry)
    }
}

/// Decodes a signature. Returns `None` if its encoding or length is wrong.
fn decode(encoding: Encoding, algorithm: Algorithm, text: &[u8]) -> Option<Vec<u8>> {
    let bytes = match encoding {
        Encoding::Hex => hex::decode(text).ok()?,
        Encoding::Base64 => decode_base64(text)?,
        Encoding::Base64url => BASE64_URL_SAFE_NO_PAD.decode(text).ok()?,
        Encoding::Text => text.to_vec(),
    };
    let has_length = match algorithm.signature_bytes() {
        Some(len) => bytes.len() == len,
        None => !bytes.is_empty(),
    };
    has_length.then_some(bytes)
}

pub(crate) fn encode(encoding: Encoding, bytes: &[u8]) -> Vec<u8> {
    match encoding {
        Encoding::Hex => hex::encode(bytes).into_bytes(),
        Encoding::Base64 => base64::prelude::BASE64_STANDARD.encode(bytes).into_bytes(),
        Encoding::Base64url => BASE64_URL_SAFE_NO_PAD.encode(bytes).into_bytes(),
        Encoding::Text => bytes.to_vec(),
    }
}
