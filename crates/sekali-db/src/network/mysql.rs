//! The [`Driver`] for MySQL and MariaDB.
//!
//! On MySQL, a transaction can end without an error, in two ways. A user's statement can commit it.
//! And a member of a Galera cluster rolls it back if another member's commit conflicts with it
//! between two statements of one packet. The remaining statements would then autocommit without the
//! first half. To prevent this, autocommit is off during a transaction. A savepoint is also set at
//! its start, and the commit fails if that savepoint is gone.
//!
//! A [plain](CommitMode::Plain) transaction skips those statements. It has neither risk, because it
//! runs only Sekali's own statements on a server that is not in a cluster. Admission, workers and
//! the relay use plain transactions when they can.

use std::time::Duration;

use sqlx::mysql::MySqlConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions as _, Executor as _, MySql, MySqlConnection, Row as _};

use super::driver::{BeginReply, Driver};
use super::migrate;
use crate::conn::{Conn, ConnectionState, lacks_savepoint, script};
use crate::error::{DbError, Result};
use crate::session::durability::{self, ServerSettings};
use crate::session::mysql::{closing, opening, whole_seconds};
use crate::session::{CommitMode, SessionSettings};
use crate::settings::StoreSettings;

const NOW: &str = "select cast(unix_timestamp(now(3)) * 1000 as signed)";

impl Driver for MySql {
    type Shared = ();

    fn read_url(url: &str) -> sqlx::Result<MySqlConnectOptions> {
        let url = match url.strip_prefix("mariadb://") {
            Some(rest) => format!("mysql://{rest}"),
            None => url.to_owned(),
        };
        let options: MySqlConnectOptions = url.parse()?;
        // The driver would log the text of a slow statement, and with it the bodies in its
        // literals.
        Ok(options
            .statement_cache_capacity(256)
            .disable_statement_logging())
    }

    async fn begin_session(
        db: &mut MySqlConnection,
        session: &SessionSettings,
    ) -> sqlx::Result<ServerSettings> {
        // Only MariaDB runs what is written in `/*M! … */`.
        let sql = format!(
            "set session transaction isolation level read committed; \
             set session sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,NO_ZERO_DATE,NO_ZERO_IN_DATE,\
             ERROR_FOR_DIVISION_BY_ZERO'; set session time_zone = '+00:00'; \
             set session innodb_lock_wait_timeout = {} /*M! , session idle_transaction_timeout = {} */",
            whole_seconds(session.lock_wait),
            whole_seconds(session.idle)
        );
        db.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await?;

        let rows = db.fetch_all(durability::MYSQL).await?;
        rows.iter()
            .map(|row| {
                Ok((
                    row.try_get_unchecked("Variable_name")?,
                    row.try_get_unchecked::<Option<String>, _>("Value")?
                        .unwrap_or_default(),
                ))
            })
            .collect::<sqlx::Result<_>>()
            .map(ServerSettings)
    }

    async fn backend(db: &mut MySqlConnection) -> sqlx::Result<i64> {
        db.fetch_one("select cast(connection_id() as signed)")
            .await?
            .try_get(0)
    }

    async fn begin(
        db: &mut MySqlConnection,
        session: &SessionSettings,
        mode: CommitMode,
        _: Duration,
    ) -> sqlx::Result<BeginReply> {
        let sql = format!("{}; {NOW}", opening(session, mode));
        let begun = db.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
        Ok(BeginReply {
            now_ms: begun.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?,
            backend: None,
        })
    }

    async fn commit(
        db: &mut MySqlConnection,
        session: &SessionSettings,
        mode: CommitMode,
    ) -> Result<(), DbError> {
        let commit = match mode {
            CommitMode::Plain => "COMMIT",
            CommitMode::Atomic | CommitMode::Autocommit => {
                concat!("release ", savepoint!(), "; COMMIT")
            }
        };
        match script(db, &closing(session, mode, commit)).await {
            Err(error) if lacks_savepoint(&error) => Err(DbError::Broken),
            done => done,
        }
    }

    async fn roll_back(
        db: &mut MySqlConnection,
        session: &SessionSettings,
        mode: CommitMode,
    ) -> sqlx::Result<()> {
        let sql = AssertSqlSafe(closing(session, mode, "rollback"));
        db.execute(sqlx::raw_sql(sql)).await.map(drop)
    }

    async fn end_session(db: &mut MySqlConnection, backend: i64) -> sqlx::Result<()> {
        let kill = AssertSqlSafe(format!("kill {backend}"));
        db.execute(sqlx::raw_sql(kill)).await.map(drop)
    }

    fn conn<'c>(db: &'c mut MySqlConnection, wire: ConnectionState<'c>, (): &'c ()) -> Conn<'c> {
        Conn::MySql { db, wire }
    }

    async fn schema_version(
        db: &mut MySqlConnection,
        _: Option<&str>,
    ) -> Result<Option<i64>, DbError> {
        migrate::mysql_schema_version(db).await
    }

    async fn run_plain(db: &mut MySqlConnection, sql: String) -> sqlx::Result<()> {
        db.execute(sqlx::raw_sql(AssertSqlSafe(sql)))
            .await
            .map(drop)
    }

    async fn migrate(db: &mut MySqlConnection, _: &StoreSettings) -> Result<()> {
        migrate::mysql(db).await
    }

    fn may_be_starting(_code: &str, number: Option<u16>) -> bool {
        // Too many connections, shutting down, or a cluster member that is not ready.
        matches!(number, Some(1040 | 1053 | 1047))
    }
}
