//! The fast path of admission, which stores and commits the usual deliveries in one round trip.
//!
//! PostgreSQL admits a batch of new events and byte-identical duplicates in one statement. [MySQL
//! and MariaDB](mysql) admit a single new event with one packet. SQLite has no round trips, and so
//! no fast path.
//!
//! Any other delivery is left untouched and gets no receipt.
//! The caller passes it on to the slow path, [`super::Admit`]:
//!
//! - what [`FastAdmit::is_eligible`] excludes, such as expired times and delayed or unusable events
//! - variants, replays, and duplicates whose bytes differ
//! - synchronous duplicates, and duplicates of an event that did not come as a webhook
//! - new events whose tenant, entity or customer has an erasure mark, or whose former id is stored
//! - keys that another node inserted concurrently
//!
//! So one batch may take two commits. The events of a request must commit together, so the fast
//! path is used only if each request has one event.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{NativeStatement, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::event::{Delivery, InitialState, Receipt};
use sekali_model::reason::Outcome;

use super::admission::{ADMIT_STEP, ADMIT_TIMEOUT, AdmissionResult, WorkerLease};
use super::columns::{event_columns, has_facts, shared_len, shared_values};
use super::key::event_key;
use super::request_lease::{is_synchronous, request_lease_ms, request_token};
use crate::store::erasures::mask_sql;
use crate::store::payloads;

mod mysql;
mod receipt;

use receipt::receipt_for;

/// The longest body for the fast path on MySQL.
/// A body takes twice its size in the packet, and servers limit the size of packets.
const MAX_MYSQL_BODY_BYTES: usize = 256 << 10;

/// How many columns [`extra_values`] fills.
const EXTRA_LEN: usize = 14;
/// How many columns [`payloads::columns`] fills.
const PAYLOAD_LEN: usize = 3;

/// Admits those single-event requests that the fast path can handle.
pub struct FastAdmit {
    /// The deliveries, in arrival order.
    pub(crate) deliveries: Arc<[Delivery]>,
    /// Set if a worker is reserved for the new events, so that their chunk is written with that
    /// worker's lease.
    pub(crate) lease: Option<WorkerLease>,
}

/// A delivery that is sent to the statement for PostgreSQL.
#[derive(Clone, Copy)]
struct EligibleDelivery {
    /// Its index in the batch.
    index: usize,
    /// Whether it is the first eligible delivery of its event. Only that one may insert the event.
    is_first: bool,
}

/// Builds the statement for PostgreSQL, with the columns `plain` or `with_facts`.
///
/// Its input is the table `v`, with one row per delivery in key order.
/// Some of the columns need an explanation:
///
/// | column | holds |
/// | --- | --- |
/// | `if_new`, `if_known` | the HTTP status to record for a new event, and for a duplicate |
/// | `is_first` | 1 for the first delivery of an event in the batch |
/// | `place` | the delivery's index in arrival order |
/// | `lease_ms`, `token` | the lease of a synchronous request on its event, or null |
/// | `worker_ms`, `worker_token` | the lease of the reserved worker on the chunk, or null |
/// | `now_ms` | the time of a test's clock, or null for the server's time |
///
/// The statement has five steps, and returns a row for each delivery that it has admitted:
///
/// 1. `new` inserts the events, except those with an erasure mark or a stored former id. The range
///    from `former_id` to `former_id$` includes the accepted variants of that id, which continue
///    with `#`.
/// 2. `met` finds each delivery's `seq`: that of the new event, or of a stored webhook with the
///    same id and the same bytes.
/// 3. `payloads` stores the bodies of the new events.
/// 4. `parcels` queues one chunk per source, without the events that are leased to their requests.
/// 5. `deliveries` records each delivery that has a `seq`.
///
/// `offset 0` keeps the planner from flattening a subquery into the query around it.
macro_rules! admit {
    ($columns:ident) => { NativeStatement::new(
        event_columns!($columns, typed [
            ("traceparent", Kind::Key),
            ("headers", Kind::Text),
            ("former_id", Kind::Key),
            ("remote_address", Kind::Text),
            ("duration_us", Kind::Int),
            ("if_new", Kind::Int),
            ("if_known", Kind::Int),
            ("is_first", Kind::Int),
            ("place", Kind::Int),
            ("lease_ms", Kind::Int),
            ("now_ms", Kind::Int),
            ("token", Kind::Key),
            ("worker_ms", Kind::Int),
            ("worker_token", Kind::Key),
            ("body", Kind::Bytes),
            ("encoding", Kind::Key),
            ("raw_bytes", Kind::Int),
        ]),
        concat!("new as (
            insert into webhook_inbox (", event_columns!($columns, names), "traceparent, http_status, processing_status, attempts,
                lease_until, next_attempt_at, lease_holder)
            select ", event_columns!($columns, names), "traceparent, if_new,
                case when lease_ms is null then 'received' else 'processing' end, (lease_ms is not null)::int,
                lease_ms + coalesce(now_ms, (extract(epoch from clock_timestamp()) * 1000)::bigint),
                lease_ms + coalesce(now_ms, (extract(epoch from clock_timestamp()) * 1000)::bigint), token
            from v where is_first > 0 and not exists (
                select 1 from webhook_erasure_key k where k.id = 1 and exists (
                    select 1 from webhook_erasures e where e.digest in (", mask_sql!("v.source", "v.scope"), ", ",
                        mask_sql!("v.source", "v.scope", "v.entity_type", "v.entity_id"), ", ",
                        mask_sql!("v.source", "v.scope", "''", "''", "v.customer_id"), ") offset 0) offset 0)
                and (former_id is null or not exists (
                    select 1 from webhook_inbox f where f.source = v.source and f.scope = v.scope
                        and f.event_id >= v.former_id and f.event_id < v.former_id || '$' offset 0))
            order by n
            on conflict do nothing
            returning seq, source, scope, event_id),
        met as materialized (
            select coalesce(new.seq, known.seq) as seq, new.seq is not null and v.is_first > 0 as is_new, v.place, v.source,
                v.received_at, v.lease_ms, v.now_ms, v.worker_ms, v.worker_token, v.if_new, v.if_known, v.payload_hash,
                v.signature_valid, v.remote_address, v.duration_us, v.raw_bytes, v.encoding, v.headers, v.body
            from v left join new on new.event_id = v.event_id and new.scope = v.scope and new.source = v.source
            left join lateral (
                select i.seq from webhook_inbox i
                where new.seq is null and v.lease_ms is null and i.source = v.source and i.scope = v.scope and i.event_id = v.event_id
                    and i.payload_hash = v.payload_hash and i.origin is null offset 0) known on true),
        payloads as (
            insert into webhook_payloads (seq, headers, body, encoding, raw_bytes)
            select seq, headers, body, encoding, raw_bytes from met where is_new),
        parcels as (
            insert into webhook_parcels (source, seqs, events, bytes, received_at, lease_until, lease_holder)
            select source, string_agg(seq::text, ',' order by place), count(*), sum(bytes), min(received_at),
                min(worker_ms) + coalesce(min(now_ms), (extract(epoch from clock_timestamp()) * 1000)::bigint), min(worker_token)
            from (select source, seq, place, coalesce(raw_bytes, length(body)) as bytes, received_at, worker_ms, now_ms, worker_token
                from met where is_new and lease_ms is null offset 0) due group by source
            returning id, lease_holder),
        deliveries as (
            insert into webhook_deliveries (received_at, source, inbox_seq, outcome, http_status, payload_hash,
                signature_valid, remote_address, duration_us)
            select received_at, source, seq, case when is_new then 'accepted' else 'duplicate' end,
                case when is_new then if_new else if_known end, payload_hash, signature_valid, remote_address, duration_us
            from met where seq is not null)
        select (select id from parcels where lease_holder is not null) as leased_chunk, place, is_new, seq
        from met where seq is not null"),
    ) };
}

static ADMIT: NativeStatement = admit!(plain);
static ADMIT_WITH_FACTS: NativeStatement = admit!(with_facts);

impl Transaction for FastAdmit {
    /// A receipt per delivery, or `None` if the delivery needs the slow path.
    type Output = AdmissionResult<Option<Receipt>>;
    const STEP: &'static str = ADMIT_STEP;

    fn within(&self) -> Duration {
        ADMIT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let batch = &self.deliveries[..];
        let worker_lease = self.lease.as_ref();
        if matches!(conn, Conn::MySql { .. })
            && let [delivery] = batch
        {
            return mysql::admit(conn, delivery, worker_lease).await;
        }

        let eligible = self.eligible_in_key_order();
        let test_time_ms = conn.manual_time();
        let with_facts = batch.iter().any(has_facts);
        let statement = if with_facts {
            &ADMIT_WITH_FACTS
        } else {
            &ADMIT
        };

        // The rows borrow their values, so whatever has to be encoded is encoded first.
        let encoded: Vec<_> = eligible
            .iter()
            .map(|entry| &batch[entry.index].event)
            .map(|event| event.fingerprint.to_bytes())
            .collect();
        let width = shared_len(with_facts) + EXTRA_LEN + PAYLOAD_LEN;
        let mut rows = ValueRows::with_capacity(width, eligible.len());
        for (entry, fingerprint) in eligible.iter().zip(&encoded) {
            let delivery = &batch[entry.index];
            let extra = extra_values(delivery, *entry, worker_lease, test_time_ms);
            rows.push_values(
                shared_values(delivery, fingerprint, with_facts)
                    .chain(extra)
                    .chain(payloads::columns(&delivery.event)),
            );
        }

        // Every row of the result has the same `leased_chunk`.
        let mut leased = None;
        let admitted = conn
            .run_native(statement, &rows, |row| {
                leased = row.get("leased_chunk")?;
                let index = usize::try_from(row.get::<i64>("place")?).unwrap_or(usize::MAX);
                let outcome = if row.get("is_new")? {
                    Outcome::Accepted
                } else {
                    Outcome::Duplicate
                };
                let seq = row.get("seq")?;
                let receipt = batch
                    .get(index)
                    .map(|delivery| receipt_for(delivery, outcome, seq));
                Ok((index, receipt))
            })
            .await
            .step(Self::STEP)?;

        let mut receipts = vec![None; batch.len()];
        for (index, receipt) in admitted {
            receipts[index] = receipt;
        }
        Ok(AdmissionResult {
            receipts,
            leased,
            has_renamed: false,
        })
    }
}

impl FastAdmit {
    /// Returns whether the fast path is worth trying for a batch whose requests have one event
    /// each.
    pub(crate) fn suits(store: &Store, batch: &[Delivery]) -> bool {
        let is_one_short_event =
            matches!(batch, [delivery] if delivery.event.body.len() <= MAX_MYSQL_BODY_BYTES);
        let fits_one_packet = store.can_commit_at_once() && is_one_short_event;
        let takes_one_round_trip = store.has_native_statements() || fits_one_packet;
        takes_one_round_trip && batch.iter().any(Self::is_eligible)
    }

    /// Returns whether a delivery may take the fast path, as far as that can be known without the
    /// database.
    fn is_eligible(delivery: &Delivery) -> bool {
        let runs_at_once =
            delivery.event.initial_state == InitialState::Due || is_synchronous(delivery);
        let is_expired = delivery.only_if_known.is_some();
        let is_refused = delivery.event.refusal.is_some();

        // The statements have no column for a context, and do not look for an id with another code.
        // They look for one former id, but an id with two suffixes has two.
        let has_context = delivery.event.context.is_some();
        let may_have_other_code = delivery.source.coded_types.is_some();
        let has_two_former_ids = || delivery.former_id().is_some_and(|id| id.contains('@'));

        runs_at_once
            && !is_expired
            && !is_refused
            && !has_context
            && !may_have_other_code
            && !has_two_former_ids()
    }

    /// Chooses the deliveries for the statement.
    /// They are in key order, so that two nodes cannot deadlock.
    ///
    /// Example: three deliveries have the same new id, and the bodies X, X and Y. The first inserts
    /// the event, and the second is its duplicate. The third is left for the slow path.
    fn eligible_in_key_order(&self) -> Vec<EligibleDelivery> {
        let batch = &self.deliveries[..];
        let mut first_by_key: HashMap<_, &Delivery> = HashMap::with_capacity(batch.len());
        let mut eligible = Vec::with_capacity(batch.len());
        for (index, delivery) in batch.iter().enumerate() {
            if !Self::is_eligible(delivery) {
                continue;
            }
            let is_first = match first_by_key.get(&event_key(delivery)) {
                None => true,
                // Synchronous duplicates take the slow path, which finds the lease holder.
                Some(_) if is_synchronous(delivery) => continue,
                // The same id with different bytes may be a variant. The slow path decides.
                Some(first) if first.event.payload_hash != delivery.event.payload_hash => continue,
                Some(_) => false,
            };
            if is_first {
                first_by_key.insert(event_key(delivery), delivery);
            }
            eligible.push(EligibleDelivery { index, is_first });
        }

        eligible.sort_by_key(|entry| event_key(&batch[entry.index]));
        eligible
    }
}

/// Returns the values for the columns of `v` from `traceparent` to `worker_token`.
fn extra_values<'r>(
    delivery: &'r Delivery,
    entry: EligibleDelivery,
    worker_lease: Option<&'r WorkerLease>,
    test_time_ms: Option<i64>,
) -> [Value<'r>; EXTRA_LEN] {
    let lease_ms = request_lease_ms(delivery);
    let answers = &delivery.source.answers;
    let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
    [
        delivery.event.traceparent.as_deref().into(),
        Value::Text(&delivery.event.headers),
        delivery.former_id().into(),
        delivery.remote_address.as_deref().into(),
        duration_us.into(),
        i64::from(answers.status(Outcome::Accepted)).into(),
        i64::from(answers.status(Outcome::Duplicate)).into(),
        i64::from(entry.is_first).into(),
        i64::try_from(entry.index).unwrap_or(i64::MAX).into(),
        lease_ms.into(),
        test_time_ms.into(),
        lease_ms.map(|_| request_token()).into(),
        worker_lease.map(|lease| lease.ms).into(),
        worker_lease.map(|lease| &*lease.token).into(),
    ]
}
