//! Measures how fast workers drain a backlog, and the latency of new deliveries meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::contender::Figures;
use crate::error::Result;
use crate::harness::Harness;
use crate::load::Load;
use crate::product::{Mode, Product};
use crate::quiet;
use crate::report::{Fact, Row, Section};
use crate::servers::Store;

/// Deliveries per second while the backlog drains.
const LIGHT_RATE: f64 = 300.0;

/// Measures the full backlog, and a twentieth of it for comparison.
pub(crate) async fn measure(harness: &mut Harness<'_>, section: &mut Section) -> Result<()> {
    for store in [Store::Postgres, Store::MariaDb] {
        let all = harness.settings.backlog;
        for waiting in [all / 20, all] {
            let figures = drained(harness, store, waiting).await?;
            let name = format!("{}, {waiting} that waited", store.title());
            if waiting == all {
                section.facts.push(Fact {
                    name: format!("{name}: p99 of answers meanwhile, ms"),
                    values: vec![figures.p99],
                    is_disturbed: figures.is_disturbed,
                });
            }
            section.rows.push(Row::once(name, figures));
        }
    }
    Ok(())
}

/// Admits events without workers, then starts the workers under a light load.
/// The rate counts only the backlog.
async fn drained(harness: &mut Harness<'_>, store: Store, waiting: usize) -> Result<Figures> {
    eprintln!("{store:?}: admit {waiting} events");
    let db = harness.servers.create_database(store)?;
    let mut product = Product::start(Mode::Admit, db.clone(), 0)?;
    let before = Load::new(product.address, waiting).run().await?;
    product.count(before.events, Some(before.deliveries()))?;
    quiet::wait(harness.settings.patience).await;
    product.start_workers()?;
    let (usage, stop) = (product.usage(), Arc::new(AtomicBool::new(false)));
    let light = Load {
        first: waiting,
        per_second: Some(LIGHT_RATE),
        stop: stop.clone(),
        ..Load::new(product.address, usize::MAX)
    };
    let drain = async {
        let done = product.wait_until_done().await;
        let used = usage.until(&product.usage());
        stop.store(true, Ordering::Relaxed);
        done.map(|()| used)
    };
    let (light, used) = tokio::join!(light.run(), drain);
    let (light, used) = (light?, used?);
    product.wait_until_done().await?;
    let events = waiting + light.events;
    product.count(events, Some(events))?;
    drop(product);
    db.remove();
    let figures = Figures::new(&used, waiting, &light.latencies);
    eprintln!("{store:?}: {waiting} events: {:.0}/s", figures.rate);
    Ok(figures)
}
