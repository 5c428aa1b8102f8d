//! The mirror that `sekali init --mirror` writes.

use std::net::TcpListener;

use sekali_testkit::postgres::Postgres;
use serde_json::{Value, json};

use super::stripe::{LONG_AGO, reply};
use super::{KEY, SECRET, Stripe, StripeShop, fail, run};
use crate::docs::manual;
use crate::guide::Page;
use crate::support::{CA, Kind, Shop, Start, TestStore, TlsServer, assert_has, on_each_store};

on_each_store! {
    init_and_an_import_give_a_full_mirror_that_webhooks_keep_current;
    paddle_and_clerk_have_mirrors_too;
    the_whole_object_is_compared_without_its_volatile_fields;
}

/// Runs `init`, and returns the config file without its schedules, and the statements that create
/// the tables.
fn init(store: &TestStore, flags: &str) -> (String, String) {
    let project = Start::new("");
    run(
        &project,
        &format!(
            "init --store {} --api-key file:api.key {flags} new.toml",
            store.url
        ),
    );
    let config = project.read("new.toml");
    let is_kept = |line: &&str| {
        !["every = ", "write = ", "schema = "]
            .iter()
            .any(|key| line.starts_with(key))
    };
    (
        config.split_inclusive('\n').filter(is_kept).collect(),
        project.read("new.sql"),
    )
}

/// Prepares a receiver with a mirror of Stripe.
/// `flags` follow `--mirror`, and `more` continues the config file.
pub(super) fn prepare(store: &TestStore, stripe: &Stripe, flags: &str, more: &str) -> Start {
    let (config, schema) = init(store, &format!("--preset stripe --mirror {flags}"));
    let config = stripe
        .redirect(&config)
        .replace("id = \"stripe\"", "id = \"shop\"");
    let config = config.replace("[source.import]\n", &format!("[source.import]\n{more}\n"));
    super::prepare(store, &config, &schema).env("STRIPE_WEBHOOK_SECRET", SECRET)
}

fn serve<'s>(store: &'s TestStore, stripe: Stripe, flags: &str, more: &str) -> StripeShop<'s> {
    let shop = Shop::serve(store, prepare(store, &stripe, flags, more));
    StripeShop { stripe, shop }
}

fn items(price: &str, more: &Value) -> Value {
    let mut item = json!({ "price": { "id": price, "product": "prod_1" }, "quantity": 3 });
    item.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    json!({ "data": [item] })
}

fn init_and_an_import_give_a_full_mirror_that_webhooks_keep_current(store: &TestStore) {
    const NOON: i64 = 1_800_014_400;
    let stripe = Stripe::with_customers(3);
    for object in [
        json!({ "object": "product", "id": "prod_1", "name": "Café ☕ <b>'", "active": true }),
        json!({ "object": "price", "id": "price_1", "product": "prod_1", "active": true, "unit_amount": 5_000_000_000_i64 }),
        json!({ "object": "price", "id": "price_0", "product": "prod_1", "active": false }),
        json!({ "object": "payment_intent", "id": "pi_1", "status": "succeeded" }),
        json!({ "object": "checkout.session", "id": "cs_1", "status": "complete", "payment_status": "paid" }),
        json!({ "object": "charge", "id": "ch_1", "status": "succeeded", "payment_intent": "pi_1" }),
        json!({ "object": "refund", "id": "re_1", "status": "succeeded", "charge": "ch_1" }),
        json!({ "object": "dispute", "id": "dp_1", "status": "won", "charge": "ch_1" }),
        json!({ "object": "customer", "id": "cus_connected", "account": "acct_1" }),
    ] {
        stripe.account().add(object);
    }
    stripe.account().object("sub_1")["items"] =
        items("price_1", &json!({ "current_period_end": NOON }));
    let shop = serve(store, stripe, "", "");
    shop.succeeds("check --strict");

    shop.import("--yes", &["17 differences: 17 written, 0 left"]);
    shop.assert_nothing_to_write();
    assert_eq!(
        shop.settled("select name from stripe_products"),
        "Café ☕ <b>'"
    );
    assert_eq!(
        shop.settled("select unit_amount from stripe_prices where active"),
        "5000000000"
    );
    assert_eq!(
        shop.settled("select id, status from stripe_subscriptions"),
        "sub_1|active sub_2|active sub_3|canceled"
    );
    let data: Value =
        serde_json::from_str(&store.query("select data from stripe_charges")).unwrap();
    assert_eq!(data, *shop.stripe.account().object("ch_1"));

    // An endpoint with an older API version has the period on the subscription.
    let older = json!({ "items": items("price_0", &json!({})), "current_period_end": NOON, "cancel_at": NOON, "trial_end": NOON });
    shop.deliver(
        &shop
            .stripe
            .change("customer.subscription.updated", "sub_2", &older, 0),
    );
    let at_noon = "between '2027-01-15 11:59:59' and '2027-01-15 12:00:01'";
    assert_eq!(
        shop.settled(&format!("select customer, price, product, quantity from stripe_subscriptions where current_period_end {at_noon}")),
        "cus_1|price_1|prod_1|3 cus_2|price_0|prod_1|3"
    );
    assert_eq!(
        shop.count(&format!(
            "stripe_subscriptions where cancel_at {at_noon} and trial_end {at_noon}"
        )),
        1
    );

    // Neither test events nor those of a connected account write a row, or delete one.
    let mut in_test_mode = shop
        .stripe
        .change("customer.updated", "cus_1", &json!({}), 0);
    in_test_mode["livemode"] = json!(false);
    in_test_mode["data"]["object"]["id"] = json!("cus_test");
    shop.deliver(&in_test_mode);
    shop.announce(
        "customer.updated",
        "cus_connected",
        json!({ "name": "Theirs" }),
    );
    let mut of_connected = shop
        .stripe
        .change("product.deleted", "prod_1", &json!({}), 0);
    of_connected["account"] = json!("acct_1");
    shop.deliver(&of_connected);
    assert_eq!(shop.count("stripe_products"), 1);

    // A deleted object loses its row, also if its webhook is lost.
    // An older event does not bring it back.
    let older = shop
        .stripe
        .change("customer.updated", "cus_2", &json!({}), 600);
    shop.deliver(
        &shop
            .stripe
            .change("customer.deleted", "cus_2", &json!({ "deleted": true }), 0),
    );
    shop.deliver(&older);
    shop.stripe.account().object("cus_3")["deleted"] = json!(true);
    shop.import("--yes", &["1 difference: 1 written, 0 left"]);
    assert_eq!(shop.settled("select id from stripe_customers"), "cus_1");
}

fn the_whole_object_is_compared_without_its_volatile_fields(store: &TestStore) {
    let ledger = "[[source.effect]]\nkind = 'sql'\norder = 'none'\nwhen = ['invoice.*']\nstatements = ['insert into ledger values (1)']";
    store.run("create table ledger (entry integer)");
    let shop = serve(store, Stripe::with_customers(1), "invoice", ledger);
    let link = || {
        store
            .query("select data from stripe_invoices")
            .contains("link-2")
    };
    shop.announce(
        "invoice.updated",
        "in_1",
        json!({ "hosted_invoice_url": "link-1" }),
    );

    shop.change("in_1", "hosted_invoice_url", "link-2");
    shop.assert_nothing_to_write();
    assert!(!link());

    // Stripe changes some fields without an event, so this difference is no sign of a lost one.
    shop.change("in_1", "footer", "Thank you");
    shop.forbid("events");
    shop.import(
        "--yes",
        &[
            "stripe_invoices in_1: differs; data differs in footer",
            "1 difference: 1 written, 0 left",
        ],
    );
    assert!(link());
    assert_eq!(shop.count("webhook_unhandled"), 0);
}

fn paddle_and_clerk_have_mirrors_too(store: &TestStore) {
    const IN_BASE64: &str = "whsec_ZmFrZS1mb3ItdGVzdHM=";
    let paddle = json!({
        "id": "sub_a", "status": "active", "customer_id": "ctm_a", "created_at": "2026-01-01T00:00:00.123456Z",
        "items": [{ "quantity": 2, "price": { "id": "pri_a", "product_id": "pro_a" } }],
    });
    let clerk = json!({
        "id": "user_a", "object": "user", "created_at": LONG_AGO * 1000, "primary_email_address_id": "second",
        "email_addresses": [{ "id": "first", "email_address": "a@example.com" }, { "id": "second", "email_address": "b@example.com" }],
    });
    let api = TlsServer::answering(TcpListener::bind("127.0.0.1:0").unwrap(), move |request| {
        let body = match &*request.route {
            "GET /v1/users" if request.parameter("starting_after").is_none() => json!([clerk]),
            "GET /v1/users" => json!([]),
            "GET /subscriptions" => {
                json!({ "data": [paddle], "meta": { "pagination": { "has_more": false } } })
            }
            _ => json!({ "data": [], "meta": { "pagination": { "has_more": false } } }),
        };
        reply(200, &body)
    });

    for (preset, row, expected, scenarios, tables) in [
        (
            "paddle",
            "customer_id, price_id, quantity from paddle_subscriptions",
            "ctm_a|pri_a|2",
            "subscription payment catalog adjustment",
            "transactions products prices adjustments",
        ),
        (
            "clerk",
            "email from clerk_users where created_at < '2020-09-14'",
            "b@example.com",
            "signup-again organization membership",
            "organizations organization_memberships",
        ),
    ] {
        let (config, schema) = init(store, &format!("--preset {preset} --mirror"));
        let api = format!(
            "[source.api]\n url = 'https://localhost:{}'\nca_file = 'ca.pem'\nread.interval = '1ms'\n",
            api.port
        );
        let start = super::prepare(store, &config.replace("[source.api]\n", &api), &schema)
            .env(
                &format!("{}_WEBHOOK_SECRET", preset.to_uppercase()),
                IN_BASE64,
            )
            .env("SECRET", IN_BASE64);
        let shop = Shop::serve(store, start);
        shop.succeeds("check --strict");

        assert_has(
            &shop.succeeds(&format!("import {preset} --yes")),
            "1 written, 0 left",
        );
        assert_has(
            &shop.succeeds(&format!("import {preset}")),
            "no differences",
        );
        assert_eq!(store.query(&format!("select {row}")), expected);

        let url = shop.server.url(&format!("/hooks/{preset}"));
        for scenario in scenarios.split(' ') {
            shop.succeeds(&format!(
                "send --preset {preset} --secret env:SECRET --scenario {scenario} --url {url}"
            ));
        }
        store.wait_applied();
        for table in tables.split(' ') {
            assert!(shop.count(&format!("{preset}_{table}")) > 0, "{table}");
        }
        assert_eq!(
            shop.count("webhook_inbox where processing_status = 'dead_letter'"),
            0
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn another_role_reads_nothing_of_a_mirror_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let shop = serve(&store, Stripe::with_customers(2), "customer", "");
    shop.import("--yes", &["2 written"]);

    // A platform grants its public role every new table.
    store.run("grant select on stripe_customers to pg_monitor");
    let visible = store
        .query("begin; set local role pg_monitor; select count(*) from stripe_customers; commit");
    assert_eq!((&*visible, shop.count("stripe_customers")), ("0", 2));

    // PostgreSQL 13 has no such column, and no lz4.
    let compression = "select coalesce(to_jsonb(a) ->> 'attcompression', 'l') from pg_attribute a \
        where attrelid = 'stripe_customers'::regclass and attname = 'data'";
    assert_eq!(store.query(compression), "l");

    // The statements run at every start, and must not wait for those who read the table.
    store.run("begin; lock table stripe_customers in row exclusive mode");
    shop.succeeds("migrate");
    store.run("rollback");
}

#[test]
fn kinds_can_be_named_and_added_later() {
    let project = Start::new("")
        .env("STRIPE_WEBHOOK_SECRET", SECRET)
        .env("STRIPE_API_KEY", KEY);
    let tables = || {
        run(&project, "migrate --config new.toml");
        let database = rusqlite::Connection::open(project.folder.path().join("sekali.db")).unwrap();
        let names = "select group_concat(name, ' ' order by name) from sqlite_master where name like 'stripe%' and type = 'table'";
        database
            .query_row(names, [], |row| row.get::<_, String>(0))
            .unwrap()
    };

    run(
        &project,
        "init new.toml --preset stripe --mirror subscription,products",
    );
    assert_eq!(tables(), "stripe_products stripe_subscriptions");
    assert_has(&project.read("new.toml"), "every = \"1d\"\nwrite = true");
    assert!(!project.read("new.toml").contains("handlers"));

    let before = project.read("new.toml");
    assert_has(
        &run(&project, "init new.toml --add --mirror product"),
        "was not changed",
    );
    assert_has(
        &fail(&project, "init new.toml --add --mirror coupon"),
        "no list of coupon; it has product, price",
    );
    assert_eq!(project.read("new.toml"), before);

    run(&project, "init new.toml --add --mirror");
    assert!(tables().contains("stripe_invoices") && !tables().contains("payment_methods"));
    run(&project, "init new.toml --add --mirror payment_method");
    assert_has(&tables(), "stripe_payment_methods");
    run(&project, "check --config new.toml --strict=all");

    assert_has(
        &fail(&project, "init - --preset github --mirror"),
        "only those of clerk, paddle, stripe",
    );
    assert_has(
        &fail(
            &project,
            "init - --preset stripe --mirror --environment any",
        ),
        "keeps test and live objects apart",
    );
}

#[test]
fn imports_reach_handlers_only_with_a_key_and_write_only_a_mirror() {
    let keys = |commands: &[&str]| {
        let project = Start::new("")
            .env("DATABASE_URL", "sqlite:app.db")
            .file("app.db", "");
        let printed = String::from_iter(
            commands
                .iter()
                .map(|flags| run(&project, &format!("init new.toml {flags}"))),
        );
        let config = project.read("new.toml");
        let has = |key: &&str| config.contains(&format!("\n{key} = true"));
        let needs_key = printed.contains("already has customers needs a key");
        (
            Vec::from_iter(["write", "handlers"].into_iter().filter(has)).join(" "),
            needs_key,
        )
    };
    let both = "write handlers".to_owned();

    // The billing application reads no mirror.
    assert_eq!(
        keys(&["--preset stripe --app django"]),
        (String::new(), false)
    );
    assert_eq!(
        keys(&["--preset stripe --app django --mirror"]),
        ("write".to_owned(), false)
    );

    assert_eq!(
        keys(&["--preset paddle --app django --mirror"]),
        (both.clone(), false)
    );
    assert_eq!(
        keys(&[
            "--preset paddle --app php",
            "--add --mirror",
            "--add --api-key env:KEY"
        ]),
        (both.clone(), true)
    );
    assert_eq!(
        keys(&[
            "--preset paddle --api-key env:KEY",
            "--add --app php --mirror"
        ]),
        (both.clone(), false)
    );
    assert_eq!(
        keys(&["--preset paddle --mirror", "--add --app php"]),
        (both, false)
    );
    assert_eq!(
        keys(&[
            "--preset stripe --table invoices",
            "--add --app php --api-key env:KEY"
        ])
        .0,
        "handlers"
    );
    assert_eq!(
        keys(&["--preset midtrans --app php --api-key env:KEY"]).0,
        ""
    );
}

#[test]
fn doctor_asks_for_the_type_that_creates_each_object() {
    let store = TestStore::sqlite();
    let shop = serve(
        &store,
        Stripe::with_customers(0),
        "subscription,payment_method",
        "",
    );
    let causes = |types: &'static [&'static str]| {
        shop.stripe.intercept(move |_| {
            let endpoint = json!({ "id": "we_1", "url": "https://example.com/hooks/shop", "status": "enabled", "enabled_events": types });
            Some(reply(200, &json!({ "has_more": false, "data": [endpoint] })))
        });
        shop.prints("doctor")
    };

    assert_has(
        &causes(&[
            "customer.subscription.updated",
            "customer.subscription.deleted",
            "payment_method.detached",
        ]),
        "does not subscribe to customer.subscription.created, payment_method.attached, so a new object has no row",
    );
    assert_has(
        &causes(&["customer.subscription.*", "payment_method.attached"]),
        "subscribes to every",
    );
}

#[test]
#[ignore = "needs the programs of the guide"]
fn the_guide_fills_a_mirror() {
    const INIT: &str = " --mirror\n";
    let guide = manual("use/mirror");
    assert!(guide.contains(INIT), "the page would call the real Stripe");
    let (stripe, server) = (Stripe::with_customers(3), Postgres::start(&[]));
    let mut page = Page::new("127.0.0.1:8000", 0);
    page.env.extend([
        ("DATABASE_URL", server.database()),
        ("STRIPE_API_KEY", KEY.to_owned()),
        ("STRIPE_WEBHOOK_SECRET", SECRET.to_owned()),
    ]);
    page.write("ca.pem", CA);
    page.places.push((
        INIT,
        format!("{INIT}{}\n", crate::switch::redirect_to(&stripe.url())),
    ));
    page.play(&guide);
}
