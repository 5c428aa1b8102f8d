//! What `rebuild` writes with `--columns` and `--ask`, what it prints, and the rows that no list
//! knows.

use serde_json::{Value, json};

use super::Ran;
use crate::support::{ORDERS, Shop, TestStore, assert_has, at_terminal, hook, on_each_store};

on_each_store! {
    columns_fills_only_those_and_every_rebuild_says_what_it_changed;
    rows_that_no_list_knows_are_named;
    rows_that_no_list_knows_are_found_through_lookups_and_literals;
}

impl<'s> Shop<'s> {
    /// Starts a receiver with one source. The entity of an event is its `id`.
    pub(super) fn with_effects(store: &'s TestStore, effects: &str, tables: &str) -> Self {
        let (source, _) = ORDERS.split_once("[[source.effect]]").unwrap();
        let config = source.replace("/entity_id", "/id") + effects;
        store.run(tables);
        Self::serve(store, store.receiver(&config, ""))
    }

    /// Sends an event that happened in this second, and waits until it is applied.
    pub(super) fn send(&self, entity: &str, second: u8, mut body: Value) {
        body["id"] = entity.into();
        body["source_version"] = second.into();
        body["occurred_at"] = format!("2026-01-02T03:04:{second:02}Z").into();
        let reply = hook(&format!("{entity}-{second}"), body.to_string()).send(&self.server);
        assert_eq!(reply.says(), "202 accepted");
        self.store.wait_applied();
    }

    /// Runs a command at a terminal, and types an answer.
    fn answer(&self, line: &str, answer: &str) -> Ran {
        let command = self.server.start.command(&Vec::from_iter(line.split(' ')));
        at_terminal(command, &format!("{answer}\n")).into()
    }
}

const SALES: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["sold"]
table = "sales"
key.id = "/id"
columns.status = "/status"

[[source.effect]]
kind = "delete"
when = ["undone"]
table = "sales"
key.id = "/id"
"#;

/// Returns a shop that maps the new column `fee`.
/// Its application has shipped `a`, deleted `b`, and put the deleted `c` back.
fn with_new_column(store: &TestStore) -> Shop<'_> {
    let shop = Shop::with_effects(
        store,
        SALES,
        "create table sales (id varchar(99) primary key, status text, fee integer)",
    );
    for id in ["a", "b", "c"] {
        shop.send(
            id,
            10,
            json!({ "type": "sold", "status": "PAID", "fee": 3 }),
        );
    }
    shop.send("c", 20, json!({ "type": "undone" }));
    store.run("update sales set status = 'SHIPPED'; delete from sales where id = 'b'; insert into sales values ('c', 'KEPT', null)");
    shop.edit_config("columns.status", "columns.fee = \"/fee\"\ncolumns.status");
    shop
}

fn sales(store: &TestStore) -> String {
    store.query("select id, status, fee from sales order by 1")
}

fn columns_fills_only_those_and_every_rebuild_says_what_it_changed(store: &TestStore) {
    let shop = with_new_column(store);
    assert_has(
        &shop.fails("rebuild sales --columns fee,id"),
        "these columns can be filled: fee, status",
    );
    let preview = shop.json("rebuild sales --columns fee --dry-run");
    assert_eq!(
        (&preview["dry_run"], &preview["changed"]),
        (&json!(true), &json!(1))
    );
    assert_has(
        &shop.succeeds("rebuild sales --columns FEE --max-changes 1 --yes"),
        "sales: 0 rows were created, 1 changed, 0 deleted\n  column fee: 1\n    id = \"a\": NULL → \"3\"\nsales has",
    );
    assert_eq!(sales(store), "a|SHIPPED|3\nc|KEPT|");

    store.run("create table fresh (id varchar(99) primary key, status text, fee integer)");
    assert_has(
        &shop.succeeds("rebuild sales --into fresh"),
        "fresh, compared with sales: 1 row was created, 1 changed, 1 deleted",
    );
    let all = shop.json("rebuild sales --yes");
    assert_eq!(
        all["created"],
        json!({ "count": 1, "examples": ["id = \"b\""] })
    );
    assert_eq!(
        all["deleted"],
        json!({ "count": 1, "examples": ["id = \"c\""] })
    );
    assert_eq!(
        all["columns"],
        json!({ "status": { "count": 1, "examples": ["id = \"a\": \"SHIPPED\" → \"PAID\""] } })
    );
    assert_has(
        &shop.succeeds("rebuild sales --yes"),
        "0 rows were created, 0 changed, 0 deleted",
    );
}

#[test]
fn a_value_that_is_no_text_does_not_stop_a_rebuild() {
    let store = TestStore::sqlite();
    let shop = with_new_column(&store);
    store.run("update sales set status = x'ff'");
    assert_has(&shop.succeeds("rebuild sales --yes"), "column status: 1");
}

#[test]
fn ask_changes_rows_only_after_a_yes() {
    let store = TestStore::sqlite();
    let shop = with_new_column(&store);
    let (ask, before) = ("rebuild sales --ask", sales(&store));
    assert_has(&shop.fails(ask), "--ask needs a terminal");
    for answer in ["", "no"] {
        let declined = shop.answer(ask, answer);
        declined.assert(1, "\"SHIPPED\" → \"PAID\"");
        declined.assert(1, "nothing was changed");
    }
    assert_eq!(sales(&store), before);
    shop.answer(ask, "y").assert(0, "1 row was created");
    assert_eq!(sales(&store), "a|PAID|3\nb|PAID|3");
}

pub(super) const ITEMS: &str = r#"
[[source.effect]]
kind = "upsert"
# accept: unknown_parent
table = "items"
each = "/list"
parent.cart = "/id"
key.sku = "item:/sku"
columns.amount = "item:/amount"
"#;

pub(super) fn items(skus: &[&str]) -> Value {
    json!({ "list": Vec::from_iter(skus.iter().map(|sku| json!({ "sku": sku, "amount": 1 }))) })
}

fn rows_that_no_list_knows_are_named(store: &TestStore) {
    let tables = "create table items (sku varchar(99) primary key, cart varchar(99), amount integer);
        insert into items values ('old', 'c1', 1), ('kept', 'c1', 1), ('emptied', 'c2', 1), ('of_stranger', 'c3', 1)";
    let shop = Shop::with_effects(store, ITEMS, tables);
    assert!(!shop.succeeds("doctor").contains("unknown_rows"));
    shop.send("c1", 10, items(&["kept", "gone"]));
    shop.send("c1", 20, items(&["kept", "new"]));
    shop.send("c2", 10, items(&[]));

    let found = &shop.json("rebuild items --dry-run")["unknown_rows"][0];
    let mut keys: Vec<String> = serde_json::from_value(found["examples"].clone()).unwrap();
    keys.sort();
    assert_eq!(keys, ["sku = \"emptied\"", "sku = \"old\""]);
    for said in ["doctor", "rebuild items --dry-run"].map(|line| shop.succeeds(line)) {
        assert_has(&said, "sku = \"old\"");
        assert_has(&said, "delete_unknown = true");
    }
    shop.succeeds("status");
    shop.edit_config("[[source]]", "# accept: unknown_rows\n[[source]]");
    assert!(!shop.succeeds("doctor").contains("unknown_rows"));
}

fn rows_that_no_list_knows_are_found_through_lookups_and_literals(store: &TestStore) {
    const LINES: &str = r#"
[[source.effect]]
kind = "upsert"
table = "parts"
each = "/list"
parent.cart = { from = "/id", lookup = { table = "carts", by = "code", take = "id" } }
key = { sku = "item:/sku", kind = "literal:item" }
"#;
    let tables = "create table carts (id integer primary key, code varchar(99) unique); insert into carts values (7, 'c1');
        create table parts (cart integer, kind varchar(99), sku varchar(99), primary key (cart, kind, sku));
        insert into parts values (7, 'item', 'old'), (7, 'note', 'own')";
    let shop = Shop::with_effects(store, LINES, tables);
    shop.send("c1", 10, items(&["new"]));
    let found = &shop.json("rebuild parts --dry-run")["unknown_rows"][0];
    assert_eq!(found["count"], 1, "{found}");
    assert_has(found["examples"][0].as_str().unwrap(), "sku = \"old\"");
}
