//! Finds locks on MySQL and MariaDB.
//!
//! Detecting a lock needs no privilege. The lock's holder, though, is listed only in system tables
//! that the role may not be allowed to read, and that differ between the two servers. So the query
//! for each server is tried in turn.

use super::foreign_lock::{ForeignLock, LockScope, describe_session};
use super::tables::{UsedTable, names_own_table};
use crate::conn::Conn;
use crate::error::{DbError, DbErrorKind};
use crate::quoting::quoted;

/// The start of a query that waits for a lock as briefly as each server allows.
/// Only MariaDB runs the first SQL comment, and only MySQL reads the second.
const PROBE: &str = "/*M! set statement lock_wait_timeout = 0, innodb_lock_wait_timeout = 0 for */ \
    select /*+ SET_VAR(lock_wait_timeout = 1) */ 1";

const TABLE_HOLDERS: [&str; 2] = [
    "select t.processlist_id from performance_schema.metadata_locks m \
     join performance_schema.threads t on t.thread_id = m.owner_thread_id \
     where m.object_type = 'TABLE' and m.object_schema = {schema} and m.object_name = {table} \
     and m.lock_type in ('SHARED_READ_ONLY', 'SHARED_NO_WRITE', 'SHARED_NO_READ_WRITE', 'EXCLUSIVE') \
     order by m.lock_status <> 'GRANTED'",
    // This table comes from MariaDB's plugin `metadata_lock_info`. It lists only granted locks.
    // An `alter table` that is still waiting shows up with its upgradable lock.
    "select thread_id from information_schema.metadata_lock_info where table_schema = {schema} and table_name = {table} \
     and lock_mode in ('MDL_SHARED_READ_ONLY', 'MDL_SHARED_UPGRADABLE', 'MDL_SHARED_NO_WRITE', 'MDL_SHARED_NO_READ_WRITE', 'MDL_EXCLUSIVE')",
];

const ROW_HOLDERS: [&str; 2] = [
    "select holder.processlist_id from performance_schema.data_lock_waits w \
     join performance_schema.threads waiter on waiter.thread_id = w.requesting_thread_id \
     join performance_schema.threads holder on holder.thread_id = w.blocking_thread_id \
     where waiter.processlist_id = {waiter}",
    "select holder.trx_mysql_thread_id from information_schema.innodb_lock_waits w \
     join information_schema.innodb_trx waiter on waiter.trx_id = w.requesting_trx_id \
     join information_schema.innodb_trx holder on holder.trx_id = w.blocking_trx_id \
     where waiter.trx_mysql_thread_id = {waiter}",
];

pub(super) async fn locked(
    conn: &mut Conn<'_>,
    tables: &[UsedTable],
) -> Result<Vec<(UsedTable, ForeignLock)>, DbError> {
    let mut locked = Vec::new();
    for used in tables {
        if is_locked(conn, used).await? {
            let (schema, name) = used.schema_and_name();
            let schema = schema.map_or_else(|| "database()".to_owned(), |name| format!("'{name}'"));
            let queries = TABLE_HOLDERS.map(|sql| {
                sql.replace("{schema}", &schema)
                    .replace("{table}", &format!("'{name}'"))
            });
            let lock = ForeignLock {
                scope: LockScope::Table,
                table: Some(used.name.clone()),
                holder: find_holder(conn, queries).await,
            };
            locked.push((used.clone(), lock));
        }
    }
    Ok(locked)
}

/// Returns whether a table is locked.
/// It opens the table as the effect's statement would, without touching a row.
async fn is_locked(conn: &mut Conn<'_>, used: &UsedTable) -> Result<bool, DbError> {
    let mode = if used.is_written { " for update" } else { "" };
    let sql = format!("{PROBE} from {} limit 0{mode}", quoted(&used.name, '`'));
    match conn.text_rows(&sql).await {
        Err(error) if error.kind() == DbErrorKind::Unavailable => Err(error),
        // Any other error is left to the effect's check. The name may not even be a table's.
        Err(error) => Ok(error.is_lock_timeout()),
        Ok(_) => Ok(false),
    }
}

/// Returns the lock that a session waits for.
pub(super) async fn awaited(
    conn: &mut Conn<'_>,
    backend: i64,
) -> Result<Option<ForeignLock>, DbError> {
    let sql = format!(
        "select command, coalesce(state, ''), coalesce(info, '') from information_schema.processlist where id = {backend}"
    );
    let thread = first_row(conn, &sql).await?;

    // A thread is not listed while it runs another user's trigger.
    let [command, state, statement] = <[String; 3]>::try_from(thread).unwrap_or_default();
    if command == "Sleep" || state == "User sleep" || names_own_table(&statement) {
        return Ok(None);
    }

    let (scope, holder) = if state.starts_with("Waiting for table") {
        (LockScope::Table, None)
    } else if state == "User lock" {
        (LockScope::Other, None)
    } else if is_any_row_awaited(conn).await? {
        let queries = ROW_HOLDERS.map(|sql| sql.replace("{waiter}", &backend.to_string()));
        (LockScope::Row, find_holder(conn, queries).await)
    } else {
        return Ok(None);
    };

    Ok(Some(ForeignLock {
        scope,
        table: None,
        holder,
    }))
}

/// Returns whether any session of the server is waiting for a row lock.
///
/// A thread's state does not show that it waits for a row, but this global counter does, and needs
/// no privilege. The price is that a statement that is merely slow counts as waiting if any other
/// statement waits at that moment. It then gets one more try.
async fn is_any_row_awaited(conn: &mut Conn<'_>) -> Result<bool, DbError> {
    const WAITS: &str = "show global status like 'Innodb_row_lock_current_waits'";
    let row = first_row(conn, WAITS).await?;
    let waits = row.last().and_then(|count| count.parse::<i64>().ok());
    Ok(waits.is_some_and(|waits| waits > 0))
}

/// Describes the session that holds a lock. The first query that returns a session's id is used.
async fn find_holder(conn: &mut Conn<'_>, queries: [String; 2]) -> Option<String> {
    for sql in queries {
        let row = first_row(conn, &sql).await.unwrap_or_default();
        if let Some(id) = row.first().and_then(|id| id.parse::<i64>().ok()) {
            let sql = format!("select user from information_schema.processlist where id = {id}");
            let user = first_row(conn, &sql).await.unwrap_or_default().pop();
            return Some(describe_session(id, user.as_deref(), None));
        }
    }
    None
}

/// Returns the values of a query's first row, or an empty list if there is no row.
async fn first_row(conn: &mut Conn<'_>, sql: &str) -> Result<Vec<String>, DbError> {
    let row = conn.text_rows(sql).await?.rows.into_iter().next();
    Ok(row.into_iter().flatten().flatten().collect())
}
