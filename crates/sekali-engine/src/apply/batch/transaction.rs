//! The apply transaction: the effects, entity positions, attempt rows and inbox statuses of a batch
//! commit together.
//!
//! Entities and shared rows are locked first, in key order. Each event is then compared with its
//! entity's state after the previous event. On a networked database, the writes of independent
//! events share a round trip.
//!
//! # If one event fails
//!
//! If an effect fails, [`Apply`] returns the error, and the whole transaction is rolled back. The
//! worker then runs the events again, usually with [`BatchOptions::uses_savepoints`]. This time
//! only the faulty event is rolled back, and the others commit. It is returned in
//! [`BatchResult::rolled_back`], and the worker schedules its retry or makes it a dead letter in
//! another transaction. If savepoints cannot help, as after a timeout, the worker runs each event
//! that may be at fault alone.
//!
//! A write that misses a row which it needs is such a failure too, but its event then waits for the
//! row.
//!
//! An event causes no rollback if it is stopped before its first write, because it waits for an
//! earlier version, or has a value that its column cannot store. Its status, `received` or
//! `dead_letter`, commits with the others.
//!
//! # Limits
//!
//! A transaction has at most `Limits::apply_len` events. It starts no further event once
//! [`Apply::budget`] or [`Apply::effects_budget`] is used up, and commits those that it has. The
//! first event always runs. The rest stay leased.
//!
//! SQLite has one writer, so deliveries wait for the end of an apply transaction. The budget there
//! is `Limits::apply_budget`, 20 ms by default. A statement that takes longer than that while
//! deliveries wait is interrupted, and its event is retried.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{DbErrorKind, Error, Result, StepContext as _};
use sekali_db::{Conn, StatementBatch, Transaction};
use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::reason::Reason;
use sekali_sources::{Effect, Sources};

use super::outcome::{EventOutcome, RolledBack};
use super::{Batch, BatchOptions};
use crate::apply::decide::settlement::encode_answers;
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::SchemaChecks;
use crate::apply::side_paths::closed::mark_closed_by_other;
use crate::apply::write::APPLY_STEP;
use crate::queue::claims::{RelayHandover, RelayReservation};
use crate::store::{AttemptResults, LeasedMessage, Leases, write_messages};

/// The time allowed for Sekali's own statements in one transaction, including lock waits.
const OWN_STATEMENTS_TIMEOUT: Duration = Duration::from_secs(10);

/// The transaction that applies a range of a worker's events.
pub(crate) struct Apply {
    pub(crate) events: Arc<[MatchedEvent]>,
    /// The part of `events` that is this batch. Indexes in results and errors count from its start.
    pub(crate) range: Range<usize>,
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) schema_checks: Arc<SchemaChecks>,
    /// All leases of the worker, including those on these events.
    pub(crate) leases: Leases,
    pub(crate) options: BatchOptions,
    /// After this time the transaction starts no more events.
    pub(crate) budget: Duration,
    /// Like `budget`, but counts only the time spent on effects.
    pub(crate) effects_budget: Duration,
    /// The duration for which unfinished chunks stay leased.
    pub(crate) lease_ms: i64,
    /// The longest timeout of any effect, since effects can override the default.
    pub(crate) longest_effect: Duration,
    /// The destinations that receive each entity's messages in order.
    pub(crate) in_order: Arc<HashSet<Arc<str>>>,
    /// Set if this process has a relay, to which new messages can be handed over in memory.
    pub(crate) relay: Option<RelayHandover>,
    /// A time before the transaction began.
    pub(crate) created_at: Instant,
}

/// The result of a committed transaction.
pub(crate) struct BatchResult {
    /// The events whose new status is committed, in order: applied events, dead letters, and events
    /// that the order makes wait. Events beyond the budget are neither here nor in `rolled_back`.
    pub(crate) done: Vec<EventOutcome>,
    /// The events that failed in their savepoints.
    /// They are still leased, and their failures are not recorded yet.
    pub(crate) rolled_back: Vec<RolledBack>,
    /// The answers for synchronous senders, by `seq`.
    pub(crate) answers: Vec<(i64, StoredAnswer)>,
    /// Whether there are messages for a relay to claim.
    pub(crate) has_messages: bool,
    /// The messages that go straight to the relay of this process.
    pub(crate) handed: Vec<HandedChunk>,
    /// Whether waiting events became due.
    pub(crate) has_woken: bool,
    /// A description of each message that could not be built, for the log.
    pub(crate) message_errors: Vec<String>,
    /// How long the effects took.
    pub(crate) took: Duration,
}

/// The new messages for one destination, written under the relay's lease.
pub(crate) struct HandedChunk {
    pub(crate) reservation: RelayReservation,
    /// The chunk's id, and the `seq`s of its messages.
    pub(crate) chunk: (i64, Vec<i64>),
    /// `None` if the relay has to read the messages from the outbox.
    pub(crate) messages: Option<Vec<LeasedMessage>>,
}

impl Transaction for Apply {
    /// `None` if the transaction has only stored the owner of a table, and applied no event.
    /// The caller has to run it again.
    type Output = Option<BatchResult>;
    const STEP: &'static str = APPLY_STEP;

    fn within(&self) -> Duration {
        // The last event can start just before the budget ends.
        self.budget + self.longest_effect + OWN_STATEMENTS_TIMEOUT
    }

    fn statement_timeout(&self) -> Duration {
        // The margin lets Sekali's own statements wait for a lock, however short the effects' limit
        // is.
        self.longest_effect + OWN_STATEMENTS_TIMEOUT / 2
    }

    fn runs_only_own_statements(&self) -> bool {
        let events = &self.events[self.range.clone()];
        let mut effects = events.iter().flat_map(|matched| &matched.source.effects);
        !self.options.uses_savepoints && !effects.any(Effect::runs_user_code)
    }

    fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        self.events[self.range.clone()]
            .iter()
            .flat_map(|matched| {
                matched
                    .plans
                    .iter()
                    .map(|(effect, _)| &matched.source.effects[*effect])
            })
            .flat_map(Effect::statement_batches)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<BatchResult>> {
        let started = Instant::now();
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let batch_events = &self.events[self.range.clone()];

        // Values are converted by cached column types.
        // `confirm` below checks that those were still right.
        let table_watch = &self.schema_checks.tables;
        let tables = self.schema_checks.tables_of(batch_events);
        let changes_at_start = table_watch.begin(conn, &tables).await.step(Self::STEP)?;
        if self.schema_checks.is_unchecked(batch_events) {
            return Ok(None);
        }

        let mut events = Vec::with_capacity(batch_events.len());
        for matched in batch_events {
            events.push(EventWithValues::of(conn, self.sources.tables(), matched).await?);
        }
        let order_events: Vec<_> = events.iter().map(|event| &event.for_order).collect();

        // The first event that ever writes a table decides who owns its rows. Other writers of the
        // table wait until that is committed, so it is committed at once, before any slow effect.
        // SQLite has no other writers to hold up.
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now_ms);
        if !conn.is_local() && loader.claim_owners(conn, &order_events).await? {
            return Ok(None);
        }

        loader.lock_batch(conn, &order_events).await?;
        let mut batch = Batch::begin(self.options, conn, &events, loader, now_ms).await?;
        batch.read_guards(conn).await?;

        for index in 0..batch_events.len() {
            let is_out_of_time =
                started.elapsed() >= self.budget || batch.writes.took() >= self.effects_budget;
            if index > 0 && is_out_of_time {
                break;
            }
            batch.process(conn, index).await?;
        }
        batch.flush(conn).await?;

        // If one of the tables was altered meanwhile, this fails, and the transaction runs again
        // with the new types.
        table_watch
            .confirm(conn, &tables, changes_at_start)
            .await
            .step(Self::STEP)?;
        self.write_results(conn, batch, now_ms).await.map(Some)
    }
}

impl Apply {
    /// Writes to Sekali's own tables what a batch has done, after its effects have run.
    ///
    /// Fails with [`Error::LostLease`] if another worker has taken over one of the events.
    /// The effects are then rolled back too.
    async fn write_results(
        &self,
        conn: &mut Conn<'_>,
        batch: Batch<'_>,
        now_ms: i64,
    ) -> Result<BatchResult> {
        let events = &self.events[self.range.clone()];
        let done_seqs: HashSet<i64> = batch
            .done
            .iter()
            .map(|outcome| events[outcome.index].event.seq)
            .collect();

        let answers = batch.answers();
        let encoded_answers = encode_answers(&answers);
        let delivery_answers = batch.delivery_answers(&self.leases, &answers);

        let message_rows = batch.messages.rows(&self.in_order);
        let mut written = write_messages(conn, &message_rows, now_ms)
            .await
            .map_err(blame_refused_message)?;

        // If this process's relay can take a chunk of messages, the chunk is stored under the
        // relay's lease, and handed over in memory after the commit. Any other chunk is queued for
        // a relay to claim.
        let mut queued = Vec::new();
        let mut reserved = Vec::new();
        for chunk in std::mem::take(&mut written.chunks) {
            let (destination, seqs) = chunk.content();
            let reserve =
                |relay: &RelayHandover| relay.reserve(destination, seqs.len(), self.created_at);
            match self.relay.as_ref().and_then(reserve) {
                Some(reservation) => reserved.push((chunk, reservation)),
                None => queued.push(chunk),
            }
        }
        let leased: Vec<_> = reserved
            .iter()
            .map(|(chunk, reservation)| (chunk, &reservation.lease))
            .collect();

        let mut row_keys = Vec::new();
        for outcome in &batch.done {
            row_keys.extend(events[outcome.index].row_keys());
        }

        // The events that are not in `done` stay in their chunks, under a renewed lease.
        let results = AttemptResults {
            row_keys: &row_keys,
            stored_answers: &encoded_answers,
            answers: &delivery_answers,
            messages: &queued,
            handed_over: &leased,
            status_updates: batch.unsaved_statuses().collect(),
            attempts: &batch.attempts,
            entities: Some(&batch.loader.snapshot.entities),
            origins: &batch.loader.changed(),
            positions: batch.unsaved_positions(),
            remainders: &self.leases.remainders_after(|seq| done_seqs.contains(&seq)),
            until_ms: now_ms.saturating_add(self.lease_ms),
        };
        let chunk_ids = results.write(conn, now_ms).await?;
        mark_closed_by_other(conn, &self.sources, events, &batch.attempts).await?;

        let handed = reserved
            .into_iter()
            .zip(chunk_ids)
            .map(|((chunk, reservation), id)| {
                let (destination, seqs) = chunk.content();
                HandedChunk {
                    reservation,
                    chunk: (id, seqs.to_vec()),
                    messages: batch
                        .messages
                        .for_relay(destination, &message_rows, &written),
                }
            });
        Ok(BatchResult {
            handed: handed.collect(),
            answers,
            has_messages: !queued.is_empty(),
            has_woken: batch.woken > 0,
            message_errors: batch.messages.problems(),
            took: batch.writes.took(),
            rolled_back: batch.rolled_back,
            done: batch.done,
        })
    }
}

/// Turns an outbox row that the database refused into a failure of all events of the batch.
/// Other errors are returned unchanged.
///
/// After an error of the store, the same batch would be retried forever.
/// After this failure, the worker runs each event alone, so only the event with that message fails.
fn blame_refused_message(error: Error) -> Error {
    match error {
        Error::Store { source, .. }
            if source.kind().refuses_row() || source.kind() == DbErrorKind::Other =>
        {
            let message = storable(&format!("write messages: {source}"));
            Error::Together {
                places: Vec::new(),
                failure: Failure {
                    reason: Reason::EffectFailed,
                    message,
                    is_permanent: false,
                    retry_after: None,
                },
            }
        }
        other => other,
    }
}
