//! Plays the READMEs of the examples with handlers.
//! Each installs its library outside of the checkout.

use std::process::Command;

use sekali_testkit::{free_port, require, run};

use super::stack::copy;
use crate::docs::read;
use crate::guide::Page;
use crate::research;
use crate::support::{
    Kind, Language, ROOT, TestStore, assert_has, link_go_drivers, pdo_dsn, require_rails,
};

fn play(example: &str, env: &[(&'static str, String)]) -> Page {
    let port = free_port();
    let folder = format!("{ROOT}/examples/handlers/{example}");
    let read = |file| std::fs::read_to_string(format!("{folder}/{file}")).unwrap();

    let mut page = Page::new("127.0.0.1:8001", port);
    let cache = page.folder.path().join("cache").display().to_string();
    page.env.extend([
        ("SEKALI", ROOT.to_owned()),
        ("PORT", port.to_string()),
        ("XDG_CACHE_HOME", cache),
    ]);
    page.env.extend_from_slice(env);

    run(Command::new("cp")
        .arg("-r")
        .arg(format!("{folder}/."))
        .arg(page.folder.path()));
    page.write("sekali.toml", &read("sekali.toml"));
    page.play(&read("README.md"));
    page
}

#[test]
#[ignore = "needs Node and PostgreSQL"]
fn payments_in_express() {
    let store = TestStore::on(Kind::Postgres);
    play("payments", &[("DATABASE_URL", store.url.clone())]);
}

fn stored_answers(kind: Kind) {
    let store = TestStore::on(kind);
    require("composer");
    play("stored-answers", &[("DATABASE_DSN", pdo_dsn(&store.url))]);
}

#[test]
#[ignore = "needs PHP and MariaDB"]
fn stored_answers_on_mariadb() {
    stored_answers(Kind::MARIADB);
}

#[test]
#[ignore = "needs PHP and MySQL"]
fn stored_answers_on_mysql() {
    stored_answers(Kind::MYSQL);
}

#[test]
#[ignore = "needs Python"]
fn research_sync_in_django() {
    let page = play("research-sync", &[]);
    let database = rusqlite::Connection::open(page.folder.path().join("research.db")).unwrap();
    let columns = "id, cast(version as text), event_id, content_hash, summary";
    let mut documents = database
        .prepare(&format!("select {columns} from research_document"))
        .unwrap();
    let found = documents.query_map([], |row| {
        Ok((
            row.get(0)?,
            [row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?],
        ))
    });
    assert_eq!(
        found.unwrap().collect::<Result<_, _>>(),
        Ok(research::expected())
    );
}

#[test]
#[ignore = "needs Go and PostgreSQL"]
fn accounts_in_go() {
    let page = Page::new("127.0.0.1:8001", free_port());
    copy("examples/go/.", page.folder.path());
    link_go_drivers(page.folder.path());
    page.write("main.go", &read("examples/go/main.go"));
    passes_a_whole_storm(page, Language::Go, "examples/go");
}

#[test]
#[ignore = "needs Rails and PostgreSQL"]
fn accounts_in_rails() {
    require_rails();
    let port = free_port();
    let mut page = Page::new("127.0.0.1:3000", port);
    copy(
        "crates/sekali-server/tests/it/handlers/projects/rails/.",
        page.folder.path(),
    );
    page.env.push(("PORT", port.to_string()));
    passes_a_whole_storm(page, Language::Ruby, "examples/rails");
}

fn passes_a_whole_storm(mut page: Page, language: Language, example: &str) {
    let database = TestStore::on(Kind::Postgres);
    let cache = page.folder.path().join("cache").display().to_string();
    page.env.extend(language.variables());
    page.env.extend([
        ("SEKALI", ROOT.to_owned()),
        ("DATABASE_URL", database.url.clone()),
        ("XDG_CACHE_HOME", cache),
    ]);

    // The file needs the test's ports, also if the README copies it.
    let config = read(&format!("{example}/sekali.toml"));
    let write_config = |block: &str| {
        if block.contains("export GATEWAY_WEBHOOK_SECRET") {
            page.write("sekali.toml", &config);
        }
    };
    page.play_with(&read(&format!("{example}/README.md")), write_config);

    let printed = std::fs::read_to_string(page.folder.path().join("said")).unwrap();
    assert_has(&printed, "ok    handlers");
    assert_has(&printed, "ok    rollback");
}
