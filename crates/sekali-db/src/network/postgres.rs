//! The [`Driver`] for PostgreSQL.

use std::fmt::Display;
use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgRow, PgSslMode};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, Postgres, Row as _};

use super::driver::{BeginReply, Driver};
use super::{migrate, placement, pooler, tls};
use crate::conn::{ColumnTypes, Conn, ConnectionState};
use crate::error::{DbError, Result};
use crate::namespace::location::Location;
use crate::namespace::survey::NamespaceSurvey;
use crate::session::durability::{self, ServerSettings};
use crate::session::{CommitMode, SessionFunctions, SessionSettings};
use crate::settings::StoreSettings;
use crate::statement_batch::StatementBatch;

/// Every statement finds its rows by key, a batch at a time, so none needs a sequential scan.
/// Without this setting, the planner would choose a scan for a new, small table, and keep that plan
/// after the table has grown.
const NO_SEQSCAN: (&str, &str) = ("enable_seqscan", "off");
/// JIT compiles a statement with a high cost estimate on every execution.
/// A claim on a large inbox has such an estimate, although it only reads the head of an index.
const NO_JIT: (&str, &str) = ("jit", "off");
/// Admission has a few statements whose plans do not depend on their values, and which take long to
/// plan.
const GENERIC_PLANS: &str = "force_generic_plan";
/// Flushes a session's writes early. Otherwise they pile up until a checkpoint syncs them all,
/// which stalls concurrent commits. At the same rate, the measured stall was 0.6 seconds without
/// this setting and 0.14 with it.
const FLUSH_AFTER: &str = "256kB";
/// Makes the server notice within a moment that the pooler closed the connection of an abandoned
/// statement. Otherwise the statement keeps its locks until `statement_timeout`. PostgreSQL has
/// this since version 14, and not on every system.
const WATCH_CLIENT: &str = "case when current_setting('client_connection_check_interval', true) = '0' \
    and version() like '%linux%' then set_config('client_connection_check_interval', '250', true) end";

/// Allocates the transaction id before reading the time. Once no transaction with a lower id is
/// running, no row with an earlier time can still be written.
const TRANSACTION_ID_AND_TIME: &str = "pg_current_xact_id()::text, \
    (extract(epoch from clock_timestamp()) * 1000)::bigint as now_ms, pg_backend_pid()::bigint as backend";

impl Driver for Postgres {
    type Shared = ColumnTypes;

    fn read_url(url: &str) -> sqlx::Result<PgConnectOptions> {
        let options: PgConnectOptions = url.parse()?;
        Ok(options
            .application_name("sekali")
            // PgBouncer refuses this start-up parameter.
            // Floats are exact without it since PostgreSQL 12.
            .extra_float_digits(None)
            .statement_cache_capacity(256))
    }

    fn tls_fallback(options: PgConnectOptions, error: &sqlx::Error) -> Option<PgConnectOptions> {
        let other = match options.get_ssl_mode() {
            PgSslMode::Prefer => PgSslMode::Disable,
            PgSslMode::Allow => PgSslMode::Require,
            _ => return None,
        };
        tls::is_refusal(error).then(|| options.ssl_mode(other))
    }

    async fn is_pooled(db: &mut PgConnection, options: &PgConnectOptions) -> Result<bool, DbError> {
        Ok(pooler::detect(db, options).await?)
    }

    async fn begin_session(
        db: &mut PgConnection,
        session: &SessionSettings,
    ) -> sqlx::Result<ServerSettings> {
        if !session.is_pooled {
            // Use statements, because poolers refuse these settings as start-up parameters.
            let isolation = set_config("default_transaction_isolation", "read committed", false);
            set_up(db, session, settings(session, &[&isolation])).await?;
        }

        let rows = db.fetch_all(durability::POSTGRES).await?;
        rows.iter()
            .map(|row| Ok((row.try_get("name")?, row.try_get("setting")?)))
            .collect::<sqlx::Result<_>>()
            .map(ServerSettings)
    }

    async fn backend(db: &mut PgConnection) -> sqlx::Result<i64> {
        let row = db.fetch_one("select pg_backend_pid()::bigint").await?;
        row.try_get(0)
    }

    async fn install_batch(
        db: &mut PgConnection,
        statement_batch: &StatementBatch,
        functions: &mut SessionFunctions,
    ) -> sqlx::Result<()> {
        statement_batch.install(db, functions).await
    }

    async fn begin(
        db: &mut PgConnection,
        session: &SessionSettings,
        mode: CommitMode,
        statement_timeout: Duration,
    ) -> sqlx::Result<BeginReply> {
        let mut statements = Vec::new();
        let mut columns = TRANSACTION_ID_AND_TIME.to_owned();
        if session.is_pooled {
            let timeout_ms = i32::try_from(statement_timeout.as_millis()).unwrap_or(i32::MAX);
            let timeout = set_config("statement_timeout", timeout_ms, true);
            statements.push("begin isolation level read committed".to_owned());
            statements.push(settings(session, &[&timeout, WATCH_CLIENT]));
        } else {
            statements.push("begin".to_owned());
            if let Some(path) = &session.search_path
                && !session.is_admission
            {
                let check = path.own_first_if_hidden();
                columns += &format!(", (select namesake from ({check}) hidden) as namesake");
            }
        }

        // A read needs a transaction only behind a pooler, and takes no id.
        if mode == CommitMode::Autocommit {
            set_up(db, session, statements.join("; ")).await?;
            return Ok(BeginReply::default());
        }

        statements.push(format!("select {columns}"));
        let begun = set_up(db, session, statements.join("; ")).await?;
        let row = begun.last().ok_or(sqlx::Error::RowNotFound)?;
        Ok(BeginReply {
            now_ms: row.try_get("now_ms")?,
            backend: row.try_get("backend")?,
        })
    }

    async fn commit(
        db: &mut PgConnection,
        session: &SessionSettings,
        _: CommitMode,
    ) -> Result<(), DbError> {
        Ok(end(db, session, "COMMIT").await?)
    }

    async fn roll_back(
        db: &mut PgConnection,
        session: &SessionSettings,
        _: CommitMode,
    ) -> sqlx::Result<()> {
        end(db, session, "rollback").await
    }

    async fn end_session(db: &mut PgConnection, backend: i64) -> sqlx::Result<()> {
        let ended = sqlx::query("select pg_terminate_backend($1::int)").bind(backend);
        ended.execute(db).await.map(drop)
    }

    fn conn<'c>(
        db: &'c mut PgConnection,
        wire: ConnectionState<'c>,
        types: &'c ColumnTypes,
    ) -> Conn<'c> {
        Conn::Postgres { db, wire, types }
    }

    async fn default_namespace(
        db: &mut PgConnection,
        settings: &StoreSettings,
    ) -> Result<Option<&'static str>> {
        let survey = NamespaceSurvey::read(db).await?;
        Ok(survey.default_key(&settings.other_tables))
    }

    async fn locate_tables(
        db: &mut PgConnection,
        session: &SessionSettings,
        settings: &StoreSettings,
    ) -> Result<Location> {
        let survey = NamespaceSurvey::read(db).await?;
        survey.check(settings)?;
        let key = settings.postgres_schema.as_deref();
        Ok(survey.locate(key, session.is_pooled))
    }

    async fn schema_version(
        db: &mut PgConnection,
        namespace: Option<&str>,
    ) -> Result<Option<i64>, DbError> {
        migrate::postgres_schema_version(db, namespace).await
    }

    async fn run_plain(db: &mut PgConnection, sql: String) -> sqlx::Result<()> {
        db.execute(sqlx::raw_sql(AssertSqlSafe(sql)))
            .await
            .map(drop)
    }

    async fn migrate(db: &mut PgConnection, settings: &StoreSettings) -> Result<()> {
        placement::prepare_and_migrate(db, settings).await
    }

    fn may_be_starting(code: &str, _number: Option<u16>) -> bool {
        // Starting up, shutting down, or too many connections.
        matches!(code, "57P03" | "57P01" | "57P02" | "53300")
    }
}

/// Runs the statements that begin a session or a transaction.
/// Logs a warning if they find a table that hides one of Sekali's.
async fn set_up(
    db: &mut PgConnection,
    session: &SessionSettings,
    sql: String,
) -> sqlx::Result<Vec<PgRow>> {
    let rows = db.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
    if let Some(path) = &session.search_path {
        path.warn_if_hidden(&rows);
    }
    Ok(rows)
}

/// Returns the SQL that applies Sekali's settings, and evaluates the expressions `others` too.
///
/// Behind a transaction pooler, the settings last only for one transaction.
/// They share one statement, because every poll repeats them.
fn settings(session: &SessionSettings, others: &[&str]) -> String {
    let is_local = session.is_pooled;
    let plans = if session.is_admission {
        GENERIC_PLANS
    } else {
        "auto"
    };
    let lock_wait_ms = session.lock_wait.as_millis().to_string();
    let idle_ms = session.idle.as_millis().to_string();
    let always = [
        ("timezone", "UTC"),
        ("client_min_messages", "warning"),
        NO_SEQSCAN,
        NO_JIT,
        ("plan_cache_mode", plans),
        ("lock_timeout", &lock_wait_ms),
        ("idle_in_transaction_session_timeout", &idle_ms),
    ];
    let mut calls = Vec::from_iter(always.map(|(name, value)| set_config(name, value, is_local)));

    let set_if = |name, has_values, value| {
        let call = set_config(name, value, is_local);
        format!("case when current_setting('{name}', true) in ({has_values}) then {call} end")
    };
    calls.push(set_if("backend_flush_after", "'0'", FLUSH_AFTER));
    if session.durability.is_required {
        // A role or a database may have set `synchronous_commit` to `off`, or to `local`, which
        // does not wait for the standby.
        calls.push(set_if("synchronous_commit", "'off', 'local'", "on"));
    }

    calls.extend(others.iter().map(ToString::to_string));

    match &session.search_path {
        // Admission runs none of the user's statements, so Sekali's namespace can always come
        // first.
        Some(path) if session.is_admission => format!("{}, {}", path.own_first(), calls.join(", ")),
        Some(path) => path.for_both(&calls),
        None => format!("select {}", calls.join(", ")),
    }
}

/// Returns the expression that changes one of the server's settings, for the session or only for
/// the transaction.
fn set_config(name: &str, value: impl Display, is_local: bool) -> String {
    format!("set_config('{name}', '{value}', {is_local})")
}

/// Ends a transaction with `statement`.
///
/// Behind a transaction pooler, its prepared statements are closed first. So the pooler does not
/// have to track them. The price is that each transaction prepares its statements again, one round
/// trip each.
async fn end(
    db: &mut PgConnection,
    session: &SessionSettings,
    statement: &'static str,
) -> sqlx::Result<()> {
    if session.is_pooled {
        db.clear_cached_statements().await?;
    }
    db.execute(sqlx::raw_sql(statement)).await.map(drop)
}
