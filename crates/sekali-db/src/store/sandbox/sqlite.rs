//! The sandbox on SQLite: a copy of the file in memory. The file is only read, and need not exist.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use super::boundaries::BoundaryStatements;
use crate::direct::{DirectConnection, DriverConnection, open_file};
use crate::error::{DbError, Result, StepContext as _};
use crate::guard::StatementGuard;
use crate::settings::Schema;
use crate::sqlite;
use crate::tables::setup::Setup;
use crate::transaction::Transaction as _;

const STEP: &str = "copy the test database";

pub(super) const BOUNDARIES: BoundaryStatements<'static> = BoundaryStatements {
    begin: Some("begin"),
    commit: "commit",
    roll_back: "rollback",
};

pub(super) struct DatabaseCopies {
    path: PathBuf,
    /// The file with Sekali's tables. Copying it is cheaper than migrating again.
    migrated: Option<Connection>,
    marked: Vec<Connection>,
}

impl DatabaseCopies {
    /// Returns a connection to the file itself.
    /// The copy is made later, so a large database that the test refuses is never copied.
    pub(super) fn open(path: &Path) -> Result<(DirectConnection, Self)> {
        let driver = DriverConnection::Sqlite(original(path)?, Arc::default());
        let copies = Self {
            path: path.to_owned(),
            migrated: None,
            marked: Vec::new(),
        };
        Ok((DirectConnection::new(driver), copies))
    }

    pub(super) async fn begin(
        &mut self,
        db: &mut DirectConnection,
        setup: Option<&str>,
    ) -> Result<()> {
        let migrated = match &mut self.migrated {
            Some(migrated) => migrated,
            none => {
                let mut copy = in_memory(&original(&self.path)?).step(STEP)?;
                sqlite::migrate(&mut copy, Schema::Migrate)?;
                none.insert(copy)
            }
        };

        let mut copy = in_memory(migrated).step(STEP)?;
        let guard = Arc::<StatementGuard>::default();
        sqlite::guard_with(&mut copy, guard.clone())?;
        db.driver = DriverConnection::Sqlite(copy, guard);
        let setup = setup.unwrap_or_default();
        db.script(setup).await.step(Setup::STEP)
    }

    pub(super) fn mark(&mut self, db: &mut DirectConnection, depth: usize) -> Result<(), DbError> {
        let marked = in_memory(db.conn().sqlite().ok_or(DbError::OtherStore)?)?;
        self.marked.truncate(depth);
        self.marked.push(marked);
        Ok(())
    }

    pub(super) fn rewind(&self, db: &mut DirectConnection, depth: usize) -> Result<(), DbError> {
        let marked = self.marked.get(depth).ok_or(DbError::Gone)?;
        copy(marked, db.conn().sqlite().ok_or(DbError::OtherStore)?)
    }
}

/// Opens the file so that it cannot be written, or an empty database if there is no file.
fn original(path: &Path) -> Result<Connection> {
    let db = if path.exists() {
        open_file(path)?
    } else {
        Connection::open_in_memory()
            .map_err(DbError::from)
            .step(STEP)?
    };
    db.pragma_update(None, "query_only", "on")
        .map_err(DbError::from)
        .step(STEP)?;
    Ok(db)
}

fn in_memory(from: &Connection) -> Result<Connection, DbError> {
    let mut db = Connection::open_in_memory()?;
    let page_bytes: i64 = from.pragma_query_value(None, "page_size", |row| row.get(0))?;
    db.pragma_update(None, "page_size", page_bytes)?;
    db.pragma_update(None, "foreign_keys", "on")?;
    db.set_prepared_statement_cache_capacity(128);
    copy(from, &mut db)?;
    Ok(db)
}

fn copy(from: &Connection, to: &mut Connection) -> Result<(), DbError> {
    match Backup::new(from, to)?.step(-1)? {
        StepResult::Done => Ok(()),
        _ => {
            let busy = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_BUSY);
            Err(rusqlite::Error::SqliteFailure(busy, None).into())
        }
    }
}
