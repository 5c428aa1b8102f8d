//! A key finds its own row and no other, whatever its JSON type and its column's type.
//!
//! MySQL compares text with a number as floats, unless the value is converted first.

use sekali_repair::rebuild::Rebuild;
use sekali_sources::Sources;

use super::support::{Options, Rig, sources, store_name};

const LONG: &str = "820982911946154508";
/// The same float as [`LONG`].
const NEIGHBOUR: &str = "820982911946154509";

const SOURCE: &str = r#"
[[source]]
id = "shop"
scheme = "timestamped"
secrets = ["test"]
map = { event_id = "/e", event_type = "/type", entity_id = "/e", version = "/version" }
"#;

const PAY: &str = r#"
[[source.effect]]
kind = "transition"
state = "/type"
values = { pay = "PAID" }
initial = "PENDING"
transitions = { PENDING = ["PAID"] }
table = "orders"
key = { id = "/id" }
column = "status"
"#;

const UPSERT: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["update"]
table = "orders"
key = { id = "/id" }
columns = { status = "/type" }
"#;

const DELETE: &str = r#"
[[source.effect]]
kind = "delete"
when = ["delete"]
table = "orders"
key = { id = "/id" }
"#;

/// Starts an engine whose `orders` have these columns, and a row for each id.
async fn rig(effects: &str, columns: &str, ids: &[&str]) -> Rig {
    let options = Options {
        setup: format!("create table orders ({columns})").leak(),
        ..Options::default()
    };
    let rig = Rig::with(sources(&format!("{SOURCE}{effects}")), options).await;
    for id in ids {
        let insert = format!("insert into orders (id) values ('{id}')");
        rig.script(&insert).await.unwrap();
    }
    rig
}

/// Sends an event whose `id` is the JSON value `key`.
async fn send(rig: &Rig, event: &str, kind: &str, key: &str) {
    let body = format!(r#"{{"e":"{event}","type":"{kind}","version":1,"id":{key}}}"#);
    rig.accept("shop", body).await;
}

async fn ids(rig: &Rig, rows: &str) -> String {
    let text = if is_mysql() { "char" } else { "text" };
    let select = format!("select cast(id as {text}) from {rows} order by 1");
    rig.column(&select).await
}

fn is_mysql() -> bool {
    matches!(&*store_name(), "mysql" | "mariadb")
}

#[tokio::test]
async fn a_number_pays_only_the_order_with_that_text() {
    let mut types = vec!["varchar(20) primary key", "text"];
    if is_mysql() {
        types.extend(["varbinary(20) primary key", "tinytext"]);
    }
    for key in types {
        let columns = format!("id {key}, status text");
        let rig = rig(PAY, &columns, &[LONG, NEIGHBOUR, "7", "007", "8"]).await;
        send(&rig, "long", "pay", LONG).await;
        send(&rig, "short", "pay", "7").await;
        send(&rig, "text", "pay", r#""8""#).await;
        rig.drain().await;
        let paid = ids(&rig, "orders where status = 'PAID'").await;
        assert_eq!(paid, format!("7 8 {LONG}"), "{key}");
    }
}

#[tokio::test]
async fn text_pays_only_the_order_with_that_number() {
    let (max, below_max) = (u64::MAX.to_string(), (u64::MAX - 1).to_string());
    let mut cases = vec![
        ("bigint", LONG, NEIGHBOUR),
        ("decimal(20,0)", LONG, NEIGHBOUR),
    ];
    if store_name() != "sqlite" {
        cases.push(("decimal(20,0)", &max, &below_max));
    }
    if is_mysql() {
        cases.push(("bigint unsigned", &max, &below_max));
    }
    for (key, id, other) in cases {
        let rig = rig(PAY, &format!("id {key}, status text"), &[id, other]).await;
        send(&rig, "e", "pay", &format!("\"{id}\"")).await;
        rig.drain().await;
        assert_eq!(ids(&rig, "orders where status = 'PAID'").await, id, "{key}");
    }
}

#[tokio::test]
async fn text_that_is_no_number_finds_no_numbered_row() {
    for (effects, kind) in [(PAY, "pay"), (DELETE, "delete")] {
        let rig = rig(effects, "id bigint primary key, status text", &["0", "7"]).await;
        for (event, key) in [("a", r#""7abc""#), ("b", r#""abc""#), ("c", r#""""#)] {
            send(&rig, event, kind, key).await;
            rig.until("the event had an attempt", async || {
                !rig.story(event).await.attempts.is_empty()
            })
            .await;
            // SQLite looks for the text, and finds no row.
            if store_name() != "sqlite" {
                rig.settled(event, "dead_letter").await;
            }
        }
        assert_eq!(ids(&rig, "orders where status is null").await, "0 7");
    }
}

#[tokio::test]
async fn a_number_deletes_only_the_row_with_that_text() {
    let key = if is_mysql() { "varbinary(20)" } else { "text" };
    let columns = format!("id {key} primary key, status text");
    let rig = rig(DELETE, &columns, &[LONG, NEIGHBOUR, "7", "007"]).await;
    send(&rig, "long", "delete", LONG).await;
    send(&rig, "short", "delete", "7").await;
    rig.drain().await;
    assert_eq!(ids(&rig, "orders").await, format!("007 {NEIGHBOUR}"));
}

#[tokio::test]
async fn text_deletes_only_the_row_with_that_number() {
    // Without an index, MySQL compares each row with the value as it was written.
    for key in ["bigint", "decimal(20,0)"] {
        let rig = rig(
            DELETE,
            &format!("id {key}, status text"),
            &[LONG, NEIGHBOUR],
        )
        .await;
        send(&rig, "e", "delete", &format!("\"{LONG}\"")).await;
        rig.drain().await;
        assert_eq!(ids(&rig, "orders").await, NEIGHBOUR, "{key}");
    }
}

#[tokio::test]
async fn a_long_number_in_a_statement_finds_only_its_row() {
    let mut keys = vec!["bigint", "bigint primary key", "decimal(20,0)"];
    // PostgreSQL refuses to compare text with a number.
    if store_name() != "postgres" {
        keys.extend(["varchar(20) primary key", "text"]);
    }
    for key in keys {
        let mut effects = String::new();
        for kind in ["integer", "decimal"] {
            for (column, condition) in [("equal", "id = :id"), ("mirrored", "not :id <> id")] {
                effects += &format!(
                    "[[source.effect]]
                    kind = 'sql'
order = 'none'
no_row = 'skip'
                    statements = ['update orders set {column} = {column} + 1 where {condition}']
                    parameters = {{ id = {{ from = '/id', type = '{kind}' }} }}
                    "
                );
            }
        }
        let columns = format!("id {key}, equal int default 0, mirrored int default 0");
        let rig = rig(&effects, &columns, &["7", LONG, NEIGHBOUR]).await;
        // The statements are first prepared for a short number.
        for (event, id) in [("short", "7"), ("long", LONG), ("again", "7")] {
            send(&rig, event, "pay", id).await;
            rig.drain().await;
        }
        assert_eq!(
            rig.column("select equal, mirrored from orders order by id")
                .await,
            "4 4 2 2 0 0",
            "{key}"
        );
    }
}

#[tokio::test]
async fn a_long_number_in_a_list_finds_only_the_row_with_that_number() {
    let effect = "[[source.effect]]
        kind = 'sql'
order = 'none'
no_row = 'skip'
        statements = ['delete from orders where id in (:id, :id)']
        parameters = { id = { from = '/id', type = 'integer' } }";
    let rig = rig(effect, "id decimal(20,0)", &[LONG, NEIGHBOUR]).await;
    send(&rig, "e", "delete", LONG).await;
    rig.drain().await;
    assert_eq!(ids(&rig, "orders").await, NEIGHBOUR);
}

#[tokio::test]
async fn states_are_converted_to_the_type_of_their_column() {
    for (column, [from, to], [was, is]) in [
        ("boolean", ["false", "true"], ["false", "true"]),
        ("boolean", ["0", "1"], ["false", "true"]),
        ("bigint", ["01", "02"], ["1", "2"]),
    ] {
        let effect = PAY.replace("PENDING", from).replace("PAID", to);
        let columns = format!("id text primary key, status {column} default {was}");
        let rig = rig(&effect, &columns, &["a", "b"]).await;
        send(&rig, "first", "pay", r#""a""#).await;
        rig.drain().await;
        send(&rig, "again", "pay", r#""a""#).await;
        rig.drain().await;
        assert_eq!(ids(&rig, &format!("orders where status = {is}")).await, "a");
        let (_, reason) = rig.status_and_reason("again").await;
        assert_eq!(reason, "state_reached", "{column} {to}");
    }
}

#[tokio::test]
async fn a_rebuild_into_another_key_type_keeps_neighbours_apart() {
    let table = |key| format!("id {key} primary key, status text, note text");
    for (old, new) in [("varchar(20)", "bigint"), ("bigint", "varchar(20)")] {
        let third = "820982911946154507";
        let rig = rig(UPSERT, &table(old), &[third, LONG, NEIGHBOUR]).await;
        rig.script("update orders set note = id").await.unwrap();
        send(&rig, "e", "update", LONG).await;
        rig.drain().await;
        let fresh = format!("create table fresh ({})", table(new));
        rig.script(&fresh).await.unwrap();
        let sources = Sources::new(sources(&format!("{SOURCE}{UPSERT}"))).unwrap();
        let rebuild = Rebuild::new(rig.engine.store(), &sources, "orders", "fresh");
        rebuild.await.unwrap().pass(None, |_| {}).await.unwrap();
        assert_eq!(
            rig.column("select id, status, note from fresh order by id")
                .await,
            format!("{third} - {third} {LONG} update {LONG} {NEIGHBOUR} - {NEIGHBOUR}"),
            "{old} to {new}"
        );
    }
}
