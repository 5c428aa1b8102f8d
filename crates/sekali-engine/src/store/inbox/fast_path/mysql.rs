//! The fast path on MySQL and MariaDB: one new event is stored and committed in one round trip.
//!
//! A single event is the usual batch at low load. One packet inserts the event, its payload, its
//! delivery and its chunk, and commits. MariaDB gets a short packet as one block, which has one
//! answer. A member of a cluster does not use this path.
//!
//! The packet has no branches. The server stops at the first statement that fails, so every case
//! but a new event is made to fail. The transaction is then rolled back, and the slow path handles
//! the delivery.
//!
//! - A known id or a replay violates a unique key of `webhook_inbox`.
//! - An erasure mark or a stored former id makes the payload's `seq` null, which that column
//!   refuses.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Value};
use sekali_model::event::{Delivery, Receipt};
use sekali_model::reason::{Outcome, Status};

use super::receipt::receipt_for;
use crate::store::inbox::admission::{ADMIT_STEP, AdmissionResult, WorkerLease};
use crate::store::inbox::columns::{event_columns, fact_values, plain_values};
use crate::store::inbox::request_lease::{request_lease_ms, request_token};
use crate::store::payloads;

/// Expands to the server's time in milliseconds. A test overrides it through the parameter.
macro_rules! now {
    () => {
        "coalesce(?, cast(unix_timestamp(now(3)) * 1000 as signed))"
    };
}

/// Expands to the mask of the parameter, given the erasure key's row `k`.
/// It must agree with `ErasureKey::mask`.
macro_rules! mask {
    () => {
        "concat('erased:', left(sha2(concat(k.secret, ?), 256), 32))"
    };
}

/// Expands to the insert of an event.
/// `$lease` has the values for `attempts`, `lease_holder`, `lease_until` and `next_attempt_at`.
macro_rules! event {
    ($lease:expr) => {
        concat!(
            "insert into webhook_inbox (",
            event_columns!(with_facts, names),
            "traceparent, http_status, processing_status, attempts, lease_holder, lease_until, next_attempt_at) values (",
            event_columns!(with_facts, parameters),
            "?, ?, ?, ",
            $lease,
            ")"
        )
    };
}

const DUE_EVENT: &str = event!("0, null, null, null");
const LEASED_EVENT: &str = event!(concat!("1, ?, ? + ", now!(), ", lease_until"));

/// Expands to the insert of a payload.
/// It fails if the event has an erasure mark, or if the condition `$or_exception` holds.
macro_rules! payload {
    ($or_exception:literal) => {
        concat!(
            "insert into webhook_payloads (headers, body, encoding, raw_bytes, seq) values (?, ?, ?, ?, if(exists (select 1 \
            from webhook_erasure_key k join webhook_erasures e on e.digest in (", mask!(), ", ", mask!(), ", ", mask!(), ") where k.id = 1)",
            $or_exception,
            ", null, last_insert_id()))"
        )
    };
}

const PAYLOAD: &str = payload!("");
const PAYLOAD_UNLESS_FORMER: &str = payload!(
    " or exists (select 1 from webhook_inbox where source = ? and scope = ? and event_id >= ? and event_id < ?)"
);

const DELIVERY: &str = "insert into webhook_deliveries (received_at, source, inbox_seq, outcome, http_status, payload_hash, \
    signature_valid, remote_address, duration_us) values (?, ?, last_insert_id(), 'accepted', ?, ?, ?, ?, ?)";

/// By now `last_insert_id()` is the id of the delivery's row, so the event's `seq` is read from
/// that row.
const CHUNK: &str = concat!(
    "insert into webhook_parcels (source, seqs, events, bytes, received_at, lease_holder, lease_until) \
    values (?, (select inbox_seq from webhook_deliveries where id = last_insert_id()), 1, ?, ?, ?, ? + ",
    now!(),
    ")"
);

/// Stores a delivery and commits. Fails if it is anything but a new event.
pub(super) async fn admit(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    worker_lease: Option<&WorkerLease>,
) -> Result<AdmissionResult<Option<Receipt>>> {
    let event = &delivery.event;
    let source = &*delivery.source.id;
    let fingerprint = event.fingerprint.to_bytes();
    let test_time_ms = Value::from(conn.manual_time());
    let http_status = i64::from(delivery.source.answers.status(Outcome::Accepted)).into();

    // The event. That of a synchronous request is inserted with the request's lease.
    let mut event_row = plain_values(delivery, &fingerprint).to_vec();
    event_row.extend(fact_values(delivery));
    event_row.extend([event.traceparent.as_deref().into(), http_status]);
    let insert_event = match request_lease_ms(delivery) {
        None => {
            let state = vec![Status::Received.code().into()];
            (DUE_EVENT, [event_row, state].concat())
        }
        Some(lease_ms) => {
            let state = vec![
                Status::Processing.code().into(),
                request_token().into(),
                lease_ms.into(),
                test_time_ms,
            ];
            (LEASED_EVENT, [event_row, state].concat())
        }
    };
    let mut statements = vec![insert_event];

    // The payload. The server computes three masks from these texts, which have a NUL before each
    // part, as in `ErasureKey::mask`.
    let tenant = format!("\0{source}\0{}", event.scope);
    let entity = format!("{tenant}\0{}\0{}", event.entity_type, event.entity_id);
    let customer_id = event.customer_id.as_deref().unwrap_or_default();
    let customer = format!("{tenant}\0\0\0{customer_id}");
    let mut payload_row = vec![Value::Text(&event.headers)];
    payload_row.extend(payloads::columns(event));
    payload_row.extend([&tenant, &entity, &customer].map(|parts| Value::Bytes(parts.as_bytes())));

    // `$` follows `#` in ASCII, so this range has the former id and its accepted variants, which
    // continue with `#`.
    let former_ids = delivery.former_id().map(|id| (id, format!("{id}$")));
    match &former_ids {
        None => statements.push((PAYLOAD, payload_row)),
        Some((from, to)) => {
            payload_row.extend([source, &event.scope, from, to].map(Value::Text));
            statements.push((PAYLOAD_UNLESS_FORMER, payload_row));
        }
    }

    // The delivery.
    let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
    let signature_valid = if event.is_signed { Some(1_i64) } else { None };
    let delivery_row = vec![
        delivery.received_at.into(),
        source.into(),
        http_status,
        Value::Bytes(&event.payload_hash),
        signature_valid.into(),
        delivery.remote_address.as_deref().into(),
        duration_us.into(),
    ];
    statements.push((DELIVERY, delivery_row));

    // The chunk. A synchronous request applies its event itself, so that event is not queued.
    let is_queued = request_lease_ms(delivery).is_none();
    if is_queued {
        let chunk_row = vec![
            source.into(),
            i64::try_from(event.body.len()).unwrap_or(i64::MAX).into(),
            delivery.received_at.into(),
            worker_lease.map(|lease| &*lease.token).into(),
            worker_lease.map(|lease| lease.ms).into(),
            test_time_ms,
        ];
        statements.push((CHUNK, chunk_row));
    }

    // These are the ids from the first and the last insert.
    // On a member of a cluster nothing runs, and there are none.
    let ids = conn.commit_at_once(&statements).await.step(ADMIT_STEP)?;
    let receipt = ids
        .first()
        .map(|seq| receipt_for(delivery, Outcome::Accepted, *seq));
    let leased_chunk = if is_queued && worker_lease.is_some() {
        ids.last().copied()
    } else {
        None
    };
    Ok(AdmissionResult {
        receipts: vec![receipt],
        leased: leased_chunk,
        has_renamed: false,
    })
}
