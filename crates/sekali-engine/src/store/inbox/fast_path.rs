//! The fast path of admission. PostgreSQL stores and commits a batch, its chunks and its deliveries in one statement.
//! [MySQL](mysql) takes one round trip for a single new event.
//!
//! It handles new events and byte-identical duplicates. Everything else is left untouched for the slow path,
//! [`super::Admit`]: variants, replays, late retries, delayed or unusable events, events with a context, events of erased entities or customers, ids whose former id is stored, and keys that another node inserted
//! concurrently. Only single-event requests use the fast path, so the events of a request still commit together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{NativeStatement, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::event::{Delivery, InitialState, Receipt};
use sekali_model::reason::Outcome;

use super::columns::{event_columns, facts, has_facts, identity, shared_len};
use super::{ADMIT_TIMEOUT, AdmissionResult, WorkerLease, key, request_lease, request_token};
use crate::store::erasures::mask_sql;
use crate::store::markers::{self, is_webhook};
use crate::store::payloads;

mod mysql;

/// The longest body for the fast path on MySQL. Its packet has twice as many bytes, and servers limit those.
const MAX_MYSQL_BODY_BYTES: usize = 256 << 10;

/// Admits those single-event requests that the fast path can handle.
pub struct FastAdmit {
    /// The deliveries, in arrival order.
    pub(crate) deliveries: Arc<[Delivery]>,
    pub(crate) lease: Option<WorkerLease>,
}

/// Builds the statement, with the columns `plain` or `with_facts`.
///
/// `is_first` marks each event's first delivery in the batch. `place` is the delivery's index in arrival order.
/// The ids from `former_id` to `former_id$` include that id's accepted variants, which continue with `#`.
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
                lease_until, next_attempt_at, lease_token)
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
                    and i.payload_hash = v.payload_hash and ", is_webhook!(), " offset 0) known on true),
        payloads as (
            insert into webhook_payloads (seq, headers, body, encoding, raw_bytes)
            select seq, headers, body, encoding, raw_bytes from met where is_new),
        parcels as (
            insert into webhook_parcels (source, seqs, events, bytes, received_at, lease_until, lease_token)
            select source, string_agg(seq::text, ',' order by place), count(*), sum(bytes), min(received_at),
                min(worker_ms) + coalesce(min(now_ms), (extract(epoch from clock_timestamp()) * 1000)::bigint), min(worker_token)
            from (select source, seq, place, coalesce(raw_bytes, length(body)) as bytes, received_at, worker_ms, now_ms, worker_token
                from met where is_new and lease_ms is null offset 0) due group by source
            returning id, lease_token),
        deliveries as (
            insert into webhook_deliveries (received_at, source, inbox_seq, outcome, http_status, payload_hash,
                signature_valid, remote_address, duration_us)
            select received_at, source, seq, case when is_new then 'accepted' else 'duplicate' end,
                case when is_new then if_new else if_known end, payload_hash, signature_valid, remote_address, duration_us
            from met where seq is not null)
        select (select id from parcels where lease_token is not null) as leased_chunk, place, is_new, seq
        from met where seq is not null"),
    ) };
}

static ADMIT: NativeStatement = admit!(plain);
static ADMIT_WITH_FACTS: NativeStatement = admit!(with_facts);

impl Transaction for FastAdmit {
    /// A receipt per delivery, or `None` if the delivery needs the slow path.
    type Output = AdmissionResult<Option<Receipt>>;
    const STEP: &'static str = "admit deliveries";

    fn within(&self) -> Duration {
        ADMIT_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let all = &self.deliveries[..];
        if let (Conn::MySql { .. }, [delivery]) = (&conn, all) {
            return mysql::admit(conn, delivery, self.lease.as_ref()).await;
        }
        let (eligible, now) = (self.eligible(), conn.manual_time());
        let encoded: Vec<_> = eligible
            .iter()
            .map(|(index, _)| &all[*index].event)
            .map(|event| (event.fingerprint.to_bytes(), markers::headers(event)))
            .collect();
        let has_facts = all.iter().any(has_facts);
        let statement = if has_facts { &ADMIT_WITH_FACTS } else { &ADMIT };
        let mut rows = ValueRows::with_capacity(shared_len(has_facts) + 17, eligible.len());
        for ((index, is_first), (fingerprint, headers)) in eligible.iter().zip(&encoded) {
            let (delivery, lease) = (&all[*index], self.lease.as_ref());
            rows.push_values(
                identity(delivery, fingerprint)
                    .into_iter()
                    .chain(facts(delivery).into_iter().filter(|_| has_facts))
                    .chain(extra_values(
                        delivery, headers, *index, *is_first, lease, now,
                    ))
                    .chain(payloads::columns(&delivery.event)),
            );
        }
        let mut leased = None;
        let done = conn.run_native(statement, &rows, |row| {
            leased = row.get("leased_chunk")?;
            let index = usize::try_from(row.get::<i64>("place")?).unwrap_or(usize::MAX);
            let outcome = if row.get("is_new")? {
                Outcome::Accepted
            } else {
                Outcome::Duplicate
            };
            let seq = row.get("seq")?;
            Ok((
                index,
                all.get(index)
                    .map(|delivery| receipt(delivery, outcome, seq)),
            ))
        });
        let mut receipts = vec![None; all.len()];
        for (index, receipt) in done.await.step(Self::STEP)? {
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
    /// Returns whether the fast path can store any of a batch, whose requests have one event each.
    pub(crate) fn suits(store: &Store, batch: &[Delivery]) -> bool {
        let is_short = |delivery: &Delivery| delivery.event.body.len() <= MAX_MYSQL_BODY_BYTES;
        let is_one_packet =
            store.can_commit_at_once() && batch.len() == 1 && batch.iter().all(is_short);
        (store.has_native_statements() || is_one_packet) && batch.iter().any(Self::takes)
    }

    /// Returns whether a delivery is eligible for the fast path.
    fn takes(delivery: &Delivery) -> bool {
        (delivery.event.initial_state == InitialState::Due || is_leased(delivery))
            && delivery.only_if_known.is_none()
            && delivery.event.context.is_none()
            && delivery.source.fingerprinter.coded_types.is_none()
            // The statements look for one former id. An id with two suffixes has two.
            && delivery.former_id().is_none_or(|id| !id.contains('@'))
    }

    /// Returns the indexes of the eligible deliveries in key order, each with whether it is the first for its event.
    fn eligible(&self) -> Vec<(usize, bool)> {
        let all = &self.deliveries[..];
        let mut firsts: HashMap<_, &Delivery> = HashMap::with_capacity(all.len());
        let mut eligible = Vec::with_capacity(all.len());
        for (index, delivery) in all.iter().enumerate() {
            if !Self::takes(delivery) {
                continue;
            }
            match firsts.get(&key(delivery)) {
                // Synchronous duplicates take the slow path, which finds the lease holder.
                Some(_) if is_leased(delivery) => {}
                None => {
                    firsts.insert(key(delivery), delivery);
                    eligible.push((index, true));
                }
                // The same id with different content may be a variant. The slow path decides.
                Some(first) if first.event.payload_hash != delivery.event.payload_hash => {}
                Some(_) => eligible.push((index, false)),
            }
        }
        eligible.sort_by_key(|(index, _)| key(&all[*index]));
        eligible
    }
}

fn is_leased(delivery: &Delivery) -> bool {
    lease_ms(delivery).is_some()
}

/// Returns the duration of the lease, if the delivery's request applies its event.
fn lease_ms(delivery: &Delivery) -> Option<i64> {
    match delivery.event.initial_state {
        InitialState::Leased(lease_ms) => Some(lease_ms),
        _ => None,
    }
}

fn receipt(delivery: &Delivery, outcome: Outcome, seq: i64) -> Receipt {
    Receipt {
        lease: is_leased(delivery).then(|| request_lease(true)),
        ..Receipt::new(outcome, None, Some(seq))
    }
}

fn extra_values<'r>(
    delivery: &'r Delivery,
    headers: &'r str,
    index: usize,
    is_first: bool,
    worker: Option<&'r WorkerLease>,
    now_ms: Option<i64>,
) -> [Value<'r>; 14] {
    let lease_ms = lease_ms(delivery);
    let (event, answers) = (&delivery.event, &delivery.source.answers);
    let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
    [
        event.traceparent.as_deref().into(),
        Value::Text(headers),
        delivery.former_id().into(),
        delivery.remote_address.as_deref().into(),
        duration_us.into(),
        i64::from(answers.status(Outcome::Accepted)).into(),
        i64::from(answers.status(Outcome::Duplicate)).into(),
        i64::from(is_first).into(),
        i64::try_from(index).unwrap_or(i64::MAX).into(),
        lease_ms.into(),
        now_ms.into(),
        lease_ms.map(|_| request_token()).into(),
        worker.map(|lease| lease.ms).into(),
        worker.map(|lease| &*lease.token).into(),
    ]
}
