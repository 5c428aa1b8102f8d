//! Counts what an event and an idle node cost.
//! Unlike times, counts do not vary with the machine's speed.
//!
//! The receiver is the unchanged binary, so `SEKALI` can name any release. Each case runs twice:
//! once for the counts of the database, and once under Callgrind, which would slow it down until
//! polls fall into every round.

use crate::error::Result;
use crate::event::Shape;
use crate::harness::Harness;
use crate::product::Mode;
use crate::report::heading;
use crate::servers::Store;

mod application;
mod at_rest;
mod callgrind;
mod cost;
mod database;
mod idle;
mod libraries;
mod rounds;

use cost::{Cost, Count};
use rounds::{Case, Pass, Subject, Work};

const STORES: [Store; 4] = [Store::Postgres, Store::MariaDb, Store::MySql, Store::Sqlite];

fn cases(application: u16) -> [Case; 6] {
    let case = |name, mode, shape, work| Case {
        name,
        mode,
        shape,
        work,
    };
    [
        case("upsert, 1 KB", Mode::Apply, Shape::Document, Work::Update),
        case(
            "new entity, 1 KB",
            Mode::Apply,
            Shape::Document,
            Work::Create,
        ),
        case("upsert, 8 KB", Mode::Presets, Shape::Shopify, Work::Update),
        case(
            "order, five items",
            Mode::Orders,
            Shape::Order,
            Work::Update,
        ),
        case(
            "handler",
            Mode::Handlers(application),
            Shape::Document,
            Work::Update,
        ),
        case(
            "waiting, one retry",
            Mode::Orders,
            Shape::Order,
            Work::Retry,
        ),
    ]
}

/// Runs all counts, and returns the section.
pub(crate) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let tables = [
        idle::measure(harness).await?,
        at_rest::measure(harness).await?,
        libraries::measure(harness).await?,
        count_events(harness).await?,
    ];
    Ok(tables.concat())
}

/// Formats a table under its heading. A table without rows, as after `--only`, is left out.
fn table(title: &str, columns: &[&str], rows: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let rule = " --- |".repeat(columns.len());
    let columns = columns.join(" | ");
    format!(
        "{}| {columns} |\n|{rule}\n{rows}\n",
        heading(title, "counts")
    )
}

/// Counts every case on every database, and returns a table for each database.
async fn count_events(harness: &mut Harness<'_>) -> Result<String> {
    let cases = cases(application::start().await?);
    let mut text = String::new();
    for store in STORES {
        let mut rows = String::new();
        for case in &cases {
            let name = format!("{} on {}", case.name, store.title());
            if harness.settings.includes(&name) {
                eprintln!("counts: {name}");
                rows += &count(harness, case, store).await?;
            }
        }
        let columns = [
            ["what", "in a batch of"].as_slice(),
            &Count::ALL.map(Count::title),
        ]
        .concat();
        text += &table(&format!("One event on {}", store.title()), &columns, &rows);
    }
    Ok(text)
}

/// Returns a case's rows for an event that is alone, and for one in a full batch.
async fn count(harness: &mut Harness<'_>, case: &Case, store: Store) -> Result<String> {
    let mut costs = [1, case.batch_len()].map(|len| (len, Cost::default()));
    let passes: &[Pass] = match store {
        Store::Sqlite => &[Pass::Receiver],
        _ => &[Pass::Database, Pass::Receiver],
    };
    for pass in passes {
        let db = harness.servers.create_database(store)?;
        let mut subject = Subject::start(case, *pass, &db).await?;
        for (len, cost) in &mut costs {
            cost.keep_least(subject.count(*len).await?);
        }
        subject.end()?;
        db.remove();
    }
    let row =
        |(len, cost): (usize, Cost)| format!("| {} | {len} | {} |\n", case.name, cost.cells(len));
    Ok(costs.map(row).concat())
}
