//! Each role in `docs/run/database-roles.md` has the privileges that it needs, and no more.

use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::postgres;
use serde_json::json;

use crate::facts::overtaken;
use crate::handlers::model::{Model, Route};
use crate::handlers::operations::{SOURCE, event};
use crate::handlers::post;
use crate::support::{Connection, ORDERS, Server, Start, assert_has, eventually, hook, order};
use crate::{customers, erase, tenants};

mod database;
mod mirror;

use database::RoleDatabase;

const TABLE: &str = "create table if not exists orders (entity_id varchar(100) primary key, status varchar(20), version bigint, \
     last_event_id varchar(100) not null)";

/// Statements that the receiver's role must not be able to run.
const REFUSED: &[&str] = &[
    "update webhook_payloads set headers = '{}'",
    "update webhook_payloads set body = body",
    "delete from webhook_payloads",
    "truncate table webhook_payloads",
    "drop table webhook_payloads",
    "update webhook_variants set body = body",
    "delete from webhook_variants",
    "update webhook_deliveries set outcome = 'accepted'",
    "delete from webhook_deliveries",
    "update webhook_attempts set status = 'processed'",
    "delete from webhook_attempts",
    "delete from webhook_inbox",
    "delete from webhook_entities",
    "delete from webhook_erasures",
    "update webhook_erasure_key set secret = secret",
    "update webhook_audit set subject = ''",
    "insert into webhook_schema (version) values (99)",
    "alter table webhook_inbox add column more bigint",
    "drop view sekali_events",
    "create table mine (id bigint)",
];
/// More of them for PostgreSQL, whose inserts need no update privilege.
const REFUSED_ON_POSTGRES: &[&str] = &[
    "update webhook_inbox set entity_id = 'other'",
    "update webhook_inbox set source_version = 9",
    "update webhook_inbox set payload_hash = fingerprint",
    "update webhook_positions set source_version = 9",
    "update webhook_entities set entity_id = 'other'",
    "alter table webhook_payloads disable trigger all",
];

/// A source with a handshake.
const DROPBOX: &str = "[[source]]\nid = \"dropbox\"\npreset = \"dropbox\"\nsecrets = [\"env:ORDERS_SECRET\"]\nkeep_rejected = 1\n";

fn configured(url: &str, retention: &str) -> Start {
    let config = format!(
        "[server]\nlisten = \"127.0.0.1:0\"\ninternal_listen = \"127.0.0.1:0\"\n[admin]\nlisten = \"127.0.0.1:0\"\n\
         [store]\nurl = \"env:DATABASE_URL\"\nsetup = \"table.sql\"\nallow_unsafe_durability = true\n\
         [retention]\n{retention}\n{ORDERS}{DROPBOX}"
    );
    Start::new("")
        .file("table.sql", TABLE)
        .file("sekali.toml", config)
        .env("DATABASE_URL", url)
}

fn migrate(url: &str) {
    let ran = configured(url, "").command(&["migrate"]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

fn ran(start: &Start, arguments: &[&str]) -> (Option<i32>, String) {
    let ran = start.command(arguments).output().unwrap();
    let text = [ran.stdout, ran.stderr].concat();
    (
        ran.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

fn serves_and_cannot_rewrite(db: &RoleDatabase) {
    let server: Server = configured(&db.receiver, "").serve();
    receives(db, &server);
    commands(db);
    changes_once(db, &server);
    let more = match db.kind {
        "postgres" => REFUSED_ON_POSTGRES,
        _ => &[],
    };
    for sql in REFUSED.iter().chain(more) {
        let said = db.ask(&db.receiver, sql).expect_err(sql);
        let is_refused = ["permission denied", "must be owner", "command denied"];
        assert!(
            is_refused.iter().any(|text| said.contains(text)),
            "{sql}: {said}"
        );
    }
    let (log, refused) = (server.log(), "this database role may not run store.setup");
    assert!(log.contains(refused), "{log}");
    let mut others = log.lines().filter(|line| !line.contains(refused));
    assert!(!others.any(|line| line.contains("denied")), "{log}");
}

/// Sends deliveries that create rows of every kind.
fn receives(db: &RoleDatabase, server: &Server) {
    let says =
        |id: &str, version, status| hook(id, order("o", version, status)).send(server).says();
    assert_eq!(says("e-1", 1, "new"), "202 accepted");
    assert_eq!(says("e-1", 1, "new"), "200 duplicate");
    for _ in 0..2 {
        let said = says("e-1", 1, "paid");
        assert_eq!(said, "200 rejected_inconsistent_duplicate");
    }
    assert_eq!(says("e-2", 2, "paid"), "202 accepted");
    let forged = hook("e-3", order("o", 3, "forged")).secret("another-secret-of-nobody");
    assert_eq!(forged.send(server).status, 401);
    let forged = hook("e-4", "{}").to("dropbox").send(server);
    assert_eq!(forged.status, 401);
    let asked = Connection::open(server.address()).get("/hooks/dropbox?challenge=c");
    assert_eq!((asked.status, asked.text().as_str()), (200, "c"));
    for table in ["handshakes", "rejected_requests"] {
        let rows = format!("select count(*) from webhook_{table}");
        eventually("the request is noted", || db.owned(&rows) == "1");
    }
    db.wait_applied();
    assert_eq!(db.owned("select status from orders"), "paid");
}

/// Makes a change through the API, and repeats the request.
fn changes_once(db: &RoleDatabase, server: &Server) {
    let start = configured(&db.receiver, "");
    let (_, said) = ran(&start, &["token", "create", "ada", "--role", "operator"]);
    let token = said
        .split_whitespace()
        .find(|word| word.starts_with("sek_"));
    let authorization = format!("Bearer {}", token.expect(&said));
    let headers = [("Authorization", &*authorization), ("Idempotency-Key", "k")];
    for _ in 0..2 {
        let body = r#"{"which":{"id":"e-2"},"why":"a new column"}"#;
        let admin = Connection::open(&server.admin_address());
        let reply = admin.ask("POST /api/v1/replays", &headers, body);
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    let replays = "select count(*) from webhook_replays where reason = 'a new column'";
    assert_eq!(db.owned(replays), "1");
}

/// Runs commands as the receiver's role, both allowed and forbidden ones.
fn commands(db: &RoleDatabase) {
    let start = configured(&db.receiver, "");
    for (arguments, says) in [
        (&["events", "list"][..], "e-2"),
        (&["events", "show", "e-1"], "duplicate"),
        (&["events", "replay", "e-2", "--force", "--yes"], ""),
        (
            &[
                "events",
                "replay",
                "--id",
                "e-2",
                "--force",
                "--yes",
                "--because",
                "a test",
            ],
            "has started",
        ),
        (&["events", "export", "--id", "e-1"], "\"body\""),
        (&["replays", "list"], "a test"),
        (&["reload"], "loaded the file"),
        (&["refusals", "list"], "signature"),
        (&["events", "list", "--key", "o"], "e-2"),
        (&["events", "accept", "e-1", "--variant", "1", "--yes"], ""),
        (&["entities", "show", "orders", "", "o"], "e-2"),
        (&["entities", "reset", "orders", "", "o", "--yes"], ""),
    ] {
        let (code, said) = ran(&start, arguments);
        let is_done = code == Some(0) && said.contains(says);
        assert!(is_done, "{arguments:?}: {said}");
    }
    db.wait_applied();
    for arguments in [
        &["prune"][..],
        &["events", "erase", "e-1", "--yes"],
        &["entities", "erase", "orders", "o", "--yes"],
        &["migrate"],
    ] {
        let (code, said) = ran(&configured(&db.receiver, OLD), arguments);
        let is_told = said.contains("denied") && said.contains("lacks a privilege");
        assert!(code == Some(1) && is_told, "{arguments:?}: {said}");
    }
    assert_eq!(db.owned("select count(*) from webhook_payloads"), "3");
}

/// Expires finished rows immediately.
const OLD: &str = "payloads = \"0s\"\naudit = \"0s\"\nkeys = \"400d\"";

fn keeps(db: &RoleDatabase) {
    let server: Server = configured(&db.receiver, "").serve();
    for id in ["e-1", "e-2"] {
        let said = hook(id, order(id, 1, "new")).send(&server).says();
        assert_eq!(said, "202 accepted");
    }
    db.wait_applied();
    let keeper = configured(&db.keeper, OLD);
    let (code, said) = ran(&keeper, &["events", "erase", "e-1", "--yes"]);
    assert_eq!(code, Some(0), "{said}");
    let bodies = "select count(*) from webhook_payloads where length(body) > 0";
    assert_eq!(db.owned(bodies), "1");
    let (code, said) = ran(&keeper, &["prune"]);
    assert_eq!(code, Some(0), "{said}");
    for table in ["webhook_payloads", "webhook_deliveries"] {
        assert_eq!(
            db.owned(&format!("select count(*) from {table}")),
            "0",
            "{table}"
        );
    }
    let (code, said) = ran(&keeper, &["events", "replay", "e-2", "--force", "--yes"]);
    assert_ne!(code, Some(0), "{said}");
    let again = hook("e-2", order("e-2", 1, "new")).send(&server).says();
    assert_eq!(again, "200 duplicate", "the key stays");
    let seen = db
        .ask(&db.reader, "select count(*) from sekali_events")
        .unwrap();
    assert_eq!(seen.trim(), "2");
    for table in ["webhook_payloads", "webhook_inbox"] {
        let said = db
            .ask(&db.reader, &format!("select * from {table}"))
            .expect_err(table);
        assert!(said.contains("denied"), "{said}");
    }
}

/// Has an event overtaken, skipped and erased.
/// `marked` is the number of rows in which `overtaken_at` is then set.
fn skips_an_overtaken_event(db: &RoleDatabase) {
    db.owned(overtaken::TABLE);
    db.owned(&format!(
        "grant select, insert, update on notes to {}",
        db.receiver_name()
    ));
    let with_notes = |url: &str| {
        let start = configured(url, "");
        let config = start.read("sekali.toml") + overtaken::NOTES;
        start.file("sekali.toml", config)
    };
    let server = with_notes(&db.receiver).serve();
    overtaken::overtake(&server, |sql| db.owned(sql));

    let said = server.start.succeeds(&["events", "redrive", "--all"]);
    assert!(said.contains(overtaken::NOTE), "{said}");
    with_notes(&db.keeper).succeeds(&["events", "erase", "first", "--yes"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_overtaken_event_is_skipped_with_the_grants_on_postgres() {
    skips_an_overtaken_event(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn an_overtaken_event_is_skipped_with_the_grants_on_mariadb() {
    skips_an_overtaken_event(&RoleDatabase::mysql(Flavor::MariaDb));
}

/// An unusable event gets its entity only with the optional grants, and the keeper records which
/// keys it prunes.
fn redrives_and_prunes_keys(db: &RoleDatabase) {
    let edited = |url: &str, retention: &str, entity: &str| {
        let start = configured(url, retention);
        // Keys are kept for longer than the tolerance.
        // Only the keeper gets a short one, since a request may be slow.
        let tolerance = if retention.is_empty() { "5m" } else { "2s" };
        let config = start.read("sekali.toml").replacen(
            "id = \"orders\"\n",
            &format!("id = \"orders\"\nunusable = 'store'\ntolerance = '{tolerance}'\n"),
            1,
        );
        let config = config
            .replace(DROPBOX, "")
            .replacen("\"/entity_id\"", entity, 1);
        start.file("sekali.toml", config)
    };
    let server = edited(&db.receiver, "", "'/wrong'").serve();
    assert_eq!(hook("e", order("o", 1, "paid")).send(&server).status, 202);
    let corrected = edited(&db.receiver, "", "'/entity_id'");
    assert_has(
        &corrected.fails(&["events", "redrive", "e"]),
        "as the database's owner",
    );
    let columns = "scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at, type_rank";
    for grant in [
        &format!("update ({columns}) on webhook_inbox"),
        "delete on webhook_positions",
    ] {
        db.owned(&format!("grant {grant} to {}", db.receiver_name()));
    }
    drop(server);
    corrected.succeeds(&["events", "redrive", "e"]);
    let _server = corrected.serve();
    db.wait_applied();
    assert_eq!(db.owned("select status from orders"), "paid");

    let keeper = edited(
        &db.keeper,
        "payloads = '0s'\naudit = '0s'\nkeys = '4s'",
        "'/entity_id'",
    );
    eventually("the key is pruned", || {
        keeper.succeeds(&["prune"]);
        db.owned("select count(*) from webhook_inbox") == "0"
    });
    assert_eq!(
        db.owned("select source from webhook_reconciliations where pruned_until > 0"),
        "orders"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn unusable_events_and_pruned_keys_work_with_the_grants_on_postgres() {
    redrives_and_prunes_keys(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn unusable_events_and_pruned_keys_work_with_the_grants_on_mariadb() {
    redrives_and_prunes_keys(&RoleDatabase::mysql(Flavor::MariaDb));
}

/// The receiver remembers handlers.
fn watches_handlers(db: &RoleDatabase) {
    let model = Model::start();
    let start = Start::new(&model.config(Route::Message, SOURCE))
        .store("url = \"env:DATABASE_URL\"\nallow_unsafe_durability = true")
        .env("DATABASE_URL", &db.receiver);
    let config = start
        .read("sekali.toml")
        .replace("setup = \"schema.sql\"\n", "");
    let server = start.file("sekali.toml", config).serve();
    model.answer(
        "a",
        json!({ "result": "done", "ran": ["pay"], "beside": ["pay"] }),
    );
    post(&server, "shop", &event("a", 1));
    eventually("status names the handler", || {
        ran(&server.start, &["status"])
            .1
            .contains("transaction: pay")
    });
    server
        .start
        .succeeds(&["destinations", "dismiss", "app", "pay"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn handlers_are_watched_with_the_grants_on_postgres() {
    watches_handlers(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn handlers_are_watched_with_the_grants_on_mariadb() {
    watches_handlers(&RoleDatabase::mysql(Flavor::MariaDb));
}

fn names_each_missing_grant(db: &RoleDatabase) {
    let start = || configured(&db.receiver, "");
    let role = db.receiver_name();
    for grant in [
        "insert on webhook_origins",
        "select on webhook_erasures",
        "delete on webhook_nodes",
        "update on webhook_applications",
        "update (seen, last_at, decision) on webhook_variants",
    ] {
        db.owned(&format!("revoke {grant} from {role}"));
        assert_has(&start().fails(&["check"]), grant);
        assert_has(&start().refusal(), grant);
        db.owned(&format!("grant {grant} to {role}"));
    }
    start().succeeds(&["check"]);

    let synchronous = || {
        let config = start().read("sekali.toml");
        let config = config.replacen("id = \"orders\"", "id = \"orders\"\nmode = \"sync\"", 1);
        start().file("sekali.toml", config)
    };
    let grant = "update (outcome, reason, http_status) on webhook_deliveries";
    assert_has(&synchronous().refusal(), grant);
    db.owned(&format!("grant {grant} to {role}"));
    let server = synchronous().serve();
    assert_eq!(hook("e", order("o", 1, "paid")).send(&server).status, 200);
}

/// The keeper erases a person, and the receiver keeps her late event out and lets a new one in.
fn erases_a_person(db: &RoleDatabase) {
    db.owned(erase::TABLES);
    for table in ["people", "shops", "phones"] {
        db.owned(&format!(
            "grant select, insert, update, delete on {table} to {}",
            db.receiver_name()
        ));
    }
    let with_people = |url: &str| {
        let start = configured(url, "");
        let config = start.read("sekali.toml") + erase::PEOPLE;
        start.file("sekali.toml", config)
    };
    let server = with_people(&db.receiver).serve();
    let apply = |age| {
        assert_has(
            &erase::send(&server, &erase::event("jane@example.test", age, "Jane")),
            "202",
        );
        db.wait_applied();
    };
    apply(100);
    eventually("the message is sent", || {
        db.owned("select processing_status from webhook_outbox") == "processed"
    });
    server.start.succeeds(&[
        "events",
        "replay",
        "--entity",
        "jane@example.test",
        "--because",
        "jane@example.test asked",
        "--wait",
    ]);
    with_people(&db.keeper).succeeds(&[
        "entities",
        "erase",
        "--matching",
        "jane@example.test",
        "--yes",
    ]);
    apply(50);
    apply(-280);
    assert_eq!(
        db.owned("select processing_status from webhook_inbox order by seq"),
        "erased\nerased\nprocessed"
    );
}

fn erases_a_customer(db: &RoleDatabase) {
    let with_stripe = |url: &str| {
        let start = configured(url, "");
        let config = start.read("sekali.toml") + customers::STRIPE;
        start.file("sekali.toml", config)
    };
    let server = with_stripe(&db.receiver).serve();
    let charge = customers::charge("ch_1", "cus_ann");
    customers::send(
        &server,
        &customers::stripe_event("paid", "charge.succeeded", &charge),
    );
    db.wait_applied();
    let (start, erase) = (
        with_stripe(&db.keeper),
        [
            "entities",
            "erase",
            "stripe",
            "--customer",
            "cus_ann",
            "--yes",
        ],
    );
    let stored = || {
        db.owned("select count(customer_id) from webhook_inbox where processing_status = 'erased'")
    };
    start.succeeds(&erase);
    assert_eq!(stored(), "0");
    assert_eq!(
        db.owned("select processing_status from webhook_inbox"),
        "erased"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_keeper_erases_a_customer_on_postgres() {
    erases_a_customer(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn the_keeper_erases_a_customer_on_mariadb() {
    erases_a_customer(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_keeper_erases_a_person_on_postgres() {
    erases_a_person(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn the_keeper_erases_a_person_on_mariadb() {
    erases_a_person(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_without_a_grant_does_not_serve_on_postgres() {
    names_each_missing_grant(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn a_role_without_a_grant_does_not_serve_on_mariadb() {
    names_each_missing_grant(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_receiver_serves_and_cannot_rewrite_what_it_received_on_postgres() {
    serves_and_cannot_rewrite(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn the_receiver_serves_and_cannot_rewrite_what_it_received_on_mariadb() {
    serves_and_cannot_rewrite(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_keeper_removes_and_the_reader_looks_on_postgres() {
    keeps(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn the_keeper_removes_and_the_reader_looks_on_mariadb() {
    keeps(&RoleDatabase::mysql(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_receiver_without_tables_says_how_to_create_them_on_postgres() {
    let url = postgres::server().database();
    let role = "create role tableless login; revoke create on schema public from public";
    postgres::query(&url, role);
    assert_asks_for_migrate(&url.replace("postgres@", "tableless@"));
}

#[test]
#[ignore = "needs MariaDB"]
fn a_receiver_without_tables_says_how_to_create_them_on_mariadb() {
    let url = mysql::server(Flavor::MariaDb).database();
    let user =
        "create user tableless identified by 'fake-password'; grant select on * to tableless";
    mysql::query(&url, user);
    assert_asks_for_migrate(&url.replace("sekali:", "tableless:"));
}

/// The query of a source with `secrets_query` needs one more grant, and only the receiver needs it.
fn secrets_need_a_grant(db: &RoleDatabase) {
    db.owned(&format!("{} {}", tenants::TABLES, tenants::sign_up(&["a"])));
    let grant = |what: &str| db.owned(&format!("grant {what} to {}", db.receiver_name()));
    grant("select, insert, update on payments");
    let with_role = |url: &str| {
        let settings = format!("url = {url:?}\nallow_unsafe_durability = true");
        let start = Start::new(&tenants::config("")).store(&settings);
        let config = start
            .read("sekali.toml")
            .replace("setup = \"schema.sql\"\n", "");
        start.file("sekali.toml", config)
    };

    let server = with_role(&db.receiver).serve();
    assert_has(
        &server.start.fails(&["check"]),
        "lacks a privilege; grant select on shops to it",
    );
    assert_eq!(
        tenants::pay(&server, "a", "o1"),
        "503 unavailable key_unavailable"
    );

    grant("select (id, secret, next_secret, active) on shops");
    server.start.succeeds(&["check"]);
    assert_eq!(tenants::pay(&server, "a", "o1"), "202 accepted");
    db.wait_applied();
    eventually("the node has reported", || {
        ran(&server.start, &["status"]).0 == Some(0)
    });

    let keeper = with_role(&db.keeper);
    keeper.succeeds(&["entities", "erase", "shops", "--tenant", "a", "--yes"]);
    keeper.succeeds(&["prune"]);
    for role in [&db.keeper, &db.reader] {
        assert!(db.ask(role, "select secret from shops").is_err());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn secrets_need_a_grant_on_postgres() {
    secrets_need_a_grant(&RoleDatabase::postgres());
}

#[test]
#[ignore = "needs MariaDB"]
fn secrets_need_a_grant_on_mariadb() {
    secrets_need_a_grant(&RoleDatabase::mysql(Flavor::MariaDb));
}

fn assert_asks_for_migrate(url: &str) {
    let said = configured(url, "").refusal();
    assert!(
        said.contains("run `sekali migrate` with a role that may") && said.contains("denied"),
        "{said}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn the_roles_of_the_guide_work_on_mysql() {
    serves_and_cannot_rewrite(&RoleDatabase::mysql(Flavor::MySql));
    keeps(&RoleDatabase::mysql(Flavor::MySql));
    names_each_missing_grant(&RoleDatabase::mysql(Flavor::MySql));
}
