//! Records the results of send attempts and wakes the messages that waited for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::reason::{Reason, Status};

use super::predecessor::PREDECESSOR;
use super::repeats::discard_failed_repeats;
use super::settle_alone::SettleAlone;
use super::settled_message::SettledMessage;
use super::states::record_handled_states;
use crate::store::chunks::ChunkRemainder;
use crate::store::queue::MESSAGES;
use crate::store::timeout::WORKER_TIMEOUT;

/// Saves a message's new state and ends its lease, but only if the lease still holds.
///
/// `{1}` is the token of a message that is leased individually. A message in a chunk has no token.
/// It must still be `received` without a due time, which is no longer true once another claim has
/// broken up the chunk.
static SAVE_STATE: Update = Update::new(
    "webhook_outbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, http_status = {5}, processed_at = {6}, \
     next_attempt_at = {7}, attempts = {8}, lease_until = null, lease_holder = null",
    "seq = {0} and ((lease_holder = {1} and processing_status = 'processing') \
     or ({1} is null and processing_status = 'received' and next_attempt_at is null))",
    &[
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Key,
        Kind::Text,
        Kind::Int,
        Kind::Int,
        Kind::Int,
        Kind::Int,
    ],
);

/// Records attempts in their messages' histories.
pub(crate) static ATTEMPTS: Insert = Insert::new(
    "webhook_outbox_attempts",
    &[
        ("message_seq", Kind::Int),
        ("attempt", Kind::Int),
        ("started_at", Kind::Int),
        ("duration_us", Kind::Int),
        ("status", Kind::Key),
        ("reason", Kind::Key),
        ("http_status", Kind::Int),
        ("message", Kind::Text),
    ],
    OnConflict::Fail,
);

/// Completes the attempt row that was inserted when a worker pulled the message.
static FINISH_ATTEMPT: Update = Update::new(
    "webhook_outbox_attempts",
    "duration_us = {1}, status = {2}, reason = {3}, http_status = {4}, message = {5}",
    "id = {0}",
    &[
        Kind::Int,
        Kind::Int,
        Kind::Key,
        Kind::Key,
        Kind::Int,
        Kind::Text,
    ],
);

/// The number of successors that a finished message wakes.
/// Each of them wakes more when it finishes.
const WAKE_LIMIT: i64 = 64;

/// Finds the next messages with the same order key.
///
/// Parameters: order key, message `seq`, limit.
static SUCCESSORS: Select = Select::new(
    "seq",
    "webhook_outbox",
    "order_key = {0} and seq > {1}",
    &[Kind::Int, Kind::Int, Kind::Int],
)
.reading("seq", 2, "webhook_outbox_order");

/// Makes a waiting message due earlier, at `{1}`.
/// It never delays a message, and leaves a failed one to its backoff.
static WAKE: Update = Update::new(
    "webhook_outbox",
    "next_attempt_at = {1}",
    "seq = {0} and processing_status = 'received' and next_attempt_at > {1}",
    &[Kind::Int, Kind::Int],
);

/// Wakes the successors of finished messages, which are given as `(order key, seq)`.
pub async fn wake(conn: &mut Conn<'_>, finished: &[(i64, i64)], now_ms: i64) -> Result<()> {
    const STEP: &str = "wake messages";
    let mut rows = ValueRows::with_capacity(3, finished.len());
    for (order_key, seq) in finished {
        rows.push([(*order_key).into(), (*seq).into(), WAKE_LIMIT.into()]);
    }
    let successors: BTreeSet<i64> = conn
        .select_all(&SUCCESSORS, &rows, |_, row| row.get("seq"))
        .await
        .step(STEP)?
        .into_iter()
        .collect();
    wake_seqs(conn, successors.into_iter(), now_ms).await
}

/// Makes waiting messages due now.
pub(crate) async fn wake_seqs(
    conn: &mut Conn<'_>,
    seqs: impl ExactSizeIterator<Item = i64>,
    now_ms: i64,
) -> Result<()> {
    let mut rows = ValueRows::with_capacity(2, seqs.len());
    for seq in seqs {
        rows.push([seq.into(), now_ms.into()]);
    }
    conn.change(BulkWrite::update(&WAKE, rows))
        .await
        .step("wake messages")
        .map(drop)
}

/// Checks again the predecessors of the messages that have just begun to wait, and shortens the
/// waits that may be needless.
///
/// A predecessor that finishes while its successor is still leased cannot wake it, and the
/// successor would sleep for a minute. So a message keeps its long wait only if its predecessor is
/// certain to block it for now. The others are due in a second.
///
/// Example: the relay claims message 2, and sees that message 1 is being sent. Message 1 is
/// accepted before the wait of 2 is saved, so it wakes nothing. This check finds 1 processed, and 2
/// is tried after a second.
async fn shorten_waits(conn: &mut Conn<'_>, settled: &[SettledMessage], now_ms: i64) -> Result<()> {
    const SOON_MS: i64 = 1000;
    const RECENT_MS: i64 = 5000;

    let waiting: Vec<(i64, i64)> = settled
        .iter()
        .filter(|message| message.reason == Some(Reason::WaitingForMessage))
        .filter_map(|message| Some((message.order_key?, message.seq)))
        .collect();
    // The last two parameters ask for one predecessor, which may be a dead letter.
    let mut rows = ValueRows::with_capacity(4, waiting.len());
    for (order_key, seq) in &waiting {
        rows.push([(*order_key).into(), (*seq).into(), 1.into(), 1.into()]);
    }

    let blocked = conn.select_all(&PREDECESSOR, &rows, |index, row| {
        let is_blocked = match row.get("processing_status")? {
            // The predecessor is not due yet, and wakes its successors when it finishes.
            Some(Status::Received | Status::Failed) => row
                .get::<Option<i64>>("next_attempt_at")?
                .is_some_and(|due_at_ms| due_at_ms > now_ms),
            // The relay knew of an older dead letter when it decided that the successor must wait,
            // so that dead letter blocks.
            Some(Status::DeadLetter) => row
                .get::<Option<i64>>("processed_at")?
                .is_some_and(|ended_at_ms| ended_at_ms < now_ms - RECENT_MS),
            _ => false,
        };
        let (_, seq) = waiting[index];
        Ok(if is_blocked { Some(seq) } else { None })
    });
    let blocked: BTreeSet<i64> = blocked
        .await
        .step(SettleMessages::STEP)?
        .into_iter()
        .flatten()
        .collect();

    let mut sooner = ValueRows::with_capacity(2, 0);
    for (_, seq) in &waiting {
        if !blocked.contains(seq) {
            sooner.push([(*seq).into(), (now_ms + SOON_MS).into()]);
        }
    }
    conn.change(BulkWrite::update(&WAKE, sooner))
        .await
        .step(SettleMessages::STEP)
        .map(drop)
}

/// Saves the new states of messages.
/// Skips those whose lease was taken over, since the new holder sends them again.
#[derive(Clone)]
pub(crate) struct SettleMessages {
    pub(crate) settled: Arc<[SettledMessage]>,
    /// The remainders of the messages' chunks. Their leases are extended by `lease_ms` from now.
    pub(crate) remainders: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

impl SettleMessages {
    /// Runs the transaction, and returns whether all leases were still held.
    ///
    /// If an event was erased while its message was being sent, the destination's answer may quote
    /// the erased data. Attempt rows are append-only, so such a text must never be written. The
    /// transaction then rolls back with [`Error::LostLease`], and is repeated without the texts of
    /// those messages.
    pub(crate) async fn save(mut self, store: &Store) -> Result<bool> {
        if store.has_native_statements()
            && let Some(alone) = SettleAlone::of(&self.settled, &self.remainders)
            && let Some(was_held) = store.report_autocommit(alone).await?
        {
            return Ok(was_held);
        }

        loop {
            let seq = match store.write(self.clone()).await {
                Err(Error::LostLease { seq }) => seq,
                written => return written,
            };

            let mut erased = store.read(ErasedWithText(self.settled.clone())).await?;
            erased.insert(seq);
            for settled in Arc::make_mut(&mut self.settled) {
                if erased.contains(&settled.seq) {
                    settled.message = None;
                }
            }
        }
    }
}

/// Finds the messages whose result has a text, and whose event is erased.
struct ErasedWithText(Arc<[SettledMessage]>);

impl Transaction for ErasedWithText {
    type Output = BTreeSet<i64>;
    const STEP: &'static str = SettleMessages::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        static ERASED: Select = Select::new(
            "o.seq",
            "webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq",
            "o.seq = {0} and i.processing_status = 'erased'",
            &[Kind::Int],
        );
        let with_text = self.0.iter().filter(|settled| settled.message.is_some());
        let rows: ValueRows<'_> = with_text.map(|settled| settled.seq).collect();
        let erased = conn.select_all(&ERASED, &rows, |_, row| row.get("seq"));
        Ok(BTreeSet::from_iter(erased.await.step(Self::STEP)?))
    }
}

impl Transaction for SettleMessages {
    /// Whether all leases were still held.
    type Output = bool;
    const STEP: &'static str = SettleAlone::STEP;

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut rows = ResultRows::with_capacity(self.settled.len());
        for settled in &*self.settled {
            // The attempt ended a moment before this transaction.
            // A test's manual clock has not moved since.
            let waited_ms = i64::try_from(settled.decided_at.elapsed().as_millis()).unwrap_or(0);
            let ended_at_ms = conn.manual_time().unwrap_or(now_ms - waited_ms);
            rows.push(settled, ended_at_ms, now_ms);
        }

        let until_ms = now_ms.saturating_add(self.lease_ms);
        let [shrink_chunks, delete_chunks] = MESSAGES
            .chunks
            .shrink_or_delete(&self.remainders, Some(until_ms));
        let changes = [
            BulkWrite::update(&SAVE_STATE, rows.states),
            shrink_chunks,
            delete_chunks,
            BulkWrite::insert(&ATTEMPTS, rows.new_attempts),
            BulkWrite::update(&FINISH_ATTEMPT, rows.pulled_attempts),
        ];
        let counts = conn.change_all(&changes).await.step(Self::STEP)?;
        let holds_all_messages = counts[0] == self.settled.len() as u64;
        let holds_all_chunks = counts[1] + counts[2] == self.remainders.len() as u64;

        // An erasure ends the message's lease.
        // So there is no need to look for erasures if all leases held.
        if !holds_all_messages {
            let erased = ErasedWithText(self.settled.clone()).run(conn).await?;
            if let Some(&seq) = erased.first() {
                return Err(Error::LostLease { seq });
            }
        }

        discard_failed_repeats(conn, &rows.dead_letters).await?;
        let states = self.settled.iter();
        let states = states.filter_map(|settled| Some((settled.seq, settled.state.as_ref()?)));
        record_handled_states(conn, &Vec::from_iter(states), now_ms).await?;

        // This must follow the writes above, which may have scheduled the messages to wake.
        wake(conn, &rows.finished, now_ms).await?;
        shorten_waits(conn, &self.settled, now_ms).await?;
        Ok(holds_all_messages && holds_all_chunks)
    }
}

/// The rows that [`SettleMessages`] writes.
struct ResultRows<'m> {
    /// For [`SAVE_STATE`].
    states: ValueRows<'m>,
    /// For [`ATTEMPTS`].
    new_attempts: ValueRows<'m>,
    /// For [`FINISH_ATTEMPT`].
    pulled_attempts: ValueRows<'m>,
    /// The `(order key, seq)` of each finished message that may have successors.
    finished: Vec<(i64, i64)>,
    /// The `seq` of each message that has become a dead letter.
    dead_letters: Vec<i64>,
}

impl<'m> ResultRows<'m> {
    fn with_capacity(messages: usize) -> Self {
        Self {
            states: ValueRows::with_capacity(9, messages),
            new_attempts: ValueRows::with_capacity(8, messages),
            pulled_attempts: ValueRows::with_capacity(6, 0),
            finished: Vec::new(),
            dead_letters: Vec::new(),
        }
    }

    /// Adds a message's new state and, if an attempt was made, that attempt.
    fn push(&mut self, settled: &'m SettledMessage, ended_at_ms: i64, now_ms: i64) {
        let status = Value::Text(settled.status.code());
        let reason = Value::from(settled.reason.map(Reason::code));
        let http_status = Value::from(settled.http_status.map(i64::from));
        let message = Value::from(settled.message.as_deref());
        let is_finished = !settled.status.is_pending();
        let processed_at_ms = if is_finished { Some(ended_at_ms) } else { None };

        self.states.push([
            settled.seq.into(),
            settled.token.as_deref().into(),
            status,
            reason,
            message,
            http_status,
            processed_at_ms.into(),
            settled.due_at_ms(now_ms).into(),
            settled.attempts.into(),
        ]);

        let duration_us = Value::from(settled.duration_us);
        if let Some(fence) = settled.fence {
            self.pulled_attempts.push([
                fence.into(),
                duration_us,
                status,
                reason,
                http_status,
                message,
            ]);
        } else if let Some(attempt) = settled.attempt {
            let started_at_ms = ended_at_ms.saturating_sub(settled.duration_us / 1000);
            self.new_attempts.push([
                settled.seq.into(),
                attempt.into(),
                started_at_ms.into(),
                duration_us,
                status,
                reason,
                http_status,
                message,
            ]);
        }

        if is_finished && let Some(order_key) = settled.order_key {
            self.finished.push((order_key, settled.seq));
        }
        if settled.status == Status::DeadLetter {
            self.dead_letters.push(settled.seq);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use sekali_db::{Database, Setup, Store, StoreSettings};
    use sekali_model::clock::Clock;

    use super::super::NextAttempt;
    use super::*;

    #[tokio::test]
    async fn a_message_whose_predecessor_ended_meanwhile_does_not_sleep_for_a_minute() {
        for (predecessor, due_at) in [
            ("'processed', null", 1000),
            ("'dead_letter', 99999", 1000),
            ("'failed', 30000", 60_000),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("test.db");
            let mut settings = StoreSettings::serving(Database::Sqlite(file.clone()));
            settings.clock = Clock::manual(0);
            let store = Store::open(settings).await.unwrap();

            let sql = format!(
                "insert into webhook_outbox (nonce, destination, inbox_seq, effect, order_key, bytes, created_at, \
                 processing_status, next_attempt_at) \
                 values ('a', 'd', 1, 'e', 7, 0, 0, {predecessor}), ('b', 'd', 2, 'e', 7, 0, 0, 'received', null)"
            );
            store.write(Setup { sql }).await.unwrap();

            let follower = SettledMessage {
                seq: 2,
                token: None,
                order_key: Some(7),
                status: Status::Received,
                reason: Some(Reason::WaitingForMessage),
                message: None,
                http_status: None,
                next_attempt: Some(NextAttempt::In(60_000)),
                attempt: None,
                attempts: 0,
                duration_us: 0,
                decided_at: Instant::now(),
                fence: None,
                state: None,
            };
            store
                .write(SettleMessages {
                    settled: [follower].into(),
                    remainders: Vec::new(),
                    lease_ms: 0,
                })
                .await
                .unwrap();

            let sql = "select next_attempt_at from webhook_outbox where seq = 2";
            let found = rusqlite::Connection::open(file)
                .unwrap()
                .query_row(sql, [], |row| row.get(0));
            assert_eq!(found, Ok(due_at));
        }
    }
}
