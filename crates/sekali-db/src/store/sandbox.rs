//! A store on a user's test database, whose changes are never kept.
//!
//! The engine's transactions run on it as on any store. They also fail as they would there, even on
//! a deferred constraint. How they are undone depends on the database:
//!
//! | database | a transaction is | undone by |
//! | --- | --- | --- |
//! | [`sqlite`] | a real one, on a copy in memory | dropping the copy |
//! | [`postgres`] | a savepoint in one long transaction | rolling that back |
//! | [`mysql`] | the same | rolling that back, and dropping the tables that were created |
//!
//! So even a killed process leaves no row behind.
//! The price is that there is one connection, and nothing runs concurrently.

use std::sync::Arc;

use sekali_model::clock::Clock;
use tokio::sync::Mutex;

use super::{Backend, Store};
use crate::conn::text_rows::TextRows;
use crate::database::Database;
use crate::error::{Result, StepContext as _};
use crate::settings::StoreSettings;

mod boundaries;
mod mysql;
mod postgres;
mod server;
pub(super) mod session;
mod sqlite;
mod tables;

use session::{SandboxSession, SharedSession, UndoSteps};
pub use tables::TableName;

/// A test database. Call [`Self::close`] at the end, also after an error or a cancelled call.
pub struct Sandbox {
    store: Store,
    session: SharedSession,
}

impl Sandbox {
    /// Connects, and changes nothing.
    /// Until [`Self::begin`], only the methods that read tables may be used.
    ///
    /// `namespace` is `store.schema`.
    /// Only PostgreSQL uses it, so a test may run on another kind of database than the store.
    pub async fn open(database: Database, namespace: Option<&str>, clock: Clock) -> Result<Self> {
        let (mut db, undo) = match &database {
            Database::Sqlite(path) => sqlite::DatabaseCopies::open(path)
                .map(|(db, undo)| (db, UndoSteps::Sqlite(Box::new(undo))))?,
            Database::Postgres(_) => {
                let mut db = server::connect(&database).await?;
                let undo = postgres::PostgresOuterTransaction::open(&mut db, namespace).await?;
                (db, UndoSteps::Postgres(undo))
            }
            Database::MySql(_) => {
                let mut db = server::connect(&database).await?;
                let undo = mysql::MySqlOuterTransaction::open(&mut db).await?;
                (db, UndoSteps::MySql(undo))
            }
        };

        db.clock = clock.clone();
        let session = SharedSession(Arc::new(Mutex::new(SandboxSession {
            db,
            undo,
            is_busy: false,
        })));

        let mut settings = StoreSettings::beside(database);
        settings.clock = clock;
        Ok(Self {
            store: Store::new(Backend::Sandbox(session.clone()), settings),
            session,
        })
    }

    /// Returns the store, whose transactions run in the sandbox.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Undoes everything so far, creates Sekali's tables if they are missing, and runs the set-up
    /// statements.
    ///
    /// Returns whether the set-up statements ran.
    /// On MySQL they are skipped if they could not be undone.
    pub async fn begin(&self, setup: Option<&str>) -> Result<bool> {
        let mut session = self.session.enter("prepare the test database").await?;
        let SandboxSession { db, undo, .. } = &mut *session;
        let has_run = match undo {
            UndoSteps::Sqlite(copies) => copies.begin(db, setup).await.map(|()| true),
            UndoSteps::Postgres(outer) => outer.begin(db, setup).await.map(|()| true),
            UndoSteps::MySql(outer) => outer.begin(db, setup).await,
        }?;
        session.is_busy = false;
        Ok(has_run)
    }

    /// Runs a user's statements. A statement that would commit fails.
    pub async fn script(&self, sql: &str) -> Result<()> {
        const STEP: &str = "run the statements";
        let mut session = self.session.enter(STEP).await?;
        let SandboxSession { db, undo, .. } = &mut *session;
        match undo {
            UndoSteps::Sqlite(_) => db.script(sql).await,
            UndoSteps::Postgres(outer) => outer.script(db, sql).await,
            UndoSteps::MySql(_) => mysql::script(db, &server::without_begin_and_commit(sql)).await,
        }
        .step(STEP)?;
        session.is_busy = false;
        Ok(())
    }

    /// Remembers the present state for [`Self::rewind`]. The marks are a stack: the first has the
    /// depth 0, and each further one the next depth.
    pub async fn mark(&self, depth: usize) -> Result<()> {
        const STEP: &str = "remember the state of the test database";
        let mut session = self.session.enter(STEP).await?;
        let SandboxSession { db, undo, .. } = &mut *session;
        let mark = |next_step| format!("savepoint sekali_mark_{depth}; {next_step}");
        match undo {
            UndoSteps::Sqlite(copies) => copies.mark(db, depth),
            UndoSteps::Postgres(_) => db.script(&mark(postgres::NEXT_STEP)).await,
            UndoSteps::MySql(_) => db.script(&mark(mysql::NEXT_STEP)).await,
        }
        .step(STEP)?;
        session.is_busy = false;
        Ok(())
    }

    /// Returns to a state that was marked, and forgets the deeper marks.
    /// On a server, sequences keep counting.
    pub async fn rewind(&self, depth: usize) -> Result<()> {
        const STEP: &str = "undo the changes to the test database";
        let mut session = self.session.enter(STEP).await?;
        let SandboxSession { db, undo, .. } = &mut *session;
        let rewind = |next_step| format!("rollback to savepoint sekali_mark_{depth}; {next_step}");
        match undo {
            UndoSteps::Sqlite(copies) => copies.rewind(db, depth),
            UndoSteps::Postgres(_) => db.script(&rewind(postgres::NEXT_STEP)).await,
            UndoSteps::MySql(_) => db.script(&rewind(mysql::NEXT_STEP)).await,
        }
        .step(STEP)?;
        session.is_busy = false;
        Ok(())
    }

    /// Returns the name of the database.
    pub async fn name(&self) -> Result<String> {
        let mut session = self.session.0.lock().await;
        session.db.name().await.step("read the database's name")
    }

    /// Lists the tables, Sekali's own included.
    pub async fn tables(&self) -> Result<Vec<TableName>> {
        let mut session = self.session.0.lock().await;
        let tables = tables::list(&mut session.db.conn()).await;
        tables.step("list the tables")
    }

    /// Returns the statements of all triggers on MySQL.
    /// A trigger may write a table whose changes cannot be rolled back.
    pub async fn triggers(&self) -> Result<String> {
        const SQL: &str = "select action_statement from information_schema.triggers where trigger_schema = database()";
        let mut session = self.session.0.lock().await;
        let found = match session.undo {
            UndoSteps::MySql(_) => session.db.rows(SQL).await.step("list the triggers")?.rows,
            UndoSteps::Sqlite(_) | UndoSteps::Postgres(_) => Vec::new(),
        };
        Ok(Vec::from_iter(found.into_iter().flatten().flatten()).join(";"))
    }

    /// Returns the indexes of those tables that have a row.
    pub async fn filled(&self, tables: &[TableName]) -> Result<Vec<usize>> {
        let mut session = self.session.0.lock().await;
        let filled = tables::filled(&mut session.db.conn(), tables).await;
        filled.step("find the tables that have rows")
    }

    /// Reads at most `limit` rows of a table.
    pub async fn rows(&self, table: &TableName, limit: usize) -> Result<TextRows> {
        let sql = format!(
            "select {} from {} limit {limit}",
            table.columns, table.quoted
        );
        let mut session = self.session.0.lock().await;
        session.db.rows(&sql).await.step("read a table")
    }

    /// Undoes everything.
    pub async fn close(self) -> Result<()> {
        let mut session = self.session.0.lock().await;
        let SandboxSession { db, undo, is_busy } = &mut *session;
        let backend = match undo {
            UndoSteps::Sqlite(_) => return Ok(()),
            UndoSteps::Postgres(outer) => outer.backend,
            UndoSteps::MySql(outer) => outer.backend,
        };

        // Closing a connection does not stop its statement, which would keep its locks.
        if *is_busy {
            *db = server::replace(self.store.database(), backend).await?;
        }

        match undo {
            UndoSteps::MySql(outer) => outer.close(db, !*is_busy).await,
            UndoSteps::Postgres(_) | UndoSteps::Sqlite(_) => db.script("rollback").await,
        }
        .step("restore the test database")
    }
}
