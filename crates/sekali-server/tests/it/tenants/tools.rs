//! The commands that sign or verify use the tenant's secrets.

use sekali_testkit::free_port;

use super::{WRONG, assert_no_secret, payment, receiver, secret_of, sign_up};
use crate::support::{Shop, Start, TestStore, assert_has, eventually, hook, on_each_store};

on_each_store! {
    a_redrive_and_a_replay_take_only_one_tenant;
}

const EVENTS: &str = "{\"order\":\"o1\",\"by\":\"first\",\"version\":1}\n{\"order\":\"o1\",\"by\":\"second\",\"version\":2}\n";

/// Prepares a receiver at a fixed port, which `send` reads from the file.
fn reachable(store: &TestStore, shops: &[&str], settings: &str) -> Start {
    let start = receiver(store, shops, settings).file("events.jsonl", EVENTS);
    let listen = format!("\nlisten = \"127.0.0.1:{}\"", free_port());
    let config = start
        .read("sekali.toml")
        .replace("\nlisten = \"127.0.0.1:0\"", &listen);
    start.file("sekali.toml", config)
}

#[test]
fn send_signs_as_one_tenant() {
    let store = TestStore::sqlite();
    let shop = Shop::serve(&store, reachable(&store, &["a", "é/x"], ""));
    assert_has(
        &shop.fails("send --source shops events.jsonl"),
        "name one with --tenant",
    );
    assert_has(
        &shop.fails("send --source shops --tenant b events.jsonl"),
        "returns no row for this tenant",
    );

    shop.succeeds("send --source shops --tenant é/x --duplicates 1 events.jsonl");
    assert_eq!(
        shop.settled("select shop_id, paid_by from payments"),
        "é/x|second"
    );
}

#[test]
fn a_token_in_the_path_may_follow_the_tenant() {
    let store = TestStore::sqlite();
    let start = reachable(&store, &["a"], "");
    let token =
        "scheme = { algorithm = \"equals\", signature = { tail = 1, encoding = \"text\" } }";
    let config = start
        .read("sekali.toml")
        .replace("scheme = \"timestamped\"", token);
    let shop = Shop::serve(&store, start.file("sekali.toml", config));

    shop.succeeds("send --source shops --tenant a events.jsonl");
    assert_eq!(
        shop.settled("select shop_id, paid_by from payments"),
        "a|second"
    );
    assert_no_secret(&shop.server.log());
}

#[test]
fn a_storm_runs_as_one_tenant() {
    let store = TestStore::sqlite();
    let shop = Shop::serve(&store, reachable(&store, &["a"], ""));
    let url = shop.server.url("/hooks/shops");
    let printed = shop.server.start.succeeds(&[
        "storm",
        &url,
        "events.jsonl",
        "--tenant",
        "a",
        "--database",
        &store.url,
        "--destroy",
        "shop.db",
        "--reset",
        "delete from payments",
        "--check",
        "select shop_id, paid_by from payments",
        "--only",
        "duplicates",
        "--only",
        "forged",
    ]);
    assert_has(&printed, "forged");
    assert!(!printed.contains("skipped"), "{printed}");
    assert_eq!(shop.count("webhook_inbox where scope <> 'a'"), 0);
}

#[test]
fn test_needs_no_secret_and_gives_the_events_a_tenant() {
    let store = TestStore::sqlite();
    let start = receiver(&store, &[], "").file("events.jsonl", EVENTS);
    let test = [
        "test",
        "events.jsonl",
        "--database",
        &store.url,
        "--expect",
        "rows.toml",
        "--update",
    ];

    start.succeeds(&test);
    assert_has(&start.read("rows.toml"), "shop_id = \"1\"");
    start.succeeds(&[&test[..], &["--tenant", "bakery"]].concat());
    assert_has(&start.read("rows.toml"), "shop_id = \"bakery\"");
}

#[test]
fn a_kept_request_is_verified_and_admitted_with_its_tenant_s_secrets() {
    for settings in ["", "public_url = \"https://example.com/in\""] {
        let store = TestStore::sqlite();
        let shop = Shop::serve(
            &store,
            receiver(&store, &["a"], &format!("keep_rejected = 5\n{settings}")),
        );
        for (count, signer) in [(1, "a"), (2, "late")] {
            assert_eq!(
                payment("late", signer, "o1").send(&shop.server).says(),
                WRONG
            );
            eventually("it is kept", || {
                shop.count("webhook_rejected_requests") == count
            });
        }
        for command in ["verify --rejected 2", "refusals admit 2"] {
            assert_has(&shop.fails(command), "returns no row for this tenant");
        }

        // The shop's row is committed after its first event.
        // The other request has the signature of another shop.
        store.run(&sign_up(&["late"]));
        assert_has(&shop.fails("verify --rejected 1"), "signature_wrong");
        assert_has(&shop.fails("refusals admit 1"), "signature_wrong");
        assert_has(&shop.succeeds("verify --rejected 2"), "verified");
        shop.succeeds("refusals admit 2");
        assert_eq!(
            shop.settled("select shop_id, paid_by from payments"),
            "late|late"
        );
    }
}

fn a_redrive_and_a_replay_take_only_one_tenant(store: &TestStore) {
    let shop = Shop::serve(store, receiver(store, &["a", "b", "c"], ""));
    let unwritable = |tenant: &str| {
        let body = r#"{ "order": "o1", "version": 1 }"#;
        hook("o1", body)
            .to(&format!("shops/{tenant}"))
            .secret(&secret_of(tenant))
    };
    for tenant in ["a", "b", "c"] {
        assert_eq!(unwritable(tenant).send(&shop.server).status, 202);
    }
    eventually("all have failed", || {
        shop.count("webhook_inbox where processing_status = 'dead_letter'") == 3
    });
    shop.edit_config("\"/by\"", "\"literal:first\"");
    shop.server.reload();

    assert_has(
        &shop.succeeds("events redrive --tenant a --result failed"),
        "1 event will",
    );
    assert_has(
        &shop.succeeds("events redrive o1 --tenant b"),
        "1 event will",
    );
    assert_has(&shop.fails("events redrive #3 --tenant b"), "not found");
    assert_eq!(shop.settled("select shop_id from payments"), "a b");

    let replayed = || {
        shop.settled("select i.scope from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq where a.reason = 'replayed'")
    };
    assert_has(
        &shop.succeeds("events replay --tenant b --dry-run"),
        "1 event matches",
    );
    shop.succeeds("events replay --tenant b --force --yes --because test --wait");
    assert_eq!(replayed(), "b");
    shop.succeeds("events replay o1 --tenant a --force --yes --wait");
    assert_eq!(replayed(), "a b");
    assert_eq!(
        shop.count("webhook_audit where subject like '%\"tenant\":\"%'"),
        2
    );
}
