//! Database access: connections, transactions, and the dialects of the databases.
//!
//! Every unit of work is a [`Transaction`]: a named value that runs against a [`Conn`] and commits
//! or rolls back as a whole. SQLite has one writer on its own thread, so a transaction costs one
//! thread switch. Admission has priority, but one other transaction may run after each of its
//! transactions. Reads use separate connections. PostgreSQL and MySQL use connection pools, and
//! retry a transaction that conflicts with another.
//!
//! Three rules hold throughout:
//!
//! - Only this crate calls the database drivers.
//!   The exception is a Rust handler, which may borrow the driver's connection through [`Conn`].
//! - Every transaction on a server has a [deadline](Transaction::within).
//!   A connection is reused only after a clean end.
//! - Every value that is written to a user's column, or compared with one, is converted by that
//!   column's type. The exception is a parameter of a user's own SQL, which has its declared
//!   [`ParameterKind`].
//!
//! Queries on Sekali's own tables belong in the crates above this one.
//! Some of those queries have a form for each dialect.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.
//!
//! # Write SQL
//!
//! These rules hold in every crate.
//!
//! - The engine's SQL belongs in its `store`, and operators' SQL in the module that needs it. Write
//!   a multi-row statement once, with `sekali_db::rows`.
//! - Statements must run on PostgreSQL 13, MySQL 8.0 and MariaDB 10.6. That rules out `merge` and
//!   `create or replace trigger` on PostgreSQL. On the other two, it rules out `returning`,
//!   sequences, `add column if not exists` and `for update of`. Keys are `varbinary` on those two,
//!   so that no collation affects comparisons.
//! - Read columns by name, as in `conn.query(sql, values, |row| row.get("name"))`, or read a whole
//!   struct with `from_row!`. A lint enforces that. Give each expression an alias that is not
//!   reserved on MySQL. On a hot path, select the columns in the order in which you read them.
//! - Every statement that changes a row names the state that it expects. Check its row count.
//!
//! # Layers
//!
//! A module uses only modules on lower lines, and never the re-exports of this file. A test
//! compares the imports with this list. The files within a module have no import cycle either,
//! except in `convert` and `tables`, whose docs say why.
//!
//! ```text
//! read_only_query
//! store losses
//! direct foreign
//! network sqlite tables
//! boxed grants locks sizes upgrade
//! transaction
//! statement_batch
//! sql
//! catalogue exact
//! conn
//! session
//! namespace
//! settings
//! convert database rows
//! epoch error guard migrations priority quoting steps value
//! ```

/// The savepoint that starts every MySQL transaction.
/// If it is missing later, the transaction has ended early.
macro_rules! savepoint {
    () => {
        "savepoint sekali"
    };
}

mod boxed;
mod catalogue;
mod conn;
mod convert;
mod database;
mod direct;
mod epoch;
pub mod error;
mod exact;
mod foreign;
mod grants;
mod guard;
mod locks;
mod losses;
mod migrations;
mod namespace;
mod network;
mod priority;
mod quoting;
mod read_only_query;
pub mod rows;
mod session;
mod settings;
mod sizes;
mod sql;
mod sqlite;
mod statement_batch;
mod steps;
mod store;
mod tables;
mod transaction;
mod upgrade;
mod value;

pub use catalogue::describe::{Table, TableColumn, UniqueIndex};
pub use catalogue::references::{ForeignKey, is_same_table, read_foreign_keys, read_referrers};
pub use conn::text_rows::TextRows;
pub use conn::{Conn, FromColumn, NamedRow, QueryOutput, Row};
pub use convert::{Cell, ColumnType, Likeness, is_same_document_without, shift_decimal};
pub use database::Database;
pub use direct::DirectConnection;
pub use foreign::{TextRow, query_foreign};
pub use grants::{GRANT_SCRIPTS, GrantScript, RequireGrants};
pub use guard::Interruption;
pub use locks::{ForeignLock, LockScope, ReadTableLocks, UsedTable};
pub use losses::DataLossRisk;
pub use migrations::Migration;
pub use namespace::MIRROR_MARK;
pub use namespace::private::revoke_public;
pub use namespace::survey::NamespaceSurvey;
pub use network::notifications::ListenerEvent;
pub use quoting::quoted;
pub use read_only_query::{BytesRow, QueryFailure, ReadOnlyQuery};
pub use settings::{Compression, OtherTables, Pooler, Safeguard, Schema, StoreSettings};
pub use sizes::{ReadTableSizes, TableSizes};
pub use sql::{ChangeKind, ParameterKind, RowChoice, Sql, TableChange};
pub use sqlite::backup::{BackupSummary, back_up, restore};
pub use sqlite::inspect::inspect;
pub use statement_batch::StatementBatch;
pub use steps::StepListener;
pub use store::Store;
pub use store::sandbox::{Sandbox, TableName};
pub use tables::attached::{hand_over_sequences, read_left_behind};
pub use tables::check::{Check, SchemaCheckTarget};
pub use tables::children::ChildFinder;
pub use tables::copy::{CopyRows, TableCopy};
pub use tables::definitions::{ListTables, ReadTable};
pub use tables::distinct::read_distinct;
pub use tables::find::RowFinder;
pub use tables::policy::WritePolicy;
pub use tables::read::{ReadRow, RowTexts, has_values};
pub use tables::sample::{ReferredValue, SampleRows, SampleValues, SampledColumn};
pub use tables::setup::{CheckAll, Setup};
pub use tables::state::StateColumn;
pub use tables::targets::{ConvertedRow, ExpectedValue, KeySpeller};
pub use tables::units::UnitCheck;
pub use tables::watch::TableWatch;
pub use tables::wrong_unit::WrongUnit;
pub use tables::{TableWriter, WriteKind, WriteOutcome, WrittenColumns};
pub use transaction::Transaction;
pub use value::{Kind, Value};

/// The type of a provider's id on MySQL and MariaDB, whose usual collations ignore case.
pub const MYSQL_EXACT_KEY: &str =
    "varchar(255) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */";
