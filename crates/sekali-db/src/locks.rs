//! Finds the locks of other sessions that block effects, and the sessions that hold them.
//!
//! Nothing here waits long for a lock. SQLite has no table or row locks, because its writer locks the whole file.

use std::fmt;
use std::time::Duration;

use crate::error::{Result, StepContext as _};
use crate::migrations::relations;
use crate::{Conn, Transaction};

mod mysql;
mod postgres;

/// A lock of another session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignLock {
    /// What the lock covers.
    pub scope: LockScope,
    /// The locked table, if the database names it.
    pub table: Option<String>,
    /// A description of the session that holds the lock, if the role may see that session.
    pub holder: Option<String>,
}

/// What a lock covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockScope {
    /// A whole table.
    Table,
    /// A row.
    Row,
    /// Something else, such as an advisory lock.
    Other,
}

/// Describes the lock without quoting the holder's statement, which may contain anybody's data.
impl fmt::Display for ForeignLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holder = self.holder.as_deref().unwrap_or("another session");
        match (self.scope, &self.table) {
            (LockScope::Table, Some(table)) => write!(f, "table {table} is locked by {holder}"),
            (LockScope::Table, None) => write!(f, "a table is locked by {holder}"),
            (LockScope::Row, Some(table)) => {
                write!(f, "a row of table {table} is locked by {holder}")
            }
            (LockScope::Row, None) => write!(f, "a row is locked by {holder}"),
            (LockScope::Other, _) => write!(f, "a lock that an effect needs is held by {holder}"),
        }
    }
}

/// A table that an effect uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsedTable {
    /// The table's name, with its schema if the user wrote one. It has only letters, digits and `_.$`.
    pub(crate) name: String,
    /// Whether the effect writes the table. Some locks block only writers.
    pub(crate) is_written: bool,
}

impl UsedTable {
    /// Returns the table's name if the effect writes the table.
    pub fn written(&self) -> Option<&str> {
        self.is_written.then_some(&self.name)
    }

    fn schema_and_name(&self) -> (Option<&str>, &str) {
        match self.name.split_once('.') {
            Some((schema, name)) => (Some(schema), name),
            None => (None, &self.name),
        }
    }
}

/// Lists those of the given tables that a table lock would block. On MySQL, each locked table takes a second to detect.
pub struct ReadTableLocks(pub Vec<UsedTable>);

impl Transaction for ReadTableLocks {
    type Output = Vec<(UsedTable, ForeignLock)>;
    const STEP: &'static str = "look for locked tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        match conn {
            Conn::Sqlite { .. } => Ok(Vec::new()),
            Conn::Postgres { .. } => postgres::locked(conn, &self.0).await,
            Conn::MySql { .. } => mysql::locked(conn, &self.0).await,
        }
        .step(Self::STEP)
    }
}

/// Reads the lock that the session with this id waits for. A wait in a statement on Sekali's own tables is ignored.
pub(crate) struct ReadAwaitedLock(pub(crate) i64);

impl Transaction for ReadAwaitedLock {
    type Output = Option<ForeignLock>;
    const STEP: &'static str = "ask which lock a statement waits for";

    fn within(&self) -> Duration {
        Duration::from_secs(2)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        match conn {
            Conn::Sqlite { .. } => Ok(None),
            Conn::Postgres { .. } => postgres::awaited(conn, self.0).await,
            Conn::MySql { .. } => mysql::awaited(conn, self.0).await,
        }
        .step(Self::STEP)
    }
}

fn names_own_table(statement: &str) -> bool {
    let own_tables: Vec<&str> = relations().collect();
    statement
        .split(|character: char| !character.is_alphanumeric() && character != '_')
        .any(|word| own_tables.contains(&word))
}

/// Describes a session, as in `session 4711 (user admin, psql)`.
fn describe_session(id: i64, user: Option<&str>, program: Option<&str>) -> String {
    match (user, program.filter(|program| !program.is_empty())) {
        (Some(user), Some(program)) => format!("session {id} (user {user}, {program})"),
        (Some(user), None) => format!("session {id} (user {user})"),
        (None, _) => format!("session {id}"),
    }
}
