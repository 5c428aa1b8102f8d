//! Fuzzes the App Store's certificates and tokens. None may be accepted or cause a panic.
//!
//! An input is three certificates in DER and the token's claims, separated by `\n\0\n`. Its root is
//! always trusted, so the parsers behind that check are reached. The token's signature is never
//! right.
#![no_main]

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderMap, Method};
use libfuzzer_sys::fuzz_target;
use sekali_fuzz::{NOW_MS, WINDOW, is_unproven, split_at};
use sekali_verify::{NoDocuments, Preset, Request, Verifier, Verify as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};

const SEPARATOR: &[u8] = b"\n\0\n";

fuzz_target!(|data: &[u8]| {
    let (leaf, rest) = split_at(data, SEPARATOR);
    let (issuer, rest) = split_at(rest, SEPARATOR);
    let (root, claims) = split_at(rest, SEPARATOR);
    let chain = [leaf, issuer, root].map(|der| BASE64_STANDARD.encode(der));
    let header = json!({ "alg": "ES256", "x5c": chain }).to_string();
    let token = [header.as_bytes(), claims, &[1; 64]]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part))
        .join(".");
    let request = Request {
        method: &Method::POST,
        url: "https://example.com/hooks/app",
        tail: "",
        headers: &HeaderMap::new(),
        body: &Bytes::from(json!({ "signedPayload": token }).to_string()),
    };
    let preset = Preset::find("app-store").expect("it is built in");
    let mut settings = preset.defaults();
    settings.insert("bundle_id", "com.example.app");
    settings.insert("root_sha256", hex::encode(Sha256::digest(root)));
    let rejection = Verifier::new(&preset.schemes, &[], settings, WINDOW)
        .expect("the scheme needs no secret")
        .verify(&request, NOW_MS, &NoDocuments)
        .expect_err("the signature is made up");
    assert!(is_unproven(&rejection), "{rejection:?}");
    let payload = preset.schemes[0].signed_payload().expect("it has a chain");
    let _ = preset.map.decode().open(&request).with_claims(&payload).json();
});
