//! Throughput benchmarks. Sekali is compared with the ceiling, a bare axum handler that only verifies and answers, and
//! with its peers, which are typical custom webhook handlers.
//!
//! Each receiver is a separate process. This process sends to them in turn over 64 keep-alive connections, so that the
//! ratios hold on any machine. Rows are counted after every run. Database servers are private and keep their default
//! durability. Each measurement waits up to `--patience` seconds for a quiet machine, and is marked if other processes
//! disturbed it. The peers need the packages that `bench/run` installs.
//!
//! ```text
//! cargo bench -p sekali-server --bench throughput -- [--requests N] [--rounds N] [--keys N] [--million] [--store NAME]
//! cargo bench -p sekali-server --bench throughput -- --peer NAME [--seconds N] [--rounds N]
//! bench/run [--seconds N] [--rounds N] [--minutes N] [--keys N] [--backlog N] [--patience N] [--write] [PART…]
//! ```

#![expect(clippy::print_stdout, reason = "a program that prints figures")]

use std::path::Path;
use std::time::Duration;

mod alone;
mod backlog;
mod calm;
mod ceiling;
mod check;
mod compare;
mod contender;
mod fill;
mod handing;
mod latencies;
mod load;
mod long;
mod machine;
mod parts;
mod peer;
mod processes;
mod product;
mod quiet;
mod report;
mod request;
mod servers;
mod session;
mod slow;

use compare::{Comparison, Settings};
use contender::{Contender, Traffic, Who};
use request::Ids;
use servers::{Servers, Store};

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// How long a server may take to start.
const START_WITHIN: Duration = Duration::from_secs(120);

/// The command-line arguments.
struct Words(Vec<String>);

impl Words {
    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|word| word == name)
    }

    fn text(&self, name: &str) -> Option<&str> {
        let place = self.0.iter().position(|word| word == name)?;
        self.0.get(place + 1).map(String::as_str)
    }

    fn number<N: std::str::FromStr>(&self, name: &str, default: N) -> Result<N> {
        self.text(name).map_or(Ok(default), |text| {
            text.parse().map_err(|_| format!("{name} {text}").into())
        })
    }
}

fn main() -> Result<()> {
    let words = Words(std::env::args().skip(1).collect());
    match words.0.first().map(String::as_str) {
        Some("ceiling") => return ceiling::run(),
        Some("hold") => return servers::hold(words.text("hold").unwrap_or_default()),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(run(&words))
}

async fn run(words: &Words) -> Result<()> {
    let settings = Settings {
        rounds: words.number("--rounds", 3)?.max(1),
        within: Duration::from_secs(words.number("--seconds", 8)?.max(1)),
        patience: Duration::from_secs(words.number("--patience", 300)?),
        minutes: words.number("--minutes", 10)?.max(1),
        keys: words.number("--keys", 10_000_000)?,
        backlog: words.number("--backlog", 1_000_000)?,
    };
    if let Some(name) = words.text("--peer") {
        return peer(name, &settings).await;
    }
    if let Some(names) = words.text("--compare") {
        return compare(names, words.text("--write").map(Path::new), &settings).await;
    }
    let store = words.text("--store").unwrap_or("sqlite");
    let options = alone::Options {
        requests: words.number("--requests", 60_000)?,
        rounds: settings.rounds,
        patience: settings.patience,
        keys: words.number("--keys", 0)?,
        million: words.has("--million"),
        half: Some(words.number("--half", 0.0)?).filter(|rate| *rate > 0.0),
        store: match store {
            "sqlite" => Store::Sqlite,
            "postgres" => Store::Postgres,
            "mariadb" => Store::MariaDb,
            "mysql" => Store::MySql,
            _ => return Err(format!("--store {store}: sqlite, postgres, mariadb or mysql").into()),
        },
    };
    alone::measure(&options).await
}

/// Measures one peer.
async fn peer(name: &str, settings: &Settings) -> Result<()> {
    let kind = peer::Kind::ALL
        .into_iter()
        .find(|kind| kind.name() == name)
        .ok_or_else(|| format!("there is no peer {name}"))?;
    let (who, mut servers) = (Who::Peer(kind), Servers::default());
    let place = servers.place(kind.store())?;
    check::check(who, &place, &mut servers).await?;
    place.remove();
    for _ in 0..settings.rounds {
        let place = servers.place(kind.store())?;
        quiet::wait(settings.patience).await;
        let contender = Contender::start(who, &place, &mut servers).await?;
        let traffic = Traffic {
            ids: Ids::Rising,
            duplicates: 0,
            within: settings.within,
            first: 0,
        };
        let (figures, _) = contender.measure(traffic).await?;
        let cost = figures.cost();
        println!(
            "{name}: {:.0}/s, p99 {:.1} ms, {cost:.0} µs a delivery{}",
            figures.rate,
            figures.p99,
            report::mark(figures.is_disturbed)
        );
        drop(contender);
        place.remove();
    }
    Ok(())
}

/// Runs the named parts. Prints each finished section, and writes it to `page` if given.
async fn compare(names: &str, page: Option<&Path>, settings: &Settings) -> Result<()> {
    let parts = parts::all();
    let names: Vec<&str> = match names {
        "all" => std::iter::once("calm")
            .chain(parts.iter().map(|part| part.name))
            .collect(),
        _ => names.split(',').collect(),
    };
    let machine = machine::describe();
    println!("{machine}\n");
    if let Some(page) = page {
        report::write(page, "machine", &machine)?;
    }
    let mut comparison = Comparison::new(settings);
    for name in names {
        let section = match parts.iter().find(|part| part.name == name) {
            Some(part) => comparison.run(part).await?,
            None if name == "calm" => {
                calm::measure(settings.rounds, 2 * settings.within, settings.patience).await?
            }
            None => return Err(format!("there is no part {name}").into()),
        };
        println!("{section}");
        if let Some(page) = page {
            report::write(page, name, &section)?;
        }
    }
    Ok(())
}
