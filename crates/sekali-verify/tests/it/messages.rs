//! Tests HTTP Message Signatures with the examples and published keys of RFC 9421.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Method};
use sekali_verify::{
    Coverage, Decode, NoDocuments, Outgoing, Request, Scheme, Secret, Settings, Unreadable,
    ValueSource, Verifier, Verify as _, View, Window,
};

use crate::code;

const URL: &str = "https://example.com/foo?param=Value&Pet=dog";
const BODY: &[u8] = br#"{"hello": "world"}"#;
const DIGEST: &str = "sha-512=:WZDPaVn/7XgHaAy8pmojAkGWoRx2UFChF41A2svX+TaPm+AbwAgBWnrIiYllu7BNNyealdVLvRwEmTHWXvJwew==:";

/// Appendix B.1.5 in base64, and the public keys of B.1.1, B.1.3 and B.1.4.
const SHARED: &str =
    "uzvJfB4u3N0Jy4T7NZ75MDVcr8zSTInedJtkgcu46YW4XByzNJjxBdtjUkdJPBtbmHhIDi6pcl8jsasjlTMtDQ==";
const RSA: &str = "MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAhAKYdtoeoy8zcAcR874L8cnZxKzAGwd7v36APp7Pv6Q2jdsPBRrwWEBnez6d0UDKDwGbc6nxfEXAy5mbhgajzrw3MOEt8uA5txSKobBpKDeBLOsdJKFqMGmXCQvEG7YemcxDTRPxAleIAgYYRjTSd/QBwVW9OwNFhekro3RtlinV0a75jfZgkne/YiktSvLG34lw2zqXBDTC5NHROUqGTlML4PlNZS5Ri2U4aCNx2rUPRcKIlE0PuKxI4T+HIaFpv8+rdV6eUgOrB2xeI1dSFFn/nnv5OoZJEIB+VmuKn3DCUcCZSFlQPSXSfBDiUGhwOw76WuSSsf1D4b/vLoJ10wIDAQAB";
const ECC: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEqIVYZVLCrPZHGHjP17CTW0/+D9Lfw0EkjqF7xB4FivAxzic30tMM4GF+hR6Dxh71Z50VGGdldkkDXZCnTNnoXQ==";
const ED25519: &str = "JrQLj5P/89iXES9+vFgrIy29clF9CC/oPPsw3c5D0bs=";

struct Example {
    scheme: &'static str,
    key: &'static str,
    url: &'static str,
    input: &'static str,
    signature: &'static str,
    now_s: i64,
}

/// Appendix B.2.5: a shared secret.
const B25: Example = Example {
    scheme: r#"algorithm = "hmac_sha256"
        key = "base64"
        message = { components = ["date", "@authority"] }"#,
    key: SHARED,
    url: URL,
    input: r#"sig-b25=("date" "@authority" "content-type");created=1618884473;keyid="test-shared-secret""#,
    signature: "sig-b25=:pxcQw6G3AjtMBQjwo8XzkZf/bws5LelbaMk5rGIGtE8=:",
    now_s: 1_618_884_473,
};

/// Appendix B.2.6: Ed25519.
const B26: Example = Example {
    scheme: r#"algorithm = "ed25519"
        key = "public_base64"
        message = { components = ["@method", "@path"], key_id = "test-key-ed25519" }"#,
    key: ED25519,
    url: URL,
    input: r#"sig-b26=("date" "@method" "@path" "@authority" "content-type" "content-length");created=1618884473;keyid="test-key-ed25519""#,
    signature: "sig-b26=:wqcAqbmYJ2ji2glfAMaRy4gruYYnx2nEFN2HN6jrnDnQCK1u02Gb04v9EDgwUPiu4A0w6vuQv5lIp5WPpBKRCw==:",
    now_s: 1_618_884_473,
};

/// Section 4.3: the client's signature on P-256.
const CLIENT: Example = Example {
    scheme: r#"algorithm = "ecdsa_p256_sha256"
        key = "public_der_base64"
        message = { components = ["@method", "content-digest"] }"#,
    key: ECC,
    url: URL,
    input: r#"sig1=("@method" "@authority" "@path" "content-digest" "content-type" "content-length");created=1618884475;keyid="test-key-ecc-p256""#,
    signature: "sig1=:X5spyd6CFnAG5QnDyHfqoSNICd+BUP4LYMz2Q0JXlb//4Ijpzp+kve2w4NIyqeAuM7jTDX+sNalzA8ESSaHD3A==:",
    now_s: 1_618_884_475,
};

/// Section 4.3: the same request after a proxy added its RSA signature.
const PROXY: Example = Example {
    scheme: r#"algorithm = "rsa_sha256"
        key = "public_der_base64"
        message = { components = ["@method", "content-digest", "forwarded"] }"#,
    key: RSA,
    url: "https://origin.host.internal.example/foo?param=Value&Pet=dog",
    input: r#"sig1=("@method" "@authority" "@path" "content-digest" "content-type" "content-length");created=1618884475;keyid="test-key-ecc-p256", proxy_sig=("@method" "@authority" "@path" "content-digest" "content-type" "content-length" "forwarded");created=1618884480;keyid="test-key-rsa";alg="rsa-v1_5-sha256";expires=1618884540"#,
    signature: "sig1=:X5spyd6CFnAG5QnDyHfqoSNICd+BUP4LYMz2Q0JXlb//4Ijpzp+kve2w4NIyqeAuM7jTDX+sNalzA8ESSaHD3A==:, proxy_sig=:S6ZzPXSdAMOPjN/6KXfXWNO/f7V6cHm7BXYUh3YD/fRad4BCaRZxP+JH+8XY1I6+8Cy+CM5g92iHgxtRPz+MjniOaYmdkDcnL9cCpXJleXsOckpURl49GwiyUpZ10KHgOEe11sx3G2gxI8S0jnxQB+Pu68U9vVcasqOWAEObtNKKZd8tSFu7LB5YAv0RAGhB8tmpv7sFnIm9y+7X5kXQfi8NMaZaA8i2ZHwpBdg7a6CMfwnnrtflzvZdXAsD3LH2TwevU+/PBPv0B6NMNk93wUs/vfJvye+YuI87HU38lZHowtznbLVdp770I6VHR6WfgS9ddzirrswsE1w5o0LV/g==:",
    now_s: 1_618_884_480,
};

const ALL: [&Example; 4] = [&B25, &B26, &CLIENT, &PROXY];

fn scheme(text: &str) -> Scheme {
    toml::from_str(text).unwrap_or_else(|problem| panic!("{text}: {problem}"))
}

fn verifier(scheme: Scheme, key: &str) -> Verifier {
    let window = Window {
        past_ms: 300_000,
        future_ms: 300_000,
    };
    let secrets = [Secret::of_any_length(key.as_bytes())];
    Verifier::new(&[scheme], &secrets, Settings::default(), window).unwrap()
}

impl Example {
    fn headers(&self) -> HeaderMap {
        let pairs = [
            ("date", "Tue, 20 Apr 2021 02:07:55 GMT"),
            ("content-type", "application/json"),
            ("content-digest", DIGEST),
            ("content-length", "18"),
            ("forwarded", "for=192.0.2.123;host=example.com;proto=https"),
            ("signature-input", self.input),
            ("signature", self.signature),
        ];
        let pair = |(name, value): (&str, &str)| {
            (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())
        };
        pairs.into_iter().map(pair).collect()
    }

    fn outcome(&self, headers: &HeaderMap, body: &[u8], now_s: i64) -> &'static str {
        let body = Bytes::copy_from_slice(body);
        let request = Request {
            method: &Method::POST,
            url: self.url,
            tail: "",
            headers,
            body: &body,
        };
        let verifier = verifier(scheme(self.scheme), self.key);
        code(&verifier.verify(&request, now_s * 1000, &NoDocuments))
    }
}

#[test]
fn the_examples_of_the_standard_verify() {
    for example in ALL {
        let outcome = example.outcome(&example.headers(), BODY, example.now_s);
        assert_eq!(outcome, "verified", "{}", example.input);
    }
}

#[test]
fn changing_a_signed_header_fails() {
    for example in ALL {
        for name in ["date", "content-type", "content-length", "forwarded"] {
            let mut headers = example.headers();
            headers.insert(name, "another".parse().unwrap());
            let is_signed = example.input.contains(&format!("\"{name}\""));
            let outcome = example.outcome(&headers, BODY, example.now_s);
            let wanted = if is_signed {
                "signature_wrong"
            } else {
                "verified"
            };
            assert_eq!(outcome, wanted, "{name} of {}", example.input);
        }
    }
}

#[test]
fn the_body_is_tied_to_the_signature_by_its_digest() {
    for example in [&CLIENT, &PROXY] {
        assert_eq!(scheme(example.scheme).coverage(), Coverage::Body);
        let outcome = |headers: &HeaderMap, body| example.outcome(headers, body, example.now_s);
        let headers = example.headers();
        assert_eq!(
            outcome(&headers, b"{\"hello\": \"earth\"}"),
            "signature_wrong"
        );
        let mut without = headers;
        without.remove("content-digest");
        assert_eq!(outcome(&without, BODY), "signature_missing");
    }
    assert_eq!(scheme(B25.scheme).coverage(), Coverage::Nothing);
}

#[test]
fn the_window_and_expires_both_apply() {
    let at = |example: &Example, now_s| example.outcome(&example.headers(), BODY, now_s);
    assert_eq!(at(&CLIENT, CLIENT.now_s + 300), "verified");
    assert_eq!(at(&CLIENT, CLIENT.now_s + 301), "timestamp_expired");
    assert_eq!(at(&CLIENT, CLIENT.now_s - 301), "timestamp_in_future");
    // This signature expires after a minute.
    assert_eq!(at(&PROXY, 1_618_884_540), "verified");
    assert_eq!(at(&PROXY, 1_618_884_541), "timestamp_expired");
}

#[test]
fn a_signature_that_covers_too_little_is_refused() {
    let narrow = |scheme| Example { scheme, ..B25 };
    for (text, wanted) in [
        (r#"components = ["content-digest"]"#, "signature_malformed"),
        (
            r#"components = ["date"], tag = "hooks""#,
            "signature_malformed",
        ),
        (
            r#"components = ["date"], key_id = "another""#,
            "signature_untrusted_key",
        ),
    ] {
        let text = format!("algorithm = \"hmac_sha256\"\nkey = \"base64\"\nmessage = {{ {text} }}");
        let example = narrow(String::leak(text));
        let outcome = example.outcome(&example.headers(), BODY, example.now_s);
        assert_eq!(outcome, wanted, "{}", example.scheme);
    }
    for (name, value) in [
        ("signature-input", ""),
        ("signature-input", "sig-b25"),
        (
            "signature-input",
            r#"sig-b25=("date" "date" "@authority");created=1618884473"#,
        ),
        (
            "signature-input",
            r#"sig-b25=("date";sf "@authority");created=1618884473"#,
        ),
        (
            "signature-input",
            r#"other=("date" "@authority");created=1618884473"#,
        ),
        ("signature", "sig-b25=text"),
    ] {
        let mut headers = B25.headers();
        headers.insert(name, value.parse().unwrap());
        let outcome = B25.outcome(&headers, BODY, B25.now_s);
        assert_eq!(outcome, "signature_malformed", "{name}: {value}");
    }
}

#[test]
fn signed_requests_verify() {
    let text = r#"algorithm = "hmac_sha256"
        message = { components = ["@method", "@target-uri", "content-digest", "x-id"], key_id = "k1", tag = "hooks" }"#;
    let verifier = verifier(scheme(text), "a-long-secret");
    let request = Outgoing::post(URL, HeaderMap::new(), Bytes::from_static(BODY));
    let signed = verifier.sign_request(request, 1_618_884_473_000).unwrap();
    let verified = verifier.verify(&signed.request(), 1_618_884_473_000, &NoDocuments);
    assert_eq!(code(&verified), "verified");
    assert!(
        signed.headers["signature-input"]
            .to_str()
            .unwrap()
            .ends_with(r#";keyid="k1";tag="hooks""#)
    );
}

/// Creates a verifier that requires the content digest and these signature parameters.
fn verifier_requiring(parameters: &str) -> Verifier {
    let text = format!(
        "algorithm = \"hmac_sha256\"\nmessage = {{ components = [\"content-digest\"], parameters = [{parameters}] }}"
    );
    verifier(scheme(&text), "a-long-secret")
}

fn signed_with(parameters: &str) -> Outgoing {
    let request = Outgoing::post(URL, HeaderMap::new(), Bytes::from_static(BODY));
    verifier_requiring(parameters)
        .sign_request(request, 1_618_884_473_000)
        .unwrap()
}

#[test]
fn signature_parameters_can_be_required() {
    let all = ["", r#""nonce""#, r#""expires""#, r#""nonce", "expires""#];
    for sent in all {
        let signed = signed_with(sent);
        for wanted in all {
            let verifier = verifier_requiring(wanted);
            let verified = verifier.verify(&signed.request(), 1_618_884_473_000, &NoDocuments);
            let right = if wanted.split(", ").all(|one| sent.contains(one)) {
                "verified"
            } else {
                "signature_malformed"
            };
            assert_eq!(code(&verified), right, "required {wanted}, sent {sent}");
        }
    }
}

#[test]
fn an_intermediary_cannot_add_another_nonce() {
    let source: ValueSource = "signature:nonce".parse().unwrap();
    let nonce = |headers: &HeaderMap| {
        let body = Bytes::new();
        let opening = Decode::default().open(&Request::post(headers, &body));
        let found = View::whole(headers, None, &opening, &body).scalar(&source);
        found.map(|found| found.map(|scalar| scalar.as_text().to_owned()))
    };
    let signed = signed_with(r#""nonce""#);
    let own = nonce(&signed.headers).unwrap().unwrap();
    let input = signed.headers["signature-input"].to_str().unwrap();
    assert!(input.ends_with(&format!(";nonce=\"{own}\"")), "{input}");
    for other in [r#"b=();nonce="another""#, "b=()", "b"] {
        let mut headers = signed.headers.clone();
        headers.append("signature-input", other.parse().unwrap());
        let request = Request {
            headers: &headers,
            ..signed.request()
        };
        let verified = verifier_requiring("").verify(&request, 1_618_884_473_000, &NoDocuments);
        assert_eq!(code(&verified), "verified");
        assert_eq!(nonce(&headers), Err(Unreadable::Repeated), "{other}");
    }
    assert_eq!(nonce(&signed_with("").headers), Ok(None));
    assert_eq!(nonce(&HeaderMap::new()), Ok(None));
}

#[test]
fn invalid_rules_are_refused() {
    for (text, word) in [
        (r#"algorithm = "hmac_sha256""#, "`signature` is missing"),
        (
            r#"algorithm = "hmac_sha512"
            message = { components = ["@method"] }"#,
            "`message` requires",
        ),
        (
            r#"algorithm = "hmac_sha256"
            signed = ["body"]
            message = { components = ["@method"] }"#,
            "`message` requires",
        ),
        (
            r#"algorithm = "hmac_sha256"
            message = { components = [] }"#,
            "nothing",
        ),
        (
            r#"algorithm = "hmac_sha256"
            message = { components = ["@status"] }"#,
            "a component must be",
        ),
        (
            r#"algorithm = "hmac_sha256"
            message = { components = ["Date"] }"#,
            "a component must be",
        ),
        (
            r#"algorithm = "hmac_sha256"
            message = { components = ["date"], parameters = ["created"] }"#,
            "`expires` or `nonce`",
        ),
    ] {
        let problem = toml::from_str::<Scheme>(text).unwrap_err().to_string();
        assert!(problem.contains(word), "{text}: {problem}");
    }
}
