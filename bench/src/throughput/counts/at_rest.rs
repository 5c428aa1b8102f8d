//! Counts the bytes that an event keeps on PostgreSQL if it arrives alone, as most do.
//!
//! The figure is the growth of the tables with their indexes over many events. PostgreSQL uses the
//! space of a row's former version again only after a vacuum. Its own would come at most once a
//! minute, so this runs one at about the same share of dead rows.

use sekali_model::clock::Clock;

use super::table;
use crate::error::Result;
use crate::event::{ENTITIES, Event, Ids, Shape};
use crate::harness::Harness;
use crate::product::{Mode, Product};
use crate::request::{Connection, Signer};
use crate::servers::Store;
use crate::session::Session;

/// The events that are sent first. They create the entities, and each table's first pages.
const FIRST_EVENTS: usize = 500;
const COUNTED_EVENTS: usize = 2000;
const EVENTS_PER_VACUUM: usize = 250;

/// The columns of the result, with the tables that each adds up. They follow the retention periods.
const GROUPS: [(&str, &str); 6] = [
    ("all", "webhook_.*"),
    ("key", "webhook_(inbox|positions)"),
    ("body", "webhook_payloads"),
    ("delivery and attempt", "webhook_(deliveries|attempts)"),
    ("message", "webhook_outbox(_attempts)?"),
    ("entity", "webhook_(entities|origins)"),
];

/// Measures the cases, and returns their table.
pub(super) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let handlers = Mode::Handlers(super::application::start().await?);
    let cases = [
        ("upsert, 1 KB", Mode::Apply, FIRST_EVENTS),
        ("new entity, 1 KB", Mode::Apply, ENTITIES),
        ("handler, 1 KB", handlers, FIRST_EVENTS),
    ];

    let mut rows = String::new();
    for (name, mode, entities) in cases {
        if !harness.settings.includes(&format!("{name} at rest")) {
            continue;
        }
        eprintln!("counts: {name} at rest");
        let db = harness.servers.create_database(Store::Postgres)?;
        let bytes = count(&Product::start(mode, db.clone(), 0)?, entities).await?;
        rows += &format!("| {name} | {} |\n", bytes.join(" | "));
        db.remove();
    }

    let columns = [["what"].as_slice(), &GROUPS.map(|(title, _)| title)].concat();
    Ok(table("Bytes at rest on PostgreSQL", &columns, &rows))
}

/// Sends events about this many entities one by one, and returns the bytes of one event in each
/// group.
async fn count(product: &Product, entities: usize) -> Result<Vec<String>> {
    const QUEUED: &str = "select count(*) from webhook_parcels";
    let signer = Signer::new(Shape::Document)?;
    let mut connection = Connection::open(product.address).await?;
    let (mut session, mut request) = (product.session()?, Vec::new());

    let mut before = Vec::new();
    for sent in 1..=FIRST_EVENTS + COUNTED_EVENTS {
        let number = sent / entities * ENTITIES + sent % entities;
        let event = Event::new(number, Ids::Random, Shape::Document);
        signer.write(&mut request, &event, Clock::System.now_ms());
        connection.exchange(&request).await?;
        session.wait_for_zero(QUEUED).await?;

        if sent % EVENTS_PER_VACUUM == 0 {
            product.wait_until_done().await?;
            session.run("vacuum")?;
        }
        if sent == FIRST_EVENTS {
            before = sizes(&mut session)?;
        }
    }
    product.count(FIRST_EVENTS + COUNTED_EVENTS, None)?;

    let per_event =
        |(after, before): (f64, f64)| format!("{:.0}", (after - before) / COUNTED_EVENTS as f64);
    Ok(sizes(&mut session)?
        .into_iter()
        .zip(before)
        .map(per_event)
        .collect())
}

fn sizes(session: &mut Session) -> Result<Vec<f64>> {
    let size = |(_, tables)| {
        let sql = format!(
            "select sum(pg_total_relation_size(oid)) from pg_class where relname ~ '^{tables}$' and relkind = 'r'"
        );
        Ok(session.number(&sql)? as f64)
    };
    GROUPS.into_iter().map(size).collect()
}
