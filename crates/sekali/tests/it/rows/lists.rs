//! A parent's rows are the list of the newest event that has the list.

use sekali_db::Database;
use serde_json::{Value, json};

use super::{Shop, app, assert_names, config};
use crate::support::sources;

const TABLES: &str = "create table orders (n integer primary key, code varchar(20) not null unique, state varchar(20));
create table items (n integer primary key, order_n bigint not null, sku varchar(20) not null, place bigint, own varchar(20),
    unique (order_n, sku), foreign key (order_n) references orders (n))";

const EFFECTS: &str = "
kind = 'upsert', when = ['order', 'paid'], table = 'orders', key.code = '/id', columns.state = 'event:type'
kind = 'upsert', when = ['order'], timeout = '20s', table = 'items', each = '/items/data', parent.order_n = { from = '/id', lookup = { table = 'orders', by = 'code', take = 'n' } }, key.sku = 'item:', columns.place = 'item:index'
kind = 'delete', when = ['deleted'], table = 'orders', key.code = '/id'";

const ITEMS: &str = "select sku, place from items order by sku";

fn items(skus: &[&str]) -> Value {
    json!({ "items": { "data": skus } })
}

#[tokio::test]
async fn only_the_rows_that_left_the_list_are_deleted() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    shop.send(1, "order", "o", items(&["a", "b"])).await;
    shop.rig.script("update items set own = 'kept'; insert into items (order_n, sku) select n, 'mine' from orders").await.unwrap();
    let key = shop.rows("select n, own from items where sku = 'b'").await;
    shop.send(3, "order", "o", items(&["b", "c"])).await;
    shop.send(2, "order", "o", items(&["a", "d"])).await;
    assert_eq!(shop.rows(ITEMS).await, "b 0, c 1, mine -");
    assert_eq!(
        shop.rows("select n, own from items where sku = 'b'").await,
        key
    );
    shop.send(4, "order", "o", json!({})).await;
    shop.send(5, "order", "o", json!({ "items": { "data": null } }))
        .await;
    shop.send(
        6,
        "order",
        "o",
        json!({ "items": { "data": ["e"], "has_more": true } }),
    )
    .await;
    assert_eq!(shop.rows(ITEMS).await, "b 0, c 1, e 0, mine -");
    shop.send(7, "order", "o", items(&[])).await;
    assert_eq!(shop.rows(ITEMS).await, "mine -");
}

const FROM_BEFORE: &str = "insert into orders (code) values ('o'), ('other');
insert into items (order_n, sku, place, own) select n, 'a', 9, 'kept' from orders where code = 'o';
insert into items (order_n, sku, place) select n, case code when 'o' then 'gone' else 'theirs' end, 9 from orders";

fn deleting_unknown() -> String {
    EFFECTS.replace("each =", "delete_unknown = true, each =")
}

#[tokio::test]
async fn a_complete_list_can_delete_the_rows_from_before() {
    let shop = Shop::open(TABLES, &deleting_unknown()).await;
    shop.rig.script(FROM_BEFORE).await.unwrap();
    let cut = json!({ "items": { "data": ["b"], "has_more": true } });
    shop.send(3, "order", "o", cut).await;
    assert_eq!(shop.rows(ITEMS).await, "a 9, b 0, gone 9, theirs 9");
    shop.send(2, "order", "o", items(&["a"])).await;
    shop.send(1, "order", "o", items(&["gone"])).await;
    assert_eq!(shop.rows(ITEMS).await, "a 0, b 0, theirs 9");
    assert_eq!(
        shop.rows("select own from items where sku = 'a'").await,
        "kept"
    );
    shop.send(4, "deleted", "other", json!({})).await;
    assert_eq!(shop.rows(ITEMS).await, "a 0, b 0");
    assert_eq!(shop.rows("select code from orders").await, "o");
}

#[tokio::test]
async fn a_rebuild_deletes_the_rows_from_before_once_the_list_may() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    shop.rig.script(FROM_BEFORE).await.unwrap();
    shop.send(1, "order", "o", items(&["a"])).await;
    shop.rebuild("items").await;
    let shop = shop.reconfigure(|| app(&deleting_unknown())).await;
    let dry_run = shop.rebuilding("items", "items").await.dry_run();
    dry_run.pass(None, |_| {}).await.unwrap();
    assert_eq!(dry_run.report().deleted.count, 1);
    assert_eq!(shop.rows(ITEMS).await, "a 0, gone 9, theirs 9");
    shop.rebuild("items").await;
    assert_eq!(shop.rows(ITEMS).await, "a 0, theirs 9");
}

#[tokio::test]
async fn a_rebuild_names_an_unknown_row_that_it_cannot_delete_without_private_values() {
    let tables = TABLES.to_owned()
        + "; create table notes (item_n bigint, foreign key (item_n) references items (n))";
    let shop = Shop::open(tables.leak(), EFFECTS).await;
    shop.rig
        .script(&format!(
            "{FROM_BEFORE}; insert into notes select n from items"
        ))
        .await
        .unwrap();
    shop.send(1, "order", "o", items(&["a"])).await;
    let hiding = || {
        app(&deleting_unknown())
            .remove(0)
            .hiding(vec!["/items/data".parse().unwrap()])
    };
    let shop = shop.reconfigure(|| vec![hiding()]).await;
    let rebuild = shop.rebuilding("items", "items").await;
    rebuild.write_all(None, |_| {}).await.unwrap();
    let refused = rebuild.report().refused.examples;
    assert!(
        refused.len() == 1 && !refused[0].contains("gone"),
        "{refused:?}"
    );
    assert_eq!(shop.rows(ITEMS).await, "a 0, gone 9, theirs 9");
}

#[tokio::test]
async fn a_list_that_is_cut_short_still_says_that_a_value_is_lost() {
    let update = "\nkind = 'update', when = ['item'], no_row = 'skip', table = 'items', key = { sku = '/id', order_n = { from = 'literal:o', lookup = { table = 'orders', by = 'code', take = 'n' } } }, columns.place = '/at'";
    let shop = Shop::open(TABLES, &format!("{EFFECTS}{update}")).await;
    let newer = shop.send(2, "item", "a", json!({})).await;
    let seq = shop.rig.event(&newer).await.seq;
    shop.rig
        .engine
        .store()
        .write(sekali_repair::corrections::Erase { seq })
        .await
        .unwrap();
    let cut = json!({ "items": { "data": ["a"], "has_more": true } });
    let list = shop.send(1, "order", "o", cut).await;
    assert_names(
        &shop.rig.story(&list).await.attempts[0]
            .decisions
            .to_string(),
        &["no longer stored", "cut the list short"],
    );
}

#[tokio::test]
async fn an_update_neither_keeps_a_row_from_before_nor_waits_for_it() {
    let update = "\nkind = 'update', when = ['item'], table = 'items', key = { sku = '/id', order_n = { from = 'literal:o', lookup = { table = 'orders', by = 'code', take = 'n' } } }, columns.place = '/at'";
    let shop = Shop::open(TABLES, &format!("{EFFECTS}{update}")).await;
    shop.rig.script(FROM_BEFORE).await.unwrap();
    shop.send(1, "item", "gone", json!({})).await;
    shop.send(3, "order", "o", items(&["a"])).await;
    let shop = shop
        .reconfigure(|| app(&(deleting_unknown() + update)))
        .await;
    shop.rebuild("items").await;
    let late = shop.send(2, "item", "gone", json!({})).await;
    assert_eq!(shop.state(&late).await, "processed unchanged");
    assert_eq!(shop.rows(ITEMS).await, "a 0, theirs 9");
}

#[tokio::test]
async fn a_newer_list_deletes_what_an_upsert_of_one_row_wrote_in_any_order() {
    let parent =
        "order_n = { from = 'literal:o', lookup = { table = 'orders', by = 'code', take = 'n' } }";
    for (unique, part) in [
        ("unique (order_n, sku)", "key"),
        ("unique (sku)", "columns"),
    ] {
        let tables: &str = TABLES.replace("unique (order_n, sku)", unique).leak();
        let effects = format!(
            "{}\nkind = 'upsert', when = ['item'], table = 'items', key.sku = '/id', {part}.{parent}",
            deleting_unknown()
        );
        // Without a worker, the events end up in one batch.
        for (times, workers) in [
            ([1, 2, 3], 1),
            ([3, 2, 1], 1),
            ([2, 1, 3], 1),
            ([1, 3, 2], 0),
        ] {
            let mut shop = Shop::open(tables, &effects).await;
            shop.rig
                .script("insert into orders (code) values ('o')")
                .await
                .unwrap();
            shop.rig.workers = workers;
            shop = shop.reconfigure(|| app(&effects)).await;
            for at in times {
                match at {
                    1 => shop.admit(at, "item", "older", json!({})).await,
                    2 => shop.admit(at, "order", "o", items(&["a"])).await,
                    _ => shop.admit(at, "item", "newer", json!({})).await,
                };
                if workers > 0 {
                    shop.rig.drain().await;
                }
            }
            shop.rig.workers = 1;
            shop = shop.reconfigure(|| app(&effects)).await;
            shop.rig.drain().await;
            assert_eq!(shop.rows(ITEMS).await, "a 0, newer -", "{unique} {times:?}");
            shop.rebuild("items").await;
            assert_eq!(
                shop.rows(ITEMS).await,
                "a 0, newer -",
                "{unique} {times:?}, rebuilt"
            );
            shop.send(4, "item", "older", json!({})).await;
            assert_eq!(shop.rows(ITEMS).await, "a 0, newer -, older -");
        }
    }
}

#[tokio::test]
async fn a_list_does_not_delete_an_unknown_row_that_has_moved_away() {
    let tables = "create table items (sku varchar(20) primary key, cart varchar(20), place bigint)";
    let effects = "
kind = 'upsert', when = ['cart'], table = 'items', each = '/items/data', delete_unknown = true, parent.cart = '/id', key.sku = 'item:'
kind = 'upsert', when = ['item'], table = 'items', key.sku = '/id', columns.cart = { from = '/cart', missing = 'keep' }, columns.place = '/place'
kind = 'sql', when = ['move'], order = 'latest_wins', no_row = 'wait', table = 'items', key.sku = '/id', statements = [\"update items set cart = 'b' where sku = :id\"], parameters.id = '/id'";
    let shop = Shop::open(tables, effects).await;
    shop.send(2, "item", "x", json!({ "cart": "a", "place": 2 }))
        .await;
    shop.send(3, "move", "x", json!({})).await;
    shop.send(5, "cart", "a", items(&[])).await;
    shop.send(4, "item", "x", json!({ "place": 4 })).await;
    shop.rebuild("items").await;
    assert_eq!(shop.rows("select * from items").await, "x b 4");
}

#[tokio::test]
async fn a_row_in_another_spelling_is_not_unknown() {
    let shop = Shop::open(TABLES, &deleting_unknown()).await;
    shop.rig.script(FROM_BEFORE).await.unwrap();
    let id = shop.send(1, "order", "o", items(&["A"])).await;
    if let Database::MySql(_) = shop.rig.engine.store().database() {
        // The unique index takes `A` for `a`, so it has no place for the row.
        assert_eq!(shop.state(&id).await, "received waiting_for_row");
    } else {
        shop.rebuild("items").await;
        let written = "select count(*) from items where place = 0";
        assert_eq!(shop.rows(written).await, "1");
    }
    assert_eq!(
        shop.rows("select count(*) from items where own = 'kept'")
            .await,
        "1"
    );
}

#[tokio::test]
async fn elements_change_places_under_a_deferred_constraint() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    if !matches!(shop.rig.engine.store().database(), Database::Postgres(_)) {
        return;
    }
    let deferred = "alter table items add unique (order_n, place) deferrable initially deferred";
    shop.rig.script(deferred).await.unwrap();
    shop.send(1, "order", "o", items(&["a", "b"])).await;
    shop.send(2, "order", "o", items(&["c", "b", "a"])).await;
    assert_eq!(shop.rows(ITEMS).await, "a 2, b 1, c 0");
}

fn counted(skus: &[&str], count: impl Into<Value>) -> Value {
    json!({ "items": { "data": skus }, "count": count.into() })
}

async fn shop_with_counted_lists() -> Shop {
    let keys = "incomplete_if = '.count - (.items.data | length) > 0', each =";
    Shop::open(TABLES, &EFFECTS.replace("each =", keys)).await
}

#[tokio::test]
async fn an_incomplete_list_deletes_nothing_in_a_worker_or_a_rebuild() {
    let shop = shop_with_counted_lists().await;
    shop.send(1, "order", "o", counted(&["a", "b"], 2)).await;
    shop.send(3, "order", "o", counted(&["c", "a"], 3)).await;
    assert_eq!(shop.rows(ITEMS).await, "a 1, b 1, c 0");
    shop.rig.script("delete from items").await.unwrap();
    shop.rebuild("items").await;
    assert_eq!(shop.rows(ITEMS).await, "a 1, b 1, c 0");
    // The newest complete list decides, also if it is late. It leaves what a newer event wrote.
    shop.send(2, "order", "o", counted(&["d"], 1)).await;
    assert_eq!(shop.rows(ITEMS).await, "a 1, c 0, d 0");
    shop.send(4, "order", "o", counted(&["c"], 1)).await;
    assert_eq!(shop.rows(ITEMS).await, "c 0");
}

#[tokio::test]
async fn a_list_deletes_nothing_if_its_condition_fails() {
    let shop = shop_with_counted_lists().await;
    shop.send(1, "order", "o", counted(&["a"], 1)).await;
    let odd = shop.send(2, "order", "o", counted(&[], "many")).await;
    assert_eq!(shop.state(&odd).await, "dead_letter condition_failed");
    assert_names(&shop.refusal(&odd).await, &["incomplete_if"]);
    // Without the list, the condition does not run.
    let other = shop.send(3, "order", "o", json!({ "count": "many" })).await;
    assert_eq!(shop.state(&other).await, "processed");
    assert_eq!(shop.rows(ITEMS).await, "a 0");
}

#[tokio::test]
async fn an_event_without_the_list_does_not_hold_back_an_older_one_with_it() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    shop.send(2, "paid", "o", json!({})).await;
    shop.send(1, "order", "o", items(&["a"])).await;
    assert_eq!(
        shop.rows("select state, sku from orders, items").await,
        "paid a"
    );
}

#[tokio::test]
async fn the_rows_go_with_their_parent_and_stay_away() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    shop.send(1, "order", "o", items(&["a"])).await;
    shop.send(3, "deleted", "o", json!({})).await;
    shop.send(2, "order", "o", items(&["b"])).await;
    shop.rig.drain().await;
    assert_eq!(
        shop.rows("select (select count(*) from orders), count(*) from items")
            .await,
        "0 0"
    );
}

#[tokio::test]
async fn a_bad_list_commits_nothing_of_its_event() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    for (list, words) in [
        (json!("abc"), &["upsert items", "abc", "not a list"][..]),
        (json!(["a", "a"]), &["upsert items", "element 1", "sku"]),
        (json!(vec![1; 50_001]), &["50001", "50000"]),
    ] {
        let id = shop
            .send(1, "order", "o", json!({ "items": { "data": list } }))
            .await;
        assert_names(&shop.refusal(&id).await, words);
    }
    assert_eq!(shop.rows("select count(*) from orders").await, "0");
}

#[tokio::test]
async fn a_list_may_have_more_than_ten_thousand_elements() {
    let shop = Shop::open(TABLES, EFFECTS).await;
    for (at, range) in [(1, 0..12_000), (2, 11_000..12_500)] {
        shop.send(
            at,
            "order",
            "o",
            json!({ "items": { "data": Vec::from_iter(range.clone()) } }),
        )
        .await;
        assert_eq!(
            shop.rows("select count(*) from items").await,
            range.len().to_string()
        );
    }
}

#[tokio::test]
async fn a_list_keeps_the_order_of_its_rows_in_one_entry_that_outlives_it() {
    let mut shop = Shop::open(TABLES, EFFECTS).await;
    shop.send(1, "order", "o", items(&["b", "a", "c"])).await;
    shop.send(3, "order", "o", items(&["a", "b", "c"])).await;
    assert_eq!(shop.rows("select count(*) from webhook_origins").await, "1");

    let singly = "kind = 'update', table = 'items', key = { order_n = { from = '/order', lookup = { table = 'orders', by = 'code', take = 'n' } }, sku = '/id' }, columns.place = '/place'";
    shop.rig = shop.rig.restart(app(singly), &[]).await.unwrap();
    for (at, sku, place) in [(2, "a", 7), (5, "b", 8), (4, "b", 9), (2, "c", 9)] {
        shop.send(at, "item", sku, json!({ "order": "o", "place": place }))
            .await;
    }
    assert_eq!(shop.rows(ITEMS).await, "a 0, b 8, c 2");
}

#[tokio::test]
async fn a_list_keeps_its_rows_if_its_path_is_edited_or_another_is_put_first() {
    let mut shop = Shop::open(TABLES, EFFECTS).await;
    shop.send(2, "order", "o", items(&["a", "b", "c"])).await;
    let edited = EFFECTS.replace("'/items/data'", "'/lines'");
    shop.rig = shop.rig.restart(app(&edited), &[]).await.unwrap();
    shop.send(1, "order", "o", json!({ "lines": ["late"] }))
        .await;
    shop.send(3, "order", "o", json!({ "lines": ["a", "b"] }))
        .await;
    assert_eq!(shop.rows(ITEMS).await, "a 0, b 1");

    let list = edited.lines().find(|line| line.contains("each")).unwrap();
    let both = edited.replace(
        list,
        &format!("{}\n{list}", list.replace("/lines", "/saved")),
    );
    shop.rig = shop.rig.restart(app(&both), &[]).await.unwrap();
    shop.sources = sekali_sources::Sources::new(app(&both)).unwrap();
    shop.send(4, "order", "o", json!({ "saved": ["s"] })).await;
    assert_eq!(shop.rows(ITEMS).await, "a 0, b 1, s 0");
    let shorter = shop.send(5, "order", "o", json!({ "lines": ["b"] })).await;
    assert_names(
        &shop.rig.story(&shorter).await.attempts[0]
            .decisions
            .to_string(),
        &["run sekali rebuild"],
    );
    shop.rebuild("items").await;
    assert_eq!(shop.rows(ITEMS).await, "b 0, s 0");
}

#[tokio::test]
async fn lists_with_different_literals_keep_their_rows_through_any_edit() {
    let tables = TABLES
        .replace("unique (order_n, sku)", "unique (order_n, sku, own)")
        .leak();
    let effects = EFFECTS.replace("key.sku", "key.own = 'literal:bought', key.sku");
    let mut shop = Shop::open(tables, &effects).await;
    shop.send(1, "order", "o", items(&["a", "b"])).await;
    let list = effects.lines().find(|line| line.contains("each")).unwrap();
    let saved = list
        .replace("/items/data", "/saved")
        .replace("bought", "saved");
    let both = effects.replace(
        list,
        &format!("{saved}\n{}", list.replace("/items/data", "/lines")),
    );
    shop.rig = shop.rig.restart(app(&both), &[]).await.unwrap();
    shop.send(2, "order", "o", json!({ "saved": ["a", "b"] }))
        .await;
    shop.send(3, "order", "o", json!({ "lines": ["b"] })).await;
    assert_eq!(
        shop.rows("select own, sku from items order by 1, 2").await,
        "bought b, saved a, saved b"
    );
}

#[tokio::test]
async fn a_late_event_does_not_reopen_a_tie_between_two_lists() {
    let sources =
        || sources(&config("", EFFECTS).replace("time_unit", "sequence = '/n', time_unit"));
    let shop = Shop::with(TABLES, sources).await;
    for (at, number, skus) in [(5, 2, &["a"][..]), (5, 1, &["a", "b"]), (1, 0, &["a", "b"])] {
        shop.send(
            at,
            "order",
            "o",
            json!({ "n": number, "items": { "data": skus } }),
        )
        .await;
    }
    assert_eq!(shop.rows(ITEMS).await, "a 0");
}

#[tokio::test]
async fn a_row_that_moved_to_a_deleted_parent_is_gone() {
    let tables = TABLES
        .replace("unique (order_n, sku)", "unique (sku)")
        .leak();
    let shop = Shop::open(tables, EFFECTS).await;
    shop.send(1, "order", "first", items(&["a"])).await;
    shop.send(3, "deleted", "second", json!({})).await;
    shop.send(2, "order", "second", items(&["a"])).await;
    shop.rig.drain().await;
    assert_eq!(shop.rows(ITEMS).await, "");
}

#[tokio::test]
async fn a_new_row_of_a_deleted_parent_is_a_dead_letter() {
    let tables = TABLES.replace(
        "state varchar(20)",
        "state varchar(20), customer_n bigint not null",
    ) + "; create table customers (n integer primary key, code varchar(20) not null unique)";
    let order = "columns.customer_n = { from = 'literal:c', lookup = { table = 'customers', by = 'code', take = 'n' } }, columns.state";
    let effects = EFFECTS.replace("columns.state", order).replace(
        "['deleted'], table = 'orders'",
        "['deleted'], table = 'customers'",
    ) + "\nkind = 'upsert', when = ['lines'], table = 'items', key = { order_n = { from = '/id', lookup = { table = 'orders', by = 'code', take = 'n' } }, sku = 'literal:b' }";
    let shop = Shop::open(tables.leak(), &effects).await;
    shop.send(3, "deleted", "c", json!({})).await;
    let order = shop.send(1, "order", "o", items(&["a"])).await;
    assert_eq!(shop.state(&order).await, "dead_letter constraint");

    // The order may still be redriven, so its lines wait for it.
    let lines = shop.send(2, "lines", "o", items(&["a"])).await;
    assert_eq!(shop.state(&lines).await, "received waiting_for_row");
}

#[tokio::test]
async fn a_row_that_an_erased_event_moved_stays_with_its_new_parent() {
    let shop = Shop::open(
        TABLES
            .replace("unique (order_n, sku)", "unique (sku)")
            .leak(),
        EFFECTS,
    )
    .await;
    shop.send(1, "order", "first", items(&["a"])).await;
    shop.send(2, "order", "first", items(&[])).await;
    let moving = shop.send(3, "order", "second", items(&["a"])).await;
    shop.send(4, "order", "first", items(&[])).await;
    let seq = shop.rig.event(&moving).await.seq;
    shop.rig
        .engine
        .store()
        .write(sekali_repair::corrections::Erase { seq })
        .await
        .unwrap();
    shop.rebuild("items").await;
    assert_eq!(shop.rows(ITEMS).await, "a 0");
}

#[tokio::test]
async fn a_lookup_waits_for_a_row_that_only_the_application_removed() {
    let tables =
        TABLES.to_owned() + "; create table notes (code varchar(20) primary key, item_n bigint)";
    let effects = EFFECTS.to_owned()
        + "\nkind = 'upsert', when = ['note'], table = 'notes', key.code = '/id', \
        columns.item_n = { from = '/sku', lookup = { table = 'items', by = 'sku', take = 'n' } }";
    let shop = Shop::open(
        tables
            .replace("unique (order_n, sku)", "unique (sku)")
            .leak(),
        &effects,
    )
    .await;
    shop.send(1, "order", "o", items(&["a"])).await;
    shop.rig.script("delete from items").await.unwrap();
    let note = shop.send(2, "note", "n", json!({ "sku": "a" })).await;
    assert_eq!(shop.state(&note).await, "received waiting_for_row");
    shop.send(3, "order", "o", items(&["a"])).await;
    shop.retry().await;
    assert_eq!(
        shop.rows("select sku from notes join items on n = item_n")
            .await,
        "a"
    );
}
