//! The fast path of admission. PostgreSQL stores and commits a batch, its chunks and its deliveries in one statement.
//!
//! It handles new events and byte-identical duplicates. Everything else is left untouched for the slow path,
//! [`super::Admit`]: variants, replays, late retries, delayed or unusable events, events with a context, events of erased entities, and keys that another node inserted
//! concurrently. Only single-event requests use the fast path, so the events of a request still commit together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Native, Rows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::{Delivery, InitialState, Receipt};
use sekali_model::reason::Outcome;

use super::{
    ADMIT_TIMEOUT, Admitted, WorkerLease, event_columns, facts, has_facts, identity, key,
    request_lease, request_token,
};
use crate::store::erasures::mask_sql;
use crate::store::markers::{self, is_webhook};

/// Admits those single-event requests that the fast path can handle.
pub struct FastAdmit {
    /// The deliveries, in arrival order.
    pub(crate) deliveries: Arc<[Delivery]>,
    pub(crate) lease: Option<WorkerLease>,
}

/// Builds the statement, which also stores the columns `$fact`.
///
/// `is_first` marks each event's first delivery in the batch. `place` is the delivery's index in arrival order.
macro_rules! admit {
    ($($fact:literal),*) => { Native::new(
        event_columns! {
            ("traceparent", Kind::Key),
            ("headers", Kind::Text),
            ("body", Kind::Bytes),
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
            $(($fact, Kind::Key),)*
        },
        concat!("new as (
            insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, source_version,
                occurred_at, type_rank, source_url, content_hash, producer, delivered_at, payload_hash, fingerprint,
                replay_key, signature_valid, received_at, traceparent, http_status, processing_status, attempts,
                lease_until, next_attempt_at, lease_token", $(", ", $fact,)* ")
            select source, scope, event_id, event_type, entity_type, entity_id, source_version,
                occurred_at, type_rank, source_url, content_hash, producer, delivered_at, payload_hash, fingerprint,
                replay_key, signature_valid, received_at, traceparent, if_new,
                case when lease_ms is null then 'received' else 'processing' end, (lease_ms is not null)::int,
                lease_ms + coalesce(now_ms, (extract(epoch from clock_timestamp()) * 1000)::bigint),
                lease_ms + coalesce(now_ms, (extract(epoch from clock_timestamp()) * 1000)::bigint), token", $(", ", $fact,)* "
            from v where is_first > 0 and not exists (
                select 1 from webhook_erasure_key k where k.id = 1 and exists (
                    select 1 from webhook_erasures e where e.digest in (", mask_sql!("v.source", "v.scope"), ", ",
                        mask_sql!("v.source", "v.scope", "v.entity_type", "v.entity_id"), ") offset 0) offset 0)
            order by n
            on conflict do nothing
            returning seq, source, scope, event_id),
        met as materialized (
            select v.n, v.place, coalesce(new.seq, known.seq) as seq, new.seq is not null and v.is_first > 0 as is_new
            from v left join new on new.event_id = v.event_id and new.scope = v.scope and new.source = v.source
            left join lateral (
                select i.seq from webhook_inbox i
                where new.seq is null and v.lease_ms is null and i.source = v.source and i.scope = v.scope and i.event_id = v.event_id
                    and i.payload_hash = v.payload_hash and ", is_webhook!(), " offset 0) known on true),
        payloads as (
            insert into webhook_payloads (seq, headers, body)
            select met.seq, v.headers, v.body from met join v on v.n = met.n where met.is_new),
        parcels as (
            insert into webhook_parcels (source, seqs, events, bytes, received_at, lease_until, lease_token)
            select v.source, string_agg(met.seq::text, ',' order by met.place), count(*), sum(length(v.body)),
                min(v.received_at),
                min(v.worker_ms) + coalesce(min(v.now_ms), (extract(epoch from clock_timestamp()) * 1000)::bigint), min(v.worker_token)
            from met join v on v.n = met.n where met.is_new and v.lease_ms is null group by v.source
            returning id, lease_token),
        deliveries as (
            insert into webhook_deliveries (received_at, source, inbox_seq, outcome, http_status, payload_hash,
                signature_valid, remote_address, duration_us)
            select v.received_at, v.source, met.seq, case when met.is_new then 'accepted' else 'duplicate' end,
                case when met.is_new then v.if_new else v.if_known end, v.payload_hash, v.signature_valid,
                v.remote_address, v.duration_us
            from met join v on v.n = met.n where met.seq is not null)
        select (select id from parcels where lease_token is not null) as leased_chunk, place, is_new, seq
        from met where seq is not null"),
    ) };
}

static ADMIT: Native = admit!();
static ADMIT_WITH_FACTS: Native = admit!("origin", "allowed_effects", "key_form");

impl Transaction for FastAdmit {
    /// A receipt per delivery, or `None` if the delivery needs the slow path.
    type Output = Admitted<Option<Receipt>>;
    const STEP: &'static str = "admit deliveries";

    fn within(&self) -> Duration {
        ADMIT_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let all = &self.deliveries[..];
        let (eligible, now) = (self.eligible(), conn.manual_time());
        let encoded: Vec<_> = eligible
            .iter()
            .map(|(index, _)| &all[*index].event)
            .map(|event| (event.fingerprint.to_bytes(), markers::headers(event)))
            .collect();
        let has_facts = all.iter().any(has_facts);
        let (statement, width) = if has_facts {
            (&ADMIT_WITH_FACTS, 35)
        } else {
            (&ADMIT, 32)
        };
        let mut rows = Rows::with_capacity(width, eligible.len());
        for ((index, is_first), (fingerprint, headers)) in eligible.iter().zip(&encoded) {
            let (delivery, lease) = (&all[*index], self.lease.as_ref());
            rows.push_values(
                identity(delivery, fingerprint)
                    .into_iter()
                    .chain(extra_values(
                        delivery, headers, *index, *is_first, lease, now,
                    ))
                    .chain(facts(delivery).into_iter().filter(|_| has_facts)),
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
            let is_leased = matches!(all.get(index), Some(delivery) if is_leased(delivery));
            let receipt = Receipt {
                lease: is_leased.then(|| request_lease(true)),
                ..Receipt::new(outcome, None, Some(row.get("seq")?))
            };
            Ok((index, receipt))
        });
        let mut receipts = vec![None; all.len()];
        for (index, receipt) in done.await.step(Self::STEP)? {
            receipts[index] = Some(receipt);
        }
        Ok(Admitted { receipts, leased })
    }
}

impl FastAdmit {
    /// Returns whether a delivery is eligible for the fast path.
    pub(crate) fn takes(delivery: &Delivery) -> bool {
        (delivery.event.initial_state == InitialState::Due || is_leased(delivery))
            && delivery.only_if_known.is_none()
            && delivery.former_id().is_none()
            && delivery.event.context.is_none()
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
    matches!(delivery.event.initial_state, InitialState::Leased(_))
}

fn extra_values<'r>(
    delivery: &'r Delivery,
    headers: &'r str,
    index: usize,
    is_first: bool,
    worker: Option<&'r WorkerLease>,
    now_ms: Option<i64>,
) -> [Value<'r>; 14] {
    let lease_ms = match delivery.event.initial_state {
        InitialState::Leased(lease_ms) => Some(lease_ms),
        _ => None,
    };
    let (event, answers) = (&delivery.event, &delivery.source.answers);
    let duration_us = i64::try_from(delivery.started.elapsed().as_micros()).unwrap_or(i64::MAX);
    [
        event.traceparent.as_deref().into(),
        Value::Text(headers),
        Value::Bytes(&event.body),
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
