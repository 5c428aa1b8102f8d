//! What is stored once, and what is passed on.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{SECRET, assert_refused, gateway, give, receiver, send_with, serve, source};
use crate::support::{Application, Connection, TestStore, assert_has, eventually};

const ORDERS: &str = "create table orders (id text primary key, note text)";
const UPSERT: &str = "[[source.effect]]
    kind = 'upsert'
    table = 'orders'
    key.id = 'event:entity_id'";
const TO_FILE: &str = "[[source.effect]]
    kind = 'message'
    to = 'out'
    [[destination]]
    id = 'out'
    kind = 'file'
    path = 'out.jsonl'";

#[test]
fn the_event_id_is_required_and_cannot_be_accepted_away() {
    let config = gateway("# accept: missing_event_id").replace("event_id = '/id', ", "");
    assert_refused(
        receiver(&TestStore::sqlite(), "", &config),
        "map.event_id = \"none\"",
    );
}

#[test]
fn an_event_that_lacks_a_field_is_a_dead_letter_although_it_gets_400() {
    let store = TestStore::sqlite();
    let shop = serve(&store, ORDERS, &gateway(UPSERT));
    for _ in 0..2 {
        assert_has(
            &send_with(
                &shop,
                &json!({ "id": "e1", "order_id": "A", "version": 1 }),
                &[],
            ),
            "400",
        );
    }
    assert_eq!(
        shop.settled("select processing_status from webhook_inbox"),
        "dead_letter"
    );

    shop.edit_config("'/order'", "'/order_id'");
    shop.succeeds("reload");
    shop.succeeds("events redrive --unusable");
    assert_eq!(shop.settled("select id from orders"), "A");
}

#[test]
fn a_retry_does_not_overtake_a_newer_message() {
    let has_failed = AtomicBool::new(false);
    let application = Application::answering(0, move |_| {
        if has_failed.swap(true, Ordering::SeqCst) {
            200
        } else {
            503
        }
    });
    let config = gateway(&format!(
        "[[source.effect]]\nkind = 'message'\nto = 'app'\n[[destination]]\nid = 'app'\n\
         kind = 'http'\n  url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'\nretry.base = '2s'",
        application.port()
    ));
    let store = TestStore::sqlite();
    let start =
        receiver(&store, "", &config).env("APP_SECRET", "whsec_ZmFrZS1mYWtlLWZha2UtZmFrZS1mYWtl");
    let shop = crate::support::Shop::serve(&store, start);

    for version in [1, 2] {
        give(
            &shop,
            &json!({ "id": format!("e{version}"), "order": "A", "version": version }),
        );
    }
    eventually("both are delivered", || application.asked().len() == 3);
    let ids = application
        .asked()
        .into_iter()
        .map(|asked| asked["x-sekali-event-id"].clone());
    assert_eq!(Vec::from_iter(ids), ["e1", "e1", "e2"]);
}

#[test]
fn the_token_in_a_form_reaches_no_destination() {
    let store = TestStore::sqlite();
    let shop = serve(&store, "", &source("flip", TO_FILE));
    let data = "data=%7B%22id%22%3A%22FT1%22%2C%22status%22%3A%22SUCCESSFUL%22%7D";
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("{data}&token={SECRET}");
    Connection::open(shop.server.address()).ask("POST /hooks/shop", &form, &body);

    let read =
        || std::fs::read_to_string(shop.server.folder().join("out.jsonl")).unwrap_or_default();
    eventually("the message is written", || read().ends_with('\n'));
    let line: Value = serde_json::from_str(&read()).unwrap();
    let body = base64::Engine::decode(
        &base64::prelude::BASE64_STANDARD,
        line["body_base64"].as_str().unwrap(),
    );
    assert_eq!(
        String::from_utf8(body.unwrap()).unwrap(),
        format!("{data}&token=•••")
    );
}

#[test]
fn keys_need_a_tenant_if_ordinary_events_have_one() {
    let old = "create table processed (event_id text); insert into processed values ('whk-1')";
    for (preset, needs_tenant) in [("xendit", true), ("shopify", true), ("stripe", false)] {
        let store = TestStore::migrated_sqlite();
        let start = receiver(&store, old, &source(preset, ""));
        let import = ["import-keys", "shop", "--table", "processed"];
        if needs_tenant {
            assert_has(&start.fails(&import), "add --tenant");
            start.succeeds(&[&import[..], &["--tenant", "b1"]].concat());
        } else {
            start.succeeds(&import);
        }
    }
}

#[test]
fn two_types_with_one_body_are_two_events() {
    for (preset, header) in [
        ("patreon", "X-Patreon-Event"),
        ("help-scout", "X-HelpScout-Event"),
    ] {
        let store = TestStore::sqlite();
        let shop = serve(&store, "", &source(preset, ""));
        let body = json!({ "id": 1, "data": { "id": "1", "type": "member" } });
        for (event_type, outcome) in [("a", "accepted"), ("b", "accepted"), ("a", "duplicate")] {
            assert_has(
                &send_with(
                    &shop,
                    &body,
                    &["--header", &format!("{header}:{event_type}")],
                ),
                outcome,
            );
        }
    }
}

#[test]
fn a_hook_of_supabase_is_known_by_its_own_id_and_by_its_former_one() {
    let store = TestStore::sqlite();
    let config = source("supabase", "map.event_id = 'header:webhook-id'");
    let start =
        receiver(&store, "", &config).env("SECRET", "v1,whsec_ZmFrZS1mYWtlLWZha2UtZmFrZS1mYWtl");
    let shop = crate::support::Shop::serve(&store, start);
    let send = |uuid: &str, attempt: &str| {
        let hook =
            json!({ "metadata": { "uuid": uuid, "name": "send-sms" }, "user": { "id": "u" } });
        send_with(
            &shop,
            &hook,
            &["--header", &format!("webhook-id:{attempt}")],
        )
    };
    send("old", "msg_1");

    shop.edit_config("map.event_id = 'header:webhook-id'", "");
    shop.succeeds("reload");
    send("old", "msg_1");
    send("new", "msg_2");
    send("new", "msg_3");
    let ids = store.query("select event_id from webhook_inbox order by seq");
    assert_eq!(ids, "msg_1\nnew");
    assert_eq!(
        shop.count("webhook_deliveries where outcome = 'duplicate'"),
        2
    );
}

#[test]
fn a_renamed_source_cannot_keep_its_path_by_accident() {
    let store = TestStore::sqlite();
    let shop = serve(&store, "", &gateway(""));
    give(&shop, &json!({ "id": "e1", "order": "A", "version": 1 }));

    shop.edit_config("id = 'shop'", "id = 'store'\npath = 'shop'");
    for command in ["check", "reload"] {
        assert_has(&shop.fails(command), "keep id = \"shop\"");
    }
}

#[test]
fn a_proxy_that_is_not_trusted_lets_nobody_in() {
    let config = "[[source]]\nid = 'shop'\nunsigned = true\nallow_from = ['127.0.0.0/8']\nmap.event_id = '/id'";
    let store = TestStore::sqlite();
    let shop = serve(&store, "", config);
    let post = |headers: &[(&str, &str)]| {
        let connection = Connection::open(shop.server.address());
        connection
            .ask("POST /hooks/shop", headers, r#"{"id": "e1"}"#)
            .status
    };
    assert_eq!(post(&[("X-Forwarded-For", "203.0.113.9")]), 401);
    assert_eq!(post(&[("Forwarded", "for=203.0.113.9")]), 401);
    assert_eq!(post(&[]), 202);
}

#[test]
fn an_erasure_leaves_nothing_in_sqlites_log() {
    let store = TestStore::sqlite();
    let shop = serve(&store, "", &gateway(""));
    give(
        &shop,
        &json!({ "id": "e1", "order": "A", "version": 1, "email": "buyer@example.com" }),
    );
    let log = format!("{}-wal", store.url.trim_start_matches("sqlite:"));
    let has_address = || String::from_utf8_lossy(&std::fs::read(&log).unwrap()).contains("buyer@");
    assert!(has_address());

    shop.succeeds("entities erase shop A --yes");
    assert!(!has_address());
}
