//! Takes the rows that Sekali has written since an import out of that import's findings.
//!
//! Example: four webhooks are delayed while the daily import runs, so it finds four rows missing.
//! The provider's retries then write them. Without this, they would be a problem until the next
//! day.
//!
//! The findings name each row's entity by a digest, which an erasure need not find. A row counts as
//! right once an event of that entity has run an effect that writes it. If a second event is still
//! missing then, the next import finds the row again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, is_same_table};
use sekali_model::fingerprint::payload_hash;
use sekali_sources::{Effect, ImportWriteMask, Source};
use serde::{Deserialize, Serialize};

use super::{JobFindings, ProviderJob, ReadFindings};

const STEP: &str = "look for rows that were written since an import";

/// The most rows that findings name. Further ones count until the next import.
const MAX_ROWS: usize = 20_000;
/// How many attempts one statement reads.
const BATCH_LEN: i64 = 20_000;

/// The rows behind the causes of an import's findings. The serialized names are stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DifferingRows {
    /// The id of the last attempt before the import.
    after_attempt: i64,
    by_cause: BTreeMap<String, RowsOfCause>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RowsOfCause {
    table: String,
    /// The column that differs, unless the cause is about whole rows.
    column: Option<String>,
    /// The digest of each row's entity.
    entities: Vec<u32>,
}

/// The events that have run, by the digest of their entity. Each has its type, and what it has left
/// out.
type ProcessedEvents = HashMap<u32, Vec<(String, ImportWriteMask)>>;

fn digest(scope: &str, entity_id: &str) -> u32 {
    let [a, b, c, d, ..] = payload_hash(format!("{scope}\n{entity_id}").as_bytes());
    u32::from_le_bytes([a, b, c, d])
}

impl DifferingRows {
    /// Starts an empty list, before an import compares its first row.
    pub async fn begin(store: &Store) -> Result<Self> {
        Ok(Self {
            after_attempt: store.read(ReadLastAttempt).await?,
            by_cause: BTreeMap::new(),
        })
    }

    /// Adds a row of a table, or one of its columns. Its entity is given by a tenant and an id.
    pub fn add(
        &mut self,
        cause: String,
        (table, column): (&str, Option<&str>),
        (scope, entity_id): (&str, &str),
    ) {
        let named: usize = self.by_cause.values().map(|rows| rows.entities.len()).sum();
        if named < MAX_ROWS {
            let rows = self.by_cause.entry(cause).or_insert_with(|| RowsOfCause {
                table: table.to_owned(),
                column: column.map(str::to_owned),
                entities: Vec::new(),
            });
            rows.entities.push(digest(scope, entity_id));
        }
    }
}

impl RowsOfCause {
    fn are_left_out_by(&self, mask: &ImportWriteMask) -> bool {
        let is_kept = |column: &String| {
            mask.kept_columns
                .contains(&(self.table.clone(), column.clone()))
        };
        mask.skipped_tables.contains(&self.table) || self.column.as_ref().is_some_and(is_kept)
    }

    fn are_written_by(&self, effect: &Effect) -> bool {
        effect.any_row().is_some_and(|row| {
            let has_column = |column| row.write.columns().names().any(|name| name == column);
            is_same_table(row.write.table(), &self.table)
                && self.column.as_ref().is_none_or(has_column)
        })
    }
}

impl JobFindings {
    /// Takes out the rows that these events have written. Returns whether there were any.
    fn settle(&mut self, source: &Source, events: &ProcessedEvents) -> bool {
        let mut has_changed = false;
        for (cause, rows) in &mut self.rows.by_cause {
            let is_written = |entity: &u32| {
                events
                    .get(entity)
                    .into_iter()
                    .flatten()
                    .any(|(event_type, mask)| {
                        let mut effects = source.effects_for(event_type);
                        !rows.are_left_out_by(mask)
                            && effects.any(|effect| rows.are_written_by(effect))
                    })
            };
            let (written, left): (Vec<u32>, Vec<u32>) =
                rows.entities.iter().copied().partition(is_written);
            rows.entities = left;

            has_changed |= !written.is_empty();
            if let Some(count) = self.causes.get_mut(cause) {
                *count = count.saturating_sub(written.len() as u64);
            }
        }

        self.rows
            .by_cause
            .retain(|_, rows| !rows.entities.is_empty());
        self.causes.retain(|_, count| *count > 0);
        self.since
            .retain(|cause, _| self.causes.contains_key(cause));
        has_changed
    }
}

/// Follows the events that run while the findings of one scheduled import name rows.
pub struct RowWatch {
    source: Arc<Source>,
    key: Arc<str>,
    /// The time of the findings that the next two fields belong to.
    findings_at: i64,
    /// The id of the attempt after which the next round reads.
    after_attempt: i64,
    /// The last id that the round before has read. Those up to it are read once more, because
    /// attempts do not commit in the order of their ids.
    read_until: i64,
}

impl RowWatch {
    /// Creates the watch over a job's findings.
    pub fn new(source: Arc<Source>, job: ProviderJob) -> Self {
        Self {
            key: job.key(&source.id),
            source,
            findings_at: 0,
            after_attempt: 0,
            read_until: 0,
        }
    }

    /// Takes the rows that were written since the last round out of the findings.
    pub async fn run_round(&mut self, store: &Store) -> Result<()> {
        let mut findings = store.read(ReadFindings(self.key.clone())).await?;
        if findings.rows.by_cause.is_empty() {
            return Ok(());
        }
        if findings.at != self.findings_at {
            self.findings_at = findings.at;
            self.after_attempt = findings.rows.after_attempt;
            self.read_until = self.after_attempt;
        }

        let last = store.read(ReadLastAttempt).await?;
        for after in (self.after_attempt..last).step_by(BATCH_LEN as usize) {
            let source = self.source.clone();
            let events = store.read(ReadProcessed(source.id.clone(), after)).await?;
            if findings.settle(&source, &events) {
                let (key, findings_at) = (self.key.clone(), findings.at);
                store
                    .write(SettleRows {
                        key,
                        findings_at,
                        source,
                        events,
                    })
                    .await?;
            }
        }
        self.after_attempt = std::mem::replace(&mut self.read_until, last);
        Ok(())
    }
}

struct ReadLastAttempt;

impl Transaction for ReadLastAttempt {
    type Output = i64;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        let last = conn
            .query_value::<Option<i64>>("select max(id) from webhook_attempts", &[])
            .await;
        Ok(last.step(STEP)?.flatten().unwrap_or(0))
    }
}

/// Reads the events of a source that were processed in a batch of attempts after an id.
struct ReadProcessed(Arc<str>, i64);

impl Transaction for ReadProcessed {
    type Output = ProcessedEvents;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ProcessedEvents> {
        // A notice runs no effect. `coalesce` keeps the planner on the range of attempts.
        const PROCESSED: &str = "select i.scope, i.entity_id, i.event_type, case when i.allowed_effects is not null \
            then (select p.context from webhook_payloads p where p.seq = i.seq) end as mask \
            from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
            where a.id > ? and a.id <= ? and a.status = 'processed' \
            and coalesce(i.source, '') = ? and coalesce(i.allowed_effects, '') <> 'none'";
        let Self(source, after) = self;
        let values = [
            (*after).into(),
            (after + BATCH_LEN).into(),
            Value::Text(source),
        ];

        let mut events = ProcessedEvents::new();
        conn.query(PROCESSED, &values, |row| {
            let entity = digest(
                &row.get::<String>("scope")?,
                &row.get::<String>("entity_id")?,
            );
            let mask: Option<String> = row.get("mask")?;
            let mask = serde_json::from_str(&mask.unwrap_or_default()).unwrap_or_default();
            events
                .entry(entity)
                .or_default()
                .push((row.get("event_type")?, mask));
            Ok(())
        })
        .await
        .step(STEP)?;
        Ok(events)
    }
}

/// Takes rows out of the stored findings, unless another import has replaced those.
struct SettleRows {
    key: Arc<str>,
    findings_at: i64,
    source: Arc<Source>,
    events: ProcessedEvents,
}

impl Transaction for SettleRows {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const LOCK: &str =
            "update webhook_reconciliations set api_host = api_host where source = ?";
        const SAVE: &str = "update webhook_reconciliations set findings = ? where source = ?";
        let key = Value::Text(&self.key);
        conn.execute(LOCK, &[key]).await.step(STEP)?;

        let mut findings = ReadFindings(self.key.clone()).run(conn).await?;
        if findings.at == self.findings_at && findings.settle(&self.source, &self.events) {
            let json = serde_json::json!(findings).to_string();
            conn.execute(SAVE, &[Value::Text(&json), key])
                .await
                .step(STEP)?;
        }
        Ok(())
    }
}
