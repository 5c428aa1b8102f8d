//! Queue depths and the database's clock, for metrics and the console.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction};
use sekali_model::limits::NEVER_MS;
use serde::Serialize;

/// The queue depth of one source or destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineDepth"))]
pub struct QueueDepth {
    /// The number of pending events or unsent messages.
    pub pending: i64,
    /// When the oldest of them was queued, in milliseconds UTC.
    pub oldest_received_at: Option<i64>,
    /// The number of dead letters.
    pub dead_letters: i64,
    /// When the latest dead letter was recorded, in milliseconds UTC.
    pub last_dead_at: Option<i64>,
}

/// Queue depths. Sources and destinations with nothing pending and no dead letters are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Depth {
    /// Queue depth by source id.
    pub sources: BTreeMap<String, QueueDepth>,
    /// Queue depth by destination id.
    pub destinations: BTreeMap<String, QueueDepth>,
}

impl Depth {
    /// Returns the total number of pending events.
    pub fn pending(&self) -> i64 {
        self.sources.values().map(|depth| depth.pending).sum()
    }

    /// Returns whether any event or message is pending.
    pub fn has_pending(&self) -> bool {
        let mut queues = self.sources.values().chain(self.destinations.values());
        queues.any(|depth| depth.pending > 0)
    }
}

/// Reads the queue depths without scanning finished rows.
#[derive(Clone, Copy, Debug)]
pub struct ReadDepth;

const QUEUED: &str = "select source as subject, cast(sum(events) as {int}) as total, min(received_at) as at_ms \
    from webhook_parcels group by source";

/// The age of a redriven or replayed event counts from when it was requeued.
const SCHEDULED: &str = "select source as subject, count(*) as total, \
    min(case when status_reason in ('redriven', 'replayed') then next_attempt_at else received_at end) as at_ms \
    from webhook_inbox \
    where next_attempt_at < ? and seq > 0 and processing_status in ('received', 'failed', 'processing') group by source";

const DEAD: &str = "select source as subject, count(*) as total, max(processed_at) as at_ms from webhook_inbox \
    where next_attempt_at = ? and seq > 0 and processing_status = 'dead_letter' group by source";

const QUEUED_MESSAGES: &str = "select destination as subject, cast(sum(events) as {int}) as total, \
    min(received_at) as at_ms from webhook_outbox_parcels group by destination";

/// A message that is held for a first import has no age.
/// It may rightly wait for days, until the source's first webhook.
const SCHEDULED_MESSAGES: &str = "select destination as subject, count(*) as total, \
    min(case when status_reason in ('redriven', 'replayed') and next_attempt_at >= 0 then next_attempt_at \
    when status_reason = 'waiting_for_message' and held_for is not null then null else created_at end) as at_ms \
    from webhook_outbox \
    where next_attempt_at < ? and processing_status in ('received', 'failed', 'processing') group by destination";

/// A message whose transform failed has no `processed_at`.
const DEAD_MESSAGES: &str = "select destination as subject, count(*) as total, \
    max(coalesce(processed_at, created_at)) as at_ms from webhook_outbox \
    where next_attempt_at = ? and processing_status = 'dead_letter' group by destination";

impl Transaction for ReadDepth {
    type Output = Depth;
    const STEP: &'static str = "read the inbox's depth";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Depth> {
        Ok(Depth {
            sources: depths(conn, QUEUED, SCHEDULED, DEAD).await?,
            destinations: depths(conn, QUEUED_MESSAGES, SCHEDULED_MESSAGES, DEAD_MESSAGES).await?,
        })
    }
}

/// Counts the rows in chunks, the scheduled rows and the dead letters, by source or destination.
async fn depths(
    conn: &mut Conn<'_>,
    queued: &'static str,
    scheduled: &'static str,
    dead: &'static str,
) -> Result<BTreeMap<String, QueueDepth>> {
    const STEP: &str = ReadDepth::STEP;
    let (never, mut depths) = ([NEVER_MS.into()], BTreeMap::<String, QueueDepth>::new());
    let queued = queued.replace("{int}", conn.integer());
    let queued = conn.query(&queued, &[], counted).await;
    let scheduled = conn.query(scheduled, &never, counted).await;
    let pending = queued.step(STEP)?.into_iter();
    for (id, len, oldest) in pending.chain(scheduled.step(STEP)?) {
        let depth = depths.entry(id).or_default();
        depth.pending += len;
        let known = depth.oldest_received_at.into_iter();
        depth.oldest_received_at = known.chain(oldest).min();
    }

    let dead = conn.query(dead, &never, counted).await;
    for (id, len, last) in dead.step(STEP)? {
        let depth = depths.entry(id).or_default();
        depth.dead_letters = len;
        depth.last_dead_at = last;
    }
    Ok(depths)
}

fn counted(row: &NamedRow<'_>) -> Result<(String, i64, Option<i64>), DbError> {
    Ok((row.get("subject")?, row.get("total")?, row.get("at_ms")?))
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
