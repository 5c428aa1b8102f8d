//! Retention: old payloads, deliveries, attempts and keys go in small batches, so that admission is never kept waiting.
//!
//! Keys outlive payloads by far: an event whose payload was pruned is still known. Pending events are never touched, and
//! neither are entities and their tombstones.

use std::collections::HashMap;
use std::sync::Arc;

use crate::db::rows::{BulkWrite, Delete, Rows, Select};
use crate::db::{Conn, Kind, Transaction, Value};
use crate::model::error::{Result, StepContext as _};

/// How long things are kept, in milliseconds; `None` keeps them for ever.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Bodies and variants of finished events.
    pub payloads_ms: Option<i64>,
    /// Rows of deliveries, attempts, messages that were sent, handshakes and rejected requests.
    pub audit_ms: Option<i64>,
    /// Keys of finished events, with everything that is left of them.
    pub keys_ms: Option<i64>,
}

impl Retention {
    /// Returns how long messages are kept: what was made of payloads no longer than these.
    fn messages_ms(&self) -> Option<i64> {
        let keeps = [self.audit_ms, self.payloads_ms];
        keeps.into_iter().flatten().min()
    }
}

/// Looks at one small batch of each table, from its oldest rows on, and removes what has outlived its retention.
///
/// Rows stand in the order of their times, but for a clock that was set back: a batch that ends with a row that is too young
/// to go, whoever's it is, ends the walk, so that a big table of young rows costs nothing.
#[derive(Clone, Debug)]
pub struct Prune {
    /// How long things are kept.
    pub retention: Retention,
    /// How long those of some sources are kept, by their ids.
    pub of_sources: Arc<HashMap<String, Retention>>,
    /// Rows of each table that are looked at.
    pub batch_len: i64,
    /// Where the last batch ended.
    pub from: Cursor,
}

/// How far the walks through the tables came.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    payloads: PruneScan,
    keys: PruneScan,
    deliveries: PruneScan,
    attempts: PruneScan,
    messages: PruneScan,
    sends: PruneScan,
}

/// A walk through one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PruneScan {
    /// The number of the last row that was looked at.
    at: i64,
    /// Whether what follows is too young.
    is_done: bool,
}

impl Cursor {
    /// Tells whether there is nothing old any more.
    pub fn is_done(&self) -> bool {
        let audit = [self.deliveries, self.attempts, self.messages, self.sends];
        audit
            .iter()
            .chain([&self.payloads, &self.keys])
            .all(|walk| walk.is_done)
    }

    /// Goes on where the walks ended. What they passed over, since it was pending or its source keeps it longer, is only met by
    /// one that begins anew.
    #[must_use]
    pub fn go_on(self) -> Self {
        let go_on = |walk: PruneScan| PruneScan {
            is_done: false,
            ..walk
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
    /// Rows of deliveries, handshakes and rejected requests, and counts.
    pub deliveries: u64,
    /// Attempt rows, those of messages among them.
    pub attempts: u64,
    /// Messages.
    pub messages: u64,
    /// Keys.
    pub keys: u64,
}

impl Pruned {
    /// Returns the number of all rows.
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

/// Chooses a batch of rows: their numbers, their times, whether they may go, and whose they are.
const PAYLOADS: &str = "select p.seq, i.received_at, i.processing_status not in ('received', 'processing', 'failed', \
    'dead_letter') and not exists (select 1 from webhook_outbox o where o.inbox_seq = p.seq \
    and o.processing_status not in ('processed', 'discarded')), i.source \
    from webhook_payloads p join webhook_inbox i on i.seq = p.seq where p.seq > ? order by p.seq limit ?";

const KEYS: &str = "select seq, received_at, processing_status not in ('received', 'processing', 'failed', 'dead_letter') \
    and not exists (select 1 from webhook_payloads p where p.seq = i.seq) \
    and not exists (select 1 from webhook_outbox o where o.inbox_seq = i.seq), source from webhook_inbox i where seq > ? \
    order by seq limit ?";

const DELIVERIES: &str =
    "select id, received_at, 1, source from webhook_deliveries where id > ? order by id limit ?";

const ATTEMPTS: &str = "select id, started_at, 1, (select i.source from webhook_inbox i where i.seq = a.inbox_seq) from webhook_attempts a \
    where id > ? order by id limit ?";

const MESSAGES: &str = "select seq, created_at, processing_status = 'processed' or (processing_status = 'discarded' \
    and not exists (select 1 from webhook_outbox_parcels p where p.destination = o.destination \
    and p.received_at <= o.created_at)), (select i.source from webhook_inbox i where i.seq = o.inbox_seq) from webhook_outbox o where seq > ? order by seq limit ?";

const SENDS: &str = "select id, started_at, 1, (select i.source from webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq \
    where o.seq = a.message_seq) from webhook_outbox_attempts a where id > ? order by id limit ?";

static DELETE_PAYLOAD: Delete = Delete::new("webhook_payloads", "seq = {0}", NUMBER);

static DELETE_VARIANTS: Delete = Delete::new("webhook_variants", "inbox_seq = {0}", NUMBER);

/// Finds the positions of events that go.
static POSITIONS: Select = Select::new(
    "entity_id, entity_type, source, scope, coalesce(source_version, -1), seq",
    "webhook_inbox",
    "seq = {0}",
    NUMBER,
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

static DELETE_KEY: Delete = Delete::new("webhook_inbox", "seq = {0}", NUMBER);

static DELETE_DELIVERY: Delete = Delete::new("webhook_deliveries", "id = {0}", NUMBER);

static DELETE_ATTEMPT: Delete = Delete::new("webhook_attempts", "id = {0}", NUMBER);

static DELETE_MESSAGE: Delete = Delete::new("webhook_outbox", "seq = {0}", NUMBER);

static DELETE_SEND: Delete = Delete::new("webhook_outbox_attempts", "id = {0}", NUMBER);

const NUMBER: &[Kind] = &[Kind::Int];

const DELETE_COUNTS: &str = "delete from webhook_rejections where minute < ?";

const DELETE_HANDSHAKES: &str = "delete from webhook_handshakes where at_ms < ?";

const DELETE_REJECTED: &str = "delete from webhook_rejected_requests where at_ms < ?";

/// Which part of a retention counts.
type Keeps = fn(&Retention) -> Option<i64>;

impl Transaction for Prune {
    /// What was removed, and where the next batch starts.
    type Output = (Pruned, Cursor);
    const STEP: &'static str = "prune";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Pruned, Cursor)> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (mut pruned, mut next) = (Pruned::default(), self.from);
        let payloads: Keeps = |of| of.payloads_ms;
        let (old, end) = self
            .old(conn, PAYLOADS, next.payloads, payloads, now)
            .await?;
        next.payloads = end;
        pruned.payloads = delete(conn, &DELETE_PAYLOAD, &old).await?;
        pruned.variants = delete(conn, &DELETE_VARIANTS, &old).await?;
        let (old, end) = self
            .old(conn, KEYS, next.keys, |of| of.keys_ms, now)
            .await?;
        next.keys = end;
        delete_positions(conn, &old).await?;
        // Those of an erased event, which had no payload to go with.
        pruned.variants += delete(conn, &DELETE_VARIANTS, &old).await?;
        pruned.keys = delete(conn, &DELETE_KEY, &old).await?;
        let audit: Keeps = |of| of.audit_ms;
        let walks = [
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
        let mut gone = [0; 4];
        for ((batch, rows, walk, keeps), gone) in walks.into_iter().zip(&mut gone) {
            let (old, end) = self.old(conn, batch, *walk, keeps, now).await?;
            *walk = end;
            *gone = delete(conn, rows, &old).await?;
        }
        let [deliveries, attempts, messages, sends] = gone;
        (pruned.deliveries, pruned.attempts) = (deliveries, attempts + sends);
        pruned.messages = messages;
        if let Some(keep) = self.retention.audit_ms {
            let before = now.saturating_sub(keep);
            let counts = conn
                .execute(DELETE_COUNTS, &[(before / 60_000).into()])
                .await;
            pruned.deliveries += counts.step(Self::STEP)?;
            // Both are bounded for each source, so that there is never much to delete.
            for sql in [DELETE_HANDSHAKES, DELETE_REJECTED] {
                let gone = conn.execute(sql, &[before.into()]).await;
                pruned.deliveries += gone.step(Self::STEP)?;
            }
        }
        Ok((pruned, next))
    }
}

impl Prune {
    /// Returns what may go of the next batch, and how far the walk came.
    async fn old(
        &self,
        conn: &mut Conn<'_>,
        batch: &'static str,
        walk: PruneScan,
        keeps: Keeps,
        now: i64,
    ) -> Result<(Vec<i64>, PruneScan)> {
        let before = |of: &Retention| keeps(of).map(|keep| now.saturating_sub(keep));
        let all = self.of_sources.values().chain([&self.retention]);
        // What is younger than that is nobody's to go.
        let youngest = all.filter_map(before).max();
        let (Some(youngest), false) = (youngest, walk.is_done) else {
            return Ok((
                Vec::new(),
                PruneScan {
                    is_done: true,
                    ..walk
                },
            ));
        };
        let values: [Value<'_>; 2] = [walk.at.into(), self.batch_len.into()];
        let rows = conn.fetch(batch, &values, |row| {
            let source = row.opt_text(3)?;
            let own = source.and_then(|source| self.of_sources.get(&source));
            let before = before(own.unwrap_or(&self.retention));
            let (at, may_go) = (row.int(1)?, row.int(2)? != 0);
            let is_old = before.is_some_and(|before| at < before);
            Ok((row.int(0)?, at, may_go && is_old))
        });
        let rows = rows.await.step(Self::STEP)?;
        let is_whole = i64::try_from(rows.len()).is_ok_and(|len| len == self.batch_len);
        let last = rows.last().filter(|(_, at, _)| is_whole && *at < youngest);
        let next = PruneScan {
            at: last.map_or(walk.at, |(number, ..)| *number),
            is_done: last.is_none(),
        };
        let old = rows.into_iter().filter(|(.., goes)| *goes);
        Ok((old.map(|(number, ..)| number).collect(), next))
    }
}

async fn delete(conn: &mut Conn<'_>, delete: &'static Delete, numbers: &[i64]) -> Result<u64> {
    let rows: Rows<'_> = numbers.iter().copied().collect();
    conn.change(BulkWrite::delete(delete, rows))
        .await
        .step(Prune::STEP)
}

async fn delete_positions(conn: &mut Conn<'_>, numbers: &[i64]) -> Result<()> {
    let rows: Rows<'_> = numbers.iter().copied().collect();
    let found = conn
        .select_all(&POSITIONS, &rows, |_, row| {
            let key = [row.text(0)?, row.text(1)?, row.text(2)?, row.text(3)?];
            Ok((key, row.int(4)?, row.int(5)?))
        })
        .await
        .step(Prune::STEP)?;
    let mut rows = Rows::with_capacity(6, found.len());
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
