//! MySQL's and MariaDB's part: new rows as literals, rows to be found or changed as one JSON document.
//!
//! Nothing is used that only one of the two has.

use std::pin::pin;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::TryStreamExt as _;
use sqlx::mysql::{MySqlArguments, MySqlDatabaseError, MySqlRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Either, Executor as _, MySql, MySqlConnection, SqlSafeStr as _};

use super::many::numbers;
use super::{Row, Value};
use crate::db::rows::{BulkWrite, Insert, Kind, Rows, filled};
use crate::model::error::DbError;

mod literal;

pub(in crate::db) use literal::{push as push_literal, rendered, rows as literal_rows};

/// Asks for the time.
pub(super) const NOW: &str = "select cast(unix_timestamp(now(3)) * 1000 as signed)";

type MySqlQuery<'q> = Query<'q, MySql, MySqlArguments>;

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

fn bound_all<'q>(sql: &str, rows: &Rows<'_>) -> MySqlQuery<'q> {
    sqlx::query(AssertSqlSafe(sql.to_owned())).bind(json(rows))
}

/// Writes rows as a JSON array of arrays; bytes as base64, and integers as text, which keeps all of their digits.
fn json(rows: &Rows<'_>) -> String {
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
        Value::Int(value) => out.push_str(&format!("\"{value}\"")),
        // A text always has a JSON form.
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
    rows: &Rows<'_>,
) -> Result<u64, DbError> {
    let done = bound_all(sql, rows).execute(db).await?;
    Ok(done.rows_affected())
}

pub(super) async fn fetch_all(
    db: &mut MySqlConnection,
    sql: &str,
    rows: &Rows<'_>,
) -> Result<Vec<MySqlRow>, DbError> {
    Ok(bound_all(sql, rows).fetch_all(db).await?)
}

/// Makes changes in one round trip, and returns how many rows each of them changed.
pub(super) async fn change_all(
    db: &mut MySqlConnection,
    changes: &[&BulkWrite<'_>],
) -> Result<Vec<u64>, DbError> {
    if let [change] = changes
        && !change.is_literal()
    {
        // One that is prepared need not be read anew.
        let changed = execute_all(db, &change.texts().mysql, &change.rows);
        return Ok(vec![changed.await?]);
    }
    let ended = run_several(
        db,
        changes
            .iter()
            .map(|change| literal_change(change))
            .collect(),
    )
    .await?;
    Ok(ended.into_iter().map(|ended| ended.changed).collect())
}

/// Writes a change with its values in the text, so that several fit into one packet.
pub(super) fn literal_change(change: &BulkWrite<'_>) -> String {
    let sql = &change.texts().mysql;
    if change.is_literal() {
        return sql.replacen('?', &literal::rows(change.rows.iter()), 1);
    }
    change
        .of_like_rows(|value| literal::rendered("?", [value]))
        .unwrap_or_else(|| literal::rendered(sql, [&Value::Text(&json(&change.rows))]))
}

/// Runs a query once for each row, in one round trip; what it finds begins with the row's place.
pub(super) async fn fetch_each(
    db: &mut MySqlConnection,
    sql: &str,
    rows: &Rows<'_>,
) -> Result<Vec<MySqlRow>, DbError> {
    let each = rows.iter().enumerate().map(|(index, row)| {
        let literal = |place: usize| literal::rendered("?", &row[place..=place]);
        format!(
            "select straight_join {} as n, {}",
            index + 1,
            filled(sql, literal)
        )
    });
    let text = each.collect::<Vec<_>>().join(";");
    Ok(sqlx::raw_sql(AssertSqlSafe(text)).fetch_all(db).await?)
}

/// Inserts rows, the last of whose columns is a mark, and finds those that are new by it, in one round trip.
pub(super) async fn insert_new(
    db: &mut MySqlConnection,
    insert: &Insert,
    key: usize,
    rows: &Rows<'_>,
) -> Result<Vec<Option<i64>>, DbError> {
    let inserting = insert
        .texts()
        .mysql
        .replacen('?', &literal::rows(rows.iter()), 1);
    if rows.len() == 1 {
        // The server's answer has the number of a new row, and 0 for a known one. If a trigger changed that one, it counts twice.
        let done = sqlx::raw_sql(AssertSqlSafe(inserting)).execute(db).await?;
        return Ok(vec![
            i64::try_from(done.last_insert_id())
                .ok()
                .filter(|number| *number > 0 && done.rows_affected() == 1),
        ]);
    }
    let mark = rows.iter().next().and_then(|row| row.last().copied());
    let len = i64::try_from(rows.len()).unwrap_or(i64::MAX);
    let new_rows = [mark.unwrap_or(Value::Null(Kind::Key)), len.into()];
    let text = format!(
        "{NONE_INSERTED}; {inserting}; {}",
        literal::rendered(&insert.new_rows(), &new_rows)
    );
    let new = sqlx::raw_sql(AssertSqlSafe(text)).fetch_all(db).await?;
    numbers(new.iter().map(|row| Row::MySql(row, 0)), key, rows)
}

/// An insert that makes no row leaves the number of an earlier one, from which on all rows would be looked at.
const NONE_INSERTED: &str = "do last_insert_id(9223372036854775807)";

/// What became of one of several statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::db) struct StatementResult {
    /// How many rows it changed, or met.
    pub(in crate::db) changed: u64,
    /// How many rows it gave.
    pub(in crate::db) found: usize,
    /// The number of the first row that it inserted.
    pub(super) number: u64,
}

/// How much text goes at once, so that no packet is too large.
pub(in crate::db) const PACKET: usize = 1024 * 1024;

/// Runs several statements without waiting for the answer of each before the next.
pub(in crate::db) async fn run_several(
    db: &mut MySqlConnection,
    statements: Vec<String>,
) -> Result<Vec<StatementResult>, DbError> {
    let mut statements = statements.into_iter().peekable();
    let mut all = Vec::with_capacity(statements.size_hint().0);
    while let Some(mut text) = statements.next() {
        while let Some(next) = statements.next_if(|next| text.len() + next.len() < PACKET) {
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
                    number: end.last_insert_id(),
                    found: std::mem::take(&mut found),
                }),
            }
        }
    }
    Ok(all)
}

/// Tells whether the mark at the beginning of the transaction is gone.
pub(in crate::db) fn lacks_savepoint(error: &DbError) -> bool {
    /// What the server calls that.
    const GONE: u16 = 1305;
    let DbError::Network(sqlx::Error::Database(said)) = error else {
        return false;
    };
    let said = said.try_downcast_ref::<MySqlDatabaseError>();
    said.is_some_and(|said| said.number() == GONE)
}

pub(in crate::db) async fn script(db: &mut MySqlConnection, sql: &str) -> Result<(), DbError> {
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
    use crate::db::{Conn, Database, Setup, Store, StoreOptions, Transaction};
    use crate::model::error::{Result, StepContext as _};

    #[test]
    fn rows_are_one_document() {
        let mut rows = Rows::with_capacity(4, 2);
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

    /// Writes two rows and undoes a third.
    struct Parts {
        /// Whether the server takes the transaction away before that, and says nothing.
        is_given_up: bool,
    }

    impl Transaction for Parts {
        type Output = ();
        const STEP: &'static str = "write in parts";

        async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
            let insert = |name| format!("insert into parts values ('{name}')");
            conn.savepoint(true).await.step(Self::STEP)?;
            conn.script(&insert("one")).await.step(Self::STEP)?;
            if self.is_given_up {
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
    async fn a_part_that_is_undone_hides_no_transaction_that_was_given_up() {
        let url = sekali_testkit::mysql::server(sekali_testkit::mysql::Flavor::MariaDb).database();
        let store = Store::open(StoreOptions {
            allow_unsafe_durability: true,
            ..StoreOptions::serving(Database::parse(&url).unwrap())
        })
        .await
        .unwrap();
        let sql = "create table parts (name varchar(9) primary key)".into();
        store.write(Setup { sql }).await.unwrap();
        let parts = |is_given_up| Parts { is_given_up };
        assert!(store.write(parts(true)).await.is_err());
        store.write(parts(false)).await.unwrap();
        let names = "select group_concat(name order by name) from parts";
        let names = sekali_testkit::mysql::query(&url, names);
        assert_eq!(names.trim(), "one,other");
    }
}
