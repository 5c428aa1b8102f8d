//! `check` finds problems that would keep `serve` from starting, on new and existing databases.

use std::net::TcpListener;

use super::{alone, beside};
use crate::support::{ORDERS, SCHEMA, Server, Start, assert_has, hook, order};

/// Writes a copy of the config file with `from` replaced by `to`.
fn differing(start: Start, name: &str, from: &str, to: &str) -> Start {
    let text = start.read("sekali.toml");
    assert!(text.contains(from), "{from} is not in:\n{text}");
    start.file(name, text.replacen(from, to, 1))
}

#[test]
fn setup_statements_are_run_and_rolled_back() {
    let start = Start::new(ORDERS);
    alone(&start, &["migrate"]).assert(0, "schema up to date");
    let notes = "create table notes (entity_id text primary key, status text, version bigint, last_event_id text);";
    let start = start.file("schema.sql", format!("{SCHEMA}\n{notes}"));
    let start = differing(start, "notes.toml", "\"orders\"\nkey", "\"notes\"\nkey");
    // If the table were not rolled back, the second run would fail.
    for config in ["sekali.toml", "notes.toml", "notes.toml"] {
        alone(&start, &["check", "--config", config]).assert(0, "can be used");
    }
    let start = start.file("schema.sql", "create tabel notes (id text);");
    let ran = alone(&start, &["check"]);
    ran.assert(1, "store.setup");
    ran.assert(1, "syntax error");
    let start = differing(start, "none.toml", "schema.sql", "none.sql");
    alone(&start, &["check", "--config", "none.toml"]).assert(1, "could not read none.sql");
}

#[test]
fn a_non_local_address_is_refused_and_one_in_use_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap().to_string();
    let start = differing(Start::new(ORDERS), "taken.toml", "127.0.0.1:0", &taken);
    let said = format!("{taken} is in use");
    alone(&start, &["check", "--config", "taken.toml"]).assert(0, &said);
    drop(listener);
    // An address that is only for documentation.
    for key in ["\nlisten", "\ninternal_listen"] {
        let (from, to) = (
            format!("{key} = \"127.0.0.1:0\""),
            format!("{key} = \"192.0.2.1:8686\""),
        );
        let start = differing(Start::new(ORDERS), "away.toml", &from, &to);
        let ran = alone(&start, &["check", "--config", "away.toml"]);
        ran.assert(1, "could not listen on 192.0.2.1:8686");
    }
}

#[test]
fn an_invalid_log_level_is_refused() {
    let start = Start::new("[log]\nlevel = \"sekali=loud\"\n");
    alone(&start, &["check"]).assert(1, "log.level");
    assert!(start.refusal().contains("log.level"));
}

#[test]
fn a_configuration_without_sources_gets_a_warning() {
    alone(&Start::new(""), &["check"]).assert(0, "no source is configured");
}

#[test]
fn a_source_with_pending_events_cannot_be_removed_silently() {
    let server = Server::start(&format!("{ORDERS}\n[worker]\ncount = 0\n"));
    let reply = hook("waits", order("o-1", 1, "paid")).send(&server);
    assert_eq!(reply.says(), "202 accepted");
    server.reconfigure("");
    beside(&server, &["check"]).assert(1, "orders has pending events but is not configured");
    server.reconfigure("retired = [\"orders\"]\n");
    beside(&server, &["check"]).assert(0, "can be used");
}

#[test]
fn check_and_doctor_print_json_even_if_they_fail() {
    let start = Start::new(ORDERS).file("bad.toml", "[");
    start.succeeds(&["migrate"]);
    for command in ["check", "doctor"] {
        assert_eq!(alone(&start, &[command, "--json"]).json()["ok"], true);
        let ran = alone(&start, &[command, "--json", "--config", "bad.toml"]);
        ran.assert(1, "\"ok\": false");
        assert!(ran.json()["error"].is_string());
    }
}

#[test]
fn doctor_stores_no_event_at_an_unsigned_source() {
    let source = "[[source]]\nid = 'open'\nunsigned = true\nmap.event_id = 'none'\n";
    let server = Server::start(source);
    server.reconfigure(&format!(
        "{source}public_url = '{}'\n",
        server.url("/hooks/open")
    ));
    beside(&server, &["doctor"]).assert(0, "source open is reachable");
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 0);
}

#[test]
fn only_strict_fails_for_a_warning_unless_it_is_accepted() {
    let config = "[[source]]\nid = 'shop'\nscheme = 'body-hmac'\nsecrets = ['env:ORDERS_SECRET']\n\
        map = { event_id = '/id', scope = 'header:X-Shop' }\n";
    let start = Start::new(config);
    alone(&start, &["check"]).assert(0, "[unsigned_value]");
    for strict in ["--strict", "--strict=all"] {
        alone(&start, &["check", strict]).assert(1, "accept = [\"unsigned_value\"]");
        alone(&start, &["check", strict, "--json"]).assert(1, "\"ok\": false");
    }
    alone(&start, &["check", "--strict=some"]).assert(2, "all");
    assert!(start.serve().log().contains("[unsigned_value]"));

    let accepting = Start::new(&format!("{config}[check]\naccept = ['unsigned_value']"));
    alone(&accepting, &["check", "--strict"]).assert(0, "can be used");
}

#[test]
fn an_unsigned_source_with_an_allowlist_is_not_said_to_be_open_to_anybody() {
    let config = "[[source]]\nid = 'shop'\nunsigned = true\nallow_from = ['127.0.0.1/32']\n\
        map.event_id = '/id'";
    let server = Start::new(config).serve();
    for command in ["check", "doctor"] {
        let said = server.start.succeeds(&[command]);
        assert_has(&said, "the addresses in allow_from can send");
        assert!(!said.contains("anybody"), "{said}");
    }
}
