//! Fuzzes schemes, handshakes, maps, presets and value sources.
//! Neither parsing nor using them may panic.
//!
//! The first byte of the input selects the kind of declaration.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use sekali_fuzz::{Input, NOW_MS, WINDOW, is_unproven, read, secrets};
use sekali_verify::{
    Handshake, Map, NoDocuments, Outgoing, Pattern, Preset, Request, Scheme, Settings, ValueSource,
    Verifier, Verify as _,
};

/// Requests with values in the fields that most providers use.
static INPUTS: LazyLock<[Input; 4]> = LazyLock::new(|| {
    [
        &include_bytes!("requests/json")[..],
        &include_bytes!("requests/form")[..],
        &include_bytes!("requests/xml")[..],
        &include_bytes!("requests/get")[..],
    ]
    .map(|text| Input::split(text).expect("a request"))
});

fn requests() -> impl Iterator<Item = Request<'static>> {
    INPUTS.iter().map(Input::request)
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, text)) = data.split_first() else {
        return;
    };
    let Ok(text) = std::str::from_utf8(text) else {
        return;
    };
    match kind {
        b's' => with_parsed(text, |scheme: Scheme| use_schemes(&[scheme], &[])),
        b'h' => with_parsed(text, |handshake: Handshake| {
            use_schemes(&[Scheme::standard()], &[handshake]);
        }),
        b'm' => with_parsed(text, |map: Map| {
            requests().for_each(|request| read(&map, &[], &request));
            let standard = &Preset::find("stripe").expect("a preset").map;
            requests().for_each(|request| read(&map.clone().or(standard), &[], &request));
        }),
        b'p' => with_parsed(text, use_preset),
        _ => text.lines().take(8).for_each(use_value_source),
    }
});

/// Parses a declaration and passes it to `then`. A parse error must have a message.
fn with_parsed<T: serde::de::DeserializeOwned>(text: &str, then: impl FnOnce(T)) {
    match toml::from_str(text) {
        Ok(declared) => then(declared),
        Err(problem) => assert!(!problem.to_string().is_empty()),
    }
}

fn use_preset(preset: Preset) {
    let _ = (preset.window(), preset.signs_ids(), preset.can_sign());
    use_schemes(&preset.schemes, &preset.handshakes);
    requests().for_each(|request| read(&preset.map, &preset.batch, &request));
}

fn use_schemes(schemes: &[Scheme], handshakes: &[Handshake]) {
    let named = ["query", "public_key", "audience", "email", "a"];
    let settings: Settings = named.iter().map(|name| (*name, "fake")).collect();
    let secrets = secrets(schemes, &settings);
    let Ok(verifier) = Verifier::new(schemes, &secrets, settings, WINDOW) else {
        return;
    };
    let _ = (
        verifier.coverage(),
        verifier.signs_time(),
        verifier.fetches_keys(),
    );
    for request in requests() {
        let verified = verifier.verify(&request, NOW_MS, &NoDocuments);
        let rejection = verified.expect_err("the request is unsigned");
        assert!(is_unproven(&rejection), "{rejection:?}");
        if let Some(handshake) = verifier.handshake(handshakes, &request) {
            let _ = verifier.answer(handshake, &request, NOW_MS, &NoDocuments);
        }
        let outgoing = Outgoing {
            method: request.method.clone(),
            url: request.url.to_owned(),
            tail: request.tail.to_owned(),
            headers: request.headers.clone(),
            body: request.body.clone(),
        };
        if let Ok(signed) = verifier.sign_request(outgoing, NOW_MS) {
            let _ = verifier.verify(&signed.request(), NOW_MS, &NoDocuments);
        }
    }
}

/// Checks that a value source survives formatting and parsing, and can be evaluated.
fn use_value_source(text: &str) {
    let _ = Pattern::try_from(text.to_owned());
    let Ok(source) = text.parse::<ValueSource>() else {
        return;
    };
    let printed = source.to_string();
    let again: ValueSource = printed.parse().expect("what is printed can be read");
    assert_eq!(again, source, "{printed}");
    let map = Map {
        scope: Some(sekali_verify::ValueSources(vec![source])),
        ..Map::default()
    };
    requests().for_each(|request| read(&map, &[], &request));
}
