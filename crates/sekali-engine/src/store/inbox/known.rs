//! Handles deliveries that carry no new event: duplicates, variants, replays and late retries.

use std::collections::HashMap;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Value, from_row};
use sekali_model::event::{
    Delivery, Fingerprint, InitialState, Receipt, RequestLease, StoredAnswer,
};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Outcome, Reason, Status};

use super::{EventKey, request_lease, request_token};
use crate::store::answers::read_answer;
use crate::store::payloads::StoredBody;
use crate::store::variants::store_variant;
use crate::store::{markers, read_state};

/// The event that is already stored under a delivery's id.
pub(super) struct ExistingEvent {
    pub(super) seq: i64,
    pub(super) event_type: String,
    pub(super) occurred_at: Option<i64>,
    pub(super) origin: EventOrigin,
    payload_hash: Option<Vec<u8>>,
    fingerprint: Option<Vec<u8>>,
    /// `None` if the event was inserted by this batch.
    state: Option<ExistingState>,
}

/// The processing state of a stored event.
struct ExistingState {
    status: Option<Status>,
    reason: Option<Reason>,
    /// Its due time or lease expiry. `None` while it is in a chunk.
    next_attempt_at: Option<i64>,
    answer: Option<StoredAnswer>,
}

impl ExistingEvent {
    pub(super) fn of(seq: i64, delivery: &Delivery) -> Self {
        let event = &delivery.event;
        Self {
            seq,
            event_type: event.event_type.clone(),
            occurred_at: event.position.occurred_at,
            origin: event.origin,
            payload_hash: Some(event.payload_hash.to_vec()),
            fingerprint: Some(event.fingerprint.to_bytes().to_vec()),
            state: None,
        }
    }

    pub(super) fn is_erased(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| state.status == Some(Status::Erased))
    }
}

/// Determines the outcome of a delivery that inserted no event.
pub(super) async fn admit_existing(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    known: Option<&ExistingEvent>,
    now_ms: i64,
) -> Result<Receipt> {
    match (known, delivery.only_if_known) {
        (known, Some(reason)) => late_retry(conn, delivery, known, reason, now_ms).await,
        (Some(known), None) => admit_known(conn, delivery, known, now_ms).await,
        (None, None) => admit_replay(conn, delivery).await,
    }
}

async fn admit_known(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    known: &ExistingEvent,
    now_ms: i64,
) -> Result<Receipt> {
    if known.origin != EventOrigin::Webhook {
        adopt_replay_key(conn, delivery, known.seq).await?;
    }
    let origins = [known.origin, delivery.event.origin];
    // An object is never the same twice, and its event is known by its id alone.
    if is_erased(delivery)
        || origins.contains(&EventOrigin::Api)
        || is_same_content(conn, delivery, known).await?
    {
        return admit_duplicate(conn, delivery, known, now_ms).await;
    }
    // A provider's API may render an event differently than its webhook did, so that needs no review.
    if origins.contains(&EventOrigin::Reconciled) {
        store_variant(conn, known.seq, delivery, Some("reconciled")).await?;
        return admit_duplicate(conn, delivery, known, now_ms).await;
    }
    store_variant(conn, known.seq, delivery, None).await?;
    let outcome = Outcome::InconsistentDuplicate;
    Ok(Receipt::new(outcome, None, Some(known.seq)))
}

/// Gives an event that was not delivered the replay key of its first delivery, so that the replay guard covers it.
async fn adopt_replay_key(conn: &mut Conn<'_>, delivery: &Delivery, seq: i64) -> Result<()> {
    const ADOPT: &str =
        "update webhook_inbox set replay_key = ? where seq = ? and replay_key is null";
    if let Some(key) = &delivery.event.replay_key
        && find_by_replay_key(conn, delivery).await?.is_none()
    {
        conn.execute(ADOPT, &[Value::Bytes(key), seq.into()])
            .await
            .step("store a replay key")?;
    }
    Ok(())
}

/// Handles a delivery whose id and content match a stored event.
///
/// A synchronous request gets the stored answer. If the event failed, is a dead letter or lost its worker, the request
/// leases it for another attempt instead.
async fn admit_duplicate(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    known: &ExistingEvent,
    now_ms: i64,
) -> Result<Receipt> {
    let seq = known.seq;
    let duplicate = Receipt::new(Outcome::Duplicate, None, Some(seq));
    let in_progress = Receipt::new(Outcome::InProgress, None, Some(seq));
    let InitialState::Leased(lease_ms) = delivery.event.initial_state else {
        return Ok(duplicate);
    };
    let Some(state) = &known.state else {
        return Ok(in_progress);
    };
    let is_free = match state.status {
        Some(Status::DeadLetter) => true,
        Some(status) if status.awaits_retry(state.reason) && state.next_attempt_at.is_some() => {
            true
        }
        // Its lease expired, or it was released and has not been claimed again.
        Some(Status::Processing | Status::Received)
            if state.next_attempt_at.is_some_and(|due| due <= now_ms) =>
        {
            true
        }
        Some(Status::Processing) => false,
        // It is queued in a chunk.
        Some(Status::Received) if state.next_attempt_at.is_none() => return Ok(in_progress),
        _ => {
            return Ok(Receipt {
                stored: state.answer.clone(),
                ..duplicate
            });
        }
    };
    let token = request_token();
    let lease = now_ms.saturating_add(lease_ms);
    if is_free && lease_for_retry(conn, seq, state, lease, token).await? {
        return Ok(Receipt {
            lease: Some(RequestLease {
                // An event that crashed the process on every attempt stays a dead letter until an operator redrives it.
                was_taken_over: state.status == Some(Status::Processing)
                    || state.reason == Some(Reason::AttemptsExhausted),
                ..request_lease(false)
            }),
            ..Receipt::new(Outcome::Accepted, None, Some(seq))
        });
    }
    Ok(in_progress)
}

const LEASE_FOR_RETRY: &str = "update webhook_inbox set processing_status = 'processing', attempts = attempts + 1, lease_until = ?, \
    next_attempt_at = ?, lease_token = ? where seq = ? and processing_status = ? and next_attempt_at = ?";

/// Leases an event if its state is unchanged since it was read. Returns whether it was leased.
async fn lease_for_retry(
    conn: &mut Conn<'_>,
    seq: i64,
    state: &ExistingState,
    until: i64,
    token: &str,
) -> Result<bool> {
    let values = [
        until.into(),
        until.into(),
        token.into(),
        seq.into(),
        state.status.map(Status::code).into(),
        state.next_attempt_at.into(),
    ];
    let taken = conn.execute(LEASE_FOR_RETRY, &values).await;
    taken
        .step("lease an event for a retry")
        .map(|taken| taken > 0)
}

async fn admit_replay(conn: &mut Conn<'_>, delivery: &Delivery) -> Result<Receipt> {
    // If the conflicting event is gone, it was just pruned. The sender's retry will be accepted.
    let OriginalEvent { seq, .. } = find_by_replay_key(conn, delivery)
        .await?
        .ok_or(Error::Busy { queue: "database" })?;
    // A replay has the body of its event.
    if !is_erased(delivery) && read_state(conn, seq).await?.status != Some(Status::Erased) {
        store_variant(conn, seq, delivery, None).await?;
    }
    Ok(Receipt::new(Outcome::Replay, None, Some(seq)))
}

/// Accepts a delivery outside the time window only if it is an exact duplicate of a stored event. If that event
/// was not delivered, its id is enough.
async fn late_retry(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    known: Option<&ExistingEvent>,
    reason: Reason,
    now_ms: i64,
) -> Result<Receipt> {
    let is_same = |known: &&ExistingEvent| {
        known.origin != EventOrigin::Webhook
            || known.payload_hash.as_deref() == Some(&delivery.event.payload_hash[..])
    };
    match known.filter(is_same) {
        Some(known) => Ok(Receipt {
            reason: Some(reason),
            ..admit_known(conn, delivery, known, now_ms).await?
        }),
        None => Ok(Receipt::new(Outcome::Timestamp, Some(reason), None)),
    }
}

pub(super) async fn is_same_content(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    known: &ExistingEvent,
) -> Result<bool> {
    let event = &delivery.event;
    // The body of an imported key is unknown, so any body matches.
    if known.origin == EventOrigin::Imported
        || known.payload_hash.as_deref() == Some(&event.payload_hash[..])
    {
        return Ok(true);
    }
    let Some(stored) = known
        .fingerprint
        .as_deref()
        .and_then(Fingerprint::from_bytes)
    else {
        return Ok(false);
    };
    if stored.revision == event.fingerprint.revision {
        return Ok(stored == event.fingerprint);
    }
    // The volatile paths have changed since the event was stored. Compare with the stored body, if it still exists.
    let Some(body) = read_body(conn, known.seq).await? else {
        return Ok(false);
    };
    let hash = known
        .payload_hash
        .as_deref()
        .and_then(|hash| hash.try_into().ok())
        .unwrap_or_default();
    Ok(delivery
        .source
        .fingerprinter
        .matches_body(event.fingerprint, &body, hash))
}

static BY_ID: Select = Select::new(
    "payload_hash, signature_valid, seq, event_type, occurred_at, origin, fingerprint, processing_status, status_reason, next_attempt_at, response",
    "webhook_inbox",
    "source = {0} and scope = {1} and event_id = {2}",
    &[Kind::Key, Kind::Key, Kind::Key],
);

/// Looks up stored events by key.
pub(super) async fn find_known<'d>(
    conn: &mut Conn<'_>,
    keys: impl Iterator<Item = EventKey<'d>>,
) -> Result<HashMap<EventKey<'d>, ExistingEvent>> {
    let mut keys: Vec<EventKey<'d>> = keys.collect();
    keys.dedup();
    let mut rows = ValueRows::with_capacity(3, keys.len());
    for (source, scope, event_id) in &keys {
        rows.push([(*source).into(), (*scope).into(), (*event_id).into()]);
    }
    let found = conn
        .select_all(&BY_ID, &rows, |index, row| {
            let payload_hash: Option<Vec<u8>> = row.get("payload_hash")?;
            let signature_valid = row.get("signature_valid")?;
            let known = ExistingEvent {
                seq: row.get("seq")?,
                event_type: row.get("event_type")?,
                occurred_at: row.get("occurred_at")?,
                origin: markers::origin(
                    row.get("origin")?,
                    signature_valid,
                    payload_hash.as_deref().unwrap_or_default(),
                ),
                payload_hash,
                fingerprint: row.get("fingerprint")?,
                state: Some(ExistingState {
                    status: row.get("processing_status")?,
                    reason: row.get("status_reason")?,
                    next_attempt_at: row.get("next_attempt_at")?,
                    answer: read_answer(row, row.get("seq")?)?,
                }),
            };
            Ok((keys[index], known))
        })
        .await
        .step("find events by their ids")?;
    Ok(found.into_iter().collect())
}

const FIND_BY_REPLAY_KEY: &str =
    "select seq, scope, event_type from webhook_inbox where source = ? and replay_key = ?";

/// The first event with some signed bytes.
pub(super) struct OriginalEvent {
    seq: i64,
    pub(super) scope: String,
    pub(super) event_type: String,
}

pub(super) async fn find_by_replay_key(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
) -> Result<Option<OriginalEvent>> {
    let key = delivery.event.replay_key.as_ref().map(|key| &key[..]);
    let values = [Value::Text(&delivery.source.id), key.into()];
    conn.query_one(FIND_BY_REPLAY_KEY, &values, |row| {
        Ok(from_row!(row => OriginalEvent { seq, scope, event_type }))
    })
    .await
    .step("find an event by its signed bytes")
}

const READ_BODY: &str = "select body, encoding, raw_bytes from webhook_payloads where seq = ?";

pub(in crate::store) async fn read_body(conn: &mut Conn<'_>, seq: i64) -> Result<Option<Vec<u8>>> {
    conn.query_one(READ_BODY, &[seq.into()], StoredBody::read_bytes)
        .await
        .step("read a payload")
        .map(Option::flatten)
}

pub(super) const ERASED: InitialState =
    InitialState::Settled(Status::Erased, Reason::ErasedByOperator);

/// Returns whether `erased::screen` has erased a delivery, so that nothing of its content may be stored.
pub(super) fn is_erased(delivery: &Delivery) -> bool {
    delivery.event.initial_state == ERASED
}
