//! Measures how fast workers drain a backlog, and the latency of new deliveries meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::compare::Comparison;
use crate::contender::Figures;
use crate::load::Load;
use crate::product::{Mode, Product};
use crate::report::{Fact, Row, Section};
use crate::servers::Store;
use crate::{Result, quiet};

/// Deliveries per second while the backlog drains.
const LIGHT: f64 = 300.0;

/// Measures the full backlog, and a twentieth of it for comparison.
pub(crate) async fn measure(comparison: &mut Comparison<'_>, section: &mut Section) -> Result<()> {
    for store in [Store::Postgres, Store::MariaDb] {
        let all = comparison.settings.backlog;
        for waiting in [all / 20, all] {
            let figures = drained(comparison, store, waiting).await?;
            let name = format!("{}, {waiting} that waited", store.title());
            if waiting == all {
                section.facts.push(Fact {
                    name: format!("{name}: p99 of answers meanwhile, ms"),
                    values: vec![figures.p99],
                    at_most: Some(50.0),
                    is_disturbed: figures.is_disturbed,
                });
            }
            section.rows.push(Row::once(name, figures));
        }
    }
    Ok(())
}

/// Admits events without workers, then starts the workers under a light load. The rate counts only the backlog.
async fn drained(comparison: &mut Comparison<'_>, store: Store, waiting: usize) -> Result<Figures> {
    eprintln!("{store:?}: admit {waiting} events");
    let place = comparison.servers.place(store)?;
    let mut product = Product::start(Mode::Admit, place.clone(), 0)?;
    let before = Load::new(product.address, waiting).run().await?;
    product.count(before.events, Some(before.deliveries()))?;
    quiet::wait(comparison.settings.patience).await;
    product.start_workers()?;
    let (usage, stop) = (product.usage(), Arc::new(AtomicBool::new(false)));
    let light = Load {
        first: waiting,
        per_second: Some(LIGHT),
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
    place.remove();
    let figures = Figures::new(&used, waiting, &light.latencies);
    eprintln!("{store:?}: {waiting} events: {:.0}/s", figures.rate);
    Ok(figures)
}
