//! Admission into the inbox: every delivery of a batch becomes an event, a duplicate, a variant or a replay.
//!
//! The order of the checks matters. The insert checks the unique key `(source, scope, event_id)` first, so a known id
//! is a duplicate or a variant, never a replay. Only new ids reach the replay guard.
//!
//! Rows are written in key order so that two nodes cannot deadlock. If a batch contains an event twice, the delivery
//! that arrived first is stored.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::event::{Delivery, EntityKey, InitialState, Receipt, RequestLease};
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Outcome, Reason, Status};

use super::chunks::{EncodedChunk, Lease, NewChunk};
use super::{deliveries, details, markers, payloads, positions, queue};
use columns::{event_columns, facts, has_facts, identity, shared_len};

mod codes;
mod columns;
mod erased;
mod exceptions;
mod fast_path;
mod known;
pub(crate) mod readmit;
mod reconciled;

pub use codes::IsStored;
pub use erased::erased_at;
pub use fast_path::FastAdmit;
pub use reconciled::discard_reconciled;

use known::{ExistingEvent, admit_existing, find_known};

/// Timeout for an admission transaction.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Admits a batch of deliveries in one transaction.
pub struct Admit {
    /// The deliveries, in arrival order.
    pub deliveries: Arc<[Delivery]>,
    /// Set if an idle worker takes the new events at once. All deliveries are then due and have one source.
    pub lease: Option<WorkerLease>,
}

/// The lease under which a new chunk is written, because a worker or the relay waits for it.
#[derive(Clone)]
pub struct WorkerLease {
    pub(crate) token: String,
    pub(crate) ms: i64,
}

impl WorkerLease {
    pub(super) fn starting(&self, now_ms: i64) -> Lease<'_> {
        Lease {
            until: now_ms.saturating_add(self.ms),
            token: &self.token,
        }
    }
}

/// The result of an admission.
pub struct AdmissionResult<R> {
    /// One for each delivery.
    pub receipts: Vec<R>,
    /// The id of the chunk that was written under the [`WorkerLease`].
    pub(crate) leased: Option<i64>,
    /// Whether a new event is queued under another id than its delivery has. Workers must then read it back.
    pub(crate) has_renamed: bool,
}

/// An event's unique key: `(source, scope, event_id)`.
type EventKey<'d> = (&'d str, &'d str, &'d str);

impl Transaction for Admit {
    type Output = AdmissionResult<Receipt>;
    const STEP: &'static str = "admit deliveries";

    fn within(&self) -> Duration {
        ADMIT_TIMEOUT
    }

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // Use the database's clock. A node whose own clock is ahead would delay its events.
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut all = exceptions::restore_former_ids(conn, &self.deliveries).await?;
        codes::adopt_stored(conn, &mut all).await?;
        reconciled::redirect(conn, &mut all).await?;
        erased::screen(conn, &mut all).await?;
        let all = &all[..];
        let mut order: Vec<usize> = (0..all.len()).collect();
        order.sort_by_key(|index| key(&all[*index]));
        let mut firsts = order.clone();
        firsts.retain(|index| all[*index].only_if_known.is_none());
        firsts.dedup_by_key(|index| key(&all[*index]));
        let events: Vec<&Delivery> = firsts.iter().map(|index| &all[*index]).collect();
        let mut seqs = insert_events(conn, &events, now).await?;
        for (seq, delivery) in seqs.iter_mut().zip(&events) {
            if seq.is_none()
                && let Some(repeated) = exceptions::exempt_from_replay_guard(conn, delivery).await?
            {
                *seq = insert_events(conn, &[&repeated], now)
                    .await?
                    .pop()
                    .flatten();
            }
        }
        let new: Vec<(i64, usize)> = seqs
            .into_iter()
            .zip(firsts)
            .filter_map(|(seq, index)| Some((seq?, index)))
            .collect();
        name_problems(conn, all, &new).await?;
        let mut receipts = receipts(conn, all, order, &new, now).await?;
        // An event that is stored under another id than its delivery has must be read back.
        let (mut has_renamed, mut renamed) = (false, Vec::new());
        for &(_, index) in &new {
            let event = &all[index].event;
            if event.event_id != self.deliveries[index].event.event_id {
                has_renamed |= event.initial_state == InitialState::Due;
                renamed.push(index);
            }
        }
        let lease = self
            .lease
            .as_ref()
            .filter(|_| !has_renamed)
            .map(|lease| lease.starting(now));
        let leased = write(conn, all, &new, &receipts, lease, now)
            .await
            .step(Self::STEP)?;
        for index in renamed {
            if let Some(lease) = &mut receipts[index].lease {
                lease.is_new = false;
            }
        }
        Ok(AdmissionResult {
            receipts,
            leased,
            has_renamed,
        })
    }
}

/// Stores what is wrong with each new dead letter. They are rare, so the insert has no column for it.
async fn name_problems(conn: &mut Conn<'_>, all: &[Delivery], new: &[(i64, usize)]) -> Result<()> {
    const NAME: &str = "update webhook_inbox set error_message = ? where seq = ? and processing_status = 'dead_letter'";
    let mut codes = Vec::new();
    for (seq, index) in new {
        let event = &all[*index].event;
        if event.detail.is_some() {
            codes.push((*seq, event.detail));
        }
        if let Some(problem) = &event.problem {
            conn.execute(NAME, &[Value::Text(problem), (*seq).into()])
                .await
                .step(Admit::STEP)?;
        }
    }
    details::save(conn, &codes).await
}

/// Determines the outcome of each delivery. `new` holds the `seq` and delivery index of each inserted event.
async fn receipts(
    conn: &mut Conn<'_>,
    all: &[Delivery],
    order: Vec<usize>,
    new: &[(i64, usize)],
    now_ms: i64,
) -> Result<Vec<Receipt>> {
    let new: HashMap<EventKey<'_>, (i64, usize)> = new
        .iter()
        .map(|(seq, index)| (key(&all[*index]), (*seq, *index)))
        .collect();
    let is_old = |index: &&usize| !new.contains_key(&key(&all[**index]));
    let old = order.iter().filter(is_old).map(|index| key(&all[*index]));
    let known = find_known(conn, old).await?;
    let mut receipts = vec![None; all.len()];
    for index in order {
        let delivery = &all[index];
        let receipt = match new.get(&key(delivery)) {
            Some((seq, first)) if *first == index => accepted(*seq, delivery),
            // An earlier delivery in this batch inserted the event.
            Some((seq, first)) => {
                admit_existing(
                    conn,
                    delivery,
                    Some(&ExistingEvent::of(*seq, &all[*first])),
                    now_ms,
                )
                .await?
            }
            None => admit_existing(conn, delivery, known.get(&key(delivery)), now_ms).await?,
        };
        receipts[index] = Some(receipt);
    }
    Ok(receipts.into_iter().flatten().collect())
}

/// Stores the new events' payloads, queues those that are due, and records the deliveries. Returns the id of the leased
/// chunk, if any.
async fn write(
    conn: &mut Conn<'_>,
    all: &[Delivery],
    new: &[(i64, usize)],
    receipts: &[Receipt],
    lease: Option<Lease<'_>>,
    now_ms: i64,
) -> Result<Option<i64>, DbError> {
    let mut stored: Vec<(i64, &Delivery)> = new
        .iter()
        .map(|(seq, index)| (*seq, &all[*index]))
        .collect();
    let headers: Vec<_> = stored
        .iter()
        .map(|(_, delivery)| markers::headers(&delivery.event))
        .collect();
    let payloads = payloads(&stored, &headers);
    let settled = settled(&stored);
    let mut arrived = new.to_vec();
    arrived.sort_unstable_by_key(|(_, index)| *index);
    stored = arrived
        .iter()
        .map(|(seq, index)| (*seq, &all[*index]))
        .collect();
    let chunks = chunks_of(&stored);
    let mut changes = vec![
        payloads,
        positions::record(
            settled
                .iter()
                .map(|(key, version, seq)| (key, *version, *seq)),
        ),
        lease_to_requests(all, receipts, now_ms),
        deliveries::record(all.iter().zip(receipts)),
    ];
    if let (Some(lease), [chunk]) = (lease, &chunks[..]) {
        let queued = queue::EVENTS
            .chunks
            .queue_leased(conn, &changes, chunk, &lease);
        return Ok(queued.await?.1);
    }
    changes.push(queue::EVENTS.chunks.queue(&chunks));
    conn.change_all(&changes).await.map(|_| None)
}

fn key(delivery: &Delivery) -> EventKey<'_> {
    (
        &delivery.source.id,
        &delivery.event.scope,
        &delivery.event.event_id,
    )
}

fn accepted(seq: i64, delivery: &Delivery) -> Receipt {
    let reason = match delivery.event.initial_state {
        InitialState::Settled(_, reason) => Some(reason),
        InitialState::ScheduledAt(_) => Some(Reason::WaitingForTime),
        InitialState::Due | InitialState::Leased(_) => None,
    };
    let is_leased = matches!(delivery.event.initial_state, InitialState::Leased(_));
    Receipt {
        lease: is_leased.then(|| request_lease(true)),
        ..Receipt::new(Outcome::Accepted, reason, Some(seq))
    }
}

fn request_lease(is_new: bool) -> RequestLease {
    RequestLease {
        token: request_token().to_owned(),
        is_new,
        was_taken_over: false,
    }
}

/// Returns the lease token for synchronous requests.
///
/// All requests of a process share one token so that their events can be batched. This is safe because an event in
/// processing has one holder, and a late holder finds it settled.
fn request_token() -> &'static str {
    static TOKEN: OnceLock<String> = OnceLock::new();
    TOKEN.get_or_init(|| format!("request-{:032x}", fastrand::u128(..)))
}

/// Builds the insert for events, with the columns `plain` or `with_facts`.
macro_rules! insert_events {
    ($columns:ident) => {
        Insert::new(
            "webhook_inbox",
            event_columns!($columns, typed [
                ("processing_status", Kind::Key),
                ("status_reason", Kind::Key),
                ("http_status", Kind::Int),
                ("next_attempt_at", Kind::Int),
                ("processed_at", Kind::Int),
                ("traceparent", Kind::Key),
                ("lease_token", Kind::Key),
            ]),
            OnConflict::Ignore,
        )
        .returning("seq, source, scope, event_id")
        .marked_by("lease_token")
    };
}

static EVENTS: Insert = insert_events!(plain);
static EVENTS_WITH_FACTS: Insert = insert_events!(with_facts);

/// Inserts events and returns the `seq` of each, or `None` if it conflicts with a stored event.
async fn insert_events(
    conn: &mut Conn<'_>,
    deliveries: &[&Delivery],
    now_ms: i64,
) -> Result<Vec<Option<i64>>> {
    const STEP: &str = "store events";
    // If the database does not return inserted rows, a marker in `lease_token` identifies them. A claim overwrites it.
    let mark = (!conn.reports_new_rows()).then(|| format!("new-{:032x}", fastrand::u128(..)));
    let mark = mark.as_deref();
    let fingerprints: Vec<_> = deliveries
        .iter()
        .map(|delivery| delivery.event.fingerprint.to_bytes())
        .collect();
    let has_facts = deliveries.iter().any(|delivery| has_facts(delivery));
    let insert = if has_facts {
        &EVENTS_WITH_FACTS
    } else {
        &EVENTS
    };
    let mut rows = ValueRows::with_capacity(shared_len(has_facts) + 7, deliveries.len());
    for (delivery, fingerprint) in deliveries.iter().zip(&fingerprints) {
        rows.push_values(
            identity(delivery, fingerprint)
                .into_iter()
                .chain(facts(delivery).into_iter().filter(|_| has_facts))
                .chain(initial_state(delivery, mark, now_ms)),
        );
    }
    conn.insert_new(insert, 3, &rows).await.step(STEP)
}

/// Returns the values for the remaining columns, which hold the event's initial state.
fn initial_state<'r>(delivery: &'r Delivery, mark: Option<&'r str>, now_ms: i64) -> [Value<'r>; 7] {
    let event = &delivery.event;
    let (status, reason, due_at, done_at) = match event.initial_state {
        InitialState::Due | InitialState::Leased(_) => (Status::Received, None, None, None),
        InitialState::ScheduledAt(at) => (
            Status::Received,
            Some(Reason::WaitingForTime),
            Some(at),
            None,
        ),
        InitialState::Settled(status, reason) => {
            let due_at = (status == Status::DeadLetter).then_some(NEVER_MS);
            (status, Some(reason), due_at, Some(now_ms))
        }
    };
    [
        Value::Text(status.code()),
        reason.map(Reason::code).into(),
        i64::from(delivery.source.answers.status(Outcome::Accepted)).into(),
        due_at.into(),
        done_at.into(),
        event.traceparent.as_deref().into(),
        mark.into(),
    ]
}

static PAYLOADS: Insert = Insert::new(
    "webhook_payloads",
    &[
        ("seq", Kind::Int),
        ("headers", Kind::Text),
        ("context", Kind::Text),
        ("body", Kind::Bytes),
        ("encoding", Kind::Key),
        ("raw_bytes", Kind::Int),
    ],
    OnConflict::Fail,
);

fn payloads<'d>(stored: &[(i64, &'d Delivery)], headers: &'d [Cow<'_, str>]) -> BulkWrite<'d> {
    let mut rows = ValueRows::with_capacity(6, stored.len());
    for ((seq, delivery), headers) in stored.iter().zip(headers) {
        if known::is_erased(delivery) {
            continue;
        }
        let context = delivery.event.context.as_deref();
        rows.push_both(
            [(*seq).into(), Value::Text(headers), context.into()],
            payloads::columns(&delivery.event),
        );
    }
    BulkWrite::insert(&PAYLOADS, rows)
}

/// Returns the positions of events settled at admission. No worker sees them, and later versions must not wait for
/// them.
fn settled(stored: &[(i64, &Delivery)]) -> Vec<(EntityKey, Option<i64>, i64)> {
    stored
        .iter()
        .filter_map(|(seq, delivery)| {
            let is_settled = matches!(delivery.event.initial_state, InitialState::Settled(..));
            let entity = delivery.entity().filter(|_| is_settled)?;
            Some((entity, delivery.event.position.version, *seq))
        })
        .collect()
}

/// Leases new events to the synchronous requests that will apply them.
fn lease_to_requests<'r>(all: &[Delivery], receipts: &'r [Receipt], now_ms: i64) -> BulkWrite<'r> {
    let held = all.iter().zip(receipts).filter_map(|(delivery, receipt)| {
        let (InitialState::Leased(lease_ms), Some(token)) = (
            delivery.event.initial_state,
            receipt.lease.as_ref().filter(|lease| lease.is_new),
        ) else {
            return None;
        };
        let lease = Lease {
            until: now_ms.saturating_add(lease_ms),
            token: &token.token,
        };
        Some((receipt.seq?, lease))
    });
    queue::EVENTS.scheduled.take(held)
}

/// Groups the due events into one chunk per source.
fn chunks_of<'d>(arrived: &[(i64, &'d Delivery)]) -> Vec<EncodedChunk<'d>> {
    let mut chunks: BTreeMap<&str, NewChunk<'_>> = BTreeMap::new();
    for (seq, delivery) in arrived {
        if delivery.event.initial_state != InitialState::Due {
            continue;
        }
        let source = &*delivery.source.id;
        let chunk = chunks.entry(source).or_insert_with(|| NewChunk {
            source,
            seqs: Vec::new(),
            bytes: 0,
            received_at: delivery.received_at,
        });
        chunk.seqs.push(*seq);
        chunk.bytes += i64::try_from(delivery.event.body.len()).unwrap_or(i64::MAX);
    }
    chunks.into_values().map(EncodedChunk::from).collect()
}
