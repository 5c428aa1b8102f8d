//! Measures processor time and disk writes per event at 10 and 200 deliveries a second.

use std::time::Duration;

use crate::contender::{Contender, ContenderKind};
use crate::disk::bytes_written;
use crate::error::Result;
use crate::harness::Harness;
use crate::load::Load;
use crate::peer::Kind;
use crate::product::Mode;
use crate::quiet;
use crate::report::{Spread, heading, mark};
use crate::servers::Store;

const RATES: [usize; 2] = [10, 200];
/// Sent at full speed first, so that code is compiled and statements are prepared.
const WARM_UP_EVENTS: usize = 3000;
const SEKALI: ContenderKind = ContenderKind::Product(Mode::Apply);

struct Entrant {
    name: &'static str,
    who: ContenderKind,
    store: Store,
    /// The index of the handwritten handler that it is compared with.
    peer: Option<usize>,
}

const fn entrant(
    name: &'static str,
    who: ContenderKind,
    store: Store,
    peer: Option<usize>,
) -> Entrant {
    Entrant {
        name,
        who,
        store,
        peer,
    }
}

#[rustfmt::skip]
const ENTRANTS: [Entrant; 6] = [
    entrant("Express + PostgreSQL", ContenderKind::Peer(Kind::ExpressWithoutLock), Store::Postgres, None),
    entrant("upsert on PostgreSQL", SEKALI, Store::Postgres, Some(0)),
    entrant("handlers on PostgreSQL", ContenderKind::Handlers, Store::Postgres, Some(0)),
    entrant("PHP + MariaDB", ContenderKind::Peer(Kind::Php), Store::MariaDb, None),
    entrant("upsert on MariaDB", SEKALI, Store::MariaDb, Some(3)),
    entrant("upsert on SQLite", SEKALI, Store::Sqlite, None),
];

/// The cost of one event in one round.
struct Sample {
    rate: usize,
    receiver_ms: f64,
    total_ms: f64,
    kilobytes: f64,
    is_disturbed: bool,
}

/// Measures every entrant at every rate, in turn, and returns the section.
pub(crate) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let settings = harness.settings;
    let mut samples = ENTRANTS.map(|_| Vec::new());
    for round in 1..=settings.rounds {
        let all = ENTRANTS.iter().zip(&mut samples);
        for (entrant, samples) in all.filter(|(entrant, _)| settings.includes(entrant.name)) {
            harness.check(entrant.who, entrant.store).await?;
            eprintln!("calm: round {round}: {}", entrant.name);
            let db = harness.servers.create_database(entrant.store)?;
            quiet::wait(settings.patience).await;
            let contender = Contender::start(entrant.who, &db, &mut harness.servers).await?;
            let mut sent = Load::new(contender.address(), WARM_UP_EVENTS)
                .run()
                .await?
                .events;
            contender.count(sent, Some(sent)).await?;
            for rate in RATES.into_iter().rev() {
                let events = rate * usize::try_from(settings.within.as_secs())?;
                samples.push(sample(&contender, rate, sent, events).await?);
                sent += events;
                contender.count(sent, Some(sent)).await?;
            }
            drop(contender);
            db.remove();
        }
    }
    Ok(table(&samples))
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

fn table(samples: &[Vec<Sample>]) -> String {
    let mut text = heading("One event at a calm load", "calm")
        + "| a second | who | processor ms | of it the receiver | ÷ the peer | KB to disk |\n\
        | --- | --- | --- | --- | --- | --- |\n";
    for rate in RATES {
        let total = |index: usize| {
            let rounds = samples[index].iter().filter(|sample| sample.rate == rate);
            (!samples[index].is_empty()).then(|| Spread::of(rounds.map(|sample| sample.total_ms)))
        };
        for (index, entrant) in ENTRANTS.iter().enumerate() {
            let Some(own) = total(index) else { continue };
            let rounds = || samples[index].iter().filter(|sample| sample.rate == rate);
            let kilobytes = Spread::of(rounds().map(|sample| sample.kilobytes)).median;
            let ratio = entrant
                .peer
                .and_then(total)
                .map_or_else(String::new, |peer| {
                    format!("{:.2}", own.median / peer.median)
                });
            text += &format!(
                "| {rate} | {}{} | {} | {:.2} | {ratio} | {kilobytes:.0} |\n",
                entrant.name,
                mark(rounds().any(|sample| sample.is_disturbed)),
                own.text(2),
                Spread::of(rounds().map(|sample| sample.receiver_ms)).median,
            );
        }
    }
    text
}
