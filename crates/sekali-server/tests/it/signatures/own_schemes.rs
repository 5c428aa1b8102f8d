//! The protections of a scheme that the user describes hold in every combination that names them.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::support::{Connection, ORDERS_SECRET, Server, Start, now};

const SOURCE: &str = "[[source]]\nid = 's'\nsecrets = ['env:ORDERS_SECRET']\n\
    map.event_id = '/id'";
const TOKEN: &str = "[[source.scheme]]\nalgorithm = 'jwt'\njwt.algorithms = ['HS256']\n\
    signature = { header = 'Token', encoding = 'text' }";
const EACH: &str = "[[source.scheme]]\nalgorithm = 'hmac_sha256'\neach = '/items/*'\n\
    signed = ['timestamp', { json = '/id' }]\nsignature = { json = '/sig', encoding = 'hex' }\n\
    time = { json = '/at', unit = 'unix_seconds' }";
const MONTH: i64 = 30 * 86_400;

fn serve(lines: &[&str]) -> Server {
    Start::new(&lines.join("\n")).serve()
}

fn post(server: &Server, headers: &[(&str, &str)], body: &Value) -> String {
    let headers = [headers, &[("Content-Type", "application/json")]].concat();
    let connection = Connection::open(server.address());
    connection
        .ask("POST /hooks/s", &headers, &body.to_string())
        .says()
}

fn stored(server: &Server) -> String {
    let ids = server.column("select event_id from webhook_inbox order by event_id", &[]);
    ids.join(" ")
}

/// Sends a body with `sekali send`, which has to sign it as the scheme demands.
fn send(server: &Server, body: &Value) {
    let config = server.start.read("sekali.toml");
    Start::new("")
        .file(
            "sekali.toml",
            config.replace("127.0.0.1:0", server.address()),
        )
        .file("event.json", body.to_string())
        .succeeds(&["send", "--source", "s", "event.json"]);
}

fn mac(text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(ORDERS_SECRET.as_bytes()).unwrap();
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

fn token(hash: Option<&str>) -> String {
    let encode = |json: Value| BASE64_URL_SAFE_NO_PAD.encode(json.to_string());
    let claims = encode(json!({ "exp": now() + 600, "sha256": hash }));
    let signed = format!("{}.{claims}", encode(json!({ "alg": "HS256" })));
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(mac(&signed)))
}

fn element(id: &str, age: i64) -> Value {
    let at = now() - age;
    json!({ "id": id, "at": at, "sig": hex::encode(mac(&format!("{at}{id}"))) })
}

#[test]
fn body_hash_beside_jwt_is_checked() {
    let (genuine, forged) = (json!({ "id": "genuine" }), json!({ "id": "forged" }));
    let hash = hex::encode_upper(Sha256::digest(genuine.to_string()));
    let (with_hash, without_hash) = (token(Some(&hash)), token(None));

    for field in ["claim = 'sha256'", "header = 'X-Hash'"] {
        let server = serve(&[SOURCE, TOKEN, &format!("body_hash.{field}")]);
        let headers = [("Token", &*with_hash), ("X-Hash", &hash)];
        assert_eq!(post(&server, &headers, &genuine), "202 accepted");
        assert!(
            post(&server, &headers, &forged).starts_with("401"),
            "{field}"
        );
        assert!(post(&server, &[("Token", &without_hash)], &forged).starts_with("401"));

        send(&server, &json!({ "id": "sent" }));
        assert_eq!(stored(&server), "genuine sent");
    }
}

#[test]
fn the_time_of_each_element_is_checked() {
    let server = serve(&[SOURCE, "batch = ['/items/*']\ntolerance = '2m'", EACH]);
    let batch = |items: &[Value]| post(&server, &[], &json!({ "items": items }));

    assert_eq!(batch(&[element("a", 0), element("b", 30)]), "202 accepted");
    for (age, reason) in [(MONTH, "expired"), (-MONTH, "in_future")] {
        let refusal = format!("400 rejected_timestamp timestamp_{reason}");
        assert_eq!(batch(&[element("stale", age)]), refusal);
        assert_eq!(batch(&[element("c", 0), element("stale", age)]), refusal);
        assert_eq!(batch(&[element("stale", age), element("c", 0)]), refusal);
    }

    send(
        &server,
        &json!({ "items": [{ "id": "d" }, { "id": "e", "at": 1 }] }),
    );
    assert_eq!(stored(&server), "a b d e");
}

#[test]
fn every_element_that_batch_reads_needs_a_signature() {
    let batch = "batch = ['/items/*', '/items/*/parts/*', '/more/*']";
    let server = serve(&[SOURCE, batch, EACH]);

    let forged = json!({ "items": [element("a", 0)], "more": [{ "id": "forged" }] });
    assert!(post(&server, &[], &forged).starts_with("401"));
    assert_eq!(stored(&server), "");

    // A part is inside an element that has a signature, and needs none of its own.
    let mut with_part = element("b", 0);
    with_part["parts"] = json!([{ "id": "part" }]);
    let signed = json!({ "items": [element("a", 0), with_part], "more": [element("c", 0)] });
    assert_eq!(post(&server, &[], &signed), "202 accepted");

    send(
        &server,
        &json!({ "items": [{ "id": "d" }], "more": [{ "id": "e" }] }),
    );
    assert_eq!(stored(&server), "a c d e part");
}
