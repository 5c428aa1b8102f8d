//! Each event's customer is stored, and a customer is erased completely.

use serde_json::{Value, json};

use crate::erase::tables_with;
use crate::support::{
    ORDERS_SECRET, Server, TestStore, assert_has, eventually, hook, now, on_each_store, sign,
};

pub(crate) const STRIPE: &str =
    "[[source]]\nid = 'stripe'\npreset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']\n";

on_each_store! {
    a_usable_customer_id_is_stored_and_no_other_refuses_an_event;
    a_customer_is_erased_with_older_events_and_stays_erased;
    an_erasure_names_what_only_refers_to_the_customers_payments;
    an_erasure_counts_the_entities_whose_events_are_pruned;
    a_customer_is_found_in_variants_and_marked_without_events;
}

/// Builds one of Stripe's events, which is a minute old.
pub(crate) fn stripe_event(id: &str, kind: &str, object: &Value) -> Value {
    json!({ "id": id, "type": kind, "created": now() - 60, "data": { "object": object } })
}

pub(crate) fn charge(id: &str, customer: &str) -> Value {
    json!({
        "object": "charge", "id": id, "customer": customer, "status": "succeeded",
        "amount": 1990, "currency": "eur", "amount_refunded": 0, "refunded": false,
    })
}

pub(crate) fn send(server: &Server, event: &Value) -> String {
    let (body, time) = (event.to_string(), now().to_string());
    let signature = format!(
        "t={time},v1={}",
        sign(ORDERS_SECRET, &time, body.as_bytes())
    );
    let reply = hook("unused", body)
        .to("stripe")
        .header("Stripe-Signature", signature)
        .send(server);
    assert!(reply.status < 300, "{event}: {}", reply.text());
    reply.says()
}

fn paid(id: &str, charge_id: &str, customer: &str) -> Value {
    stripe_event(id, "charge.succeeded", &charge(charge_id, customer))
}

/// Lists the events that are not erased.
fn kept(store: &TestStore) -> String {
    let ids = store.query(
        "select event_id from webhook_inbox where processing_status <> 'erased' order by seq",
    );
    ids.replace('\n', " ")
}

fn a_usable_customer_id_is_stored_and_no_other_refuses_an_event(store: &TestStore) {
    let batches = "[[source]]\nid = 'orders'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nbatch = ['/*']\n\
        map = { event_id = '/id', customer_id = '/user' }\n";
    let server = store
        .receiver(&format!("{STRIPE}{batches}"), "select 1")
        .serve();
    let cases = [
        (json!("cus_1"), "cus_1"),
        (json!({ "id": "cus_2", "object": "customer" }), "cus_2"),
        (json!(9_007_199_254_740_993_u64), "9007199254740993"),
        (json!(null), ""),
        (json!(" "), ""),
        (json!(0), ""),
        (json!("gcus_1"), ""),
        (json!(["cus_1"]), ""),
        (json!(true), ""),
        (json!("cus_\0"), ""),
        (json!("é".repeat(128)), ""),
    ];
    let stored = |id: &str| {
        store.query(&format!("select processing_status, customer_id from webhook_inbox where event_id = '{id}' and customer_id is not null"))
    };
    for (index, (customer, _)) in cases.iter().enumerate() {
        let mut event = paid(&format!("e{index}"), &format!("ch_{index}"), "");
        event["data"]["object"]["customer"] = customer.clone();
        send(&server, &event);
    }
    send(
        &server,
        &stripe_event(
            "own",
            "customer.deleted",
            &json!({ "object": "customer", "id": "cus_3" }),
        ),
    );
    let batch = json!([{ "id": "b1", "user": 7 }, { "id": "b2", "user": "8" }]);
    hook("unused", batch.to_string()).send(&server);
    store.wait_applied();
    for (index, (customer, id)) in cases.iter().enumerate() {
        assert_eq!(
            stored(&format!("e{index}")),
            format!("ignored_unmatched|{id}"),
            "{customer}"
        );
    }
    assert_eq!(
        ["own", "b1", "b2"].map(stored),
        [
            "ignored_unmatched|cus_3",
            "ignored_unmatched|7",
            "ignored_unmatched|8"
        ]
    );
}

fn a_customer_is_erased_with_older_events_and_stays_erased(store: &TestStore) {
    let server = store.receiver(STRIPE, "select 1").serve();
    let start = &server.start;
    let ann = json!({ "object": "customer", "id": "cus_ann", "email": "ann@example.test" });
    let mut anonymous = paid("anonymous", "ch_1", "");
    anonymous["data"]["object"]["description"] = json!("1 Example Street");
    let first = paid("paid", "ch_1", "cus_ann");
    for event in [
        &stripe_event("created", "customer.created", &ann),
        &anonymous,
        &first,
        &paid("older", "ch_2", "cus_ann"),
        &paid("moved-from", "ch_shared", "cus_ann"),
        &paid("moved-to", "ch_shared", "cus_bea"),
        &paid("stale", "ch_3", "cus_ann"),
    ] {
        send(&server, event);
    }
    store.wait_applied();
    // An earlier release stores no id, and erases an event without clearing one.
    store
        .run("update webhook_inbox set customer_id = null where event_id in ('older', 'moved-to')");
    store.run("delete from webhook_payloads where seq = (select max(seq) from webhook_inbox)");
    store.run("update webhook_inbox set processing_status = 'erased' where event_id = 'stale'");

    let said = start.succeeds(&[
        "entities",
        "erase",
        "--matching",
        "ann@example.test",
        "--yes",
    ]);
    assert_has(&said, "3 events of customer cus_ann");
    assert_has(&said, "sekali entities erase stripe --customer cus_ann\n");
    assert_eq!(
        store.query("select count(customer_id) from webhook_inbox where event_id = 'created'"),
        "0"
    );

    let mut of_tenant = paid("tenant", "ch_1", "cus_ann");
    of_tenant["account"] = json!("acct_1");
    let mut of_neighbour = paid("neighbour", "ch_9", "cus_cid");
    of_neighbour["account"] = json!("acct_1");
    send(&server, &of_tenant);
    send(&server, &of_neighbour);
    store.wait_applied();
    let erase = |more: &[&'static str]| {
        [
            &[
                "entities",
                "erase",
                "stripe",
                "--customer",
                "cus_ann",
                "--yes",
            ],
            more,
        ]
        .concat()
    };
    assert_has(&start.fails(&erase(&[])), "has tenants");
    assert_has(
        &start.fails(&erase(&["--scope", "acct_2"])),
        "no event of customer",
    );
    start.fails(&erase(&["--scope", "", "--tenant", "acct_1"]));
    start.fails(&erase(&["ch_9", "--scope", "acct_1"]));
    start.fails(&[
        "entities", "erase", "stripe", "ch_1", "--tenant", "acct_1", "--yes",
    ]);

    // This event does not name her, so only the marks lead the second run to it.
    store.run(
        "update webhook_inbox set processing_status = 'dead_letter' where event_id = 'anonymous'",
    );
    assert_has(
        &start.fails(&erase(&["--scope", ""])),
        "ch_shared keeps its id",
    );
    assert_eq!(kept(store), "anonymous moved-to tenant neighbour");
    start.succeeds(&erase(&["--scope", "", "--force"]));
    assert_eq!(kept(store), "moved-to tenant neighbour");
    start.succeeds(&erase(&["--tenant", "acct_1"]));
    assert_eq!(kept(store), "moved-to neighbour");

    assert_has(&send(&server, &first), "duplicate");
    send(&server, &paid("late", "ch_new", "cus_ann"));
    send(&server, &paid("other", "ch_other", "cus_bea"));
    store.wait_applied();
    assert_eq!(kept(store), "moved-to neighbour other");
    for text in [
        "cus_ann",
        "Example Street",
        "ch_1",
        "ch_2",
        "ch_3",
        "ch_new",
    ] {
        assert_eq!(tables_with(store, text), [""; 0], "{text}");
    }
    let mut returned = paid("returned", "ch_next", "cus_ann");
    returned["created"] = json!(now() + 60);
    send(&server, &returned);
    assert_eq!(kept(store), "moved-to neighbour other returned");
}

fn an_erasure_names_what_only_refers_to_the_customers_payments(store: &TestStore) {
    let server = store.receiver(STRIPE, "select 1").serve();
    let disputed = |id: &str, charge: &str, name: &str| {
        let dispute = json!({
            "object": "dispute", "id": format!("dp_{id}"), "charge": charge, "status": "needs_response",
            "evidence": { "customer_name": name },
        });
        stripe_event(id, "charge.dispute.created", &dispute)
    };
    for event in [
        paid("ann", "ch_100", "cus_ann"),
        paid("bea", "ch_1001", "cus_bea"),
        disputed("hers", "ch_100", "Ann Example"),
        disputed("older", "ch_100", "Ann Example"),
        disputed("other", "ch_1001", "Bea Example"),
    ] {
        send(&server, &event);
    }
    store.wait_applied();
    store.run("update webhook_inbox set customer_id = null where event_id = 'older'");

    let preview = server
        .start
        .fails(&["entities", "erase", "stripe", "ch_100"]);
    assert_has(&preview, "sekali entities erase stripe dp_hers");
    let erase = "entities erase stripe --customer cus_ann --yes --json";
    let erased = server.start.succeeds(&Vec::from_iter(erase.split(' ')));
    let erased: Value = serde_json::from_str(&erased).unwrap();
    for linked in erased["linked_events"].as_array().unwrap() {
        let command = linked["command"].as_str().unwrap().split(' ').skip(1);
        server
            .start
            .succeeds(&Vec::from_iter(command.chain(["--yes"])));
    }
    assert_eq!(kept(store), "bea other");
    assert_eq!(tables_with(store, "Ann Example"), [""; 0]);
}

fn a_customer_is_found_in_variants_and_marked_without_events(store: &TestStore) {
    let server = store.receiver(STRIPE, "select 1").serve();
    let start = &server.start;
    let dee = json!({ "object": "customer", "id": "cus_dee", "email": "dee@example.test" });
    for event in [
        paid("nobody", "ch_1", ""),
        paid("nobody", "ch_1", "cus_ann"),
        paid("bea", "ch_2", "cus_bea"),
        paid("bea", "ch_2", "cus_cid"),
        stripe_event("dee", "customer.created", &dee),
    ] {
        send(&server, &event);
    }
    store.wait_applied();
    let erase = |id| ["entities", "erase", "stripe", "--customer", id, "--yes"];
    start.succeeds(&erase("cus_ann"));
    assert_eq!(tables_with(store, "cus_ann"), [""; 0]);
    assert_has(
        &start.fails(&erase("cus_cid")),
        "one of its variants names this customer",
    );

    assert_has(
        &start.fails(&erase("dee@example.test")),
        "sekali entities search",
    );
    assert_has(
        &start.succeeds(&[
            "entities",
            "erase",
            "--matching",
            "dee@example.test",
            "--yes",
        ]),
        "sekali entities erase stripe --customer cus_dee\n",
    );
    assert_has(&start.fails(&erase("cus_dee")), "the customer is marked");
    send(&server, &paid("late", "ch_3", "cus_dee"));
    assert_eq!(kept(store), "bea");
    assert_eq!(tables_with(store, "cus_dee"), [""; 0]);
}

#[test]
fn an_erasure_deletes_no_kept_request_of_another_person() {
    let store = TestStore::sqlite();
    let orders = "[[source]]\nid = 'orders'\nscheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']\nkeep_rejected = 20\n\
        batch = ['/*']\nmap = { event_id = '/id', entity_id = '/order', customer_id = '/buyer', scope = '/shop' }\n";
    let server = store.receiver(orders, "select 1").serve();
    let order = |shop: &str, order: Value, buyer: Value| json!({ "id": format!("e{order}"), "shop": shop, "order": order, "buyer": buyer, "quantity": 2, "size": 7 });
    let (hers, his) = (
        order("a", json!(7), json!(2)),
        order("a", json!(8), json!(9)),
    );
    let long = order("a", json!("order_long"), json!(2));
    hook("unused", json!([hers, long]).to_string()).send(&server);
    let requests = [
        json!([order("a", json!(5), json!(2))]).to_string(),
        json!([order("a", json!(7), json!(null))]).to_string(),
        "a broken body about order_long".to_owned(),
        json!([his]).to_string(),
        json!([order("a", json!(6), json!(null))]).to_string(),
        json!([order("b", json!("order_long"), json!(2))]).to_string(),
        json!([order("b", json!("order_long"), json!(null))]).to_string(),
        "a broken body with 2 and 7".to_owned(),
        json!([hers, his]).to_string(),
    ];
    let left = || store.query("select id from webhook_rejected_requests order by id");
    for (index, body) in requests.iter().enumerate() {
        hook("unused", body)
            .secret("a-fake-secret-of-nobody")
            .send(&server);
        eventually("it is kept", || left().lines().count() > index);
    }
    store.wait_applied();

    let erase = "entities erase orders --customer 2 --scope a --yes";
    let said = server.start.succeeds(&Vec::from_iter(erase.split(' ')));
    assert_has(&said, "kept request 9 stays");
    assert_eq!(left(), "4\n5\n6\n7\n8\n9");
}

fn an_erasure_counts_the_entities_whose_events_are_pruned(store: &TestStore) {
    let effect = "[[source.effect]]\nkind = 'upsert'\n# accept: mixed_objects\ntable = 'charges'\nkey.id = '/data/object/id'\ncolumns.state = '/data/object/status'";
    let table =
        "create table if not exists charges (id varchar(40) primary key, state varchar(40))";
    let server = store.receiver(&format!("{STRIPE}{effect}"), table).serve();
    for (id, customer) in [("old", "cus_ann"), ("new", "cus_ann"), ("other", "cus_bea")] {
        send(&server, &paid(id, &format!("ch_{id}"), customer));
    }
    store.wait_applied();
    store.run("update webhook_inbox set received_at = 1, processed_at = 1 where event_id = 'old'");
    server.start.succeeds(&["prune"]);
    let erased = server.run(&[
        "entities",
        "erase",
        "stripe",
        "--customer",
        "cus_ann",
        "--yes",
    ]);
    assert_has(
        &String::from_utf8_lossy(&erased.stderr),
        "note: Sekali still stores 1 entity id whose events were pruned",
    );
}
