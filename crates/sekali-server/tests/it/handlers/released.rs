//! Today's libraries work on the tables of the released ones, and honour their receipts and
//! positions.

use serde_json::{Value, json};

use super::conformance::{message, payment, receiver, state};
use super::post;
use super::stack::{App, SCHEMA, Stack, config};
use crate::released::{released, releases_with};
use crate::support::{Kind, Language, TestStore, assert_has};

const LIBRARIES: [(&str, Stack); 3] = [
    ("python", Stack(Language::Python, "dbapi")),
    ("typescript", Stack(Language::Node, "drizzle")),
    ("php", Stack(Language::Php, "pdo")),
];

#[test]
#[ignore = "needs Node, PHP and Python"]
fn old_tables_keep_working_on_sqlite() {
    old_tables_keep_working("sqlite", TestStore::sqlite);
}

#[test]
#[ignore = "needs Node, PHP, Python and PostgreSQL"]
fn old_tables_keep_working_on_postgres() {
    old_tables_keep_working("postgresql", || TestStore::on(Kind::Postgres));
}

#[test]
#[ignore = "needs Node, PHP, Python and MariaDB"]
fn old_tables_keep_working_on_mariadb() {
    old_tables_keep_working("mysql", || TestStore::on(Kind::MARIADB));
}

fn old_tables_keep_working(dialect: &str, new_database: fn() -> TestStore) {
    for (library, stack) in LIBRARIES {
        let folder = format!("libraries/{library}");
        for release in releases_with(&folder) {
            let database = new_database();
            database.run(&released(release, &format!("{folder}/{dialect}.sql")));
            database.run(&released(release, &format!("{folder}/rows.sql")));
            assert_handlers_continue(stack, &database);
        }
    }
}

/// Sekali's own database is new, so only the library knows what has run.
fn assert_handlers_continue(stack: Stack, database: &TestStore) {
    database.run(SCHEMA);
    database.run("insert into balances values ('old', 0), ('new', 0)");
    let app = App::start(stack, &database.url);
    let sekali = receiver(&config(app.port)).serve();
    for (event, outcome) in [
        (payment("old", ""), "handled before; ran credit, notify"),
        (payment("new", ""), "ran credit, notify"),
        (state("door", 3), "skipped as late: keep"),
        (state("door", 7), "ran keep"),
        (plan(3), "skipped as late"),
        (plan(7), "ran "),
    ] {
        post(&sekali, "shop", &event);
        let id = event["id"].as_str().unwrap();
        assert_has(&message(&sekali, id, "processed"), outcome);
    }
    assert_eq!(database.query("select event_id from ledger"), "new");
    assert_eq!([app.notified("old"), app.notified("new")], [0, 1]);
}

/// Returns an event for the owner of the recorded plan, from another entity.
fn plan(second: usize) -> Value {
    let mut event = state("yearly", second);
    event["type"] = json!("plan");
    event["owner"] = json!("ann");
    event
}
