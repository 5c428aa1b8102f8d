//! A repair does what it says: it repeats nothing by accident, and its outcome is true.

use serde_json::{Value, json};

use crate::support::{Shop, Start, TestStore, hook};

mod refusals;
mod replays;
mod variants;

const TABLES: &str =
    "create table purchases (id varchar(64) primary key, status varchar(64), note varchar(64));
    create table ledger (purchase varchar(64), amount varchar(64))";

/// A shop that keeps each purchase's state, and books each payment.
const SHOP: &str = "[[source]]
    id = 'orders'
    scheme = 'timestamped'
    secrets = ['env:ORDERS_SECRET']
    map = { event_id = '/id', event_type = '/type', entity_id = '/order', version = '/version' }

    [[source.effect]]
    kind = 'upsert'
    table = 'purchases'
    key.id = '/order'
    columns.status = '/type'
    columns.note = { from = '/note', missing = 'keep' }

    [[source.effect]]
    kind = 'sql'
    name = 'ledger'
    when = ['paid']
    order = 'none'
    statements = ['insert into ledger values (:id, :amount)']
    parameters = { id = '/order', amount = '/amount' }

    # MORE
";

fn receiver(store: &TestStore, config: &str) -> Start {
    store.run(TABLES);
    let start = store.receiver(config, "");
    start.env("APP_SECRET", "whsec_ZmFrZS1mYWtlLWZha2UtZmFrZS1mYWtl")
}

fn serve(store: &TestStore) -> Shop<'_> {
    Shop::serve(store, receiver(store, SHOP))
}

/// Returns an event of an order. Its id is the order's, followed by the version.
fn event(order: &str, version: i64, event_type: &str) -> Value {
    json!({
        "id": format!("{order}{version}"), "type": event_type, "order": order, "version": version,
        "amount": 10,
    })
}

fn send(shop: &Shop<'_>, event: &Value) {
    let id = event["id"].as_str().unwrap();
    assert!(hook(id, event.to_string()).send(&shop.server).status < 300);
    shop.store.wait_applied();
}

/// Sends that each order was created with a note, paid and shipped.
fn send_orders(shop: &Shop<'_>, orders: &[&str]) {
    for order in orders {
        let mut created = event(order, 1, "created");
        created["note"] = "gift".into();
        for event in [created, event(order, 2, "paid"), event(order, 3, "shipped")] {
            send(shop, &event);
        }
    }
}

/// Adds text to the source's effects, and reloads.
fn add(shop: &Shop<'_>, text: &str) {
    shop.edit_config("# MORE", &format!("{text}\n# MORE"));
    shop.server.reload();
}
