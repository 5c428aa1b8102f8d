//! Opening a store on a server: connect, look for a pooler, judge the server's settings, migrate.
//!
//! The order matters. Nothing may change the session before it is known that no other client shares it.

use std::mem::discriminant;
use std::time::Duration;

use sqlx::Connection as _;

use super::driver::{Driver, Session};
use super::durability::Durability;
use super::pool::ConnectionPool;
use super::reach::{Reached, reach};
use super::{NetworkStore, migrate, pooler};
use crate::db::{Database, Pooler, Schema, StoreSettings};
use crate::model::error::{DbError, Error, Result, StepContext as _};
use crate::model::warning::{Warning, WarningCode};

/// Connections of admission: with more, batches get smaller and each costs the same.
const FIRST_CONNECTIONS: usize = 2;
/// Connections of everything else.
const LATER_CONNECTIONS: usize = 8;
/// How long a statement waits for a lock, and how long an admission may idle in its transaction: a node that was stopped
/// there holds the keys that other nodes insert.
const FIRST_WAITS: Duration = Duration::from_secs(4);
/// How long any other statement waits for a lock. MySQL ends only the statement then: the session of a node that was stopped
/// keeps the locks that it had before for as long as it may idle, so that both together are how long others wait for them.
const LATER_WAITS: Duration = Duration::from_secs(3);

const STEP: &str = "begin a session";

impl<DB: Driver> NetworkStore<DB> {
    pub(in crate::db) async fn open(url: &str, settings: &StoreSettings) -> Result<Self> {
        let Reached {
            mut db,
            options,
            mut warnings,
        } = reach::<DB>(
            url,
            "read store.url",
            &settings.database,
            settings.connect_within,
        )
        .await?;
        let mut is_pooled = settings.pooler == Pooler::Transaction;
        if !is_pooled && DB::is_pooled(&mut db, &options).await.step(STEP)? {
            is_pooled = true;
            let message = format!(
                "store.url {}; set store.pooler = \"transaction\" and store.direct_url",
                pooler::FOUND
            );
            warnings.push(Warning::new(WarningCode::UndeclaredPooler, message));
        }
        let first = Session {
            lock_wait: FIRST_WAITS,
            idle: FIRST_WAITS,
            is_first: true,
            is_pooled,
            durability: Durability::from(settings),
        };
        let later = Session {
            // A node that was stopped may be waiting with one session for another one of its own: once the database ends
            // that, this one would idle for as long again, with locks that it just got.
            lock_wait: LATER_WAITS.min(settings.lease / 2),
            idle: settings.lease,
            is_first: false,
            ..first.clone()
        };
        let server = DB::begin_session(&mut db, &later)
            .await
            .map_err(DbError::Network)
            .step(STEP)?;
        later
            .durability
            .check(&server)
            .map_err(|problem| Error::config("store.allow_unsafe_durability", problem))?;
        warnings.extend(later.durability.warnings(&server));
        if migrate::is_needed::<DB>(&mut db, settings.schema).await? {
            warnings.extend(Self::migrate(&mut db, &later, settings).await?);
        }
        // The way a session ends is of no interest.
        let _ = db.close().await;
        Ok(Self {
            first: ConnectionPool::new(&options, FIRST_CONNECTIONS, first),
            later: ConnectionPool::new(&options, LATER_CONNECTIONS, later),
            parts: DB::Parts::default(),
            clock: settings.clock.clone(),
            warnings,
            max_packet: server.get("max_allowed_packet").parse().ok(),
        })
    }

    /// Migrates over the direct URL if there is one. The lock that orders migrations belongs to a session.
    /// Returns the risks of that URL.
    async fn migrate(
        db: &mut DB::Connection,
        session: &Session,
        settings: &StoreSettings,
    ) -> Result<Vec<Warning>> {
        let refuse = |problem: &str| Err(Error::config("store.direct_url", problem));
        let (direct, url) = match &settings.direct {
            None if !session.is_pooled => return migrate::run::<DB>(db).await.map(|()| Vec::new()),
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
        let session = Session {
            is_pooled: false,
            ..session.clone()
        };
        DB::begin_session(&mut direct.db, &session)
            .await
            .map_err(DbError::Network)
            .step(STEP)?;
        migrate::run::<DB>(&mut direct.db).await?;
        let _ = direct.db.close().await;
        if migrate::is_needed::<DB>(db, Schema::Make).await? {
            return refuse(
                "the tables that were migrated there are not visible at store.url; both must name one database",
            );
        }
        Ok(direct.warnings)
    }
}
