//! One connection to a database, outside of any [`Store`](super::Store).
//! It needs no schema and has no pool.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use sekali_model::clock::Clock;
use sqlx::{MySql, MySqlConnection, PgConnection, Postgres};

use crate::conn::text_rows::TextRows;
use crate::conn::{ColumnTypes, Conn, ConnectionState};
use crate::database::Database;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::guard::StatementGuard;
use crate::namespace::survey::NamespaceSurvey;
use crate::network::reach::reach;
use crate::session::SessionFunctions;

/// How long a statement on SQLite waits for another process that writes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that runs statements as they are written, in autocommit mode.
pub struct DirectConnection {
    pub(crate) driver: DriverConnection,
    pub(crate) clock: Clock,
    /// Always empty, so statement batches run one by one.
    functions: SessionFunctions,
}

pub(crate) enum DriverConnection {
    Sqlite(Connection, Arc<StatementGuard>),
    Postgres(PgConnection, ColumnTypes),
    MySql(MySqlConnection),
}

impl DirectConnection {
    /// Connects. A SQLite file has to exist.
    pub async fn open(database: &Database) -> Result<Self> {
        const STEP: &str = "read the database's URL";
        Ok(Self::new(match database {
            Database::Sqlite(path) => DriverConnection::Sqlite(open_file(path)?, Arc::default()),
            Database::Postgres(url) => {
                let connected = reach::<Postgres>(url, STEP, database, Duration::ZERO).await?;
                DriverConnection::Postgres(connected.db, ColumnTypes::default())
            }
            Database::MySql(url) => {
                let connected = reach::<MySql>(url, STEP, database, Duration::ZERO).await?;
                DriverConnection::MySql(connected.db)
            }
        }))
    }

    /// Connects, and makes the database refuse every write.
    pub async fn read_only(database: &Database) -> Result<Self> {
        let mut connection = Self::open(database).await?;
        let sql = match database {
            Database::Sqlite(_) => "pragma query_only = on",
            Database::Postgres(_) => "set default_transaction_read_only = on",
            Database::MySql(_) => "set session transaction read only",
        };
        connection.script(sql).await.step("forbid writes")?;
        Ok(connection)
    }

    pub(crate) fn new(driver: DriverConnection) -> Self {
        Self {
            driver,
            clock: Clock::System,
            functions: SessionFunctions::default(),
        }
    }

    /// Runs any number of statements.
    pub async fn script(&mut self, sql: &str) -> Result<(), DbError> {
        self.conn().script(sql).await
    }

    /// Runs one query, and returns its rows as text.
    pub async fn rows(&mut self, sql: &str) -> Result<TextRows, DbError> {
        self.conn().text_rows(sql).await
    }

    /// Returns the name of the database. For SQLite, that is the name of its file.
    pub async fn name(&mut self) -> Result<String, DbError> {
        let sql = match &self.driver {
            DriverConnection::Sqlite(db, _) => {
                let name = Path::new(db.path().unwrap_or_default()).file_name();
                return Ok(name.unwrap_or_default().to_string_lossy().into_owned());
            }
            DriverConnection::Postgres(..) => "select current_database()::text",
            DriverConnection::MySql(_) => "select coalesce(database(), '')",
        };
        let name = self.conn().query_value(sql, &[]).await?;
        name.ok_or(DbError::Gone)
    }

    pub(crate) fn conn(&mut self) -> Conn<'_> {
        let (clock, functions) = (&self.clock, &self.functions);
        let wire = ConnectionState::new(clock, None, functions);
        match &mut self.driver {
            DriverConnection::Sqlite(db, guard) => Conn::Sqlite { db, clock, guard },
            DriverConnection::Postgres(db, types) => Conn::Postgres { db, wire, types },
            DriverConnection::MySql(db) => Conn::MySql { db, wire },
        }
    }

    /// Finds Sekali's tables in all schemas. Returns `None` if the database is not PostgreSQL.
    pub async fn survey(&mut self) -> Result<Option<NamespaceSurvey>> {
        match &mut self.driver {
            DriverConnection::Postgres(db, _) => NamespaceSurvey::read(db).await.map(Some),
            DriverConnection::Sqlite(..) | DriverConnection::MySql(_) => Ok(None),
        }
    }
}

/// Opens an existing file for reading and writing.
/// A read-only connection could not remove the write-ahead log that opening creates.
pub(crate) fn open_file(path: &Path) -> Result<Connection> {
    if !path.exists() {
        return Err(Error::NotFound {
            what: "database",
            name: path.display().to_string(),
        });
    }

    let open = || {
        let db = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        db.busy_timeout(BUSY_TIMEOUT)?;
        db.pragma_update(None, "foreign_keys", "on")?;
        Ok(db)
    };
    open().step("open the database")
}
