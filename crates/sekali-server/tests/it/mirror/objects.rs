//! A row has its whole object, in its newest state, whatever an event shows of it.

use serde_json::{Value, json};

use super::events::HALF_EMOJI;
use super::{Api, Mirrored, Provider, list};
use crate::support::{TestStore, assert_has, eventually, on_each_store};

on_each_store! {
    the_server_fills_every_table_and_webhooks_keep_it_current: flavors;
    odd_values_cost_no_row: flavors;
    a_read_brings_what_an_event_lacks: flavors;
    connected_accounts_have_tables_of_their_own: flavors;
}

/// Returns an invoice's lines.
pub(super) fn lines(invoice: &str, count: usize) -> Value {
    list(
        (1..=count)
            .map(|number| json!({ "id": format!("il_{invoice}_{number}"), "amount": number })),
    )
}

fn with_every_kind() -> Api {
    const NOON: i64 = 1_800_014_400;
    let item = json!({ "id": "si_1", "price": { "id": "price_1", "product": "prod_1", "unit_amount_decimal": "0.5" }, "quantity": 3, "current_period_end": NOON });
    let api = Api::start(Provider::Stripe);
    api.account()
        .add_many("customer", "cus", 20)
        .add(
            "product",
            "prod_1",
            json!({ "name": "Café ☕ <b>'", "active": true }),
        )
        .add(
            "price",
            "price_1",
            json!({ "active": true, "unit_amount": 5_000_000_000_i64 }),
        )
        .add("coupon", "HALF", json!({ "percent_off": 12.5 }))
        .add(
            "discount",
            "di_1",
            json!({ "source": { "coupon": "HALF" }, "customer": "cus_1", "subscription": "sub_1" }),
        )
        .add(
            "subscription",
            "sub_1",
            json!({ "customer": "cus_1", "items": list([item]), "discounts": ["di_1"] }),
        )
        .add(
            "invoice",
            "in_1",
            json!({ "customer": "cus_1", "status": "draft", "lines": lines("1", 25) }),
        )
        .add(
            "payment_intent",
            "pi_1",
            json!({ "client_secret": "pi_1_secret_fake" }),
        )
        .add(
            "checkout_session",
            "cs_1",
            json!({ "line_items": lines("cs", 12) }),
        );
    let others = "promotion_code subscription_schedule invoice_payment credit_note setup_intent charge refund dispute \
        early_fraud_warning review payout balance_transaction";
    for kind in others.split(' ') {
        api.account().add_many(kind, kind, 1);
    }
    api
}

pub(crate) fn the_server_fills_every_table_and_webhooks_keep_it_current(store: &TestStore) {
    let shop = Mirrored::filled(store, with_every_kind(), "mirror = true");
    assert_eq!(shop.wrong_rows(), [""; 0]);
    assert_eq!(
        shop.count("webhook_inbox"),
        0,
        "an imported object is no event"
    );
    shop.succeeds("check --strict");
    assert_has(&shop.succeeds("import stripe"), "no differences");
    for (query, expected) in [
        ("name from stripe_products where active", "Café ☕ <b>'"),
        ("unit_amount from stripe_prices", "5000000000"),
        (
            "c.id from stripe_discounts d join stripe_coupons c on c.id = d.coupon where percent_off = 12.5",
            "HALF",
        ),
        (
            "subscription, price, product, quantity from stripe_subscription_items where unit_amount = 0.5",
            "sub_1|price_1|prod_1|3",
        ),
        (
            "sum(amount) from stripe_invoice_lines where invoice = 'in_1'",
            "325",
        ),
    ] {
        assert_eq!(store.query(&format!("select {query}")), expected);
    }
    let noon = "between '2027-01-15 11:59:59' and '2027-01-15 12:00:01'";
    assert_eq!(
        shop.count(&format!(
            "stripe_subscriptions where current_period_end {noon}"
        )),
        1
    );

    // These events are complete, and later than the import. So they need no read.
    let older = shop
        .api
        .account()
        .change("customer.updated", "cus_2", json!({ "name": "second" }));
    let newer = shop
        .api
        .account()
        .change("customer.updated", "cus_2", json!({ "name": null }));
    let deletion = shop.api.account().delete("customer.deleted", "cus_1");
    let mut in_test_mode = shop
        .api
        .account()
        .change("customer.updated", "cus_3", json!({}));
    in_test_mode.json["livemode"] = json!(false);
    in_test_mode.json["data"]["object"]["id"] = json!("cus_test");
    for event in [
        newer.moved(9),
        older.moved(5),
        deletion.moved(5),
        in_test_mode,
    ] {
        shop.deliver(&event);
    }
    assert_eq!(shop.wrong_rows(), [""; 0]);
    assert_eq!(
        shop.count("stripe_invoices"),
        1,
        "an invoice outlives its customer"
    );
    assert_eq!(
        shop.count("webhook_mirror_rows where due_at is not null"),
        0
    );
    assert_has(&shop.succeeds("events list"), "went into the mirror");

    let deletion = shop.api.account().delete("invoice.deleted", "in_1");
    shop.deliver(&deletion);
    assert_eq!(shop.count("stripe_invoice_lines"), 0);
}

fn a_read_brings_what_an_event_lacks(store: &TestStore) {
    let api = Api::start(Provider::Stripe);
    let tiered = json!({ "active": true, "billing_scheme": "tiered", "tiers": [{ "up_to": 10, "unit_amount": 900 }] });
    api.account()
        .add(
            "invoice",
            "in_1",
            json!({ "status": "draft", "lines": lines("1", 15) }),
        )
        .add("price", "price_1", tiered);
    let shop = Mirrored::filled(store, api, "mirror = ['invoice', 'price']");

    // The event's own fields are there at once, and the row keeps what the event lacks.
    shop.api.refuse("/v1/", 403, "more_permissions_required");
    let mut events = Vec::new();
    for (event_type, id, fields) in [
        (
            "invoice.updated",
            "in_1",
            json!({ "lines": lines("1", 18) }),
        ),
        (
            "invoice.paid",
            "in_1",
            json!({ "status": "paid", "payments": list([]) }),
        ),
        ("price.updated", "price_1", json!({ "nickname": "new" })),
    ] {
        events.push(shop.api.account().change(event_type, id, fields));
    }
    for (seconds, event) in (2..).zip(events) {
        shop.deliver(&event.moved(seconds));
    }
    assert_eq!(store.query("select status from stripe_invoices"), "paid");
    assert_eq!(shop.count("stripe_invoice_lines"), 15);
    let price = shop.data("stripe_prices", "price_1");
    assert_eq!(
        (&price["nickname"], &price["tiers"][0]["up_to"]),
        (&json!("new"), &json!(10))
    );

    shop.wait_for_status("may lack the newest state of 2 objects");
    assert_has(&shop.prints("status"), "more_permissions_required");
    shop.api.recover();
    shop.wait_until_exact();
    shop.wait_until_well();
}

#[test]
fn a_discount_that_another_replaces_loses_its_row() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(
        &store,
        Api::start(Provider::Stripe),
        "mirror = ['discount']",
    );
    let mut account = shop.api.account();
    account.add_many("discount", "di", 2);
    let created = account.change("customer.discount.created", "di_1", json!({}));
    let late = account.change("customer.discount.updated", "di_1", json!({}));
    let mut switched = account.change("customer.discount.updated", "di_2", json!({}));
    switched.json["data"]["previous_attributes"]["id"] = json!("di_1");
    drop(account);

    for event in [created, switched.moved(5), late] {
        shop.deliver(&event);
    }
    assert_eq!(shop.settled("select id from stripe_discounts"), "di_2");
}

#[test]
fn events_that_come_together_share_a_read() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(&store, Api::start(Provider::Stripe), "mirror = ['invoice']");
    shop.api.account().add(
        "invoice",
        "in_1",
        json!({ "status": "draft", "lines": lines("1", 11) }),
    );
    shop.stop_workers();
    for total in 1..=5 {
        let event = shop
            .api
            .account()
            .change("invoice.updated", "in_1", json!({ "total": total }));
        assert!(event.send(shop.server.address()));
    }
    shop.start_workers();
    store.wait_applied();
    shop.wait_until_exact();
    shop.wait_until_well();
    assert_eq!(shop.api.requests("/invoices/in_1"), 1);
}

#[test]
fn a_read_settles_events_that_cannot_be_ordered() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(
        &store,
        Api::start(Provider::Stripe),
        "mirror = ['customer']",
    );
    shop.api.account().add_many("customer", "cus", 1);

    // There and back within one second, and delivered in reverse.
    let there = shop
        .api
        .account()
        .change("customer.updated", "cus_1", json!({ "name": "second" }));
    let mut back =
        shop.api
            .account()
            .change("customer.updated", "cus_1", json!({ "name": "first" }));
    back.json["created"] = there.json["created"].clone();
    shop.deliver(&back);
    shop.deliver(&there);
    shop.wait_until_exact();
    assert!(shop.api.requests("/customers/cus_1") > 0);
}

fn odd_values_cost_no_row(store: &TestStore) {
    let deep = (0..40).fold(json!(1), |inner, _| json!([inner]));
    let long_id = "é".repeat(300);
    let cases = [
        (
            "nul",
            json!({ "name": "a\0b", "metadata": { "k\0": "\0" } }),
        ),
        (
            "half",
            json!({ "name": HALF_EMOJI, "metadata": { "k": HALF_EMOJI } }),
        ),
        ("long", json!({ "name": "x".repeat(70_000) })),
        ("deep", json!({ "metadata": deep })),
        ("late", json!({ "created": 253_402_300_799_i64 })),
        (
            "unfit",
            json!({ "created": i64::MAX, "balance": u64::MAX, "delinquent": "perhaps" }),
        ),
        ("Case", json!({})),
        ("case", json!({})),
        ("case ", json!({})),
        (&long_id, json!({})),
    ];
    let api = Api::start(Provider::Stripe);
    for (id, fields) in &cases {
        api.account()
            .add("customer", &format!("read_{id}"), fields.clone());
    }
    let shop = Mirrored::filled(store, api, "mirror = ['customer']");
    // No event can have an entity id as long as the last.
    for (id, fields) in &cases[..cases.len() - 1] {
        let id = format!("sent_{id}");
        shop.api.account().add("customer", &id, fields.clone());
        shop.announce("customer.created", &id, json!({}));
    }

    assert_eq!(shop.count("stripe_customers"), 2 * cases.len() - 1);
    for condition in [
        "name = 'a\u{fffd}b'",
        "name = '\u{fffd}'",
        "length(name) = 70000",
        "id like '%late' and created > '9999-12-30'",
        "id like '%unfit' and created is null and balance is null and delinquent is null",
    ] {
        assert_eq!(
            shop.count(&format!("stripe_customers where {condition}")),
            2,
            "{condition}"
        );
    }
    assert_eq!(
        shop.data("stripe_customers", "sent_unfit")["balance"],
        u64::MAX
    );
    assert_has(&shop.succeeds("import stripe"), "no differences");
    shop.wait_until_well();
}

fn connected_accounts_have_tables_of_their_own(store: &TestStore) {
    let api = Api::start(Provider::Stripe);
    api.account()
        .add_many("account", "acct", 2)
        .add_many("customer", "cus", 1);
    for account in ["acct_1", "acct_2"] {
        let mut all = api.account();
        all.add("customer", "cus_1", json!({ "name": account }));
        account.clone_into(&mut all.object("cus_1").account);
    }
    let shop = Mirrored::filled(store, api, "mirror = ['customer', 'connected_customer']");
    let connected = "select account, id, name from stripe_connected_customers";
    assert_eq!(
        shop.settled(connected),
        "acct_1|cus_1|acct_1 acct_2|cus_1|acct_2"
    );

    let deletion = shop.api.account().delete("customer.deleted", "cus_1");
    shop.deliver(&deletion);
    assert_eq!(shop.settled(connected), "acct_1|cus_1|acct_1");
    assert_eq!(
        shop.settled("select id, name from stripe_customers"),
        "cus_1|first"
    );

    shop.succeeds("entities erase stripe --tenant acct_1 --yes");
    eventually("a read is dated after the erasure", || {
        let printed = shop.succeeds("import stripe --tenant acct_1");
        printed.contains("cus_1: missing")
    });
    shop.succeeds("import stripe --yes");
    assert_eq!(
        (
            shop.count("stripe_connected_customers"),
            shop.count("stripe_customers")
        ),
        (0, 1)
    );

    // The account returns by its name. From then on, any import repairs it.
    shop.succeeds("import stripe --yes --tenant acct_1");
    assert_eq!(shop.settled(connected), "acct_1|cus_1|acct_1");
    store.run("update stripe_connected_customers set name = 'edited'");
    shop.succeeds("import stripe --yes");
    assert_eq!(shop.settled(connected), "acct_1|cus_1|acct_1");
}

#[test]
fn a_kind_with_a_list_for_each_parent_is_imported_only_by_name() {
    let store = TestStore::sqlite();
    let api = Api::start(Provider::Stripe);
    api.account()
        .add_many("customer", "cus", 2)
        .add("tax_id", "txi_1", json!({ "customer": "cus_1" }))
        .add(
            "entitlement",
            "ent_1",
            json!({ "customer": "cus_1", "lookup_key": "export" }),
        );
    let shop = Mirrored::filled(&store, api, "mirror = true");
    shop.api
        .account()
        .add("tax_id", "txi_2", json!({ "customer": "cus_2" }));
    shop.announce("customer.tax_id.created", "txi_2", json!({}));
    assert_eq!(shop.settled("select id from stripe_tax_ids"), "txi_2");
    assert_eq!(
        shop.api.requests("/tax_ids") + shop.api.requests("_entitlements"),
        0
    );

    shop.edit_config("mirror = true", "mirror = ['*', 'tax_ids', 'entitlements']");
    shop.server.reload();
    shop.wait_until_exact();
    assert_eq!(
        store.query("select customer, lookup_key from stripe_entitlements"),
        "cus_1|export"
    );

    // An event has all of a customer's entitlements.
    let mut summary = shop.api.account().change(
        "entitlements.active_entitlement_summary.updated",
        "cus_1",
        json!({}),
    );
    summary.json["data"]["object"] = json!({
        "object": "entitlements.active_entitlement_summary", "customer": "cus_1", "livemode": true,
        "entitlements": list([json!({ "id": "ent_2", "lookup_key": "seats" })]),
    });
    shop.deliver(&summary.moved(5));
    assert_eq!(
        store.query("select lookup_key from stripe_entitlements"),
        "seats"
    );
    let deletion = shop.api.account().delete("customer.deleted", "cus_1");
    shop.deliver(&deletion.moved(6));
    assert_eq!(
        (
            shop.count("stripe_entitlements"),
            shop.count("stripe_tax_ids")
        ),
        (0, 1)
    );
}

#[test]
fn no_repair_of_events_takes_a_row_back_or_is_needed_for_one() {
    let store = TestStore::sqlite();
    store.run("create table ledger (id text check (id <> 'cus_1'))");
    let ledger = "mirror = ['customer']\nretry.max_attempts = 1\n[[source.effect]]\nkind = 'sql'\norder = 'none'\nwhen = ['customer.updated']\n\
        statements = ['insert into ledger values (:id)']\nparameters.id = 'event:entity_id'";
    let shop = Mirrored::filled(&store, Api::start(Provider::Stripe), ledger);
    shop.api.account().add_many("customer", "cus", 2);
    for (seconds, name) in [(2, "second"), (4, "third")] {
        for id in ["cus_1", "cus_2"] {
            let event = shop
                .api
                .account()
                .change("customer.updated", id, json!({ "name": name }));
            shop.deliver(&event.moved(seconds));
        }
    }
    eventually("the effect has failed", || {
        shop.count("webhook_inbox where processing_status = 'dead_letter'") == 2
    });
    assert_eq!(shop.wrong_rows(), [""; 0]);

    store.run("drop table ledger; create table ledger (id text)");
    for command in [
        "events redrive evt_000000",
        "events replay evt_000001 --force --yes --because test",
        "prune",
    ] {
        shop.succeeds(command);
        store.wait_applied();
        assert_eq!(shop.wrong_rows(), [""; 0], "{command}");
    }
    assert_has(
        &shop.fails("rebuild stripe_customers --yes"),
        "sekali import stripe --yes",
    );
}

#[test]
fn events_that_only_the_mirror_takes_leave_a_rebuild_complete() {
    let store = TestStore::sqlite();
    store.run("create table names (id text primary key, name text)");
    let names = "mirror = ['customer']\n[[source.effect]]\nkind = 'upsert'\nwhen = ['customer.updated']\n\
        table = 'names'\nkey.id = '/data/object/id'\ncolumns.name = '/data/object/name'";
    let shop = Mirrored::filled(&store, Api::start(Provider::Stripe), names);
    shop.api.account().add_many("customer", "cus", 1);
    for (seconds, event_type) in [(2, "customer.created"), (4, "customer.updated")] {
        let fields = json!({ "name": event_type });
        let event = shop.api.account().change(event_type, "cus_1", fields);
        shop.deliver(&event.moved(seconds));
    }

    store.run("update names set name = 'wrong'");
    shop.succeeds("rebuild names --yes");
    assert_eq!(store.query("select name from names"), "customer.updated");
}
