//! Tracks a worker's leases, and reads the leased events and their payloads.
//! The relay tracks its messages in the same way.
//!
//! InnoDB commits in two steps. On MySQL a locking read can therefore see a row that a plain read
//! just after it cannot see yet. A missing row thus proves nothing, and the caller must read again
//! in a new transaction.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction};
use sekali_model::event::{Answered, ClaimedEvent, StoredAnswer};
use sekali_model::order::Position;
use sekali_model::private::Private;
use sekali_model::reason::Status;

use super::chunks::ChunkRemainder;
use super::low_priority::LOW_PRIORITY_MS;
use super::payloads::StoredBody;
use super::timeout::WORKER_TIMEOUT;
use super::{answers, replayed};

/// The leases that a worker holds from one claim.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// The token that every write under these leases must present.
    pub(crate) token: String,
    /// The id of each leased chunk, with its events' sequence numbers.
    pub(crate) chunks: Vec<(i64, Vec<i64>)>,
    /// When the first event of each chunk arrived, in milliseconds UTC, by the chunk's id.
    /// Chunks made by a split are left out.
    pub(crate) arrivals: HashMap<i64, i64>,
    /// The sequence numbers of scheduled events, which are leased individually.
    pub(crate) scheduled: Vec<i64>,
    /// Where each scheduled event was in the queue before it was claimed, by `seq`.
    pub(crate) queue_places: HashMap<i64, QueuePlace>,
    /// When the claim ran, in milliseconds UTC on the database's clock.
    pub(crate) claimed_at_ms: i64,
    pub(crate) deadline: LeaseDeadline,
    /// Whether the claim took an event whose previous lease expired.
    /// Such an event is always claimed alone.
    pub(crate) is_takeover: bool,
    /// Whether another claim may find work immediately.
    pub(crate) has_more_work: bool,
    /// The sources or destinations that have more work than this claim took.
    pub(crate) backlogged_sources: Vec<Arc<str>>,
    /// The synchronous deliveries that wait for these events, by event `seq`.
    pub(crate) waiting_deliveries: HashMap<i64, WaitingDelivery>,
    /// The results for those deliveries, by event `seq`.
    pub(crate) answered: Arc<Mutex<HashMap<i64, Answered>>>,
}

/// The place of a scheduled event in its source's queue.
#[derive(Clone, Debug)]
pub(crate) struct QueuePlace {
    pub(super) source: Arc<str>,
    pub(super) due_at_ms: i64,
}

/// The local time until which a lease is certain to be valid. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseDeadline(Arc<Mutex<Option<Instant>>>);

impl LeaseDeadline {
    /// Records that a statement acquired or renewed the lease.
    ///
    /// The lease is counted from `began`, the time at which that statement started.
    /// The database read its clock later, so the deadline errs on the early side.
    pub(crate) fn record_renewal(&self, began: Instant, lease: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(began + lease);
    }

    /// Returns whether the lease may have expired.
    pub(crate) fn is_over(&self) -> bool {
        let until = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| Instant::now() >= until)
    }
}

/// A synchronous delivery that waits for its event to be applied.
#[derive(Clone, Debug)]
pub(crate) struct WaitingDelivery {
    /// When the delivery arrived, in milliseconds UTC.
    pub(crate) received_at_ms: i64,
    /// Whether the request is still waiting.
    /// If it was already answered, its delivery row is not updated.
    pub(crate) is_caller_waiting: Arc<AtomicBool>,
    /// Whether the previous lease on the delivery's event expired.
    pub(crate) was_taken_over: bool,
}

impl Leases {
    /// Takes the results collected for synchronous requests.
    pub(crate) fn take_answered(&self) -> HashMap<i64, Answered> {
        std::mem::take(&mut *self.answered.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Merges the leases of synchronous requests, so that their events can be applied together.
    /// All must have the same token.
    pub(crate) fn join_requests(requests: Vec<Self>) -> Self {
        let mut joint = Self::default();
        for leases in requests {
            joint.token = leases.token;
            joint.scheduled.extend(leases.scheduled);
            joint.waiting_deliveries.extend(leases.waiting_deliveries);
        }
        joint
    }

    /// Updates one request's leases after its events ran under the `joint` leases from
    /// [`Self::join_requests`].
    ///
    /// Moves the results of the request's events here, and drops the events that `joint` no longer
    /// holds.
    pub(crate) fn update_from_joint(&mut self, joint: &Self) {
        let mut answered = joint
            .answered
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for seq in &self.scheduled {
            if let Some(result) = answered.remove(seq) {
                self.record_answer(*seq, || result);
            }
        }

        self.scheduled.retain(|seq| joint.scheduled.contains(seq));
    }

    /// Returns when the delivery arrived whose sender still waits for event `seq`, in milliseconds
    /// UTC.
    pub(crate) fn waiting_delivery_at_ms(&self, seq: i64) -> Option<i64> {
        let delivery = self.waiting_deliveries.get(&seq)?;
        if delivery.is_caller_waiting.load(Ordering::Relaxed) {
            Some(delivery.received_at_ms)
        } else {
            None
        }
    }

    /// Returns whether a scheduled row has low priority.
    pub(crate) fn has_low_priority(&self, seq: i64) -> bool {
        let place = self.queue_places.get(&seq);
        place.is_some_and(|place| place.due_at_ms == LOW_PRIORITY_MS)
    }

    /// Gives a scheduled row low priority, from when its lease is released.
    /// Returns `false` if it has that already, or is not scheduled.
    pub(crate) fn lower_priority(&mut self, seq: i64) -> bool {
        let place = self.queue_places.get_mut(&seq);
        place.is_some_and(|place| {
            std::mem::replace(&mut place.due_at_ms, LOW_PRIORITY_MS) != LOW_PRIORITY_MS
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.scheduled.is_empty()
    }

    /// Records an event's result if it belongs to a synchronous request.
    pub(crate) fn record_answer(&self, seq: i64, answered: impl FnOnce() -> Answered) {
        if self.waiting_deliveries.contains_key(&seq) {
            let mut results = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
            results.insert(seq, answered());
        }
    }

    /// Drops the events that a transaction finished, and the chunks that it emptied and deleted.
    pub(crate) fn finish(&mut self, is_done: impl Fn(i64) -> bool) {
        self.scheduled.retain(|seq| !is_done(*seq));
        self.chunks.retain_mut(|(_, seqs)| {
            let len_before = seqs.len();
            seqs.retain(|seq| !is_done(*seq));
            // A chunk that was empty before is still in the database, because the transaction did
            // not touch it.
            let was_deleted = len_before > 0 && seqs.is_empty();
            !was_deleted
        });
    }

    /// Splits off the matching events. A chunk moves as a whole if any of its events matches.
    pub(crate) fn split_off(&mut self, matches: impl Fn(i64) -> bool) -> Self {
        let has_match = |(_, seqs): &(i64, Vec<i64>)| seqs.iter().any(|seq| matches(*seq));
        let (chunks, other_chunks) = std::mem::take(&mut self.chunks)
            .into_iter()
            .partition(has_match);
        self.chunks = other_chunks;

        let (scheduled, other_scheduled) = std::mem::take(&mut self.scheduled)
            .into_iter()
            .partition(|seq| matches(*seq));
        self.scheduled = other_scheduled;

        Self {
            chunks,
            scheduled,
            ..self.clone()
        }
    }

    /// Drops events that are no longer leased.
    /// Empty chunks are kept, so that releasing the leases deletes them.
    pub(crate) fn remove(&mut self, is_gone: impl Fn(i64) -> bool) {
        self.scheduled.retain(|seq| !is_gone(*seq));
        for (_, seqs) in &mut self.chunks {
            seqs.retain(|seq| !is_gone(*seq));
        }
    }

    /// Forgets an event whose lease was lost, and its whole chunk.
    /// In the database, the chunk stays leased until the lease expires.
    pub(crate) fn forget(&mut self, lost_seq: i64) {
        self.scheduled.retain(|seq| *seq != lost_seq);
        self.chunks.retain(|(_, seqs)| !seqs.contains(&lost_seq));
    }

    /// Counts how many of `seqs` are leased, from the start up to the first event that is not.
    pub(crate) fn leased_prefix_len(&self, seqs: impl Iterator<Item = i64>) -> usize {
        let scheduled: HashSet<i64> = self.scheduled.iter().copied().collect();
        let in_chunks: HashSet<i64> = self
            .chunks
            .iter()
            .flat_map(|(_, seqs)| seqs)
            .copied()
            .collect();
        seqs.take_while(|seq| scheduled.contains(seq) || in_chunks.contains(seq))
            .count()
    }

    /// Returns the remainder of each chunk that contains a finished event.
    pub(crate) fn remainders_after(&self, is_done: impl Fn(i64) -> bool) -> Vec<ChunkRemainder> {
        self.chunks
            .iter()
            .filter(|(_, seqs)| seqs.iter().any(|seq| is_done(*seq)))
            .map(|(id, seqs)| {
                let seqs: Vec<i64> = seqs.iter().copied().filter(|seq| !is_done(*seq)).collect();
                ChunkRemainder::new(*id, &self.token, &seqs)
            })
            .collect()
    }

    /// Returns the current contents of all leased chunks.
    pub(super) fn remainders(&self) -> Vec<ChunkRemainder> {
        self.chunks
            .iter()
            .map(|(id, seqs)| ChunkRemainder::new(*id, &self.token, seqs))
            .collect()
    }
}

/// The result of reading claimed rows.
#[derive(Debug)]
pub(crate) struct LeasedRows<T> {
    /// Rows that are still leased, in claim order.
    pub(crate) leased: Vec<T>,
    /// Rows that have since been finished, erased or taken over.
    pub(crate) gone: Vec<i64>,
    /// Rows that are not visible to this read, although they were stored before they were queued.
    pub(crate) unseen: Vec<i64>,
    /// The number of rows whose payload was not visible.
    pub(crate) without_payload: usize,
}

impl<T> From<Vec<T>> for LeasedRows<T> {
    fn from(held: Vec<T>) -> Self {
        Self {
            leased: held,
            gone: Vec::new(),
            unseen: Vec::new(),
            without_payload: 0,
        }
    }
}

impl<T> LeasedRows<T> {
    /// Returns whether every row and payload was visible.
    pub(crate) fn is_complete(&self) -> bool {
        self.unseen.is_empty() && self.without_payload == 0
    }
}

/// Runs `query` for every leased `seq`, and sorts the rows into those that are still leased, gone
/// or not visible.
///
/// `read` decodes a row, and returns `None` if the row is no longer leased.
/// For a scheduled row, it also gets the expected token.
pub(super) async fn read_leased<T: Send>(
    conn: &mut Conn<'_>,
    leases: &Leases,
    query: &'static Select,
    mut read: impl FnMut(&NamedRow<'_>, Option<&str>) -> Result<Option<T>, DbError> + Send,
) -> Result<LeasedRows<T>> {
    // The scheduled rows come first, so a row's index says whether it has a token of its own.
    let in_chunks = leases.chunks.iter().flat_map(|(_, seqs)| seqs);
    let seqs: Vec<i64> = leases.scheduled.iter().chain(in_chunks).copied().collect();
    let keys: ValueRows<'_> = seqs.iter().copied().collect();

    let found = conn.select_all(query, &keys, |index, row| {
        let is_scheduled = index < leases.scheduled.len();
        let token = if is_scheduled {
            Some(&*leases.token)
        } else {
            None
        };
        Ok((index, read(row, token)?))
    });
    let mut found: HashMap<usize, Option<T>> =
        found.await.step("read claimed rows")?.into_iter().collect();

    let mut rows = LeasedRows::from(Vec::with_capacity(seqs.len()));
    for (index, seq) in seqs.into_iter().enumerate() {
        let Some(visible_row) = found.remove(&index) else {
            rows.unseen.push(seq);
            continue;
        };
        match visible_row {
            Some(row) => rows.leased.push(row),
            None => rows.gone.push(seq),
        }
    }
    Ok(rows)
}

/// Reads the events that a claim took.
pub(crate) struct ReadLeasedEvents {
    pub(crate) leases: Leases,
}

/// Reads an event with its payload.
/// The join is a left join, so that an event whose payload is not visible is still found.
///
/// The columns are listed in the order in which the code reads them, because that is the fastest.
static EVENTS: Select = Select::new(
    "i.processing_status, i.lease_holder, i.next_attempt_at, i.source_version, i.occurred_at, i.type_rank, i.event_id, \
     p.headers, i.seq, i.received_at, i.source, i.scope, i.event_type, i.entity_type, i.entity_id, i.content_hash, \
     i.fingerprint, i.payload_hash, i.attempts, i.status_reason, i.bypass_equal, i.allowed_effects, i.key_form, \
     i.traceparent, p.body, p.encoding, p.raw_bytes, p.context, i.response, i.chosen_effects, i.state_before_replay",
    "webhook_inbox i left join webhook_payloads p on p.seq = i.seq",
    "i.seq = {0}",
    &[Kind::Int],
);

impl Transaction for ReadLeasedEvents {
    type Output = LeasedRows<ClaimedEvent>;
    const STEP: &'static str = "read claimed rows";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<LeasedRows<ClaimedEvent>> {
        let read = |row: &NamedRow<'_>, token: Option<&str>| {
            if !is_still_leased(row, token)? {
                return Ok(None);
            }

            // These two concern only the run that is due. A rebuild reads an event without them.
            let mut event = decode_event(row, token, &self.leases)?;
            event.chosen_effects = replayed::chosen_effects(row)?;
            event.before_replay = replayed::state_before(row)?.map(Arc::new);
            Ok(Some(event))
        };
        let mut events = read_leased(conn, &self.leases, &EVENTS, read).await?;

        let without_body = events.leased.iter().filter(|event| event.body.is_none());
        events.without_payload = without_body.count();
        Ok(events)
    }
}

/// Returns whether a row is still leased under `token`.
///
/// A row that is leased through its chunk has no token.
/// It counts as leased while it is `received` and has no due time.
pub(super) fn is_still_leased(row: &NamedRow<'_>, token: Option<&str>) -> Result<bool, DbError> {
    let status: Option<Status> = row.get("processing_status")?;
    Ok(match token {
        Some(token) => {
            status == Some(Status::Processing)
                && row.get::<Option<String>>("lease_holder")?.as_deref() == Some(token)
        }
        None => {
            status == Some(Status::Received) && row.get::<Option<i64>>("next_attempt_at")?.is_none()
        }
    })
}

/// Reads events and their payloads in the given order, regardless of status and lease.
/// Pruned events are left out.
pub(super) async fn read_unleased(
    conn: &mut Conn<'_>,
    seqs: &[i64],
) -> Result<Vec<(Status, ClaimedEvent)>> {
    let seqs: ValueRows<'_> = seqs.iter().copied().collect();
    let no_leases = Leases::default();
    let found = conn.select_each(&EVENTS, &seqs, |row| {
        let status = row
            .get::<Option<Status>>("processing_status")?
            .unwrap_or(Status::Received);
        Ok((status, decode_event(row, None, &no_leases)?))
    });
    let found = found.await.step("read events")?;
    Ok(found.into_iter().flatten().collect())
}

/// Decodes a row of [`EVENTS`]. `token` is set if the event is leased individually.
fn decode_event(
    row: &NamedRow<'_>,
    token: Option<&str>,
    leases: &Leases,
) -> Result<ClaimedEvent, DbError> {
    let position = Position {
        version: row.get("source_version")?,
        occurred_at: row.get("occurred_at")?,
        rank: row.get("type_rank")?,
        event_id: row.get("event_id")?,
    };

    // If `headers` was overwritten with another type, treat the payload as unreadable, so that only
    // this event fails.
    let headers = row.get::<Option<String>>("headers").ok().flatten();

    // An event in a chunk has been due since it arrived.
    let seq: i64 = row.get("seq")?;
    let received_at_ms: i64 = row.get("received_at")?;
    let due_at_ms = leases
        .queue_places
        .get(&seq)
        .map_or(received_at_ms, |place| place.due_at_ms);

    let was_taken_over = leases.is_takeover
        || leases
            .waiting_deliveries
            .get(&seq)
            .is_some_and(|delivery| delivery.was_taken_over);
    let response: Option<Vec<u8>> = row.get("response")?;

    Ok(ClaimedEvent {
        seq,
        source: row.get("source")?,
        scope: row.get("scope")?,
        event_type: row.get("event_type")?,
        entity_type: row.get("entity_type")?,
        entity_id: row.get("entity_id")?,
        position,
        content_hash: row.get("content_hash")?,
        fingerprint: row
            .get::<Option<Vec<u8>>>("fingerprint")?
            .unwrap_or_default(),
        payload_hash: row
            .get::<Option<Vec<u8>>>("payload_hash")?
            .unwrap_or_default(),
        received_at: received_at_ms,
        waited_ms: leases.claimed_at_ms.saturating_sub(due_at_ms).max(0),
        // The claim already counted the attempt of a scheduled event, but not that of an event in a
        // chunk.
        attempt: row.get::<i64>("attempts")? + i64::from(token.is_none()),
        was_taken_over,
        waited_for: row.get("status_reason")?,
        bypasses_equal_version: row.get("bypass_equal")?,
        allowed_effects: row.get::<Option<_>>("allowed_effects")?.unwrap_or_default(),
        chosen_effects: None,
        before_replay: None,
        key_form: row.get::<Option<_>>("key_form")?.unwrap_or_default(),
        token: token.map(str::to_owned),
        traceparent: row.get("traceparent")?,
        body: match StoredBody::read_bytes(row)? {
            Some(body) if headers.is_some() => Some(body.into()),
            _ => None,
        },
        document: None,
        was_read_back: true,
        headers: headers.unwrap_or_default(),
        context: row.get("context")?,
        private: Private::default(),
        taken_body: None,
        stored_answer: response.as_deref().and_then(StoredAnswer::from_bytes),
        early_refusal: response.as_deref().and_then(StoredAnswer::from_early_bytes),
        has_damaged_answer: response.as_deref().is_some_and(answers::is_damaged),
    })
}
