//! For every valid vector, flipping any bit of the signed content or the signature must fail
//! verification.

use bytes::Bytes;
use http::HeaderValue;
use sekali_verify::{
    Coverage, Preset, Request, RequestField, Scheme, Secret, Verifier, Verify as _,
};

use super::{Case, Outcome, VECTORS, text};

fn flip(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}

fn verifies(case: &Case<'_>, request: &Request<'_>) -> bool {
    case.verifier
        .verify(request, case.now_ms(), &case.documents)
        .is_ok()
}

fn valid_cases() -> impl Iterator<Item = Case<'static>> {
    let is_valid = |vector: &&serde_json::Value| text(vector, "expect") == "valid";
    VECTORS.iter().filter(is_valid).map(Case::new)
}

/// Returns whether the signature covers the raw body rather than a normalized form.
fn signs_raw_body(case: &Case<'_>) -> bool {
    let is_form = ["twilio", "braintree"].contains(&case.preset.name);
    !is_form && text(case.vector, "variant") != "snap"
}

#[test]
fn flipping_any_bit_of_a_signed_body_fails() {
    let mut tried = 0;
    for case in valid_cases().filter(signs_raw_body) {
        if case.verifier.coverage() != Coverage::Body {
            continue;
        }
        for bit in 0..case.body.len() * 8 {
            let body = Bytes::from(flip(&case.body, bit));
            let request = Request {
                body: &body,
                ..case.request()
            };
            assert!(
                !verifies(&case, &request),
                "{} bit {bit}",
                text(case.vector, "id")
            );
            tried += 1;
        }
    }
    assert!(tried > 100_000, "only {tried} bits were tried");
}

/// The JSON keys under which providers put a signature in the body.
const IN_BODY: [&str; 5] = [
    "hmacSignature",
    "signature_key",
    "signature",
    "Signature",
    "parent-signature",
];

#[test]
fn flipping_any_bit_of_a_body_signature_fails() {
    let mut tried = 0;
    for case in valid_cases() {
        let Ok(body) = std::str::from_utf8(&case.body) else {
            continue;
        };
        let inside = ["adyen", "midtrans", "mailgun", "aws-sns"].contains(&case.preset.name);
        // This vector has both the parent account's signature and its own, so the other one would
        // still match.
        let is_parent = text(case.vector, "variant") == "parent-signature";
        for name in IN_BODY.iter().filter(|_| inside && !is_parent) {
            let Some((front, rest)) = body.split_once(&format!("\"{name}\"")) else {
                continue;
            };
            let Some((between, rest)) = rest.split_once('"') else {
                continue;
            };
            let Some((value, back)) = rest.split_once('"') else {
                continue;
            };
            let Some((bytes, encode)) = decode(value) else {
                continue;
            };
            for bit in 0..bytes.len() * 8 {
                let changed = encode(&flip(&bytes, bit));
                let body = format!("{front}\"{name}\"{between}\"{changed}\"{back}");
                let body = Bytes::from(body);
                let request = Request {
                    body: &body,
                    ..case.request()
                };
                assert!(
                    !verifies(&case, &request),
                    "{} bit {bit}",
                    text(case.vector, "id")
                );
                tried += 1;
            }
        }
    }
    assert!(tried > 5_000, "only {tried} bits were tried");
}

#[test]
fn flipping_any_bit_of_a_header_signature_fails() {
    let mut tried = 0;
    for case in valid_cases() {
        let id = text(case.vector, "id");
        for (name, value) in &case.headers {
            let text = value.to_str().unwrap_or_default();
            for (front, run, back) in runs(text) {
                let Some((bytes, encode)) = decode(run) else {
                    continue;
                };
                for bit in 0..bytes.len() * 8 {
                    let changed = format!("{front}{}{back}", encode(&flip(&bytes, bit)));
                    let mut headers = case.headers.clone();
                    headers.insert(name, HeaderValue::try_from(changed).unwrap());
                    let request = Request {
                        headers: &headers,
                        ..case.request()
                    };
                    let outcome = case
                        .verifier
                        .verify(&request, case.now_ms(), &case.documents);
                    // If a header has several signatures, another one may still match.
                    let has_others = runs(text).len() > 1;
                    assert!(
                        outcome.is_err() || has_others || !is_signature(&case, name.as_str()),
                        "{id} bit {bit}"
                    );
                    tried += 1;
                }
            }
        }
    }
    assert!(tried > 10_000, "only {tried} bits were tried");
}

/// Returns whether a scheme reads its signature from this header.
fn is_signature(case: &Case<'_>, name: &str) -> bool {
    case.preset.schemes.iter().any(
        |scheme| matches!(scheme.signature_field(), RequestField::Header(header) if header == name),
    )
}

type Encode = fn(&[u8]) -> String;

/// Finds long hex or base64 runs in a header value. Returns each with the text before and after it.
fn runs(text: &str) -> Vec<(&str, &str, &str)> {
    let is_part = |character: char| character.is_ascii_alphanumeric() || "+/=".contains(character);
    let mut found = Vec::new();
    let mut start = None;
    for (index, character) in text.char_indices().chain([(text.len(), ' ')]) {
        match (is_part(character), start) {
            (true, None) => start = Some(index),
            (false, Some(from)) => {
                let run = &text[from..index];
                let from = from + run.find("v1=").map_or(0, |at| at + 3);
                let from = from + text[from..index].find("sha256=").map_or(0, |at| at + 7);
                if index - from >= 40 {
                    found.push((&text[..from], &text[from..index], &text[index..]));
                }
                start = None;
            }
            _ => {}
        }
    }
    found
}

fn decode(run: &str) -> Option<(Vec<u8>, Encode)> {
    use base64::Engine as _;
    if let Ok(bytes) = hex::decode(run) {
        return Some((bytes, |bytes| hex::encode(bytes)));
    }
    let bytes = base64::prelude::BASE64_STANDARD.decode(run).ok()?;
    Some((bytes, |bytes| {
        base64::prelude::BASE64_STANDARD.encode(bytes)
    }))
}

#[test]
fn other_spellings_of_a_base64_signature_are_refused() {
    let mut tried = 0;
    for case in valid_cases() {
        for (name, value) in &case.headers {
            let text = value.to_str().unwrap_or_default();
            // Try it without padding, with unused trailing bits set, and in the URL-safe alphabet.
            let Some(front) = text.strip_suffix("=") else {
                continue;
            };
            if !is_signature(&case, name.as_str()) || front.contains(',') {
                continue;
            }
            let last = front.trim_end_matches('=').chars().last().unwrap();
            let loose = format!(
                "{}{}=",
                &front[..front.len() - 1],
                char::from(last as u8 + 1)
            );
            for changed in [
                front.to_owned(),
                loose,
                text.replace('+', "-").replace('/', "_"),
            ] {
                if changed == text {
                    continue;
                }
                let mut headers = case.headers.clone();
                headers.insert(name, HeaderValue::try_from(changed).unwrap());
                let request = Request {
                    headers: &headers,
                    ..case.request()
                };
                assert!(
                    !verifies(&case, &request),
                    "{}",
                    super::text(case.vector, "id")
                );
                tried += 1;
            }
        }
    }
    assert!(tried > 20, "only {tried} spellings were tried");
}

/// Returns whether two presets share a scheme, and may therefore accept each other's requests.
fn same_scheme(a: &Preset, b: &Preset) -> bool {
    let is_same = |mine: &Scheme, theirs: &Scheme| mine.shape() == theirs.shape();
    a.schemes
        .iter()
        .any(|mine| b.schemes.iter().any(|theirs| is_same(mine, theirs)))
}

#[test]
fn signatures_do_not_verify_with_other_presets() {
    let mut tried = 0;
    for case in valid_cases() {
        let secrets: Vec<Secret> = [text(case.vector, "secret")]
            .into_iter()
            .filter(|secret| !secret.is_empty())
            .map(|secret| Secret::of_any_length(secret.as_bytes()))
            .collect();
        for other in Preset::all().filter(|other| other.name != case.preset.name) {
            let window = super::window(other, &case.vector["params"]);
            let mut settings = case.verifier.settings().clone();
            for (name, rule) in &other.settings {
                settings.insert(name, rule.default.clone().unwrap_or_else(|| "x".into()));
            }
            let Ok(verifier) = Verifier::new(&other.schemes, &secrets, settings, window) else {
                continue;
            };
            let passes = verifier
                .verify(&case.request(), case.now_ms(), &case.documents)
                .is_ok();
            let shares_scheme = same_scheme(case.preset, other);
            assert!(
                !passes || shares_scheme,
                "{} passes as {}",
                text(case.vector, "id"),
                other.name
            );
            tried += 1;
        }
    }
    assert!(tried > 3000, "only {tried} pairs were tried");
}

#[test]
fn events_use_the_providers_id() {
    for preset in Preset::all() {
        let vector = VECTORS
            .iter()
            .find(|vector| text(vector, "id") == preset.vectors.id)
            .unwrap();
        if !vector["event_id"].is_string() {
            continue;
        }
        match Case::new(vector).outcome() {
            Outcome::Events(events) => assert!(
                events.iter().all(super::read::Event::has_own_id),
                "{}",
                preset.name
            ),
            Outcome::Replied(_) => {}
            other => panic!("{}: {other:?}", preset.name),
        }
    }
}
