//! Fuzzes every preset with unsigned requests. None may be accepted or cause a panic.
//!
//! A request that verifies after signing with the source's secret must fail once a signed bit is
//! flipped.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use sekali_fuzz::{Input, NOW_MS, Source, WINDOW, is_unproven, read};
use sekali_verify::{
    Coverage, NoDocuments, Outgoing, Request, Secret, Suspect, Verify as _, diagnose,
};

/// Only small inputs are diagnosed, because a diagnosis verifies a few hundred requests.
const MAX_DIAGNOSED_BYTES: usize = 1000;

/// These presets sign a normalized body, so two different bodies can share a signature.
const SIGN_NORMALIZED_BODY: [&str; 2] = ["doku", "twilio"];

fuzz_target!(|data: &[u8]| {
    let Some(input) = Input::split(data) else {
        return;
    };
    let (source, request) = (Source::of(input.number), input.request());
    let verified = source
        .verifier
        .verify(&request, input.now_ms(), &input.documents);
    let name = source.preset.name;
    let rejection = verified.expect_err("the request is unsigned");
    assert!(
        is_unproven(&rejection),
        "{name} accepted an unsigned request: {rejection:?}"
    );
    if let Some(handshake) = source
        .verifier
        .handshake(&source.preset.handshakes, &request)
    {
        let _ = source
            .verifier
            .answer(handshake, &request, input.now_ms(), &input.documents);
    }
    read(&source.preset.map, &source.preset.batch, &request);
    if input.is_diagnosed() && data.len() <= MAX_DIAGNOSED_BYTES {
        check_diagnosis(source, &input);
    } else {
        sign_and_change(source, &request, data.len());
    }
});

/// Asserts that no hypothesis makes an unsigned request verify.
fn check_diagnosis(source: &Source, input: &Input) {
    let other = Secret::new("fake-secret-of-another-source").expect("long enough");
    let suspect = Suspect {
        schemes: &source.preset.schemes,
        secrets: &source.verifier.secrets(),
        others: &[("other".to_owned(), other)],
        settings: source.verifier.settings(),
        window: WINDOW,
    };
    let diagnosis = diagnose(&suspect, &input.request(), input.now_ms(), &input.documents);
    let only_missing = |finding: &sekali_verify::Finding| finding.code == "header_missing";
    assert!(
        diagnosis.code != "verified" && diagnosis.findings.iter().all(only_missing),
        "{}: {diagnosis:?}",
        source.preset.name
    );
}

fn sign_and_change(source: &Source, request: &Request<'_>, number: usize) {
    let (preset, verifier) = (source.preset, &source.verifier);
    let outgoing = Outgoing {
        method: request.method.clone(),
        url: request.url.to_owned(),
        tail: request.tail.to_owned(),
        headers: request.headers.clone(),
        body: request.body.clone(),
    };
    let Ok(signed) = verifier.sign_request(outgoing, NOW_MS) else {
        return;
    };
    let Ok(verified) = verifier.verify(&signed.request(), NOW_MS, &NoDocuments) else {
        return;
    };
    assert_eq!(verified.body(), &signed.body);
    read(&preset.map, &preset.batch, &signed.request());
    let is_all_signed =
        preset.covers == Coverage::Body && !SIGN_NORMALIZED_BODY.contains(&preset.name);
    if is_all_signed && !signed.body.is_empty() {
        let mut changed = signed.body.to_vec();
        let offset = number % changed.len();
        changed[offset] ^= 1 << (number % 8);
        let changed = Outgoing {
            body: Bytes::from(changed),
            ..signed
        };
        let verified = verifier.verify(&changed.request(), NOW_MS, &NoDocuments);
        let rejection = verified.expect_err("the body was changed");
        assert!(is_unproven(&rejection), "{}: {rejection:?}", preset.name);
    }
}
