//! An operator repairs, and support answers a customer, in Chromium. Each test runs the function of
//! its name in `browser_repairs.py`.

use serde_json::json;

use super::Console;
use super::browser::run_script;
use crate::customers::{STRIPE, charge, send, stripe_event};
use crate::handlers::model::{Model, Route, settle};
use crate::handlers::operations::SOURCE;
use crate::support::{Kind, TestStore, eventually, hook};

const TABLES: &str = "create table kept (id varchar(40) primary key, plan varchar(40));
    create table ledger (entry varchar(40))";

/// An event without a plan becomes a dead letter.
const EFFECTS: &str = "
    [[source.effect]]
    kind = 'upsert'
    table = 'kept'
    key.id = '/entity'
    columns.plan = '/plan'

    [[source.effect]]
    kind = 'sql'
    name = 'ledger'
    order = 'none'
    statements = ['insert into ledger values (:id)']
    parameters.id = '/id'";

const SIGNED: &str = "
    [[source]]
    id = 'orders'
    scheme = 'timestamped'
    secrets = ['env:MISTYPED']
    keep_rejected = 3
    map = { event_id = '/id', event_type = '/type' }
";

fn open(store: &TestStore, model: &Model) -> Console {
    let shop = model.config(Route::Message, &format!("{SOURCE}\n{EFFECTS}"));
    let admin = "[admin]\n listen = '127.0.0.1:0'\n# accept: ignored_key\nprivate = ['/email']\n";
    let start = store.receiver(&format!("{shop}{SIGNED}{STRIPE}{admin}"), TABLES);
    let server = start
        .env("MISTYPED", "fake-secret-that-was-mistyped")
        .serve();
    Console {
        address: server.admin_address(),
        server,
    }
}

fn browse(console: &Console, role: &str, test: &str) {
    let (token, hook) = (
        console.token("ada", role),
        console.server.url("/hooks/shop"),
    );
    run_script(
        "browser_repairs.py",
        &console.address,
        &[&token, &hook, test],
    );
}

#[test]
#[ignore = "needs Chromium and PostgreSQL"]
fn a_replay_asks_before_it_repeats_a_ledger_or_a_handler() {
    let (store, model) = (TestStore::on(Kind::Postgres), Model::start());
    let console = open(&store, &model);
    browse(
        &console,
        "operator",
        "a_replay_asks_before_it_repeats_a_ledger_or_a_handler",
    );
    settle(&store);
    assert_eq!(store.query("select count(*) from ledger"), "3");
    assert_eq!(model.counted().len(), 6);
}

#[test]
#[ignore = "needs Chromium"]
fn support_finds_what_a_customer_paid_and_reads_no_body() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let console = open(&store, &model);
    let invoice = json!({
        "object": "invoice", "id": "in_1", "customer": "cus_1", "customer_email": "ann@example.test",
        "status": "paid", "currency": "usd", "total": 2000, "amount_paid": 500,
    });
    let mut refunded = charge("ch_1", "cus_1");
    refunded["amount_refunded"] = 250.into();
    send(
        &console.server,
        &stripe_event("evt_paid", "invoice.paid", &invoice),
    );
    send(
        &console.server,
        &stripe_event("evt_back", "charge.refunded", &refunded),
    );
    store.wait_applied();
    browse(
        &console,
        "viewer",
        "support_finds_what_a_customer_paid_and_reads_no_body",
    );
}

#[test]
#[ignore = "needs Chromium"]
fn kept_requests_are_admitted_at_once_and_the_others_are_owed() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let console = open(&store, &model);
    for id in ["p1", "p2", "p3", "p4", "p5"] {
        hook(id, json!({ "id": id, "type": "paid" }).to_string()).send(&console.server);
        eventually("it is kept before the next", || {
            store.query("select 'p' || max(id) from webhook_rejected_requests") == id
        });
    }
    eventually("the refusals are recorded", || {
        store.query("select count(*) from webhook_deliveries") == "5"
    });
    let start = &console.server.start;
    let config = start
        .read("sekali.toml")
        .replace("env:MISTYPED", "env:ORDERS_SECRET");
    std::fs::write(start.folder.path().join("sekali.toml"), config).unwrap();
    console.server.reload();
    browse(
        &console,
        "operator",
        "kept_requests_are_admitted_at_once_and_the_others_are_owed",
    );
}

#[test]
#[ignore = "needs Chromium"]
fn variants_and_kept_requests_are_paged_in_both_directions() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let console = open(&store, &model);
    let start = &console.server.start;
    let config = start
        .read("sekali.toml")
        .replace("keep_rejected = 3", "keep_rejected = 53");
    std::fs::write(start.folder.path().join("sekali.toml"), config).unwrap();
    console.server.reload();

    for number in 0..103 {
        let id = format!("e{number}");
        let event =
            |plan| json!({ "id": id, "type": "paid", "entity": id, "version": 1, "plan": plan });
        for (source, plan) in [("shop", "small"), ("shop", "large"), ("orders", "small")] {
            let hook = hook(&id, event(plan).to_string());
            hook.to(source).send(&console.server);
        }
    }
    eventually("the requests are kept", || {
        store.query("select max(id) from webhook_rejected_requests") == "103"
    });
    browse(
        &console,
        "operator",
        "variants_and_kept_requests_are_paged_in_both_directions",
    );
}

macro_rules! as_an_operator {
    ($($name:ident;)*) => {$(
        #[test]
        #[ignore = "needs Chromium"]
        fn $name() {
            let (store, model) = (TestStore::sqlite(), Model::start());
            browse(&open(&store, &model), "operator", stringify!($name));
        }
    )*};
}

as_an_operator! {
    a_variant_shows_a_hidden_difference_and_asks_before_it_repeats;
    failures_follow_a_colleague_or_say_that_they_are_out_of_date;
    the_keyboard_crosses_pages_in_both_directions;
    a_destinations_page_follows_its_recovery;
    a_charts_tooltips_have_the_time_zone_of_its_axis;
}
