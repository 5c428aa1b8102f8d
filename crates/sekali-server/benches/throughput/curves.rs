//! Measures how long answers take at rising rates, until each receiver falls behind.

use std::path::Path;

use crate::chart::{self, Curve};
use crate::contender::{Contender, ContenderKind, Traffic};
use crate::error::Result;
use crate::event::{Ids, Shape};
use crate::harness::Harness;
use crate::load::Load;
use crate::part::{APPLY, Case};
use crate::peer::Kind;
use crate::quiet;
use crate::report::{Spread, heading, mark};
use crate::servers::Store;

const RATES: [f64; 12] = [
    125.0, 250.0, 500.0, 750.0, 1e3, 1.5e3, 2e3, 3e3, 4e3, 6e3, 8e3, 1e4,
];
/// A receiver has fallen behind if it applies less than this share of the rate.
const KEEPS_UP: f64 = 0.85;
const FILE: &str = "curves.svg";

/// Handlers are left out. Their results are recorded up to half a second late, which would look like falling behind.
#[rustfmt::skip]
const CASES: [Case; 4] = [
    Case::new("Express + PostgreSQL", ContenderKind::Peer(Kind::ExpressWithoutLock), Store::Postgres),
    Case::new("Sekali, upsert on PostgreSQL", APPLY, Store::Postgres),
    Case::new("PHP + MariaDB", ContenderKind::Peer(Kind::Php), Store::MariaDb),
    Case::new("Sekali, upsert on MariaDB", APPLY, Store::MariaDb),
];

/// Measures the cases in turn, and returns the section. The chart is written beside `page`.
pub(crate) async fn measure(harness: &mut Harness<'_>, page: Option<&Path>) -> Result<String> {
    let (mut results, mut is_disturbed) = (CASES.map(|_| Vec::new()), false);
    for round in 1..=harness.settings.rounds {
        for (case, rounds) in CASES.iter().zip(&mut results) {
            harness.check(case.who, case.store).await?;
            let db = harness.servers.create_database(case.store)?;
            quiet::wait(harness.settings.patience).await;
            let contender = Contender::start(case.who, &db, &mut harness.servers).await?;
            let before = contender.usage();
            let latencies = climb(&contender, harness).await?;
            is_disturbed |= before.until(&contender.usage()).is_disturbed;
            eprintln!("curves: round {round}: {}: {latencies:.1?} ms", case.name);
            rounds.push(latencies);
            drop(contender);
            db.remove();
        }
    }
    if let Some(page) = page.filter(|_| !is_disturbed) {
        let curves = CASES
            .iter()
            .zip(&results)
            .map(|(case, rounds)| curve(case, rounds));
        std::fs::write(
            page.with_file_name(FILE),
            chart::svg(&Vec::from_iter(curves)),
        )?;
    }
    Ok(format!(
        "{}![The 99th percentile of the time until an answer, at rising rates, for Sekali and its peers.]({FILE}){}\n",
        heading("Latency at rising rates", "curves"),
        mark(is_disturbed)
    ))
}

/// Returns the 99th percentile in milliseconds for each rate with which a receiver keeps up.
async fn climb(contender: &Contender, harness: &Harness<'_>) -> Result<Vec<f64>> {
    let within = harness.settings.within;
    let warm_up = Traffic {
        ids: Ids::Rising,
        shape: Shape::Document,
        duplicates: 0,
        within,
        first: 0,
    };
    let (_, mut sent) = contender.measure(warm_up).await?;
    let mut latencies = Vec::new();
    for rate in RATES {
        let load = Load {
            per_second: Some(rate),
            first: sent,
            ..Load::new(contender.address(), (rate * within.as_secs_f64()) as usize)
        };
        let began = std::time::Instant::now();
        let done = load.run().await?;
        sent += done.events;
        contender.wait_until_done().await?;
        if within.div_duration_f64(began.elapsed()) < KEEPS_UP {
            break;
        }
        latencies.push(done.latencies.quantile(0.99).as_secs_f64() * 1e3);
    }
    contender.count(sent, Some(sent)).await?;
    Ok(latencies)
}

/// Returns the medians, up to the last rate that most rounds have reached.
fn curve(case: &Case, rounds: &[Vec<f64>]) -> Curve {
    let median = |step: usize| {
        Spread::of(
            rounds
                .iter()
                .map(|round| round.get(step).copied().unwrap_or(f64::INFINITY)),
        )
        .median
    };
    Curve {
        name: case.name,
        is_peer: matches!(case.who, ContenderKind::Peer(_)),
        points: RATES
            .into_iter()
            .zip((0..).map(median))
            .take_while(|(_, ms)| ms.is_finite())
            .collect(),
    }
}
