//! Runs each library's own tests, which need no Sekali.

use std::process::{Command, Stdio};

use sekali_testkit::{free_port, require, run};
use tempfile::TempDir;

use crate::support::{
    Connection, Group, Kind, Language, ROOT, TestStore, eventually, link_go_drivers, require_rails,
};

/// Copies a library's tests into a new folder.
fn copy(library: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    let files = [
        format!("{ROOT}/libraries/{library}/tests/."),
        format!("{ROOT}/libraries/vectors.json"),
    ];
    run(Command::new("cp").arg("-r").args(files).arg(folder.path()));
    folder
}

fn passes(language: Language, library: &str, arguments: &[&str]) {
    run(language
        .interpreter(copy(library).path(), "")
        .args(arguments));
}

#[test]
#[ignore = "needs Python"]
fn with_pytest() {
    passes(
        Language::Python,
        "python",
        &["-m", "pytest", "--quiet", "--ds=settings"],
    );
}

#[test]
#[ignore = "needs Rails"]
fn with_minitest() {
    require_rails();
    let script = r#"Dir["./*_test.rb"].each { |file| require file }"#;
    passes(Language::Ruby, "ruby", &["-e", script]);

    // Debian has no static type checker for Ruby, so the signatures are checked against each call
    // that the tests make. The checker wraps blocks, which would change those of handlers.
    run(Language::Ruby
        .interpreter(copy("ruby").path(), "")
        .env("RBS_TEST_TARGET", "Sekali::*")
        .env("RBS_TEST_SKIP", "::Sekali::Handlers")
        .env("RBS_TEST_OPT", format!("-I {ROOT}/libraries/ruby/sig"))
        .env("RBS_TEST_LOGLEVEL", "error")
        .args(["-rrbs/test/setup", "-e", script]));
}

/// These tests need a driver, so they are a module of their own. The library depends on none.
#[test]
#[ignore = "needs Go"]
fn with_go_test() {
    let folder = copy("go");
    let go = || Language::Go.interpreter(folder.path(), "");
    let library = format!("-replace=example.com/sekali={ROOT}/libraries/go");
    run(go().args(["mod", "edit", &library]));
    link_go_drivers(folder.path());
    run(go().args(["test", "-mod=mod", "-count=1", "."]));

    let inside = format!("{ROOT}/libraries/go");
    run(go().current_dir(inside).args(["test", "-count=1", "."]));
}

const VITEST: [&str; 4] = [
    "node_modules/vitest/vitest.mjs",
    "run",
    "--no-cache",
    "--testTimeout=60000",
];

#[test]
#[ignore = "needs Node"]
fn with_vitest() {
    passes(Language::Node, "typescript", &VITEST);
}

fn the_own_client_is_the_transaction(kind: Kind) {
    let (folder, database) = (copy("typescript"), TestStore::on(kind));
    run(Language::Node
        .interpreter(folder.path(), &database.url)
        .args(VITEST)
        .arg("strict.test.ts"));
}

#[test]
#[ignore = "needs Node, PHP, Python and PostgreSQL"]
fn the_own_client_is_the_transaction_on_postgres() {
    the_own_client_is_the_transaction(Kind::Postgres);
}

#[test]
#[ignore = "needs Node, PHP, Python and MariaDB"]
fn the_own_client_is_the_transaction_on_mariadb() {
    the_own_client_is_the_transaction(Kind::MARIADB);
}

#[test]
#[ignore = "needs Node, PHP, Python and MySQL"]
fn the_own_client_is_the_transaction_on_mysql() {
    the_own_client_is_the_transaction(Kind::MYSQL);
}

#[test]
#[ignore = "needs PHP"]
fn with_plain_php() {
    require("php-curl");
    require("php-sqlite3");
    passes(Language::Php, "php", &["handlers.php"]);
}

fn laravel_survives_lost_connections(kind: Kind) {
    require("php-laravel-framework");
    let (folder, database) = (copy("php"), TestStore::on(kind));
    run(Language::Php
        .interpreter(folder.path(), &database.url)
        .arg("laravel.php"));
}

#[test]
#[ignore = "needs PHP and PostgreSQL"]
fn laravel_survives_lost_connections_on_postgres() {
    laravel_survives_lost_connections(Kind::Postgres);
}

#[test]
#[ignore = "needs PHP and MariaDB"]
fn laravel_survives_lost_connections_on_mariadb() {
    laravel_survives_lost_connections(Kind::MARIADB);
}

#[test]
#[ignore = "needs Node, PHP, Python and MariaDB"]
fn a_persistent_connection_commits_again_after_a_handler_died_on_mariadb() {
    require("php-mysql");
    let (folder, database) = (copy("php"), TestStore::on(Kind::MARIADB));
    database.run("create table ledger (entry varchar(64))");
    let address = format!("127.0.0.1:{}", free_port());
    let mut php = Language::Php.interpreter(folder.path(), &database.url);
    let _server = Group::start(
        php.args(["-S", &address, "persistent.php"])
            .stderr(Stdio::null()),
    );
    eventually("PHP listens", || Connection::try_open(&address).is_ok());
    for request in ["POST /sekali", "POST /signup"] {
        assert_eq!(Connection::open(&address).ask(request, &[], "").status, 200);
    }
    eventually("both have signed up", || {
        database.query("select count(*) from ledger where entry like 'signup%'") == "2"
    });
    assert_eq!(
        database.query("select entry from ledger order by 1"),
        "handler on the first\nsignup on the first\nsignup on the second"
    );
}
