//! Verifies one request with one scheme. The signature is checked before the timestamp.

use bytes::Bytes;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq as _;

use super::KeyedScheme;
use crate::context::{SigningInputs, VerificationContext, with_and_without_port};
use crate::documents::KeyDocuments;
use crate::fetched_keys;
use crate::key::VerifyingKey;
use crate::problem::{SignatureProblem, TimestampProblem};
use crate::rejection::Rejection;
use crate::scheme::{Algorithm, ElementRules, RequestField, SigningMethod, TextRules, Time};
use crate::signature;
use crate::timestamp::{self, SignedTime, Window};
use crate::verify::Proof;

/// One scheme, tried on one request.
pub(super) struct SchemeAttempt<'l> {
    pub(super) keyed: &'l KeyedScheme,
    pub(super) window: Window,
    pub(super) now_ms: i64,
    pub(super) documents: &'l dyn KeyDocuments,
}

impl SchemeAttempt<'_> {
    /// Verifies the request in the way that the kind of scheme requires.
    pub(super) fn run(&self, context: &VerificationContext<'_, '_>) -> Result<Proof, Rejection> {
        match &self.keyed.scheme.method {
            SigningMethod::Text(text) => self.verify_text(context, text),
            SigningMethod::Each(text, elements) => self.verify_elements(context, text, elements),
            SigningMethod::Token(rules) => self.verify_token(context, rules),
            SigningMethod::Message(rules) => self.verify_message(context, rules),
            SigningMethod::Chain(rules) => self.verify_chain(context, rules),
        }
    }

    /// Verifies a batch in which each element has its own signature. All of them must be valid.
    fn verify_elements(
        &self,
        context: &VerificationContext<'_, '_>,
        text: &TextRules,
        elements: &ElementRules,
    ) -> Result<Proof, Rejection> {
        let json = context.lazy.json().ok_or(SignatureProblem::Missing)?;

        let mut proof = Proof::new(Vec::new(), self.keyed.scheme.coverage());
        let mut times = Vec::new();
        for element in signature::signed_elements(context, elements)? {
            let lineage = element.lineage(json);
            let element_context = VerificationContext {
                element: lineage.last().copied(),
                ..*context
            };
            let of_element = self.verify_text(&element_context, text)?;
            proof.signed.extend(of_element.signed);
            times.extend(of_element.signed_time);
        }

        // The request's time is that of its worst element. Otherwise a fresh element would carry a
        // captured old one in.
        let badness = |time: &SignedTime| (time.stale.is_some(), time.drift_ms);
        proof.signed_time = times.into_iter().max_by_key(badness);
        Ok(proof)
    }

    /// Verifies the usual kind of scheme, which signs a text that is put together from parts of the
    /// request.
    fn verify_text(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &TextRules,
    ) -> Result<Proof, Rejection> {
        let scheme = &self.keyed.scheme;
        let signatures = signature::find(
            context,
            &scheme.signature,
            &self.keyed.label,
            scheme.algorithm,
        )?;
        let timestamp = match &rules.time {
            Some(time) => Some((time, time_text(context, time)?)),
            None => None,
        };

        // Several secrets are active during a rotation, and any of them may have signed.
        let fetched_key = self.fetched_key(context, rules)?;
        let keys = self
            .keyed
            .keys
            .iter()
            .filter(|(secret, _)| secret.is_active_at(self.now_ms))
            .map(|(_, key)| key)
            .chain(&fetched_key);

        let inputs = SigningInputs {
            timestamp: timestamp.as_ref().map_or(b"", |(_, text)| text),
            ..SigningInputs::default()
        };
        let Some(signed) = self.find_signed_text(context, rules, inputs, keys, &signatures)? else {
            // A real sender never signs an invalid timestamp, so report the format as the problem.
            if let Some((time, text)) = &timestamp
                && !timestamp::is_readable(text, time.unit)
            {
                return Err(SignatureProblem::Malformed.into());
            }
            return Err(SignatureProblem::WrongSignature.into());
        };
        if let Some(field) = &rules.body_hash {
            check_body_hash(context, field)?;
        }

        // Only now is the timestamp known to be the sender's, so only now can it be called too old.
        let mut proof = Proof::new(signed, scheme.coverage());
        if let Some((time, text)) = timestamp {
            if is_repeated_header(context, &time.spot) {
                return Err(TimestampProblem::Repeated.into());
            }
            let signed_time = timestamp::read(&text, time.unit, self.window, self.now_ms)?;
            proof.signed_time = Some(signed_time);
        }
        Ok(proof)
    }

    /// Tries each key and URL spelling. Returns the signed text if a signature matches.
    fn find_signed_text<'k>(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &TextRules,
        inputs: SigningInputs<'_>,
        keys: impl Iterator<Item = &'k VerifyingKey>,
        signatures: &[Vec<u8>],
    ) -> Result<Option<Vec<Bytes>>, Rejection> {
        let scheme = &self.keyed.scheme;
        let request = &context.lazy.request;
        let urls = if rules.url_ports {
            with_and_without_port(request.url)
        } else {
            vec![request.url.to_owned()]
        };

        for key in keys {
            for url in &urls {
                let inputs = SigningInputs {
                    url,
                    key: key.plain(),
                    ..inputs
                };
                let mut signed = context.pieces(&rules.signed, inputs)?;
                if scheme.algorithm.allows_length_extension() && !is_utf8(&signed) {
                    return Err(SignatureProblem::Malformed.into());
                }

                if key.verifies(scheme.algorithm, &signed, signatures) {
                    // Such a scheme signs no text. The body is added so that different requests get
                    // different digests.
                    if scheme.algorithm == Algorithm::Equals {
                        signed.push(request.body.clone());
                    }
                    return Ok(Some(signed));
                }
            }
        }
        Ok(None)
    }

    /// Returns the key of the request's certificate, if the scheme uses certificates.
    fn fetched_key(
        &self,
        context: &VerificationContext<'_, '_>,
        text: &TextRules,
    ) -> Result<Option<VerifyingKey>, Rejection> {
        let Some(rules) = &text.certificate else {
            return Ok(None);
        };

        let document = fetched_keys::document(rules, context, "")?;
        let Some(pem) = self.documents.find(&document) else {
            return Err(Rejection::KeyNeeded(Box::new(document)));
        };

        let spki = fetched_keys::certified_key(&pem, rules, self.documents, self.now_ms)?;
        let key = VerifyingKey::from_spki(&spki).ok_or(SignatureProblem::UntrustedKey)?;
        Ok(Some(key))
    }
}

/// Compares the body's SHA-256 with a field of the request.
pub(super) fn check_body_hash(
    context: &VerificationContext<'_, '_>,
    field: &RequestField,
) -> Result<(), SignatureProblem> {
    let given = context.value(field)?.ok_or(SignatureProblem::Missing)?;
    if is_hash_of(context.lazy.request.body, &given) {
        Ok(())
    } else {
        Err(SignatureProblem::WrongSignature)
    }
}

/// Returns whether `given` is the body's SHA-256, in hex digits of either case.
pub(super) fn is_hash_of(body: &[u8], given: &[u8]) -> bool {
    let hash = hex::encode(Sha256::digest(body));
    given.to_ascii_lowercase().ct_eq(hash.as_bytes()).into()
}

/// Returns whether a field is a header that the request has more than once.
fn is_repeated_header(context: &VerificationContext<'_, '_>, field: &RequestField) -> bool {
    let RequestField::Header(name) = field else {
        return false;
    };
    let values = context.lazy.request.headers.get_all(name);
    values.iter().nth(1).is_some()
}

/// Returns whether the joined pieces are valid UTF-8, which prevents length extension attacks.
///
/// An attacker who knows the plain hash of a key and a text can compute the hash of a longer text.
/// That text must include the hash's padding, which starts with the byte 0x80. No UTF-8 character
/// starts with that byte.
fn is_utf8(pieces: &[Bytes]) -> bool {
    std::str::from_utf8(&pieces.concat()).is_ok()
}

/// Returns the timestamp as it was received.
/// The signed text needs it, so a missing timestamp is a signature error.
fn time_text(
    context: &VerificationContext<'_, '_>,
    time: &Time,
) -> Result<Vec<u8>, SignatureProblem> {
    let values = context.values(&time.spot)?;
    let value = values.first().ok_or(SignatureProblem::Missing)?;

    let is_whole_value = time.entries.separator.is_empty() && time.entries.label.is_empty();
    if is_whole_value {
        return Ok(value.to_vec());
    }
    signature::labelled(&time.entries, value)
        .map(<[u8]>::to_vec)
        .ok_or(SignatureProblem::Malformed)
}
