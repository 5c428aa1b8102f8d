//! What a worker holds, and reading it: the events and their payloads.
//!
//! On MySQL a locking read may see a row whose transaction a plain read that starts just after still counts as open:
//! InnoDB ends a transaction in two steps. Nothing is concluded from a row that such a read does not find: whoever needs
//! it reads again, in a new transaction.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::chunks::ChunkRemainder;
use super::claim::WORK_WITHIN;
use crate::db::rows::{Rows, Select};
use crate::db::{Conn, Kind, Row, Transaction};
use crate::model::error::DbError;
use crate::model::error::{Result, StepContext as _};
use crate::model::event::{Answered, ClaimedEvent, StoredAnswer};
use crate::model::order::Position;
use crate::model::private::Private;
use crate::model::reason::{Reason, Status};

/// What a worker holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    pub(crate) token: String,
    /// Parcels by their ids, with the numbers of their events.
    pub(crate) chunks: Vec<(i64, Vec<i64>)>,
    /// Parked events.
    pub(crate) scheduled: Vec<i64>,
    /// When they were due.
    pub(crate) due_at: HashMap<i64, i64>,
    /// When all of this was claimed.
    pub(crate) claimed_at: i64,
    /// Until when nobody else has it.
    pub(crate) deadline: LeaseDeadline,
    /// Whether it is an event whose worker never came back, which is always taken alone.
    pub(crate) is_takeover: bool,
    /// Whether there may be more to take at once.
    pub(crate) is_more: bool,
    /// The lines of which more waits than was taken.
    pub(crate) waiting: Vec<Arc<str>>,
    /// When the deliveries arrived that wait for their events, by the events.
    pub(crate) answers: HashMap<i64, WaitingDelivery>,
    /// Where those events went.
    pub(crate) answered: Arc<Mutex<HashMap<i64, Answered>>>,
}

/// Until when a lease surely holds, by the clock of the process that has it; clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseDeadline(Arc<Mutex<Option<Instant>>>);

impl LeaseDeadline {
    /// Notes that a lease was taken or renewed, by a statement that began then.
    pub(crate) fn holds(&self, began: Instant, lease: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(began + lease);
    }

    /// Tells whether somebody else may have it by now.
    pub(crate) fn is_over(&self) -> bool {
        let until = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| Instant::now() >= until)
    }
}

/// A delivery that waits for its event.
#[derive(Clone, Debug)]
pub(crate) struct WaitingDelivery {
    pub(crate) received_at: i64,
    /// Whether it still does: one that was answered otherwise keeps its row.
    pub(crate) is_waited: Arc<AtomicBool>,
    /// Whether the last holder of its event never came back.
    pub(crate) was_taken_over: bool,
}

impl Leases {
    /// Takes out where events went that requests wait for.
    pub(crate) fn take_answered(&self) -> HashMap<i64, Answered> {
        std::mem::take(&mut *self.answered.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns when the delivery arrived that waits for an event.
    pub(crate) fn waited_for(&self, seq: i64) -> Option<i64> {
        let waits = self.answers.get(&seq)?;
        waits
            .is_waited
            .load(Ordering::Relaxed)
            .then_some(waits.received_at)
    }

    /// Tells whether nothing is held.
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.scheduled.is_empty()
    }

    /// Notes where an event went that a request waits for.
    pub(crate) fn note(&self, seq: i64, answered: impl FnOnce() -> Answered) {
        if self.answers.contains_key(&seq) {
            let mut all = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
            all.insert(seq, answered());
        }
    }

    /// Lets go of events that a transaction finished, and of the parcels that it left empty and so removed.
    pub(crate) fn finish(&mut self, is_done: impl Fn(i64) -> bool) {
        self.scheduled.retain(|seq| !is_done(*seq));
        self.chunks.retain_mut(|(_, seqs)| {
            let len = seqs.len();
            seqs.retain(|seq| !is_done(*seq));
            len == seqs.len() || !seqs.is_empty()
        });
    }

    /// Takes some of it out, with all of their parcels.
    pub(crate) fn part(&mut self, is_of: impl Fn(i64) -> bool) -> Self {
        let is_part = |(_, seqs): &(i64, Vec<i64>)| seqs.iter().any(|seq| is_of(*seq));
        let (chunks, others) = std::mem::take(&mut self.chunks)
            .into_iter()
            .partition(is_part);
        self.chunks = others;
        let (scheduled, others) = std::mem::take(&mut self.scheduled)
            .into_iter()
            .partition(|seq| is_of(*seq));
        self.scheduled = others;
        Self {
            chunks,
            scheduled,
            ..self.clone()
        }
    }

    /// Lets go of events that were seen to stand elsewhere; giving back removes the parcels that are empty then.
    pub(crate) fn remove(&mut self, is_done: impl Fn(i64) -> bool) {
        self.scheduled.retain(|seq| !is_done(*seq));
        for (_, seqs) in &mut self.chunks {
            seqs.retain(|seq| !is_done(*seq));
        }
    }

    /// Forgets an event with all of its parcel, which stays leased until its time is over.
    pub(crate) fn forget(&mut self, lost: i64) {
        self.scheduled.retain(|seq| *seq != lost);
        self.chunks.retain(|(_, seqs)| !seqs.contains(&lost));
    }

    /// Counts how many of these events are held before the first that is not.
    pub(crate) fn holding(&self, seqs: impl Iterator<Item = i64>) -> usize {
        let scheduled: HashSet<i64> = self.scheduled.iter().copied().collect();
        let queued: HashSet<i64> = self
            .chunks
            .iter()
            .flat_map(|(_, seqs)| seqs)
            .copied()
            .collect();
        seqs.take_while(|seq| scheduled.contains(seq) || queued.contains(seq))
            .count()
    }

    /// Returns what is left of the parcels that some of these events are in, once they are done.
    pub(crate) fn left_after(&self, is_done: impl Fn(i64) -> bool) -> Vec<ChunkRemainder> {
        self.chunks
            .iter()
            .filter(|(_, seqs)| seqs.iter().any(|seq| is_done(*seq)))
            .map(|(id, seqs)| {
                let seqs: Vec<i64> = seqs.iter().copied().filter(|seq| !is_done(*seq)).collect();
                ChunkRemainder::new(*id, &self.token, &seqs)
            })
            .collect()
    }

    /// Returns all parcels as they are held.
    pub(super) fn left(&self) -> Vec<ChunkRemainder> {
        self.chunks
            .iter()
            .map(|(id, seqs)| ChunkRemainder::new(*id, &self.token, seqs))
            .collect()
    }
}

/// What a claim took, as far as it can be seen.
#[derive(Debug)]
pub(crate) struct LeasedRows<T> {
    /// What is held, in the order in which it was taken.
    pub(crate) held: Vec<T>,
    /// Numbers of what stands elsewhere by now: finished, erased or taken over.
    pub(crate) gone: Vec<i64>,
    /// Numbers of what was not seen, although it was stored before it was queued.
    pub(crate) unseen: Vec<i64>,
    /// How many were seen without something that is stored with them.
    pub(crate) in_part: usize,
}

impl<T> From<Vec<T>> for LeasedRows<T> {
    fn from(held: Vec<T>) -> Self {
        Self {
            held,
            gone: Vec::new(),
            unseen: Vec::new(),
            in_part: 0,
        }
    }
}

impl<T> LeasedRows<T> {
    /// Tells whether all was seen that must be there.
    pub(crate) fn is_whole(&self) -> bool {
        self.unseen.is_empty() && self.in_part == 0
    }
}

/// Reads the rows of what was taken. `read` is given the token that a parked row has to have, and returns `None` for a row
/// that is not held any more.
pub(super) async fn see<T: Send>(
    conn: &mut Conn<'_>,
    taken: &Leases,
    rows: &'static Select,
    mut read: impl FnMut(&Row<'_>, Option<&str>) -> Result<Option<T>, DbError> + Send,
) -> Result<LeasedRows<T>> {
    let queued = taken.chunks.iter().flat_map(|(_, seqs)| seqs);
    let wanted: Vec<(i64, bool)> = taken
        .scheduled
        .iter()
        .map(|seq| (*seq, true))
        .chain(queued.map(|seq| (*seq, false)))
        .collect();
    let numbers: Rows<'_> = wanted.iter().map(|(seq, _)| *seq).collect();
    let mut found: HashMap<usize, Option<T>> = conn
        .select_all(rows, &numbers, |index, row| {
            let token = wanted[index].1.then_some(&*taken.token);
            Ok((index, read(row, token)?))
        })
        .await
        .step("read what was claimed")?
        .into_iter()
        .collect();
    let mut seen = LeasedRows::from(Vec::with_capacity(wanted.len()));
    for (index, (seq, _)) in wanted.into_iter().enumerate() {
        match found.remove(&index) {
            Some(Some(one)) => seen.held.push(one),
            Some(None) => seen.gone.push(seq),
            None => seen.unseen.push(seq),
        }
    }
    Ok(seen)
}

/// Reads the events that a claim took.
pub(crate) struct ReadLeasedEvents {
    pub(crate) taken: Leases,
}

static EVENTS: Select = Select::new(
    "i.seq, i.source, i.scope, i.event_id, i.event_type, i.entity_type, i.entity_id, i.source_version, i.occurred_at, \
     i.type_rank, i.content_hash, i.fingerprint, i.payload_hash, i.received_at, i.attempts, i.processing_status, \
     i.status_reason, i.bypass_equal, i.next_attempt_at, i.lease_token, p.headers, p.body, i.traceparent, i.response",
    "webhook_inbox i left join webhook_payloads p on p.seq = i.seq",
    "i.seq = {0}",
    &[Kind::Int],
);

impl Transaction for ReadLeasedEvents {
    type Output = LeasedRows<ClaimedEvent>;
    const STEP: &'static str = "read what was claimed";

    fn within(&self) -> Duration {
        WORK_WITHIN
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<LeasedRows<ClaimedEvent>> {
        let taken = &self.taken;
        let read = |row: &Row<'_>, token: Option<&str>| {
            if is_held(row, [15, 18, 19], token)? {
                claimed(row, token, taken).map(Some)
            } else {
                Ok(None)
            }
        };
        let mut events = see(conn, taken, &EVENTS, read).await?;
        let without_body = events.held.iter().filter(|event| event.body.is_none());
        events.in_part = without_body.count();
        Ok(events)
    }
}

/// Tells whether something still stands as it was claimed: under a token of its own, or untouched in its parcel. The places
/// are those of its status, of when it is due, and of its token.
pub(super) fn is_held(
    row: &Row<'_>,
    [status, due_at, own]: [usize; 3],
    token: Option<&str>,
) -> Result<bool, DbError> {
    let status = row.text(status)?;
    Ok(match token {
        Some(token) => {
            status == Status::Processing.code() && row.opt_text(own)?.as_deref() == Some(token)
        }
        None => status == Status::Received.code() && row.opt_int(due_at)?.is_none(),
    })
}

/// Reads an event with its payload, wherever it stands and whoever holds it.
pub(super) async fn event(conn: &mut Conn<'_>, seq: i64) -> Result<Option<(Status, ClaimedEvent)>> {
    let numbers: Rows<'_> = std::iter::once(seq).collect();
    let nobody = Leases::default();
    let found = conn.select_all(&EVENTS, &numbers, |_, row| {
        let status = Status::from_code(&row.text(15)?).unwrap_or(Status::Received);
        Ok((status, claimed(row, None, &nobody)?))
    });
    Ok(found.await.step("read an event")?.pop())
}

fn claimed(row: &Row<'_>, token: Option<&str>, taken: &Leases) -> Result<ClaimedEvent, DbError> {
    let position = Position {
        version: row.opt_int(7)?,
        occurred_at: row.opt_int(8)?,
        rank: row.int(9)?,
        event_id: row.text(3)?,
    };
    // Headers that somebody filled with another type: the payload cannot be read, and only this event fails.
    let headers = row.opt_text(20).ok().flatten();
    let (seq, received_at) = (row.int(0)?, row.int(13)?);
    let due_at = taken.due_at.get(&seq).copied().unwrap_or(received_at);
    Ok(ClaimedEvent {
        seq,
        source: row.text(1)?,
        scope: row.text(2)?,
        event_type: row.text(4)?,
        entity_type: row.text(5)?,
        entity_id: row.text(6)?,
        position,
        content_hash: row.opt_text(10)?,
        fingerprint: row.opt_bytes(11)?.unwrap_or_default(),
        payload_hash: row.opt_bytes(12)?.unwrap_or_default(),
        received_at,
        waited_ms: taken.claimed_at.saturating_sub(due_at).max(0),
        // A parked event's was counted by its claim.
        attempt: row.int(14)? + i64::from(token.is_none()),
        was_taken_over: taken.is_takeover
            || taken
                .answers
                .get(&seq)
                .is_some_and(|waits| waits.was_taken_over),
        waited_for: row.opt_text(16)?.as_deref().and_then(Reason::from_code),
        bypasses_equal_version: row.int(17)? != 0,
        token: token.map(str::to_owned),
        traceparent: row.opt_text(22)?,
        body: row.opt_bytes(21)?.filter(|_| headers.is_some()),
        headers: headers.unwrap_or_default(),
        private: Private::default(),
        stored_answer: row
            .opt_bytes(23)?
            .as_deref()
            .and_then(StoredAnswer::from_bytes),
    })
}
