//! The apply transaction: effects, entity positions, attempt rows and inbox marks of a batch commit together.
//!
//! Entities and shared rows are locked first, in key order. Each event is then compared with its entity's state after the previous
//! one. On a networked database, the writes of independent events share a round trip.
//!
//! A failing effect rolls the whole transaction back. The worker then runs it again with a savepoint per event.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{DbErrorKind, Error, Result, StepContext as _};
use sekali_db::{Conn, StatementBatch, Transaction};
use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::reason::Reason;

use super::outcome::{EventOutcome, RolledBack};
use super::{Batch, BatchOptions};
use crate::apply::decide::settlement::encode_answers;
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader};
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::SchemaChecks;
use crate::apply::write::APPLY_STEP;
use crate::queue::claims::{RelayHandover, RelayReservation};
use crate::sources::effect::Effect;
use crate::sources::source::Sources;
use crate::store::{AttemptResults, LeasedMessage, Leases, write_messages};

/// The time allowed for Sekali's own statements in one transaction, including lock waits.
const OWN_STATEMENTS_TIMEOUT: Duration = Duration::from_secs(10);

/// Applies a range of prepared events.
pub(crate) struct Apply {
    pub(crate) events: Arc<[MatchedEvent]>,
    pub(crate) range: Range<usize>,
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) fits: Arc<SchemaChecks>,
    pub(crate) indexes_row_keys: bool,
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
    pub(crate) relay: Option<RelayHandover>,
    /// A time before the transaction began.
    pub(crate) created_at: Instant,
}

/// The result of a committed transaction.
pub(crate) struct BatchResult {
    /// The finished events, in order. Events beyond the budget are neither here nor in `rolled_back`.
    pub(crate) done: Vec<EventOutcome>,
    /// The events that failed. They are still leased.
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
    pub(crate) chunk: (i64, Vec<i64>),
    pub(crate) messages: Option<Vec<LeasedMessage>>,
}

impl Transaction for Apply {
    /// `None` if it has only stored the owner of a table, and has to run again.
    type Output = Option<BatchResult>;
    const STEP: &'static str = APPLY_STEP;

    fn within(&self) -> Duration {
        // The last event can start just before the budget ends.
        self.budget + self.longest_effect + OWN_STATEMENTS_TIMEOUT
    }

    fn statement_timeout(&self) -> Duration {
        // The margin lets Sekali's own statements wait for a lock, however short the effects' limit is.
        self.longest_effect + OWN_STATEMENTS_TIMEOUT / 2
    }

    fn runs_only_own_statements(&self) -> bool {
        let events = &self.events[self.range.clone()];
        let mut effects = events.iter().flat_map(|prepared| &prepared.source.effects);
        !self.options.uses_savepoints && !effects.any(Effect::runs_user_code)
    }

    fn statement_batches(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        self.events[self.range.clone()]
            .iter()
            .flat_map(|prepared| {
                prepared
                    .plans
                    .iter()
                    .map(|(effect, _)| &prepared.source.effects[*effect])
            })
            .flat_map(Effect::statement_batches)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<BatchResult>> {
        let started = Instant::now();
        let now = conn.now_ms().await.step(Self::STEP)?;
        let events = &self.events[self.range.clone()];
        let (watch, tables) = (&self.fits.tables, self.fits.tables_of(events));
        let begun = watch.begin(conn, &tables).await.step(Self::STEP)?;
        let mut planned = Vec::with_capacity(events.len());
        for prepared in events {
            planned.push(EventWithValues::of(conn, self.sources.tables(), prepared).await?);
        }
        let ordered: Vec<_> = planned.iter().map(|planned| &planned.event).collect();
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now);
        // A new owner is committed first. Otherwise a slow effect would hold up every other writer of its table.
        if !conn.is_local() && loader.claim_owners(conn, &ordered).await? {
            return Ok(None);
        }
        loader.lock_batch(conn, &ordered).await?;
        let mut batch = Batch::begin(self.options, conn, &planned, loader, now).await?;
        batch.read_guards(conn).await?;
        for index in 0..events.len() {
            let is_full =
                started.elapsed() >= self.budget || batch.writes.took() >= self.effects_budget;
            if index > 0 && is_full {
                break;
            }
            batch.process(conn, index).await?;
        }
        batch.flush(conn).await?;
        watch.confirm(conn, &tables, begun).await.step(Self::STEP)?;
        self.record(conn, batch, now).await.map(Some)
    }
}

impl Apply {
    /// Writes the results of a batch whose effects have run.
    async fn record(&self, conn: &mut Conn<'_>, batch: Batch<'_>, now: i64) -> Result<BatchResult> {
        let events = &self.events[self.range.clone()];
        let done: HashSet<i64> = batch
            .done
            .iter()
            .map(|done| events[done.index].event.seq)
            .collect();
        let answers = batch.answers();
        let encoded = encode_answers(&answers);
        let delivery_answers = batch.delivery_answers(&self.leases, &answers);
        let rows = batch.messages.rows(&self.in_order);
        let mut written = write_messages(conn, &rows, now)
            .await
            .map_err(blame_refused_message)?;
        let (mut queued, mut reserved) = (Vec::new(), Vec::new());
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
        let indexed = if self.indexes_row_keys {
            &batch.done[..]
        } else {
            &[]
        };
        let row_keys: Vec<_> = indexed
            .iter()
            .flat_map(|done| events[done.index].row_keys())
            .collect();
        let results = AttemptResults {
            row_keys: &row_keys,
            kept: &encoded,
            answers: &delivery_answers,
            messages: &queued,
            handed: &leased,
            settlements: batch.unsettled().collect(),
            attempts: &batch.attempts,
            entities: Some(&batch.loader.snapshot.entities),
            origins: &batch.loader.changed(),
            positions: batch.unsaved_positions(),
            left: &self.leases.remainders_after(|seq| done.contains(&seq)),
            until: now.saturating_add(self.lease_ms),
        };
        let ids = results.write(conn, now).await?;
        let handed = reserved
            .into_iter()
            .zip(ids)
            .map(|((chunk, reservation), id)| {
                let (destination, seqs) = chunk.content();
                HandedChunk {
                    reservation,
                    chunk: (id, seqs.to_vec()),
                    messages: batch.messages.for_relay(destination, &rows, &written),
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

/// Turns a refused outbox row into a failure of the batch, so that its event is isolated and does not block the others
/// forever.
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
