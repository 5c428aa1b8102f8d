//! How much is pending, for metrics and for the start.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::db::{Conn, Row, Transaction};
use crate::model::error::DbError;
use crate::model::error::{Result, StepContext as _};
use crate::model::limits::NEVER_MS;

/// How much of a source, or of what goes to a destination, is pending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineDepth"))]
pub struct QueueDepth {
    /// Events that a worker still has to look at, or messages that are not sent yet.
    pub pending: i64,
    /// Since when the oldest of them is there, in milliseconds UTC.
    pub oldest_received_at: Option<i64>,
    /// Those in the dead letter.
    pub dead_letters: i64,
    /// When the last of those came there, in milliseconds UTC.
    pub last_dead_at: Option<i64>,
}

/// How much is pending, by source and by destination; one without anything is left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Depth {
    /// The sources that have something, by their stable ids.
    pub sources: BTreeMap<String, QueueDepth>,
    /// The destinations that have something, by their stable ids.
    pub destinations: BTreeMap<String, QueueDepth>,
}

impl Depth {
    /// Returns how many events a worker still has to look at.
    pub fn pending(&self) -> i64 {
        self.sources.values().map(|depth| depth.pending).sum()
    }
}

/// Reads how much is pending; nothing of it is looked for in what is done.
#[derive(Clone, Copy, Debug)]
pub struct ReadDepth;

const QUEUED: &str = "select source, cast(sum(events) as {int}), min(received_at) from webhook_parcels group by source";

/// What an operator had tried again waits since then.
const SCHEDULED: &str = "select source, count(*), \
    min(case when status_reason in ('redriven', 'replayed') then next_attempt_at else received_at end) from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and processing_status in ('received', 'failed', 'processing') group by source";

const DEAD: &str = "select source, count(*), max(processed_at) from webhook_inbox \
    where next_attempt_at = ? and seq > 0 and processing_status = 'dead_letter' group by source";

const QUEUED_MESSAGES: &str = "select destination, cast(sum(events) as {int}), min(received_at) \
    from webhook_outbox_parcels group by destination";

const SCHEDULED_MESSAGES: &str = "select destination, count(*), \
    min(case when status_reason in ('redriven', 'replayed') then next_attempt_at else created_at end) from webhook_outbox \
    where next_attempt_at < ? and processing_status in ('received', 'failed', 'processing') group by destination";

/// One that could never be sent was not worked on.
const DEAD_MESSAGES: &str = "select destination, count(*), max(coalesce(processed_at, created_at)) from webhook_outbox \
    where next_attempt_at = ? and processing_status = 'dead_letter' group by destination";

impl Transaction for ReadDepth {
    type Output = Depth;
    const STEP: &'static str = "read the inbox's depth";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Depth> {
        Ok(Depth {
            sources: lines(conn, [QUEUED, SCHEDULED, DEAD]).await?,
            destinations: lines(conn, [QUEUED_MESSAGES, SCHEDULED_MESSAGES, DEAD_MESSAGES]).await?,
        })
    }
}

/// Counts what is in parcels, what is parked and what was given up.
async fn lines(
    conn: &mut Conn<'_>,
    [queued, scheduled, dead]: [&'static str; 3],
) -> Result<BTreeMap<String, QueueDepth>> {
    const STEP: &str = ReadDepth::STEP;
    let (never, mut lines) = ([NEVER_MS.into()], BTreeMap::<String, QueueDepth>::new());
    let queued = queued.replace("{int}", conn.integer());
    let queued = conn.fetch(&queued, &[], counted).await;
    let scheduled = conn.fetch(scheduled, &never, counted).await;
    let pending = queued.step(STEP)?.into_iter();
    for (line, len, oldest) in pending.chain(scheduled.step(STEP)?) {
        let depth = lines.entry(line).or_default();
        depth.pending += len;
        let known = depth.oldest_received_at.into_iter();
        depth.oldest_received_at = known.chain(oldest).min();
    }
    let dead = conn.fetch(dead, &never, counted).await;
    for (line, len, last) in dead.step(STEP)? {
        let depth = lines.entry(line).or_default();
        (depth.dead_letters, depth.last_dead_at) = (len, last);
    }
    Ok(lines)
}

fn counted(row: &Row<'_>) -> Result<(String, i64, Option<i64>), DbError> {
    Ok((row.text(0)?, row.int(1)?, row.opt_int(2)?))
}

/// Lists the sources that still have pending events.
#[derive(Clone, Copy, Debug)]
pub struct PendingSources;

const PENDING_SOURCES: &str = "select distinct source from webhook_parcels union select distinct source from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and processing_status in ('received', 'failed', 'processing')";

impl Transaction for PendingSources {
    type Output = Vec<String>;
    const STEP: &'static str = "list the sources with pending events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        conn.fetch(PENDING_SOURCES, &[NEVER_MS.into()], |row| row.text(0))
            .await
            .step(Self::STEP)
    }
}

/// Reads the database's clock, in milliseconds UTC.
#[derive(Clone, Copy, Debug)]
pub struct ReadClock;

impl Transaction for ReadClock {
    type Output = i64;
    const STEP: &'static str = "read the database's clock";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        conn.now_ms().await.step(Self::STEP)
    }
}

/// Asks the database for nothing, to see that it answers and takes writes.
#[derive(Clone, Copy, Debug)]
pub struct Ping;

const LOOK: &str = "select 1 from webhook_inbox limit 1";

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
            conn.fetch_one(LOOK, &[], |_| Ok(())).await.map(drop)
        } else {
            // A server that only reads refuses it, although it writes nothing.
            conn.execute(WRITE, &[]).await.map(drop)
        };
        done.step(Self::STEP)
    }
}
