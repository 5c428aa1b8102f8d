//! The sandbox on MySQL and MariaDB: an XA transaction, because that refuses the statements that
//! would commit implicitly.
//!
//! New tables, auto-increment counters and MariaDB's sequences are not part of any transaction, so
//! they are undone by statements.

// A process that is killed with SIGKILL cannot run those statements. The server still rolls back
// its rows, but the tables that it created remain, and the counters stay advanced.

use std::collections::BTreeMap;

use super::boundaries::BoundaryStatements;
use super::server;
use super::tables::{self, quoted_for_mysql};
use crate::direct::{DirectConnection, DriverConnection};
use crate::error::{DbError, Result, StepContext as _};
use crate::network::migrate;
use crate::settings::Schema;
use crate::tables::setup::Setup;
use crate::transaction::Transaction as _;

/// Sets the savepoints with which one of the engine's transactions begins.
macro_rules! next_step {
    () => {
        concat!("savepoint sekali_step; ", savepoint!())
    };
}

pub(super) const NEXT_STEP: &str = next_step!();
pub(super) const BOUNDARIES: BoundaryStatements<'static> = BoundaryStatements {
    begin: None,
    commit: next_step!(),
    roll_back: concat!("rollback to savepoint sekali_step; ", savepoint!()),
};

/// The kind and name of each table, view, sequence, routine and event, with its auto-increment
/// counter if it has one.
type SchemaObjects = BTreeMap<(String, String), Option<String>>;

pub(super) struct MySqlOuterTransaction {
    pub(super) backend: i64,
    /// The objects that the database had when the sandbox was opened.
    found: SchemaObjects,
    /// The sequences that had never returned a value.
    /// Only these are restarted, because others may be in use.
    unused: Vec<String>,
    /// The set-up statements that were run. `None` until the sandbox begins to create tables.
    setup: Option<String>,
    has_transaction: bool,
}

impl MySqlOuterTransaction {
    pub(super) async fn open(db: &mut DirectConnection) -> Result<Self> {
        const STEP: &str = "list the tables";
        let backend = server::lock(db).await?;
        let found = objects(db).await.step(STEP)?;

        let mut unused = Vec::new();
        for (_, name) in found.keys().filter(|(kind, _)| kind == "sequence") {
            if is_unused(db, name).await.step(STEP)? {
                unused.push(name.clone());
            }
        }
        Ok(Self {
            backend,
            found,
            unused,
            setup: None,
            has_transaction: false,
        })
    }

    pub(super) async fn begin(
        &mut self,
        db: &mut DirectConnection,
        setup: Option<&str>,
    ) -> Result<bool> {
        const STEP: &str = "begin a transaction";
        let can_undo = setup.is_none_or(|sql| self.can_undo(sql));
        if self.setup.is_none() {
            self.create_tables(db, setup.filter(|_| can_undo)).await?;
        }

        self.roll_back(db).await.step(STEP)?;
        let start = format!("xa start 'sekali{}'; {}", self.backend, next_step!());
        db.script(&start).await.step(STEP)?;
        self.has_transaction = true;
        Ok(can_undo)
    }

    /// Returns whether the set-up statements can be undone by dropping what they create. That holds
    /// if the database has no objects of the user, or if the statements only create tables.
    fn can_undo(&self, sql: &str) -> bool {
        let lines = sql.lines().filter(|line| !line.trim().starts_with("--"));
        let sql = lines.collect::<Vec<_>>().join(" ").to_ascii_lowercase();
        let mut statements = sql.split(';').map(str::trim);
        self.found.keys().all(|(_, name)| tables::is_own(name))
            || statements.all(|sql| sql.is_empty() || sql.starts_with("create table "))
    }

    async fn create_tables(
        &mut self,
        db: &mut DirectConnection,
        setup: Option<&str>,
    ) -> Result<()> {
        self.setup = Some(setup.unwrap_or_default().to_owned());
        if let DriverConnection::MySql(db) = &mut db.driver {
            // A migration of existing tables could not be undone.
            if self.found.keys().any(|(_, name)| name == "webhook_schema") {
                migrate::is_needed::<sqlx::MySql>(db, None, Schema::Expect).await?;
            } else {
                migrate::mysql(db).await?;
            }
        }
        script(db, setup.unwrap_or_default())
            .await
            .step(Setup::STEP)
    }

    /// Rolls back the transaction, and the counters that it advanced.
    async fn roll_back(&mut self, db: &mut DirectConnection) -> Result<(), DbError> {
        if std::mem::take(&mut self.has_transaction) {
            let xid = format!("'sekali{}'", self.backend);
            db.script(&format!("xa end {xid}; xa rollback {xid}"))
                .await?;
        }

        for name in &self.unused {
            if !is_unused(db, name).await? {
                db.script(&format!(
                    "alter sequence {} restart",
                    quoted_for_mysql(name)
                ))
                .await?;
            }
        }

        for (object, counter) in objects(db).await? {
            // A table without an earlier counter is reset to 1.
            // If that is too low, the server raises it to just above the highest key.
            let initial = self.found.get(&object).cloned().flatten();
            let initial = initial.unwrap_or_else(|| "1".to_owned());
            if counter.is_some_and(|counter| counter != initial)
                && self.is_ours_or_empty(db, &object).await?
            {
                let table = quoted_for_mysql(&object.1);
                db.script(&format!("alter table {table} auto_increment = {initial}"))
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns whether a table may be altered: the sandbox created it, or it is empty.
    /// Any other table may be in use.
    async fn is_ours_or_empty(
        &self,
        db: &mut DirectConnection,
        object: &(String, String),
    ) -> Result<bool, DbError> {
        let any = format!("select 1 from {} limit 1", quoted_for_mysql(&object.1));
        Ok(self.has_created(object) || db.rows(&any).await?.rows.is_empty())
    }

    /// Returns whether the sandbox has created an object, through a migration or the set-up
    /// statements.
    fn has_created(&self, object: &(String, String)) -> bool {
        let (_, name) = object;
        let creates = |setup: &String| tables::is_own(name) || setup.contains(name);
        !self.found.contains_key(object) && self.setup.as_ref().is_some_and(creates)
    }

    /// Undoes everything. If `db` is a new connection, the server has already rolled back the old
    /// connection's transaction.
    pub(super) async fn close(
        &mut self,
        db: &mut DirectConnection,
        is_same_connection: bool,
    ) -> Result<(), DbError> {
        if self.setup.is_none() {
            return Ok(());
        }
        self.has_transaction &= is_same_connection;
        self.roll_back(db).await?;

        let mut sql = "set foreign_key_checks = 0".to_owned();
        for object @ (kind, name) in objects(db).await?.keys() {
            if self.has_created(object) {
                sql += &format!("; drop {kind} if exists {}", quoted_for_mysql(name));
            }
        }
        db.script(&sql).await
    }
}

/// Runs a user's statements. Empty text is skipped, because the server would refuse it.
pub(super) async fn script(db: &mut DirectConnection, sql: &str) -> Result<(), DbError> {
    if sql.trim().is_empty() {
        return Ok(());
    }
    db.script(sql).await
}

async fn is_unused(db: &mut DirectConnection, sequence: &str) -> Result<bool, DbError> {
    let sql = format!(
        "select 1 from {} where next_not_cached_value = start_value",
        quoted_for_mysql(sequence)
    );
    Ok(!db.rows(&sql).await?.rows.is_empty())
}

async fn objects(db: &mut DirectConnection) -> Result<SchemaObjects, DbError> {
    // MySQL would otherwise report counters from a cache that lasts a day.
    const FRESH: &str = "set @sekali = 0 /*!80003 , information_schema_stats_expiry = 0 */";
    const ALL: &str = "select case table_type when 'VIEW' then 'view' when 'SEQUENCE' then 'sequence' else 'table' end, table_name, auto_increment
            from information_schema.tables where table_schema = database()
        union all select if(routine_type = 'FUNCTION', 'function', 'procedure'), routine_name, null
            from information_schema.routines where routine_schema = database()
        union all select 'event', event_name, null from information_schema.events where event_schema = database()";
    db.script(FRESH).await?;
    let object = |row: Vec<Option<String>>| {
        let [kind, name, counter] = row.try_into().ok()?;
        Some(((kind?, name?), counter))
    };
    Ok(db
        .rows(ALL)
        .await?
        .rows
        .into_iter()
        .filter_map(object)
        .collect())
}
