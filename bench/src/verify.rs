//! Measures the overhead of verification over the hash itself, for a body of 1 KB.
//!
//! Each scheme is compared with a bare, already keyed HMAC over the same text, measured in the same
//! rounds. The cases spell that text out, and it is checked against the bytes that the verifier
//! reports as signed.
//!
//! ```text
//! bench/verify [--rounds N] [--calls N] [--only NAME]
//! ```

#![expect(clippy::print_stdout, reason = "a program that prints figures")]
#![expect(clippy::unwrap_used, reason = "a step that fails may end it")]

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderValue, header};
use sekali_verify::{
    NoDocuments, Outgoing, Preset, Scheme, Secret, Settings, Verifier, Verify as _, Window,
};
use sha1::Sha1;
use sha2::{Digest, Sha256};

/// The allowed overhead over the bare hash.
const LIMIT_NS: f64 = 5000.0;

const NOW_MS: i64 = 1_767_225_600_000;
const NOW_S: &str = "1767225600";
const URL: &str = "https://hooks.example.test/hooks/x";
const SECRET: &str = "fake-secret-of-the-bench";

/// A signed request and the text that its signature covers.
struct Case {
    name: &'static str,
    verifier: Verifier,
    signed: Outgoing,
    text: Vec<Bytes>,
    is_sha1: bool,
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let number = |name: &str, default: usize| {
        let index = args.iter().position(|word| word == name);
        index
            .and_then(|index| args.get(index + 1)?.parse().ok())
            .unwrap_or(default)
    };
    let (rounds, calls) = (
        number("--rounds", 11).max(1),
        number("--calls", 20_000).max(1),
    );
    println!(
        "{:<20} {:>5} {:>7} {:>7} {:>7} {:>6}   {:>7} {:>7}",
        "1 KB, ns per call", "bytes", "hash", "verify", "beyond", "ratio", "best", "beyond"
    );
    let mut max_overhead = f64::MIN;
    let only = args
        .iter()
        .position(|word| word == "--only")
        .and_then(|index| args.get(index + 1));
    for case in cases() {
        if only.is_some_and(|name| name != case.name) {
            continue;
        }
        case.check();
        max_overhead = max_overhead.max(case.measure(rounds, calls));
    }
    if only.is_none() {
        message().measure(rounds, calls);
        max_overhead = max_overhead.max(every_preset(calls / 4));
    }
    let verdict = if max_overhead < LIMIT_NS {
        "under"
    } else {
        "OVER"
    };
    println!(
        "\nat most {:.2} µs beyond the hash: {verdict} {:.0} µs",
        max_overhead / 1000.0,
        LIMIT_NS / 1000.0
    );
}

fn cases() -> Vec<Case> {
    let body = body();
    let dot = || Bytes::from_static(b".");
    let now = || Bytes::from_static(NOW_S.as_bytes());
    let url = || Bytes::from_static(URL.as_bytes());
    let one = |text: &'static str| Bytes::from_static(text.as_bytes());
    let json = |name, text| Case::new(name, SECRET, &body, text);
    let form = Bytes::from(format!("Body={}&MessageSid=SM1", "x".repeat(1004)));
    let sorted = Bytes::from(format!("Body{}MessageSidSM1", "x".repeat(1004)));
    let whsec = "whsec_ZmFrZS1zZWNyZXQtb2YtdGhlLWJlbmNo";
    let id = Bytes::from(format!("id_{}", hex::encode(&Sha256::digest(&body)[..12])));
    let hex = "66616b652d7365637265742d6f662d7468652d62656e6368";
    vec![
        json("timestamped", vec![now(), dot(), body.clone()]),
        json("stripe", vec![now(), dot(), body.clone()]),
        json("github", vec![body.clone()]),
        json("slack", vec![one("v0:"), now(), one(":"), body.clone()]),
        Case::new(
            "standard-webhooks",
            whsec,
            &body,
            vec![id, dot(), now(), dot(), body.clone()],
        ),
        json(
            "hubspot",
            vec![one("POST"), url(), body.clone(), one("1767225600000")],
        ),
        Case::new("twilio", SECRET, &form, vec![url(), sorted]),
        Case::new(
            "adyen",
            hex,
            &items(),
            vec![one("p::m::100:EUR:AUTHORISATION:true")],
        ),
    ]
}

/// Creates the case for HTTP Message Signatures, which hash both the body and the signature base.
fn message() -> Case {
    let scheme = r#"
        algorithm = "hmac_sha256"
        message = { components = ["@method", "@target-uri", "content-digest"] }
    "#;
    let scheme: Scheme = toml::from_str(scheme).unwrap();
    let body = body();
    let mut case = Case::of("RFC 9421", &[scheme], SECRET, &body);
    case.text = vec![body, Bytes::from(vec![b'x'; 300])];
    case
}

/// Measures all presets that sign with a shared secret and returns the largest overhead.
/// Assumes that the signed text is as long as the body.
fn every_preset(calls: usize) -> f64 {
    let body = body();
    let bare = bare_sha256(std::slice::from_ref(&body), calls);
    let secrets = [
        SECRET,
        "whsec_ZmFrZS1zZWNyZXQtb2YtdGhlLWJlbmNo",
        "66616b652d7365637265742d6f66",
    ];
    let mut measured = Vec::new();
    for preset in Preset::all().filter(|preset| preset.can_sign()) {
        let sign = |body: &Bytes| {
            secrets
                .iter()
                .find_map(|secret| Case::try_of(preset.name, &preset.schemes, secret, body))
        };
        // Some schemes wrap the body in a longer one. Shrink it so that the request still has 1 KB.
        let case = sign(&body).and_then(|case| match case.signed.body.len() {
            ..=1100 => Some(case),
            longer => sign(&body_of(1024 * 1024 / longer)),
        });
        if let Some(case) = case {
            measured.push((case.once(calls) - bare, preset.name));
        }
    }
    measured.sort_by(|one, other| other.0.total_cmp(&one.0));
    println!(
        "\nbeyond the hash of the body, the slowest of {} presets:",
        measured.len()
    );
    for (beyond, name) in measured.iter().take(5) {
        println!("{name:<20} {beyond:>7.0}");
    }
    measured.first().map_or(0.0, |slowest| slowest.0)
}

/// A JSON body of 1 KB.
fn body() -> Bytes {
    body_of(1024)
}

fn body_of(len: usize) -> Bytes {
    let front = r#"{"id":"evt_1","type":"charge.succeeded","created":1767225600,"text":""#;
    fill(front, "\"}", len)
}

/// A body of 1 KB with an item that carries its own signature.
fn items() -> Bytes {
    let front = concat!(
        r#"{"live":"false","notificationItems":[{"NotificationRequestItem":{"pspReference":"p","#,
        r#""merchantAccountCode":"m","amount":{"value":100,"currency":"EUR"},"#,
        r#""eventCode":"AUTHORISATION","success":"true","reason":""#
    );
    fill(front, r#"","additionalData":{}}}]}"#, 1024)
}

fn fill(front: &str, end: &str, len: usize) -> Bytes {
    let rest = "x".repeat(len - front.len() - end.len());
    format!("{front}{rest}{end}").into()
}

impl Case {
    fn new(name: &'static str, secret: &str, body: &Bytes, text: Vec<Bytes>) -> Self {
        let preset = Preset::find(name);
        let schemes = preset.map_or(vec![Scheme::standard()], |preset| preset.schemes.clone());
        let case = Self::of(name, &schemes, secret, body);
        Self { text, ..case }
    }

    fn of(name: &'static str, schemes: &[Scheme], secret: &str, body: &Bytes) -> Self {
        Self::try_of(name, schemes, secret, body).unwrap()
    }

    /// Signs a body. Returns `None` if the schemes cannot use this body or secret.
    fn try_of(name: &'static str, schemes: &[Scheme], secret: &str, body: &Bytes) -> Option<Self> {
        let mut settings = Settings::default();
        for (name, rule) in Preset::find(name)
            .iter()
            .flat_map(|preset| &preset.settings)
        {
            settings.insert(name, rule.default.clone().unwrap_or_else(|| "x".to_owned()));
        }
        let window = Window {
            past_ms: 300_000,
            future_ms: 300_000,
        };
        let secrets = [Secret::new(secret).unwrap()];
        let verifier = Verifier::new(schemes, &secrets, settings, window).ok()?;
        let kind = match name {
            "twilio" => "application/x-www-form-urlencoded",
            _ => "application/json",
        };
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        let request = Outgoing::post(URL, headers, body.clone());
        Some(Self {
            name,
            signed: verifier.sign_request(request, NOW_MS).ok()?,
            verifier,
            text: Vec::new(),
            is_sha1: name == "twilio",
        })
    }

    /// Measures the verification alone.
    fn once(&self, calls: usize) -> f64 {
        nanoseconds(calls, || {
            let request = black_box(&self.signed).request();
            let verified = self.verifier.verify(&request, NOW_MS, &NoDocuments);
            assert!(black_box(verified).is_ok());
        })
    }

    /// Asserts that the bare hash covers exactly the signed bytes.
    fn check(&self) {
        let request = self.signed.request();
        let verified = self
            .verifier
            .verify(&request, NOW_MS, &NoDocuments)
            .unwrap();
        let mut digest = Sha256::new();
        self.text.iter().for_each(|piece| digest.update(piece));
        let digest: [u8; 32] = digest.finalize().into();
        assert_eq!(verified.signed_digest(), digest, "{}", self.name);
    }

    /// Prints the medians and the best rounds on one line. Returns the median overhead.
    fn measure(&self, rounds: usize, calls: usize) -> f64 {
        let (mut hashes, mut proofs) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            hashes.push(if self.is_sha1 {
                bare_sha1(&self.text, calls)
            } else {
                bare_sha256(&self.text, calls)
            });
            proofs.push(self.once(calls));
        }
        let (hash, proof) = (median(&mut hashes), median(&mut proofs));
        println!(
            "{:<20} {:>5} {hash:>7.0} {proof:>7.0} {:>7.0} {:>6.2}   {:>7.0} {:>7.0}",
            self.name,
            self.text.iter().map(Bytes::len).sum::<usize>(),
            proof - hash,
            proof / hash,
            proofs[0],
            proofs[0] - hashes[0],
        );
        proof - hash
    }
}

/// Measures the bare HMAC-SHA256 over a text, with the library that the verifier uses.
fn bare_sha256(text: &[Bytes], calls: usize) -> f64 {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
    nanoseconds(calls, || {
        let mut mac = ring::hmac::Context::with_key(&key);
        black_box(text).iter().for_each(|piece| mac.update(piece));
        black_box(mac.sign());
    })
}

/// The same for HMAC-SHA1.
fn bare_sha1(text: &[Bytes], calls: usize) -> f64 {
    let keyed = Hmac::<Sha1>::new_from_slice(SECRET.as_bytes()).unwrap();
    nanoseconds(calls, || {
        let mut mac = keyed.clone();
        for piece in black_box(text) {
            mac.update(piece);
        }
        black_box(mac.finalize());
    })
}

fn nanoseconds(calls: usize, mut call: impl FnMut()) -> f64 {
    let started = Instant::now();
    for _ in 0..calls {
        call();
    }
    started.elapsed().as_nanos() as f64 / calls as f64
}

/// Leaves `figures` sorted.
fn median(figures: &mut [f64]) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}
