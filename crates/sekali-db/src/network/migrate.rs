//! Schema migrations on PostgreSQL and MySQL. The first node migrates while the others wait.
//!
//! If the schema is up to date, only its version is read.
//! So a role without DDL privileges can run the server.

use std::time::{Duration, Instant};

use sekali_model::clock::Clock;
use sqlx::{AssertSqlSafe, Executor as _, MySqlConnection, PgConnection, Row as _};

use super::driver::Driver;
use crate::conn::ConnectionState;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::migrations::{self, MYSQL, POSTGRES, SCHEMA_VERSION};
use crate::namespace::private::revoke_public;
use crate::namespace::{self, qualified};
use crate::settings::{Schema, StoreSettings};
use crate::upgrade::{facts, should_run};

/// Marks a migration whose statements run separately, outside a transaction. Each must be safe to
/// repeat. Such a migration changes the indexes of a large table without blocking other sessions.
const CONCURRENTLY: &str = "-- concurrently";
pub(super) const STEP: &str = "bring the schema up to date";
/// How long a node waits for another node's migration.
const MIGRATION_LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to keep trying to lock a table that another session is using.
const TABLE_LOCK_TIMEOUT: Duration = Duration::from_secs(600);

/// The key of the advisory lock that a node holds while it migrates.
const LOCK: i64 = 0x5e6a_11b0;

/// Reads the version of the schema, which is 0 if there are no tables.
pub(crate) async fn version<DB: Driver>(
    db: &mut DB::Connection,
    namespace: Option<&str>,
) -> Result<usize> {
    Ok(as_number(
        DB::schema_version(db, namespace).await.step(STEP)?,
    ))
}

fn as_number(version: Option<i64>) -> usize {
    usize::try_from(version.unwrap_or(0)).unwrap_or(0)
}

/// Returns whether migrations have to run, or fails if the schema cannot be used as it is.
pub(crate) async fn is_needed<DB: Driver>(
    db: &mut DB::Connection,
    namespace: Option<&str>,
    schema: Schema,
) -> Result<bool> {
    should_run(schema, version::<DB>(db, namespace).await?)
}

/// Brings the schema up to date.
pub(super) async fn run<DB: Driver>(
    db: &mut DB::Connection,
    settings: &StoreSettings,
) -> Result<()> {
    let namespace = settings.postgres_schema.as_deref();
    let current = DB::schema_version(db, namespace).await.step(STEP)?;
    DB::migrate(db, settings)
        .await
        .map_err(|error| match error {
            Error::Store { source, step: STEP } => migration_error(source, current),
            other => other,
        })
}

/// Runs statements on PostgreSQL. They commit together.
pub(crate) async fn script(db: &mut PgConnection, sql: String) -> Result<(), DbError> {
    db.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
    Ok(())
}

/// Brings the schema up to date within the open transaction, which blocks other sessions until it
/// ends.
pub(crate) async fn postgres_in_transaction(db: &mut PgConnection) -> Result<()> {
    let current = postgres_schema_version(db, None).await.step(STEP)?;
    if !should_run(Schema::Migrate, as_number(current))? {
        return Ok(());
    }

    let missing = &POSTGRES[as_number(current)..];
    let sql = missing.join(";\n").replace("index concurrently", "index");
    script(db, sql)
        .await
        .map_err(|error| migration_error(error, current))
}

pub(super) async fn postgres_schema_version(
    db: &mut PgConnection,
    namespace: Option<&str>,
) -> Result<Option<i64>, DbError> {
    let table = qualified(namespace, "webhook_schema");
    let sql = format!(
        "select to_regclass({}) is not null",
        namespace::literal(&table)
    );
    let exists = db.fetch_one(sqlx::raw_sql(AssertSqlSafe(sql)));
    if !exists.await?.try_get::<bool, _>(0)? {
        return Ok(None);
    }

    let sql = format!("select max(version) from {table}");
    let version = db.fetch_one(sqlx::raw_sql(AssertSqlSafe(sql)));
    Ok(version.await?.try_get(0)?)
}

pub(super) async fn migrate_postgres(db: &mut PgConnection) -> Result<(), DbError> {
    db.execute("create table if not exists webhook_schema (version bigint primary key)")
        .await?;
    let current = postgres_schema_version(db, None).await?.unwrap_or(0);
    // This runs before each version is recorded, so that no table of a recorded version is open.
    let revoke = revoke_public(migrations::relations());

    for (index, sql) in POSTGRES
        .iter()
        .enumerate()
        .skip(usize::try_from(current).unwrap_or(0))
    {
        let version = i64::try_from(index + 1).unwrap_or(i64::MAX);
        let record_version =
            sqlx::query("insert into webhook_schema (version) values ($1)").bind(version);
        if sql.starts_with(CONCURRENTLY) {
            // A concurrent index build waits for all open transactions, however long they take.
            drop_invalid_indexes(db).await?;
            for statement in statements(sql) {
                if statement.contains("alter table") {
                    alter_with_retries(db, statement).await?
                } else {
                    db.execute(sqlx::raw_sql(statement)).await.map(drop)?
                }
            }
            script(db, revoke.clone()).await?;
            record_version.execute(&mut *db).await?;
            continue;
        }

        let mut transaction = sqlx::Connection::begin(&mut *db).await?;
        transaction.execute(sqlx::raw_sql(*sql)).await?;
        convert::<sqlx::Postgres>(&mut transaction, index + 1).await?;
        script(&mut transaction, revoke.clone()).await?;
        record_version.execute(&mut *transaction).await?;
        transaction.commit().await?;
    }
    Ok(())
}

/// Runs the part of a version's migration that is not SQL, if it has one.
async fn convert<DB: Driver>(db: &mut DB::Connection, version: usize) -> Result<(), DbError> {
    if version != facts::VERSION {
        return Ok(());
    }
    let (functions, shared) = Default::default();
    let state = ConnectionState::new(&Clock::System, None, &functions);
    facts::convert(&mut DB::conn(db, state, &shared)).await
}

/// Drops the invalid indexes that an interrupted build left behind.
async fn drop_invalid_indexes(db: &mut PgConnection) -> Result<(), DbError> {
    const UNFINISHED: &str = "select c.relname::text from pg_index i join pg_class c on c.oid = i.indexrelid \
        where not i.indisvalid and c.relname like 'webhook@_%' escape '@' and pg_table_is_visible(c.oid)";
    for row in sqlx::query(UNFINISHED).fetch_all(&mut *db).await? {
        let name: String = row.try_get(0)?;
        let sql = AssertSqlSafe(format!("drop index concurrently if exists \"{name}\""));
        db.execute(sqlx::raw_sql(sql)).await?;
    }
    Ok(())
}

/// Alters a busy table. A session that waits for a table lock blocks all sessions queued behind it,
/// so the statement is retried with a short lock timeout.
pub(crate) async fn alter_with_retries(
    db: &mut PgConnection,
    statement: &str,
) -> Result<(), DbError> {
    let deadline = Instant::now() + TABLE_LOCK_TIMEOUT;
    db.execute("set lock_timeout = '500ms'").await?;
    loop {
        match script(db, statement.to_owned()).await {
            Err(error) if error.kind() == DbErrorKind::Contended && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL * 10).await;
            }
            done => {
                db.execute("set lock_timeout = 0").await?;
                return done;
            }
        }
    }
}

/// Takes the migration lock by polling. A blocking call would be an open transaction, and the other
/// node's concurrent index build would wait for it.
pub(super) async fn lock_postgres(db: &mut PgConnection) -> Result<(), DbError> {
    db.execute("set lock_timeout = 0").await?;
    let deadline = Instant::now() + MIGRATION_LOCK_TIMEOUT;
    loop {
        // The lock is released when the connection closes.
        // The connection is not used for anything else.
        let locked = sqlx::query("select pg_try_advisory_lock($1)").bind(LOCK);
        if locked.fetch_one(&mut *db).await?.try_get(0)? {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(DbError::TooSlow(MIGRATION_LOCK_TIMEOUT));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Splits a migration into statements, each without the comments above it.
fn statements(sql: &'static str) -> impl Iterator<Item = &'static str> {
    let without_comments = |mut statement: &'static str| {
        while let Some(comment) = statement.trim_start().strip_prefix("--") {
            statement = comment.split_once('\n').map_or("", |(_, rest)| rest);
        }
        statement.trim()
    };
    sql.split(";\n")
        .map(without_comments)
        .filter(|statement| !statement.is_empty())
}

/// Takes the migration lock and migrates a MySQL or MariaDB database.
pub(crate) async fn mysql(db: &mut MySqlConnection) -> Result<()> {
    // Galera does not replicate this lock, so it only excludes nodes on the same member. The manual
    // therefore asks for one `sekali migrate` before nodes start on different members.
    let name = "sekali_schema";
    let taken: Option<i64> = sqlx::query("select get_lock(?, ?)")
        .bind(name)
        .bind(MIGRATION_LOCK_TIMEOUT.as_secs())
        .fetch_one(&mut *db)
        .await
        .and_then(|row| row.try_get(0))
        .map_err(DbError::Network)
        .step(STEP)?;

    if taken != Some(1) {
        return Err(Error::Conflict {
            problem: format!(
                "another node has been changing the schema for {} seconds",
                MIGRATION_LOCK_TIMEOUT.as_secs()
            ),
        });
    }

    let migrated = migrate_mysql(db).await;
    // If this fails, closing the connection releases the lock.
    let _ = sqlx::query("select release_lock(?)")
        .bind(name)
        .execute(&mut *db)
        .await;
    migrated.step(STEP)
}

pub(super) async fn mysql_schema_version(db: &mut MySqlConnection) -> Result<Option<i64>, DbError> {
    const TABLE_EXISTS: &str = "select count(*) from information_schema.tables \
        where table_schema = database() and table_name = 'webhook_schema'";
    if sqlx::query(TABLE_EXISTS)
        .fetch_one(&mut *db)
        .await?
        .try_get::<i64, _>(0)?
        == 0
    {
        return Ok(None);
    }
    let version = sqlx::query("select max(version) from webhook_schema").fetch_one(db);
    Ok(version.await?.try_get(0)?)
}

/// Runs the missing migrations. MySQL commits each statement separately.
/// All statements are safe to repeat, so the next start finishes an interrupted migration.
async fn migrate_mysql(db: &mut MySqlConnection) -> Result<(), DbError> {
    db.execute(
        "create table if not exists webhook_schema (version bigint primary key) engine = innodb",
    )
    .await?;
    let current = mysql_schema_version(db).await?.unwrap_or(0);

    for (index, sql) in MYSQL
        .iter()
        .enumerate()
        .skip(usize::try_from(current).unwrap_or(0))
    {
        let version = i64::try_from(index + 1).unwrap_or(i64::MAX);
        if sql.starts_with(CONCURRENTLY) {
            for statement in statements(sql) {
                if statement.contains("add column") || statement.contains("rename column") {
                    alter_columns_with_retries(db, statement).await?;
                } else {
                    run_idempotently(db, statement).await?;
                }
            }
        } else {
            db.execute(sqlx::raw_sql(*sql)).await?;
        }

        let record_version =
            sqlx::query("insert ignore into webhook_schema (version) values (?)").bind(version);
        let mut transaction = sqlx::Connection::begin(&mut *db).await?;
        convert::<sqlx::MySql>(&mut transaction, index + 1).await?;
        record_version.execute(&mut *transaction).await?;
        transaction.commit().await?;
    }
    Ok(())
}

/// Changes the columns of a busy table, as [`alter_with_retries`] does on PostgreSQL. An index
/// build is not run this way, because it locks the table at its end, and a timeout would discard
/// the build.
async fn alter_columns_with_retries(
    db: &mut MySqlConnection,
    statement: &'static str,
) -> Result<(), DbError> {
    let deadline = Instant::now() + TABLE_LOCK_TIMEOUT;
    db.execute("set session lock_wait_timeout = 1").await?;
    loop {
        match run_idempotently(db, statement).await {
            Err(error) if error.kind() == DbErrorKind::Contended && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL * 10).await;
            }
            done => {
                db.execute("set session lock_wait_timeout = default")
                    .await?;
                return done;
            }
        }
    }
}

/// Runs a statement that may have been run before.
async fn run_idempotently(
    db: &mut MySqlConnection,
    statement: &'static str,
) -> Result<(), DbError> {
    /// The column has been renamed, the column exists, the index exists, or there is nothing to
    /// drop.
    const ALREADY_APPLIED: [u16; 4] = [1054, 1060, 1061, 1091];
    match db.execute(sqlx::raw_sql(statement)).await {
        Err(sqlx::Error::Database(error))
            if error
                .try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>()
                .is_some_and(|error| ALREADY_APPLIED.contains(&error.number())) =>
        {
            Ok(())
        }
        done => Ok(done.map(drop)?),
    }
}

/// Explains a failed migration. The role that runs the server may lack DDL privileges.
pub(crate) fn migration_error(error: DbError, current: Option<i64>) -> Error {
    if error.kind() != DbErrorKind::Forbidden {
        return Error::Store {
            step: STEP,
            source: error,
        };
    }
    let status = match current {
        None | Some(0) => "there are no tables yet".to_owned(),
        Some(current) => {
            format!("the schema has version {current}, this program needs {SCHEMA_VERSION}")
        }
    };
    Error::Conflict {
        problem: format!(
            "{status}, and this database role may not change the schema ({error}); run `sekali migrate` with a role that may"
        ),
    }
}
