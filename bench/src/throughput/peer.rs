//! The peers are typical custom webhook handlers in `bench/peers`.
//! The `start` script there runs them.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::quiet::Usage;
use crate::request::{Connection, SECRET};
use crate::servers::{BenchDatabase, Servers, Store};

const PEERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/peers");
/// How long a peer may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a peer may take to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    ExpressInsert,
    /// Applies an event before it answers, under a lock in Redis.
    ExpressWithLock,
    /// The same without the lock.
    ExpressWithoutLock,
    ExpressOrders,
    ExpressQueue,
    /// The application behind Sekali. It takes no deliveries itself.
    ExpressHandlers,
    FastApiInsert,
    Php,
    /// The program of [`crate::limit`].
    Limit,
    /// An application with one empty handler in a library's language.
    /// It takes no deliveries itself.
    EmptyHandler(Language),
}

/// The language of a library for handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    TypeScript,
    Python,
    Php,
}

impl Kind {
    pub(crate) const ALL: [Self; 8] = [
        Self::Limit,
        Self::ExpressWithoutLock,
        Self::ExpressQueue,
        Self::ExpressInsert,
        Self::ExpressOrders,
        Self::ExpressWithLock,
        Self::FastApiInsert,
        Self::Php,
    ];

    /// Returns its name for `--peer` and for the script `start`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ExpressInsert => "express-insert",
            Self::ExpressWithLock => "express-apply",
            Self::ExpressOrders => "express-orders",
            Self::ExpressQueue => "express-queue",
            Self::ExpressHandlers => "express-handlers",
            Self::FastApiInsert => "fastapi-insert",
            Self::Php => "php",
            Self::ExpressWithoutLock => "express-without-lock",
            Self::Limit => "limit",
            Self::EmptyHandler(Language::TypeScript) => "empty-handler.mjs",
            Self::EmptyHandler(Language::Python) => "empty_handler.py",
            Self::EmptyHandler(Language::Php) => "empty-handler.php",
        }
    }

    /// Returns the store that the peer uses.
    pub(crate) fn store(self) -> Store {
        match self {
            Self::Php => Store::MariaDb,
            _ => Store::Postgres,
        }
    }

    /// Returns whether the peer applies an event before it answers.
    pub(crate) fn applies(self) -> bool {
        matches!(
            self,
            Self::ExpressWithLock
                | Self::ExpressWithoutLock
                | Self::ExpressOrders
                | Self::Php
                | Self::Limit
        )
    }

    /// Returns the file with its tables, unless it needs only those of a library.
    fn schema(self) -> Option<&'static str> {
        Some(match self {
            Self::ExpressInsert | Self::FastApiInsert => "insert.sql",
            Self::ExpressWithLock
            | Self::ExpressWithoutLock
            | Self::ExpressQueue
            | Self::ExpressHandlers => "apply.sql",
            Self::ExpressOrders => "orders.sql",
            Self::Php => "php.sql",
            Self::Limit => "../../examples/research-sync/schema.sql",
            Self::EmptyHandler(_) => return None,
        })
    }
}

/// A running peer.
pub(crate) struct Peer {
    child: Child,
    pub(crate) address: SocketAddr,
    pub(crate) kind: Kind,
    pub(crate) db: BenchDatabase,
    /// The process ids of its database servers.
    servers: Vec<u32>,
}

impl Peer {
    /// Starts a peer on an empty database, and waits until it refuses an unsigned request.
    pub(crate) async fn start(
        kind: Kind,
        db: BenchDatabase,
        servers: &mut Servers,
    ) -> Result<Self> {
        let url = db.on_server()?.url.clone();
        Self::start_at(kind, db, &url, servers).await
    }

    /// Starts a peer that reaches its database at another URL, such as that of a proxy.
    pub(crate) async fn start_at(
        kind: Kind,
        db: BenchDatabase,
        url: &str,
        servers: &mut Servers,
    ) -> Result<Self> {
        if let Some(schema) = kind.schema() {
            db.sql(&std::fs::read_to_string(Path::new(PEERS).join(schema))?);
        }
        db.checkpoint();
        let port = sekali_testkit::free_port();
        let mut command = match kind {
            Kind::Limit => Command::new(std::env::current_exe()?),
            _ => Command::new(Path::new(PEERS).join("start")),
        };
        command
            .arg(kind.name())
            .env("PORT", port.to_string())
            .env("DATABASE_URL", url)
            .env("WEBHOOK_SECRET", SECRET);
        let mut server_ids = vec![db.server()];
        if kind == Kind::ExpressWithLock {
            let (url, process) = servers.redis()?;
            command.env("REDIS_URL", url);
            server_ids.push(process);
        }
        let child = command.stdin(Stdio::piped()).process_group(0).spawn()?;
        let mut peer = Self {
            child,
            address: (Ipv4Addr::LOCALHOST, port).into(),
            kind,
            db,
            servers: server_ids,
        };
        peer.wait_until_ready().await?;
        Ok(peer)
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        let unsigned =
            b"POST /hooks/research HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n{}";
        loop {
            if let Ok(mut connection) = Connection::open(self.address).await
                && let Ok(401) = connection.exchange(unsigned).await
            {
                return Ok(());
            }
            if started.elapsed() > START_TIMEOUT || self.child.try_wait()?.is_some() {
                return Err(format!("{} did not start", self.kind.name()).into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until its queue is empty, if it has one.
    pub(crate) async fn wait_until_done(&self) -> Result<()> {
        if self.kind != Kind::ExpressQueue {
            return Ok(());
        }
        self.db
            .session()?
            .wait_for_zero("select count(*) from pgboss.job where state < 'completed'")
            .await
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Checks that every event is stored once.
    pub(crate) fn count(&self, events: usize) -> Result<()> {
        let sql = match self.kind {
            Kind::ExpressInsert | Kind::FastApiInsert => "select count(*) from events",
            Kind::ExpressWithLock
            | Kind::ExpressWithoutLock
            | Kind::ExpressOrders
            | Kind::ExpressQueue => "select count(*) from processed_webhooks",
            Kind::ExpressHandlers | Kind::EmptyHandler(_) => "select count(*) from sekali_receipts",
            // It stores no events, so this only shows that the newest has reached its row.
            Kind::Limit => &format!(
                "select least(max(current_source_version) + 1, {events}) from research_documents"
            ),
            Kind::Php => "select count(*) from webhook_idempotency_keys where status = 'completed'",
        };
        let rows: usize = self.db.sql(sql).trim().parse()?;
        if rows == events {
            Ok(())
        } else {
            Err(format!("{} has {rows} rows instead of {events}", self.kind.name()).into())
        }
    }

    /// Returns the processor usage so far.
    pub(crate) fn usage(&self) -> Usage {
        Usage::now(self.child.id(), &self.servers)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let stopping_since = Instant::now();
        while let Ok(None) = self.child.try_wait() {
            if stopping_since.elapsed() > STOP_TIMEOUT {
                // The peer leads its process group, so this also kills its children.
                let group = format!("-{}", self.child.id());
                let _ = Command::new("kill").args(["-KILL", "--", &group]).status();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
