//! Describes a lock of another session.

use std::fmt;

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

/// Describes a session, as in `session 4711 (user admin, psql)`.
pub(super) fn describe_session(id: i64, user: Option<&str>, program: Option<&str>) -> String {
    match (user, program.filter(|program| !program.is_empty())) {
        (Some(user), Some(program)) => format!("session {id} (user {user}, {program})"),
        (Some(user), None) => format!("session {id} (user {user})"),
        (None, _) => format!("session {id}"),
    }
}
