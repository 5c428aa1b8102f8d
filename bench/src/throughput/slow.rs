//! Measures slow effects, simulated by a trigger on the user's table.
//! The workers should stay fully used, and one source should not wait for another.

use std::time::Duration;

use crate::contender::Figures;
use crate::error::Result;
use crate::event::{ENTITIES, source};
use crate::harness::Harness;
use crate::load::Load;
use crate::product::{Mode, Product, WORKERS};
use crate::quiet;
use crate::report::{Fact, Row, Section};
use crate::servers::{BenchDatabase, Store};

const EFFECT: Duration = Duration::from_millis(50);
/// Deliveries per second to the fast source.
const LIGHT_RATE: f64 = 50.0;

/// Measures the rate of slow events against the workers' theoretical maximum.
pub(crate) async fn effects(harness: &mut Harness<'_>, section: &mut Section) -> Result<()> {
    let possible = WORKERS as f64 / EFFECT.as_secs_f64();
    for store in [Store::Postgres, Store::MariaDb] {
        let (db, product) = start(harness, store, Mode::Apply).await?;
        let events = slow_events(harness, 1, ENTITIES);
        slow_down(&db, events);
        let before = product.usage();
        let done = Load::new(product.address, events).run().await?;
        product.wait_until_done().await?;
        let used = before.until(&product.usage());
        let figures = Figures::new(&used, events, &done.latencies);
        let again = "select sum(attempts) - count(*) from webhook_inbox";
        let again = product.session()?.number(again)?;
        let name = format!("{}, effects of 50 ms", store.title());
        for (what, value) in [
            (
                "rate ÷ (workers ÷ time of an effect)",
                figures.rate / possible,
            ),
            ("attempts beyond the first", again as f64),
        ] {
            section.facts.push(Fact {
                name: format!("{name}: {what}"),
                values: vec![value],
                is_disturbed: figures.is_disturbed,
            });
        }
        section.rows.push(Row::once(name, figures));
        drop(product);
        db.remove();
    }
    Ok(())
}

/// Measures how long one source's events wait while another has a backlog of slow ones.
pub(crate) async fn neighbours(harness: &mut Harness<'_>, section: &mut Section) -> Result<()> {
    for store in [Store::Postgres, Store::MariaDb] {
        let (db, product) = start(harness, store, Mode::ApplyMany).await?;
        // The backlog lasts twice as long as the fast source is measured.
        let slow = slow_events(harness, 2, ENTITIES / 2);
        slow_down(&db, slow);
        Load::new(product.address, slow).run().await?;
        let light = Load {
            first: slow,
            sources: 1..2,
            per_second: Some(LIGHT_RATE),
            within: Some(harness.settings.within),
            ..Load::new(product.address, ENTITIES / 2)
        };
        let before = product.usage();
        let done = light.run().await?;
        let used = before.until(&product.usage());
        product.wait_until_done().await?;
        let events = slow + done.events;
        product.count(events, Some(events))?;
        section.facts.push(Fact {
            name: format!(
                "{}, beside a source with {slow} slow effects: p99 from received to processed, ms",
                store.title()
            ),
            values: vec![waited_ms(&product, done.events)?],
            is_disturbed: used.is_disturbed,
        });
        drop(product);
        db.remove();
    }
    Ok(())
}

/// Returns the second source's p99 time from received to processed, in milliseconds.
fn waited_ms(product: &Product, events: usize) -> Result<f64> {
    let waited = format!(
        "select processed_at - received_at from webhook_inbox where source = '{}' order by 1 desc limit 1 offset {}",
        source(1),
        events / 100
    );
    Ok(product.session()?.number(&waited)? as f64)
}

async fn start(
    harness: &mut Harness<'_>,
    store: Store,
    mode: Mode,
) -> Result<(BenchDatabase, Product)> {
    let db = harness.servers.create_database(store)?;
    quiet::wait(harness.settings.patience).await;
    let product = Product::start(mode, db.clone(), 0)?;
    Ok((db, product))
}

/// Returns how many slow events keep the workers busy for `times` rounds, up to `most`.
fn slow_events(harness: &Harness<'_>, times: u32, most: usize) -> usize {
    let busy = harness.settings.within * times * WORKERS as u32;
    ((busy.as_secs_f64() / EFFECT.as_secs_f64()) as usize).min(most)
}

/// Slows down the effects of events numbered under `below`.
/// Each has its own entity, so each fires the insert trigger once.
fn slow_down(db: &BenchDatabase, below: usize) {
    let seconds = EFFECT.as_secs_f64();
    let sql = match db {
        BenchDatabase::MySql(_) => format!(
            "create trigger take_a_while before insert on research_documents for each row
            do sleep(if(new.current_source_version < {below}, {seconds}, 0))"
        ),
        _ => format!(
            "create function take_a_while() returns trigger language plpgsql as $$
            begin perform pg_sleep({seconds}); return new; end $$;
            create trigger take_a_while before insert on research_documents for each row
            when (new.current_source_version < {below}) execute function take_a_while()"
        ),
    };
    db.sql(&sql);
}
