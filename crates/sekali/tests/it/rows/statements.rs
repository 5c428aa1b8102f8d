//! The user's SQL: how it is ordered, and what it means if it finds no row.

use serde_json::json;

use super::{Shop, config};
use crate::support::{sources, store_name};

const TABLES: &str =
    "create table orders (id varchar(20) primary key, status varchar(20), address varchar(20));
create table totals (amount bigint); insert into totals values (0)";

const ORDER: &str = "kind = 'upsert', when = ['order'], table = 'orders', key.id = '/id', columns.address = '/address'\n";

#[tokio::test]
async fn a_statement_waits_for_its_row_with_nothing_committed() {
    let shop = Shop::open(TABLES, "kind = 'sql', order = 'none', no_row = 'skip', statements = ['update totals set amount = amount + 1']
        kind = 'sql', order = 'latest_wins', no_row = 'wait', statements = ['update orders set status = :status where id = :id'], parameters = { id = '/id', status = '/status' }").await;
    let early = shop
        .send(2, "status", "o", json!({ "status": "canceled" }))
        .await;
    assert_eq!(shop.state(&early).await, "received waiting_for_row");
    shop.rig
        .script("insert into orders (id) values ('o')")
        .await
        .unwrap();
    shop.retry().await;
    shop.send(1, "status", "o", json!({ "status": "active" }))
        .await;
    assert_eq!(
        shop.rows("select status, amount from orders, totals").await,
        "canceled 2"
    );
}

#[tokio::test]
async fn a_guard_that_changes_no_row_does_not_wait() {
    let shop = Shop::open(TABLES, r#"kind = 'sql', order = 'none', no_row = 'wait', table = 'orders', key.id = '/id', only_if_changed = true, parameters.id = '/id', statements = ["update orders set status = 'PAID' where id = :id and status <> 'PAID'", 'update totals set amount = amount + 1']"#).await;
    let first = shop.send(1, "paid", "o", json!({})).await;
    assert_eq!(shop.state(&first).await, "received waiting_for_row");
    shop.rig
        .script("insert into orders (id, status) values ('o', 'NEW')")
        .await
        .unwrap();
    shop.retry().await;
    let second = shop.send(2, "paid", "o", json!({})).await;
    assert_eq!(
        (
            &*shop.state(&second).await,
            &*shop.rows("select amount from totals").await
        ),
        ("processed unchanged", "1")
    );
}

#[tokio::test]
async fn the_number_of_changed_rows_is_recorded() {
    let effect = "kind = 'sql', order = 'none', no_row = 'skip', statements = ['update orders set status = :id where id = :id'], parameters.id = '/id'";
    let shop = Shop::with(TABLES, || sources(&config("", effect))).await;
    shop.rig
        .script("insert into orders (id) values ('there')")
        .await
        .unwrap();
    for (order, decision, rows) in [("there", "applied", 1), ("absent", "unchanged", 0)] {
        let story = shop
            .rig
            .story(&shop.send(1, "paid", order, json!({})).await)
            .await;
        let decided = &story.attempts[0].decisions[0];
        assert_eq!(
            (&*story.event.status, &decided["decision"], &decided["rows"]),
            ("processed", &json!(decision), &json!(rows))
        );
    }
}

#[tokio::test]
async fn a_statement_is_held_back_only_by_what_wrote_its_columns() {
    let status = "kind = 'sql', when = ['status'], order = 'latest_wins', no_row = 'skip', statements = ['update orders set status = :to where id = :id'], parameters = { id = '/id', to = '/to' }";
    let shop = Shop::open(TABLES, &format!("{ORDER}{status}")).await;
    shop.send(3, "order", "o", json!({ "address": "new" }))
        .await;
    shop.send(2, "status", "o", json!({ "to": "paid" })).await;
    shop.send(1, "status", "o", json!({ "to": "pending" }))
        .await;
    assert_eq!(
        shop.rows("select status, address from orders").await,
        "paid new"
    );
}

#[tokio::test]
async fn a_statement_that_names_its_row_is_ordered_across_entities() {
    let status = "kind = 'sql', when = ['status'], order = 'latest_wins', no_row = 'wait', table = 'orders', key.id = '/order', statements = ['update orders set address = :to where id = :id'], parameters = { id = '/order', to = '/to' }";
    let shop = Shop::open(TABLES, &format!("{ORDER}{status}")).await;
    shop.send(1, "order", "o", json!({ "address": "first" }))
        .await;
    shop.send(4, "status", "a", json!({ "order": "o", "to": "newest" }))
        .await;
    shop.send(3, "status", "b", json!({ "order": "o", "to": "late" }))
        .await;
    shop.send(2, "order", "o", json!({ "address": "later still" }))
        .await;
    assert_eq!(shop.rows("select address from orders").await, "newest");
}

#[tokio::test]
async fn reading_a_table_is_not_writing_it() {
    let reads = "kind = 'sql', order = 'none', no_row = 'skip', when = ['paid'], statements = ['update totals set amount = (select count(*) from orders)']";
    let shop = Shop::with(TABLES, || sources(&config("", &format!("{ORDER}{reads}")))).await;
    shop.send(1, "order", "o", json!({ "address": "old" }))
        .await;
    shop.send(3, "paid", "o", json!({})).await;
    shop.send(2, "order", "o", json!({ "address": "new" }))
        .await;
    assert_eq!(shop.rows("select address from orders").await, "new");
}

#[tokio::test]
async fn text_in_strings_and_comments_is_no_parameter() {
    let (value, text) = match &*store_name() {
        "postgres" => ("$$order:id$$", "order:id"),
        "sqlite" => ("'it''s :id' /* :other */", "it's :id"),
        _ => (r"'it\\'s :id' # :other's\n", "it's :id"),
    };
    let effect = format!(
        "kind = 'sql', order = 'none', parameters.id = '/id', statements = [\"insert into orders (id, status) values (:id, {value})\"]"
    );
    let shop = Shop::open(TABLES, &effect).await;
    shop.send(1, "order", "o", json!({})).await;
    assert_eq!(shop.rows("select status from orders").await, text);
}
