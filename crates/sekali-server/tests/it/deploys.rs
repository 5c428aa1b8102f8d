//! A migration and a new configuration arrive in either order.
//! The guide's walkthrough, with Django, is in `guide`.

use std::io::Write as _;
use std::process::Stdio;

use crate::support::{
    Background, Kind, Server, Start, TestStore, assert_has, eventually, hook, on_each_server,
    on_each_store,
};

const SOURCE: &str = "
[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
retry = { max_attempts = 1 }
map = { event_id = '/id', event_type = '/type', entity_id = '/order', version = '/v' }
";
const UPSERT: &str = "
[[source.effect]]
kind = 'upsert'
when = ['paid']
table = 'orders'
key = { id = '/order' }
columns = { note = '/note' }
";
const STATEMENT: &str = "
[[source.effect]]
kind = 'sql'
order = 'none'
when = ['noted']
statements = ['insert into notes (note) values (:note)']
parameters.note = '/note'
";
const TABLES: &str = "create table orders (id varchar(40) primary key, note varchar(40)); create table notes (note varchar(40))";
const HELD: &str = "select count(*) from webhook_inbox where processing_status = 'received' and status_reason = 'effect_failed'";

on_each_store! {
    events_wait_for_a_dropped_column_also_across_a_restart;
    a_file_that_comes_before_its_migration_is_loaded_when_it_fits;
    held_events_go_on_with_the_file_that_follows_their_migration;
    an_effect_that_never_fitted_stops_the_start;
}

on_each_server! {
    reload_names_the_node_that_has_another_file: rule;
    an_altered_column_converts_by_its_new_type_for_every_kind_of_effect;
    a_statement_compares_by_the_new_type_of_a_table_that_it_reads;
}

fn send(server: &Server, (kind, order, version): (&str, &str, i64), note: &str) -> String {
    let id = format!("{kind}-{order}-{version}");
    let body =
        serde_json::json!({ "id": id, "type": kind, "order": order, "v": version, "note": note });
    hook(&id, body.to_string()).send(server).says()
}

fn serve(store: &TestStore) -> Server {
    store.run(TABLES);
    store
        .receiver(&format!("{SOURCE}{UPSERT}{STATEMENT}"), "")
        .serve()
}

fn edit_file(server: &Server, from: &str, to: &str) {
    let file = server.start.read("sekali.toml");
    assert_has(&file, from);
    std::fs::write(server.folder().join("sekali.toml"), file.replace(from, to)).unwrap();
}

fn assert_first_attempts(store: &TestStore) {
    store.wait_applied();
    assert_eq!(store.query("select event_id from webhook_inbox where attempts > 1 or processing_status = 'dead_letter'"), "");
}

fn events_wait_for_a_dropped_column_also_across_a_restart(store: &TestStore) {
    let mut server = serve(store);
    store.run("alter table orders drop column note; alter table notes rename to away");
    send(&server, ("paid", "a", 2), "newest");
    send(&server, ("noted", "b", 1), "once");
    eventually("both are held", || store.query(HELD) == "2");
    server.restart();
    assert_eq!(send(&server, ("paid", "a", 1), "older"), "202 accepted");
    eventually("it is held", || store.query(HELD) == "3");
    // An event has no detail code during the moment in which a worker tries it again.
    eventually("the list says why", || {
        let list = server.start.succeeds(&["events", "list"]);
        list.contains("effect_failed (waiting_for_table)")
    });
    assert_has(&server.start.fails(&["check"]), "note");
    assert_has(&server.start.fails(&["status"]), "source orders is stalled");
    // None of these may use up an attempt, or drop a held event.
    server.run(&["events", "redrive", "--all"]);
    server.start.succeeds(&["prune"]);
    server.reload();

    store.run("alter table orders add column note varchar(40); alter table away rename to notes");
    assert_first_attempts(store);
    assert_eq!(
        store.query("select note from orders union all select note from notes"),
        "newest\nonce"
    );
    eventually("all is well", || server.run(&["status"]).status.success());
}

fn a_file_that_comes_before_its_migration_is_loaded_when_it_fits(store: &TestStore) {
    let server = serve(store);
    edit_file(
        &server,
        "{ note = '/note' }",
        "{ note = '/note', kind = '/type' }",
    );
    assert_has(&server.start.fails(&["reload"]), "kind");
    assert_has(
        &server.start.fails(&["status", "--json"]),
        "config_not_loaded",
    );
    send(&server, ("paid", "a", 1), "before");
    store.wait_applied();

    store.run("alter table orders add column kind varchar(40)");
    eventually("the file is loaded", || {
        server.log().contains("configuration reloaded")
    });
    send(&server, ("paid", "b", 1), "after");
    assert_first_attempts(store);
    assert_eq!(
        store.query("select note, kind from orders order by id"),
        "before|\nafter|paid"
    );
    eventually("all is well", || server.run(&["status"]).status.success());
}

fn held_events_go_on_with_the_file_that_follows_their_migration(store: &TestStore) {
    let server = serve(store);
    store.run("alter table orders rename column note to remark");
    send(&server, ("paid", "a", 1), "held");
    eventually("it is held", || store.query(HELD) == "1");
    edit_file(&server, "{ note = '/note' }", "{ remark = '/note' }");
    assert_has(&server.start.succeeds(&["reload"]), "loaded the file");
    assert_first_attempts(store);
    assert_eq!(store.query("select remark from orders"), "held");
}

fn an_effect_that_never_fitted_stops_the_start(store: &TestStore) {
    drop(serve(store));
    let typo = UPSERT.replace("{ note =", "{ ntoe =");
    assert_has(
        &store.receiver(&format!("{SOURCE}{typo}"), "").refusal(),
        "ntoe",
    );
}

fn reload_names_the_node_that_has_another_file(kind: Kind) {
    let store = TestStore::on(kind);
    let mut nodes = [
        serve(&store),
        store
            .receiver(&format!("{SOURCE}{UPSERT}{STATEMENT}"), "")
            .serve(),
    ];
    edit_file(&nodes[0], "['paid']", "['paid', 'shipped']");
    let said = nodes[0].start.fails(&["reload"]);
    assert_eq!(
        [
            said.matches("loaded the file").count(),
            said.matches("differs from this file").count()
        ],
        [1, 1],
        "{said}"
    );
    edit_file(&nodes[1], "['paid']", "['paid', 'shipped']");
    assert_eq!(
        nodes[0]
            .start
            .succeeds(&["reload"])
            .matches("loaded the file")
            .count(),
        2
    );
    nodes[1].kill9();
    assert_has(
        &nodes[0].start.succeeds(&["reload", "--timeout", "1m"]),
        "has stopped or crashed",
    );
}

fn an_altered_column_converts_by_its_new_type_for_every_kind_of_effect(kind: Kind) {
    const EFFECTS: &str = "
        [[source.effect]]\nkind = 'upsert'\nwhen = ['paid']\ntable = 'orders'\nkey.id = '/order'\ncolumns.zip = '/note'
        [[source.effect]]\nkind = 'update'\nwhen = ['moved']\ntable = 'orders'\nkey.id = '/order'\ncolumns.zip = '/note'
        [[source.effect]]\nkind = 'delete'\nwhen = ['gone']\ntable = 'places'\nkey.zip = '/note'
        [[source.effect]]\nkind = 'transition'\nwhen = ['closed']\nstate = '/type'\ninitial = 'open'\ntransitions.open = ['closed']
        table = 'places'\nkey.zip = '/note'\ncolumn = 'state'
        [[source.effect]]\nkind = 'sql'\norder = 'none'\nwhen = ['closed']\nparameters.n = { from = '/v', type = 'integer' }
        statements = ['insert into counts (n) values (:n * 1000000000)']
    ";
    let store = TestStore::on(kind);
    store.run("create table orders (id varchar(40) primary key, zip integer); create table places (zip integer primary key, state varchar(9)); \
        create table counts (n integer); insert into places values (5, 'open')");
    let server = store.receiver(&format!("{SOURCE}{EFFECTS}"), "").serve();
    let apply = |event, zip| {
        send(&server, event, zip);
        store.wait_applied();
    };
    for (version, kind) in [(1, "paid"), (2, "moved"), (3, "gone")] {
        apply((kind, "a", version), "01234");
    }
    apply(("closed", "d", 1), "005");
    let change = if kind == Kind::Postgres {
        "alter zip type"
    } else {
        "modify zip"
    };
    store.run(&format!("alter table orders {change} varchar(10); alter table places {change} varchar(10); \
        insert into places values ('7', 'open'), ('007', 'open'), ('8', 'open'), ('008', 'open'); alter table counts {} bigint", change.replace("zip", "n")));
    apply(("paid", "b", 1), "01234");
    apply(("moved", "a", 4), "SW1A 1AA");
    apply(("gone", "c", 1), "007");
    apply(("closed", "e", 5), "008");
    assert_first_attempts(&store);
    assert_eq!(
        store.query("select zip from orders order by id"),
        "SW1A 1AA\n01234"
    );
    assert_eq!(
        store.query("select zip, state from places order by zip"),
        "008|closed\n5|closed\n7|open\n8|open"
    );
    assert_eq!(store.query("select max(n) from counts"), "5000000000");
}

fn a_statement_compares_by_the_new_type_of_a_table_that_it_reads(kind: Kind) {
    let store = TestStore::on(kind);
    // PostgreSQL compares no number with a text, so there the column only gets wider.
    let (before, change) = if kind == Kind::Postgres {
        ("varchar(3)", "alter zip type")
    } else {
        ("integer", "modify zip")
    };
    store.run(&format!(
        "create table places (zip {before}); create table notes (note varchar(40))"
    ));
    let effect = STATEMENT.replace("values (:note)", "select zip from places where zip = :note");
    let server = store.receiver(&format!("{SOURCE}{effect}"), "").serve();
    for version in 1..=8 {
        send(&server, ("noted", "a", version), "1");
        store.wait_applied();
    }
    store.run(&format!(
        "alter table places {change} varchar(10); insert into places values ('7'), ('007')"
    ));
    send(&server, ("noted", "a", 9), "007");
    assert_first_attempts(&store);
    assert_eq!(store.query("select note from notes"), "007");
}

#[test]
fn a_synchronous_sender_is_asked_to_retry_a_held_event() {
    let store = TestStore::sqlite();
    store.run(TABLES);
    let server = store
        .receiver(&format!("{SOURCE}mode = 'sync'\n{UPSERT}"), "")
        .serve();
    store.run("alter table orders drop column note");
    for _ in 0..2 {
        assert_eq!(
            send(&server, ("paid", "a", 1), "n"),
            "503 failed effect_failed"
        );
    }
    store.run("alter table orders add column note text");
    eventually("a resend succeeds", || {
        send(&server, ("paid", "a", 1), "n") == "200 processed"
    });
    assert_first_attempts(&store);
}

#[test]
fn reload_fails_without_a_server() {
    let start = Start::new(SOURCE);
    start.succeeds(&["migrate"]);
    assert_has(&start.fails(&["reload"]), "no running node");
}

#[test]
fn a_changed_file_is_a_problem_until_it_is_loaded() {
    let store = TestStore::sqlite();
    let server = serve(&store);
    edit_file(&server, "['paid']", "['paid', 'shipped']");
    server.start.succeeds(&["status"]);
    eventually("it is overdue", || {
        !server.run(&["status"]).status.success()
    });
    assert_has(&server.start.fails(&["status"]), "sekali reload");
    server.start.succeeds(&["reload"]);
    server.start.succeeds(&["status"]);
}

#[test]
fn a_piped_configuration_is_a_note() {
    let start = Start::new(SOURCE);
    let mut serve = start.command(&["serve", "--config", "/dev/stdin"]);
    let mut server = Background(
        serve
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let database = start.folder.path().join("sekali.db");
    let config = start
        .read("sekali.toml")
        .replace(
            "sqlite:sekali.db",
            &format!("sqlite:{}", database.display()),
        )
        .replace("setup = ", "# ");
    server
        .0
        .stdin
        .take()
        .unwrap()
        .write_all(config.as_bytes())
        .unwrap();
    eventually("status has a note", || {
        let status = start.command(&["status"]).output().unwrap();
        status.status.success()
            && String::from_utf8_lossy(&status.stdout).contains("because it is a pipe")
    });
}
