//! Throughput benchmarks. Sekali is compared with the ceiling, a bare axum handler that only
//! verifies and answers, and with its peers, which are typical custom webhook handlers.
//!
//! Each receiver is a separate process. This process sends to them in turn over 64 keep-alive
//! connections, so that the ratios hold on any machine. Rows are counted after every run. Database
//! servers are private and keep their default durability. Each measurement waits up to `--patience`
//! seconds for a quiet machine, and is marked if other processes disturbed it. The peers need the
//! packages that `bench/run` installs.
//!
//! The variable `SEKALI` names the binary to measure, such as that of the last commit. If it is not
//! set, `bench/throughput` builds the `dist` profile and names that.
//!
//! ```text
//! bench/throughput [--requests N] [--rounds N] [--keys N] [--million] [--store NAME]
//! bench/throughput --peer NAME [--seconds N] [--rounds N]
//! bench/run [--seconds N] [--rounds N] [--minutes N] [--keys N] [--backlog N] [--patience N] [--only TEXT] [--write] [PART…]
//! ```

#![expect(clippy::print_stdout, reason = "a program that prints figures")]

use std::path::Path;
use std::time::Duration;

mod backlog;
mod baseline;
mod calm;
mod ceiling;
mod check;
mod compare;
mod contender;
mod counts;
mod deliver;
mod disk;
mod error;
mod event;
mod fill;
mod harness;
mod latencies;
mod limit;
mod load;
mod machine;
mod part;
mod parts;
mod paths;
mod peer;
mod processes;
mod product;
mod quiet;
mod real;
mod report;
mod request;
mod servers;
mod session;
mod slow;
mod sustained;
mod template;
mod testing;

use compare::Comparison;
use contender::{Contender, ContenderKind, Traffic};
use error::Result;
use event::Ids;
use harness::Settings;
use servers::{Servers, Store};

/// The command-line arguments.
struct Args(Vec<String>);

impl Args {
    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|arg| arg == name)
    }

    fn text(&self, name: &str) -> Option<&str> {
        let index = self.0.iter().position(|arg| arg == name)?;
        self.0.get(index + 1).map(String::as_str)
    }

    fn number<N: std::str::FromStr>(&self, name: &str, default: N) -> Result<N> {
        self.text(name).map_or(Ok(default), |text| {
            text.parse().map_err(|_| format!("{name} {text}").into())
        })
    }
}

fn main() -> Result<()> {
    let args = Args(std::env::args().skip(1).collect());
    match args.0.first().map(String::as_str) {
        Some("ceiling") => return ceiling::run(),
        Some("limit") => return limit::run(),
        Some("hold") => return servers::hold(args.text("hold").unwrap_or_default()),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(run(&args))
}

async fn run(args: &Args) -> Result<()> {
    let settings = Settings {
        rounds: args.number("--rounds", 3)?.max(1),
        within: Duration::from_secs(args.number("--seconds", 8)?.max(1)),
        patience: Duration::from_secs(args.number("--patience", 300)?),
        minutes: args.number("--minutes", 10)?.max(1),
        keys: args.number("--keys", 10_000_000)?,
        backlog: args.number("--backlog", 1_000_000)?,
        only: args.text("--only").map(str::to_owned),
    };
    if let Some(name) = args.text("--peer") {
        return peer(name, &settings).await;
    }
    if let Some(names) = args.text("--compare") {
        if settings.only.is_some() && args.has("--write") {
            return Err("--write needs all cases of a part; leave out --only".into());
        }
        return compare(names, args.text("--write").map(Path::new), &settings).await;
    }
    let store = args.text("--store").unwrap_or("sqlite");
    let options = baseline::Options {
        requests: args.number("--requests", 60_000)?,
        rounds: settings.rounds,
        patience: settings.patience,
        keys: args.number("--keys", 0)?,
        million: args.has("--million"),
        half: Some(args.number("--half", 0.0)?).filter(|rate| *rate > 0.0),
        store: match store {
            "sqlite" => Store::Sqlite,
            "postgres" => Store::Postgres,
            "mariadb" => Store::MariaDb,
            "mysql" => Store::MySql,
            _ => return Err(format!("--store {store}: sqlite, postgres, mariadb or mysql").into()),
        },
    };
    baseline::measure(&options).await
}

/// Measures one peer.
async fn peer(name: &str, settings: &Settings) -> Result<()> {
    let kind = peer::Kind::ALL
        .into_iter()
        .find(|kind| kind.name() == name)
        .ok_or_else(|| format!("there is no peer {name}"))?;
    let (who, mut servers) = (ContenderKind::Peer(kind), Servers::default());
    let db = servers.create_database(kind.store())?;
    check::check(who, &db, &mut servers).await?;
    db.remove();
    for _ in 0..settings.rounds {
        let db = servers.create_database(kind.store())?;
        quiet::wait(settings.patience).await;
        let contender = Contender::start(who, &db, &mut servers).await?;
        let traffic = Traffic {
            ids: Ids::Rising,
            shape: who.shape(),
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
        db.remove();
    }
    Ok(())
}

/// Runs the named parts. Prints each finished section, and writes it to `page` if given.
async fn compare(names: &str, page: Option<&Path>, settings: &Settings) -> Result<()> {
    let parts = parts::all();
    let machine = machine::describe();
    println!("{machine}\n");
    if let Some(page) = page {
        report::write(page, "machine", &machine)?;
    }
    let mut comparison = Comparison::new(settings);
    for name in names.split(',') {
        let section = match parts.iter().find(|part| part.name == name) {
            Some(part) => comparison.run(part).await?,
            None if name == "counts" => counts::measure(&mut comparison.harness).await?,
            None if name == "real" => real::measure(&mut comparison.harness).await?,
            None if name == "calm" => calm::measure(&mut comparison.harness).await?,
            None if name == "testing" => {
                testing::measure(settings.rounds, settings.patience).await?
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
