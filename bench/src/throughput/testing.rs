//! Measures how long `sekali test` takes for all orders of six events, and how one order's cost
//! grows with ten times as many.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::paths::sekali_binary;
use crate::quiet;
use crate::report::{Spread, heading};
use crate::servers::{BenchDatabase, Servers, Store};

const STORES: [Store; 3] = [Store::Sqlite, Store::Postgres, Store::MariaDb];

/// The tables of a billing application.
/// Each subscription looks its customer up, and has a row for each item.
const SCHEMA: &str = "
    create table customers (id SERIAL, stripe_id varchar(64) not null unique, email varchar(254));
    create table subscriptions (id SERIAL, stripe_id varchar(64) not null unique, status varchar(32) not null, customer_id integer not null,
        foreign key (customer_id) references customers (id) DEFERRED);
    create table subscription_items (id SERIAL, stripe_id varchar(64) not null unique, quantity integer, subscription_id integer not null,
        foreign key (subscription_id) references subscriptions (id) DEFERRED);";

/// Measures each store in turn, and returns the section.
pub(crate) async fn measure(rounds: usize, patience: Duration) -> Result<String> {
    let mut servers = Servers::default();
    let mut text = heading("The orders of a subscription's events", "testing")
        + "| database | all 720 orders of 6 events, s | one order of 6, ms | one order of 60, ms | 60 ÷ 6 |\n| --- | --- | --- | --- | --- |\n";
    for store in STORES {
        let (folder, db) = (tempfile::tempdir()?, servers.create_database(store)?);
        let url = prepare(folder.path(), &db)?;
        let mut samples = Vec::new();
        for round in 1..=rounds {
            eprintln!("testing: round {round}: {}", store.title());
            quiet::wait(patience).await;
            samples.push([
                test(folder.path(), &url, "6.jsonl")?,
                test(folder.path(), &url, "60.jsonl")?,
            ]);
        }
        let column = |value: fn(&[Timed; 2]) -> f64| Spread::of(samples.iter().map(value)).text(1);
        let cells = [
            column(|[few, _]| few.seconds),
            column(|[few, _]| few.ms_per_order()),
            column(|[_, many]| many.ms_per_order()),
            column(|[few, many]| many.ms_per_order() / few.ms_per_order()),
        ];
        writeln!(text, "| {} | {} |", store.title(), cells.join(" | "))?;
        db.remove();
    }
    Ok(text)
}

/// One run of the command, from its start to its exit.
struct Timed {
    seconds: f64,
    orders: f64,
}

impl Timed {
    fn ms_per_order(&self) -> f64 {
        self.seconds * 1000.0 / self.orders
    }
}

/// Creates the tables, the configuration and the events. Returns the database's URL.
fn prepare(folder: &Path, db: &BenchDatabase) -> Result<String> {
    let (url, serial, deferred) = match db {
        BenchDatabase::File => (
            "sqlite:app.db",
            "integer primary key",
            "deferrable initially deferred",
        ),
        BenchDatabase::Postgres(db) => (
            &*db.url,
            "serial primary key",
            "deferrable initially deferred",
        ),
        BenchDatabase::MySql(db) => (&*db.url, "integer auto_increment primary key", ""),
    };
    let schema = SCHEMA
        .replace("SERIAL", serial)
        .replace("DEFERRED", deferred);
    match db {
        BenchDatabase::File => {
            rusqlite::Connection::open(folder.join("app.db"))?.execute_batch(&schema)?
        }
        BenchDatabase::Postgres(_) | BenchDatabase::MySql(_) => drop(db.sql(&schema)),
    }
    sekali(
        folder,
        &format!("init --preset stripe --store {url} --table customers"),
    )?;
    sekali(folder, "init --add --table subscriptions")?;
    let story = sekali(
        folder,
        "send --source stripe --scenario subscription --print",
    )?;
    let of_customer = |number| {
        story
            .replace("_Example", &format!("_{number}_"))
            .replace("evt_", &format!("evt_{number}"))
    };
    std::fs::write(folder.join("6.jsonl"), of_customer(0))?;
    std::fs::write(
        folder.join("60.jsonl"),
        (0..10).map(of_customer).collect::<String>(),
    )?;
    Ok(url.to_owned())
}

fn test(folder: &Path, url: &str, events: &str) -> Result<Timed> {
    let began = Instant::now();
    let report: serde_json::Value = serde_json::from_str(&sekali(
        folder,
        &format!("test --database {url} --json {events}"),
    )?)?;
    report["rows"]
        .get("subscription_items")
        .ok_or("the events wrote no items")?;
    Ok(Timed {
        seconds: began.elapsed().as_secs_f64(),
        orders: report["orders"]
            .as_f64()
            .ok_or("the report has no orders")?,
    })
}

/// Runs a command that has to succeed, and returns its output.
fn sekali(folder: &Path, arguments: &str) -> Result<String> {
    let mut command = Command::new(sekali_binary());
    command.args(arguments.split(' ')).current_dir(folder);
    let output = command
        .env("STRIPE_WEBHOOK_SECRET", "whsec_fake_for_a_benchmark")
        .output()?;
    if !output.status.success() {
        return Err(format!(
            "sekali {arguments}: {}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        )
        .into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
