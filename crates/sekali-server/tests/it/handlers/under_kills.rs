//! Shuffled events with duplicates, while the application, Sekali and the database are killed in
//! turn.
//!
//! `SEKALI_HANDLER_EVENTS` sets the number of events.

use std::collections::HashSet;
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde_json::json;

use super::conformance::receiver;
use super::stack::{App, SCHEMA, Stack, config};
use super::{SECRET, post};
use crate::support::{
    Connection, Database, Kind, Language, PATIENCE, Start, TestStore, asked, eventually, within,
};

const ENTITIES: usize = 50;
const SENDERS: usize = 4;

#[test]
#[ignore = "needs Node and PostgreSQL"]
fn in_node_on_postgres() {
    stays_right(Stack(Language::Node, "pg"), Kind::Postgres);
}

#[test]
#[ignore = "needs Go and MariaDB"]
fn in_go_on_mariadb() {
    stays_right(Stack(Language::Go, "database/sql"), Kind::MARIADB);
}

#[test]
#[ignore = "needs Rails and PostgreSQL"]
fn in_rails_on_postgres() {
    stays_right(Stack(Language::Ruby, "rails"), Kind::Postgres);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_go_on_postgres() {
        stays_right(Stack(Language::Go, "database/sql"), Kind::Postgres);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_rails_on_mariadb() {
        stays_right(Stack(Language::Ruby, "rails"), Kind::MARIADB);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_node_on_mysql() {
        stays_right(Stack(Language::Node, "drizzle"), Kind::MYSQL);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_php_on_postgres() {
        stays_right(Stack(Language::Php, "pdo"), Kind::Postgres);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_php_on_mysql() {
        stays_right(Stack(Language::Php, "pdo"), Kind::MYSQL);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_python_on_postgres() {
        stays_right(Stack(Language::Python, "django"), Kind::Postgres);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn in_python_on_mysql() {
        stays_right(Stack(Language::Python, "sqlalchemy-async"), Kind::MYSQL);
    }
}

/// Even numbers are payments of that amount, and odd ones are states that rise with their time.
///
/// The payments of every other entity are saved under its lock, and call a task.
fn event(number: usize) -> String {
    let at = jiff::Timestamp::from_second(1_700_000_000 + number as i64).unwrap();
    let (kind, entity) = (
        ["pay", "state.changed", "save", "state.changed"][number % 4],
        format!("e{:02}", number / 2 % ENTITIES),
    );
    let mails = Vec::from_iter((kind == "save").then_some("receipt"));
    json!({ "id": format!("evt-{number}"), "type": kind, "entity": entity, "at": at, "amount": number + 1, "state": number.to_string(), "owner": entity, "mails": mails }).to_string()
}

fn deliver(address: &str, body: &str) -> bool {
    let Ok(mut connection) = Connection::try_open(address) else {
        return false;
    };
    connection.write(
        format!(
            "POST /hooks/shop HTTP/1.1\r\nHost: test\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .as_bytes(),
    );
    connection.read().is_some_and(|reply| reply.status < 300)
}

fn stays_right(stack: Stack, kind: Kind) {
    let len = asked("SEKALI_HANDLER_EVENTS", 600);
    let kills = if len > 5000 { 12 } else { 3 };
    let mut database = Database::borrow(kind, &["node_a"]);
    let url = database.url("node_a");
    let rows = |value: &str| {
        Vec::from_iter((0..ENTITIES).map(|entity| format!("('e{entity:02}', {value})"))).join(", ")
    };
    let schema = format!(
        "{SCHEMA} insert into balances values {}; insert into states values {};",
        rows("0"),
        rows("''")
    );
    let settings = format!("{}\n[worker]\nlease = '4s'", config(0));
    let start = Start::new(&settings)
        .store(&format!("url = {url:?}"))
        .file("schema.sql", schema)
        .env("SEKALI_APP_SECRET", SECRET);
    let mut sekali = start.serve();
    let mut app = App::start(stack, &url);
    let text = sekali
        .start
        .read("sekali.toml")
        .replace("127.0.0.1:0/", &format!("{}/", app.address()));
    std::fs::write(
        sekali.folder().join("sekali.toml"),
        text.replace("setup = \"schema.sql\"\n", ""),
    )
    .unwrap();
    sekali.restart();

    let mut deliveries: Vec<usize> = (0..len)
        .chain((0..len / 5).map(|_| fastrand::usize(..len)))
        .collect();
    fastrand::shuffle(&mut deliveries);
    let (address, next) = (
        RwLock::new(sekali.address().to_owned()),
        AtomicUsize::new(0),
    );
    let patience = PATIENCE + Duration::from_millis(50) * len as u32;
    let handled = |database: &Database| database.count("select count(*) from ledger") as usize * 2;
    std::thread::scope(|scope| {
        for _ in 0..SENDERS {
            scope.spawn(|| {
                while let Some(number) = deliveries.get(next.fetch_add(1, SeqCst)) {
                    within(patience, "it is acknowledged", || {
                        deliver(&address.read().unwrap().clone(), &event(*number))
                    });
                }
            });
        }
        for kill in 0..kills {
            within(patience, "the handlers go on", || {
                handled(&database) > len * kill / (kills + 1)
            });
            match kill % 3 {
                0 => app.restart(),
                1 => {
                    sekali.restart();
                    sekali.address().clone_into(&mut address.write().unwrap());
                }
                _ => {
                    database.crash();
                    database.resume();
                }
            }
        }
    });
    let delivered = "select count(*) from webhook_outbox where processing_status = 'processed'";
    within(patience, "all are delivered", || {
        database.count(delivered) == len as i64
    });

    let expected = (0..ENTITIES).map(|entity| {
        let of_entity = |kind: usize| {
            (0..len).filter(move |number| number % 2 == kind && number / 2 % ENTITIES == entity)
        };
        format!(
            "{} {}",
            of_entity(0).map(|number| number + 1).sum::<usize>(),
            of_entity(1).max().unwrap()
        )
    });
    let found = database.lines("select concat(amount, ' ', state) from balances b join states s on s.id = b.id order by b.id");
    assert_eq!(found, Vec::from_iter(expected));
    assert_eq!(handled(&database), len);
    // A call that ran again has the same key, and so the same line.
    let lines = ["notified", "mailed"]
        .map(|name| std::fs::read_to_string(app.file(name)).unwrap())
        .concat();
    assert_eq!(HashSet::<&str>::from_iter(lines.lines()).len(), len / 2);
    let repeated = database
        .count("select count(*) from webhook_outbox where error_message like 'handled before%'");
    println!(
        "{stack:?} on {kind:?}: {len} events are right after {kills} kills; {repeated} reached their receipt again"
    );
}

/// The application has a pool of five, and its handlers use only its own client.
#[test]
#[ignore = "needs Node and PostgreSQL"]
fn a_backlog_leaves_the_application_its_pages_on_postgres() {
    const PURCHASES: usize = 1000;
    let database = TestStore::on(Kind::Postgres);
    let users = Vec::from_iter((0..ENTITIES).map(|user| format!("('u{user}', 0)"))).join(", ");
    database.run(&format!("{SCHEMA} insert into balances values {users}"));
    let mut app = App::start(Stack(Language::Node, "prisma"), &database.url);
    app.kill();
    let sekali = receiver(&(config(app.port) + "concurrency = 64")).serve();
    for number in 0..PURCHASES {
        let user = format!("u{}", number % ENTITIES);
        let event = json!({ "id": format!("evt-{number}"), "type": "save", "entity": user, "at": "2026-01-01T00:00:00Z", "amount": 100, "owner": user, "mails": [] });
        post(&sekali, "shop", &event);
    }
    let page = |app: &App| assert_eq!(Connection::open(&app.address()).get("/page").status, 200);

    // Events that stay in their handlers would take every connection.
    let held =
        Vec::from_iter((0..PURCHASES).map(|number| app.set(&format!("hold-inside-evt-{number}"))));
    app.restart();
    sekali
        .start
        .succeeds(&["messages", "redrive", "--all", "--to", "app"]);
    let has_begun = |number: &usize| app.file(&format!("at-inside-evt-{number}")).exists();
    eventually("a handler has begun", || {
        (0..PURCHASES).any(|number| has_begun(&number))
    });
    let first = (0..PURCHASES).find(has_begun).unwrap();
    std::fs::remove_file(app.file(&format!("hold-inside-evt-{first}"))).unwrap();
    eventually("two more have begun", || {
        (0..PURCHASES).filter(has_begun).count() >= 3
    });
    (0..20).for_each(|_| page(&app));
    drop(held);

    let delivered = "select count(*) from webhook_outbox where processing_status = 'processed'";
    within(PATIENCE * 2, "all are delivered", || {
        page(&app);
        sekali.count(delivered, &[]) == PURCHASES as i64
    });
    assert_eq!(
        database.query("select distinct amount from balances"),
        (100 * PURCHASES / ENTITIES).to_string()
    );
}
