//! Shuffled events with duplicates, while the application, Sekali and the database are killed in turn.
//!
//! `SEKALI_HANDLER_EVENTS` sets the number of events.

use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde_json::json;

use super::SECRET;
use super::stack::{App, SCHEMA, Stack, config};
use crate::support::{Connection, Database, Kind, Language, PATIENCE, Start, asked, within};

const ENTITIES: usize = 50;
const SENDERS: usize = 4;

macro_rules! languages {
    ($($name:ident: $language:ident $postgres:literal $mysql:literal;)*) => {
        $(mod $name {
            use super::{Kind, Language, Stack, stays_right};
            #[test] fn on_postgres() { stays_right(Stack(Language::$language, $postgres), Kind::Postgres); }
            #[test] fn on_mysql() { stays_right(Stack(Language::$language, $mysql), Kind::MYSQL); }
        })*
    };
}

languages! {
    in_node: Node "pg" "drizzle";
    in_php: Php "pdo" "pdo";
    in_python: Python "django" "sqlalchemy-async";
}

/// Even numbers are payments of that amount, and odd ones are states that rise with their time.
fn event(number: usize) -> String {
    let at = jiff::Timestamp::from_second(1_700_000_000 + number as i64).unwrap();
    let (kind, entity) = (
        ["pay", "state.changed"][number % 2],
        format!("e{:02}", number / 2 % ENTITIES),
    );
    json!({ "id": format!("evt-{number}"), "type": kind, "entity": entity, "at": at, "amount": number + 1, "state": number.to_string() }).to_string()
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
    let patience = PATIENCE * 4 + Duration::from_millis(50) * len as u32;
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
    let notified = std::fs::read_to_string(app.file("notified")).unwrap();
    assert_eq!(
        std::collections::HashSet::<&str>::from_iter(notified.lines()).len(),
        len / 2
    );
    let repeated = database
        .count("select count(*) from webhook_outbox where error_message like 'handled before%'");
    println!(
        "{stack:?} on {kind:?}: {len} events are right after {kills} kills; {repeated} reached their receipt again"
    );
}
