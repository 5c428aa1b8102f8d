//! Bodies with the same event id are compared as canonical JSON, with numbers as they are written.

use sha2::{Digest as _, Sha256};

use crate::support::{ORDERS, Server, hook, order, orders_with};

const A: &str = r#"{"entity_id":"o-1","source_version":1,"x":1}"#;
const B: &str = "{ \"x\": 1,\n  \"source_version\": 1, \"entity_id\": \"o-1\" }";
const C: &str = r#"{"entity_id":"o-1","source_version":1,"x":1.0}"#;
const D: &str = r#"{"entity_id":"o-1","source_version":1,"x":1,"attempt":2}"#;

/// Sends the first body, then another one under the same id, and returns the second answer.
fn second(server: &Server, body: &str) -> String {
    assert_eq!(hook("e", A).send(server).says(), "202 accepted");
    server.wait_applied();
    let says = hook("e", body).send(server).says();
    server.wait_applied();
    assert_eq!(server.writes("e"), 1, "the second body is never applied");
    let stored: Vec<u8> = server
        .db()
        .query_row("select body from webhook_payloads", [], |row| row.get(0))
        .unwrap();
    assert_eq!(stored, A.as_bytes(), "the original is untouched");
    says
}

/// Checks that both hashes and the second body were recorded.
fn assert_evidence(server: &Server, body: &str) {
    let hash = |body: &str| hex::encode_upper(Sha256::digest(body));
    let original = server.column("select hex(payload_hash) from webhook_inbox", &[]);
    assert_eq!(original, [hash(A)]);
    let variant = server.column(
        "select hex(payload_hash) || ' ' || cast(body as text) from webhook_variants",
        &[],
    );
    assert_eq!(variant, [format!("{} {body}", hash(body))]);
    let story = server.run(&["events", "show", "e", "--json"]);
    let story = String::from_utf8_lossy(&story.stdout).to_uppercase();
    assert!(
        story.contains(&hash(A)) && story.contains(&hash(body)),
        "{story}"
    );
}

#[test]
fn the_first_body_counts_and_its_bytes_are_a_duplicate() {
    let server = Server::start(ORDERS);
    assert_eq!(second(&server, A), "200 duplicate");
    assert_eq!(
        server.count("select count(*) from webhook_variants", &[]),
        0
    );
}

#[test]
fn another_order_of_keys_is_a_duplicate() {
    let server = Server::start(ORDERS);
    assert_eq!(second(&server, B), "200 duplicate");
    let hashes = "select count(distinct payload_hash) from webhook_deliveries";
    assert_eq!(
        server.count(hashes, &[]),
        2,
        "the record tells the bytes apart"
    );
}

#[test]
fn a_differently_spelled_number_is_other_content() {
    let server = Server::start(ORDERS);
    assert_eq!(second(&server, C), "200 rejected_inconsistent_duplicate");
    assert_evidence(&server, C);
}

#[test]
fn a_new_field_is_other_content_unless_it_is_volatile() {
    let server = Server::start(ORDERS);
    assert_eq!(second(&server, D), "200 rejected_inconsistent_duplicate");
    assert_evidence(&server, D);
    let server = Server::start(&orders_with("volatile = [\"/attempt\"]"));
    assert_eq!(second(&server, D), "200 duplicate");
}

#[test]
fn the_hash_is_kept_after_the_event_is_applied() {
    let server = Server::start(ORDERS);
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "202 accepted"
    );
    server.wait_applied();
    let other = hook("e", order("o-1", 1, "refunded")).send(&server);
    assert_eq!(other.says(), "200 rejected_inconsistent_duplicate");
    server.wait_applied();
    assert_eq!(server.column("select status from orders", &[]), ["paid"]);
}

#[test]
fn content_is_compared_while_the_first_is_in_progress() {
    let server = Server::start(&format!("[worker]\ncount = 0\n{ORDERS}"));
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "202 accepted"
    );
    server.edit("update webhook_inbox set processing_status = 'processing', lease_holder = 'x', lease_until = 1 << 60, next_attempt_at = 1 << 60");
    assert_eq!(
        hook("e", order("o-1", 1, "paid")).send(&server).says(),
        "200 duplicate"
    );
    let other = hook("e", order("o-1", 1, "refunded")).send(&server);
    assert_eq!(other.says(), "200 rejected_inconsistent_duplicate");
}
