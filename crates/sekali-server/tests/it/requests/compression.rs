//! Compressed bodies are refused, so unverified input is never decompressed.

use crate::support::{Hook, ORDERS, Server, assert_lives, hook, order};

/// `{"entity_id":"o-1","source_version":1}` after `gzip -9`.
const PACKED: &str = "1f8b0800000000000203ab564acd2bc92ca98ccf4c51b252cad73554d2512ace2f2d4a4e8d2f4b2d2acecccf53b232ac05004b885d6726000000";

fn refused(server: &Server, hook: Hook, coding: &str) {
    let reply = hook.header("Content-Encoding", coding).send(server);
    assert_eq!(
        reply.says(),
        "415 rejected_malformed content_encoding",
        "{coding:?}"
    );
    assert_lives(server, &format!("after {}", coding.trim()));
}

fn packed() -> Vec<u8> {
    hex::decode(PACKED).unwrap()
}

#[test]
fn a_signature_over_the_compressed_bytes_is_refused() {
    refused(&Server::start(ORDERS), hook("a", packed()), "gzip");
}

#[test]
fn a_signature_over_the_plain_bytes_is_refused() {
    let hook = hook("b", packed()).signed_over(r#"{"entity_id":"o-1","source_version":1}"#);
    refused(&Server::start(ORDERS), hook, "gzip");
}

#[test]
fn a_plain_body_that_claims_to_be_compressed_is_refused() {
    refused(
        &Server::start(ORDERS),
        hook("c", order("o-1", 1, "paid")),
        "gzip",
    );
}

#[test]
fn every_coding_is_refused() {
    let server = Server::start(ORDERS);
    for coding in ["br", "zstd", "deflate", "gzip, gzip", "nonsense"] {
        refused(&server, hook("d", packed()), coding);
    }
    let plain = hook("plain", order("plain", 1, "paid")).header("Content-Encoding", "identity");
    assert_eq!(plain.send(&server).says(), "202 accepted");
}

#[test]
fn the_spelling_of_the_coding_does_not_matter() {
    let server = Server::start(ORDERS);
    for coding in ["GZIP", " gzip ", "X-GZip"] {
        refused(&server, hook("e", packed()), coding);
    }
}

#[test]
fn a_large_compressed_body_is_answered_and_never_decompressed() {
    let server = Server::start(ORDERS);
    let bomb = [packed(), vec![0; 1 << 20]].concat();
    // Warm up, so that the memory of the first request is not counted.
    assert_lives(&server, "first");
    let before = server.peak_memory_bytes();
    refused(&server, hook("f", bomb), "gzip");
    let grown = server.peak_memory_bytes() - before;
    assert!(grown < 8 << 20, "{grown} bytes for a body of one MiB");
}
