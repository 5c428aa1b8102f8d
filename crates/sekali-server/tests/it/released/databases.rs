//! Databases that the releases wrote keep working, and their rows keep their meaning.

use std::time::Duration;

use sekali_testkit::mysql::Flavor;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::released;
use crate::facts::overtaken;
use crate::forwarded::APPLICATION_SECRET;
use crate::support::{
    Application, CA, Kind, ORDERS, Server, TestStore, hook, on_each_store, order,
};

on_each_store! {
    a_database_of_0_1_0_keeps_working;
    a_database_of_0_1_1_keeps_working;
}

fn a_database_of_0_1_0_keeps_working(store: &TestStore) {
    load("0.1.0", store);
    let is_postgres = matches!(store.kind, Some(Kind::Postgres));
    if is_postgres {
        store.run("grant update (last_event_id) on webhook_entities to pg_monitor");
    }
    let server = store.receiver(ORDERS, "").serve();
    if is_postgres {
        let may_write =
            "select has_column_privilege('pg_monitor', 'webhook_entities', 'origins', 'update')";
        assert_eq!(store.query(may_write), "t", "a role needs no new grant");
    }
    assert_orders_continue(store, &server);
}

fn a_database_of_0_1_1_keeps_working(store: &TestStore) {
    load("0.1.1", store);
    let application = Application::start(Duration::ZERO);
    // Without these settings, only the stored events know the form of their keys.
    let config = released("0.1.1", "databases/sekali.toml")
        .replace("forward.idempotency_key = \"scoped\"", "")
        .replace("forward.header_encoding = \"percent\"", "")
        .replace(":8000", &format!(":{}", application.port()));
    let server = store
        .receiver(&config, "")
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
        .file("ca.pem", CA)
        .serve();
    assert_orders_continue(store, &server);

    let show = |id: &str| -> Value {
        serde_json::from_slice(&server.run(&["events", "show", id, "--json"]).stdout).unwrap()
    };
    assert_eq!(
        ["e1", "evt_0", "evt_1", "evt_2"].map(|id| show(id)["event"]["origin"].take()),
        ["webhook", "imported", "reconciled", "reconciled"]
    );
    assert_eq!(
        store.query("select id from customers order by 1"),
        "cus_1\ncus_2"
    );
    assert_eq!(
        store.query("select event_id from applied order by 1"),
        "evt_1\nevt_2",
        "an event without an id only writes rows"
    );

    let mut keys: Vec<_> = application
        .asked()
        .iter()
        .map(|request| request["idempotency-key"].clone())
        .collect();
    keys.sort();
    let scoped = hex::encode(Sha256::digest("scoped\n\nk2"));
    assert_eq!(keys, [&scoped, "k%203"]);

    let retried = show("m1");
    let sends = retried["sends"].as_array().unwrap();
    assert_eq!(
        sends.iter().map(|send| &send["status"]).collect::<Vec<_>>(),
        ["dead_letter", "processed"],
        "the note of a retry is not a send"
    );
    for id in ["overtaken", "refused"] {
        let event = &show(id)["event"];
        assert_eq!(
            [&event["status"], &event["reason"]],
            ["dead_letter", "constraint"]
        );
    }
    let said = server
        .start
        .succeeds(&["events", "redrive", "--reason", "constraint"]);
    assert!(said.contains(overtaken::NOTE), "{said}");
    assert_eq!(overtaken::redrives(store), "refused");
}

pub(crate) fn load(release: &str, store: &TestStore) {
    let name = match store.kind {
        None => "sqlite",
        Some(Kind::Postgres) => "postgres",
        Some(Kind::MySql(Flavor::MariaDb)) => "mariadb",
        Some(Kind::MySql(Flavor::MySql)) => "mysql",
    };
    store.run(&released(release, &format!("databases/{name}.sql")));
}

/// Checks that the release's ids and positions still count, and that each of its four orders is applied once.
fn assert_orders_continue(store: &TestStore, server: &Server) {
    assert_eq!(
        hook("e1", order("o-1", 2, "paid")).send(server).says(),
        "200 duplicate"
    );
    store.wait_applied();
    assert_eq!(
        hook("late", order("o-1", 1, "new")).send(server).says(),
        "202 accepted"
    );
    store.wait_applied();
    assert_eq!(
        store.query("select last_event_id from orders order by 1"),
        "e1\ne2\ne3\ne4"
    );
    let applied = "select count(*) from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
        where a.status = 'processed' and i.source = 'orders'";
    assert_eq!(store.query(applied), "4");
}
