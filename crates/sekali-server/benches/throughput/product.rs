//! Runs the real Sekali binary with the example's configuration, in a temporary directory.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rusqlite::Connection;
use tempfile::TempDir;

use crate::error::Result;
use crate::event::source;
use crate::fill;
use crate::quiet::Usage;
use crate::request::SECRET;
use crate::servers::BenchDatabase;
use crate::session::Session;

/// What the product does with events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Stores them.
    Admit,
    /// Stores and applies them.
    Apply,
    /// Like `Apply`, with a source for each of three presets beside it.
    Presets,
    /// The same without `store.compression`.
    PresetsUncompressed,
    /// Like `Apply`, with fifty sources.
    ApplyMany,
    /// Applies orders, each with a lookup of its customer and five rows for its items.
    Orders,
    /// Applies them before it answers, and stores the answer.
    Answer,
    /// Applies them and delivers them to a destination.
    Deliver(Destination),
    /// Sends them to the handlers of an application at this port.
    Handlers(u16),
    /// Forwards them to those handlers before it answers.
    Forward(u16),
}

/// A destination, with its port on localhost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    App(u16),
    Http(u16),
    RabbitMq(u16),
}

impl Destination {
    fn config(self) -> String {
        let there = match self {
            Self::App(port) => format!("kind = \"app\"\n{}", application(port)),
            Self::Http(port) => format!(
                "kind = \"http\"\nurl = \"http://127.0.0.1:{port}/events\"\nsecret = \"env:APPLICATION_SECRET\""
            ),
            Self::RabbitMq(port) => format!(
                "kind = \"rabbitmq\"\nurl = \"amqp://guest:guest@127.0.0.1:{port}\"\nexchange = \"amq.topic\""
            ),
        };
        format!(
            "\n[[source.effect]]\nkind = \"message\"\nto = \"there\"\n\n[[destination]]\nid = \"there\"\n{there}\n"
        )
    }
}

/// Returns the keys that name the handlers at a port.
fn application(port: u16) -> String {
    format!(
        "url = \"http://127.0.0.1:{port}/hooks/research\"\nsecret = \"env:RESEARCH_WEBHOOK_SECRET\""
    )
}

impl Mode {
    pub(crate) fn applies(self) -> bool {
        self != Self::Admit
    }

    /// Returns how many sources are configured.
    pub(crate) fn sources(self) -> usize {
        match self {
            Self::ApplyMany => 50,
            _ => 1,
        }
    }
}

/// The secret that signs requests to the application.
const APPLICATION_SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";
/// The console, alerts and log of a server in production.
const OPERATED: &str = "[admin]\nlisten = \"127.0.0.1:0\"\n\n[alerts]\n\n[log]\nlevel = \"info\"\n";
pub(crate) const WORKERS: usize = 2;

/// A running server.
pub(crate) struct Product {
    child: Child,
    pub(crate) address: SocketAddr,
    pub(crate) mode: Mode,
    folder: TempDir,
    db: BenchDatabase,
    /// The last row of each counted table before the first delivery.
    before: Vec<(&'static str, &'static str, i64)>,
}

impl Product {
    /// Starts a server whose inbox is prefilled with `keys` events.
    pub(crate) fn start(mode: Mode, db: BenchDatabase, keys: u64) -> Result<Self> {
        let folder = folder(mode, &db)?;
        if keys > 0 {
            sekali_testkit::run(&mut sekali(&folder, &["migrate"]));
            match &db {
                BenchDatabase::File => fill::sqlite(&folder.path().join("research.db"), keys)?,
                BenchDatabase::Postgres(_) => fill::postgres(&db, keys),
                BenchDatabase::MySql(_) => fill::mariadb(&db, keys),
            }
        }
        db.checkpoint();
        let (child, address) = serve(&folder)?;
        let mut product = Self {
            child,
            address,
            mode,
            folder,
            db,
            before: Vec::new(),
        };
        product.before = product.last_rows()?;
        Ok(product)
    }

    /// Restarts the server with workers, which then find the backlog.
    pub(crate) fn start_workers(&mut self) -> Result<()> {
        self.end();
        self.mode = Mode::Apply;
        configure(&self.folder, self.mode, &self.db)?;
        self.db.checkpoint();
        (self.child, self.address) = serve(&self.folder)?;
        Ok(())
    }

    fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Opens a session with its database.
    pub(crate) fn session(&self) -> Result<Session> {
        match &self.db {
            BenchDatabase::File => {
                let file = self.folder.path().join("research.db");
                Ok(Session::File(Connection::open(file)?))
            }
            db => db.session(),
        }
    }

    /// Waits until every event admitted so far is applied. Returns at once if the mode does not apply events.
    pub(crate) async fn wait_until_done(&self) -> Result<()> {
        if !self.mode.applies() {
            return Ok(());
        }
        let mut session = self.session()?;
        // Chunk ids cannot be the cutoff. Splitting a chunk creates a new one, and admissions may commit in either
        // order.
        let newest = "select coalesce(max(received_at), 0) from \
            (select received_at from webhook_inbox order by seq desc limit 1000) newest";
        let newest = session.number(newest)?;
        // The query must not read finished events, or its cost would grow with the run.
        let pending = format!(
            "select (select count(*) from webhook_parcels where received_at <= {newest}) + (select count(*) \
            from webhook_inbox where next_attempt_at < 253402300799000 and received_at <= {newest})"
        );
        session.wait_for_zero(&pending).await?;
        if let Mode::Handlers(_) = self.mode {
            let unsent = "select (select count(*) from webhook_outbox_parcels) + (select count(*) from webhook_outbox where next_attempt_at < 253402300799000)";
            session.wait_for_zero(unsent).await?;
        }
        Ok(())
    }

    /// Returns each counted table with its id column and its highest id.
    fn last_rows(&self) -> Result<Vec<(&'static str, &'static str, i64)>> {
        let tables = [
            ("webhook_inbox", "seq"),
            ("webhook_payloads", "seq"),
            ("webhook_deliveries", "id"),
            ("webhook_attempts", "id"),
        ];
        let mut session = self.session()?;
        let last = |(table, id): (&'static str, &'static str)| {
            let last = session.number(&format!("select coalesce(max({id}), 0) from {table}"))?;
            Ok((table, id, last))
        };
        tables.into_iter().map(last).collect()
    }

    /// Checks the number of new events, payloads and attempts, and of deliveries if given.
    pub(crate) fn count(&self, events: usize, deliveries: Option<usize>) -> Result<()> {
        let mut session = self.session()?;
        for (table, id, last) in &self.before {
            let rows =
                session.number(&format!("select count(*) from {table} where {id} > {last}"))?;
            let expected = match *table {
                "webhook_deliveries" => deliveries.unwrap_or(rows as usize),
                "webhook_attempts" if !self.mode.applies() => 0,
                _ => events,
            };
            if rows != expected as i64 {
                return Err(format!("{table} has {rows} new rows instead of {expected}").into());
            }
        }
        let failed = "select count(*) from webhook_inbox where next_attempt_at is not null";
        match session.number(failed)? {
            0 => Ok(()),
            failed => Err(format!("{failed} events have failed").into()),
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the processor usage so far.
    pub(crate) fn usage(&self) -> Usage {
        Usage::now(self.child.id(), &[self.db.server()])
    }

    /// The same, with an application as one more server.
    pub(crate) fn usage_with(&self, application: u32) -> Usage {
        Usage::now(self.child.id(), &[self.db.server(), application])
    }

    /// Runs a `sekali` command while the server is up, and returns how long it took.
    pub(crate) fn time_of(&self, args: &[&str]) -> Duration {
        let mut command = sekali(&self.folder, args);
        let started = Instant::now();
        sekali_testkit::run(&mut command);
        started.elapsed()
    }
}

impl Drop for Product {
    fn drop(&mut self) {
        self.end();
    }
}

/// Creates a directory with the example's configuration.
fn folder(mode: Mode, db: &BenchDatabase) -> Result<TempDir> {
    let folder = TempDir::new_in(option_env!("CARGO_TARGET_TMPDIR").unwrap_or("."))?;
    let schema = match mode {
        Mode::Answer => bench("peers/apply.sql"),
        Mode::Orders => bench("peers/orders.sql"),
        _ => example("schema.sql"),
    };
    let mut schema = std::fs::read_to_string(schema)?;
    if let Mode::Presets | Mode::PresetsUncompressed = mode {
        schema.push_str(&std::fs::read_to_string(bench("real.sql"))?);
    }
    std::fs::write(folder.path().join("schema.sql"), schema)?;
    configure(&folder, mode, db)?;
    Ok(folder)
}

fn example(file: &str) -> PathBuf {
    let examples = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../examples/research-sync");
    examples.join(file)
}

fn bench(file: &str) -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../bench");
    folder.join(file)
}

fn configure(folder: &TempDir, mode: Mode, db: &BenchDatabase) -> Result<()> {
    let workers = if mode.applies() { WORKERS } else { 0 };
    let url = match db {
        BenchDatabase::File => "sqlite:research.db",
        BenchDatabase::Postgres(database) | BenchDatabase::MySql(database) => &database.url,
    };
    // As `init` writes it.
    let compression = match mode {
        Mode::PresetsUncompressed => "",
        _ => "compression = \"zstd\"",
    };
    let mut config = std::fs::read_to_string(example("sekali.toml"))?
        .replace(
            "127.0.0.1:8686\"",
            "127.0.0.1:0\"\ninternal_listen = \"127.0.0.1:0\"",
        )
        .replace("sqlite:research.db", url)
        .replace(
            "[store]",
            &format!("{OPERATED}\n[worker]\ncount = {workers}\n\n[store]\n{compression}"),
        );
    // The peers write one row, so the example's lists are left out.
    config.truncate(config.find("# A row for each author").ok_or("no lists")?);
    if let Mode::Answer | Mode::Forward(_) = mode {
        config = config.replacen("[[source]]", "[[source]]\nmode = \"sync\"", 1);
    }
    let (source_only, upsert) =
        config.split_at(config.find("[[source.effect]]").ok_or("no effect")?);
    let file = |name| std::fs::read_to_string(bench(name));
    let effects = match mode {
        Mode::Admit | Mode::Apply | Mode::ApplyMany => upsert.to_owned(),
        Mode::Presets | Mode::PresetsUncompressed => upsert.to_owned() + &file("real.toml")?,
        Mode::Orders => file("orders.toml")?,
        Mode::Answer => file("payments.toml")?,
        Mode::Deliver(to) => upsert.to_owned() + &to.config(),
        Mode::Handlers(port) => Destination::App(port).config(),
        Mode::Forward(port) => format!(
            "[source.forward]\nformat = \"app\"\n{}\n",
            application(port)
        ),
    };
    let mut config = source_only.to_owned() + &effects;
    let start = config.find("[[source]]").ok_or("no source")?;
    let first = config[start..].to_owned();
    for number in 1..mode.sources() {
        let id = format!("\"{}\"", source(number));
        config.push_str(&first.replacen("\"research\"", &id, 1));
    }
    std::fs::write(folder.path().join("sekali.toml"), config)?;
    Ok(())
}

/// Starts the server and returns the address that it listens on.
fn serve(folder: &TempDir) -> Result<(Child, SocketAddr)> {
    let mut serve = sekali(folder, &["serve"]);
    let mut child = serve.stderr(Stdio::piped()).spawn()?;
    let address = ready(child.stderr.take().ok_or("no log")?)?;
    Ok((child, address))
}

fn sekali(folder: &TempDir, args: &[&str]) -> Command {
    #[expect(clippy::disallowed_methods, reason = "the benchmark has no config")]
    let other = std::env::var_os("SEKALI");
    let mut command = Command::new(other.unwrap_or_else(|| env!("CARGO_BIN_EXE_sekali").into()));
    command
        .current_dir(folder.path())
        .env("RESEARCH_WEBHOOK_SECRET", SECRET)
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
        .args(args)
        .arg("--config")
        .arg(folder.path().join("sekali.toml"));
    command
}

/// Waits for the log line with the address. A thread discards the rest of the log.
fn ready(log: std::process::ChildStderr) -> Result<SocketAddr> {
    let mut lines = BufReader::new(log).lines();
    let mut seen = String::new();
    for line in lines.by_ref() {
        let line: String = line?
            .chars()
            .filter(|character| !character.is_control())
            .collect();
        if let Some((_, rest)) = line.split_once("127.0.0.1:") {
            let port: String = rest.chars().take_while(char::is_ascii_digit).collect();
            std::thread::spawn(move || lines.for_each(drop));
            return Ok(SocketAddr::from(([127, 0, 0, 1], port.parse()?)));
        }
        seen.push_str(&line);
    }
    Err(format!("the server did not start: {seen}").into())
}
