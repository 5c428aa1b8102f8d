//! The migrations of each database, oldest first, and `SCHEMA_VERSION`, which is their number.
//!
//! `build.rs` lists them. A file never changes once a version with it is published.
//!
//! # Add a column or table
//!
//! 1. Add a file with the next number to each folder of `migrations/`.
//!    `crates/sekali/tests/it/own_store/schema.rs` compares the three schemas.
//! 2. Add a new table, or a column that is updated, to `docs/guide/grants-postgres.sql` and
//!    `docs/guide/grants-mysql.sql`. `serve` checks its role against them.
//! 3. If it holds a sender's content, let `Erase` and `Prune` clear it.
//! 4. Describe it in `migrations/README.md`, which a test checks.
//!
//! No node runs during a migration, so it may lock tables. But no webhook is received either, so it
//! must take less than a minute with five million events. Convert stored data once, here, so that
//! no other code has to know its former shape.
//!
//! MySQL commits each statement by itself. Start its file with `-- concurrently`, so that an
//! interrupted migration skips what is done.
//!
//! A column of the inbox also needs code:
//!
//! - If admission writes it, add it to `NewEvent` in `sekali-model`. Then add it to the list in the
//!   engine's `store/inbox/columns.rs`, from which the three inserts are generated. If few events
//!   have a value, add it to `with_facts` there. Imported keys have another insert, in
//!   `sekali-repair/src/import_keys.rs`.
//! - If admission compares it, add it to `BY_ID` in the engine's `store/inbox/known.rs`.
//! - If workers read it, add it to `ClaimedEvent`, and to its query in `store/leases.rs`.
//! - If operators see it, add it to `EventRow` and its query in
//!   `sekali-status/src/reports/history.rs`.

use std::sync::LazyLock;

include!(concat!(env!("OUT_DIR"), "/migrations.rs"));

/// A change of the schema's version, after which earlier releases cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration {
    /// The version before.
    pub from: usize,
    /// The version of this program.
    pub to: usize,
}

impl Migration {
    /// Returns the migration that a schema of this version needs.
    /// Creating the tables, from version 0, does not count as one.
    pub(crate) fn from_version(from: usize) -> Option<Self> {
        let is_older = (1..SCHEMA_VERSION).contains(&from);
        is_older.then_some(Self {
            from,
            to: SCHEMA_VERSION,
        })
    }
}

/// Returns the names of Sekali's tables and views, which are the same on every database.
pub(crate) fn relations() -> impl Iterator<Item = &'static str> {
    static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
        created("table")
            .chain(created("view"))
            .chain(["webhook_schema"])
            .collect()
    });
    NAMES.iter().copied()
}

/// Returns the names of the objects of one kind, such as `function`, that PostgreSQL's migrations
/// create.
pub(crate) fn created(kind: &'static str) -> impl Iterator<Item = &'static str> {
    let lines = POSTGRES.iter().flat_map(|sql| sql.lines());
    lines.filter_map(move |line| {
        let rest = line.strip_prefix("create ")?.strip_prefix(kind)?;
        rest.trim_start_matches(" if not exists")
            .trim_start()
            .split([' ', '('])
            .next()
    })
}
