//! Writes and reads an event's [`Detail`], a code that tells apart the cases of one [`Reason`].
//!
//! A redrive and most attempts change an event's state and leave `status_detail` as it is. So
//! `status_detail_at` repeats the time of the state that the code explains, and the code counts
//! only while the two are equal.
//!
//! Example: an event becomes a dead letter at 10:00 with the detail `wait_timed_out`. An operator
//! redrives it, and it is due at 11:00. The code is still stored, but `status_detail_at` differs
//! from `next_attempt_at`, so the event has no detail.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Update, ValueRows};
use sekali_db::{Conn, Kind, NamedRow};
use sekali_model::reason::{Detail, Reason, Status};

/// Stores a detail with the time of the event's present state.
/// A row that has no detail and gets none is not written.
static SAVE: Update = Update::new(
    "webhook_inbox",
    "status_detail = {1}, status_detail_at = coalesce(processed_at, next_attempt_at)",
    "seq = {0} and (status_detail is not null or {1} is not null)",
    &[Kind::Int, Kind::Key],
);

/// Sets or clears the details of events, by `seq`, after this transaction has saved their states.
///
/// Details are rare, so they have a statement of their own, and other events pay nothing for them.
pub(crate) async fn save(conn: &mut Conn<'_>, details: &[(i64, Option<Detail>)]) -> Result<()> {
    if details.is_empty() {
        return Ok(());
    }

    let mut rows = ValueRows::with_capacity(2, details.len());
    for (seq, detail) in details {
        rows.push([(*seq).into(), detail.map(Detail::code).into()]);
    }
    conn.change(BulkWrite::update(&SAVE, rows))
        .await
        .step("store detail codes")
        .map(drop)
}

/// The columns of `webhook_inbox` that [`of_event`] reads.
#[macro_export]
macro_rules! detail_columns {
    () => {
        "processing_status, status_reason, processed_at, next_attempt_at, status_detail, status_detail_at, error_message"
    };
}

/// Reads the detail of a row of `webhook_inbox`, unless it explains an earlier state.
pub fn of_event(row: &NamedRow<'_>) -> Result<Option<Detail>, DbError> {
    let state_at_ms: Option<i64> = match (row.get("processing_status")?, row.get("status_reason")?)
    {
        // Only a held event has this status and reason. Waking it changes its time.
        (Some(Status::Received), Some(Reason::EffectFailed)) => {
            let stored = detail_of_state(row, row.get("next_attempt_at")?)?;
            return Ok(stored.or(Some(Detail::WaitingForTable)));
        }
        // A notice keeps its reason during its next read, which may take a while.
        // Without its detail, that reason would blame the database or a mapped field.
        (Some(Status::Processing), Some(reason)) => {
            let stored = row.get("status_detail")?;
            if matches!(
                (reason, stored),
                (Reason::EffectFailed, Some(Detail::WaitingForProvider))
                    | (Reason::FieldInvalid, Some(Detail::NotConfirmed))
            ) {
                return Ok(stored);
            }
            row.get("next_attempt_at")?
        }
        // This pair has only one meaning.
        (Some(Status::IgnoredTransition), Some(Reason::TransitionTimedOut)) => {
            return Ok(Some(Detail::EarlierStateMissing));
        }
        // A discarded or erased event keeps the time of its previous state, so an outdated detail
        // would still match.
        (Some(Status::Discarded | Status::Erased) | None, _) => return Ok(None),
        (Some(status), _) if status.is_pending() => row.get("next_attempt_at")?,
        (Some(_), _) => row.get("processed_at")?,
    };
    detail_of_state(row, state_at_ms)
}

/// Returns the stored detail if it was written for the state with this time.
fn detail_of_state(
    row: &NamedRow<'_>,
    state_at_ms: Option<i64>,
) -> Result<Option<Detail>, DbError> {
    if row.get::<Option<i64>>("status_detail_at")? == state_at_ms {
        row.get("status_detail")
    } else {
        Ok(None)
    }
}

/// Derives the detail of a row of `webhook_outbox` from its status and reason.
///
/// For a message, each pair of status and reason has only one meaning, so the outbox needs no
/// column for details.
pub fn of_message(row: &NamedRow<'_>) -> Result<Option<Detail>, DbError> {
    let status = row.get("processing_status")?;
    Ok(match (status, row.get("status_reason")?) {
        (Some(Status::Processed), Some(Reason::NoEffect)) => Some(Detail::NoHandler),
        (Some(Status::DeadLetter), Some(Reason::WaitingForRow)) => Some(Detail::WaitTimedOut),
        (Some(Status::DeadLetter), Some(Reason::NoEffect)) => Some(Detail::LiveIgnored),
        _ => None,
    })
}
