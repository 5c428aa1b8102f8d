//! The statements of an effect as one piece of work, for one event or many.
//!
//! Each statement would be a round trip, while everybody else waits for the rows that it locked. PostgreSQL can have them
//! as a function of the session, which goes with the session and is seen by no other: a call runs them for all events, one
//! event after the other, and each statement sees what the ones before it did. The function is made before the first
//! transaction that needs it. Where that is refused (the role may make nothing temporary, a statement gives rows), and on
//! the other databases, the statements are run one by one.

use std::collections::HashMap;
use std::fmt::Write as _;

use sha2::{Digest as _, Sha256};
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, SqlSafeStr as _, Statement as _};

use super::{Conn, Sql, Value};
use crate::model::error::DbError;

/// Statements that are run one after the other.
#[derive(Clone, Debug)]
pub struct StatementBatch {
    statements: Vec<Sql>,
    /// Whether the others are left out where the first changes nothing.
    only_if_changed: bool,
    function: Function,
}

/// What PostgreSQL is told.
#[derive(Clone, Debug)]
struct Function {
    name: String,
    create: String,
    call: String,
    parameters: usize,
}

/// The routines that a session was asked to keep, by their names, and whether it does.
pub(super) type SessionFunctions = HashMap<String, bool>;

impl StatementBatch {
    /// Puts statements together that share their parameters.
    pub(crate) fn new(statements: Vec<Sql>, parameters: usize, only_if_changed: bool) -> Self {
        Self {
            function: Function::new(&statements, parameters, only_if_changed),
            statements,
            only_if_changed,
        }
    }

    pub(crate) fn statements(&self) -> &[Sql] {
        &self.statements
    }

    /// Tells whether many events cost one round trip.
    pub(crate) fn is_kept(&self, conn: &Conn<'_>) -> bool {
        match conn {
            Conn::Postgres { wire, .. } => wire.kept.get(&self.function.name) == Some(&true),
            Conn::Sqlite { .. } | Conn::MySql { .. } => false,
        }
    }

    /// Runs the statements for each row of values, and tells for each whether they were all run.
    pub(crate) async fn run(
        &self,
        conn: &mut Conn<'_>,
        rows: &[Vec<Value<'_>>],
    ) -> Result<Vec<bool>, DbError> {
        if let (true, Conn::Postgres { db, wire, .. }) = (self.is_kept(conn), &mut *conn) {
            return wire.within(self.function.run(db, rows)).await;
        }
        let mut ran = Vec::with_capacity(rows.len());
        for row in rows {
            ran.push(self.run_one(conn, row).await?);
        }
        Ok(ran)
    }

    async fn run_one(&self, conn: &mut Conn<'_>, values: &[Value<'_>]) -> Result<bool, DbError> {
        let mut is_whole = true;
        for (index, sql) in self.statements.iter().enumerate() {
            let changed = sql.run(conn, values).await?;
            if index == 0 && changed == 0 && self.only_if_changed {
                is_whole = false;
                break;
            }
        }
        if self.statements.iter().any(Sql::may_commit) {
            conn.expect_open().await?;
        }
        Ok(is_whole)
    }

    /// Has a session of PostgreSQL keep the function, if it was not asked before; outside of a transaction, which could be
    /// rolled back.
    pub(super) async fn keep(
        &self,
        db: &mut PgConnection,
        kept: &mut SessionFunctions,
    ) -> sqlx::Result<()> {
        let name = &self.function.name;
        if kept.contains_key(name) {
            return Ok(());
        }
        let is_kept = match self.make(db).await {
            Err(sqlx::Error::Database(refusal)) => {
                tracing::debug!(%refusal, "the statements of an effect are run one by one");
                if may_pass(&refusal.code().unwrap_or_default()) {
                    return Ok(());
                }
                false
            }
            made => made?,
        };
        kept.insert(name.clone(), is_kept);
        Ok(())
    }

    async fn make(&self, db: &mut PgConnection) -> sqlx::Result<bool> {
        for sql in &self.statements {
            let prepared = db.prepare(AssertSqlSafe(sql.on_postgres()).into_sql_str());
            if !prepared.await?.columns().is_empty() {
                return Ok(false);
            }
        }
        let create = AssertSqlSafe(self.function.create.clone());
        db.execute(sqlx::raw_sql(create)).await?;
        Ok(true)
    }
}

/// Tells whether a refusal may be gone with the next transaction: something is locked, or not there yet.
fn may_pass(code: &str) -> bool {
    ["40", "42P01", "42703", "53", "55", "57"]
        .iter()
        .any(|beginning| code.starts_with(beginning))
}

impl Function {
    fn new(statements: &[Sql], parameters: usize, only_if_changed: bool) -> Self {
        // A function without parameters would have no array that says how often it is called.
        let parameters = parameters.max(1);
        let mut body = String::new();
        for (index, sql) in statements.iter().enumerate() {
            // A statement may end with a comment.
            let _ = write!(body, "{}\n;\n", sql.in_function());
            if index == 0 && only_if_changed {
                body.push_str("get diagnostics sekali_changed = row_count;\n");
                body.push_str("if sekali_changed = 0 then return false; end if;\n");
            }
        }
        // The same text may stand beside others that have more parameters.
        let hash = hex::encode(&Sha256::digest(format!("{parameters} {body}"))[..12]);
        let name = format!("pg_temp.sekali_{hash}");
        // No text of the user's can end what is quoted by its own hash.
        let create = format!(
            "create function {name}({}) returns boolean language plpgsql as $sekali_{hash}$\n\
             #variable_conflict use_column\ndeclare sekali_changed bigint;\nbegin\n{body}return true;\nend\n$sekali_{hash}$",
            vec!["text"; parameters].join(", ")
        );
        let listed = |one: fn(usize) -> String| {
            let all: Vec<String> = (1..=parameters).map(one).collect();
            all.join(", ")
        };
        let call = format!(
            "select {name}({}) from unnest({}) as v({})",
            listed(|number| format!("v{number}")),
            listed(|number| format!("${number}::text[]")),
            listed(|number| format!("v{number}")),
        );
        Self {
            name,
            create,
            call,
            parameters,
        }
    }

    async fn run(
        &self,
        db: &mut PgConnection,
        rows: &[Vec<Value<'_>>],
    ) -> Result<Vec<bool>, DbError> {
        let query = sqlx::query_scalar(AssertSqlSafe(self.call.clone()));
        let query = (0..self.parameters).fold(query, |query, index| {
            let column = rows
                .iter()
                .map(|row| row.get(index).and_then(|value| value.to_text()));
            query.bind(column.collect::<Vec<Option<String>>>())
        });
        Ok(query.fetch_all(db).await?)
    }
}
