//! Runs statements on MySQL and MariaDB.
//! Inserts send their rows as literals, other bulk statements as one JSON document.
//!
//! Several statements can share one packet, and so one round trip. MariaDB gets the statements of a
//! short packet as one [`block`]. Apart from that, only features that both servers have are used.

use std::fmt::Write as _;
use std::pin::pin;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::TryStreamExt as _;
use sqlx::mysql::{MySqlArguments, MySqlDatabaseError, MySqlRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Either, Executor as _, MySql, MySqlConnection, SqlSafeStr as _};

use super::inserted::inserted_ids;
use super::row::Row;
use super::state::ConnectionState;
use crate::error::DbError;
use crate::rows::{BulkWrite, Insert, Kind, ValueRows, fill_placeholders};
use crate::session::CommitMode;
use crate::session::mysql::{closing, opening};
use crate::value::Value;

pub(crate) mod block;
mod literal;

pub(crate) use literal::{push as push_literal, rendered, rows as literal_rows};

/// Selects the server's time in milliseconds UTC.
pub(super) const NOW: &str = "select cast(unix_timestamp(now(3)) * 1000 as signed)";

type MySqlQuery<'q> = Query<'q, MySql, MySqlArguments>;

/// Creates a query with each value bound to its placeholder.
fn bound<'q>(sql: &str, values: &[Value<'q>]) -> MySqlQuery<'q> {
    let query = sqlx::query(AssertSqlSafe(sql.to_owned()));
    values.iter().fold(query, |query, value| match *value {
        Value::Null(Kind::Int) => query.bind(None::<i64>),
        Value::Null(Kind::Text | Kind::Key) => query.bind(None::<&str>),
        Value::Null(Kind::Bytes) => query.bind(None::<&[u8]>),
        Value::Int(value) => query.bind(value),
        Value::Text(value) => query.bind(value),
        Value::Bytes(value) => query.bind(value),
    })
}

/// Creates a query whose only parameter is the JSON document of the rows.
fn bound_all<'q>(sql: &str, rows: &ValueRows<'_>) -> MySqlQuery<'q> {
    sqlx::query(AssertSqlSafe(sql.to_owned())).bind(json(rows))
}

/// Encodes rows as a JSON array of arrays. Bytes become base64.
/// Integers become strings, so that no digit is lost.
fn json(rows: &ValueRows<'_>) -> String {
    let mut out = String::with_capacity(rows.len() * 256);
    out.push('[');
    for (index, row) in rows.iter().enumerate() {
        out.push_str(if index == 0 { "[" } else { ",[" });
        for (index, value) in row.iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            push_value(&mut out, value);
        }
        out.push(']');
    }
    out.push(']');
    out
}

fn push_value(out: &mut String, value: &Value<'_>) {
    match *value {
        Value::Null(_) => out.push_str("null"),
        Value::Int(value) => drop(write!(out, "\"{value}\"")),
        Value::Text(value)
            if !value
                .bytes()
                .any(|byte| matches!(byte, b'"' | b'\\' | ..0x20)) =>
        {
            out.extend(["\"", value, "\""])
        }
        // Serializing a string cannot fail.
        Value::Text(value) => out.push_str(&serde_json::to_string(value).unwrap_or_default()),
        Value::Bytes(value) => {
            out.push('"');
            BASE64_STANDARD.encode_string(value, out);
            out.push('"');
        }
    }
}

pub(super) async fn execute(
    db: &mut MySqlConnection,
    sql: &str,
    values: &[Value<'_>],
) -> Result<u64, DbError> {
    let done = bound(sql, values).execute(db).await?;
    Ok(done.rows_affected())
}

pub(super) async fn fetch(
    db: &mut MySqlConnection,
    sql: &str,
    values: &[Value<'_>],
) -> Result<Vec<MySqlRow>, DbError> {
    Ok(bound(sql, values).fetch_all(db).await?)
}

pub(super) async fn execute_all(
    db: &mut MySqlConnection,
    sql: &str,
    rows: &ValueRows<'_>,
) -> Result<u64, DbError> {
    let done = bound_all(sql, rows).execute(db).await?;
    Ok(done.rows_affected())
}

pub(super) async fn fetch_all(
    db: &mut MySqlConnection,
    sql: &str,
    rows: &ValueRows<'_>,
) -> Result<Vec<MySqlRow>, DbError> {
    Ok(bound_all(sql, rows).fetch_all(db).await?)
}

/// Runs bulk writes in one round trip and returns how many rows each one changed.
pub(super) async fn change_all(
    db: &mut MySqlConnection,
    wire: ConnectionState<'_>,
    changes: &[&BulkWrite<'_>],
) -> Result<Vec<u64>, DbError> {
    if let [change] = changes
        && !change.is_literal()
    {
        // A prepared statement does not have to be parsed again.
        let changed = execute_all(db, &change.texts().mysql, &change.rows);
        return Ok(vec![changed.await?]);
    }

    let statements: Vec<_> = changes
        .iter()
        .map(|change| literal_change(change))
        .collect();

    if block::suits(wire, &statements) {
        // A block has only one answer, so it must collect the counts with `row_count()`.
        // An insert needs no such call, because it adds or matches each of its rows.
        let mut counts: Vec<u64> = changes
            .iter()
            .map(|change| change.rows.len() as u64)
            .collect();
        let indexes_to_count: Vec<usize> = (0..changes.len())
            .filter(|index| !changes[*index].is_literal())
            .collect();
        for (index, count) in indexes_to_count
            .iter()
            .zip(block::run(db, statements, "row_count()", &indexes_to_count).await?)
        {
            counts[*index] = count;
        }
        return Ok(counts);
    }

    let ended = run_several(db, statements).await?;
    Ok(ended.into_iter().map(|ended| ended.changed).collect())
}

/// Renders a bulk write with literal values, so that several can share one packet.
pub(super) fn literal_change(change: &BulkWrite<'_>) -> String {
    let sql = &change.texts().mysql;
    if change.is_literal() {
        return sql.replacen('?', &literal::rows(change.rows.iter()), 1);
    }
    change
        .simple_mysql_sql(|value| literal::rendered("?", [value]))
        .unwrap_or_else(|| literal::rendered(sql, [&Value::Text(&json(&change.rows))]))
}

/// Runs a query once per input row, in one round trip.
/// Each result starts with its input row's number, from 1.
pub(super) async fn fetch_each(
    db: &mut MySqlConnection,
    sql: &str,
    rows: &ValueRows<'_>,
) -> Result<Vec<MySqlRow>, DbError> {
    let each = rows.iter().enumerate().map(|(index, row)| {
        let literal = |column: usize| literal::rendered("?", &row[column..=column]);
        format!(
            "select straight_join {} as n, {}",
            index + 1,
            fill_placeholders(sql, literal)
        )
    });
    let text = each.collect::<Vec<_>>().join(";");
    Ok(sqlx::raw_sql(AssertSqlSafe(text)).fetch_all(db).await?)
}

/// Inserts rows and finds the new ones by the marker in their last column, in one round trip.
pub(super) async fn insert_new(
    db: &mut MySqlConnection,
    insert: &Insert,
    key_len: usize,
    rows: &ValueRows<'_>,
) -> Result<Vec<Option<i64>>, DbError> {
    let inserting = insert
        .texts()
        .mysql
        .replacen('?', &literal::rows(rows.iter()), 1);

    if rows.len() == 1 {
        // The server returns the id of a new row, and 0 for an existing one.
        // An existing row that a trigger changed counts as two affected rows.
        let done = sqlx::raw_sql(AssertSqlSafe(inserting)).execute(db).await?;
        return Ok(vec![
            i64::try_from(done.last_insert_id())
                .ok()
                .filter(|number| *number > 0 && done.rows_affected() == 1),
        ]);
    }

    // All rows have the same marker, so a query right after the insert can select those that the
    // insert created.
    let marker = rows.iter().next().and_then(|row| row.last().copied());
    let len = i64::try_from(rows.len()).unwrap_or(i64::MAX);
    let marker_and_limit = [marker.unwrap_or(Value::Null(Kind::Key)), len.into()];
    let text = format!(
        "{RESET_LAST_INSERT_ID}; {inserting}; {}",
        literal::rendered(&insert.new_rows(), &marker_and_limit)
    );
    let new = sqlx::raw_sql(AssertSqlSafe(text)).fetch_all(db).await?;
    inserted_ids(new.iter().map(|row| Row::MySql(row, 0)), key_len, rows)
}

/// Resets `last_insert_id`. An insert without new rows keeps the earlier id, and the search for new
/// rows would then scan from there.
const RESET_LAST_INSERT_ID: &str = "do last_insert_id(9223372036854775807)";

/// The result of one statement in a multi-statement query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatementResult {
    /// The number of changed or matched rows.
    pub(crate) changed: u64,
    /// The number of returned rows.
    pub(crate) found: usize,
    /// The id of the first inserted row.
    pub(super) first_id: u64,
}

/// Statements are joined up to this many bytes, to stay below the server's packet limit.
pub(crate) const PACKET_BYTES: usize = 1024 * 1024;

/// Runs several statements with as few round trips as [`PACKET_BYTES`] allows.
pub(crate) async fn run_several(
    db: &mut MySqlConnection,
    statements: Vec<String>,
) -> Result<Vec<StatementResult>, DbError> {
    let mut statements = statements.into_iter().peekable();
    let mut all = Vec::with_capacity(statements.size_hint().0);
    while let Some(mut text) = statements.next() {
        while let Some(next) = statements.next_if(|next| text.len() + next.len() < PACKET_BYTES) {
            text.push(';');
            text.push_str(&next);
        }

        let mut answers = pin!(sqlx::raw_sql(AssertSqlSafe(text)).fetch_many(&mut *db));
        let mut found = 0;
        while let Some(answer) = answers.try_next().await? {
            match answer {
                Either::Right(_) => found += 1,
                Either::Left(end) => all.push(StatementResult {
                    changed: end.rows_affected(),
                    first_id: end.last_insert_id(),
                    found: std::mem::take(&mut found),
                }),
            }
        }
    }
    Ok(all)
}

/// Runs inserts as a whole transaction in one packet.
/// Returns the ids that the first and the last insert generated.
///
/// A member of a cluster may roll back between two statements of the packet, so there it runs
/// nothing and returns no ids.
pub(super) async fn commit_at_once(
    db: &mut MySqlConnection,
    wire: ConnectionState<'_>,
    inserts: &[(&str, Vec<Value<'_>>)],
) -> Result<Vec<i64>, DbError> {
    let Some(session) = wire.session.filter(|session| session.server.is_alone) else {
        return Ok(Vec::new());
    };

    let mut statements = vec![opening(session, CommitMode::Plain)];
    let opening_len = statements[0].split(';').count();
    statements.extend(
        inserts
            .iter()
            .map(|(sql, values)| literal::rendered(sql, values)),
    );
    statements.push(closing(session, CommitMode::Plain, "COMMIT"));

    let first_and_last = [opening_len, opening_len + inserts.len() - 1];
    let ids = if block::suits(wire, &statements) {
        block::run(db, statements, "last_insert_id()", &first_and_last).await
    } else {
        run_several(db, vec![statements.join(";")])
            .await
            .map(|all| {
                first_and_last
                    .iter()
                    .filter_map(|index| Some(all.get(*index)?.first_id))
                    .collect()
            })
    };

    // The server stops at the first error, so the packet's commit may not have run.
    let ids = match ids {
        Ok(ids) => ids,
        Err(error) => {
            let rollback = script(db, &closing(session, CommitMode::Plain, "rollback")).await;
            // If the rollback fails, the transaction may still be open.
            // An I/O error makes the pool close the connection.
            rollback.map_err(|_| sqlx::Error::Io(std::io::Error::other(error.to_string())))?;
            return Err(error);
        }
    };

    let id = |id: &u64| i64::try_from(*id).unwrap_or_default();
    Ok(ids.iter().map(id).collect())
}

/// Returns whether the error reports a missing savepoint.
pub(crate) fn lacks_savepoint(error: &DbError) -> bool {
    const SAVEPOINT_DOES_NOT_EXIST: u16 = 1305;
    let DbError::Network(sqlx::Error::Database(error)) = error else {
        return false;
    };
    error
        .try_downcast_ref::<MySqlDatabaseError>()
        .is_some_and(|error| error.number() == SAVEPOINT_DOES_NOT_EXIST)
}

pub(crate) async fn script(db: &mut MySqlConnection, sql: &str) -> Result<(), DbError> {
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
        .execute(db)
        .await?;
    Ok(())
}

pub(super) async fn check(db: &mut MySqlConnection, sql: &str) -> Result<(), DbError> {
    db.prepare(AssertSqlSafe(sql.to_owned()).into_sql_str())
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Result, StepContext as _};
    use crate::{Conn, Database, Setup, Store, StoreSettings, Transaction};

    #[test]
    fn rows_are_one_document() {
        let mut rows = ValueRows::with_capacity(4, 2);
        rows.push([
            i64::MAX.into(),
            "a\"\u{0}ü".into(),
            Value::Bytes(b"\x00\xff"),
            Value::Null(Kind::Int),
        ]);
        rows.push([0.into(), "".into(), Value::Bytes(b""), 1.into()]);
        assert_eq!(
            json(&rows),
            r#"[["9223372036854775807","a\"\u0000ü","AP8=",null],["0","","","1"]]"#
        );
    }

    /// Inserts three rows and rolls back the second.
    struct WriteInSavepoints {
        /// Whether to simulate a silent rollback by the server after the first row.
        is_rolled_back: bool,
    }

    impl Transaction for WriteInSavepoints {
        type Output = ();
        const STEP: &'static str = "write in savepoints";

        async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
            let insert = |name| format!("insert into parts values ('{name}')");
            conn.savepoint(true).await.step(Self::STEP)?;
            conn.script(&insert("one")).await.step(Self::STEP)?;
            if self.is_rolled_back {
                conn.script("rollback").await.step(Self::STEP)?;
            }
            conn.savepoint(false).await.step(Self::STEP)?;
            conn.script(&insert("undone")).await.step(Self::STEP)?;
            conn.roll_back_to_savepoint().await.step(Self::STEP)?;
            conn.savepoint(false).await.step(Self::STEP)?;
            conn.script(&insert("other")).await.step(Self::STEP)
        }
    }

    #[tokio::test]
    #[ignore = "needs MariaDB"]
    async fn a_savepoint_rollback_does_not_hide_a_lost_transaction_on_mariadb() {
        let url = sekali_testkit::mysql::server(sekali_testkit::mysql::Flavor::MariaDb).database();
        let store = Store::open(StoreSettings {
            allow_unsafe_durability: true,
            ..StoreSettings::serving(Database::parse(&url).unwrap())
        })
        .await
        .unwrap();
        let sql = "create table parts (name varchar(9) primary key)".into();
        store.write(Setup { sql }).await.unwrap();
        let writes = |is_rolled_back| WriteInSavepoints { is_rolled_back };
        assert!(store.write(writes(true)).await.is_err());
        store.write(writes(false)).await.unwrap();
        let sql = "select group_concat(name order by name) from parts";
        let names = sekali_testkit::mysql::query(&url, sql);
        assert_eq!(names.trim(), "one,other");
    }
}
