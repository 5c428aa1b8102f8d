//! Bodies that are large, broken or not UTF-8.

use super::{send, with_preset};
use crate::support::{ORDERS, Server, TestStore, assert_has, hook, on_each_store};

on_each_store! {
    a_push_may_be_as_large_as_github_sends_it;
}

fn push(server: &Server) -> String {
    let body = format!(
        r#"{{"after":"abc","repository":{{"id":1}},"message":"{}"}}"#,
        "m".repeat(6 << 20)
    );
    send(
        server,
        "github",
        body,
        &[
            "--header=X-GitHub-Event:push",
            "--header=X-GitHub-Delivery:d",
        ],
    )
}

fn a_push_may_be_as_large_as_github_sends_it(store: &TestStore) {
    let effect = "effect = [{ kind = 'sql', order = 'none', statements = ['insert into pushes values (:id)'], parameters.id = '/after' }]";
    let server = with_preset("github", effect)
        .store(&store.settings)
        .file("schema.sql", "create table pushes (id text)")
        .serve();
    assert_has(&push(&server), "accepted");
    store.wait_applied();
    assert_eq!(store.query("select id from pushes"), "abc");
}

#[test]
fn an_explicit_max_body_wins_over_the_preset() {
    let server = with_preset("github", "[server]\nmax_body = '5MiB'").serve();
    push(&server);
    assert!(
        server.metric("sekali_deliveries_total{source=\"github\",outcome=\"rejected_too_large\"}")
            > 0.0
    );
}

#[test]
fn a_signed_body_that_is_no_json_is_a_dead_letter_with_that_reason() {
    for preset in ["stripe", "github"] {
        let server = with_preset(preset, "").serve();
        let form = "application/x-www-form-urlencoded";
        for (body, kind) in [
            ("", "application/json"),
            ("{\"id\":", "application/json"),
            ("<html>", "text/html"),
            ("hello", form),
        ] {
            send(
                &server,
                preset,
                body,
                &[&format!("--header=Content-Type:{kind}")],
            );
        }
        let states = server.column(
            "select processing_status || ' ' || status_reason from webhook_inbox",
            &[],
        );
        assert_eq!(states, ["dead_letter body_not_json"; 4], "{preset}");
    }
}

#[test]
fn a_form_is_read_in_its_character_set() {
    let server = Server::start(&ORDERS.replace("\"/", "\"form:"));
    for (id, parameter, status, expected) in [
        ("a", "; charset=ISO-8859-1", "M%FCller+1", "Müller 1"),
        ("b", ";Charset=\"Shift_JIS\"", "%93%FA%96%7B", "日本"),
        ("c", "", "%805&charset=windows-1252", "€5"),
        ("d", "; charset=ISO-8859-1", "M%C3%BCller", "Müller"),
    ] {
        let form = hook(
            id,
            format!("entity_id={id}&source_version=1&status={status}"),
        )
        .header(
            "Content-Type",
            format!("application/x-www-form-urlencoded{parameter}"),
        );
        assert_eq!(form.send(&server).says(), "202 accepted");
        server.wait_applied();
        assert_eq!(
            server.column("select status from orders where entity_id = ?", &[&id]),
            [expected]
        );
    }
}
