//! Events that wait for a row are not tried while it is absent, and yet every wait ends as it would
//! with tries.

use sekali_repair::corrections::Erase;
use serde_json::{Value, json};

use crate::support::{Options, Rig, sources, store_name};

const CROWD: usize = 20;
const MINUTE_MS: i64 = 60_000;

const TABLES: &str = "create table if not exists people (id integer primary key, code integer unique);
    create table if not exists orders (id integer primary key, buyer integer not null, seller integer,
        foreign key (buyer) references people (id), foreign key (seller) references people (id));
    create table if not exists folders (id integer primary key, tree integer, parent integer)";

const SHOP: &str = r#"
[[source]]
id = "shop"
scheme = "timestamped"
secrets = ["test"]
map = { event_id = "/event", event_type = "/type", entity_id = "/id", version = "/version" }

[[source.effect]]
kind = "upsert"
when = ["person"]
table = "people"
key = { code = "/id" }
columns.id = "/id"

[[source.effect]]
kind = "delete"
when = ["person.deleted"]
table = "people"
key = { code = "/id" }

[[source.effect]]
name = "looked up"
kind = "upsert"
when = ["lookup"]
table = "orders"
key = { id = "/id" }
columns.buyer = { from = "/buyer", lookup = { table = "people", by = "code" } }
columns.seller = { from = "/seller", missing = "null", lookup = { table = "people", by = "code" } }

[[source.effect]]
name = "referred to"
kind = "upsert"
when = ["foreign_key"]
table = "orders"
key = { id = "/id" }
columns = { buyer = "/buyer", seller = { from = "/seller", missing = "null" } }

[[source.effect]]
kind = "upsert"
when = ["tree"]
table = "folders"
each = "/folders"
parent.tree = "/id"
key = { id = "item:/0" }
columns.parent = { from = "item:/1", lookup = { table = "folders", by = "id" } }
"#;

async fn start() -> Rig {
    let options = Options {
        setup: TABLES,
        ..Options::default()
    };
    Rig::with(sources(SHOP), options).await
}

async fn send(rig: &Rig, kind: &str, id: usize, version: usize, mut body: Value) -> i64 {
    let head =
        json!({"event": format!("{id}-{version}"), "type": kind, "id": id, "version": version});
    body.as_object_mut()
        .unwrap()
        .extend(head.as_object().unwrap().clone());
    rig.accept("shop", body.to_string()).await
}

/// Starts a rig with orders from 100 on, which have waited for a few minutes.
async fn crowd(kind: &str, body: Value) -> Rig {
    let rig = start().await;
    for id in 100..100 + CROWD {
        send(&rig, kind, id, 1, body.clone()).await;
    }
    rig.rest().await;
    retry(&rig).await;
    retry(&rig).await;
    assert_eq!(waiting(&rig).await, CROWD);
    rig
}

async fn retry(rig: &Rig) {
    rig.advance(MINUTE_MS);
    rig.rest().await;
}

async fn waiting(rig: &Rig) -> usize {
    rig.query("select seq from webhook_inbox where status_reason = 'waiting_for_row'")
        .await
        .len()
}

async fn orders(rig: &Rig) -> usize {
    rig.query("select id from orders").await.len()
}

#[tokio::test]
async fn events_are_not_tried_while_their_row_is_absent_even_after_a_restart() {
    let rig = crowd("lookup", json!({"buyer": 1})).await;
    let rig = rig.restart(sources(SHOP), &[]).await.unwrap();
    let tries = || (rig.batches.applied(), rig.batches.rolled_back());
    let before = tries();
    retry(&rig).await;
    assert_eq!(tries(), before);
    assert_eq!(
        rig.column("select distinct attempts, error_message from webhook_inbox")
            .await,
        "0 looked up: there is no row in people whose code is 1"
    );
    assert_eq!(
        rig.query("select id from webhook_attempts").await.len(),
        CROWD
    );
}

#[tokio::test]
async fn a_row_that_sekali_writes_wakes_its_events_but_no_erased_one() {
    for kind in ["lookup", "foreign_key"] {
        let rig = crowd(kind, json!({"buyer": 1})).await;
        let seq = rig.event("100-1").await.seq;
        rig.engine.store().write(Erase { seq }).await.unwrap();
        // The clock stands still from here on.
        send(&rig, "person", 1, 1, json!({})).await;
        rig.drain().await;
        assert_eq!(orders(&rig).await, CROWD - 1, "{kind}");
    }
}

#[tokio::test]
async fn rows_that_the_application_writes_are_found_one_after_another() {
    for kind in ["lookup", "foreign_key"] {
        let rig = crowd(kind, json!({"buyer": 1, "seller": 2})).await;
        rig.script("insert into people values (1, 1)")
            .await
            .unwrap();
        retry(&rig).await;
        assert_eq!(waiting(&rig).await, CROWD, "{kind}");
        let outdated = "select seq from webhook_inbox where error_message like '%whose code is 1'";
        assert_eq!(rig.column(outdated).await, "");
        rig.script("insert into people values (2, 2)")
            .await
            .unwrap();
        retry(&rig).await;
        assert_eq!(orders(&rig).await, CROWD, "{kind}");
    }
}

#[tokio::test]
async fn a_newer_event_or_a_deleted_parent_ends_a_wait_on_any_node() {
    let rig = crowd("lookup", json!({"buyer": 1})).await;
    let _other = match store_name().as_str() {
        "sqlite" => None,
        _ => Some(rig.second_node(sources(SHOP)).await),
    };
    rig.script("insert into people values (2, 2)")
        .await
        .unwrap();
    send(&rig, "lookup", 100, 2, json!({"buyer": 2})).await;
    rig.rest().await;
    retry(&rig).await;
    assert_eq!(rig.event("100-1").await.status, "ignored_out_of_order");
    assert_eq!(waiting(&rig).await, CROWD - 1);

    send(&rig, "person.deleted", 1, 1, json!({})).await;
    rig.rest().await;
    retry(&rig).await;
    assert_eq!(waiting(&rig).await, 0);
    assert_eq!(rig.column("select id, buyer from orders").await, "100 2");
}

#[tokio::test]
async fn an_event_does_not_wait_for_a_row_that_it_creates_itself() {
    let rig = start().await;
    // Folder 3 needs folder 2, which needs folder 1.
    send(&rig, "tree", 9, 1, json!({"folders": [[3, 2], [2, 1]]})).await;
    rig.rest().await;
    retry(&rig).await;
    assert_eq!(waiting(&rig).await, 1);
    rig.script("insert into folders (id) values (1)")
        .await
        .unwrap();
    retry(&rig).await;
    assert_eq!(
        rig.column("select id from folders order by 1").await,
        "1 2 3"
    );
}

#[tokio::test]
async fn a_corrected_effect_ends_the_wait() {
    let rig = crowd("lookup", json!({"buyer": 1, "payer": 2})).await;
    rig.script("insert into people values (2, 2)")
        .await
        .unwrap();
    let rig = rig
        .restart(sources(&SHOP.replace("/buyer", "/payer")), &[])
        .await
        .unwrap();
    retry(&rig).await;
    assert_eq!(orders(&rig).await, CROWD);
}

#[tokio::test]
async fn a_wait_runs_out_and_a_redrive_starts_it_again() {
    let rig = crowd("lookup", json!({"buyer": 1})).await;
    rig.advance(24 * 60 * MINUTE_MS);
    rig.drain().await;
    assert_eq!(
        rig.column("select distinct processing_status from webhook_inbox")
            .await,
        "dead_letter"
    );
    rig.redrive(vec![rig.event("100-1").await.seq], false).await;
    retry(&rig).await;
    retry(&rig).await;
    assert_eq!(waiting(&rig).await, 1);
}

#[tokio::test]
async fn an_event_that_a_trigger_would_save_does_not_become_a_dead_letter() {
    let rig = crowd("foreign_key", json!({"buyer": 1})).await;
    rig.script("insert into people values (2, 2)")
        .await
        .unwrap();
    let trigger = match store_name().as_str() {
        "sqlite" => "create trigger saves before insert on orders begin insert or ignore into people values (new.buyer, new.buyer); end",
        "mariadb" | "mysql" => "create trigger saves before insert on orders for each row set new.buyer = 2",
        // The rig splits a script at each semicolon.
        _ => "create function saves() returns trigger language plpgsql as E'begin new.buyer := 2\\073 return new\\073 end';
              create trigger saves before insert on orders for each row execute function saves()",
    };
    rig.script(trigger).await.unwrap();
    rig.advance(24 * 60 * MINUTE_MS);
    rig.drain().await;
    assert_eq!(orders(&rig).await, CROWD);
}

#[tokio::test]
async fn events_that_came_one_by_one_are_retried_together() {
    let rig = start().await;
    let due_times = "select distinct next_attempt_at from webhook_inbox";
    for id in 100..103 {
        rig.advance(100);
        send(&rig, "lookup", id, 1, json!({"buyer": 1})).await;
        rig.rest().await;
    }
    assert_eq!(rig.query(due_times).await.len(), 3);
    rig.script("update webhook_attempts set started_at = started_at - 60000")
        .await
        .unwrap();
    for pause in [800, 100, 100] {
        rig.advance(pause);
        rig.rest().await;
    }
    assert_eq!(rig.query(due_times).await.len(), 1);
}

#[tokio::test]
async fn events_that_wait_for_each_other_end_in_one_retry() {
    // Sekali does not know which row this statement writes, so nothing wakes the next event.
    let chain = r#"
[[source.effect]]
kind = "sql"
when = ["link"]
order = "none"
statements = ["insert into folders (id, parent) values (:id, :parent)"]
parameters.id = { from = "/id", type = "integer" }
parameters.parent = { from = "/parent", type = "integer", lookup = { table = "folders", by = "id" } }
"#;
    let rig = start()
        .await
        .restart(sources(&format!("{SHOP}{chain}")), &[])
        .await
        .unwrap();
    for id in 2..6 {
        send(&rig, "link", id, 1, json!({"parent": id - 1})).await;
    }
    rig.rest().await;
    retry(&rig).await;
    assert_eq!(waiting(&rig).await, 4);
    rig.script("insert into folders (id) values (1)")
        .await
        .unwrap();
    retry(&rig).await;
    assert_eq!(rig.column("select count(*) from folders").await, "5");
}
