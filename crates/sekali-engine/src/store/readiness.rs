//! What a node asks the database at startup and in its readiness check.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::limits::NEVER_MS;

/// Lists the sources that still have pending events.
#[derive(Clone, Copy, Debug)]
pub struct PendingSources;

const PENDING_SOURCES: &str = "select distinct source from webhook_parcels union select distinct source from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and processing_status in ('received', 'failed', 'processing')";

impl Transaction for PendingSources {
    type Output = Vec<String>;
    const STEP: &'static str = "list the sources with pending events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        conn.query_column::<String>(PENDING_SOURCES, &[NEVER_MS.into()])
            .await
            .step(Self::STEP)
    }
}

/// Checks that the database is reachable and accepts writes, without changing anything.
#[derive(Clone, Copy, Debug)]
pub struct Ping;

const READ: &str = "select 1 from webhook_inbox limit 1";

const WRITE: &str = "insert into webhook_rejections (minute, source, outcome, count) \
    select minute, source, outcome, count from webhook_rejections where 1 = 0";

impl Transaction for Ping {
    type Output = ();
    const STEP: &'static str = "reach the database";

    fn within(&self) -> Duration {
        Duration::from_secs(5)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let done = if conn.is_local() {
            conn.fetch_one(READ, &[], |_| Ok(())).await.map(drop)
        } else {
            // A read-only server rejects this insert even though it inserts no rows.
            conn.execute(WRITE, &[]).await.map(drop)
        };
        done.step(Self::STEP)
    }
}

/// What the role may do that the grants of earlier releases lack. What worked with those grants works without these.
#[derive(Clone, Copy, Debug, Default)]
pub struct Grants {
    /// Whether it may index the keys of rows.
    pub row_keys: bool,
    /// Whether it may read the marks of erased entities.
    pub erasures: bool,
    /// Whether it may report as a node, and record outages and the effects that fit.
    pub reports: bool,
    /// Whether it may store detail codes.
    pub details: bool,
}

/// Reads the role's grants.
#[derive(Clone, Copy, Debug)]
pub struct ReadGrants;

impl Transaction for ReadGrants {
    type Output = Grants;
    const STEP: &'static str = "check the role's grants";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Grants> {
        Ok(Grants {
            details: super::details::is_granted(conn).await?,
            row_keys: may_all(conn, "insert", &[super::row_keys::TABLE]).await?,
            erasures: may_all(conn, "select", &["webhook_erasure_key", "webhook_erasures"]).await?,
            reports: may_all(
                conn,
                "insert",
                &["webhook_nodes", "webhook_outages", "webhook_fitted_effects"],
            )
            .await?,
        })
    }
}

async fn may_all(conn: &mut Conn<'_>, privilege: &str, tables: &[&str]) -> Result<bool> {
    for table in tables {
        if !conn.may(privilege, table).await.step(ReadGrants::STEP)? {
            return Ok(false);
        }
    }
    Ok(true)
}
