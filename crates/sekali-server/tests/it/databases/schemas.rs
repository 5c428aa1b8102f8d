//! `store.schema`: Sekali's tables in a PostgreSQL schema of their own.

use sekali_testkit::postgres;

use crate::support::{Kind, Server, Start, TestStore, assert_has, at_once, eventually, hook};

const GRANTS: &str = include_str!("../../../../../docs/guide/grants-postgres.sql");
const OWN: &str = "schema = 'sekali'";
const PUBLIC: &str = "schema = 'public'";
const SETUP: &str = "create table if not exists orders (id text primary key);
    create table if not exists runs (default_schema text)";
const SOURCE: &str = r#"
    [[source]]
    id = "orders"
    unsigned = true
    map = { event_id = "/id", entity_id = "/id", version = "/version" }
    effect = [
        { kind = "upsert", table = "orders", key = { id = "/id" } },
        { kind = "sql", order = "none", statements = ["insert into runs values (current_schema())"] },
    ]"#;

fn node(store: &TestStore, key: &str) -> Start {
    Start::new(SOURCE)
        .store(&format!("{}\n{key}", store.settings))
        .file("schema.sql", SETUP)
}

fn node_at(store: &TestStore, url: &str, key: &str) -> Start {
    let node = node(store, key);
    let config = node.read("sekali.toml").replace(&store.url, url);
    node.file("sekali.toml", config)
}

/// Returns a name that no other test has, since roles belong to the whole server.
fn role_name() -> String {
    format!("test{}", fastrand::u32(..))
}

fn url_of(store: &TestStore, role: &str) -> String {
    store.url.replace("postgres@", &format!("{role}@"))
}

fn event(id: &str) -> String {
    format!(r#"{{"id":"{id}","version":1}}"#)
}

fn send(server: &Server, id: &str) -> u16 {
    hook(id, event(id)).send(server).status
}

#[track_caller]
fn assert_applies(store: &TestStore, server: &Server, id: &str) {
    assert_eq!(send(server, id), 202, "{}", server.log());
    let row = format!("select id from public.orders where id = '{id}'");
    eventually("the event is applied", || store.query(&row) == id);
}

/// Creates an installation as a role does that may not create a schema.
fn install_in_public(store: &TestStore) {
    node(store, PUBLIC).succeeds(&["migrate"]);
    store.run("alter table webhook_schema drop constraint if exists placed_by_store_schema");
}

/// Lists the tables, views, indexes, sequences and functions of a schema.
fn objects(store: &TestStore, schema: &str) -> String {
    store.query(&format!(
        "select relname from pg_class where relnamespace = to_regnamespace('{schema}')
         union select proname from pg_proc where pronamespace = to_regnamespace('{schema}') order by 1"
    ))
}

pub(super) fn moves_there_and_back(store: &TestStore) {
    store.run("create table webhook_once (id text)");
    install_in_public(store);
    let running = node(store, "").serve();
    assert_applies(store, &running, "first");
    let before = objects(store, "public");
    assert_has(&node(store, OWN).refusal(), "--move-from public");
    for _ in 0..2 {
        node(store, OWN).succeeds(&["migrate", "--move-from", "public"]);
    }
    assert_eq!(
        objects(store, "public"),
        "orders\norders_pkey\nruns\nwebhook_once"
    );
    assert_eq!(send(&running, "second"), 503);
    drop(running);

    let server = node(store, OWN).serve();
    assert_eq!(send(&server, "first"), 200);
    assert_applies(store, &server, "second");
    let changed = postgres::try_query(&store.url, "update sekali.webhook_payloads set body = ''");
    assert_has(&changed.unwrap_err(), "append only");

    assert_eq!(send(&node(store, "").serve(), "second"), 200);
    node(store, "").succeeds(&["migrate", "--move-from", "sekali"]);
    assert_eq!(objects(store, "public"), before);
    assert_eq!(objects(store, "sekali"), "");
    assert_applies(store, &server, "third");
    drop(server);
    let server = node(store, "").serve();
    assert_eq!(send(&server, "second"), 200);
    assert_eq!(store.query("table runs"), "public\npublic\npublic");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tables_move_there_and_back_on_postgres() {
    moves_there_and_back(&TestStore::on(Kind::Postgres));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_installation_gets_a_schema_if_its_role_may_create_one_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    assert_applies(store, &node(store, "").serve(), "first");
    assert_eq!(objects(store, "public"), "orders\norders_pkey\nruns");
    assert_eq!(
        store.query("select event_id from sekali.sekali_events"),
        "first"
    );

    let store = &TestStore::on(Kind::Postgres);
    let role = role_name();
    store.run(&format!(
        "create role {role} login; grant create on schema public to {role}"
    ));
    assert_applies(
        store,
        &node_at(store, &url_of(store, &role), "").serve(),
        "first",
    );
    // It stays there for a role that could create one.
    assert_eq!(send(&node(store, "").serve(), "first"), 200);
    assert_eq!(store.query("select to_regnamespace('sekali')"), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_platforms_public_roles_get_no_rights_on_postgres() {
    const OPEN: &str = "select string_agg(distinct relname, ' ') from pg_class, aclexplode(relacl) acl
        where acl.grantee in (0, 'anon'::regrole, 'authenticated'::regrole) and relnamespace = 'public'::regnamespace";
    let store = &TestStore::on(Kind::Postgres);
    for role in ["anon", "authenticated"] {
        store.run(&format!(
            "do $$ begin create role {role}; exception when duplicate_object or unique_violation then null; end $$"
        ));
    }
    store.run(
        "alter default privileges grant all on tables to public, anon, authenticated;
         alter default privileges grant all on sequences to anon",
    );
    node(store, PUBLIC).succeeds(&["migrate"]);
    assert_eq!(store.query(OPEN), "orders runs");

    let start = Start::new("");
    start.succeeds(&[
        "init",
        "new.toml",
        "--preset",
        "stripe",
        "--store",
        &store.url,
        "--table",
        "customers",
    ]);
    store.run(&start.read("new.sql"));
    assert_eq!(store.query("table customers"), "");
    assert_eq!(store.query(OPEN), "orders runs");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn commands_follow_the_key_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let own = node(store, OWN)
        .file("event.json", event("first"))
        .file("before.sql", "select from sekali.webhook_inbox");
    let test = [
        "test",
        "--database",
        &store.url,
        "--before",
        "before.sql",
        "event.json",
    ];
    own.succeeds(&["check"]);
    own.succeeds(&test);
    assert_eq!(store.query("select to_regnamespace('sekali')"), "");

    let setup = format!("set search_path = public; {SETUP}");
    let server = node(store, OWN).file("schema.sql", setup).serve();
    assert_applies(store, &server, "first");
    assert_eq!(objects(store, "public"), "orders\norders_pkey\nruns");
    assert_has(&own.succeeds(&["events", "list"]), "first");
    own.succeeds(&["prune"]);
    store.run("delete from orders; delete from runs");
    assert_has(&own.fails(&test), "Sekali has received events");
    own.succeeds(&["rebuild", "orders", "--yes"]);
    assert_eq!(store.query("table orders"), "first");
    assert_has(&node(store, "").succeeds(&["events", "list"]), "first");
    let own_keys = "select event_id from webhook_inbox";
    node(store, "").succeeds(&["import-keys", "orders", "--query", own_keys]);
    for key in [PUBLIC, "schema = 'mistyped'"] {
        for command in ["check", "doctor", "status", "migrate"] {
            assert_has(
                &node(store, key).fails(&[command]),
                "tables are in the schema sekali",
            );
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_second_set_does_not_take_over_a_node_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let running = node(store, OWN).serve();
    assert_applies(store, &running, "first");
    node(store, "").succeeds(&["migrate", "--second-set"]);
    assert_has(
        &node(store, "").fails(&["check", "--strict=all"]),
        "second_set",
    );
    let explicit = node(store, "schema = 'public'").succeeds(&["check"]);
    assert!(!explicit.contains("second_set"), "{explicit}");
    assert_eq!(send(&running, "first"), 200);
    assert_applies(store, &running, "second");
    drop(running);
    assert_applies(store, &node(store, OWN).serve(), "third");
    assert_eq!(store.query("table public.webhook_inbox"), "");
    assert_has(
        &node(store, OWN).fails(&["migrate", "--move-from", "public"]),
        "cannot be merged",
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_one_of_two_racing_keys_creates_tables_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let created = at_once(2, |index| {
        let node = node(store, [PUBLIC, OWN][index]);
        node.command(&["migrate"])
            .output()
            .unwrap()
            .status
            .success()
    });
    assert_ne!(created[0], created[1]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn sets_that_search_paths_keep_apart_need_no_flag_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    store.run("create schema staging");
    let url = format!("{}&options=-csearch_path%3Dstaging", store.url);
    node_at(store, &url, "").succeeds(&["migrate"]);
    node(store, "").succeeds(&["migrate"]);
    assert_eq!(objects(store, "staging"), objects(store, "public"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_users_table_may_have_the_name_of_one_of_sekalis_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    store.run("create table webhook_deliveries (url text)");
    let server = node(store, OWN).serve();
    assert_applies(store, &server, "first");
    assert_has(&server.log(), "hide public.webhook_deliveries");
    drop(server);
    let before = objects(store, "sekali");
    let back = ["migrate", "--move-from", "sekali"];
    assert_has(
        &node(store, "").fails(&back),
        "\"webhook_deliveries\" already exists",
    );
    assert_eq!(objects(store, "sekali"), before);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_schema_with_the_roles_name_gets_no_table_of_the_user_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let role = role_name();
    store.run(&format!(
        "create role {role} login; grant create on schema public to {role}"
    ));
    let url = url_of(store, &role);
    let own = node_at(store, &url, &format!("schema = '{role}'"));
    assert_has(&own.fails(&["migrate"]), "may not create it");
    store.run(&format!("create schema authorization {role}"));
    assert_applies(store, &own.serve(), "first");
    assert_has(&node_at(store, &url, "").refusal(), "set store.schema");
    node_at(store, &url, "").succeeds(&["migrate", "--move-from", &role]);
    assert_eq!(objects(store, &role), "");
    assert_eq!(store.query("select event_id from sekali_events"), "first");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn grants_follow_the_key_and_survive_a_move_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    node(store, OWN).succeeds(&["migrate"]);
    let name = role_name();
    let [receiver, keeper, reader] =
        ["receiver", "keeper", "reader"].map(|role| url_of(store, &format!("{name}_{role}")));
    store.run(&format!(
        "create role {name}_receiver login; grant all on orders, runs to {name}_receiver"
    ));
    assert_has(
        &node_at(store, &receiver, OWN).refusal(),
        "may not use the schema sekali",
    );
    assert_has(
        &node_at(store, &receiver, "").refusal(),
        "may not use the schema sekali",
    );
    store.run(
        &["receiver", "keeper", "reader"]
            .iter()
            .fold(GRANTS.to_owned(), |sql, role| {
                sql.replace(&format!("sekali_{role}"), &format!("{name}_{role}"))
            }),
    );
    let assert_roles_work = |schema: &str| {
        let key = format!("schema = '{schema}'");
        assert_applies(store, &node_at(store, &receiver, &key).serve(), schema);
        node_at(store, &keeper, &key).succeeds(&["prune"]);
        let events = format!("select event_id from \"{schema}\".sekali_events");
        assert_has(&postgres::query(&reader, &events), schema);
    };
    assert_roles_work("sekali");
    node(store, "schema = 'Hooks'").succeeds(&["migrate", "--move-from", "sekali"]);
    assert_roles_work("Hooks");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_move_that_cannot_be_meant_is_refused_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let refusal = |key, from| node(store, key).fails(&["migrate", "--move-from", from]);
    node(store, OWN).succeeds(&["migrate"]);
    assert_has(&refusal("", "mistyped"), "are not in the schema mistyped");
    assert_has(&refusal(OWN, "sekali"), "first set store.schema");
    store.run("insert into sekali.webhook_schema values (999)");
    assert_has(&refusal("", "sekali"), "upgrade Sekali");
    assert_eq!(objects(store, "public"), "orders\norders_pkey\nruns");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn init_writes_the_key_only_if_it_will_work_on_postgres() {
    let store = &TestStore::on(Kind::Postgres);
    let init = |url: &str, more: &[&str]| {
        Start::new("")
            .succeeds(&[&["init", "-", "--preset", "stripe", "--store", url], more].concat())
    };
    assert_has(&init(&store.url, &[]), "\nschema = \"sekali\"");
    let role = role_name();
    store.run(&format!("create role {role} login"));
    for url in [
        &url_of(store, &role),
        &url_of(store, "unknown"),
        "env:UNSET",
        "sqlite:a.db",
    ] {
        assert!(!init(url, &[]).contains("schema ="), "{url}");
    }
    install_in_public(store);
    assert!(!init(&store.url, &[]).contains("schema ="));
    node(store, OWN).succeeds(&["migrate", "--move-from", "public"]);
    let printed = init(&store.url, &["--table", "customers"]);
    assert_has(&printed, "\nschema = \"sekali\"");
    node(store, "schema = 'staging'").succeeds(&["migrate", "--second-set"]);
    let printed = init(&store.url, &[]);
    assert!(!printed.contains("schema ="), "{printed}");
    assert_has(&printed, "choose one with store.schema");
}

#[test]
fn unusable_settings_are_refused_before_connecting() {
    for (url, name, problem) in [
        ("sqlite:a.db", "sekali", "only supported for PostgreSQL"),
        (
            "mysql://db:no-port",
            "sekali",
            "only supported for PostgreSQL",
        ),
        ("postgres://db:no-port", "", "not a valid name"),
        ("postgres://db:no-port", "a, b", "not a valid name"),
        ("postgres://db:no-port", &"a".repeat(64), "not a valid name"),
        ("postgres://db:no-port", "pg_temp", "reserved"),
    ] {
        let start = Start::new("").store(&format!("url = '{url}'\nschema = '{name}'"));
        let printed = start.fails(&["check"]);
        assert_has(&printed, "store.schema");
        assert_has(&printed, problem);
    }
    assert_has(
        &Start::new("").fails(&["migrate", "--move-from", "main"]),
        "--move-from: schemas are only supported",
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_namesake_that_appears_later_gets_none_of_its_statements_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let server = node(&store, OWN).serve();
    assert_applies(&store, &server, "first");
    store.run("create table public.webhook_attempts (url text)");
    assert_applies(&store, &server, "second");
    assert_eq!(
        store.query("select count(*) from sekali.webhook_attempts"),
        "2"
    );
    eventually("it is logged", || {
        server.log().contains("hide a new table webhook_attempts")
    });
}
