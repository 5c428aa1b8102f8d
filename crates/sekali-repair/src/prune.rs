//! Retention. Deletes old payloads, deliveries, attempts and keys in small batches, so that
//! admission is not blocked.
//!
//! Keys are kept much longer than payloads, so a duplicate is still detected after the payload is
//! pruned. Pending events, entities, tombstones and each customer's newest state are never deleted.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Insert, OnConflict, Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_status::customers::addresses::FORGET_ADDRESSES;

/// Retention periods in milliseconds. `None` means forever.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Bodies and variants of finished events.
    pub payloads_ms: Option<i64>,
    /// Rows of deliveries, attempts, messages that were sent, handshakes and rejected requests.
    pub audit_ms: Option<i64>,
    /// Keys of finished events, including the rest of their inbox rows.
    pub keys_ms: Option<i64>,
}

impl Retention {
    /// Returns the retention of messages.
    /// They contain payload data, so they must not outlive payloads.
    pub(crate) fn messages_ms(&self) -> Option<i64> {
        [self.audit_ms, self.payloads_ms]
            .into_iter()
            .flatten()
            .min()
    }
}

/// Scans one small batch of each table, oldest rows first, and deletes expired rows.
///
/// Ids follow time, unless a clock was set back. A scan therefore stops when a batch ends with a
/// row that is too recent for every source's retention. A large table of recent rows costs only one
/// batch.
#[derive(Clone, Debug)]
pub struct Prune {
    /// The default retention.
    pub retention: Retention,
    /// Retention overrides, by source id.
    pub of_sources: Arc<HashMap<String, Retention>>,
    /// The number of rows to scan per table.
    pub batch_len: i64,
    /// Where the last batch ended.
    pub from: Cursor,
}

/// The progress of pruning in each table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    payloads: PruneScan,
    keys: PruneScan,
    deliveries: PruneScan,
    attempts: PruneScan,
    messages: PruneScan,
    sends: PruneScan,
}

/// The progress of pruning in one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PruneScan {
    /// The id after which the next batch starts.
    at: i64,
    /// Whether all remaining rows are too recent.
    is_done: bool,
}

impl Cursor {
    /// Returns whether every table's scan has finished.
    pub fn is_done(&self) -> bool {
        let audit = [self.deliveries, self.attempts, self.messages, self.sends];
        audit
            .iter()
            .chain([&self.payloads, &self.keys])
            .all(|scan| scan.is_done)
    }

    /// Returns a cursor that resumes where the scans stopped.
    ///
    /// Rows that were skipped, because they were pending or their source keeps them longer, are
    /// only revisited with a new cursor.
    #[must_use]
    pub fn go_on(self) -> Self {
        let go_on = |scan: PruneScan| PruneScan {
            is_done: false,
            ..scan
        };
        Self {
            payloads: go_on(self.payloads),
            keys: go_on(self.keys),
            deliveries: go_on(self.deliveries),
            attempts: go_on(self.attempts),
            messages: go_on(self.messages),
            sends: go_on(self.sends),
        }
    }
}

/// How many rows were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Pruned {
    /// Bodies.
    pub payloads: u64,
    /// Variants.
    pub variants: u64,
    /// Deliveries, handshakes, rejected requests and rejection counts.
    pub deliveries: u64,
    /// Attempts to apply events or send messages.
    pub attempts: u64,
    /// Messages.
    pub messages: u64,
    /// Keys.
    pub keys: u64,
}

impl Pruned {
    /// Returns the total number of removed rows.
    pub fn total(&self) -> u64 {
        self.payloads + self.variants + self.deliveries + self.attempts + self.messages + self.keys
    }

    /// Adds what another batch removed.
    pub fn add(&mut self, other: Self) {
        self.payloads += other.payloads;
        self.variants += other.variants;
        self.deliveries += other.deliveries;
        self.attempts += other.attempts;
        self.messages += other.messages;
        self.keys += other.keys;
    }
}

/// Whether the event `i` is its customer's newest state, from which `refresh --stored` works.
macro_rules! is_newest_state {
    () => {
        "(i.event_type = 'sekali.customer' and i.processing_status <> 'erased' and not exists ( \
         select 1 from webhook_inbox n where n.customer_id = i.customer_id and n.customer_id <> '' and n.source = i.source \
         and n.scope = i.scope and n.event_type = i.event_type and n.occurred_at > i.occurred_at))"
    };
}

/// Selects a batch of payloads. Like the queries below, it has the columns `row_id`, `at_ms`,
/// `is_deletable` and `source`. The last parameter is the limit, and all others are the cursor.
///
/// Both sides of the join need the cursor. Otherwise PostgreSQL merges the inbox from its first row
/// for each batch.
const PAYLOADS: &str = concat!(
    "select p.seq as row_id, i.received_at as at_ms, \
    i.processing_status not in ('received', 'processing', 'failed', 'dead_letter') \
    and not exists (select 1 from webhook_outbox o where o.inbox_seq = p.seq \
    and o.processing_status not in ('processed', 'discarded')) and not ",
    is_newest_state!(),
    " as is_deletable, i.source \
    from webhook_payloads p join webhook_inbox i on i.seq = p.seq where p.seq > ? and i.seq > ? order by p.seq limit ?"
);

const KEYS: &str = "select seq as row_id, received_at as at_ms, \
    processing_status not in ('received', 'processing', 'failed', 'dead_letter') \
    and not exists (select 1 from webhook_payloads p where p.seq = i.seq) \
    and not exists (select 1 from webhook_outbox o where o.inbox_seq = i.seq) as is_deletable, source \
    from webhook_inbox i where seq > ? order by seq limit ?";

const DELIVERIES: &str = "select id as row_id, received_at as at_ms, 1 as is_deletable, source \
    from webhook_deliveries where id > ? order by id limit ?";

/// The note of a reset stays as long as its event, because a rebuild orders the entity's events by
/// it.
const ATTEMPTS: &str = "select id as row_id, started_at as at_ms, \
    coalesce(reason, '') <> 'entity_reset' or not exists (select 1 from webhook_inbox i where i.seq = a.inbox_seq) as is_deletable, \
    (select i.source from webhook_inbox i where i.seq = a.inbox_seq) as source \
    from webhook_attempts a where id > ? order by id limit ?";

const MESSAGES: &str = concat!(
    "select seq as row_id, created_at as at_ms, \
    processing_status = 'processed' and coalesce((select not ",
    is_newest_state!(),
    " from webhook_inbox i where i.seq = o.inbox_seq), true) \
    or (processing_status = 'discarded' \
    and not exists (select 1 from webhook_outbox_parcels p where p.destination = o.destination \
    and p.received_at <= o.created_at)) as is_deletable, \
    (select i.source from webhook_inbox i where i.seq = o.inbox_seq) as source \
    from webhook_outbox o where seq > ? order by seq limit ?"
);

const SENDS: &str = "select id as row_id, started_at as at_ms, 1 as is_deletable, \
    (select i.source from webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq \
    where o.seq = a.message_seq) as source from webhook_outbox_attempts a where id > ? order by id limit ?";

static DELETE_PAYLOAD: Delete = Delete::new("webhook_payloads", "seq = {0}", ID);

static DELETE_VARIANTS: Delete = Delete::new("webhook_variants", "inbox_seq = {0}", ID);

/// Finds the position index keys of the events to delete.
static POSITIONS: Select = Select::new(
    "entity_id, entity_type, source, scope, coalesce(source_version, -1) as version, seq",
    "webhook_inbox",
    "seq = {0}",
    ID,
);

static DELETE_POSITIONS: Delete = Delete::new(
    "webhook_positions",
    "entity_id = {0} and entity_type = {1} and source = {2} and scope = {3} and source_version = {4} and seq = {5}",
    &[
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Int,
        Kind::Int,
    ],
);

static DELETE_KEY: Delete = Delete::new("webhook_inbox", "seq = {0}", ID);

static DELETE_DELIVERY: Delete = Delete::new("webhook_deliveries", "id = {0}", ID);

static DELETE_ATTEMPT: Delete = Delete::new("webhook_attempts", "id = {0}", ID);

static DELETE_MESSAGE: Delete = Delete::new("webhook_outbox", "seq = {0}", ID);

static DELETE_SEND: Delete = Delete::new("webhook_outbox_attempts", "id = {0}", ID);

const ID: &[Kind] = &[Kind::Int];

const DELETE_COUNTS: &str = "delete from webhook_rejections where minute < ?";

const DELETE_HANDSHAKES: &str = "delete from webhook_handshakes where at_ms < ?";

const DELETE_REJECTED: &str = "delete from webhook_rejected_requests where at_ms < ?";

/// Selects the retention period that applies to a table.
type RetentionPeriod = fn(&Retention) -> Option<i64>;

impl Transaction for Prune {
    /// What was removed, and where the next batch starts.
    type Output = (Pruned, Cursor);
    const STEP: &'static str = "prune";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Pruned, Cursor)> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut pruned = Pruned::default();
        let mut next = self.from;

        let payloads: RetentionPeriod = |retention| retention.payloads_ms;
        let (expired, end) = self
            .expired(conn, PAYLOADS, next.payloads, payloads, now_ms)
            .await?;
        next.payloads = end;
        pruned.payloads = delete(conn, &DELETE_PAYLOAD, &expired).await?;
        delete(conn, &FORGET_ADDRESSES, &expired).await?;
        pruned.variants = delete(conn, &DELETE_VARIANTS, &expired).await?;

        // A key can only be deleted once its payload and its messages are gone.
        let (expired, end) = self
            .expired(conn, KEYS, next.keys, |retention| retention.keys_ms, now_ms)
            .await?;
        next.keys = end;
        remember_pruned(conn, &expired).await?;
        delete_positions(conn, &expired).await?;
        // An erased event has no payload row, so the payload scan missed its variants.
        pruned.variants += delete(conn, &DELETE_VARIANTS, &expired).await?;
        pruned.keys = delete(conn, &DELETE_KEY, &expired).await?;
        if let Some((first, last)) = expired.first().zip(expired.last()) {
            sekali_engine::store::row_keys::forget(conn, *first, *last).await?;
        }

        let audit: RetentionPeriod = |retention| retention.audit_ms;
        let scans = [
            (DELIVERIES, &DELETE_DELIVERY, &mut next.deliveries, audit),
            (ATTEMPTS, &DELETE_ATTEMPT, &mut next.attempts, audit),
            (
                MESSAGES,
                &DELETE_MESSAGE,
                &mut next.messages,
                Retention::messages_ms,
            ),
            (SENDS, &DELETE_SEND, &mut next.sends, audit),
        ];
        let mut deleted = [0; 4];
        for ((batch, rows, scan, period), deleted) in scans.into_iter().zip(&mut deleted) {
            let (expired, end) = self.expired(conn, batch, *scan, period, now_ms).await?;
            *scan = end;
            *deleted = delete(conn, rows, &expired).await?;
        }
        let [deliveries, attempts, messages, sends] = deleted;
        pruned.deliveries = deliveries;
        pruned.attempts = attempts + sends;
        pruned.messages = messages;

        if let Some(keep) = self.retention.audit_ms {
            let before = now_ms.saturating_sub(keep);
            let counts = conn
                .execute(DELETE_COUNTS, &[(before / 60_000).into()])
                .await;
            pruned.deliveries += counts.step(Self::STEP)?;
            // Both tables are limited per source, so they need no batching.
            for sql in [DELETE_HANDSHAKES, DELETE_REJECTED] {
                let deleted = conn.execute(sql, &[before.into()]).await;
                pruned.deliveries += deleted.step(Self::STEP)?;
            }
        }
        Ok((pruned, next))
    }
}

impl Prune {
    /// Scans the next batch. Returns the ids to delete and the new progress.
    async fn expired(
        &self,
        conn: &mut Conn<'_>,
        batch: &'static str,
        scan: PruneScan,
        period: RetentionPeriod,
        now_ms: i64,
    ) -> Result<(Vec<i64>, PruneScan)> {
        let before =
            |retention: &Retention| period(retention).map(|keep| now_ms.saturating_sub(keep));
        let all = self.of_sources.values().chain([&self.retention]);
        // No source's rows expire if they are newer than this.
        let latest_cutoff = all.filter_map(before).max();
        let latest_cutoff = match latest_cutoff {
            Some(cutoff) if !scan.is_done => cutoff,
            _ => {
                let done = PruneScan {
                    is_done: true,
                    ..scan
                };
                return Ok((Vec::new(), done));
            }
        };

        let mut values = vec![Value::Int(scan.at); batch.matches('?').count() - 1];
        values.push(self.batch_len.into());
        let rows = conn
            .query(batch, &values, |row| {
                let source: Option<String> = row.get("source")?;
                let of_source = source.and_then(|source| self.of_sources.get(&source));
                let before = before(of_source.unwrap_or(&self.retention));
                let at_ms: i64 = row.get("at_ms")?;
                let is_deletable: bool = row.get("is_deletable")?;
                let is_old = before.is_some_and(|before| at_ms < before);
                Ok((row.get("row_id")?, at_ms, is_deletable && is_old))
            })
            .await
            .step(Self::STEP)?;

        // The scan goes on only after a full batch whose last row is old enough to expire for some
        // source.
        let is_full = i64::try_from(rows.len()).is_ok_and(|len| len == self.batch_len);
        let last = rows
            .last()
            .filter(|(_, at, _)| is_full && *at < latest_cutoff);
        let next = PruneScan {
            at: last.map_or(scan.at, |(id, ..)| *id),
            is_done: last.is_none(),
        };
        let expired = rows.into_iter().filter(|(.., is_expired)| *is_expired);
        Ok((expired.map(|(id, ..)| id).collect(), next))
    }
}

async fn delete(conn: &mut Conn<'_>, delete: &'static Delete, ids: &[i64]) -> Result<u64> {
    let rows: ValueRows<'_> = ids.iter().copied().collect();
    conn.change(BulkWrite::delete(delete, rows))
        .await
        .step(Prune::STEP)
}

async fn delete_positions(conn: &mut Conn<'_>, ids: &[i64]) -> Result<()> {
    let rows: ValueRows<'_> = ids.iter().copied().collect();
    let found = conn
        .select_all(&POSITIONS, &rows, |_, row| {
            let key: [String; 4] = [
                row.get("entity_id")?,
                row.get("entity_type")?,
                row.get("source")?,
                row.get("scope")?,
            ];
            Ok((key, row.get::<i64>("version")?, row.get::<i64>("seq")?))
        })
        .await
        .step(Prune::STEP)?;

    let mut rows = ValueRows::with_capacity(6, found.len());
    for ([entity_id, entity_type, source, scope], version, seq) in &found {
        rows.push([
            Value::Text(entity_id),
            Value::Text(entity_type),
            Value::Text(source),
            Value::Text(scope),
            (*version).into(),
            (*seq).into(),
        ]);
    }
    conn.change(BulkWrite::delete(&DELETE_POSITIONS, rows))
        .await
        .step(Prune::STEP)
        .map(drop)
}

static ARRIVALS: Select = Select::new("source, received_at", "webhook_inbox", "seq = {0}", ID);
static NEW_SOURCE: Insert = Insert::new(
    "webhook_reconciliations",
    &[("source", Kind::Key), ("api_host", Kind::Key)],
    OnConflict::Ignore,
);

/// Records up to when each source's keys are pruned.
///
/// Otherwise `reconcile` would report their events as missing once the retention is raised.
async fn remember_pruned(conn: &mut Conn<'_>, ids: &[i64]) -> Result<()> {
    const RAISE: &str = "update webhook_reconciliations set pruned_until = ? where source = ? and coalesce(pruned_until, 0) < ?";
    if ids.is_empty() {
        return Ok(());
    }
    let rows: ValueRows<'_> = ids.iter().copied().collect();
    let found = conn.select_all(&ARRIVALS, &rows, |_, row| {
        Ok((row.get("source")?, row.get("received_at")?))
    });
    let mut arrivals: Vec<(String, i64)> = found.await.step(Prune::STEP)?;
    arrivals.sort_unstable();
    // The last arrival of each source is the one that stays in the map.
    for (source, at) in BTreeMap::from_iter(arrivals) {
        sekali_status::findings::unhandled::forget_handled(conn, &source).await?;
        let mut rows = ValueRows::with_capacity(2, 1);
        rows.push([Value::Text(&source), Value::Text("")]);
        conn.change(BulkWrite::insert(&NEW_SOURCE, rows))
            .await
            .step(Prune::STEP)?;
        conn.execute(RAISE, &[at.into(), Value::Text(&source), at.into()])
            .await
            .step(Prune::STEP)?;
    }
    Ok(())
}
