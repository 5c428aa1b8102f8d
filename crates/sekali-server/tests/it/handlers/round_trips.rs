//! The round trips that a library adds to a `latest` handler.
//! The applications are those of `bench/run counts`, whose handler is empty.

use std::io::Write as _;
use std::process::Stdio;

use sekali_testkit::proxy::Proxy;
use sekali_testkit::{free_port, postgres, require, run};
use tempfile::TempDir;

use super::conformance::{message, receiver, state};
use super::stack::config;
use super::{SECRET, post};
use crate::support::{
    Connection, Group, Kind, Language, ROOT, Server, TestStore, assert_has, eventually,
};

/// An application behind Sekali, whose statements are recorded.
struct Counted {
    sekali: Server,
    proxy: Proxy,
    _application: Group,
    _folder: TempDir,
}

fn start(language: Language, database: &TestStore) -> Counted {
    let folder = TempDir::new().unwrap();
    let port = free_port();
    let (proxy, url) = database.recorded();
    let address = format!("127.0.0.1:{port}");
    let interpreter = || {
        let mut command = language.interpreter(folder.path(), &url);
        command
            .env("PORT", port.to_string())
            .env("WEBHOOK_SECRET", SECRET);
        command
    };

    let mut application = interpreter();
    let peers = format!("{ROOT}/bench/peers");
    match language {
        Language::Php => {
            require(if database.kind == Some(Kind::Postgres) {
                "php-pgsql"
            } else {
                "php-mysql"
            });
            let file = format!("{peers}/empty-handler.php");
            run(interpreter().arg(&file));
            application
                .args(["-S", &address, &file])
                .stderr(Stdio::null());
        }
        Language::Python => _ = application.arg(format!("{peers}/empty_handler.py")),
        _ => {
            // Node looks for packages beside the file.
            std::fs::copy(
                format!("{peers}/empty-handler.mjs"),
                folder.path().join("app.mjs"),
            )
            .unwrap();
            application.arg("app.mjs");
        }
    }
    let application = Group::start(&mut application);
    eventually("the application listens", || {
        Connection::try_open(&address).is_ok()
    });

    let config = config(port)
        .replace("\"shop\"", "\"research\"")
        .replace("/sekali\"", "/hooks/research\"");
    let sekali = receiver(&config).serve();
    Counted {
        sekali,
        proxy,
        _application: application,
        _folder: folder,
    }
}

/// Sends an entity's first event, a newer one and a late one. Each must take this many round trips.
fn takes(round_trips: usize, language: Language, kind: Kind) {
    let database = TestStore::on(kind);
    let Counted { sekali, proxy, .. } = &start(language, &database);

    // The first event may open the application's connection.
    for (entity, second, says) in [
        ("warm", 1, "ran"),
        ("counted", 2, "ran"),
        ("counted", 3, "ran"),
        ("counted", 1, "late"),
    ] {
        proxy.take_transcript();
        let event = state(entity, second);
        post(sekali, "research", &event);
        assert_has(
            &message(sekali, event["id"].as_str().unwrap(), "processed"),
            says,
        );

        let transcript = proxy.take_transcript();
        assert!(
            entity == "warm" || transcript.round_trips == round_trips,
            "{transcript:#?}"
        );
    }
}

#[test]
#[ignore = "needs PHP and PostgreSQL"]
fn php_takes_six_on_postgres() {
    takes(6, Language::Php, Kind::Postgres);
}

#[test]
#[ignore = "needs Python and PostgreSQL"]
fn python_takes_five_on_postgres() {
    takes(5, Language::Python, Kind::Postgres);
}

#[test]
#[ignore = "needs Node and PostgreSQL"]
fn typescript_takes_four_on_postgres() {
    takes(4, Language::Node, Kind::Postgres);
}

#[test]
#[ignore = "needs PHP and MariaDB"]
fn php_takes_seven_on_mariadb() {
    takes(7, Language::Php, Kind::MARIADB);
}

#[test]
#[ignore = "needs Node and MariaDB"]
fn typescript_takes_seven_on_mariadb() {
    takes(7, Language::Node, Kind::MARIADB);
}

/// The entity's lock and its position are written before any handler runs.
/// If they are busy, the tables are not out of reach.
fn a_busy_entity_fails_only_its_event(language: Language) {
    let database = TestStore::on(Kind::Postgres);
    let name = database.query("select current_database()");
    database.run(&format!("alter database {name} set lock_timeout = '50ms'"));
    let Counted { sekali, .. } = &start(language, &database);
    post(sekali, "research", &state("busy", 1));
    message(sekali, "busy-1", "processed");

    let mut holder = postgres::client_of(&database.url)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    writeln!(
        holder.stdin.as_ref().unwrap(),
        "begin; update sekali_positions set token = 'held';"
    )
    .unwrap();
    eventually("both rows are locked", || {
        database.query("select count(*) from sekali_positions where xmax::text <> '0'") == "2"
    });
    post(sekali, "research", &state("busy", 2));
    let reasons = "select reason from webhook_outbox_attempts where status = 'failed'";
    eventually("an attempt has failed", || {
        !sekali.column(reasons, &[]).is_empty()
    });
    assert_eq!(sekali.column(reasons, &[])[0], "handler_failed");

    holder.wait().unwrap();
    assert_has(&message(sekali, "busy-2", "processed"), "ran");
}

#[test]
#[ignore = "needs Node, PHP, Python and PostgreSQL"]
fn a_busy_entity_does_not_pause_the_destination_on_postgres() {
    a_busy_entity_fails_only_its_event(Language::Python);
    a_busy_entity_fails_only_its_event(Language::Node);
}
