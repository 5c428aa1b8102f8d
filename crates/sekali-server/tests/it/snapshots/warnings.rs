//! Every warning, and which of `check`, `doctor`, `serve` and `reload` show it.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use super::Transcript;
use super::transcript::run;
use crate::support::{Database, Kind, TestStore};

fn check_and_doctor(transcript: &mut Transcript<'_>) {
    transcript.run_both("check");
    transcript.run_both("doctor");
}

/// Records only the verdict of a strict check, since it prints the same warnings.
fn strict_check(transcript: &mut Transcript<'_>) {
    transcript.run_filtered("check --strict", &["stderr: error: the", "can be used"]);
}

#[test]
fn of_settings() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("settings", &store);
    let secret = transcript.start().folder.path().join("secret.txt");
    std::fs::set_permissions(secret, Permissions::from_mode(0o666)).unwrap();
    transcript.run("serve");
    check_and_doctor(&mut transcript);

    transcript.edit_config("# sekali-guess:", "#");
    transcript.edit_config(
        "id = \"no-ids\"",
        "id = \"no-ids\"\nmap.event_id = \"none\"",
    );
    let meant = "'ignored_key', 'implicit_missing', 'odd_event_type', 'tenant_from_url', 'transition_race', 'writable_secret'";
    transcript.edit_config("accept = [", &format!("accept = [{meant}, "));
    transcript.serve(|server| run(&server.start, "reload"));
    strict_check(&mut transcript);
    transcript.assert();
}

#[test]
fn of_effects() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("effects", &store);
    transcript.run("serve");
    check_and_doctor(&mut transcript);
    transcript.assert();
}

#[test]
fn of_stored_events() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("stored-events", &store);
    let person = |number| json!({ "id": format!("e{number}"), "entity": format!("p{number}"), "at": 1, "email": "a@example.com" });
    let people: String = (1..=100)
        .map(|number| format!("{}\n", person(number)))
        .collect();
    transcript.write("people.jsonl", &people);
    transcript.receive(&["people", "carts", "users", "stripe"]);

    store.run("alter table users rename to accounts");
    transcript.edit_config("table = \"users\"", "table = \"accounts\"");
    check_and_doctor(&mut transcript);
    transcript.run_both("status");

    transcript.run("sources dismiss users order_lost");
    transcript.edit_config(
        "accept = []",
        "accept = ['always_null', 'list_cut_short', 'unknown_rows']",
    );
    transcript.run("check");
    transcript.run("doctor");
    transcript.assert();
}

#[test]
fn of_a_file_without_sources_or_a_database() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("empty", &store);
    check_and_doctor(&mut transcript);
    transcript.run_both("status");
    transcript.assert();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn of_tables_and_grants_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let mut transcript = Transcript::of("postgres", &store);
    transcript.start().succeeds(&["migrate"]);
    transcript.run_sql("restrict.sql");
    let as_receiver = store.url.replace("//postgres@", "//snapshot_receiver@");
    transcript.edit_config(&store.url, &as_receiver);
    transcript.run_both("check");
    strict_check(&mut transcript);
    // Its other lines are about the settings of the shared server.
    transcript.run_filtered("doctor", &["]"]);
    transcript.run_both("status");
    transcript.assert();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn of_schemas_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let mut transcript = Transcript::of("postgres-schemas", &store);
    transcript.edit_config("[store]", "[store]\nschema = 'public'");
    transcript.run("migrate");
    store.run("alter table webhook_schema drop constraint if exists placed_by_store_schema");
    transcript.edit_config("schema = 'public'", "schema = 'sekali'");
    transcript.run("migrate --second-set");
    transcript.run_both("check");

    transcript.edit_config("schema = 'sekali'", "");
    transcript.run_both("check");
    // Its other lines are about the settings of the shared server.
    transcript.run_filtered("doctor", &["]"]);
    transcript.assert();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn of_a_merge_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    if store.query("select current_setting('server_version_num')::int >= 150000") == "t" {
        let mut transcript = Transcript::of("postgres-merge", &store);
        transcript.run_both("check");
        transcript.assert();
    }
}

#[test]
#[ignore = "needs MariaDB"]
fn of_tables_on_mariadb() {
    let store = TestStore::on(Kind::MARIADB);
    let mut transcript = Transcript::of("mariadb", &store);
    transcript.run_both("check");
    transcript.assert();
}

#[test]
#[ignore = "needs MySQL"]
fn of_the_server_s_settings_on_mysql() {
    let settings = [
        "--innodb-doublewrite=DETECT_ONLY",
        "--log-bin",
        "--binlog-format=STATEMENT",
    ];
    let database = Database::start(Kind::MYSQL, &["receiver"], &settings);
    let mut store = TestStore::sqlite();
    store.settings = format!("url = {:?}", database.url("receiver"));
    let mut transcript = Transcript::of("mysql", &store);
    transcript.run_both("check");
    transcript.assert();
}
