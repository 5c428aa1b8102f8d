//! "She says that she paid. Why is her order open?"

use serde_json::{Value, json};

use super::{ADMIN, Console, form_key, orders, some_events};
use crate::support::{
    Application, Connection, ORDERS_SECRET, TestStore, assert_has, eventually, hook, on_each_store,
    order, orders_with,
};

/// The entity is the payment, and the row is the order.
const PAYMENTS: &str = "
[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = { event_id = '/id', event_type = '/type', entity_id = '/payment', scope = '/shop' }
[[source.effect]]
kind = 'upsert'
order = 'none'
when = ['payment.created']
table = 'carts'
key = { id = '/order' }
columns = { state = '/type' }
[[source.effect]]
kind = 'sql'
order = 'none'
no_row = 'skip'
when = ['payment.paid']
statements = ['update carts set state = :state where id = :order']
parameters = { order = '/order', state = '/type' }
";

on_each_store! {
    events_are_found_by_row_key_tenant_and_type;
    odd_input_is_a_400_that_names_its_parameter;
}

fn console_on(store: &TestStore) -> Console {
    let tables = "create table if not exists carts (id varchar(40) primary key, state varchar(40))";
    let server = store
        .receiver(&format!("{PAYMENTS}{ADMIN}"), tables)
        .serve();
    Console {
        address: server.admin_address(),
        server,
    }
}

fn events_are_found_by_row_key_tenant_and_type(store: &TestStore) {
    let console = console_on(store);
    for (id, kind, shop, order) in [
        ("e1", "payment.created", "a", "A-17"),
        ("e2", "payment.paid", "a", "A-17"),
        ("e3", "refund.created", "b", "B-99"),
    ] {
        let body = json!({ "id": id, "type": kind, "shop": shop, "order": order, "payment": format!("pay_{id}") });
        assert_eq!(hook(id, body.to_string()).send(&console.server).status, 202);
        store.wait_applied();
    }
    let token = console.token("ada", "operator");
    for (filter, wanted) in [
        ("key=A-17", "e2 e1"),
        ("key=pay_e3", "e3"),
        ("tenant=b", "e3"),
        ("type=payment.*", "e2 e1"),
        ("type=*.created&tenant=a", "e1"),
        ("text=B-99", "e3"),
    ] {
        let page = console
            .api(
                &format!("GET /api/v1/events?{filter}"),
                &token,
                &Value::Null,
            )
            .json();
        let ids: Vec<_> = page["events"]
            .as_array()
            .unwrap()
            .iter()
            .map(|event| event["event_id"].as_str().unwrap())
            .collect();
        assert_eq!(ids.join(" "), wanted, "{filter}");
    }
    assert_has(
        &console.server.start.succeeds(&[
            "events", "list", "--key", "A-17", "--tenant", "a", "--type", "*.paid",
        ]),
        "e2",
    );
    let cookie = console.log_in(&token);
    assert_has(&console.page("/search?q=A-17", &cookie).text(), ">e2<");
    assert_has(
        &console.page("/search?q=B-99", &cookie).text(),
        "href=\"/events?text=B",
    );
    // A bulk action must not drop a filter that it does not have.
    let refused = console.api(
        "POST /api/v1/events/redrive",
        &token,
        &json!({ "which": { "tenant": "a" } }),
    );
    assert_eq!(refused.status, 400, "{}", refused.text());
}

fn odd_input_is_a_400_that_names_its_parameter(store: &TestStore) {
    let console = console_on(store);
    let token = console.token("ada", "operator");
    let cookie = console.log_in(&token);
    for (path, name) in [
        ("events?id=%00", "id"),
        ("events?source=%00", "source"),
        ("events?entity=a%00b", "entity"),
        ("events/%00", "id"),
        ("entities?source=%00", "source"),
        ("gaps?source=%00", "source"),
        ("events?type=%ff", "type"),
        ("events?limit=many", "limit"),
        ("events?since=soon", "since"),
        ("events?before=99999999999999999999", "before"),
    ] {
        let reply = console.api(&format!("GET /api/v1/{path}"), &token, &Value::Null);
        assert_eq!(reply.status, 400, "{path}: {}", reply.text());
        assert_has(reply.json()["detail"].as_str().unwrap(), name);
    }
    let reply = console.api(
        "POST /api/v1/events/redrive",
        &token,
        &json!({ "which": { "source": "\u{0}" } }),
    );
    assert_eq!(reply.status, 400);
    assert_has(&reply.text(), "source");
    for path in [
        "/search?q=%00",
        "/events?entity=%00",
        "/entity?source=orders&id=%00",
        "/destinations/%00",
        "/audit?who=%00",
    ] {
        let reply = console.page(path, &cookie);
        assert_eq!(reply.status, 400, "{path}");
        assert_has(&reply.text(), "NUL");
    }
}

#[test]
fn a_kept_request_is_admitted_once_it_verifies() {
    const NEXT: &str = "a-fake-secret-that-was-rotated";
    let config = orders_with("keep_rejected = 5");
    let console = Console::start_with(&config, &[("NEXT", NEXT)]);
    let server = &console.server;
    let delivery = hook("paid", order("o-1", 1, "paid")).secret(NEXT);
    assert_eq!(delivery.send(server).status, 401);
    eventually("it is listed", || {
        server
            .start
            .succeeds(&["refusals", "list"])
            .matches("signature_")
            .count()
            == 2
    });
    assert_has(
        &server.start.fails(&["refusals", "admit", "1"]),
        "still does not verify",
    );

    server.reconfigure(&format!(
        "{}{ADMIN}",
        config.replace("env:ORDERS_SECRET", "env:NEXT")
    ));
    server.start.succeeds(&["reload"]);
    let viewer = console.token("eve", "reader");
    assert_eq!(
        console
            .api("POST /api/v1/refusals/kept/1/admit", &viewer, &Value::Null)
            .status,
        403
    );
    let cookie = console.log_in(&console.token("ada", "operator"));
    let form = format!(
        "form={}",
        form_key(&console.page("/refusals", &cookie).text())
    );
    let admitted = console.ask("POST /refusals/1/admit", &[("Cookie", &cookie)], &form);
    assert_eq!(
        admitted.header("location"),
        Some("/refusals#kept"),
        "{}",
        admitted.text()
    );
    server.wait_applied();
    assert_eq!(delivery.send(server).says(), "200 duplicate");
    assert_eq!(server.writes("paid"), 1);
    assert_eq!(
        server.run(&["refusals", "admit", "1"]).status.code(),
        Some(3)
    );
}

#[test]
fn a_dismissed_dead_letter_keeps_its_body_and_leaves_the_verdict() {
    let console = Console::start(&orders());
    let server = &console.server;
    some_events(server);
    let token = console.token("ada", "operator");
    let dismiss = |id: &str, body: Value| {
        console
            .api(&format!("POST /api/v1/events/{id}/dismiss"), &token, &body)
            .status
    };
    assert_eq!(dismiss("fails", json!({})), 400, "it needs a reason");
    assert_eq!(dismiss("fine", json!({ "why": "none" })), 409);
    assert_eq!(dismiss("fails", json!({ "why": "refunded by hand" })), 200);
    assert!(!server.start.fails(&["status"]).contains("dead letter"));
    let shown = server
        .start
        .succeeds(&["events", "show", "fails", "--body"]);
    for part in ["discarded", "refunded by hand", "\"entity_id\""] {
        assert_has(&shown, part);
    }
    server.start.succeeds(&["events", "redrive", "--all"]);
    server.run(&["rebuild", "orders", "--yes"]);
    assert_eq!(
        (server.status("fails"), server.writes("fails")),
        ("discarded".to_owned(), 0)
    );
    server
        .start
        .succeeds(&["events", "replay", "fails", "--force", "--yes"]);
    eventually("it is applied", || server.writes("fails") == 1);
}

#[test]
fn an_attempt_shows_the_destination_s_answer_without_private_values() {
    let application =
        Application::with_bodies(0, |_| (422, "order o-1 is on-hold-for-jane".to_owned()));
    let config = format!(
        "{}[[source.effect]]\nkind = 'message'\nto = 'erp'\n[[destination]]\nid = 'erp'\nkind = 'http'\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:APP_SECRET'\n",
        orders(),
        application.port()
    );
    let console = Console::start_with(
        &config,
        &[(
            "APP_SECRET",
            "whsec_bm90LWEtcmVhbC1zZWNyZXQtb2YtdGhpcy10ZXN0",
        )],
    );
    hook("e", order("o-1", 1, "on-hold-for-jane")).send(&console.server);
    let cookie = console.log_in(&console.token("eve", "reader"));
    eventually("the answer is shown", || {
        console
            .page("/events/1", &cookie)
            .text()
            .contains("order o-1 is •••")
    });
    assert_has(
        &console.server.start.succeeds(&["events", "show", "e"]),
        "order o-1 is •••",
    );
    let id = &application.asked()[0]["webhook-id"];
    for form in [id, "msg_1"] {
        assert_has(
            &console.page(&format!("/search?q={form}"), &cookie).text(),
            "message to erp",
        );
    }
}

#[test]
fn a_secret_in_the_body_is_shown_to_nobody() {
    const SOURCES: &str = "[[source]]\nid = 'flip'\npreset = 'flip'\nrevision = 4\nsecrets = ['env:ORDERS_SECRET']\n\
        [[source]]\nid = 'graph'\npreset = 'microsoft-graph'\nsecrets = ['env:ORDERS_SECRET']\n";
    let console = Console::start(SOURCES);
    let server = &console.server;
    let form = |status| {
        format!(
            "data=%7B%22id%22%3A1%2C%22status%22%3A%22DONE%22%2C%22timestamp%22%3A%222026-01-01+10%3A00%3A00%22%2C%22n%22%3A{status}%7D&token={ORDERS_SECRET}"
        )
    };
    let graph = json!({ "value": [{ "clientState": ORDERS_SECRET, "changeType": "created", "resource": "r/1", "tenantId": "t" }] });
    for (source, kind, body) in [
        ("flip", "x-www-form-urlencoded", form(1)),
        ("graph", "json", graph.to_string()),
        ("flip", "x-www-form-urlencoded", form(2)),
    ] {
        let reply = Connection::open(server.address()).ask(
            &format!("POST /hooks/{source}"),
            &[("Content-Type", &format!("application/{kind}"))],
            &body,
        );
        assert!(reply.status < 300, "{source}: {}", reply.text());
    }
    let token = console.token("eve", "reader");
    let cookie = console.log_in(&token);
    let assert_hidden = || {
        for number in 1..=2 {
            for shown in [
                console
                    .api(
                        &format!("GET /api/v1/events/%23{number}?body=true"),
                        &token,
                        &Value::Null,
                    )
                    .text(),
                console
                    .page(&format!("/events/{number}?body"), &cookie)
                    .text(),
                server
                    .start
                    .succeeds(&["events", "show", &format!("#{number}"), "--body"]),
                server.start.succeeds(&["events", "export"]),
            ] {
                assert!(
                    shown.contains("•••") && !shown.contains(ORDERS_SECRET),
                    "{shown}"
                );
            }
        }
        let found = console.api(
            &format!("GET /api/v1/events?text={}", &ORDERS_SECRET[..12]),
            &token,
            &Value::Null,
        );
        assert_eq!(found.json()["events"], json!([]));
    };
    assert_hidden();
    // A renamed source usually keeps its secret.
    server.wait_applied();
    let file = server.folder().join("sekali.toml");
    let renamed = std::fs::read_to_string(&file)
        .unwrap()
        .replace("id = 'flip'", "id = 'payouts'");
    // No source is left that has Graph's field.
    let renamed = renamed.replace(
        "id = 'graph'\npreset = 'microsoft-graph'",
        "id = 'code'\npreset = 'github'\nrevision = 4",
    );
    std::fs::write(file, renamed).unwrap();
    server.reload();
    let sources = console
        .api("GET /api/v1/sources", &token, &Value::Null)
        .text();
    assert!(
        sources.contains("payouts") && !sources.contains("graph"),
        "{sources}"
    );
    assert_hidden();
    assert_has(
        &server.start.succeeds(&["events", "export", "--private"]),
        ORDERS_SECRET,
    );
}

#[test]
fn a_private_field_is_hidden_in_previous_attributes_and_warned_of_in_an_id() {
    let config = |map: &str| {
        format!(
            "[[source]]\nid = 'orders'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nmap = {{ event_id = '/id'{map} }}\n\
                 [admin]\n listen = '127.0.0.1:0'\nprivate = ['/data/object/email']\n"
        )
    };
    let server = crate::support::Server::start(&config(""));
    let body = json!({ "id": "e", "data": { "object": { "email": "new@example.test" }, "previous_attributes": { "email": "old@example.test", "plan": "free" } } });
    hook("e", body.to_string()).send(&server);
    let console = Console {
        address: server.admin_address(),
        server,
    };
    let shown = console
        .api(
            "GET /api/v1/events/e?body=true",
            &console.token("eve", "reader"),
            &Value::Null,
        )
        .text();
    assert!(
        shown.contains("free") && !shown.contains("@example.test"),
        "{shown}"
    );

    let start = crate::support::Start::new(&config(", entity_id = '{/id}:{/data/object/email}'"));
    assert_has(&start.fails(&["check", "--strict"]), "[private_in_id]");
    assert_has(
        &start.succeeds(&["providers", "stripe"]),
        "\"/data/object/email\"",
    );
}

#[test]
fn a_waiting_message_loses_the_secret_after_its_effect_was_removed() {
    let config = |effect: &str| {
        format!(
            "[[source]]\nid = 'graph'\npreset = 'microsoft-graph'\nsecrets = ['env:ORDERS_SECRET']\n{effect}\n\
             [[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'\nhide_private = true\n\
             [admin]\n listen = '127.0.0.1:0'\nprivate = ['/email']\n"
        )
    };
    let mut server =
        crate::support::Server::start(&config("effect = [{ kind = 'message', to = 'out' }]"));
    server.start.succeeds(&["destinations", "pause", "out"]);
    // A running server notices a pause only after a moment.
    server.kill9();
    server.restart();
    let body = json!({ "value": [{ "clientState": ORDERS_SECRET, "changeType": "created", "resource": "r/1", "tenantId": "t" }] });
    Connection::open(server.address()).ask(
        "POST /hooks/graph",
        &[("Content-Type", "application/json")],
        &body.to_string(),
    );
    server.wait_applied();
    assert_eq!(
        server.count(
            "select count(*) from webhook_outbox where attempts = 0",
            &[]
        ),
        1
    );
    server.reconfigure(&config(""));
    server.reload();
    server.start.succeeds(&["destinations", "resume", "out"]);
    let sent = || std::fs::read_to_string(server.folder().join("out.jsonl")).unwrap_or_default();
    crate::support::eventually("the message is sent", || sent().contains("r/1"));
    assert!(!sent().contains(ORDERS_SECRET), "{}", sent());
}
