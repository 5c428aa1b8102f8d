//! Stores the ids of events that an earlier handler completed, so that their retries are
//! duplicates.
//!
//! An imported key is a finished inbox row without a payload or a hash. It runs no effect.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::StoredAnswer;
use sekali_model::facts::EventOrigin;
use sekali_model::reason::Status;

/// An event that an earlier handler completed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ImportedKey {
    /// The tenant.
    pub scope: String,
    /// The sender's id of the event.
    pub event_id: String,
    /// Its type, if the handler kept it.
    pub event_type: Option<String>,
    /// The answer that the handler gave.
    pub answer: Option<StoredAnswer>,
}

/// Stores keys, and leaves events that are already stored as they are.
#[derive(Debug)]
pub struct ImportKeys {
    source: String,
    keys: Vec<ImportedKey>,
}

impl ImportKeys {
    /// Sorts the keys, because admission locks them in that order.
    pub fn new(source: &str, mut keys: Vec<ImportedKey>) -> Self {
        keys.sort_by(|a, b| (&a.scope, &a.event_id).cmp(&(&b.scope, &b.event_id)));
        keys.dedup_by(|a, b| (&a.scope, &a.event_id) == (&b.scope, &b.event_id));
        Self {
            source: source.to_owned(),
            keys,
        }
    }
}

static KEYS: Insert = Insert::new(
    "webhook_inbox",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("event_id", Kind::Key),
        ("event_type", Kind::Key),
        ("http_status", Kind::Int),
        ("response", Kind::Bytes),
        ("received_at", Kind::Int),
        ("processed_at", Kind::Int),
        ("processing_status", Kind::Key),
        ("entity_type", Kind::Key),
        ("entity_id", Kind::Key),
        ("type_rank", Kind::Int),
        ("signature_valid", Kind::Int),
        ("payload_hash", Kind::Bytes),
        ("fingerprint", Kind::Bytes),
        ("origin", Kind::Key),
        ("lease_holder", Kind::Key),
    ],
    OnConflict::Ignore,
)
.returning("seq, source, scope, event_id")
.marked_by("lease_holder");

impl Transaction for ImportKeys {
    /// The number of keys that were new.
    type Output = usize;
    const STEP: &'static str = "import keys";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        // If the database cannot return the rows that it inserted, a random mark identifies them.
        let mark = (!conn.reports_new_rows()).then(|| format!("new-{:032x}", fastrand::u128(..)));
        let answers: Vec<_> = self
            .keys
            .iter()
            .map(|key| key.answer.as_ref().map(StoredAnswer::to_bytes))
            .collect();

        let mut rows = ValueRows::with_capacity(17, self.keys.len());
        for (key, answer) in self.keys.iter().zip(&answers) {
            rows.push([
                Value::Text(&self.source),
                Value::Text(&key.scope),
                Value::Text(&key.event_id),
                Value::Text(key.event_type.as_deref().unwrap_or("unknown")),
                key.answer
                    .as_ref()
                    .map(|answer| i64::from(answer.status))
                    .into(),
                answer.as_deref().into(),
                now_ms.into(),
                now_ms.into(),
                Value::Text(Status::Processed.code()),
                Value::Text(""),
                Value::Text(""),
                0_i64.into(),
                0_i64.into(),
                Value::Bytes(&[]),
                Value::Bytes(&[]),
                EventOrigin::Imported.column().into(),
                mark.as_deref().into(),
            ]);
        }

        let seqs = conn.insert_new(&KEYS, 3, &rows).await.step(Self::STEP)?;
        Ok(seqs.into_iter().flatten().count())
    }
}

/// Stores keys and rolls them back.
/// It fails if the real import would, as in a read-only database or without the right to insert.
#[derive(Debug)]
pub struct RehearseImport(pub ImportKeys);

impl Transaction for RehearseImport {
    type Output = ();
    const STEP: &'static str = ImportKeys::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.savepoint(true).await.step(Self::STEP)?;
        self.0.run(conn).await?;
        conn.roll_back_to_savepoint().await.step(Self::STEP)
    }
}
