//! A late event loses to the newer ones of its entity, also if they were applied under another
//! configuration.

use serde_json::json;

use super::{Shop, app};

const TABLES: &str = "create table plans (id varchar(20) primary key, tier varchar(20));
create table seats (plan_id varchar(20), name varchar(20), primary key (plan_id, name))";

const PLAN: &str = "kind = 'upsert', table = 'plans', key.id = '/id', columns.tier = '/tier'
kind = 'upsert', table = 'seats', each = '/seats', parent.plan_id = '/id', key.name = 'item:'";

impl Shop {
    async fn plan(&self, at: i64, tier: &str) -> String {
        let body = json!({ "tier": tier, "seats": [tier] });
        self.send(at, "plan", "p", body).await
    }
}

#[tokio::test]
async fn after_a_rename() {
    let renames = [
        (
            "plans rename to offers",
            "'plans'",
            "'offers'",
            "offers",
            "seats",
        ),
        (
            "plans rename column tier to level",
            "columns.tier",
            "columns.level",
            "plans",
            "seats",
        ),
        (
            "plans rename column id to code",
            "key.id",
            "key.code",
            "plans",
            "seats",
        ),
        (
            "seats rename to members",
            "'seats'",
            "'members'",
            "plans",
            "members",
        ),
    ];
    for (change, old, new, plans, seats) in renames {
        let shop = Shop::open(TABLES, PLAN).await;
        shop.plan(2, "new").await;
        shop.rig
            .script(&format!("alter table {change}"))
            .await
            .unwrap();
        let shop = shop.reconfigure(|| app(&PLAN.replace(old, new))).await;
        shop.plan(1, "old").await;
        let rows = shop.rows(&format!("select * from {plans}, {seats}")).await;
        assert_eq!(rows, "p new p new", "{change}");
    }
}

#[tokio::test]
async fn after_an_effect_gets_an_order() {
    let unordered = PLAN.replace("kind", "order = 'none', kind");
    let shop = Shop::open(TABLES, &unordered).await;
    shop.plan(2, "new").await;
    let shop = shop.reconfigure(|| app(PLAN)).await;
    shop.plan(1, "old").await;
    assert_eq!(shop.rows("select * from plans, seats").await, "p new p new");
}

#[tokio::test]
async fn but_not_in_an_effect_that_they_did_not_have() {
    let before = PLAN.replacen("kind", "when = ['other'], kind", 1);
    let shop = Shop::open(TABLES, &before).await;
    shop.plan(2, "new").await;
    let shop = shop.reconfigure(|| app(PLAN)).await;
    shop.plan(1, "old").await;
    assert_eq!(shop.rows("select * from plans, seats").await, "p old p new");
}
