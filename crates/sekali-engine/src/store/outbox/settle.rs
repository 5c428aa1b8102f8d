//! Records the results of send attempts and wakes the messages that waited for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::limits::NEVER_MS;
use sekali_model::reason::{Reason, Status};

use super::PREDECESSOR;
use crate::store::chunks::ChunkRemainder;
use crate::store::claim::WORKER_TIMEOUT;
use crate::store::queue::MESSAGES;

/// Maximum time before a waiting message checks its predecessor again.
const LONGEST_WAIT_MS: i64 = 60_000;

/// When a message is next due, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextAttempt {
    /// After this delay.
    In(i64),
    /// At this time on the database's clock, but after a minute at the latest.
    At(i64),
}

/// A message's new state, after an attempt or when it must wait for its predecessor.
#[derive(Clone, Debug)]
pub(crate) struct SettledMessage {
    pub(crate) seq: i64,
    pub(crate) token: Option<String>,
    /// Set if later messages may be waiting for this one.
    pub(crate) order_key: Option<i64>,
    pub(crate) status: Status,
    pub(crate) reason: Option<Reason>,
    pub(crate) message: Option<String>,
    pub(crate) http_status: Option<u16>,
    /// When to try again, if the status is pending.
    pub(crate) again: Option<NextAttempt>,
    /// The attempt number, or `None` if no attempt was made.
    pub(crate) attempt: Option<i64>,
    /// The number of attempts that count toward the retry limit.
    pub(crate) attempts: i64,
    pub(crate) duration_us: i64,
    /// When this was decided. It may be recorded a moment later.
    pub(crate) decided_at: Instant,
    /// The fencing token, if a worker pulled the message. It is the id of the existing attempt row.
    pub(crate) fence: Option<i64>,
}

impl SettledMessage {
    /// Returns the value for `next_attempt_at`. A dead letter is never due.
    fn due_at(&self, now_ms: i64) -> Option<i64> {
        match (self.status, self.again) {
            (Status::DeadLetter, _) => Some(NEVER_MS),
            (_, Some(NextAttempt::In(delay))) => Some(now_ms.saturating_add(delay)),
            (_, Some(NextAttempt::At(at))) => Some(at.min(now_ms.saturating_add(LONGEST_WAIT_MS))),
            (_, None) => None,
        }
    }
}

static SETTLE: Update = Update::new(
    "webhook_outbox",
    "processing_status = {2}, status_reason = {3}, error_message = {4}, http_status = {5}, processed_at = {6}, \
     next_attempt_at = {7}, attempts = {8}, lease_until = null, lease_token = null",
    "seq = {0} and ((lease_token = {1} and processing_status = 'processing') \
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

/// Completes an existing attempt row.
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

/// The number of successors that a finished message wakes. Each of them wakes more when it finishes.
const WAKE_LIMIT: i64 = 64;

/// Parameters: order key, message `seq`, limit.
static SUCCESSORS: Select = Select::new(
    "seq",
    "webhook_outbox",
    "order_key = {0} and seq > {1}",
    &[Kind::Int, Kind::Int, Kind::Int],
)
.reading("seq", 2, "webhook_outbox_order");

static WAKE: Update = Update::new(
    "webhook_outbox",
    "next_attempt_at = {1}",
    "seq = {0} and processing_status = 'received' and next_attempt_at > {1}",
    &[Kind::Int, Kind::Int],
);

/// Wakes the successors of finished messages, which are given as `(order key, seq)`.
pub async fn wake(conn: &mut Conn<'_>, done: &[(i64, i64)], now_ms: i64) -> Result<()> {
    const STEP: &str = "wake messages";
    let mut rows = ValueRows::with_capacity(3, done.len());
    for (key, seq) in done {
        rows.push([(*key).into(), (*seq).into(), WAKE_LIMIT.into()]);
    }
    let next: BTreeSet<i64> = conn
        .select_all(&SUCCESSORS, &rows, |_, row| row.get("seq"))
        .await
        .step(STEP)?
        .into_iter()
        .collect();
    let mut rows = ValueRows::with_capacity(2, next.len());
    for seq in next {
        rows.push([seq.into(), now_ms.into()]);
    }
    conn.change(BulkWrite::update(&WAKE, rows))
        .await
        .step(STEP)
        .map(drop)
}

/// Checks the predecessors of newly scheduled messages again. A predecessor that finishes while its follower is still
/// leased cannot wake it, and the follower would sleep for a minute.
async fn shorten_waits(conn: &mut Conn<'_>, settled: &[SettledMessage], now_ms: i64) -> Result<()> {
    const SOON_MS: i64 = 1000;
    const RECENT_MS: i64 = 5000;
    let waiting: Vec<(i64, i64)> = settled
        .iter()
        .filter(|message| message.reason == Some(Reason::WaitingForMessage))
        .filter_map(|message| Some((message.order_key?, message.seq)))
        .collect();
    let mut rows = ValueRows::with_capacity(4, waiting.len());
    for (key, seq) in &waiting {
        rows.push([(*key).into(), (*seq).into(), 1.into(), 1.into()]);
    }
    let sleeping = conn.select_all(&PREDECESSOR, &rows, |index, row| {
        let sleeps = match row.get("processing_status")? {
            Some(Status::Received | Status::Failed) => row
                .get::<Option<i64>>("next_attempt_at")?
                .is_some_and(|due_at| due_at > now_ms),
            // An older dead letter was known when its follower was scheduled, so it blocks.
            Some(Status::DeadLetter) => row
                .get::<Option<i64>>("processed_at")?
                .is_some_and(|ended_at| ended_at < now_ms - RECENT_MS),
            _ => false,
        };
        Ok(sleeps.then_some(waiting[index].1))
    });
    let may_sleep: BTreeSet<i64> = sleeping
        .await
        .step(SettleMessages::STEP)?
        .into_iter()
        .flatten()
        .collect();
    let mut sooner = ValueRows::with_capacity(2, 0);
    for (_, seq) in waiting.iter().filter(|(_, seq)| !may_sleep.contains(seq)) {
        sooner.push([(*seq).into(), (now_ms + SOON_MS).into()]);
    }
    conn.change(BulkWrite::update(&WAKE, sooner))
        .await
        .step(SettleMessages::STEP)
        .map(drop)
}

/// Saves the new states of messages. Skips those whose lease was taken over, since the new holder sends them again.
#[derive(Clone)]
pub(crate) struct SettleMessages {
    pub(crate) settled: Arc<[SettledMessage]>,
    /// The remainders of their chunks.
    pub(crate) left: Vec<ChunkRemainder>,
    pub(crate) lease_ms: i64,
}

impl SettleMessages {
    /// Runs the transaction, and returns whether all leases were still held.
    ///
    /// If an event was erased during its send, the answer may quote what is gone. Attempts are append-only, so the transaction
    /// then rolls back, and is repeated without those texts.
    pub(crate) async fn save(mut self, store: &Store) -> Result<bool> {
        loop {
            let seq = match store.write(self.clone()).await {
                Err(Error::LostLease { seq }) => seq,
                written => return written,
            };
            let mut erased = store.read(ErasedWithText(self.settled.clone())).await?;
            erased.insert(seq);
            for settled in Arc::make_mut(&mut self.settled) {
                settled.message.take_if(|_| erased.contains(&settled.seq));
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
    const STEP: &'static str = "settle messages";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut rows = ValueRows::with_capacity(9, self.settled.len());
        let mut attempts = ValueRows::with_capacity(8, self.settled.len());
        let mut ended = ValueRows::with_capacity(6, 0);
        let mut finished = Vec::new();
        for settled in &*self.settled {
            let (status, reason) = (Value::Text(settled.status.code()), settled.reason);
            let reason = Value::from(reason.map(Reason::code));
            let is_done = !settled.status.is_pending();
            let waited_ms = i64::try_from(settled.decided_at.elapsed().as_millis()).unwrap_or(0);
            // A test's clock stands still.
            let ended_at = conn.manual_time().unwrap_or(now - waited_ms);
            let http_status = Value::from(settled.http_status.map(i64::from));
            let message = Value::from(settled.message.as_deref());
            rows.push([
                settled.seq.into(),
                settled.token.as_deref().into(),
                status,
                reason,
                message,
                http_status,
                is_done.then_some(ended_at).into(),
                settled.due_at(now).into(),
                settled.attempts.into(),
            ]);
            let took = Value::from(settled.duration_us);
            if let Some(fence) = settled.fence {
                ended.push([fence.into(), took, status, reason, http_status, message]);
            } else if let Some(attempt) = settled.attempt {
                let started_at = ended_at.saturating_sub(settled.duration_us / 1000);
                attempts.push([
                    settled.seq.into(),
                    attempt.into(),
                    started_at.into(),
                    took,
                    status,
                    reason,
                    http_status,
                    message,
                ]);
            }
            if let (Some(key), true) = (settled.order_key, is_done) {
                finished.push((key, settled.seq));
            }
        }
        let [kept, done] = MESSAGES
            .chunks
            .keep(&self.left, Some(now.saturating_add(self.lease_ms)));
        let changes = [
            BulkWrite::update(&SETTLE, rows),
            kept,
            done,
            BulkWrite::insert(&ATTEMPTS, attempts),
            BulkWrite::update(&FINISH_ATTEMPT, ended),
        ];
        let changed = conn.change_all(&changes).await.step(Self::STEP)?;
        // An erasure takes the lease, so the usual path need not look for one.
        if changed[0] != self.settled.len() as u64
            && let Some(&seq) = ErasedWithText(self.settled.clone())
                .run(conn)
                .await?
                .first()
        {
            return Err(Error::LostLease { seq });
        }
        // Runs after the writes above, which may have scheduled the messages to wake.
        wake(conn, &finished, now).await?;
        shorten_waits(conn, &self.settled, now).await?;
        let held = [self.settled.len() as u64, self.left.len() as u64];
        Ok([changed[0], changed[1] + changed[2]] == held)
    }
}

#[cfg(test)]
mod tests {
    use sekali_db::{Database, Setup, Store, StoreSettings};
    use sekali_model::clock::Clock;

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
                again: Some(NextAttempt::In(60_000)),
                attempt: None,
                attempts: 0,
                duration_us: 0,
                decided_at: Instant::now(),
                fence: None,
            };
            store
                .write(SettleMessages {
                    settled: [follower].into(),
                    left: Vec::new(),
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
