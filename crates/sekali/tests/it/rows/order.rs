//! Each column has the newest value, whichever entity gave it.

use sekali_repair::corrections::ResetEntity;
use serde_json::json;

use super::{CASCADING, INVOICING, Shop, app, config};
use crate::support::{Options, Rig, sources};

const USERS: &str = "create table users (n integer primary key, customer varchar(20) unique, plan varchar(20), email varchar(20) unique)";
const BY_CUSTOMER: &str = "kind = 'upsert', when = ['plan'], table = 'users', key.customer = '/customer', columns.plan = '/plan'";

fn plan(name: &str) -> serde_json::Value {
    json!({ "customer": "c", "plan": name })
}

#[tokio::test]
async fn a_late_event_of_the_previous_subscription_keeps_the_new_plan() {
    let shop = Shop::open(USERS, BY_CUSTOMER).await;
    shop.send(2, "plan", "new", plan("active")).await;
    let late = shop.send(1, "plan", "old", plan("canceled")).await;
    assert_eq!(shop.rows("select plan from users").await, "active");
    assert_eq!(shop.state(&late).await, "ignored_out_of_order older_time");
}

#[tokio::test]
async fn two_rows_of_one_entity_have_their_own_order() {
    let shop = Shop::open(USERS, BY_CUSTOMER).await;
    shop.send(2, "plan", "s", json!({ "customer": "b", "plan": "2" }))
        .await;
    shop.send(1, "plan", "s", json!({ "customer": "a", "plan": "1" }))
        .await;
    assert_eq!(
        shop.rows("select customer, plan from users order by 1")
            .await,
        "a 1, b 2"
    );
}

#[tokio::test]
async fn a_table_that_mirrors_its_entities_stores_no_order_of_its_own() {
    let shop = Shop::open(CASCADING, INVOICING).await;
    shop.send(1, "customer", "c", json!({})).await;
    shop.send(2, "invoice", "i", json!({ "customer": "c", "total": 5 }))
        .await;
    assert_eq!(shop.rows("select count(*) from webhook_origins").await, "0");
}

async fn reset(shop: &Shop, id: &str) {
    let entity = sekali_model::event::EntityKey {
        source: "app".into(),
        scope: String::new(),
        entity_type: String::new(),
        entity_id: id.into(),
    };
    shop.rig.advance(1000);
    shop.rig
        .engine
        .store()
        .write(ResetEntity { entity })
        .await
        .unwrap();
    shop.rig.advance(1000);
}

#[tokio::test]
async fn what_a_reset_discarded_does_not_win_a_replay_or_a_rebuild() {
    let effects = BY_CUSTOMER.replace("columns.plan = '/plan'", "columns = { plan = { from = '/plan', missing = 'keep' }, email = { from = '/email', missing = 'keep' } }");
    let with_ledger = effects.clone()
        + "\nkind = 'sql', order = 'none', statements = ['insert into ledger values (1)']";
    let tables = &*format!("{USERS}; create table ledger (amount bigint)").leak();
    // The row `s` is the entity's own, and `c` is shared.
    for (customer, effects) in [("s", &effects), ("c", &effects), ("s", &with_ledger)] {
        let versioned =
            || sources(&config("", effects).replace("time_unit", "version = '/v', time_unit"));
        let shop = Shop::with(tables, versioned).await;
        let mut sent = Vec::new();
        for (at, version, plan) in [
            (2, 9, "old 9"),
            (1, 7, "old 7"),
            (3, 8, "new 8"),
            (4, 9, "new 9"),
        ] {
            let mut body = json!({ "customer": customer, "v": version, "plan": plan });
            if at < 3 {
                body["email"] = json!(plan);
            }
            sent.push(shop.send(at, "plan", "s", body).await);
        }
        reset(&shop, "s").await;
        for (replayed, plan) in [
            (0, "old 9"),
            (2, "new 8"),
            (1, "new 8"),
            (0, "new 8"),
            (3, "new 9"),
            (0, "new 9"),
        ] {
            shop.redrive(&sent[replayed]).await;
            assert_eq!(
                shop.rows("select plan, email from users").await,
                format!("{plan} old 9"),
                "{customer} {replayed}"
            );
        }
        shop.send(
            5,
            "plan",
            "s",
            json!({ "customer": customer, "v": 10, "email": "new 10" }),
        )
        .await;
        shop.rebuild("users").await;
        assert_eq!(
            shop.rows("select plan, email from users").await,
            "new 9 new 10",
            "{customer}"
        );
    }
}

#[tokio::test]
async fn a_replay_runs_an_event_again_that_changed_no_row() {
    let effects = BY_CUSTOMER.replace("'upsert'", "'update', no_row = 'skip'");
    for entity in ["c", "s"] {
        let shop = Shop::open(USERS, &effects).await;
        let id = shop.send(1, "plan", entity, plan("pro")).await;
        shop.redrive(&id).await;
        assert_eq!(shop.state(&id).await, "processed unchanged");
        shop.rig
            .script("insert into users (customer) values ('c')")
            .await
            .unwrap();
        shop.redrive(&id).await;
        assert_eq!(shop.rows("select plan from users").await, "pro");
        shop.redrive(&id).await;
        assert_eq!(shop.state(&id).await, "processed already_applied");
    }
}

#[tokio::test]
async fn a_reset_of_its_entity_resets_a_shared_row() {
    let shop = Shop::open(USERS, BY_CUSTOMER).await;
    shop.send(900, "plan", "s", plan("from the future")).await;
    reset(&shop, "s").await;
    shop.send(1, "plan", "other", plan("true")).await;
    assert_eq!(shop.rows("select plan from users").await, "true");
}

#[tokio::test]
async fn an_event_from_before_the_upgrade_is_judged_by_its_entity() {
    let shop = Shop::open(USERS, BY_CUSTOMER).await;
    shop.send(2, "plan", "s", plan("new")).await;
    // This is all that an earlier release leaves.
    shop.rig
        .script("delete from webhook_origins; update webhook_entities set origins = null")
        .await
        .unwrap();
    shop.send(1, "plan", "s", plan("old")).await;
    assert_eq!(shop.rows("select plan from users").await, "new");
}

#[tokio::test]
async fn a_redriven_event_of_an_earlier_revision_stays_behind() {
    let thread = "kind = 'upsert', when = ['thread'], table = 'users', key.customer = '/thread', columns.plan = '/state'";
    let shop = Shop::open("create table users (customer varchar(20) primary key, plan varchar(20), constraint shut check (plan <> 'resolved'))", thread).await;
    let old = shop
        .send(
            1,
            "thread",
            "pull",
            json!({ "thread": "t", "state": "resolved" }),
        )
        .await;
    assert_eq!(shop.state(&old).await, "dead_letter constraint");
    let revised =
        sources(&config("", thread).replace("entity_id = '/id'", "entity_id = '/thread'"));
    let shop = Shop {
        rig: shop.rig.restart(revised, &[]).await.unwrap(),
        ..shop
    };
    shop.send(
        5,
        "thread",
        "pull",
        json!({ "thread": "t", "state": "open" }),
    )
    .await;
    shop.redrive(&old).await;
    assert_eq!(shop.state(&old).await, "ignored_out_of_order older_time");
    assert_eq!(shop.rows("select plan from users").await, "open");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_order_the_event_that_was_admitted_last_wins() {
    let options = Options {
        setup: USERS,
        workers: 4,
        ..Options::default()
    };
    let rig = Rig::with(app(&format!("order = 'none', {BY_CUSTOMER}")), options).await;
    let pair = async |number: usize| {
        for plan in ["first", "last"] {
            let body = json!({ "e": format!("{plan}{number}"), "type": "plan", "id": plan, "at": 1, "customer": number, "plan": plan });
            rig.accept("app", body.to_string()).await;
        }
    };
    for start in (0..200).step_by(5) {
        futures_util::future::join_all((start..start + 5).map(pair)).await;
    }
    rig.drain().await;
    assert_eq!(
        rig.column("select plan, count(*) from users group by plan")
            .await,
        "last 200"
    );
}

#[tokio::test]
async fn a_row_that_a_cascade_removed_comes_back_whole() {
    let shop = Shop::open(CASCADING, INVOICING).await;
    shop.send(1, "customer", "a", json!({})).await;
    shop.send(1, "customer", "b", json!({})).await;
    shop.send(2, "invoice", "i", json!({ "customer": "a", "total": 5 }))
        .await;
    shop.send(4, "customer.deleted", "a", json!({})).await;
    shop.send(3, "invoice", "i", json!({ "customer": "b" }))
        .await;
    assert_eq!(shop.rows("select * from invoices").await, "i b 5");
}

#[tokio::test]
async fn two_partial_events_do_not_wait_for_each_other() {
    let tables = "create table customers (id varchar(20) primary key);
        create table invoices (id varchar(20) primary key, customer varchar(20), total bigint not null, foreign key (customer) references customers (id))";
    let shop = Shop::open(tables, INVOICING).await;
    shop.send(1, "customer", "b", json!({})).await;
    let first = shop
        .send(2, "invoice", "i", json!({ "customer": "gone", "total": 5 }))
        .await;
    shop.send(3, "invoice", "i", json!({ "customer": "b" }))
        .await;
    shop.retry().await;
    assert_eq!(shop.rows("select * from invoices").await, "i b 5");
    assert!(shop.state(&first).await.starts_with("processed"));
}

#[tokio::test]
async fn a_unique_value_waits_until_its_old_row_is_gone() {
    let effects = "kind = 'upsert', when = ['user'], table = 'users', key.customer = '/id', columns.email = '/email'
        kind = 'delete', when = ['user.deleted'], table = 'users', key.customer = '/id'";
    let shop = Shop::with(USERS, || app(effects)).await;
    shop.send(1, "user", "old", json!({ "email": "a" })).await;
    let again = shop.send(3, "user", "new", json!({ "email": "a" })).await;
    assert_eq!(shop.state(&again).await, "received waiting_for_row");
    shop.send(2, "user.deleted", "old", json!({})).await;
    shop.retry().await;
    assert_eq!(shop.rows("select customer from users").await, "new");
}

#[tokio::test]
async fn an_update_waits_for_its_row_unless_that_was_deleted() {
    let effects = "kind = 'update', when = ['plan'], table = 'users', key.customer = '/customer', columns.plan = '/plan'
        kind = 'update', when = ['mail'], no_row = 'skip', table = 'users', key.customer = '/customer', columns.email = '/plan'
        kind = 'delete', when = ['deleted'], table = 'users', key.customer = '/id'";
    let shop = Shop::open(USERS, effects).await;
    let skipped = shop.send(1, "mail", "m", plan("a")).await;
    assert_eq!(shop.state(&skipped).await, "processed unchanged");
    let early = shop.send(1, "plan", "s", plan("pro")).await;
    assert_eq!(shop.state(&early).await, "received waiting_for_row");
    shop.rig
        .script("insert into users (customer) values ('c')")
        .await
        .unwrap();
    shop.retry().await;
    assert_eq!(shop.rows("select plan, email from users").await, "pro -");
    shop.send(2, "deleted", "c", json!({})).await;
    let after = shop.send(3, "plan", "s", plan("max")).await;
    assert_eq!(
        (
            &*shop.state(&after).await,
            &*shop.rows("select plan from users").await
        ),
        ("processed unchanged", "")
    );
}

#[tokio::test]
async fn a_late_delete_resets_what_another_source_wrote_before_it() {
    let own = "kind = 'upsert', when = ['user'], table = 'users', key.customer = '/id', columns.email = '/email'
        kind = 'delete', when = ['deleted'], table = 'users', key.customer = '/id'";
    let other = config(
        "",
        "kind = 'update', table = 'users', key.customer = '/customer', columns.plan = '/plan'",
    )
    .replace("'app'", "'other'");
    for is_delete_last in [false, true] {
        let shop = Shop::with(USERS, || sources(&format!("{}\n{other}", config("", own)))).await;
        shop.send(3, "user", "c", json!({ "email": "a" })).await;
        for deletes in [!is_delete_last, is_delete_last] {
            if deletes {
                shop.send(2, "deleted", "c", json!({})).await;
            } else {
                let body = json!({ "e": "p", "id": "s", "at": 1_790_000_001, "customer": "c", "plan": "old" });
                shop.rig.accept("other", body.to_string()).await;
                shop.rig.drain().await;
            }
        }
        assert_eq!(
            shop.rows("select email, plan from users").await,
            "a -",
            "{is_delete_last}"
        );
    }
}
