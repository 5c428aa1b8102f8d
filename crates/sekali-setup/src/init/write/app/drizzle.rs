//! Finds out whether a JavaScript project uses Drizzle, and with which database.

use std::fs;
use std::path::Path;

/// The dialect of a project's Drizzle schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Drizzle {
    Postgres,
    MySql,
    Sqlite,
}

impl Drizzle {
    /// Reads the project's `package.json`. The drivers there show the dialect.
    pub(super) fn of(project: &Path) -> Option<Self> {
        let text = fs::read_to_string(project.join("package.json")).ok()?;
        let package: serde_json::Value =
            serde_json::from_str(text.trim_start_matches('\u{feff}')).ok()?;
        let has = |name: &str| {
            ["dependencies", "devDependencies"]
                .iter()
                .any(|list| package[list].get(name).is_some())
        };
        if !has("drizzle-orm") {
            return None;
        }

        // A project on PostgreSQL may have a second driver for its tests.
        Some(if has("pg") || has("postgres") {
            Self::Postgres
        } else if has("mysql2") {
            Self::MySql
        } else if has("@libsql/client") || has("better-sqlite3") {
            Self::Sqlite
        } else {
            Self::Postgres
        })
    }

    /// Returns the dialect as Drizzle and `sekali-app schema` spell it.
    pub(super) fn dialect(self) -> &'static str {
        match self {
            Self::Postgres => "postgresql",
            Self::MySql => "mysql",
            Self::Sqlite => "sqlite",
        }
    }
}
