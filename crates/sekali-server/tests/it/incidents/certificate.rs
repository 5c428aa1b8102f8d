//! The renewal of Sekali's own certificate fails, and later succeeds.

use std::time::Duration;

use rcgen::{CertificateParams, KeyPair};

use crate::support::{ORDERS, SCHEMA, Shop, TestStore, assert_has, eventually, now};

const TLS: &str = "[tls]\ncertificate = 'server.pem'\nkey = 'key.pem'\n\
    [[alerts.effect]]\nkind = 'message'\nto = 'ops'\n[[destination]]\nid = 'ops'\nkind = 'file'\npath = 'alerts.jsonl'\n";

fn pem(label: &str, der: &[u8]) -> String {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let text = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

fn certificate(key: &KeyPair, days_left: i64) -> String {
    let expires_at = (now() + days_left * 86_400).unsigned_abs();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(expires_at);
    pem("CERTIFICATE", params.self_signed(key).unwrap().der())
}

#[test]
fn an_expired_certificate_is_served_and_reported_until_it_is_renewed() {
    let key = KeyPair::generate().unwrap();
    let store = TestStore::sqlite();
    let start = store
        .receiver(&format!("{ORDERS}\n{TLS}"), SCHEMA)
        .file("server.pem", certificate(&key, -1))
        .file("key.pem", pem("PRIVATE KEY", &key.serialize_der()))
        .with_short_timings();
    let shop = Shop::serve(&store, start);
    let alerts =
        || std::fs::read_to_string(shop.server.folder().join("alerts.jsonl")).unwrap_or_default();
    assert_has(&shop.fails("status"), "has expired at");
    assert_has(&shop.succeeds("doctor"), "has expired at");
    eventually("it alerts", || {
        alerts().contains("certificate_expiring.raised")
    });

    // No sender connects, so only the node itself can notice the new file.
    let renew = |days| {
        std::fs::write(
            shop.server.folder().join("server.pem"),
            certificate(&key, days),
        )
        .unwrap()
    };
    renew(10);
    shop.wait_for_status("note: the TLS certificate");
    assert_has(&shop.succeeds("status"), "expires in 9 days");
    eventually("it resolves", || {
        alerts().contains("certificate_expiring.resolved")
    });

    renew(90);
    eventually("the note ends", || {
        !shop.succeeds("status").contains("certificate")
    });
}
