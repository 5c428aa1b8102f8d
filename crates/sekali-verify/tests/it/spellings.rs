//! Some providers write one signature in several ways.

use bytes::Bytes;
use ring::hmac;
use sekali_verify::{NoDocuments, Preset, Request, Secret, Verifier, Verify as _};

use crate::{NOW_MS, headers};

const SECRET: &str = "test-secret-not-for-production-0001";

fn mac(secret: &str, text: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    hex::encode(hmac::sign(&key, text.as_bytes()))
}

fn verifies(preset: &str, url: &str, pairs: &[(&'static str, &str)]) -> bool {
    let preset = Preset::find(preset).unwrap();
    let secrets = [Secret::new(SECRET).unwrap()];
    let verifier = Verifier::new(
        &preset.schemes,
        &secrets,
        preset.defaults(),
        preset.window(),
    )
    .unwrap();

    let headers = headers(pairs);
    let body = Bytes::from_static(b"{}");
    let request = Request {
        url,
        ..Request::post(&headers, &body)
    };
    verifier.verify(&request, NOW_MS, &NoDocuments).is_ok()
}

#[test]
fn persona_repeats_the_time_for_each_secret() {
    let pair = |secret, at: i64| format!("t={at},v1={}", mac(secret, &format!("{at}.{{}}")));
    let now = NOW_MS / 1000;
    for (pairs, is_valid) in [
        ([pair(SECRET, now), pair("other", now)], true),
        ([pair("other", now), pair(SECRET, now)], true),
        ([pair("other", now), pair("third", now)], false),
        ([pair("other", now), pair(SECRET, now - 900)], false),
        ([pair(SECRET, now - 900), pair("other", now)], false),
    ] {
        let header = pairs.join(" ");
        assert_eq!(
            verifies("persona", "", &[("persona-signature", &header)]),
            is_valid,
            "{header}"
        );
    }
}

#[test]
fn mercado_pago_signs_an_id_as_it_is_or_in_lower_case() {
    for at in [NOW_MS / 1000, NOW_MS] {
        for (id, is_valid) in [("ORD1", true), ("ord1", true), ("ORD2", false)] {
            let signature = mac(SECRET, &format!("id:{id};request-id:r;ts:{at};"));
            let header = format!("ts={at},v1={signature}");
            let pairs = [("x-request-id", "r"), ("x-signature", &header)];
            let url = "https://hooks.example.test/?data.id=ORD1";
            assert_eq!(verifies("mercado-pago", url, &pairs), is_valid, "{id} {at}");
        }
    }
}
