//! Notices that users' tables were altered, so that no value is converted by a type that is out of
//! date.
//!
//! Types are cached, because reading them costs more than a write. A transaction therefore compares
//! a cheap signature of each table with the last known signature. It does that after its writes,
//! because their locks keep the table from changing before the commit.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sqlx::Connection as _;

use crate::catalogue::describe::read_columns;
use crate::conn::Conn;
use crate::epoch::{EPOCH, epoch};
use crate::error::{DbError, DbErrorKind};
use crate::quoting::quoted;

/// Selects the signature of each table.
/// Any change to a column writes a new version of its row in `pg_attribute`, with a new `xmin`.
/// The same goes for policies, which count if row-level security applies to the role.
///
/// The inner `select` hides from the planner how short the list of tables is. Otherwise the server
/// would plan the query again each time, which takes five times as long as running it.
const POSTGRES: &str = "select (select string_agg(a.attrelid || '.' || a.xmin, ',' order by a.attnum) from pg_attribute a \
    where a.attrelid = to_regclass(t.name) and a.attnum > 0) \
    || case when row_security_active(to_regclass(t.name)) then \
    (select '/' || coalesce(string_agg(p.xmin::text, ',' order by p.oid), '') from pg_policy p where p.polrelid = to_regclass(t.name)) \
    else '' end \
    from unnest(string_to_array((select ?::text), ' ')) with ordinality t (name, place) order by t.place";

/// The last known signatures of tables.
#[derive(Debug, Default)]
pub struct TableWatch(Mutex<TableSignatures>);

#[derive(Debug, Default)]
struct TableSignatures {
    /// A table that does not exist has `None`.
    by_table: HashMap<String, Option<String>>,
    changes: u64,
}

impl TableWatch {
    /// Returns how often a table was found changed.
    /// Work that began at a lower count may have used old types.
    pub fn changes(&self) -> u64 {
        self.lock().changes
    }

    /// Returns a number that rises with each change, and with each table that is seen for the first
    /// time.
    pub fn revision(&self) -> u64 {
        let known = self.lock();
        known.changes + known.by_table.len() as u64
    }

    /// Prepares a transaction that writes these tables.
    /// Pass the result to [`Self::confirm`] after its last write.
    pub async fn begin(
        &self,
        conn: &mut Conn<'_>,
        tables: &BTreeSet<&str>,
    ) -> Result<u64, DbError> {
        let has_unknown = tables
            .iter()
            .any(|table| !self.lock().by_table.contains_key(*table));
        if conn.is_local() || has_unknown {
            self.refresh(conn, tables).await?;
        }
        let begun = self.changes();

        // MySQL keeps the types that it first derived for a statement's parameters. If a column has
        // changed from a number to text, the statement would go on comparing `007` as a number. So
        // prepared statements are dropped in each new epoch.
        if let Conn::MySql { db, wire } = conn
            && let Some(prepared_in) = wire.prepared_in
            && let now = epoch()
            && prepared_in.swap(now, Ordering::Relaxed) != now
        {
            db.clear_cached_statements().await?;
        }
        Ok(begun)
    }

    /// Fails if a table has changed since [`Self::begin`].
    /// The store then runs the transaction again.
    pub async fn confirm(
        &self,
        conn: &mut Conn<'_>,
        tables: &BTreeSet<&str>,
        begun: u64,
    ) -> Result<(), DbError> {
        // On SQLite, the writer has locked the whole file since the transaction began.
        if conn.is_local() {
            return Ok(());
        }

        self.refresh(conn, tables).await?;
        if self.changes() == begun {
            Ok(())
        } else {
            Err(DbError::Broken)
        }
    }

    /// Reads the tables' signatures, and drops all cached types if one is new.
    pub async fn refresh(
        &self,
        conn: &mut Conn<'_>,
        tables: &BTreeSet<&str>,
    ) -> Result<(), DbError> {
        if tables.is_empty() {
            return Ok(());
        }
        let signatures = read_signatures(conn, tables).await?;

        let mut known = self.lock();
        for (table, signature) in tables.iter().zip(signatures) {
            if known.by_table.get(*table) != Some(&signature) {
                EPOCH.fetch_add(1, Ordering::AcqRel);
                let former = known.by_table.insert((*table).to_owned(), signature);
                known.changes += u64::from(former.is_some());
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, TableSignatures> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn read_signatures(
    conn: &mut Conn<'_>,
    tables: &BTreeSet<&str>,
) -> Result<Vec<Option<String>>, DbError> {
    match conn {
        Conn::Sqlite { .. } => {
            let version = conn
                .query_value::<i64>("pragma schema_version", &[])
                .await?;
            reload_sqlite_schema(conn).await?;
            Ok(vec![
                version.map(|version| version.to_string());
                tables.len()
            ])
        }
        Conn::Postgres { .. } => {
            let names = Vec::from_iter(tables.iter().map(|table| quoted(table, '"'))).join(" ");
            conn.query_column(POSTGRES, &[names.as_str().into()]).await
        }
        Conn::MySql { .. } => {
            let mut signatures = Vec::with_capacity(tables.len());
            for table in tables {
                signatures.push(mysql_signature(conn, table).await?);
            }
            Ok(signatures)
        }
    }
}

/// Makes SQLite read its schema again if another connection has changed it.
/// Preparing a statement does not.
pub(super) async fn reload_sqlite_schema(conn: &mut Conn<'_>) -> Result<(), DbError> {
    conn.fetch_one("select 1 from sqlite_schema limit 1", &[], |_| Ok(()))
        .await
        .map(drop)
}

/// Returns a table's definition as its signature. Of the table's options, only the first is kept,
/// which is its engine. The others include the next `auto_increment`.
async fn mysql_signature(conn: &mut Conn<'_>, table: &str) -> Result<Option<String>, DbError> {
    match conn
        .text_rows(&format!("show create table {}", quoted(table, '`')))
        .await
    {
        Ok(shown) => {
            let definition = shown.rows.first().and_then(|row| row.get(1)?.as_deref());
            Ok(definition.map(|sql| {
                let (columns, options) = sql.rsplit_once("\n)").unwrap_or((sql, ""));
                format!(
                    "{columns}{}",
                    options.split_whitespace().next().unwrap_or_default()
                )
            }))
        }
        // A role with privileges only on single columns may not show the table, but may still list
        // those columns.
        Err(error) if error.kind() == DbErrorKind::Forbidden => {
            let columns = read_columns(conn, table).await?;
            Ok(Some(format!("{columns:?}")))
        }
        Err(error) if error.kind() == DbErrorKind::Other => Ok(None),
        Err(error) => Err(error),
    }
}
