//! Migrates a schema that an earlier version has left.
//!
//! That version cannot use the database afterwards. So opening a store only creates missing tables,
//! and the caller asks for a migration once it knows that its configuration works.

use std::sync::PoisonError;

use sekali_model::edition::Edition;

use super::{Backend, Store};
use crate::database::Database;
use crate::error::{Error, Result};
use crate::migrations::Migration;
use crate::settings::{Schema, StoreSettings};
use crate::sqlite;
use crate::upgrade::gate::{
    NODES_REPORT_SINCE, ReadOlderNodes, RequireNoEvents, SAME_DEFAULTS_SINCE, nodes_still_run,
};

impl Store {
    /// Returns the migration that the schema needs before it can be used, if any.
    pub fn due_migration(&self) -> Option<Migration> {
        let due = self.inner.due_migration.lock();
        *due.unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if a migration is due, and would change what a configuration with this `edition` does.
    pub async fn check_edition(&self, edition: Option<Edition>) -> Result<()> {
        match self.due_migration() {
            Some(due) if due.from < SAME_DEFAULTS_SINCE && edition.is_none() => {
                self.read(RequireNoEvents).await
            }
            _ => Ok(()),
        }
    }

    /// Fails if a migration is due, and a node of an earlier version runs.
    pub async fn check_nodes(&self) -> Result<()> {
        let Some(due) = self.due_migration() else {
            return Ok(());
        };
        let mut nodes = Vec::new();
        if due.from >= NODES_REPORT_SINCE {
            nodes = self.read(ReadOlderNodes).await?;
        }

        let options = &self.inner.options;
        let is_running = match &options.database {
            // The lock ends with its process, so there is no need to wait for one that was killed.
            Database::Sqlite(path) => !options.exclusive && sqlite::is_served(path) == Some(true),
            Database::Postgres(_) | Database::MySql(_) => !nodes.is_empty(),
        };
        if is_running {
            return Err(nodes_still_run(&nodes));
        }
        Ok(())
    }

    /// Runs the migration that is due, unless one of the two checks above fails.
    pub async fn migrate(&self, edition: Option<Edition>) -> Result<()> {
        if self.due_migration().is_none() {
            return Ok(());
        }
        self.check_edition(edition).await?;
        self.check_nodes().await?;

        let options = StoreSettings {
            schema: Schema::Migrate,
            exclusive: false,
            ..self.inner.options.clone()
        };
        if let Database::Sqlite(path) = options.database.clone() {
            let open = move || sqlite::SqliteStore::open(&path, &options).map(drop);
            let opened = tokio::task::spawn_blocking(open).await;
            opened.map_err(|_| Error::Closed)??;
        } else {
            Backend::open(&options).await?;
        }

        let due = self.inner.due_migration.lock();
        *due.unwrap_or_else(PoisonError::into_inner) = None;
        Ok(())
    }

    /// Names the node of an earlier version, if one holds the SQLite file that is to be served.
    pub(super) async fn check_lock_holder(options: &StoreSettings) -> Result<()> {
        match &options.database {
            Database::Sqlite(path)
                if options.exclusive && path.exists() && sqlite::is_served(path) == Some(true) =>
            {
                let beside = StoreSettings {
                    exclusive: false,
                    schema: Schema::Any,
                    ..options.clone()
                };
                let store = Self::new(Backend::open(&beside).await?, beside);
                store.check_nodes().await
            }
            _ => Ok(()),
        }
    }
}
