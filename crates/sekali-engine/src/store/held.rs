//! Held events, and the record of which effects have passed their schema check.
//!
//! An event is held if one of its effects no longer matches its table, or if another session has
//! locked what the event needs. It then waits without using up attempts. A held event is `received`
//! with the reason `effect_failed`. A failure that uses up an attempt leaves the event `failed`
//! instead.
//!
//! The record lets a starting node tell a typo from a migration. An effect that has never matched
//! its table stops the start. An effect that matched before only has its events held.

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

/// Lists a source's held events, oldest first.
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

/// Makes the held events with these sequence numbers due.
struct WakeHeld(Vec<i64>);

impl Transaction for WakeHeld {
    type Output = u64;
    const STEP: &'static str = "wake the events that wait for their table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        wake_seqs(conn, &self.0, now_ms).await.step(Self::STEP)
    }
}

/// An effect that has matched its table in a schema check.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CheckedEffect {
    pub(crate) digest: String,
    /// Whether the check had no warning that predicts failures.
    pub(crate) is_flawless: bool,
}

/// Reads all effects that have ever matched their tables.
pub(crate) struct ReadCheckedEffects;

impl Transaction for ReadCheckedEffects {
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

/// Records that effects match their tables.
pub(crate) struct RecordCheckedEffects(pub(crate) Vec<CheckedEffect>);

static INSERT_CHECKED: Insert = Insert::new(
    "webhook_fitted_effects",
    &[("digest", Kind::Key), ("flawless", Kind::Int)],
    OnConflict::Ignore,
);

impl Transaction for RecordCheckedEffects {
    type Output = u64;
    const STEP: &'static str = "record which effects fit their tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let mut rows = ValueRows::with_capacity(2, self.0.len());
        for effect in &self.0 {
            rows.push([
                Value::Text(&effect.digest),
                i64::from(effect.is_flawless).into(),
            ]);
        }
        conn.change(BulkWrite::insert(&INSERT_CHECKED, rows))
            .await
            .step(Self::STEP)
    }
}
