//! Counts what a database server writes and logs.

use std::collections::BTreeMap;

use super::cost::{Cost, Count};
use crate::error::Result;
use crate::servers::BenchDatabase;
use crate::session::Session;

/// Prepares a database whose tables exist.
pub(super) fn prepare(db: &BenchDatabase) {
    match db {
        BenchDatabase::Postgres(_) => _ = db.sql("create extension pg_walinspect"),
        BenchDatabase::MySql(_) => add_counting_triggers(db),
        BenchDatabase::File => {}
    }
}

/// Keeps InnoDB from purging old versions while the session lives.
/// It would log that in a later round.
pub(super) fn prevent_purge(db: &BenchDatabase) -> Result<Option<Session>> {
    let BenchDatabase::MySql(_) = db else {
        return Ok(None);
    };
    let mut session = db.session()?;
    session.run("start transaction with consistent snapshot")?;
    Ok(Some(session))
}

/// InnoDB does not count index entries. These triggers do, in a table that is not logged.
fn add_counting_triggers(db: &BenchDatabase) {
    const INDEXES: &str = "select table_name, group_concat('old.`', column_name, '` <=> new.`', column_name, '`' separator ' and ') \
        from information_schema.statistics where table_schema = database() group by table_name, index_name";
    let indexes = db.sql(INDEXES);
    let mut tables = BTreeMap::<&str, Vec<String>>::new();
    for (table, is_unchanged) in indexes.lines().filter_map(|line| line.split_once('\t')) {
        tables
            .entry(table)
            .or_default()
            .push(format!("(not ({is_unchanged}))"));
    }
    let mut sql = "create table written (entries integer) engine = memory;".to_owned();
    for (table, changed) in tables {
        // The primary key's entry is the row.
        let (all, changed) = (
            changed.len().to_string(),
            format!("1 + {}", changed.join(" + ")),
        );
        for (change, entries) in [("insert", &all), ("update", &changed), ("delete", &all)] {
            sql += &format!(
                "create trigger count_{change}_{table} after {change} on {table} for each row insert into written values ({entries});"
            );
        }
    }
    db.sql(&sql);
}

/// The place in a server's log at which a round began.
pub(super) struct LogMark(i64);

impl LogMark {
    pub(super) fn set(db: &BenchDatabase) -> Result<Self> {
        if let BenchDatabase::MySql(_) = db {
            db.sql("delete from written");
        }
        position(db).map(Self)
    }

    /// Returns what was written since.
    pub(super) fn read(self, db: &BenchDatabase) -> Result<Cost> {
        let (start, end) = (self.0, position(db)?);
        let (entries, bytes) = if let BenchDatabase::Postgres(_) = db {
            // Pruning and vacuuming belong to earlier rounds.
            let records = format!(
                "pg_get_wal_records_info('0/0'::pg_lsn + {start}, pg_current_wal_flush_lsn()) where xid::text <> '0' and resource_manager <> 'Heap2'"
            );
            (
                number(
                    db,
                    &format!(
                        "select count(*) from {records} and record_type ~ '^(INSERT(_LEAF|_POST|.INIT)?$|SPLIT|(HOT_)?UPDATE|DELETE)'"
                    ),
                )?,
                number(
                    db,
                    &format!("select coalesce(sum(record_length), 0) from {records}"),
                )?,
            )
        } else {
            (
                number(db, "select coalesce(sum(entries), 0) from written")?,
                end - start,
            )
        };
        let mut cost = Cost::default();
        cost.add(Count::Entries, entries);
        cost.add(Count::BytesLogged, bytes);
        Ok(cost)
    }
}

fn position(db: &BenchDatabase) -> Result<i64> {
    match db {
        BenchDatabase::Postgres(_) => number(db, "select pg_current_wal_insert_lsn() - '0/0'"),
        _ => number(
            db,
            "show global status where variable_name in ('Innodb_lsn_current', 'Innodb_redo_log_current_lsn')",
        ),
    }
}

/// Returns the last value of a query's result.
fn number(db: &BenchDatabase, sql: &str) -> Result<i64> {
    Ok(db.sql(sql).split_whitespace().last().ok_or(sql)?.parse()?)
}
