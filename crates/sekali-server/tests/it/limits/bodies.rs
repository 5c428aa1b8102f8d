//! The body size limit, truncated bodies and `Expect: 100-continue`.

use crate::support::{Connection, Hook, ORDERS, Server, assert_lives, hook, order};

const LIMIT: usize = 5 << 20;

/// Creates a delivery with a body of exactly `bytes` bytes.
fn sized(id: &str, bytes: usize) -> Hook {
    let head = format!(r#"{{"entity_id":"{id}","source_version":1,"pad":""#);
    let pad = "x".repeat(bytes - head.len() - 2);
    hook(id, format!("{head}{pad}\"}}"))
}

#[test]
fn bodies_are_accepted_up_to_the_limit() {
    let server = Server::start(ORDERS);
    for bytes in [(2 << 20) + 1, LIMIT - 1, LIMIT] {
        let plain = sized(&format!("plain-{bytes}"), bytes);
        assert_eq!(plain.send(&server).says(), "202 accepted", "{bytes}");
        let chunked = sized(&format!("chunked-{bytes}"), bytes).chunked();
        assert_eq!(
            chunked.send(&server).says(),
            "202 accepted",
            "{bytes} in chunks"
        );
        let sql = "select count(*) from webhook_payloads where length(body) = ?";
        assert_eq!(server.count(sql, &[&(bytes as i64)]), 2, "stored whole");
    }
}

#[test]
fn one_byte_over_the_limit_gets_a_readable_refusal() {
    let server = Server::start(ORDERS);
    // This client writes everything before it reads.
    let plain = sized("plain", LIMIT + 1).send(&server);
    assert_eq!(plain.says(), "413 rejected_too_large body_too_large");
    let chunked = sized("chunked", LIMIT + 1).chunked().send(&server);
    assert_eq!(chunked.says(), "413 rejected_too_large body_too_large");
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 0);
    assert_lives(&server, "after");
}

#[test]
fn expect_continue_is_answered() {
    let server = Server::start(ORDERS);
    let hook = sized("e", 1000).header("Expect", "100-continue");
    let mut connection = Connection::open(server.address());
    connection.write(&hook.head());
    assert_eq!(connection.read().unwrap().status, 100);
    connection.write(&hook.content());
    assert_eq!(connection.read().unwrap().says(), "202 accepted");
}

#[test]
fn expect_continue_over_the_limit_is_refused_before_the_body() {
    let server = Server::start(ORDERS);
    let hook = sized("e", LIMIT + 1).header("Expect", "100-continue");
    let mut connection = Connection::open(server.address());
    connection.write(&hook.head());
    let reply = connection.read().unwrap();
    assert_eq!(reply.says(), "413 rejected_too_large body_too_large");
    assert_lives(&server, "after");
}

#[test]
fn a_truncated_body_is_never_stored() {
    let server = Server::start(&format!("[server]\nmax_body = \"1KiB\"\n{ORDERS}"));
    // The part is a whole event by itself and correctly signed: only its length gives it away.
    let part = hook("part", order("o-1", 1, "paid"));
    let content = part.content();
    let announced = format!("Content-Length: {}", content.len());
    let head = String::from_utf8(part.head()).unwrap();
    assert!(head.contains(&announced));
    let short = head.replace(&announced, "Content-Length: 500").into_bytes();
    let endless = part.clone().chunked();
    let chunks = endless.content();
    let without_end = &chunks[..chunks.len() - b"0\r\n\r\n".len()];
    for request in [
        [&short[..], &content].concat(),
        [&endless.head()[..], without_end].concat(),
    ] {
        let mut connection = Connection::open(server.address());
        connection.write(&request);
        connection.end_sending();
        let status = connection.read().map(|reply| reply.status);
        assert!(matches!(status, None | Some(400)), "{status:?}");
    }
    let padded = format!("{}{}", order("o-2", 1, "paid"), " ".repeat(1024));
    let over = hook("over", padded).send(&server);
    assert_eq!(over.says(), "413 rejected_too_large body_too_large");
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 0);
    assert_eq!(
        part.send(&server).says(),
        "202 accepted",
        "whole, it counts"
    );
}
