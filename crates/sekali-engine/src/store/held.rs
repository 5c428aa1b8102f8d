//! Held events, which wait because an effect no longer fits its table or meets a lock, and the record of effects that have fitted.
//!
//! A held event is `received` with the reason `effect_failed`. A failure that uses up an attempt leaves it `failed` instead.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::limits::NEVER_MS;

use super::positions::wake_seqs;

/// How many events one transaction wakes.
const WAKE_LEN: usize = 500;

/// Makes a source's held events due, oldest first. Returns how many there were.
pub(crate) async fn wake_held(store: &Store, source: &Arc<str>) -> Result<usize> {
    let held = store.read(ReadHeld(source.clone())).await?;
    for seqs in held.chunks(WAKE_LEN) {
        store.write(WakeHeld(seqs.to_vec())).await?;
    }
    Ok(held.len())
}

struct ReadHeld(Arc<str>);

impl Transaction for ReadHeld {
    type Output = Vec<i64>;
    const STEP: &'static str = "find the events that wait for their table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const HELD: &str = "select seq from webhook_inbox where source = ? and next_attempt_at < ? \
            and processing_status = 'received' and status_reason = 'effect_failed'";
        let values = [Value::Text(&self.0), NEVER_MS.into()];
        let mut seqs: Vec<i64> = conn.query_column(HELD, &values).await.step(Self::STEP)?;
        seqs.sort_unstable();
        Ok(seqs)
    }
}

struct WakeHeld(Vec<i64>);

impl Transaction for WakeHeld {
    type Output = u64;
    const STEP: &'static str = "wake the events that wait for their table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        wake_seqs(conn, &self.0, now_ms).await.step(Self::STEP)
    }
}

/// An effect that has fitted its table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CheckedEffect {
    pub(crate) digest: String,
    /// Whether no warning predicted failures.
    pub(crate) is_flawless: bool,
}

/// Reads all effects that have ever fitted.
pub(crate) struct ReadFitted;

impl Transaction for ReadFitted {
    type Output = HashSet<CheckedEffect>;
    const STEP: &'static str = "read which effects have fitted their tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let all = conn.query(
            "select digest, flawless from webhook_fitted_effects",
            &[],
            |row| {
                Ok(CheckedEffect {
                    digest: row.get("digest")?,
                    is_flawless: row.get("flawless")?,
                })
            },
        );
        Ok(all.await.step(Self::STEP)?.into_iter().collect())
    }
}

/// Records that effects fit.
pub(crate) struct RecordFitted(pub(crate) Vec<CheckedEffect>);

static FITTED: Insert = Insert::new(
    "webhook_fitted_effects",
    &[("digest", Kind::Key), ("flawless", Kind::Int)],
    OnConflict::Ignore,
);

impl Transaction for RecordFitted {
    type Output = u64;
    const STEP: &'static str = "record which effects fit their tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let mut rows = ValueRows::with_capacity(2, self.0.len());
        for fitted in &self.0 {
            rows.push([
                Value::Text(&fitted.digest),
                i64::from(fitted.is_flawless).into(),
            ]);
        }
        conn.change(BulkWrite::insert(&FITTED, rows))
            .await
            .step(Self::STEP)
    }
}
