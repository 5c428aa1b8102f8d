//! Reads locks from `pg_locks`, which every role may read.

use super::foreign_lock::{ForeignLock, LockScope, describe_session};
use super::tables::{UsedTable, names_own_table};
use crate::conn::Conn;
use crate::error::DbError;

/// Selects the table locks that block writers.
/// A lock that is not granted yet counts too, since later statements queue behind it.
const STRONG_LOCKS: &str = "
    select n.nspname::text as schema_name, c.relname::text as table_name, pg_table_is_visible(c.oid) as is_visible,
        l.mode = 'AccessExclusiveLock' as stops_readers, coalesce(l.pid, 0)::bigint as holder
    from pg_locks l
    join pg_class c on c.oid = l.relation
    join pg_namespace n on n.oid = c.relnamespace
    where l.locktype = 'relation' and l.pid is distinct from pg_backend_pid()
        and l.database = (select oid from pg_database where datname = current_database())
        and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
    order by l.granted desc, l.pid";

/// Selects the lock that a session waits for. A wait for a row shows as a wait for another
/// transaction, which names no table. But the waiting session usually holds a `tuple` lock
/// meanwhile, and that lock names the table.
const AWAITED: &str = "
    select w.locktype as lock_type, (pg_blocking_pids(w.pid))[1]::bigint as holder, a.query as statement_text,
        (
            select coalesce(i.indrelid, t.relation)::regclass::text
            from pg_locks t left join pg_index i on i.indexrelid = t.relation
            where t.pid = w.pid and t.relation is not null and (t.locktype = 'tuple' or not t.granted)
            limit 1
        ) as table_name
    from pg_locks w join pg_stat_activity a on a.pid = w.pid
    where w.pid = ?::bigint and not w.granted";

const SESSION: &str = "select usename::text as user_name, application_name, (pg_blocking_pids(pid))[1]::bigint as blocker \
    from pg_stat_activity where pid = ?::bigint";

struct StrongLock {
    schema: String,
    table: String,
    /// Whether the search path finds the table by its name alone.
    is_visible: bool,
    stops_readers: bool,
    holder: i64,
}

impl StrongLock {
    fn stops(&self, used: &UsedTable) -> bool {
        let (schema, name) = used.schema_and_name();
        (used.is_written || self.stops_readers)
            && name.eq_ignore_ascii_case(&self.table)
            && schema.map_or(self.is_visible, |schema| {
                schema.eq_ignore_ascii_case(&self.schema)
            })
    }
}

pub(super) async fn locked(
    conn: &mut Conn<'_>,
    tables: &[UsedTable],
) -> Result<Vec<(UsedTable, ForeignLock)>, DbError> {
    let strong = conn.query(STRONG_LOCKS, &[], |row| {
        Ok(StrongLock {
            schema: row.get("schema_name")?,
            table: row.get("table_name")?,
            is_visible: row.get::<Option<bool>>("is_visible")?.unwrap_or(false),
            stops_readers: row.get("stops_readers")?,
            holder: row.get("holder")?,
        })
    });
    let strong = strong.await?;

    let mut locked = Vec::new();
    for used in tables {
        if let Some(found) = strong.iter().find(|lock| lock.stops(used)) {
            let lock = ForeignLock {
                scope: LockScope::Table,
                table: Some(used.name.clone()),
                holder: Some(describe_holder(conn, found.holder).await?),
            };
            locked.push((used.clone(), lock));
        }
    }
    Ok(locked)
}

/// Returns the lock that a session waits for.
pub(super) async fn awaited(
    conn: &mut Conn<'_>,
    backend: i64,
) -> Result<Option<ForeignLock>, DbError> {
    let waiting = conn
        .query_one(AWAITED, &[backend.into()], |row| {
            let scope = match &*row.get::<String>("lock_type")? {
                "relation" => LockScope::Table,
                "tuple" | "transactionid" | "spectoken" => LockScope::Row,
                _ => LockScope::Other,
            };
            let statement = row.get::<Option<String>>("statement_text")?;
            let table = row.get::<Option<String>>("table_name")?;
            // The session may have gone on to its next statement since its locks were read.
            let mut texts = statement.iter().chain(&table);
            let is_own_table = texts.any(|text| names_own_table(text));
            let holder = row.get::<Option<i64>>("holder")?;
            Ok((!is_own_table).then_some((scope, table, holder)))
        })
        .await?;
    let Some((scope, table, holder)) = waiting.flatten() else {
        return Ok(None);
    };

    let holder = match holder {
        Some(holder) => Some(describe_holder(conn, holder).await?),
        None => None,
    };
    Ok(Some(ForeignLock {
        scope,
        table,
        holder,
    }))
}

/// Describes a session and the session that blocks it, if any.
/// The usual case is a migration that queues behind a long report.
async fn describe_holder(conn: &mut Conn<'_>, pid: i64) -> Result<String, DbError> {
    let (holder, blocker) = read_session(conn, pid).await?;
    Ok(match blocker {
        Some(blocker) => {
            let (blocker, _) = read_session(conn, blocker).await?;
            format!("{holder}, which waits for {blocker}")
        }
        None => holder,
    })
}

/// Returns the description of a session, and the process id of the session that blocks it.
async fn read_session(conn: &mut Conn<'_>, pid: i64) -> Result<(String, Option<i64>), DbError> {
    if pid == 0 {
        return Ok(("a prepared transaction".to_owned(), None));
    }
    let session = conn
        .query_one(SESSION, &[pid.into()], |row| {
            let user = row.get::<Option<String>>("user_name")?;
            let program = row.get::<Option<String>>("application_name")?;
            let text = describe_session(pid, user.as_deref(), program.as_deref());
            Ok((text, row.get("blocker")?))
        })
        .await?;
    Ok(session.unwrap_or_else(|| (describe_session(pid, None, None), None)))
}
