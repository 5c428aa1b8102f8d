//! Verification keys that are fetched from a key server, which the tests run locally.

use std::net::TcpListener;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use sekali_verify::{Scheme, Secret, Settings, Verifier, Window};

use super::{request, send_as_is, stored};
use crate::support::{CA, Reply, Server, Start, TlsServer, eventually, now};

/// A sender of tokens with a key of its own.
struct Issuer {
    pair: EcdsaKeyPair,
    kid: &'static str,
}

impl Issuer {
    fn new(kid: &'static str) -> Self {
        let random = SystemRandom::new();
        let document =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document.as_ref(), &random);
        Self {
            pair: pair.unwrap(),
            kid,
        }
    }

    fn key(&self) -> String {
        let point = self.pair.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        format!(
            r#"{{"kty":"EC","crv":"P-256","kid":"{}","x":"{x}","y":"{y}"}}"#,
            self.kid
        )
    }

    fn token(&self) -> String {
        let part = |text: String| BASE64_URL_SAFE_NO_PAD.encode(text);
        let header = part(format!(r#"{{"alg":"ES256","kid":"{}"}}"#, self.kid));
        let claims = part(format!(r#"{{"exp":{},"aud":"us"}}"#, now() + 600));
        let signed = format!("{header}.{claims}");
        let signature = self
            .pair
            .sign(&SystemRandom::new(), signed.as_bytes())
            .unwrap();
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}

fn set(issuers: &[&Issuer]) -> String {
    let keys: Vec<String> = issuers.iter().map(|issuer| issuer.key()).collect();
    format!(r#"{{"keys":[{}]}}"#, keys.join(","))
}

fn config(port: u16) -> String {
    format!(
        r#"
[keys]
ca_file = "ca.pem"
allow_private = true
refresh = "1s"

[[source]]
id = "tokens"
[[source.scheme]]
algorithm = "jwt"
key = "jwks"
signature = {{ header = "Authorization", label = "Bearer ", encoding = "text" }}
jwt = {{ algorithms = ["ES256"], audience = "us" }}
keys = {{ url = "https://localhost:{port}/keys", hosts = ["localhost:{port}"] }}
[source.map]
event_id = "/id"
"#
    )
}

fn send(server: &Server, issuer: &Issuer, id: &str) -> Reply {
    let mut sent = request(server, "tokens", &format!("{{\"id\":\"{id}\"}}"));
    let token = format!("Bearer {}", issuer.token());
    sent.headers.insert("authorization", token.parse().unwrap());
    send_as_is(server, &sent)
}

#[test]
fn a_key_is_fetched_once_and_a_new_one_is_looked_for() {
    let (old, new, stranger) = (Issuer::new("k-1"), Issuer::new("k-2"), Issuer::new("k-1"));
    let keys = TlsServer::start(TcpListener::bind("127.0.0.1:0").unwrap(), &set(&[&old]));
    let server = Start::new(&config(keys.port)).file("ca.pem", CA).serve();
    for id in ["e-1", "e-2", "e-3"] {
        assert_eq!(send(&server, &old, id).says(), "202 accepted");
    }
    assert_eq!(keys.requests.load(Ordering::SeqCst), 1);
    assert_eq!(
        send(&server, &stranger, "e-4").says(),
        "401 rejected_signature signature_wrong"
    );
    // The key is newer than the cached key set, which cannot be refetched immediately.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    *keys.document.lock().unwrap() = set(&[&old, &new]);
    let began = std::time::Instant::now();
    assert_eq!(send(&server, &new, "e-5").says(), "202 accepted");
    assert_eq!(keys.requests.load(Ordering::SeqCst), 2);
    // A flood of unknown key ids causes at most one fetch a second.
    let unknown = Issuer::new("k-9");
    for _ in 0..5 {
        assert_eq!(send(&server, &unknown, "e-6").status, 401);
    }
    let further = keys.requests.load(Ordering::SeqCst) - 2;
    assert!(further as u64 <= began.elapsed().as_secs(), "{further}");
    assert_eq!(stored(&server), ["e-1", "e-2", "e-3", "e-5"]);
}

#[test]
fn an_unreachable_key_server_asks_for_a_retry_and_never_verifies() {
    let issuer = Issuer::new("k-1");
    let server = Start::new(&config(sekali_testkit::free_port()))
        .file("ca.pem", CA)
        .serve();
    let reply = send(&server, &issuer, "e-1");
    assert_eq!(reply.says(), "503 unavailable key_unavailable");
    assert!(reply.header("retry-after").is_some());
    assert!(stored(&server).is_empty());
}

#[test]
fn strangers_cause_a_bounded_number_of_fetches() {
    let known = Issuer::new("k-1");
    let keys = TlsServer::start(TcpListener::bind("127.0.0.1:0").unwrap(), &set(&[&known]));
    // Each key is fetched by its id, as with Plaid.
    let config = config(keys.port).replace("hosts =", "post = { id = \"{kid}\" }, hosts =");
    let server = Start::new(&config).file("ca.pem", CA).serve();
    let started = std::time::Instant::now();
    for number in 0..60 {
        let kid: &'static str = format!("stranger-{number}").leak();
        let reply = send(&server, &Issuer::new(kid), "e-1");
        assert!(matches!(reply.status, 401 | 503), "{}", reply.says());
    }
    let allowed = 10 + started.elapsed().as_secs() as usize + 1;
    let asked = keys.requests.load(Ordering::SeqCst);
    assert!(asked <= 2 * allowed && asked < 60, "{asked} of {allowed}");
    assert!(stored(&server).is_empty());
    let long: &'static str = "k".repeat(300).leak();
    let reply = send(&server, &Issuer::new(long), "e-1");
    assert_eq!(
        reply.says(),
        "401 rejected_signature signature_untrusted_key"
    );
}

/// A source with a handshake that names an address to confirm.
fn subscription(id: &str, port: u16, more: &str) -> String {
    format!(
        r#"
[[source]]
id = "{id}"
scheme = "body-hmac"
secrets = ["env:ORDERS_SECRET"]
{more}
[[source.handshake]]
name = "subscription"
when = [{{ json = "/type", is = "subscribe" }}]
confirm = {{ url = {{ json = "/url" }}, hosts = ["localhost:{port}"] }}
[source.map]
event_id = "/id"
"#
    )
}

/// Asks to confirm an address, first as a forger.
fn subscribe(server: &Server, id: &str, url: &str) {
    let asked = request(
        server,
        id,
        &format!(r#"{{"type":"subscribe","url":"{url}"}}"#),
    );

    let secret = Secret::new(crate::support::ORDERS_SECRET).unwrap();
    let window = Window {
        past_ms: 1,
        future_ms: 1,
    };
    let sender = Verifier::new(
        &[Scheme::body_only()],
        &[secret],
        Settings::default(),
        window,
    )
    .unwrap();
    let signed = sender.sign_request(asked.clone(), 0).unwrap();

    assert_eq!(
        send_as_is(server, &asked).status,
        401,
        "nothing is called for a forger"
    );
    assert_eq!(send_as_is(server, &signed).status, 200);
}

#[test]
fn an_address_is_confirmed_only_if_enabled() {
    let keys = TlsServer::start(TcpListener::bind("127.0.0.1:0").unwrap(), "");
    let tables = format!(
        "[keys]\nca_file = \"ca.pem\"\nallow_private = true\n{}{}",
        subscription("off", keys.port, ""),
        subscription("on", keys.port, "confirm_handshakes = true")
    );
    let server = Start::new(&tables).file("ca.pem", CA).serve();
    let recorded = |source: &str, outcome: &str| {
        let sql = "select count(*) from webhook_handshakes where source = ? and outcome = ?";
        server.count(sql, &[&source, &outcome])
    };
    let good = format!("https://localhost:{}/confirm", keys.port);
    subscribe(&server, "off", &good);
    eventually("it is recorded", || recorded("off", "answered") == 1);
    subscribe(&server, "on", &good);
    eventually("it is confirmed", || recorded("on", "confirmed") == 1);
    assert_eq!(keys.requests.load(Ordering::SeqCst), 1);
    subscribe(&server, "on", "https://evil.example/confirm");
    eventually("another host is not called", || {
        recorded("on", "failed") == 1
    });
    assert_eq!(
        (
            recorded("off", "confirmed"),
            keys.requests.load(Ordering::SeqCst)
        ),
        (0, 1)
    );
}
