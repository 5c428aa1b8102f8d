//! Lookups, computed values, money, and values that are written once.

use sekali_sources::{Source, SourceDefinition, Sources};
use serde_json::json;

use super::{Shop, app, assert_names, config};
use crate::support::sources;

const TABLES: &str = "create table customers (n integer primary key, code varchar(20) not null unique, credits bigint not null, token varchar(40) not null);
create table orders (code varchar(20) primary key, customer_n bigint, price varchar(30), state varchar(20));
create table cards (code varchar(20) primary key, customer_n bigint not null)";

const CUSTOMERS: &str = "
kind = 'upsert', when = ['customer'], table = 'customers', key.code = '/id', columns = { credits = { from = 'literal:0', insert_only = true }, token = { from = 'uuid:v7', insert_only = true } }
kind = 'delete', when = ['deleted'], table = 'customers', key.code = '/id'";

fn with_lookup(table: &str) -> String {
    format!(
        "\nkind = 'upsert', when = ['order'], table = '{table}', key.code = '/id', columns.customer_n = {{ from = '/customer', lookup = {{ table = 'customers', by = 'code', take = 'n' }} }}"
    )
}

#[tokio::test]
async fn a_lookup_waits_for_its_row_unless_it_is_superseded_or_null() {
    let shop = Shop::open(TABLES, &(CUSTOMERS.to_owned() + &with_lookup("orders"))).await;
    let early = shop.send(2, "order", "o", json!({ "customer": "c" })).await;
    assert_eq!(shop.state(&early).await, "received waiting_for_row");
    shop.send(1, "customer", "c", json!({})).await;
    shop.retry().await;
    let late = shop
        .send(1, "order", "o", json!({ "customer": "unknown" }))
        .await;
    assert_eq!(shop.state(&late).await, "ignored_out_of_order older_time");
    shop.send(1, "order", "p", json!({ "customer": null }))
        .await;
    let joined =
        "select o.code, c.code from orders o left join customers c on n = customer_n order by 1";
    assert_eq!(shop.rows(joined).await, "o c, p -");
}

#[tokio::test]
async fn a_lookup_of_a_deleted_row_gives_null() {
    let shop = Shop::open(TABLES, &(CUSTOMERS.to_owned() + &with_lookup("orders"))).await;
    shop.send(2, "deleted", "c", json!({})).await;
    let order = shop.send(1, "order", "o", json!({ "customer": "c" })).await;
    assert_eq!(shop.state(&order).await, "processed");
    assert_eq!(
        shop.rows("select code, customer_n from orders").await,
        "o -"
    );
}

#[tokio::test]
async fn a_new_row_that_needs_a_deleted_one_is_a_dead_letter() {
    let shop = Shop::open(TABLES, &(CUSTOMERS.to_owned() + &with_lookup("cards"))).await;
    shop.send(2, "deleted", "c", json!({})).await;
    let order = shop.send(1, "order", "o", json!({ "customer": "c" })).await;
    assert_eq!(shop.state(&order).await, "dead_letter constraint");
}

#[tokio::test]
async fn what_is_written_once_is_the_users_own() {
    let shop = Shop::open(TABLES, CUSTOMERS).await;
    shop.send(1, "customer", "c", json!({})).await;
    shop.rig
        .script("update customers set credits = 100")
        .await
        .unwrap();
    let token = shop.rows("select token from customers").await;
    assert_eq!((token.len(), &token[14..15]), (36, "7"));
    shop.send(3, "customer", "c", json!({})).await;
    shop.send(2, "deleted", "c", json!({})).await;
    shop.rebuild("customers").await;
    assert_eq!(
        shop.rows("select credits, token from customers").await,
        format!("100 {token}")
    );
}

#[tokio::test]
async fn minor_units_are_divided_exactly() {
    let shop = Shop::open(TABLES, "kind = 'upsert', table = 'orders', key.code = '/id', columns.price = { from = '/amount', minor_units = '/currency' }").await;
    for (currency, amount) in [
        ("jpy", json!(1999)),
        ("KWD", json!("-5")),
        ("usd", json!(900_719_925_474_099_301_i64)),
    ] {
        shop.send(
            1,
            "order",
            currency,
            json!({ "amount": amount, "currency": currency }),
        )
        .await;
    }
    assert_eq!(
        shop.rows("select price from orders order by lower(code)")
            .await,
        "1999, -0.005, 9007199254740993.01"
    );
    let unknown = shop
        .send(1, "order", "o", json!({ "amount": 1, "currency": "zzz" }))
        .await;
    assert_names(
        &shop.refusal(&unknown).await,
        &["upsert orders", "price", "zzz"],
    );
}

#[tokio::test]
async fn a_filter_without_output_counts_as_a_missing_field() {
    let shop = Shop::open(TABLES, "kind = 'upsert', table = 'orders', key.code = { jq = '.id | ascii_upcase' }, columns.state = { jq = '.states[]', missing = 'keep' }").await;
    shop.send(1, "order", "o", json!({ "states": ["paid", "sent"] }))
        .await;
    shop.send(2, "order", "o", json!({ "states": [] })).await;
    assert_eq!(shop.rows("select code, state from orders").await, "O paid");
    let failing = shop.send(3, "order", "o", json!({ "states": 7 })).await;
    assert_names(
        &shop.refusal(&failing).await,
        &["upsert orders", "state", "7"],
    );
}

#[tokio::test]
async fn a_header_that_a_column_reads_is_stored() {
    let shop = Shop::open(
        TABLES,
        "kind = 'upsert', table = 'orders', key.code = '/id', columns.state = 'header:X-State'",
    )
    .await;
    let body = json!({ "e": "e", "type": "order", "id": "o", "at": 1_790_000_000 }).to_string();
    shop.rig
        .receive("app", shop.rig.sign("app", body).with("x-state", "paid"))
        .await
        .unwrap();
    shop.rig.drain().await;
    assert_eq!(shop.rows("select state from orders").await, "paid");
}

#[tokio::test]
async fn an_accepted_variant_has_the_headers_of_the_first_delivery() {
    let effect = "kind = 'upsert', table = 'orders', key.code = '/code', columns.state = { from = 'header:X-State', missing = 'null' }";
    let shop = Shop::open(TABLES, effect).await;
    for code in ["first", "second"] {
        let body =
            json!({ "e": "e", "type": "order", "id": "o", "at": 1_790_000_000, "code": code });
        let request = shop
            .rig
            .sign("app", body.to_string())
            .with("x-state", "paid");
        let _ = shop.rig.receive("app", request).await;
    }
    let (variant, source) = (
        &shop.rig.story("e").await.variants[0],
        shop.sources.get("app").unwrap(),
    );
    let event = sekali_engine::admit::identify::restore(source, variant, &shop.rig.clock)
        .unwrap()
        .into();
    shop.rig
        .engine
        .store()
        .write(sekali_repair::corrections::AcceptVariant {
            effects: None,
            note: "a test".to_owned(),
            id: variant.id,
            event,
        })
        .await
        .unwrap();
    shop.retry().await;
    assert_eq!(
        shop.rows("select code, state from orders order by code")
            .await,
        "first paid, second paid"
    );
}

#[tokio::test]
async fn a_value_beside_a_batch_element_is_stored_with_it() {
    let effect = "kind = 'upsert', table = 'orders', key.code = '/id', columns.state = '../../contacts/0/name'";
    let shop = Shop::with(TABLES, || {
        sources(&config("batch = ['/messages/*']", effect))
    })
    .await;
    let body = json!({ "contacts": [{ "name": "Test Name" }], "messages": [{ "e": "e", "type": "m", "id": "m", "at": 1_790_000_000 }] });
    shop.rig.accept("app", body.to_string()).await;
    shop.rig.drain().await;
    shop.rig
        .script("update orders set state = null")
        .await
        .unwrap();
    shop.rebuild("orders").await;
    assert_eq!(shop.rows("select state from orders").await, "Test Name");
}

fn refusal(effects: &str) -> String {
    let mut file: toml::Table = config("", effects).parse().unwrap();
    let definition: SourceDefinition = file["source"]
        .as_array_mut()
        .unwrap()
        .remove(0)
        .try_into()
        .unwrap();
    let source = Source::new(definition, &|_| unreachable!());
    source
        .and_then(|source| Sources::new(vec![source]))
        .unwrap_err()
        .to_string()
}

#[test]
fn effects_that_could_never_be_right_are_refused() {
    let looks_up = |table: &str, when: &str, other: &str, from: &str| {
        format!(
            "kind = 'upsert', when = ['{when}'], table = '{table}', key.code = '/id', columns.x = {{ from = '{from}', lookup = {{ table = '{other}', by = 'code' }} }}\n"
        )
    };
    let plain = "kind = 'upsert', table = 'a', key.code = '/id'";
    for (effects, words) in [
        (
            looks_up("a", "a", "b", "/b") + &looks_up("b", "b", "a", "/a"),
            &["none of these events is ever applied"][..],
        ),
        (looks_up("b", "x", "a", "/id") + plain, &["only afterwards"]),
        (format!("{plain}, columns.x = '../x'"), &["../x"]),
        (format!("{plain}, columns.x = 'item:/x'"), &["needs each"]),
        (format!("{plain}, columns.x = 'uuid:v4'"), &["insert_only"]),
        (format!("{plain}, each = '/list'"), &["each needs parent"]),
        (
            "kind = 'sql', statements = ['update a set x = 1']".to_owned(),
            &["order is missing", "no_row is missing", "latest_wins"],
        ),
    ] {
        assert_names(&refusal(&effects), words);
    }
    assert!(
        Sources::new(app(&looks_up("a", "a", "a", "/parent"))).is_ok(),
        "a tree"
    );
}

#[tokio::test]
async fn text_can_stand_in_for_null_but_not_for_a_missing_field() {
    let shop = Shop::open(TABLES, "kind = 'upsert', table = 'orders', key.code = '/id', columns.state = { from = '/state', missing = 'keep', if_null = 'none' }").await;
    for (at, body, state) in [
        (1, json!({ "state": "paid" }), "paid"),
        (2, json!({}), "paid"),
        (3, json!({ "state": null }), "none"),
    ] {
        shop.send(at, "order", "o", body).await;
        assert_eq!(shop.rows("select state from orders").await, state);
    }
}

#[tokio::test]
async fn a_row_gets_its_other_columns_if_the_one_that_it_looks_up_was_deleted() {
    let tables = "create table customers (n integer primary key, code varchar(20) not null unique);
        create table plans (id varchar(20) primary key, customer_n bigint not null, status varchar(20))";
    let effects = "
kind = 'upsert', when = ['customer'], table = 'customers', key.code = '/id'
kind = 'delete', when = ['customer.deleted'], table = 'customers', key.code = '/id'
kind = 'upsert', when = ['plan'], table = 'plans', key.id = '/id', columns = { status = '/status', customer_n = { from = 'literal:c', lookup = { table = 'customers', by = 'code', take = 'n' } } }";
    let shop = Shop::open(tables, effects).await;
    shop.send(1, "customer", "c", json!({})).await;
    shop.send(2, "plan", "p", json!({ "status": "active" }))
        .await;
    shop.send(3, "customer.deleted", "c", json!({})).await;
    for id in ["p", "never created"] {
        shop.send(4, "plan", id, json!({ "status": "canceled" }))
            .await;
    }
    shop.rig.drain().await;
    assert_eq!(
        shop.rows("select id, status from plans").await,
        "p canceled"
    );
    shop.rebuild("plans").await;
    assert_eq!(
        shop.rows("select id, status from plans").await,
        "p canceled"
    );
}
