//! The settings with which a store is opened.

use std::sync::Arc;
use std::time::Duration;

use sekali_model::clock::Clock;
use sekali_model::limits::Limits;
use serde::Deserialize;

use crate::database::Database;
use crate::steps::StepListener;

/// How a store is opened. Start from [`Self::serving`] or [`Self::beside`].
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// The database.
    pub database: Database,
    /// The clock for SQLite. A test's manual clock also overrides the time of a database server.
    pub clock: Clock,
    /// Whether this process serves the SQLite file. Only one process can.
    pub exclusive: bool,
    /// Whether to create or check the schema.
    pub schema: Schema,
    /// How long to wait for a database that is not reachable yet.
    pub connect_within: Duration,
    /// How long a transaction may idle before the database ends it.
    /// This is the lease duration, because work that finishes later may not commit.
    pub lease: Duration,
    /// Whether to accept a server that may lose commits if its machine crashes.
    pub allow_unsafe_durability: bool,
    /// Safeguards that the server does not need, because its storage protects commits in another
    /// way.
    pub durable_without: Vec<Safeguard>,
    /// How a pooler in front of the database shares its connections.
    pub pooler: Pooler,
    /// The same database without the pooler. Only migrations connect to it.
    pub direct: Option<Database>,
    /// How the bodies of new events are stored.
    pub compression: Compression,
    /// The PostgreSQL schema that holds Sekali's tables.
    /// By default, an existing installation is used, and a new one gets the schema `sekali`.
    pub postgres_schema: Option<String>,
    /// What to do if Sekali's tables are in another PostgreSQL schema.
    pub other_tables: OtherTables,
    /// Is told of each transaction. Only tests set this.
    pub step_listener: Option<Arc<dyn StepListener>>,
}

impl StoreSettings {
    /// Returns the settings for the process that serves the database.
    pub fn serving(database: Database) -> Self {
        Self {
            database,
            clock: Clock::System,
            exclusive: true,
            schema: Schema::Make,
            connect_within: Duration::from_secs(30),
            lease: Limits::default().lease,
            allow_unsafe_durability: false,
            durable_without: Vec::new(),
            pooler: Pooler::default(),
            direct: None,
            compression: Compression::default(),
            postgres_schema: None,
            other_tables: OtherTables::Refuse,
            step_listener: None,
        }
    }

    /// Returns the settings for a command that runs alongside the serving process.
    pub fn beside(database: Database) -> Self {
        Self {
            exclusive: false,
            schema: Schema::Expect,
            connect_within: Duration::ZERO,
            ..Self::serving(database)
        }
    }
}

/// How opening a store treats the schema. An empty SQLite file always gets its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schema {
    /// Creates missing tables, and leaves older ones to [`Store::migrate`](crate::Store::migrate).
    Make,
    /// Also migrates older tables, without the checks of that method.
    Migrate,
    /// Fails if the schema is not up to date.
    Expect,
    /// Accepts a missing or outdated schema.
    Any,
}

/// How opening a store treats Sekali's tables in another PostgreSQL schema than the configured one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OtherTables {
    /// Fails instead of creating a second installation.
    Refuse,
    /// Leaves those tables alone, because they belong to another installation.
    Ignore,
    /// Moves the tables from this schema to the configured one.
    MoveFrom(String),
}

/// How a connection pooler shares the server's connections among its clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Pooler {
    /// A client keeps its server connection until it disconnects, as it does without a pooler.
    #[default]
    Session,
    /// Each transaction may run on another server connection. PostgreSQL only.
    Transaction,
}

/// How the bodies of new events are stored in `webhook_payloads`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Compression {
    /// As they arrived, so that SQL can read them.
    #[default]
    None,
    /// As zstd frames, except for short ones.
    Zstd,
}

/// A server setting that protects commits from a crash of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Safeguard {
    /// PostgreSQL waits for the disk.
    Fsync,
    /// PostgreSQL can repair half-written pages.
    FullPageWrites,
    /// InnoDB waits for the disk at each commit.
    InnodbFlushLogAtTrxCommit,
    /// InnoDB can repair half-written pages.
    InnodbDoublewrite,
    /// The binary log is written to disk.
    SyncBinlog,
}

impl Safeguard {
    /// Returns the server's name for the setting.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fsync => "fsync",
            Self::FullPageWrites => "full_page_writes",
            Self::InnodbFlushLogAtTrxCommit => "innodb_flush_log_at_trx_commit",
            Self::InnodbDoublewrite => "innodb_doublewrite",
            Self::SyncBinlog => "sync_binlog",
        }
    }
}
