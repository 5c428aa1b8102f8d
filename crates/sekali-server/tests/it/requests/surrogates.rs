//! Unpaired UTF-16 surrogates in JSON strings.

use crate::support::{ORDERS, Server, assert_lives, hook};

fn body(entity_id: &str, field: &str, text: &str) -> String {
    format!(r#"{{"entity_id":"{entity_id}","source_version":1,"{field}":"{text}"}}"#)
}

fn assert_stored_unchanged(server: &Server, id: &str, body: &str) {
    let stored = "select cast(p.body as text) from webhook_payloads p join webhook_inbox i using (seq) where i.event_id = ?";
    assert_eq!(server.column(stored, &[&id]), [body]);
}

#[test]
fn lone_surrogates_in_unmapped_fields_are_stored_unchanged() {
    let server = Server::start(ORDERS);
    for (id, text) in [("e1", "\\ud800"), ("e2", "\\udc00\\ud800")] {
        let body = body(id, "note", text);
        assert_eq!(hook(id, &body).send(&server).says(), "202 accepted");
        server.wait_applied();
        assert_eq!(server.status(id), "processed", "{text}");
        assert_stored_unchanged(&server, id, &body);
        assert_eq!(hook(id, &body).send(&server).says(), "200 duplicate");
    }
}

#[test]
fn a_surrogate_pair_is_one_character() {
    let server = Server::start(ORDERS);
    let body = body("o-1", "status", "\\ud83d\\ude00");
    assert_eq!(hook("e", &body).send(&server).says(), "202 accepted");
    server.wait_applied();
    assert_eq!(server.column("select status from orders", &[]), ["😀"]);
    assert_stored_unchanged(&server, "e", &body);
}

#[test]
fn a_lone_surrogate_in_the_entity_id_is_refused() {
    let server = Server::start(ORDERS);
    for half in ["\\ud800", "\\udc00\\ud800", "o-\\ude00-1"] {
        let reply = hook("e", body(half, "status", "paid")).send(&server);
        assert_eq!(
            reply.says(),
            "400 rejected_malformed field_invalid",
            "{half}"
        );
    }
    assert_eq!(server.status("e"), "dead_letter");
    assert_lives(&server, "after");
}

#[test]
fn text_that_no_column_can_hold_costs_only_the_effect() {
    let server = Server::start(ORDERS);
    for (id, text) in [("e1", "\\ud800"), ("e2", "a\\u0000b")] {
        let body = body(id, "status", text);
        assert_eq!(hook(id, &body).send(&server).says(), "202 accepted");
        server.wait_applied();
        assert_eq!(server.status(id), "dead_letter");
        assert_stored_unchanged(&server, id, &body);
        let error = server.column(
            "select error_message from webhook_inbox where event_id = ?",
            &[&id],
        );
        assert!(error[0].contains("status"), "{error:?}");
    }
    assert_eq!(server.count("select count(*) from orders", &[]), 0);
}
