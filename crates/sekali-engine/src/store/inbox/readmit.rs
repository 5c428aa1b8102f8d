//! Gives a dead letter the identity that today's configuration reads from it, and queues it.
//!
//! This is the one place in which an event's identity changes. That is safe because nothing of the event has run.

use std::borrow::Cow;
use std::time::Instant;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, NewEvent};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Reason, Status};

use super::known::{find_known, is_erased};
use super::{Admit, erased, exceptions, key};
use crate::store::attempts::insert_attempts;
use crate::store::operator_attempt;

const STEP: &str = "read a dead letter again";

/// What became of a dead letter that was read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ReadmissionResult {
    /// It is queued, or the events of its batch are.
    Queued,
    /// Its id is that of the event with this number, so it was discarded.
    Duplicate(i64),
}

/// Queues a dead letter under the identity of `delivery`, unless another event has that.
pub(crate) async fn replace(
    conn: &mut Conn<'_>,
    stored: &ClaimedEvent,
    delivery: Delivery,
    note: &str,
    now: i64,
) -> Result<ReadmissionResult> {
    const REQUEUE: &str = "update webhook_inbox set processing_status = 'received', status_reason = 'redriven', attempts = 0, \
        next_attempt_at = ?, error_message = null, processed_at = null where seq = ? and processing_status = 'dead_letter'";
    let all = [delivery];
    let mut all: Cow<'_, [Delivery]> = exceptions::restore_former_ids(conn, &all).await?;
    erased::screen(conn, &mut all).await?;
    let (delivery, id) = (&all[0], &stored.position.event_id);
    if is_erased(delivery) {
        return Err(conflict(format!(
            "{id} is about an entity or a customer that was erased; erase it with `sekali events erase`"
        )));
    }
    let known = find_known(conn, [key(delivery)].into_iter()).await?;
    if let Some(other) = known
        .values()
        .map(|known| known.seq)
        .find(|seq| *seq != stored.seq)
    {
        discard(
            conn,
            stored.seq,
            &format!("it is a duplicate of event #{other}"),
            now,
        )
        .await?;
        return Ok(ReadmissionResult::Duplicate(other));
    }
    let due = if let InitialState::ScheduledAt(at) = delivery.event.initial_state {
        at
    } else {
        now
    };
    if conn
        .execute(REQUEUE, &[due.into(), stored.seq.into()])
        .await
        .step(STEP)?
        != 1
    {
        return Err(conflict(format!("{id} is no longer a dead letter")));
    }
    if !has_identity(stored, &delivery.event) {
        set_identity(conn, stored, &delivery.event).await?;
    }
    let attempt = operator_attempt(stored.seq, now, Status::Received, Reason::Redriven);
    insert_attempts(conn, &[attempt.with_note(note)]).await?;
    Ok(ReadmissionResult::Queued)
}

/// Admits the events of a batch that was stored as one, and discards that.
pub(crate) async fn split(
    conn: &mut Conn<'_>,
    stored: &ClaimedEvent,
    deliveries: Vec<Delivery>,
    now: i64,
) -> Result<ReadmissionResult> {
    discard(
        conn,
        stored.seq,
        &format!(
            "it is a batch, whose {} events were admitted one by one",
            deliveries.len()
        ),
        now,
    )
    .await?;
    Admit {
        deliveries: deliveries.into(),
        lease: None,
    }
    .run(conn)
    .await?;
    Ok(ReadmissionResult::Queued)
}

/// Wraps an event that was read again.
pub(crate) fn as_delivery(
    source: &std::sync::Arc<sekali_model::event::Sender>,
    event: NewEvent,
    now: i64,
) -> Delivery {
    Delivery {
        source: source.clone(),
        event,
        received_at: now,
        started: Instant::now(),
        remote_address: None,
        only_if_known: None,
    }
}

/// Reads how an event entered the inbox, if it is a dead letter.
pub(crate) async fn origin_if_dead(conn: &mut Conn<'_>, seq: i64) -> Result<Option<EventOrigin>> {
    const ORIGIN: &str = "select origin, signature_valid, payload_hash from webhook_inbox where seq = ? and processing_status = 'dead_letter'";
    let values = [seq.into()];
    let origin = conn.query_one(ORIGIN, &values, |row| {
        Ok(crate::store::markers::origin(
            row.get("origin")?,
            row.get("signature_valid")?,
            &row.get::<Vec<u8>>("payload_hash")?,
        ))
    });
    origin.await.step(STEP)
}

async fn discard(conn: &mut Conn<'_>, seq: i64, why: &str, now: i64) -> Result<()> {
    const DISCARD: &str = "update webhook_inbox set processing_status = 'discarded', status_reason = 'discarded_by_operator', \
        error_message = ?, next_attempt_at = null where seq = ? and processing_status = 'dead_letter'";
    if conn
        .execute(DISCARD, &[why.into(), seq.into()])
        .await
        .step(STEP)?
        != 1
    {
        return Err(conflict(format!("#{seq} is no longer a dead letter")));
    }
    let attempt = operator_attempt(seq, now, Status::Discarded, Reason::DiscardedByOperator);
    insert_attempts(conn, &[attempt.with_note(why)]).await
}

fn has_identity(stored: &ClaimedEvent, event: &NewEvent) -> bool {
    [
        &stored.scope,
        &stored.event_type,
        &stored.entity_type,
        &stored.entity_id,
    ] == [
        &event.scope,
        &event.event_type,
        &event.entity_type,
        &event.entity_id,
    ] && stored.position == event.position
}

async fn set_identity(conn: &mut Conn<'_>, stored: &ClaimedEvent, event: &NewEvent) -> Result<()> {
    const SET: &str = "update webhook_inbox set scope = ?, event_id = ?, event_type = ?, entity_type = ?, entity_id = ?, \
        source_version = ?, occurred_at = ?, type_rank = ? where seq = ?";
    const FORGET_POSITION: &str = "delete from webhook_positions where entity_id = ? and entity_type = ? and source = ? and scope = ? and seq = ?";
    if !conn.may("delete", "webhook_positions").await.step(STEP)?
        || !conn
            .may_update("webhook_inbox", "type_rank")
            .await
            .step(STEP)?
    {
        return Err(conflict(format!(
            "{} needs another id, entity or time, which this database role may not change; see docs/run/database-roles.md",
            stored.position.event_id
        )));
    }
    let (at, seq) = (&event.position, Value::Int(stored.seq));
    let texts = [
        &event.scope,
        &event.event_id,
        &event.event_type,
        &event.entity_type,
        &event.entity_id,
    ]
    .map(|text| Value::Text(text));
    let numbers = [
        at.version.into(),
        at.occurred_at.into(),
        at.rank.into(),
        seq,
    ];
    conn.execute(SET, &[&texts[..], &numbers].concat())
        .await
        .step(STEP)?;
    // The worker records the new position.
    let former = [
        &stored.entity_id,
        &stored.entity_type,
        &stored.source,
        &stored.scope,
    ]
    .map(|text| Value::Text(text));
    conn.execute(FORGET_POSITION, &[&former[..], &[seq]].concat())
        .await
        .step(STEP)
        .map(drop)
}

fn conflict(problem: String) -> Error {
    Error::Conflict { problem }
}
