//! Compares Sekali on one store with the ceiling. It measures admission and apply rates, latency at
//! half load, the rate with a full inbox, and memory after a million events.

use std::time::Duration;

use crate::contender::Figures;
use crate::error::Result;
use crate::event::Ids;
use crate::load::Load;
use crate::product::{Mode, Product};
use crate::report::{self, Row};
use crate::servers::{BenchDatabase, Servers, Store};
use crate::{ceiling, quiet};

/// The command-line options of this benchmark.
pub(crate) struct Options {
    pub(crate) requests: usize,
    pub(crate) rounds: usize,
    /// How long a measurement waits for a quiet machine.
    pub(crate) patience: Duration,
    /// Rows to prefill for the full-inbox run. 0 skips that run.
    pub(crate) keys: u64,
    /// Whether a million events are sent for the memory figure.
    pub(crate) million: bool,
    /// If set, only the latency at this rate is measured.
    pub(crate) half: Option<f64>,
    pub(crate) store: Store,
}

const KINDS: [(&str, Mode, Ids); 4] = [
    ("admitted, rising ids", Mode::Admit, Ids::Rising),
    ("admitted, random ids", Mode::Admit, Ids::Random),
    ("applied, rising ids", Mode::Apply, Ids::Rising),
    ("applied, random ids", Mode::Apply, Ids::Random),
];

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut servers = Servers::default();
    if let Some(rate) = options.half {
        return half_load(rate, servers.create_database(options.store)?).await;
    }
    let mut ceiling = Row::new("ceiling: verify and answer");
    let mut rows = KINDS.map(|(name, ..)| Row::new(name));
    for round in 0..options.rounds {
        quiet::wait(options.patience).await;
        ceiling.rounds.push(bare(options.requests, round).await?);
        for ((_, mode, ids), row) in KINDS.iter().zip(&mut rows) {
            let db = servers.create_database(options.store)?;
            quiet::wait(options.patience).await;
            let product = Product::start(*mode, db.clone(), 0)?;
            let figures = applied(&product, options.requests, *ids).await?;
            row.rounds.push(figures);
            drop(product);
            db.remove();
        }
        ceiling.rounds.push(bare(options.requests, round).await?);
    }
    println!(
        "{:<34} {:>9}/s  {:>6}   (min..max), µs per event in the receiver and in the database; † disturbed",
        "what", "median", "share"
    );
    let most = ceiling.spread(|figures| figures.rate).median;
    print_row(&ceiling, most);
    rows.iter().for_each(|row| print_row(row, most));
    let rates = rows.map(|row| row.spread(|figures| figures.rate).median);
    if options.keys > 0 {
        full_inbox(options, &rates, &mut servers).await?;
    }
    half_load(rates[3] / 2.0, servers.create_database(options.store)?).await?;
    if options.million {
        memory().await?;
    }
    Ok(())
}

async fn bare(requests: usize, round: usize) -> Result<Figures> {
    let ceiling = ceiling::Ceiling::start()?;
    let load = Load {
        first: round * requests,
        ..Load::new(ceiling.address, requests)
    };
    let before = ceiling.usage();
    let done = load.run().await?;
    let used = before.until(&ceiling.usage());
    Ok(Figures::new(&used, requests, &done.latencies))
}

/// Measures until every event is admitted, and also applied if the mode applies events.
async fn applied(product: &Product, requests: usize, ids: Ids) -> Result<Figures> {
    let load = Load {
        ids,
        ..Load::new(product.address, requests)
    };
    let before = product.usage();
    let done = load.run().await?;
    product.wait_until_done().await?;
    let used = before.until(&product.usage());
    product.count(requests, Some(requests))?;
    Ok(Figures::new(&used, requests, &done.latencies))
}

/// Compares a full inbox with an empty one.
async fn full_inbox(options: &Options, empty: &[f64], servers: &mut Servers) -> Result<()> {
    println!("share of the rate with an empty inbox:");
    for (kind, ids) in [(0, Ids::Rising), (1, Ids::Random)] {
        let db = servers.create_database(options.store)?;
        let product = Product::start(Mode::Admit, db.clone(), options.keys)?;
        let figures = applied(&product, options.requests, ids).await?;
        let name = format!("{}, {} keys", KINDS[kind].0, options.keys);
        print_row(&Row::once(name, figures), empty[kind]);
        drop(product);
        db.remove();
    }
    Ok(())
}

/// Measures latency at a fixed rate, counted from each request's scheduled time.
async fn half_load(per_second: f64, db: BenchDatabase) -> Result<()> {
    let product = Product::start(Mode::Apply, db, 0)?;
    let load = Load {
        ids: Ids::Random,
        per_second: Some(per_second),
        ..Load::new(product.address, (per_second * 5.0) as usize)
    };
    let latencies = load.run().await?.latencies;
    let [median, p99] = [0.5, 0.99].map(|share| latencies.quantile(share));
    let longest = latencies.longest();
    println!(
        "at half load ({per_second:.0}/s, applied): median {median:.1?}, 99 % {p99:.1?}, longest {longest:.1?}"
    );
    Ok(())
}

async fn memory() -> Result<()> {
    let product = Product::start(Mode::Apply, BenchDatabase::File, 0)?;
    let load = Load {
        ids: Ids::Random,
        ..Load::new(product.address, 1_000_000)
    };
    load.run().await?;
    product.wait_until_done().await?;
    let bytes = product.usage().resident_bytes;
    println!("after a million events: {} MB resident", bytes / 1_000_000);
    Ok(())
}

fn print_row(row: &Row, most: f64) {
    let rate = row.spread(|figures| figures.rate);
    let [server, store] = [row.spread(|f| f.receiver), row.spread(|f| f.servers)];
    println!(
        "{:<34} {:>9.0}/s  {:>5.1}%   ({:.0}..{:.0}), {:.1} and {:.1}{}",
        row.name,
        rate.median,
        100.0 * rate.median / most,
        rate.min,
        rate.max,
        server.median,
        store.median,
        report::mark(row.is_disturbed())
    );
}
