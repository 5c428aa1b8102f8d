//! A rebuild keeps what it cannot compute again, and can show what it would do.

use sekali_repair::corrections::Erase;
use sekali_repair::rebuild::{Rebuild, SwapTables};
use serde_json::json;

use super::{CASCADING, INVOICING, Shop, assert_names, config};
use crate::support::sources;

const TABLES: &str = "create table orders (id varchar(20) primary key, status varchar(20));
create table earlier (id varchar(20) primary key, status varchar(20), check (status <> 'bad'));
create table stock (amount bigint); insert into stock values (10)";

const ORDER: &str = "kind = 'upsert', when = ['order'], table = 'orders', key.id = '/id', columns.status = '/status'\n";
const ORDERS: &str = "select * from orders order by id";

impl Shop {
    pub(super) async fn rebuilding(&self, table: &str, into: &str) -> Rebuild {
        Rebuild::new(self.rig.engine.store(), &self.sources, table, into)
            .await
            .unwrap()
    }

    pub(super) async fn rebuild(&self, table: &str) {
        self.rebuilding(table, table)
            .await
            .pass(None, |_| {})
            .await
            .unwrap();
    }

    async fn order(&self, at: i64, id: &str, status: &str) -> String {
        self.send(at, "order", id, json!({ "status": status }))
            .await
    }
}

#[tokio::test]
async fn a_paid_order_stays_paid() {
    let machine = "kind = 'transition', when = ['payment'], state = 'literal:PAID', initial = 'PENDING', transitions.PENDING = ['PAID'], table = 'orders', key.id = '/id', column = 'status', on.PAID = ['update stock set amount = amount - 1']";
    let shop = Shop::open(TABLES, &format!("{ORDER}{machine}")).await;
    shop.order(1, "o", "PENDING").await;
    shop.send(2, "payment", "o", json!({})).await;
    shop.rebuild("orders").await;
    shop.send(3, "payment", "o", json!({})).await;
    assert_eq!(
        shop.rows("select status, amount from orders, stock").await,
        "PAID 9"
    );
}

#[tokio::test]
async fn what_newer_statements_did_stays() {
    let statements = r#"kind = 'sql', order = 'none', no_row = 'skip', when = ['deleted'], statements = ['delete from orders where id = :id'], parameters.id = '/id'
        kind = 'sql', order = 'none', no_row = 'skip', when = ['refunded'], statements = ["update orders set status = 'refunded' where id = :id"], parameters.id = '/id'"#;
    let shop = Shop::with(TABLES, || {
        sources(&config("", &format!("{ORDER}{statements}")))
    })
    .await;
    for (id, then) in [("a", "deleted"), ("b", "refunded"), ("c", "nothing")] {
        shop.order(1, id, "paid").await;
        shop.send(2, then, id, json!({})).await;
    }
    shop.rig
        .script("update orders set status = null where id = 'c'")
        .await
        .unwrap();
    shop.rebuild("orders").await;
    assert_eq!(shop.rows(ORDERS).await, "b refunded, c paid");
}

#[tokio::test]
async fn what_erased_events_did_stays() {
    let shop = Shop::open(
        TABLES,
        &format!("{ORDER}kind = 'delete', when = ['deleted'], table = 'orders', key.id = '/id'"),
    )
    .await;
    shop.order(1, "a", "paid").await;
    shop.order(1, "b", "paid").await;
    for id in [
        shop.send(2, "deleted", "a", json!({})).await,
        shop.order(2, "b", "sent").await,
    ] {
        let seq = shop.rig.event(&id).await.seq;
        shop.rig.engine.store().write(Erase { seq }).await.unwrap();
    }
    shop.rebuild("orders").await;
    assert_eq!(shop.rows(ORDERS).await, "b sent");
}

#[tokio::test]
async fn an_orphan_is_left_out_and_a_table_with_children_is_not_swapped() {
    let shop = Shop::open(CASCADING, INVOICING).await;
    for (customer, invoice) in [("a", "i1"), ("b", "i2")] {
        shop.send(1, "customer", customer, json!({})).await;
        shop.send(
            2,
            "invoice",
            invoice,
            json!({ "customer": customer, "total": 2 }),
        )
        .await;
    }
    shop.send(3, "customer.deleted", "a", json!({})).await;
    shop.rig
        .script("update invoices set total = null; create table fresh (id varchar(20) primary key)")
        .await
        .unwrap();
    shop.rebuild("invoices").await;
    assert_eq!(shop.rows("select id, total from invoices").await, "i2 2");
    let swap = SwapTables {
        table: "customers".into(),
        fresh: "fresh".into(),
        old: "former".into(),
    };
    assert_names(
        &shop
            .rig
            .engine
            .store()
            .write(swap)
            .await
            .unwrap_err()
            .to_string(),
        &["invoices", "in place"],
    );
}

#[tokio::test]
async fn a_row_that_is_refused_is_named_and_the_others_are_written() {
    let shop = Shop::open(TABLES, ORDER).await;
    for (id, status) in [("a", "paid"), ("broken", "bad"), ("c", "paid")] {
        shop.order(1, id, status).await;
    }
    let refusal = shop
        .rebuilding("orders", "earlier")
        .await
        .events_only()
        .pass(None, |_| {})
        .await
        .unwrap_err();
    assert_names(&refusal.to_string(), &["broken"]);
    assert_eq!(
        shop.rows("select id from earlier order by id").await,
        "a, c"
    );
}

#[tokio::test]
async fn a_table_can_be_had_as_of_an_earlier_time() {
    let shop = Shop::open(TABLES, ORDER).await;
    for (at, id, status) in [(1, "a", "new"), (5, "a", "paid"), (6, "b", "new")] {
        shop.order(at, id, status).await;
    }
    shop.rebuilding("orders", "earlier")
        .await
        .until(1_790_000_003_000)
        .pass(None, |_| {})
        .await
        .unwrap();
    assert_eq!(shop.rows("select * from earlier").await, "a new");
}

const BILLED: &str =
    "select i.id, c.code from invoices i left join customers c on c.n = customer_n";

/// Opens a shop in which Ann has an invoice, which looks her up `by` a column.
async fn billed(by: &str, on_delete: &str) -> Shop {
    let tables = format!(
        "create table customers (n integer primary key, code varchar(20) not null unique, email varchar(20) unique);
        create table invoices (id varchar(20) primary key, customer_n bigint, foreign key (customer_n) references customers (n) on delete {on_delete});
        create table fresh (id varchar(20) primary key, customer_n bigint)"
    );
    let effects = format!(
        "kind = 'upsert', when = ['customer'], table = 'customers', key.code = '/id', columns.email = '/email'
        kind = 'delete', when = ['deleted'], table = 'customers', key.code = '/id'
        kind = 'upsert', when = ['invoice'], table = 'invoices', key.id = '/id', columns.customer_n = {{ from = '/to', lookup = {{ table = 'customers', by = '{by}', take = 'n' }} }}"
    );
    let shop = Shop::open(tables.leak(), &effects).await;
    shop.send(1, "customer", "ann", json!({ "email": "ann" }))
        .await;
    shop.send(2, "invoice", "i", json!({ "to": "ann" })).await;
    shop
}

#[tokio::test]
async fn what_a_foreign_key_did_stays_even_if_the_parent_is_back() {
    for (on_delete, expected) in [("cascade", ""), ("set null", "i -")] {
        let shop = billed("code", on_delete).await;
        for (at, kind) in [(3, "deleted"), (4, "customer")] {
            shop.send(at, kind, "ann", json!({ "email": "ann" })).await;
            shop.rebuild("invoices").await;
            assert_eq!(
                shop.rows(BILLED).await,
                expected,
                "{on_delete} after {kind}"
            );
        }
    }
}

#[tokio::test]
async fn a_row_stays_with_the_parent_whose_address_has_moved() {
    let shop = billed("email", "cascade").await;
    shop.send(3, "customer", "ann", json!({ "email": "new" }))
        .await;
    shop.send(4, "customer", "bob", json!({ "email": "ann" }))
        .await;
    shop.rebuild("invoices").await;
    assert_eq!(shop.rows(BILLED).await, "i ann");
}

#[tokio::test]
async fn a_copy_loses_the_rows_that_the_original_has_lost_since() {
    let shop = billed("code", "cascade").await;
    for (at, kind, expected) in [(3, "customer", "i"), (4, "deleted", "")] {
        shop.send(at, kind, "ann", json!({ "email": "ann" })).await;
        shop.rebuilding("invoices", "fresh")
            .await
            .pass(None, |_| {})
            .await
            .unwrap();
        assert_eq!(shop.rows("select id from fresh").await, expected);
    }

    let cancel = "kind = 'sql', when = ['cancel'], order = 'latest_wins', no_row = 'skip', table = 'orders', key.id = '/id', statements = ['delete from orders where id = :id'], parameters.id = '/id'";
    let shop = Shop::open(TABLES, &format!("{ORDER}{cancel}")).await;
    for (at, kind, expected) in [(1, "order", "o"), (2, "cancel", "")] {
        shop.send(at, kind, "o", json!({ "status": "NEW" })).await;
        shop.rebuilding("orders", "earlier")
            .await
            .pass(None, |_| {})
            .await
            .unwrap();
        assert_eq!(shop.rows("select id from earlier").await, expected);
    }
}

#[tokio::test]
async fn an_earlier_table_names_the_rows_whose_lookup_is_lost() {
    let shop = billed("code", "set null").await;
    shop.send(9, "deleted", "ann", json!({})).await;
    let rebuild = shop
        .rebuilding("invoices", "fresh")
        .await
        .until(1_790_000_005_000);
    let error = rebuild.pass(None, |_| {}).await.unwrap_err();
    assert_names(
        &error.to_string(),
        &["id = ", "ann", "deleted after that time"],
    );
}
