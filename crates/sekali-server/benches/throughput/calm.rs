//! Measures processor time and disk writes per event at 1, 10 and 200 deliveries a second, and the cost of idling.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use crate::contender::{Contender, ContenderKind};
use crate::error::Result;
use crate::load::Load;
use crate::peer::Kind;
use crate::product::Mode;
use crate::report::{Spread, heading, mark};
use crate::servers::{Servers, Store};
use crate::{check, quiet};

const RATES: [usize; 3] = [1, 10, 200];
/// Sent at full speed first, so that code is compiled and statements are prepared.
const WARM_UP_EVENTS: usize = 3000;
const SEKALI: ContenderKind = ContenderKind::Product(Mode::Apply);

struct Entrant {
    name: &'static str,
    who: ContenderKind,
    store: Store,
    /// Whether it is compared with the entrant above it.
    follows_peer: bool,
}

const ENTRANTS: [Entrant; 5] = [
    Entrant {
        name: "Express + Redis + PostgreSQL",
        who: ContenderKind::Peer(Kind::ExpressApply),
        store: Store::Postgres,
        follows_peer: false,
    },
    Entrant {
        name: "Sekali on PostgreSQL",
        who: SEKALI,
        store: Store::Postgres,
        follows_peer: true,
    },
    Entrant {
        name: "PHP + MariaDB",
        who: ContenderKind::Peer(Kind::Php),
        store: Store::MariaDb,
        follows_peer: false,
    },
    Entrant {
        name: "Sekali on MariaDB",
        who: SEKALI,
        store: Store::MariaDb,
        follows_peer: true,
    },
    Entrant {
        name: "Sekali on SQLite",
        who: SEKALI,
        store: Store::Sqlite,
        follows_peer: false,
    },
];

/// The cost of one event in one round.
struct Sample {
    rate: usize,
    receiver_ms: f64,
    total_ms: f64,
    kilobytes: f64,
    is_disturbed: bool,
}

/// Measures every entrant at every rate for `span`, in turn, and returns the section.
pub(crate) async fn measure(rounds: usize, span: Duration, patience: Duration) -> Result<String> {
    let mut servers = Servers::default();
    for entrant in &ENTRANTS {
        let db = servers.create_database(entrant.store)?;
        check::check(entrant.who, &db, &mut servers).await?;
        db.remove();
    }
    let mut samples = ENTRANTS.map(|_| Vec::new());
    for round in 1..=rounds {
        for (entrant, samples) in ENTRANTS.iter().zip(&mut samples) {
            eprintln!("calm: round {round}: {}", entrant.name);
            let db = servers.create_database(entrant.store)?;
            quiet::wait(patience).await;
            let contender = Contender::start(entrant.who, &db, &mut servers).await?;
            let mut sent = Load::new(contender.address(), WARM_UP_EVENTS)
                .run()
                .await?
                .events;
            contender.count(sent, Some(sent)).await?;
            for rate in RATES.into_iter().rev() {
                let events = rate * usize::try_from(span.as_secs())?;
                samples.push(sample(&contender, rate, sent, events).await?);
                sent += events;
                contender.count(sent, Some(sent)).await?;
            }
            drop(contender);
            db.remove();
        }
    }
    Ok(table(&samples) + &idle(&mut servers).await?)
}

async fn sample(contender: &Contender, rate: usize, first: usize, events: usize) -> Result<Sample> {
    let load = Load {
        per_second: Some(rate as f64),
        // With more, a connection would be idle for longer than the peers keep it open.
        connections: rate.div_ceil(25),
        first,
        ..Load::new(contender.address(), events)
    };
    let (written, before) = (bytes_written()?, contender.usage());
    load.run().await?;
    // Asking whether the last event is applied would cost as much as several events.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (used, events) = (before.until(&contender.usage()), events as f64);
    Ok(Sample {
        rate,
        receiver_ms: used.receiver * 1e3 / events,
        total_ms: (used.receiver + used.servers) * 1e3 / events,
        kilobytes: (bytes_written()? - written) / 1024.0 / events,
        is_disturbed: used.is_disturbed,
    })
}

async fn idle(servers: &mut Servers) -> Result<String> {
    let db = servers.create_database(Store::Postgres)?;
    let contender = Contender::start(SEKALI, &db, servers).await?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let before = contender.usage();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let used = before.until(&contender.usage());
    let percent = (used.receiver + used.servers) / used.took * 100.0;
    Ok(format!(
        "\nIdle for a minute, Sekali and PostgreSQL together take {percent:.2} % of one processor.\n"
    ))
}

/// Flushes the page cache, and returns what the disks under the databases have written. `/proc/PID/io` counts too much.
fn bytes_written() -> Result<f64> {
    rustix::fs::sync();
    let devices = [
        std::env::temp_dir().metadata()?.dev(),
        std::fs::metadata(env!("CARGO_TARGET_TMPDIR"))?.dev(),
    ];
    std::fs::read_to_string("/proc/diskstats")?
        .lines()
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            let device = rustix::fs::makedev(fields.first()?.parse().ok()?, fields.get(1)?.parse().ok()?);
            let sectors: f64 = fields.get(9)?.parse().ok()?;
            devices.contains(&(device as u64)).then_some(sectors * 512.0)
        })
        .reduce(|sum, bytes| sum + bytes)
        .ok_or_else(|| "/proc/diskstats does not list the disk of the databases; set TMPDIR to a folder on a plain disk".into())
}

fn table(samples: &[Vec<Sample>]) -> String {
    let mut text = heading("One event at a calm load", "calm")
        + "| a second | who | processor ms | of it the receiver | ÷ the peer | KB to disk |\n\
        | --- | --- | --- | --- | --- | --- |\n";
    for rate in RATES {
        let mut above = f64::NAN;
        for (entrant, samples) in ENTRANTS.iter().zip(samples) {
            let rounds = || samples.iter().filter(|sample| sample.rate == rate);
            let total = Spread::of(rounds().map(|sample| sample.total_ms));
            let kilobytes = Spread::of(rounds().map(|sample| sample.kilobytes)).median;
            let ratio = total.median / std::mem::replace(&mut above, total.median);
            let ratio = if entrant.follows_peer {
                format!("{ratio:.2}")
            } else {
                String::new()
            };
            text += &format!(
                "| {rate} | {}{} | {} | {:.1} | {ratio} | {kilobytes:.0} |\n",
                entrant.name,
                mark(rounds().any(|sample| sample.is_disturbed)),
                total.text(1),
                Spread::of(rounds().map(|sample| sample.receiver_ms)).median,
            );
        }
    }
    text
}
