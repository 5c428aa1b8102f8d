//! Senders that use unsigned handshakes, GET requests or a second signature scheme.

use http::Method;
use sekali_verify::{NoDocuments, Verify as _};

use super::{preset, request, send, send_as_is, serve, stored, verifier};
use crate::support::Start;

const UNSIGNED: &str = r#"
[[source]]
id = "feed"
unsigned = true
map.event_id = "none"
settings = { verify_token = "fake-token" }

[[source.handshake]]
name = "subscribe"
methods = ["GET"]
when = [{ query = "hub.mode", is = "subscribe" }]
require = [{ query = "hub.verify_token", setting = "verify_token" }]
reply = { text = [{ query = "hub.challenge" }] }
"#;

#[test]
fn an_unsigned_source_answers_handshakes() {
    let server = Start::new(UNSIGNED).serve();
    let asked = |token: &str| {
        let mut asked = request(&server, "feed", "");
        asked.method = Method::GET;
        asked.url += &format!("?hub.mode=subscribe&hub.challenge=c%201&hub.verify_token={token}");
        send_as_is(&server, &asked)
    };
    let reply = asked("fake-token");
    assert_eq!((reply.status, reply.text().as_str()), (200, "c 1"));
    assert_eq!(asked("another").status, 403);
    assert_eq!(
        send_as_is(&server, &request(&server, "feed", "{}")).status,
        202
    );
    // Only handshakes may use a method other than POST.
    let mut plain = request(&server, "feed", "");
    plain.method = Method::GET;
    assert_eq!(send_as_is(&server, &plain).status, 405);
}

#[test]
fn handshakes_that_can_never_be_answered_are_refused() {
    for (from, to, says) in [
        (
            "settings = { verify_token = \"fake-token\" }",
            "",
            "settings.verify_token is missing",
        ),
        (
            "{ query = \"hub.challenge\" }",
            "{ mac = { query = \"hub.challenge\" } }",
            "needs a secret, but the source is unsigned",
        ),
        (
            "unsigned = true",
            "unsigned = true\nmethods = []",
            "at least one method",
        ),
    ] {
        let said = Start::new(&UNSIGNED.replace(from, to)).refusal();
        assert!(said.contains(says), "{said}");
    }
}

#[test]
fn twilio_calls_by_get_and_signs_with_shared_keys() {
    let twilio = preset("twilio");
    let server = serve(&[twilio], "");
    let by_get = |status: &str| {
        let mut call = request(&server, "twilio", "");
        call.method = Method::GET;
        call.url += &format!("?MessageSid=SM1&MessageStatus={status}&To=%2B49%2030");
        call
    };
    assert_eq!(send(&server, twilio, by_get("sent")).status, 204);
    assert_eq!(send(&server, twilio, by_get("delivered")).status, 204);
    let types = "select count(*) from webhook_inbox where event_type = ? and entity_id = 'SM1'";
    assert_eq!(server.count(types, &[&"delivered"]), 1);
    let mut forged = verifier(twilio)
        .sign_request(by_get("failed"), crate::support::now_ms())
        .unwrap();
    forged.url = forged.url.replace("failed", "delivered");
    assert_eq!(send_as_is(&server, &forged).status, 401);
    assert_eq!(stored(&server).len(), 2);
}

#[test]
fn the_other_algorithm_of_twilio_is_that_of_its_library() {
    // Made with twilio 9.13.0 from PyPI: compute_signature(url, {"CallSid": "CA1"}, "HMAC_SHA256").
    let mut call = sekali_verify::Outgoing::post(
        "https://hooks.example.test/hooks/twilio",
        http::HeaderMap::new(),
        "CallSid=CA1".into(),
    );
    for (name, value) in [
        ("content-type", "application/x-www-form-urlencoded"),
        (
            "x-twilio-webhooks-signature-settings",
            "key=webhooks_sharedkey_1,algorithm=HMAC_SHA256",
        ),
        (
            "x-twilio-signature",
            "hG4IWGD2AyMSEqNdZDqqWG6Yhxw0zdONoSeIoMtx7T8=",
        ),
    ] {
        call.headers.insert(name, value.parse().unwrap());
    }
    let verified = verifier(preset("twilio")).verify(&call.request(), 0, &NoDocuments);
    assert!(verified.is_ok(), "{verified:?}");
    call.headers.remove("x-twilio-webhooks-signature-settings");
    assert!(
        verifier(preset("twilio"))
            .verify(&call.request(), 0, &NoDocuments)
            .is_err()
    );
}

#[test]
fn mercado_pago_leaves_an_absent_request_id_out_of_its_signature() {
    let preset = preset("mercado-pago");
    let server = serve(&[preset], "");
    let time = crate::support::now_ms() / 1000;
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, super::secret(preset).as_bytes());
    let hash = hex::encode(ring::hmac::sign(
        &key,
        format!("id:2;ts:{time};").as_bytes(),
    ));

    let status = |id: &str| {
        let mut sent = request(
            &server,
            "mercado-pago",
            r#"{"id": 9, "action": "payment.updated", "type": "payment"}"#,
        );
        sent.url += &format!("?data.id={id}");
        sent.headers.insert(
            "x-signature",
            format!("ts={time},v1={hash}").parse().unwrap(),
        );
        send_as_is(&server, &sent).status
    };
    assert_eq!((status("2"), status("3")), (200, 401));
}
