//! The schema on PostgreSQL and MySQL: brought up to date by whichever node comes first, while the others wait for it.
//!
//! Nothing but a look is done where the schema is up to date, so that a role without the right to change it can serve.

use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, Executor as _, MySqlConnection, PgConnection, Row as _};

use super::driver::Driver;
use crate::db::Schema;
use crate::model::error::{DbError, DbErrorKind};
use crate::model::error::{Error, Result, StepContext as _};

/// The version of the schema that this program needs.
const NEWEST: usize = 10;
const POSTGRES: [&str; NEWEST] = [
    include_str!("../../../migrations/postgres/0001_inbox.sql"),
    include_str!("../../../migrations/postgres/0002_parcels.sql"),
    include_str!("../../../migrations/postgres/0003_parked.sql"),
    include_str!("../../../migrations/postgres/0004_indexes.sql"),
    include_str!("../../../migrations/postgres/0005_outbox.sql"),
    include_str!("../../../migrations/postgres/0006_replays.sql"),
    include_str!("../../../migrations/postgres/0007_people.sql"),
    include_str!("../../../migrations/postgres/0008_requests.sql"),
    include_str!("../../../migrations/postgres/0009_variants.sql"),
    include_str!("../../../migrations/postgres/0010_origins.sql"),
];
const MYSQL: [&str; NEWEST] = [
    include_str!("../../../migrations/mysql/0001_inbox.sql"),
    include_str!("../../../migrations/mysql/0002_parcels.sql"),
    include_str!("../../../migrations/mysql/0003_parked.sql"),
    include_str!("../../../migrations/mysql/0004_indexes.sql"),
    include_str!("../../../migrations/mysql/0005_outbox.sql"),
    include_str!("../../../migrations/mysql/0006_replays.sql"),
    include_str!("../../../migrations/mysql/0007_people.sql"),
    include_str!("../../../migrations/mysql/0008_requests.sql"),
    include_str!("../../../migrations/mysql/0009_variants.sql"),
    include_str!("../../../migrations/mysql/0010_origins.sql"),
];
/// Starts a file whose statements are run by themselves, each of which can be run again: it changes an index of a table
/// that may be big, and nobody is kept waiting meanwhile.
const CONCURRENTLY: &str = "-- concurrently";
const STEP: &str = "bring the schema up to date";
/// How long a node waits for another one that is at it.
const WAIT: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long somebody else may hold a table that is to be changed.
const LOCKED_WITHIN: Duration = Duration::from_secs(600);

/// Names the lock that a node holds while it changes the schema.
const LOCK: i64 = 0x5e6a_11b0;

/// Returns whether the schema has to be migrated, or fails if it cannot be used as it is.
pub(super) async fn is_needed<DB: Driver>(db: &mut DB::Connection, schema: Schema) -> Result<bool> {
    is_to_be_made(schema, DB::schema_version(db).await.step(STEP)?, NEWEST)
}

/// Brings the schema up to date.
pub(super) async fn run<DB: Driver>(db: &mut DB::Connection) -> Result<()> {
    let known = DB::schema_version(db).await.step(STEP)?;
    DB::migrate(db).await.map_err(|error| match error {
        Error::Store { source, .. } => not_made(source, known, NEWEST),
        other => other,
    })
}

pub(super) async fn postgres(db: &mut PgConnection) -> Result<()> {
    migrate_postgres(db).await.step(STEP)
}

pub(super) async fn version_of_postgres(db: &mut PgConnection) -> Result<Option<i64>, DbError> {
    let there = db.fetch_one("select to_regclass('webhook_schema') is not null");
    if !there.await?.try_get::<bool, _>(0)? {
        return Ok(None);
    }
    let version = db.fetch_one("select max(version) from webhook_schema");
    Ok(version.await?.try_get(0)?)
}

async fn migrate_postgres(db: &mut PgConnection) -> Result<(), DbError> {
    db.execute("set lock_timeout = 0").await?;
    lock_postgres(db).await?;
    db.execute("create table if not exists webhook_schema (version bigint primary key)")
        .await?;
    let known = version_of_postgres(db).await?.unwrap_or(0);
    for (index, sql) in POSTGRES
        .iter()
        .enumerate()
        .skip(usize::try_from(known).unwrap_or(0))
    {
        let version = i64::try_from(index + 1).unwrap_or(i64::MAX);
        let noted = sqlx::query("insert into webhook_schema (version) values ($1)").bind(version);
        if sql.starts_with(CONCURRENTLY) {
            // An index is made behind all transactions that are open, however long they take.
            drop_unfinished(db).await?;
            for statement in statements(sql) {
                if statement.starts_with("alter table") {
                    in_passing(db, statement).await?
                } else {
                    db.execute(sqlx::raw_sql(statement)).await.map(drop)?
                }
            }
            noted.execute(&mut *db).await?;
            continue;
        }
        let mut open = sqlx::Connection::begin(&mut *db).await?;
        open.execute(sqlx::raw_sql(*sql)).await?;
        noted.execute(&mut *open).await?;
        open.commit().await?;
    }
    Ok(())
}

/// Drops the indexes whose making was cut off: they are there, and of no use.
async fn drop_unfinished(db: &mut PgConnection) -> Result<(), DbError> {
    const UNFINISHED: &str = "select c.relname::text from pg_index i join pg_class c on c.oid = i.indexrelid \
        where not i.indisvalid and c.relname like 'webhook@_%' escape '@' and pg_table_is_visible(c.oid)";
    for row in sqlx::query(UNFINISHED).fetch_all(&mut *db).await? {
        let name: String = row.try_get(0)?;
        let sql = AssertSqlSafe(format!("drop index concurrently if exists \"{name}\""));
        db.execute(sqlx::raw_sql(sql)).await?;
    }
    Ok(())
}

/// Changes a table that everybody works on. Whoever waits for such a lock keeps all others waiting behind him, so that it is
/// asked for a moment at a time.
async fn in_passing(db: &mut PgConnection, statement: &'static str) -> Result<(), DbError> {
    let end = Instant::now() + LOCKED_WITHIN;
    db.execute("set lock_timeout = '500ms'").await?;
    loop {
        let done = db.execute(sqlx::raw_sql(statement)).await;
        match done.map_err(DbError::Network) {
            Err(error) if error.kind() == DbErrorKind::Contended && Instant::now() < end => {
                tokio::time::sleep(LOOK_AGAIN * 10).await;
            }
            done => {
                db.execute("set lock_timeout = 0").await?;
                return done.map(drop);
            }
        }
    }
}

/// Waits for other nodes that change the schema. It does so between statements and not in one: that would be an open
/// transaction, behind which no index can be made.
async fn lock_postgres(db: &mut PgConnection) -> Result<(), DbError> {
    let end = Instant::now() + WAIT;
    loop {
        // It is let go with the connection, which is not used for anything else.
        let locked = sqlx::query("select pg_try_advisory_lock($1)").bind(LOCK);
        if locked.fetch_one(&mut *db).await?.try_get(0)? {
            return Ok(());
        }
        if Instant::now() >= end {
            return Err(DbError::TooSlow(WAIT));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Takes the statements of a file apart.
fn statements(sql: &'static str) -> impl Iterator<Item = &'static str> {
    let without_head = sql.split_once('\n').map_or("", |(_, rest)| rest);
    without_head
        .split(";\n")
        .map(str::trim)
        .filter(|statement| !statement.is_empty())
}

pub(super) async fn mysql(db: &mut MySqlConnection) -> Result<()> {
    let name = "sekali_schema";
    let taken = sqlx::query("select get_lock(?, ?)")
        .bind(name)
        .bind(WAIT.as_secs())
        .fetch_one(&mut *db);
    let taken: Option<i64> = taken
        .await
        .and_then(|row| row.try_get(0))
        .map_err(DbError::Network)
        .step(STEP)?;
    if taken != Some(1) {
        return Err(Error::Conflict {
            problem: format!(
                "another node has been changing the schema for {} seconds",
                WAIT.as_secs()
            ),
        });
    }
    let migrated = migrate_mysql(db).await;
    // It is let go with the connection at the latest.
    let _ = sqlx::query("select release_lock(?)")
        .bind(name)
        .execute(&mut *db)
        .await;
    migrated.step(STEP)
}

pub(super) async fn version_of_mysql(db: &mut MySqlConnection) -> Result<Option<i64>, DbError> {
    const THERE: &str = "select count(*) from information_schema.tables \
        where table_schema = database() and table_name = 'webhook_schema'";
    if sqlx::query(THERE)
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

/// Each statement commits by itself there, and each can be run again: one that was cut off is finished by the next start.
async fn migrate_mysql(db: &mut MySqlConnection) -> Result<(), DbError> {
    db.execute(
        "create table if not exists webhook_schema (version bigint primary key) engine = innodb",
    )
    .await?;
    let known = version_of_mysql(db).await?.unwrap_or(0);
    for (index, sql) in MYSQL
        .iter()
        .enumerate()
        .skip(usize::try_from(known).unwrap_or(0))
    {
        if sql.starts_with(CONCURRENTLY) {
            for statement in statements(sql) {
                run_again(db, statement).await?;
            }
        } else {
            db.execute(sqlx::raw_sql(*sql)).await?;
        }
        let version = i64::try_from(index + 1).unwrap_or(i64::MAX);
        let noted =
            sqlx::query("insert ignore into webhook_schema (version) values (?)").bind(version);
        noted.execute(&mut *db).await?;
    }
    Ok(())
}

/// Runs a statement that may have been run before.
async fn run_again(db: &mut MySqlConnection, statement: &'static str) -> Result<(), DbError> {
    /// The column exists, the index exists, or there is nothing to drop.
    const DONE: [u16; 3] = [1060, 1061, 1091];
    match db.execute(sqlx::raw_sql(statement)).await {
        Err(sqlx::Error::Database(error))
            if error
                .try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>()
                .is_some_and(|error| DONE.contains(&error.number())) =>
        {
            Ok(())
        }
        done => Ok(done.map(drop)?),
    }
}

/// Tells whether there is something to do; a schema that is newer than this program is refused.
fn is_to_be_made(schema: Schema, known: Option<i64>, newest: usize) -> Result<bool> {
    let known = usize::try_from(known.unwrap_or(0)).unwrap_or(0);
    let problem = match schema {
        _ if known > newest => {
            format!("the schema has version {known}, this program knows {newest}; it is too old")
        }
        Schema::Expect if known == 0 => {
            "there are no tables yet; `sekali serve` or `sekali migrate` makes them".to_owned()
        }
        Schema::Expect if known < newest => format!(
            "the schema has version {known}, this program needs {newest}; run `sekali migrate`"
        ),
        _ => return Ok(schema == Schema::Make && known < newest),
    };
    Err(Error::Conflict { problem })
}

/// Says why the schema was not made; a role that serves need not have the right to do so.
fn not_made(error: DbError, known: Option<i64>, newest: usize) -> Error {
    if error.kind() != DbErrorKind::Forbidden {
        return Error::Store {
            step: STEP,
            source: error,
        };
    }
    let has = match known {
        None | Some(0) => "there are no tables yet".to_owned(),
        Some(known) => format!("the schema has version {known}, this program needs {newest}"),
    };
    Error::Conflict {
        problem: format!(
            "{has}, and this role may not change that ({error}); run `sekali migrate` with one that may"
        ),
    }
}
