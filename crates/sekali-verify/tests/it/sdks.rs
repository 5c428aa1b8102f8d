//! Recorded requests that official SDKs signed.
//! Each must verify, and must fail if a signed body is changed.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use sekali_verify::{
    Coverage, NoDocuments, Preset, Request, Secret, Verifier, Verify as _, Window,
};
use serde_json::Value;

fn preset(recorded: &Value) -> &'static Preset {
    Preset::find(recorded["preset"].as_str().unwrap()).unwrap()
}

fn verifies(recorded: &Value, body: &str) -> bool {
    let text = |name: &str| recorded[name].as_str().unwrap();
    let preset = preset(recorded);
    let mut settings = preset.defaults();
    for (name, value) in recorded["settings"].as_object().unwrap() {
        settings.insert(name, value.as_str().unwrap());
    }
    let secrets = [Secret::new(text("secret")).unwrap()];
    let window = Window {
        past_ms: 1000,
        future_ms: 1000,
    };
    let verifier = Verifier::new(&preset.schemes, &secrets, settings, window).unwrap();

    let headers: HeaderMap = recorded["headers"]
        .as_object()
        .unwrap()
        .iter()
        .map(|(name, value)| {
            let value = HeaderValue::from_bytes(value.as_str().unwrap().as_bytes());
            (name.parse::<HeaderName>().unwrap(), value.unwrap())
        })
        .collect();
    let body = Bytes::copy_from_slice(body.as_bytes());
    let request = Request {
        method: &Method::POST,
        url: text("url"),
        tail: "",
        headers: &headers,
        body: &body,
    };
    let now_ms = recorded["now"].as_i64().unwrap() * 1000;
    verifier.verify(&request, now_ms, &NoDocuments).is_ok()
}

#[test]
fn requests_signed_by_official_sdks_verify() {
    let all: Vec<Value> = serde_json::from_str(include_str!("../../testdata/sdk.json")).unwrap();
    assert!(all.len() >= 18);
    for recorded in &all {
        let body = recorded["body"].as_str().unwrap();
        assert!(verifies(recorded, body), "{}", recorded["id"]);
        let tampered = body.replacen('1', "2", 1);
        // A token covers nothing.
        let is_token = preset(recorded).covers == Coverage::Nothing;
        assert_eq!(
            verifies(recorded, &tampered),
            is_token,
            "{}",
            recorded["id"]
        );
    }
}
