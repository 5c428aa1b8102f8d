//! Measures what users run: providers' bodies through their presets, and an application behind
//! Sekali.

use std::time::{Duration, Instant};

use sekali_model::clock::Clock;

use crate::contender::{Contender, ContenderKind, Figures, Traffic};
use crate::disk::{bytes_at_rest, bytes_written};
use crate::error::Result;
use crate::event::{ENTITIES, Event, Ids, Shape};
use crate::harness::Harness;
use crate::latencies::Latencies;
use crate::load::Load;
use crate::part::APPLY;
use crate::peer::Kind;
use crate::product::Mode;
use crate::quiet;
use crate::report::{Row, Spread, heading, mark, stolen_note};
use crate::request::{Connection, Signer};
use crate::servers::Store;

/// How long single events are followed to their rows.
const FOLLOW_FOR: Duration = Duration::from_secs(2);
const FOLLOW_PAUSE: Duration = Duration::from_millis(10);
/// Followed events are numbered from here, so that each is the newest of its entity.
const FOLLOWED_FROM: usize = 1000 * ENTITIES;

struct Case {
    name: &'static str,
    who: ContenderKind,
    shape: Shape,
    store: Store,
    /// The names of the handwritten handlers that it is compared with.
    peers: Peers,
}

/// A handler without a lock in Redis, and the same with one.
type Peers = [Option<&'static str>; 2];

const fn case(name: &'static str, who: ContenderKind, shape: Shape, peers: Peers) -> Case {
    Case {
        name,
        who,
        shape,
        store: Store::Postgres,
        peers,
    }
}

const EXPRESS: ContenderKind = ContenderKind::Peer(Kind::ExpressWithoutLock);
const WITH_REDIS: ContenderKind = ContenderKind::Peer(Kind::ExpressWithLock);
const PHP: ContenderKind = ContenderKind::Peer(Kind::Php);
const QUEUE: ContenderKind = ContenderKind::Peer(Kind::ExpressQueue);
const LIMIT: ContenderKind = ContenderKind::Peer(Kind::Limit);
const UPSERT: ContenderKind = ContenderKind::Product(Mode::Presets);
const UNCOMPRESSED: ContenderKind = ContenderKind::Product(Mode::PresetsUncompressed);
const HANDLERS: ContenderKind = ContenderKind::Handlers;
const FORWARD: ContenderKind = ContenderKind::Forward;

const NO_PEER: Peers = [None, None];
const SMALL: Peers = [Some("Express, 1 KB"), Some("Express + Redis, 1 KB")];
const LARGE: Peers = [Some("Express, 8 KB"), Some("Express + Redis, 8 KB")];
const ON_MARIADB: Peers = [Some("PHP + MariaDB, 1 KB"), None];

/// The case whose share of the limit is published, and that limit.
const SHARE_OF_LIMIT: [&str; 2] = ["upsert, 1 KB", "the limit, 1 KB"];

#[rustfmt::skip]
const CASES: [Case; 19] = [
    case("Express, 1 KB", EXPRESS, Shape::Document, NO_PEER),
    case("Express + Redis, 1 KB", WITH_REDIS, Shape::Document, NO_PEER),
    case("Express + pg-boss, 1 KB", QUEUE, Shape::Document, SMALL),
    case("upsert, 1 KB", UPSERT, Shape::Document, SMALL),
    case("the limit, 1 KB", LIMIT, Shape::Document, SMALL),
    case("handlers, 1 KB", HANDLERS, Shape::Document, SMALL),
    case("synchronous forward, 1 KB", FORWARD, Shape::Document, SMALL),
    case("Express, 8 KB", EXPRESS, Shape::LargeDocument, NO_PEER),
    case("Express + Redis, 8 KB", WITH_REDIS, Shape::LargeDocument, NO_PEER),
    case("upsert, Shopify", UPSERT, Shape::Shopify, LARGE),
    case("handlers, 8 KB", HANDLERS, Shape::LargeDocument, LARGE),
    case("upsert, Stripe", UPSERT, Shape::Stripe, NO_PEER),
    case("upsert, GitHub", UPSERT, Shape::GitHub, NO_PEER),
    case("upsert, GitHub, no `compression`", UNCOMPRESSED, Shape::GitHub, NO_PEER),
    Case { store: Store::Sqlite, ..case("upsert, GitHub, on SQLite", UPSERT, Shape::GitHub, NO_PEER) },
    Case { store: Store::MariaDb, ..case("upsert, GitHub, on MariaDB", UPSERT, Shape::GitHub, NO_PEER) },
    Case { store: Store::MySql, ..case("upsert, GitHub, on MySQL", UPSERT, Shape::GitHub, NO_PEER) },
    Case { store: Store::MariaDb, ..case("PHP + MariaDB, 1 KB", PHP, Shape::Document, NO_PEER) },
    Case { store: Store::MariaDb, ..case("upsert on MariaDB, 1 KB", APPLY, Shape::Document, ON_MARIADB) },
];

/// What one round measures beside its [`Figures`].
struct Footprint {
    /// Bytes per event.
    written: f64,
    at_rest: Option<f64>,
    peak_bytes: f64,
    until_applied: Latencies,
}

/// Measures the cases in turn, and returns the section.
pub(crate) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let chosen = |case: &Case| harness.settings.includes(case.name);
    let mut results: Vec<_> = CASES
        .iter()
        .filter(|case| chosen(case))
        .map(|case| (case, Row::new(case.name), Vec::new()))
        .collect();
    for (case, ..) in &results {
        harness.check(case.who, case.store).await?;
    }
    for round in 1..=harness.settings.rounds {
        for (case, row, footprints) in &mut results {
            let mut result = run(harness, case).await?;
            if result.0.is_disturbed {
                result = run(harness, case).await?;
            }
            eprintln!("real: round {round}: {}: {:.0}/s", case.name, result.0.rate);
            row.rounds.push(result.0);
            footprints.push(result.1);
        }
    }
    Ok(tables(&results))
}

async fn run(harness: &mut Harness<'_>, case: &Case) -> Result<(Figures, Footprint)> {
    let db = harness.servers.create_database(case.store)?;
    quiet::wait(harness.settings.patience).await;
    let contender = Contender::start(case.who, &db, &mut harness.servers).await?;
    let traffic = Traffic {
        // Providers' ids are random.
        ids: case.shape.preset().map_or(Ids::Rising, |_| Ids::Random),
        shape: case.shape,
        duplicates: 0,
        within: harness.settings.within,
        first: 0,
    };
    let before = bytes_written()?;
    let (figures, events) = contender.measure(traffic).await?;
    let peak_bytes = contender.peak_bytes() as f64;
    db.checkpoint();
    let written = (bytes_written()? - before) / events as f64;
    let at_rest = match case.who {
        ContenderKind::Peer(_) => None,
        _ => Some(bytes_at_rest(&db, &mut contender.session()?)? / events as f64),
    };
    let load = Load {
        within: Some(FOLLOW_FOR),
        per_second: Some(figures.rate / 2.0),
        ids: traffic.ids,
        shape: case.shape,
        first: events,
        ..Load::new(contender.address(), usize::MAX)
    };
    let until_applied = follow(&contender, case, load).await?;
    drop(contender);
    db.remove();
    let footprint = Footprint {
        written,
        at_rest,
        peak_bytes,
        until_applied,
    };
    Ok((figures, footprint))
}

/// Sends single events beside a load, and times each from its request until another session sees
/// its row.
async fn follow(contender: &Contender, case: &Case, load: Load) -> Result<Latencies> {
    let (ids, signer) = (load.ids, Signer::new(case.shape)?);
    let mut connection = Connection::open(contender.address()).await?;
    let (mut session, mut request) = (contender.session()?, Vec::new());
    let mut latencies = Latencies::default();
    let load = tokio::spawn(async { load.run().await.map_err(|error| error.to_string()) });
    for number in (FOLLOWED_FROM..).take_while(|_| !load.is_finished()) {
        let event = Event::new(number, ids, case.shape);
        signer.write(&mut request, &event, Clock::System.now_ms());
        let (began, row) = (Instant::now(), row_of(case, number));
        connection.exchange(&request).await?;
        session
            .wait_for_zero(&format!("select 1 - count(*) from {row} = {number}"))
            .await?;
        latencies.add(began.elapsed());
        tokio::time::sleep(FOLLOW_PAUSE).await;
    }
    load.await??;
    Ok(latencies)
}

/// Returns the table and condition for an event's row, up to the column that holds the event's
/// number.
fn row_of(case: &Case, number: usize) -> String {
    let entity = number % ENTITIES;
    let table = match (case.shape, case.who) {
        (Shape::Stripe, _) => {
            return format!("invoices where id = 'in_1R{entity:06}LkdIwHu7ix' and revision");
        }
        (Shape::Shopify, _) => {
            return format!("shop_orders where id = 5820{entity:06} and revision");
        }
        (Shape::GitHub, _) => {
            return format!("pull_requests where id = 2794{entity:06} and revision");
        }
        (_, ContenderKind::Product(_) | PHP | LIMIT) => "research_documents",
        _ => "documents",
    };
    format!("{table} where entity_id = 'doc_{entity:06}' and current_source_version")
}

type Measured<'c> = (&'c Case, Row, Vec<Footprint>);

fn tables(results: &[Measured<'_>]) -> String {
    let mut text = heading("Rate and latency", "real")
        + "| what | a second | ÷ the peer | ÷ the peer with Redis | processor µs | of it the receiver | answered, p99 ms | applied, p50 ms | applied, p95 ms |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- | --- |\n";
    text.extend(results.iter().map(|result| speed(result, results)));
    if let [Some(upsert), Some(limit)] = SHARE_OF_LIMIT.map(|name| find_row(results, name)) {
        let share = Spread::ratio(upsert, limit, |figures| figures.rate).text(2);
        text += &format!("\nSekali's upsert reaches {share} of the limit.\n");
    }

    text += "\n### Disk and memory\n\n\
        | what | body, KB | written, KB | at rest, KB | at rest ÷ body | peak MB |\n\
        | --- | --- | --- | --- | --- | --- |\n";
    let is_receiver = |(case, ..): &&Measured<'_>| case.who != LIMIT;
    text.extend(results.iter().filter(is_receiver).map(space));
    text + &stolen_note(results.iter().map(|(_, row, _)| row))
}

fn find_row<'r>(results: &'r [Measured<'_>], name: &str) -> Option<&'r Row> {
    let mut rows = results.iter().map(|(_, row, _)| row);
    rows.find(|row| row.name == name)
}

fn speed((case, row, footprints): &Measured<'_>, all: &[Measured<'_>]) -> String {
    let median = |value: fn(&Figures) -> f64| row.spread(value).median;
    let ratios = case.peers.map(|name| {
        let peer = name.and_then(|name| find_row(all, name));
        let ratio = |peer| Spread::ratio(row, peer, |figures| figures.rate).text(2);
        peer.map(ratio).unwrap_or_default()
    });
    let mut applied = Latencies::default();
    for footprint in footprints {
        applied.join(&footprint.until_applied);
    }
    let applied = |share: f64| applied.quantile(share).as_secs_f64() * 1e3;
    format!(
        "| {}{} | {} | {} | {:.0} | {:.0} | {:.0} | {:.0} | {:.0} |\n",
        case.name,
        mark(row.is_disturbed()),
        row.spread(|figures| figures.rate).text(0),
        ratios.join(" | "),
        median(Figures::cost),
        median(|figures| figures.receiver),
        median(|figures| figures.p99),
        applied(0.5),
        applied(0.95),
    )
}

fn space((case, _, footprints): &Measured<'_>) -> String {
    const SAMPLES: usize = 100;
    let median = |value: fn(&Footprint) -> f64| Spread::of(footprints.iter().map(value)).median;
    let len = |number| Event::new(number, Ids::Random, case.shape).body.len();
    let body = (ENTITIES..ENTITIES + SAMPLES).map(len).sum::<usize>() as f64 / SAMPLES as f64;
    let at_rest = median(|footprint| footprint.at_rest.unwrap_or(f64::NAN));
    let at_rest = if at_rest.is_nan() {
        " | ".to_owned()
    } else {
        format!("{:.1} | {:.2}", at_rest / 1e3, at_rest / body)
    };
    format!(
        "| {} | {:.1} | {:.1} | {at_rest} | {:.0} |\n",
        case.name,
        body / 1e3,
        median(|footprint| footprint.written) / 1e3,
        median(|footprint| footprint.peak_bytes) / 1e6,
    )
}
