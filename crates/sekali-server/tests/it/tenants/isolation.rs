//! Only a tenant's own secret makes an event of that tenant, and all that follows keeps the tenant.

use super::{ACCEPTED, WRONG, config, pay, payment, platform, receiver, secret_of, sign_up};
use crate::support::{Shop, TestStore, assert_has, at_once, eventually, hook, now, on_each_store};

on_each_store! {
    a_thousand_tenants_stay_apart_through_a_sign_up_and_a_rotation;
    a_tenant_is_compared_byte_for_byte;
}

fn a_thousand_tenants_stay_apart_through_a_sign_up_and_a_rotation(store: &TestStore) {
    const SENDERS: usize = 200;
    let names = Vec::from_iter((0..1000).map(|number| format!("s{number}")));
    let shops = Vec::from_iter(names.iter().map(String::as_str));
    let first = platform(store, &shops, "");
    // SQLite has only one node.
    let second = store.kind.map(|_| store.receiver(&config(""), "").serve());
    let nodes = [&first.server, second.as_ref().unwrap_or(&first.server)];

    let send_all = |sender: usize| {
        for number in (sender..shops.len()).step_by(SENDERS) {
            let (shop, node) = (shops[number], nodes[number % 2]);
            if shop != "s0" {
                // The forgery comes first, with the id of the real event.
                let forged = payment(shop, "s0", "o1").send(node);
                assert!(matches!(forged.status, 401 | 429), "{}", forged.says());
            }
            assert_eq!(pay(node, shop, "o1"), ACCEPTED, "{shop}");
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| at_once(SENDERS, send_all));

        // Meanwhile, each node meets a new shop and a new secret just after they are committed.
        for (number, node) in nodes.into_iter().enumerate() {
            let new = format!("new{number}");
            store.run(&sign_up(&[&new]));
            assert_eq!(pay(node, &new, "o1"), ACCEPTED);

            let rotating = shops[number + 1];
            let next = secret_of(&format!("{rotating}-next"));
            store.run(&format!(
                "update shops set next_secret = '{next}' where id = '{rotating}'"
            ));
            assert_eq!(
                payment(rotating, rotating, "o2")
                    .secret(&next)
                    .send(node)
                    .says(),
                ACCEPTED
            );
            assert_eq!(pay(node, rotating, "o3"), ACCEPTED);
        }
    });

    store.wait_applied();
    assert_eq!(first.count("payments"), 1006);
    assert_eq!(first.count("payments where paid_by = shop_id"), 1006);
    assert_eq!(first.count("webhook_inbox"), 1006);
    assert_eq!(first.count("webhook_variants"), 0);
    assert_has(&first.succeeds("status"), "All is well");
}

fn a_tenant_is_compared_byte_for_byte(store: &TestStore) {
    let shop = platform(store, &["bakery", "7", "a b/c"], "");
    let others = [
        ("Bakery", "bakery"),
        ("bakery%20", "bakery"),
        ("bakery%00", "bakery"),
        ("b%C3%A4kery", "bakery"),
        ("%FF", "bakery"),
        ("/bakery", "bakery"),
        ("", "bakery"),
        ("07", "7"),
        ("7.0", "7"),
        ("7/../bakery", "bakery"),
    ];
    let answers = at_once(others.len(), |index| {
        let (tail, signer) = others[index];
        payment(tail, signer, "o1").send(&shop.server).says()
    });
    assert_eq!(answers, [WRONG; 10]);

    for (tail, signer) in [
        ("b%61kery", "bakery"),
        ("7/more", "7"),
        ("a%20b%2Fc", "a b/c"),
    ] {
        assert_eq!(
            payment(tail, signer, "o1").send(&shop.server).says(),
            ACCEPTED
        );
    }
    assert_eq!(
        shop.settled("select shop_id, paid_by from payments"),
        "7|7 a b/c|a b/c bakery|bakery"
    );
}

#[test]
fn an_unknown_tenant_and_one_without_a_secret_get_the_answer_of_a_wrong_signature() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a", "b"], "");
    store.run(
        "insert into shops (id, secret) values ('null', null), ('empty', ''), ('short', 'abc')",
    );

    let tenants = ["a", "null", "empty", "short", "nobody"];
    let answers = at_once(tenants.len(), |index| {
        let forged = || payment(tenants[index], "b", "o1");
        let requests = [
            forged(),
            forged().secret(""),
            forged().secret("abc"),
            forged().without("x-webhook-signature"),
        ];
        requests.map(|request| request.send(&shop.server).says())
    });
    let expected = [
        WRONG,
        WRONG,
        WRONG,
        "401 rejected_signature signature_missing",
    ];
    assert_eq!(answers, [expected; 5]);
    assert_eq!(shop.count("webhook_inbox"), 0);
}

#[test]
fn two_tenants_with_one_account_each_get_an_event_once() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a"], "");
    store.run(&format!(
        "insert into shops (id, secret) values ('twin', '{}')",
        secret_of("a")
    ));

    let signed_at = now();
    let send = |tenant: &str, id: &str| {
        let request = payment(tenant, "a", "o1").timestamp(signed_at);
        request
            .header("X-Webhook-Id", id)
            .send(&shop.server)
            .outcome()
    };
    for tenant in ["a", "twin"] {
        assert_eq!(send(tenant, "e1"), "accepted");
        assert_eq!(send(tenant, "e1"), "duplicate");
        assert_eq!(send(tenant, "e2"), "rejected_replay");
    }
    assert_eq!(shop.settled("select shop_id from payments"), "a twin");
}

#[test]
fn each_tenant_has_its_own_rate_limit() {
    let store = TestStore::sqlite();
    let shop = platform(
        &store,
        &["busy", "quiet"],
        "rate_limit = { per_second = 1, burst = 2 }",
    );

    // A forger uses up nothing of its victim's.
    at_once(5, |_| payment("quiet", "busy", "o0").send(&shop.server));
    let mut sent = 0;
    eventually("the busy shop is limited", || {
        sent += 1;
        pay(&shop.server, "busy", &format!("o{sent}")) == "429 throttled rate_limited"
    });
    for order in ["o1", "o2"] {
        assert_eq!(pay(&shop.server, "quiet", order), ACCEPTED);
    }
}

#[test]
fn repairs_keep_the_tenant_although_its_url_is_not_stored() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a", "b"], "unusable = 'store'");
    let rows = || shop.settled("select shop_id, order_id, paid_by from payments");
    let send = |tenant: &str, id: &str, body: &str| {
        let request = hook(id, body).to(&format!("shops/{tenant}"));
        request
            .secret(&secret_of(tenant))
            .send(&shop.server)
            .outcome()
    };
    for tenant in ["a", "b"] {
        assert_eq!(pay(&shop.server, tenant, "o1"), ACCEPTED);
    }

    assert_has(
        &shop.fails("events show o1"),
        "#1 at shops of tenant a, #2 at shops of tenant b",
    );

    // An accepted variant.
    let corrected = r#"{"order":"o1","by":"corrected","version":1}"#;
    assert_eq!(
        send("b", "o1", corrected),
        "rejected_inconsistent_duplicate"
    );
    store.wait_applied();
    let seq = store.query("select inbox_seq from webhook_variants");
    shop.succeeds(&format!("events accept #{seq} --variant 1 --yes"));
    assert_eq!(rows(), "a|o1|a b|o1|corrected");

    // A dead letter that is read again, after its tenant has left.
    assert_eq!(
        send("b", "o2", r#"{"order":"o2","by":"b","revision":1}"#),
        "accepted"
    );
    store.wait_applied();
    store.run("delete from shops where id = 'b'");
    shop.edit_config(
        "version = \"/version\"",
        "version = [\"/version\", \"/revision\"]",
    );
    shop.server.reload();
    shop.succeeds("events redrive --unusable");
    let all = "a|o1|a b|o1|corrected b|o2|b";
    assert_eq!(rows(), all);

    // A replay, a rebuild and an erasure.
    shop.succeeds("events replay o2 --force --yes --because test");
    store.wait_applied();
    store.run("delete from payments");
    shop.succeeds("rebuild payments --yes");
    assert_eq!(rows(), all);
    shop.succeeds("entities erase shops --tenant b --yes");
    assert_eq!(
        shop.count("webhook_inbox where scope = 'b' and processing_status = 'erased'"),
        3
    );
    assert_eq!(
        shop.count("webhook_inbox where scope = 'a' and processing_status = 'processed'"),
        1
    );
}

#[test]
fn a_batch_that_is_read_again_keeps_its_tenant() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a"], "unusable = 'store'");
    let body =
        r#"{"events":[{"order":"o1","by":"a","version":1},{"order":"o2","by":"a","version":1}]}"#;
    let request = hook("e1", body).to("shops/a").secret(&secret_of("a"));
    assert_eq!(request.send(&shop.server).status, 202);

    shop.edit_config("unusable = 'store'", "batch = ['/events/*']");
    shop.edit_config("header:X-Webhook-Id", "/order");
    shop.server.reload();
    shop.succeeds("events redrive --unusable");
    assert_eq!(
        shop.settled("select shop_id, order_id from payments"),
        "a|o1 a|o2"
    );
}

#[test]
fn an_event_for_another_tenant_s_order_waits_and_never_takes_that_row() {
    let store = TestStore::sqlite();
    let start = receiver(&store, &["a", "b"], "");
    let config = start
        .read("sekali.toml")
        .replace("\"upsert\"", "\"update\"");
    let shop = Shop::serve(&store, start.file("sekali.toml", config));
    store.run("insert into payments values ('b', 'o1', null)");

    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);
    eventually("it waits", || {
        shop.count("webhook_inbox where status_reason = 'waiting_for_row'") == 1
    });
    assert_eq!(shop.count("payments where paid_by is not null"), 0);

    store.run("insert into payments values ('a', 'o1', null)");
    assert_eq!(
        shop.settled("select shop_id, paid_by from payments"),
        "a|a b|"
    );
}

#[test]
fn a_signed_handshake_needs_the_tenant_s_secret() {
    let store = TestStore::sqlite();
    let ping = r#"handshake = [{ name = "ping", when = [{ json = "/order", is = "ping" }] }]"#;
    let shop = platform(&store, &["a", "b"], ping);
    assert_eq!(payment("a", "a", "ping").send(&shop.server).status, 200);
    assert_eq!(payment("a", "b", "ping").send(&shop.server).says(), WRONG);
    assert_eq!(shop.count("webhook_inbox"), 0);
}
