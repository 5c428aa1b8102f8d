//! The migrations of each database, oldest first, and `SCHEMA_VERSION`, which is their number.
//!
//! `build.rs` lists them. To add one, put a file with the next number into each folder of
//! `migrations/`. A released file never changes.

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
