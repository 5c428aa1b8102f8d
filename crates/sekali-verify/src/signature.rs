//! Finds the signatures in a request and decodes them.
//!
//! This module works on raw field values and limits the number of entries.
//! It does not know what is signed.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use crate::batch::{Element, elements};
use crate::context::VerificationContext;
use crate::key::decode_base64;
use crate::problem::SignatureProblem;
use crate::scheme::{Algorithm, ElementRules, Encoding, Entries, RequestField, Signature};

/// Secret rotation needs two entries, and parallel signature versions a few more.
/// More than this indicates an attack.
const MAX_ENTRIES: usize = 16;

/// DocuSign numbers its headers up to 100, one for each active key.
const MAX_NUMBERED: usize = 100;

/// Collects the well-formed signatures of one request.
/// `label` is the scheme's label, with its settings filled in.
///
/// Entries with another label or a wrong encoding are skipped, so one usable entry is enough.
///
/// Example: with the label `v1=`, the header `t=1767225600,v1=…,v1=…,v0=…` yields two signatures.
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

    let mut signatures = Vec::with_capacity(1);
    let mut entry_count = 0;
    let mut has_value = false;
    let mut has_other_key = false;
    for value in context.values(&signature.spot)? {
        // A blank value counts as missing.
        if !value.trim_ascii().is_empty() {
            has_value = true;
        }

        for entry in entries(&signature.entries, &value) {
            entry_count += 1;
            if entry_count > limit {
                return Err(SignatureProblem::TooMany);
            }
            if names_another_key(&signature.entries.label, entry) {
                has_other_key = true;
            }
            if let Some(text) = strip_label(entry, label, signature.entries.label_optional)
                && let Some(decoded) = decode(signature.encoding, algorithm, text)
            {
                signatures.push(decoded);
            }
        }
    }

    if !has_value {
        return Err(SignatureProblem::Missing);
    }
    if signatures.is_empty() {
        return Err(if has_other_key {
            SignatureProblem::UntrustedKey
        } else {
            SignatureProblem::Malformed
        });
    }
    Ok(signatures)
}

/// Finds the elements of a batch that must each have a signature. The body must be valid JSON.
///
/// Those are the elements of `each`, and any other that the source's `batch` makes an event of.
///
/// Example: `each` is `/items/*`, and `batch` also has `/extra/*`. Then `/extra/0` needs its own
/// signature. With `/items/*/parts/*` in `batch`, a part needs none, since it is inside an item.
pub(crate) fn signed_elements(
    context: &VerificationContext<'_, '_>,
    rules: &ElementRules,
) -> Result<Vec<Element>, SignatureProblem> {
    let find = |patterns| match elements(context.lazy.request.body, patterns) {
        Ok(found) => Ok(found.unwrap_or_default()),
        Err(_) => Err(SignatureProblem::TooMany),
    };
    let mut signed = find(std::slice::from_ref(&rules.pattern))?;

    // Otherwise a body without elements would pass without any signature.
    if signed.is_empty() {
        return Err(SignatureProblem::Missing);
    }

    let is_batch = rules.batch_when.iter().all(|when| context.holds(when));
    if is_batch && !rules.batch.is_empty() {
        // Both lists are in the order of the body, and no two elements of one list overlap.
        let mut events = find(&rules.batch)?;
        events.retain(|event| {
            let next = signed.partition_point(|other| other.bytes.end <= event.bytes.start);
            let overlaps = |other: &Element| other.bytes.start < event.bytes.end;
            !signed.get(next).is_some_and(overlaps)
        });
        signed.extend(events);
    }
    Ok(signed)
}

/// Returns whether an entry has the label's format, whatever value replaces the label's `{setting}`
/// placeholder.
///
/// Example: the label is `{public_key}|`. An entry with a `|` names some key. If no entry has the
/// configured one, the sender has used another key, which is a more useful error than a malformed
/// signature.
fn names_another_key(label_template: &str, entry: &[u8]) -> bool {
    let Some((_, suffix)) = label_template.rsplit_once('}') else {
        return false;
    };
    !suffix.is_empty()
        && entry
            .windows(suffix.len())
            .any(|part| part == suffix.as_bytes())
}

/// Returns the value of the entries with the label, such as the `1` in `t=1,v1=…`, if they all
/// agree. Persona repeats the time for each secret. If the label is empty, returns the first entry.
pub(crate) fn labelled<'v>(format: &Entries, value: &'v [u8]) -> Option<&'v [u8]> {
    let mut texts =
        entries(format, value).filter_map(|entry| strip_label(entry, &format.label, false));
    let first = texts.next()?;
    let is_unambiguous = format.label.is_empty() || texts.all(|text| text == first);
    if is_unambiguous { Some(first) } else { None }
}

/// Splits a field's value into its entries, trimmed and without the empty ones.
fn entries<'v>(format: &Entries, value: &'v [u8]) -> impl Iterator<Item = &'v [u8]> {
    let is_separator = move |byte: &u8| format.separator.as_bytes().contains(byte);
    value
        .split(is_separator)
        .map(<[u8]>::trim_ascii)
        .filter(|entry| !entry.is_empty())
}

/// Strips the label from an entry. Returns `None` if the entry lacks a required label.
fn strip_label<'v>(entry: &'v [u8], label: &str, is_optional: bool) -> Option<&'v [u8]> {
    let label = label.as_bytes();
    if let Some((prefix, text)) = entry.split_at_checked(label.len()) {
        // A label that ends in a space, such as `Bearer `, is the name of an HTTP authentication
        // scheme. Those are case-insensitive (RFC 9110 §11.1).
        let has_label = if label.last() == Some(&b' ') {
            prefix.eq_ignore_ascii_case(label)
        } else {
            prefix == label
        };
        if has_label {
            return Some(text);
        }
    }

    if is_optional { Some(entry) } else { None }
}

/// Decodes a signature. Returns `None` if its encoding or length is wrong.
fn decode(encoding: Encoding, algorithm: Algorithm, text: &[u8]) -> Option<Vec<u8>> {
    let bytes = match encoding {
        Encoding::Hex => hex::decode(text).ok()?,
        Encoding::Base64 => decode_base64(text)?,
        Encoding::Base64url => BASE64_URL_SAFE_NO_PAD.decode(text).ok()?,
        Encoding::Text => text.to_vec(),
    };

    let has_valid_length = match algorithm.signature_bytes() {
        Some(len) => bytes.len() == len,
        None => !bytes.is_empty(),
    };
    if has_valid_length { Some(bytes) } else { None }
}

/// Encodes a signature as its sender writes it.
pub(crate) fn encode(encoding: Encoding, bytes: &[u8]) -> Vec<u8> {
    match encoding {
        Encoding::Hex => hex::encode(bytes).into_bytes(),
        Encoding::Base64 => base64::prelude::BASE64_STANDARD.encode(bytes).into_bytes(),
        Encoding::Base64url => BASE64_URL_SAFE_NO_PAD.encode(bytes).into_bytes(),
        Encoding::Text => bytes.to_vec(),
    }
}
