//! What a node asks the database at startup and in its readiness check.

use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::limits::NEVER_MS;

/// Lists the sources that still have pending events.
#[derive(Clone, Copy, Debug)]
pub struct PendingSources;

/// A pending event is either in a chunk or scheduled. The parameter is [`NEVER_MS`], which leaves
/// out dead letters. `seq > 0` is always true, and lets PostgreSQL use the partial index for lists
/// of scheduled events.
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
