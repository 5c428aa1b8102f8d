//! Counts the round trips that each library adds to an event with one `latest` handler.
//!
//! The handler is empty, so all that the application sends to its database is the library's,
//! `begin` and `commit` included.

use super::table;
use crate::error::Result;
use crate::event::ENTITIES;
use crate::harness::Harness;
use crate::load::Load;
use crate::peer::{Kind, Language, Peer};
use crate::product::{Mode, Product};
use crate::servers::{BenchDatabase, Servers, Store};

const LIBRARIES: [(&str, Language); 3] = [
    ("TypeScript, with pg or mysql2", Language::TypeScript),
    ("Python, with psycopg or PyMySQL", Language::Python),
    ("PHP, with PDO", Language::Php),
];

/// Measures each library on two databases, and returns the table.
pub(super) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let mut rows = String::new();
    for (name, language) in LIBRARIES {
        if !harness.settings.includes(&format!("library {name}")) {
            continue;
        }
        eprintln!("counts: library {name}");
        let on_postgres = count(language, Store::Postgres, &mut harness.servers).await?;
        let on_mariadb = count(language, Store::MariaDb, &mut harness.servers).await?;
        rows += &format!("| {name} | {on_postgres} | {on_mariadb} |\n");
    }

    let columns = ["library", "PostgreSQL", "MariaDB"];
    Ok(table("Round trips of a library", &columns, &rows))
}

/// Returns the round trips for a new entity or for a known one, whichever are more.
async fn count(language: Language, store: Store, servers: &mut Servers) -> Result<usize> {
    let db = servers.create_database(store)?;
    let (proxy, url) = db.record(db.on_server()?.port()?)?;
    let application =
        Peer::start_at(Kind::EmptyHandler(language), db.clone(), &url, servers).await?;
    let mode = Mode::Handlers(application.address.port());
    let product = Product::start(mode, BenchDatabase::File, 0)?;

    // The first event only opens the application's connection.
    // The third is a newer one of the second's entity.
    let events = [0, 1, ENTITIES + 1];
    let mut round_trips = Vec::new();
    for first in events {
        proxy.take_transcript();
        let load = Load {
            first,
            ..Load::new(product.address, 1)
        };
        load.run().await?;
        product.wait_until_done().await?;
        round_trips.push(proxy.take_transcript().round_trips);
    }
    application.count(events.len())?;

    drop(application);
    db.remove();
    Ok(round_trips[1].max(round_trips[2]))
}
