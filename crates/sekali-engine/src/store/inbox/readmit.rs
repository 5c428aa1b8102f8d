//! Gives a dead letter the identity that the current configuration reads from it, and queues it.
//!
//! An event's identity is otherwise fixed at admission.
//! Changing it here is safe because an unusable event has run nothing.

use std::borrow::Cow;
use std::time::Instant;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, NewEvent};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Reason, Status};

use super::key::event_key;
use super::known::{find_known, is_erased};
use super::{Admit, erased, exceptions};
use crate::store::attempts::insert_attempts;
use crate::store::redrive::operator_attempt;

const STEP: &str = "read a dead letter again";

/// What became of a dead letter that was read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ReadmissionResult {
    /// The event is queued. If it was a batch, the events in it were admitted instead.
    Queued,
    /// The event with this `seq` already has the corrected id, so the dead letter was discarded.
    Duplicate(i64),
}

/// Queues a dead letter under the identity of `delivery`.
/// If another event has that id, the dead letter is discarded instead.
pub(crate) async fn requeue_as(
    conn: &mut Conn<'_>,
    stored: &ClaimedEvent,
    delivery: Delivery,
    note: &str,
    now_ms: i64,
) -> Result<ReadmissionResult> {
    const REQUEUE: &str = "update webhook_inbox set processing_status = 'received', status_reason = 'redriven', attempts = 0, \
        next_attempt_at = ?, error_message = null, processed_at = null where seq = ? and processing_status = 'dead_letter'";
    let id = &stored.position.event_id;

    // The new identity is checked for former ids and erasures, like that of a new delivery.
    let deliveries = [delivery];
    let mut batch: Cow<'_, [Delivery]> = exceptions::restore_former_ids(conn, &deliveries).await?;
    erased::erase_on_arrival(conn, &mut batch).await?;
    let delivery = &batch[0];
    if is_erased(delivery) {
        return Err(conflict(format!(
            "{id} is about an entity or a customer that was erased; erase it with `sekali events erase`"
        )));
    }

    // Example: the provider resent the event after the configuration was corrected, and it was
    // stored under its real id.
    let known = find_known(conn, [event_key(delivery)].into_iter()).await?;
    let other_seq = known
        .values()
        .map(|known| known.seq)
        .find(|seq| *seq != stored.seq);
    if let Some(other_seq) = other_seq {
        let why = format!("it is a duplicate of event #{other_seq}");
        discard(conn, stored.seq, &why, now_ms).await?;
        return Ok(ReadmissionResult::Duplicate(other_seq));
    }

    let due_ms = match delivery.event.initial_state {
        InitialState::ScheduledAt(due_ms) => due_ms,
        _ => now_ms,
    };
    let changed_rows = conn
        .execute(REQUEUE, &[due_ms.into(), stored.seq.into()])
        .await
        .step(STEP)?;
    if changed_rows != 1 {
        return Err(conflict(format!("{id} is no longer a dead letter")));
    }

    if !has_same_identity(stored, &delivery.event) {
        set_identity(conn, stored, &delivery.event).await?;
    }
    let attempt = operator_attempt(stored.seq, now_ms, Status::Received, Reason::Redriven);
    insert_attempts(conn, &[attempt.with_note(note)]).await?;
    Ok(ReadmissionResult::Queued)
}

/// Discards a dead letter whose body turns out to be a batch of events, and admits those events.
pub(crate) async fn split_batch(
    conn: &mut Conn<'_>,
    stored: &ClaimedEvent,
    deliveries: Vec<Delivery>,
    now_ms: i64,
) -> Result<ReadmissionResult> {
    let why = format!(
        "it is a batch, whose {} events were admitted one by one",
        deliveries.len()
    );
    discard(conn, stored.seq, &why, now_ms).await?;

    let admit = Admit {
        deliveries: deliveries.into(),
        lease: None,
    };
    admit.run(conn).await?;
    Ok(ReadmissionResult::Queued)
}

/// Wraps an event that was read again in a delivery that arrives now.
pub(crate) fn as_delivery(
    source: &std::sync::Arc<sekali_model::event::Sender>,
    event: NewEvent,
    now_ms: i64,
) -> Delivery {
    Delivery {
        source: source.clone(),
        event,
        received_at: now_ms,
        started: Instant::now(),
        remote_address: None,
        only_if_known: None,
    }
}

/// Reads how an event entered the inbox. Returns `None` unless it is a dead letter.
pub(crate) async fn origin_if_dead(conn: &mut Conn<'_>, seq: i64) -> Result<Option<EventOrigin>> {
    const ORIGIN: &str =
        "select origin from webhook_inbox where seq = ? and processing_status = 'dead_letter'";
    let values = [seq.into()];
    let origin = conn.query_one(ORIGIN, &values, |row| {
        Ok(row
            .get::<Option<EventOrigin>>("origin")?
            .unwrap_or_default())
    });
    origin.await.step(STEP)
}

async fn discard(conn: &mut Conn<'_>, seq: i64, why: &str, now_ms: i64) -> Result<()> {
    const DISCARD: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = 'discarded_by_operator', \
        error_message = ?, next_attempt_at = null where seq = ? and processing_status = 'dead_letter'";
    let changed_rows = conn
        .execute(DISCARD, &[why.into(), seq.into()])
        .await
        .step(STEP)?;
    if changed_rows != 1 {
        return Err(conflict(format!("#{seq} is no longer a dead letter")));
    }

    let attempt = operator_attempt(seq, now_ms, Status::Discarded, Reason::DiscardedByOperator);
    insert_attempts(conn, &[attempt.with_note(why)]).await
}

/// Returns whether reading an event again has changed nothing that identifies or orders it.
/// The position includes the event id.
fn has_same_identity(stored: &ClaimedEvent, event: &NewEvent) -> bool {
    stored.scope == event.scope
        && stored.event_type == event.event_type
        && stored.entity_type == event.entity_type
        && stored.entity_id == event.entity_id
        && stored.position == event.position
}

/// Overwrites the tenant, id, type, entity and position of a stored event.
async fn set_identity(conn: &mut Conn<'_>, stored: &ClaimedEvent, event: &NewEvent) -> Result<()> {
    const SET: &str = "update webhook_inbox set scope = ?, event_id = ?, event_type = ?, entity_type = ?, entity_id = ?, \
        source_version = ?, occurred_at = ?, type_rank = ? where seq = ?";
    const FORGET_POSITION: &str = "delete from webhook_positions where entity_id = ? and entity_type = ? and source = ? and scope = ? and seq = ?";

    // A receiver's database role need not have these privileges.
    let may_change_identity = conn.may("delete", "webhook_positions").await.step(STEP)?
        && conn
            .may_update("webhook_inbox", "type_rank")
            .await
            .step(STEP)?;
    if !may_change_identity {
        return Err(conflict(format!(
            "{} needs another id, entity or time, which this database role may not change; \
             run this command as the database's owner",
            stored.position.event_id
        )));
    }

    let new_identity = [
        Value::Text(&event.scope),
        Value::Text(&event.event_id),
        Value::Text(&event.event_type),
        Value::Text(&event.entity_type),
        Value::Text(&event.entity_id),
        event.position.version.into(),
        event.position.occurred_at.into(),
        event.position.rank.into(),
        Value::Int(stored.seq),
    ];
    conn.execute(SET, &new_identity).await.step(STEP)?;

    // Only the old position is deleted here. The worker records the new one.
    let old_position = [
        Value::Text(&stored.entity_id),
        Value::Text(&stored.entity_type),
        Value::Text(&stored.source),
        Value::Text(&stored.scope),
        Value::Int(stored.seq),
    ];
    conn.execute(FORGET_POSITION, &old_position)
        .await
        .step(STEP)?;
    Ok(())
}

fn conflict(problem: String) -> Error {
    Error::Conflict { problem }
}
