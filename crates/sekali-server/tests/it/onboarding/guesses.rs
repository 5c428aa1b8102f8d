//! `import-keys` and `send` say what they assume.

use super::{send, with_preset};
use crate::support::{Server, assert_has};

const LEDGER: &str = "[[source.effect]]\nkind = 'sql'\norder = 'none'\nstatements = ['insert into ledger values (:id)']\nparameters.id = 'event:id'";

fn serve(preset: &str, tables: &str) -> Server {
    with_preset(preset, LEDGER)
        .file(
            "schema.sql",
            format!("create table ledger (id text); {tables}"),
        )
        .serve()
}

fn ledger(server: &Server) -> Vec<String> {
    server.wait_applied();
    server.column("select id from ledger order by id", &[])
}

fn customer(id: &str) -> serde_json::Value {
    serde_json::json!({ "id": id, "type": "customer.updated", "created": 1_767_225_600, "data": { "object": { "id": "}\"{" } } })
}

#[test]
fn an_import_names_its_columns_and_skips_what_failed() {
    let server = serve(
        "stripe",
        "create table log (event_id text, success boolean, error text); insert into log values ('evt_1', 0, 'timeout'), ('evt_2', 1, null)",
    );
    let said = server
        .start
        .succeeds(&["import-keys", "stripe", "--table", "log"]);
    assert_has(
        &said,
        "columns used: event_id, success\ncolumns ignored: error\n",
    );
    assert_has(
        &server.start.succeeds(&[
            "import-keys",
            "stripe",
            "--dry-run",
            "--query",
            "select event_id from log",
        ]),
        "every row counts as completed",
    );
    for id in ["evt_1", "evt_2"] {
        send(&server, "stripe", customer(id).to_string(), &[]);
    }
    assert_eq!(ledger(&server), ["evt_1"]);
}

#[test]
fn an_import_translates_types_or_refuses_them() {
    let server = serve(
        "shopify",
        "create table old (event_id text, event_type text, tenant text); insert into old values ('A', 'ORDERS_PAID', 'shop'), ('B', 'Paid', 'shop')",
    );
    assert_has(
        &server
            .start
            .fails(&["import-keys", "shopify", "--table", "old"]),
        "\"Paid\" matches none",
    );
    for id in ["A", "C"] {
        let id = format!("--header=X-Shopify-Event-Id:{id}");
        let headers = [
            &*id,
            "--header=X-Shopify-Topic:orders/paid",
            "--header=X-Shopify-Shop-Domain:shop",
            "--header=X-Shopify-Triggered-At:2026-01-01T00:00:00Z",
        ];
        send(&server, "shopify", format!("{{\"id\":{:?}}}", id), &headers);
    }
    assert!(matches!(&ledger(&server)[..], [id] if id.starts_with('C')));
}

#[test]
fn send_reads_indented_json_and_warns_of_what_it_cannot_read() {
    let server = serve("stripe", "");
    let lines = format!(
        "{:#}\n{}\n{:#}\n",
        customer("evt_1"),
        customer("evt_2"),
        customer("evt_3")
    );
    std::fs::write(server.folder().join("events.JSONL"), &lines).unwrap();
    let url = server.url("/hooks/stripe");
    assert_has(
        &server.start.succeeds(&[
            "send",
            "--preset",
            "stripe",
            "--secret",
            "env:SECRET",
            "--url",
            &url,
            "events.JSONL",
        ]),
        "3 sent",
    );
    assert_eq!(ledger(&server), ["evt_1", "evt_2", "evt_3"]);
    assert_has(
        &send(&server, "stripe", lines, &[]),
        "warning: a body is neither JSON nor a form",
    );
    let array = serde_json::json!([customer("evt_4"), customer("evt_5")]);
    assert_has(
        &send(&server, "stripe", format!("{array:#}"), &[]),
        "1 sent",
    );
}
