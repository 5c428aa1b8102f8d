//! What the sandboxes on PostgreSQL and MySQL share: the connection, and the lock that reserves the
//! database for one sandbox.

use std::time::Duration;

use sqlx::{MySql, Postgres};

use crate::database::Database;
use crate::direct::{DirectConnection, DriverConnection};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::network::driver::Driver as _;
use crate::session::SessionSettings;
use crate::session::durability::Durability;
use crate::session::server_traits::ServerTraits;
use crate::settings::StoreSettings;

/// How long a statement waits for another session, such as another test on the same database.
const LOCK_WAIT: Duration = Duration::from_secs(30);
/// The idle timeout. It is long, because the outer transaction idles while the process is
/// suspended.
const IDLE: Duration = Duration::from_secs(3600);
const STEP: &str = "begin a session";

/// Connects with the settings of a worker's session.
pub(super) async fn connect(database: &Database) -> Result<DirectConnection> {
    let mut settings = StoreSettings::beside(database.clone());
    settings.allow_unsafe_durability = true;
    let session = SessionSettings {
        lock_wait: LOCK_WAIT,
        idle: IDLE,
        is_admission: false,
        is_pooled: false,
        durability: Durability::from(&settings),
        server: ServerTraits::default(),
        search_path: None,
    };

    let mut connection = DirectConnection::open(database).await?;
    match (&mut connection.driver, database) {
        (DriverConnection::Postgres(db, _), Database::Postgres(url)) => {
            if is_pooled(db, url).await.step(STEP)? {
                let problem =
                    format!("{database} is a transaction pooler; use the database's own address");
                return Err(Error::Conflict { problem });
            }
            Postgres::begin_session(db, &session).await.map(drop)
        }
        (DriverConnection::MySql(db), _) => MySql::begin_session(db, &session).await.map(drop),
        _ => Ok(()),
    }
    .map_err(DbError::from)
    .step(STEP)?;
    Ok(connection)
}

async fn is_pooled(db: &mut sqlx::PgConnection, url: &str) -> Result<bool, DbError> {
    Postgres::is_pooled(db, &Postgres::read_url(url)?).await
}

/// Waits until no other sandbox uses the database, and locks it.
/// Returns the server's id for the session, which holds the lock until it ends.
pub(super) async fn lock(db: &mut DirectConnection) -> Result<i64> {
    const POLL: Duration = Duration::from_millis(50);
    let sql = if let DriverConnection::Postgres(..) = db.driver {
        "select pg_backend_pid() where pg_try_advisory_lock(hashtext('sekali test'))"
    } else {
        "select cast(connection_id() as signed) from dual where get_lock(concat('sekali test ', crc32(coalesce(database(), ''))), 0)"
    };

    let deadline = tokio::time::Instant::now() + LOCK_WAIT;
    while tokio::time::Instant::now() < deadline {
        let backend = db.conn().query_value(sql, &[]).await;
        if let Some(backend) = backend.step("lock the test database")? {
            return Ok(backend);
        }
        tokio::time::sleep(POLL).await;
    }

    let problem = "another test is using this database; wait for it, or use another".to_owned();
    Err(Error::Conflict { problem })
}

/// Ends a sandbox's session, and returns a new one once the server has rolled the old one back.
pub(super) async fn replace(database: &Database, backend: i64) -> Result<DirectConnection> {
    let mut connection = connect(database).await?;
    // This fails if the session has already ended.
    let _ = match &mut connection.driver {
        DriverConnection::Postgres(db, _) => Postgres::end_session(db, backend).await,
        DriverConnection::MySql(db) => MySql::end_session(db, backend).await,
        DriverConnection::Sqlite(..) => Ok(()),
    };
    lock(&mut connection).await?;
    Ok(connection)
}

/// Blanks the lines with which a SQL file begins and commits its own transaction.
pub(super) fn without_begin_and_commit(sql: &str) -> String {
    const BOUNDARIES: [&str; 4] = [
        "begin;",
        "begin transaction;",
        "start transaction;",
        "commit;",
    ];
    let is_boundary = |line: &str| BOUNDARIES.contains(&&*line.trim_end().to_ascii_lowercase());
    sql.split_inclusive('\n')
        .map(|line| if is_boundary(line) { "\n" } else { line })
        .collect()
}
