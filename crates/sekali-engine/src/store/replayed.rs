//! Saves the state of a finished event while a replay runs it, and ends that replay.
//!
//! A replayed event goes through the queue like any other, which overwrites its state. The
//! transaction that ends its run then either forgets the saved state or puts it back.
//! [`StateBeforeReplay::returns_after`] decides which.

use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Update, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Value};
use sekali_model::reason::{Detail, Reason, Status};
use sekali_model::replayed::{ReplayExtent, StateBeforeReplay};

/// The replay of a finished event, as the end of an attempt needs it.
#[derive(Clone, Debug)]
pub(crate) struct RunningReplay {
    pub(crate) before: Arc<StateBeforeReplay>,
    pub(crate) extent: ReplayExtent,
}

/// Reads the column `chosen_effects`. A damaged list chooses no effect, so nothing is repeated.
pub(super) fn chosen_effects(row: &NamedRow<'_>) -> Result<Option<Vec<String>>, DbError> {
    let json: Option<String> = row.get("chosen_effects")?;
    Ok(json.map(|json| serde_json::from_str(&json).unwrap_or_default()))
}

/// Reads the column `state_before_replay`.
pub(super) fn state_before(row: &NamedRow<'_>) -> Result<Option<StateBeforeReplay>, DbError> {
    let json: Option<String> = row.get("state_before_replay")?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()))
}

static FORGET: Update = Update::new(
    "webhook_inbox",
    "state_before_replay = null",
    "seq = {0}",
    &[Kind::Int],
);

static RESTORE: Update = Update::new(
    "webhook_inbox",
    "processing_status = {1}, status_reason = {2}, status_detail = {3}, status_detail_at = {4}, processed_at = {4}, \
     error_message = {5}, attempts = {6}, response = {7}, http_status = {8}, next_attempt_at = null, \
     chosen_effects = null, state_before_replay = null",
    "seq = {0}",
    &[
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Int,
        Kind::Text,
        Kind::Int,
        Kind::Bytes,
        Kind::Int,
    ],
);

/// Ends the replays of the events that this transaction has given a final status.
/// Each event comes as its `seq`, that status and its replay.
pub(super) async fn end_replays(
    conn: &mut Conn<'_>,
    ended: &[(i64, Status, &RunningReplay)],
) -> Result<()> {
    if ended.is_empty() {
        return Ok(());
    }

    let decode = |before: &StateBeforeReplay| hex::decode(before.response.as_ref()?).ok();
    let responses = Vec::from_iter(ended.iter().map(|(.., replay)| decode(&replay.before)));

    let mut forgotten = ValueRows::with_capacity(1, 0);
    let mut restored = ValueRows::with_capacity(9, 0);
    for ((seq, status, replay), response) in ended.iter().zip(&responses) {
        let before = &replay.before;
        if !before.returns_after(*status, replay.extent) {
            forgotten.push([(*seq).into()]);
            continue;
        }
        restored.push([
            (*seq).into(),
            Value::Text(before.status.code()),
            before.reason.map(Reason::code).into(),
            before.detail.map(Detail::code).into(),
            before.processed_at_ms.into(),
            before.message.as_deref().into(),
            before.attempts.into(),
            response.as_deref().into(),
            before.http_status.into(),
        ]);
    }

    let changes = [
        BulkWrite::update(&FORGET, forgotten),
        BulkWrite::update(&RESTORE, restored),
    ];
    conn.change_all(&changes)
        .await
        .step("end the replay of events")
        .map(drop)
}
