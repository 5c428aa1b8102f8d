//! A mirror under the restricted roles, which may not create its tables.

use sekali_testkit::mysql::Flavor;
use serde_json::json;

use super::{RoleDatabase, configured, ran};
use crate::mirror::{Api, Provider, with_secrets};
use crate::released::released;
use crate::support::{assert_has, eventually};

fn keeps_receiving_until_migrate_has_created_the_tables(db: &RoleDatabase) {
    let api = Api::start(Provider::Stripe);
    api.account()
        .add("customer", "cus_ann", json!({}))
        .add("customer", "cus_bob", json!({}));
    let with_mirror = |url: &str| {
        let start = configured(url, "");
        let config = start.read("sekali.toml") + &api.source("mirror = ['customer', 'price']");
        with_secrets(start.file("sekali.toml", config))
    };

    // No list will have this price, so only its event can lead to its row.
    let server = with_mirror(&db.receiver).with_short_timings().serve();
    api.account()
        .add("price", "price_1", json!({ "active": "neither" }));
    let event = api.account().change("price.created", "price_1", json!({}));
    assert!(event.send(server.address()));
    db.wait_applied();
    eventually("status names the remedy", || {
        ran(&server.start, &["status"])
            .1
            .contains("run `sekali migrate`")
    });

    with_mirror(&db.owner).succeeds(&["migrate"]);
    db.owned(&db.grants);
    eventually("the mirror is filled", || {
        db.owned(
            "select (select count(*) from stripe_customers) + (select count(*) from stripe_prices)",
        ) == "3"
    });
    eventually("all is well", || {
        ran(&server.start, &["status"]).0 == Some(0)
    });

    let erased = with_mirror(&db.keeper).succeeds(&[
        "entities",
        "erase",
        "stripe",
        "--customer",
        "cus_ann",
        "--yes",
    ]);
    assert_has(&erased, "deleted 1 object from the mirror");
    assert!(
        db.ask(&db.reader, "select data from stripe_customers")
            .is_err()
    );
}

/// Gives the database the tables that the SQL of 0.1.5 creates, with a row that an effect wrote.
fn with_generated_tables(db: RoleDatabase) -> RoleDatabase {
    db.owned(&released("0.1.5", &format!("mirror/{}.sql", db.kind)));
    db.owned("insert into stripe_customers (id, data) values ('cus_ann', '{}')");
    db
}

#[test]
#[ignore = "needs PostgreSQL"]
fn migrate_takes_generated_tables_over_for_the_receiver_on_postgres() {
    let db = with_generated_tables(RoleDatabase::postgres());
    keeps_receiving_until_migrate_has_created_the_tables(&db);
}

#[test]
#[ignore = "needs MariaDB"]
fn migrate_takes_generated_tables_over_for_the_receiver_on_mariadb() {
    let db = with_generated_tables(RoleDatabase::mysql(Flavor::MariaDb));
    keeps_receiving_until_migrate_has_created_the_tables(&db);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_receiver_waits_for_its_tables_on_postgres() {
    keeps_receiving_until_migrate_has_created_the_tables(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn the_receiver_waits_for_its_tables_on_mariadb() {
    keeps_receiving_until_migrate_has_created_the_tables(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs MySQL"]
fn the_receiver_waits_for_its_tables_on_mysql() {
    keeps_receiving_until_migrate_has_created_the_tables(&RoleDatabase::mysql(Flavor::MySql));
}
