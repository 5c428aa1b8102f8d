//! Stored data that is damaged is an error for whatever needs it, and stops nothing else.

use std::time::Duration;

use serde_json::{Value, json};

use crate::erase::{PEOPLE, TABLES, event, send};
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{
    Application, Connection, Kind, Server, TestStore, assert_has, eventually, hook,
};

const JANE: &str = "jane@example.test";

/// Starts a server that has applied and delivered Jane's newest event.
fn with_jane(store: &TestStore, more: &str) -> Server {
    let server = store.receiver(&format!("{more}\n{PEOPLE}"), TABLES).serve();
    send(&server, &event(JANE, 100, "New"));
    eventually("it is delivered", || {
        store.query("select processing_status from webhook_outbox") == "processed"
    });
    server
}

/// Damages an order, sends a late event with one of another shop, and follows the error's advice.
/// `other` is that one's status.
fn a_late_event_fails_until_the_repair(store: &TestStore, damage: &str, table: &str, other: &str) {
    drop(with_jane(store, ""));
    store.run(damage);
    // Without workers, so that the next node applies both in one batch.
    let server = store
        .receiver(&format!("[worker]\ncount = 0\n{PEOPLE}"), TABLES)
        .serve();
    let mut late = event(JANE, 200, "Old");
    late["phones"] = json!([{ "number": "old" }]);
    let mut bob = event("bob@example.test", 100, "Bob");
    bob["shop"] = json!("b");
    send(&server, &late);
    send(&server, &bob);
    drop(server);
    let server = store.receiver(PEOPLE, TABLES).serve();
    store.wait_applied();
    let statuses = || store.query("select processing_status from webhook_inbox order by seq");
    assert_eq!(
        statuses(),
        format!("processed\ndead_letter\n{other}"),
        "{damage}"
    );
    assert_has(
        &server.start.succeeds(&["events", "show", "#2"]),
        "order_undecodable",
    );
    let error = store.query("select error_message from webhook_inbox where seq = 2");
    let clear = error.split('`').nth(1).unwrap();
    assert_has(&server.start.fails(&["rebuild", table, "--yes"]), clear);

    store.run(clear);
    server.start.succeeds(&["rebuild", table, "--yes"]);
    server.start.succeeds(&["events", "redrive", "#2"]);
    store.wait_applied();
    assert_ne!(statuses().lines().nth(1), Some("dead_letter"), "{damage}");
    let rows = format!(
        "select name, last_name, phone from people natural join phones, shops where email = '{JANE}' and id = 'a'"
    );
    assert_eq!(store.query(&rows), "New|New|phone-of-jan", "{damage}");
}

fn cut_origins(table: &str) -> String {
    format!(
        "update webhook_origins set origins = substr(origins, 1, length(origins) - 1) where table_name = '{table}'"
    )
}

#[test]
fn undecodable_origins_fail_only_their_events() {
    for (damage, table) in [
        (&*cut_origins("shops"), "shops"),
        (&cut_origins("phones"), "phones"),
        (
            "update webhook_origins set origins = json_set(origins, '$.row.newest', 7) where table_name = 'shops'",
            "shops",
        ),
        (
            "update webhook_entities set origins = json_set(origins, '$.rest', 7)",
            "people",
        ),
        (
            "update webhook_entities set origins = cast(x'ff' as text)",
            "people",
        ),
    ] {
        a_late_event_fails_until_the_repair(&TestStore::sqlite(), damage, table, "processed");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn undecodable_origins_fail_only_their_events_on_postgres() {
    a_late_event_fails_until_the_repair(
        &TestStore::on(Kind::Postgres),
        &cut_origins("shops"),
        "shops",
        "processed",
    );
}

#[test]
fn an_undecodable_owner_fails_the_events_of_its_table() {
    let damage = "update webhook_row_owners set owner = '{' where table_name = 'people'";
    a_late_event_fails_until_the_repair(&TestStore::sqlite(), damage, "people", "dead_letter");
}

/// Starts a server that has forwarded Jane's newest event.
fn with_jane_forwarded(store: &TestStore, application: &Application) -> Server {
    let forward = format!(
        "mode = 'sync'\nforward = {{ url = 'http://127.0.0.1:{}/', secret = 'env:APP_SECRET' }}",
        application.port()
    );
    let server = store
        .receiver(&PEOPLE.replace("keep_rejected = 5", &forward), TABLES)
        .env("APP_SECRET", APPLICATION_SECRET)
        .serve();
    let first = hook("unused", event(JANE, 100, "New").to_string());
    assert_eq!(first.to("people").send(&server).status, 204);
    server
}

#[test]
fn an_undecodable_answer_does_not_count_as_none() {
    let application = Application::start(Duration::ZERO);
    let store = TestStore::sqlite();
    let server = with_jane_forwarded(&store, &application);
    store.run("update webhook_inbox set response = substr(response, 2)");
    send(&server, &event(JANE, 100, "New"));
    eventually("the duplicate logs it", || {
        server.log().contains("event.answer_damaged")
    });

    store.run("update webhook_inbox set processing_status = 'failed', next_attempt_at = 1");
    eventually("a worker refuses it", || {
        store.query("select status_reason from webhook_inbox") == "payload_damaged"
    });
    assert_eq!(application.asked().len(), 1);
    let error = store.query("select error_message from webhook_inbox");
    store.run(error.split('`').nth(1).unwrap());
    server.start.succeeds(&["events", "redrive", "#1"]);
    eventually("it is forwarded again", || application.asked().len() == 2);
}

#[test]
fn an_undecodable_order_stops_a_forward_before_the_call() {
    let application = Application::start(Duration::ZERO);
    let store = TestStore::sqlite();
    let server = with_jane_forwarded(&store, &application);
    store.run("update webhook_entities set origins = '{'");
    send(&server, &event(JANE, 200, "Old"));
    store.wait_applied();
    assert_eq!(application.asked().len(), 1);
    assert_has(
        &store.query("select error_message from webhook_inbox where seq = 2"),
        "update webhook_entities",
    );
}

#[test]
fn no_replay_runs_an_event_whose_order_is_undecodable() {
    let store = TestStore::sqlite();
    let server = with_jane(&store, "");
    store.run("update webhook_entities set origins = '{'; update people set name = 'Edited'");
    let replay = |how: &str| {
        let command = format!("events replay --source people --because test {how}");
        server.start.succeeds(&Vec::from_iter(command.split(' ')));
    };
    replay("--to out --yes");
    eventually("it is skipped", || {
        server.log().contains("replay.event_skipped")
    });
    replay("--force --yes");
    eventually("it fails", || server.log().contains("replay.event_failed"));
    assert_eq!(store.query("select count(*) from webhook_outbox"), "1");
    assert_eq!(store.query("select name from people"), "Edited");
}

#[test]
fn an_erasure_does_not_begin_with_origins_that_it_cannot_mask() {
    let store = TestStore::sqlite();
    let server = with_jane(&store, "");
    store.run(&cut_origins("shops"));
    store.run("update webhook_entities set origins = entity_id");
    let erase = ["entities", "erase", "--matching", JANE, "--yes"];
    let error = server.start.fails(&erase);
    assert_eq!(store.query("select count(*) from webhook_payloads"), "1");
    store.run(error.split('`').nth(1).unwrap());
    server.start.succeeds(&erase);
    assert_eq!(
        store.query("select origins from webhook_entities"),
        "damaged"
    );
}

#[test]
fn every_reader_names_a_body_that_is_valid_but_altered() {
    let store = TestStore::sqlite();
    let server = with_jane(&store, "[admin]\nlisten = '127.0.0.1:0'");
    send(&server, &event("bob@example.test", 100, "Bob"));
    store.wait_applied();
    store.run(
        "drop trigger webhook_payloads_append_only;
         update webhook_payloads set body = cast(replace(cast(body as text), 'New', 'Now') as blob)",
    );
    let exported = server.run(&["events", "export"]);
    assert_eq!(exported.status.code(), Some(1));
    let only: Value = serde_json::from_slice(&exported.stdout).unwrap();
    assert_eq!(only["body"]["name"], "Bob");
    let sekali = &server.start;
    assert_has(&sekali.succeeds(&["events", "show", "#1"]), "(damaged)");
    assert_has(
        &sekali.fails(&["events", "show", "#1", "--body"]),
        "#1 is damaged",
    );
    assert_has(
        &sekali.fails(&["entities", "search", "nobody"]),
        "damaged: #1;",
    );
    sekali.succeeds(&[
        "events",
        "replay",
        "--source",
        "people",
        "--yes",
        "--to",
        "out",
        "--because",
        "a test",
    ]);
    eventually("the replay skips it", || {
        server.log().contains("replay skipped an event")
    });

    let token = server.run(&["token", "create", "ada", "--role", "operator"]);
    let bearer = format!("Bearer {}", String::from_utf8_lossy(&token.stdout).trim());
    for (path, status, says) in [
        ("/%231", 200, "body_damaged"),
        ("/%231?body=true", 409, "#1 is damaged"),
        ("?text=Now", 200, r#""damaged":[1]"#),
    ] {
        let reply = Connection::open(&server.admin_address()).ask(
            &format!("GET /api/v1/events{path}"),
            &[("Authorization", &bearer)],
            "",
        );
        assert_eq!(reply.status, status, "{path}");
        assert_has(&reply.text(), says);
    }

    let erase = |text| ["entities", "erase", "--matching", text, "--force", "--yes"];
    assert_has(&sekali.fails(&erase("bob@example.test")), "damaged: #1;");
    sekali.succeeds(&erase(JANE));
    assert_eq!(store.query("select count(*) from webhook_payloads"), "0");
}

#[test]
fn undecodable_headers_do_not_count_as_none() {
    let store = TestStore::sqlite();
    let server = with_jane(&store, "");
    store.run(
        "drop trigger webhook_payloads_append_only; update webhook_payloads set headers = '{'",
    );
    let sekali = &server.start;
    assert_has(&sekali.fails(&["events", "export"]), "damaged");
    assert_has(
        &sekali.succeeds(&["events", "show", "#1"]),
        "headers are damaged",
    );
    assert_has(
        &sekali.succeeds(&["rebuild", "people", "--yes"]),
        "keep old values",
    );
    sekali.succeeds(&["events", "replay", "#1", "--force", "--yes"]);
    eventually("a worker refuses it", || {
        store.query("select count(*) from webhook_attempts where reason = 'payload_damaged'") == "1"
    });
}

#[test]
fn a_tie_with_a_damaged_body_is_logged() {
    let server = Server::start(
        "[[source]]\nid = 'stripe'\npreset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']\n\
         [[source.effect]]\nkind = 'upsert'\n# accept: mixed_objects\ntable = 'orders'\nkey.entity_id = '/data/object/id'\n\
         columns = { status = '/data/object/status', last_event_id = 'event:id', version = '/created' }",
    );
    let change = |from: &str, to: &str| {
        let object = json!({ "id": "sub_1", "object": "subscription", "status": to });
        let data = json!({ "object": object, "previous_attributes": { "status": from } });
        let event = json!({ "id": to, "type": "customer.subscription.updated", "created": 1_767_225_600, "data": data });
        std::fs::write(server.folder().join("event.json"), event.to_string()).unwrap();
        let url = server.url("/hooks/stripe");
        let send =
            format!("send --preset stripe --secret env:ORDERS_SECRET --url {url} event.json");
        server.start.succeeds(&Vec::from_iter(send.split(' ')));
        server.wait_applied();
    };
    change("trialing", "active");
    // Read as it is, the first change would follow the second.
    server.edit(
        "drop trigger webhook_payloads_append_only;
         update webhook_payloads set body =
             cast(replace(replace(cast(body as text), 'trialing', 'past_due'), 'active', 'paused') as blob)",
    );
    change("active", "past_due");
    assert_eq!(
        server.column("select status from orders", &[]),
        ["past_due"]
    );
    eventually("it is logged", || {
        server.log().contains("a stored body is damaged")
    });
}

#[test]
fn a_replay_and_a_rebuild_log_a_damaged_attempt() {
    let store = TestStore::sqlite();
    let server = with_jane(&store, "");
    store.run(
        "drop trigger if exists webhook_attempts_append_only;
         update webhook_attempts set decisions = substr(decisions, 2)",
    );
    let replay = "events replay --source people --force --yes --because test --wait";
    server.start.succeeds(&Vec::from_iter(replay.split(' ')));
    eventually("it is logged", || {
        server.log().contains("event.attempt_damaged")
    });

    let reset = format!("entities reset people {JANE} --scope a --yes");
    server.start.succeeds(&Vec::from_iter(reset.split(' ')));
    assert_has(
        &server.start.succeeds(&["rebuild", "people", "--yes"]),
        "event.attempt_damaged",
    );
}
