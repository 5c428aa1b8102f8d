//! The round trips that a library adds to a `latest` handler. The applications are those of `bench/run counts`, whose handler is empty.

use std::process::Stdio;

use sekali_testkit::{free_port, require, run};
use tempfile::TempDir;

use super::conformance::{message, receiver, state};
use super::stack::config;
use super::{SECRET, post};
use crate::support::{Connection, Group, Kind, Language, ROOT, TestStore, assert_has, eventually};

/// Sends an entity's first event, a newer one and a late one. Each must take this many round trips.
fn takes(round_trips: usize, language: Language, kind: Kind) {
    let (database, folder, port) = (TestStore::on(kind), TempDir::new().unwrap(), free_port());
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
            require(if kind == Kind::Postgres {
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
    let _application = Group::start(&mut application);
    eventually("the application listens", || {
        Connection::try_open(&address).is_ok()
    });
    let config = config(port)
        .replace("\"shop\"", "\"research\"")
        .replace("/sekali\"", "/hooks/research\"");
    let sekali = receiver(&config).serve();

    // The first event may open the application's connection.
    for (entity, second, says) in [
        ("warm", 1, "ran"),
        ("counted", 2, "ran"),
        ("counted", 3, "ran"),
        ("counted", 1, "late"),
    ] {
        proxy.take_transcript();
        let event = state(entity, second);
        post(&sekali, "research", &event);
        assert_has(
            &message(&sekali, event["id"].as_str().unwrap(), "processed"),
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
fn php_takes_five_on_postgres() {
    takes(5, Language::Php, Kind::Postgres);
}

#[test]
fn python_takes_four_on_postgres() {
    takes(4, Language::Python, Kind::Postgres);
}

#[test]
fn php_takes_six_on_mariadb() {
    takes(6, Language::Php, Kind::MARIADB);
}

#[test]
fn typescript_takes_six_on_mariadb() {
    takes(6, Language::Node, Kind::MARIADB);
}
