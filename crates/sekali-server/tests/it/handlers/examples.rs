//! Plays the READMEs of `examples/handlers`. Each packs its library, and installs it outside of the checkout.

use std::process::Command;

use sekali_testkit::{free_port, require, run};

use crate::guide::Page;
use crate::research;
use crate::support::{Kind, ROOT, TestStore, pdo_dsn};

fn play(example: &str, env: &[(&'static str, String)]) -> Page {
    let (port, folder) = (free_port(), format!("{ROOT}/examples/handlers/{example}"));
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
