//! Opens a store on a server: connects, detects a pooler, checks the server's settings and
//! migrates.
//!
//! The order matters. Nothing may change the session until it is clear that no other client shares
//! that session through a pooler.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use sekali_model::timings::Timeout;
use sqlx::{ConnectOptions as _, Connection as _};

use super::driver::Driver;
use super::pool::ConnectionPool;
use super::reach::{CheckedConnection, reach};
use super::{NetworkStore, migrate, pooler};
use crate::database::Database;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::migrations::Migration;
use crate::session::SessionSettings;
use crate::session::durability::Durability;
use crate::session::server_traits::ServerTraits;
use crate::settings::{OtherTables, Pooler, StoreSettings};
use crate::upgrade::should_run;

/// The size of admission's pool. More connections would make batches smaller without making them
/// cheaper.
const ADMISSION_CONNECTIONS: usize = 2;
/// The size of the pool for everything else.
const NORMAL_CONNECTIONS: usize = 8;
/// The size of the pool for queries for secrets.
/// A source runs one at a time, and a connection is opened only if it is needed.
const READ_ONLY_CONNECTIONS: usize = 4;
/// Admission's lock timeout and idle transaction timeout.
/// A node that freezes during admission holds locks on keys that other nodes need to insert.
const ADMISSION_TIMEOUT: Timeout = Timeout::seconds(4);
/// The lock timeout of all other statements. On MySQL it only ends the statement, and a frozen node
/// keeps its earlier locks until the idle timeout. So other nodes may wait for the sum of both
/// timeouts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

const STEP: &str = "begin a session";

impl<DB: Driver> NetworkStore<DB> {
    pub(crate) async fn open(url: &str, settings: &StoreSettings) -> Result<Self> {
        let CheckedConnection { mut db, options } = reach::<DB>(
            url,
            "read store.url",
            &settings.database,
            settings.connect_within,
        )
        .await?;

        let is_pooled = settings.pooler == Pooler::Transaction
            || DB::is_pooled(&mut db, &options).await.step(STEP)?;

        let mut admission = SessionSettings {
            lock_wait: ADMISSION_TIMEOUT.get(),
            idle: ADMISSION_TIMEOUT.get(),
            is_admission: true,
            is_pooled,
            durability: Durability::from(settings),
            server: ServerTraits::default(),
            search_path: None,
        };
        let mut normal = SessionSettings {
            // One session of a frozen node may be waiting for a lock of a second session of that
            // node. The first must give up before the database ends the second. Otherwise the first
            // would get the lock, and hold it for another idle timeout.
            lock_wait: LOCK_TIMEOUT.min(settings.lease / 2),
            idle: settings.lease,
            is_admission: false,
            ..admission.clone()
        };

        let server = DB::begin_session(&mut db, &normal)
            .await
            .map_err(DbError::Network)
            .step(STEP)?;
        normal
            .durability
            .check(&server)
            .map_err(|problem| Error::config("store.allow_unsafe_durability", problem))?;
        let mut warnings = Vec::from_iter(normal.durability.warnings(&server));

        let mut settings = settings.clone();
        if settings.postgres_schema.is_none() {
            let default = DB::default_namespace(&mut db, &settings).await?;
            settings.postgres_schema = default.map(str::to_owned);
        }
        let settings = &settings;

        let mut location = DB::locate_tables(&mut db, &normal, settings).await?;
        let namespace = settings.postgres_schema.as_deref();
        let is_move = matches!(settings.other_tables, OtherTables::MoveFrom(_));
        let mut version = migrate::version::<DB>(&mut db, namespace).await?;
        if should_run(settings.schema, version)? || is_move {
            Self::migrate(&mut db, &normal, settings).await?;
            location = DB::locate_tables(&mut db, &normal, settings).await?;
            version = migrate::version::<DB>(&mut db, namespace).await?;
        }

        warnings.extend(location.warning);
        if let Some(path) = location.search_path.map(Arc::new) {
            admission.search_path = Some(path.clone());
            normal.search_path = Some(path);
        }

        // An error while closing does not matter.
        let _ = db.close().await;

        let listener = settings.step_listener.as_ref();
        Ok(Self {
            admission: ConnectionPool::new(&options, ADMISSION_CONNECTIONS, admission),
            lookout: ConnectionPool::new(&options, 1, normal.clone()),
            // The driver would log the text of a slow query, which may have a key that decrypts the
            // secrets.
            read_only: ConnectionPool::new(
                &options.clone().disable_statement_logging(),
                READ_ONLY_CONNECTIONS,
                normal.clone(),
            ),
            normal: ConnectionPool::new(&options, NORMAL_CONNECTIONS, normal),
            shared: DB::Shared::default(),
            clock: settings.clock.clone(),
            comments_steps: listener.is_some_and(|listener| listener.wants_comments()),
            warnings,
            due_migration: Migration::from_version(version),
            is_cluster: !server.traits().is_alone,
            max_packet: server.get("max_allowed_packet").parse().ok(),
        })
    }

    /// Migrates the schema, over `store.direct_url` if that is set.
    ///
    /// A migration cannot run through a transaction pooler, because the migration lock belongs to a
    /// session.
    async fn migrate(
        db: &mut DB::Connection,
        session: &SessionSettings,
        settings: &StoreSettings,
    ) -> Result<()> {
        let refuse = |problem: &str| Err(Error::config("store.direct_url", problem));
        let (direct, url) = match &settings.direct {
            None if !session.is_pooled => {
                return migrate::run::<DB>(db, settings).await;
            }
            None => {
                return refuse(&format!(
                    "the schema has to be migrated, but store.url {}; set store.pooler = \"transaction\", and set \
                     store.direct_url to the database's address without the pooler",
                    pooler::FOUND
                ));
            }
            Some(direct @ (Database::Postgres(url) | Database::MySql(url)))
                if discriminant(direct) == discriminant(&settings.database) =>
            {
                (direct, url)
            }
            Some(_) => return refuse("it names another kind of database than store.url"),
        };

        let mut direct = reach::<DB>(
            url,
            "read store.direct_url",
            direct,
            settings.connect_within,
        )
        .await?;
        if DB::is_pooled(&mut direct.db, &direct.options)
            .await
            .step(STEP)?
        {
            return refuse(&format!(
                "it {}; use the database's own address",
                pooler::FOUND
            ));
        }

        let session = SessionSettings {
            is_pooled: false,
            ..session.clone()
        };
        DB::begin_session(&mut direct.db, &session)
            .await
            .map_err(DbError::Network)
            .step(STEP)?;
        migrate::run::<DB>(&mut direct.db, settings).await?;
        let _ = direct.db.close().await;

        if migrate::is_needed::<DB>(db, settings.postgres_schema.as_deref(), settings.schema)
            .await?
        {
            return refuse(
                "the tables that were migrated there are not visible at store.url; both must name one database",
            );
        }
        Ok(())
    }
}
