//! A body that arrives again under a new id is called a repeat, and accepting it corrects the row.

use serde_json::{Value, json};

use super::ADMIN;
use crate::support::{TestStore, assert_has, on_each_store};

const SHOPIFY: &str = r#"
[[source]]
id = "shopify"
preset = "shopify"
revision = 4
secrets = ["env:ORDERS_SECRET"]

[[source.effect]]
kind = "upsert"
table = "stock"
key.item = "/inventory_item_id"
columns.available = "/available"
"#;

const SCHEMA: &str =
    "create table if not exists stock (item bigint primary key, available bigint);";

fn a_value_that_changes_back_is_reported_as_a_repeated_body(store: &TestStore) {
    let server = store.receiver(&format!("{SHOPIFY}{ADMIN}"), SCHEMA).serve();
    let address = server.admin_address();
    let console = super::Console { server, address };
    let server = &console.server;
    let send = |change: u32, available: u32| {
        let body = json!({ "inventory_item_id": 7, "location_id": 1, "available": available, "updated_at": "2026-01-01T00:00:00Z" });
        std::fs::write(server.folder().join("level.json"), body.to_string()).unwrap();
        let headers = [
            "X-Shopify-Topic: inventory_levels/update".to_owned(),
            format!("X-Shopify-Event-Id: change-{change}"),
            format!("X-Shopify-Triggered-At: 2026-01-01T00:00:00.{change}Z"),
        ];
        let url = server.url("/hooks/shopify");
        let mut arguments = vec![
            "send",
            "--preset",
            "shopify",
            "--secret",
            "env:ORDERS_SECRET",
            "--url",
            &url,
            "level.json",
        ];
        arguments.extend(
            headers
                .iter()
                .flat_map(|header| ["--header", header.as_str()]),
        );
        server.run(&arguments);
        store.wait_applied();
    };
    let status = || String::from_utf8(server.run(&["status"]).stdout).unwrap();
    for (change, available) in [(1, 4), (2, 5), (3, 4)] {
        send(change, available);
    }
    let token = console.token("ada", "operator");
    let cookie = console.log_in(&token);
    let variant = console
        .api("GET /api/v1/variants", &token, &Value::Null)
        .json()[0]
        .take();
    assert_eq!(variant["is_repeat"], true);
    let first = "change-1@inventory_levels/update";
    for (text, words) in [
        (
            status(),
            "- source shopify repeated an earlier body under 1 new event id [inconsistent_duplicate]\n",
        ),
        (
            server.start.succeeds(&["events", "show", first]),
            "repeated body, new id",
        ),
        (
            console.page("/variants", &cookie).text(),
            "repeated body, new id",
        ),
        (
            console
                .page(&format!("/events/{}?body", variant["event_seq"]), &cookie)
                .text(),
            "The two bodies are equal",
        ),
    ] {
        assert_has(&text, words);
        assert!(!text.contains("different content"), "{text}");
    }

    send(2, 6);
    assert_has(
        &status(),
        "sent 1 variant with different content under a known event id, and repeated an earlier body under 1 new event id [inconsistent_duplicate]\n",
    );
    assert_eq!(store.query("select available from stock"), "5");
    server.start.succeeds(&[
        "events",
        "accept",
        first,
        "--variant",
        &variant["id"].to_string(),
    ]);
    store.wait_applied();
    assert_eq!(store.query("select available from stock"), "4");
    assert_has(
        &status(),
        "- source shopify sent 1 variant with different content under a known event id [inconsistent_duplicate]\n",
    );
}

on_each_store! {
    a_value_that_changes_back_is_reported_as_a_repeated_body;
}
