//! The fast path on MySQL and MariaDB: one new event is stored and committed in one round trip.
//!
//! That is the usual batch at a calm load. The server stops at the first statement that fails, so every other case is
//! made to fail: a known id or a replay violates a unique key, and an erasure's mark or a former id gives the payload no `seq`.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction as _, Value};
use sekali_model::event::{Delivery, Receipt};
use sekali_model::reason::{Outcome, Status};

use super::{FastAdmit, lease_ms, receipt};
use crate::store::inbox::columns::{event_columns, facts, identity};
use crate::store::inbox::{AdmissionResult, WorkerLease, request_token};
use crate::store::{markers, payloads};

/// The server's time, unless the parameter has that of a test's clock.
macro_rules! now {
    () => {
        "coalesce(?, cast(unix_timestamp(now(3)) * 1000 as signed))"
    };
}

/// The mask of `?` with the key's row `k`. It must agree with `ErasureKey::mask`.
macro_rules! mask {
    () => {
        "concat('erased:', left(sha2(concat(k.secret, ?), 256), 32))"
    };
}

macro_rules! event {
    ($lease:expr) => {
        concat!(
            "insert into webhook_inbox (",
            event_columns!(with_facts, names),
            "traceparent, http_status, processing_status, attempts, lease_token, lease_until, next_attempt_at) values (",
            event_columns!(with_facts, parameters),
            "?, ?, ?, ",
            $lease,
            ")"
        )
    };
}

const DUE_EVENT: &str = event!("0, null, null, null");
const LEASED_EVENT: &str = event!(concat!("1, ?, ? + ", now!(), ", lease_until"));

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

const CHUNK: &str = concat!(
    "insert into webhook_parcels (source, seqs, events, bytes, received_at, lease_token, lease_until) \
    values (?, (select inbox_seq from webhook_deliveries where id = last_insert_id()), 1, ?, ?, ?, ? + ",
    now!(),
    ")"
);

/// Stores a delivery. Fails if it is anything but a new event.
pub(super) async fn admit(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
    worker: Option<&WorkerLease>,
) -> Result<AdmissionResult<Option<Receipt>>> {
    let (event, source) = (&delivery.event, &*delivery.source.id);
    let (fingerprint, headers) = (event.fingerprint.to_bytes(), markers::headers(event));
    let now = Value::from(conn.manual_time());
    let http_status = i64::from(delivery.source.answers.status(Outcome::Accepted)).into();

    let mut row = identity(delivery, &fingerprint).to_vec();
    row.extend(facts(delivery));
    row.extend([event.traceparent.as_deref().into(), http_status]);
    let mut statements = vec![match lease_ms(delivery) {
        None => (
            DUE_EVENT,
            [row, vec![Status::Received.code().into()]].concat(),
        ),
        Some(ms) => {
            let lease = [
                Status::Processing.code().into(),
                request_token().into(),
                ms.into(),
                now,
            ];
            (LEASED_EVENT, [row, lease.into()].concat())
        }
    }];

    let tenant = format!("\0{source}\0{}", event.scope);
    let entity = format!("{tenant}\0{}\0{}", event.entity_type, event.entity_id);
    let customer_id = event.customer_id.as_deref().unwrap_or_default();
    let customer = format!("{tenant}\0\0\0{customer_id}");
    let mut row = vec![Value::Text(&headers)];
    row.extend(payloads::columns(event));
    row.extend([&tenant, &entity, &customer].map(|parts| Value::Bytes(parts.as_bytes())));
    let former = delivery.former_id().map(|id| (id, format!("{id}$")));
    statements.push(match &former {
        None => (PAYLOAD, row),
        Some((first, end)) => {
            row.extend([source, &event.scope, first, end].map(Value::Text));
            (PAYLOAD_UNLESS_FORMER, row)
        }
    });

    let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
    let row = vec![
        delivery.received_at.into(),
        source.into(),
        http_status,
        Value::Bytes(&event.payload_hash),
        event.is_signed.then_some(1_i64).into(),
        delivery.remote_address.as_deref().into(),
        duration_us.into(),
    ];
    statements.push((DELIVERY, row));

    if lease_ms(delivery).is_none() {
        let row = vec![
            source.into(),
            i64::try_from(event.body.len()).unwrap_or(i64::MAX).into(),
            delivery.received_at.into(),
            worker.map(|lease| &*lease.token).into(),
            worker.map(|lease| lease.ms).into(),
            now,
        ];
        statements.push((CHUNK, row));
    }

    let ids = conn
        .commit_at_once(&statements)
        .await
        .step(FastAdmit::STEP)?;
    Ok(AdmissionResult {
        receipts: vec![
            ids.first()
                .map(|seq| receipt(delivery, Outcome::Accepted, *seq)),
        ],
        leased: worker
            .and(ids.last().copied())
            .filter(|_| lease_ms(delivery).is_none()),
        has_renamed: false,
    })
}
