//! Buffers a batch's writes to the user's tables, and groups them as long as their order does not
//! matter.
//!
//! Writes for different entities and different rows have no guaranteed order, so they can be
//! grouped. A second write for the same entity or row flushes the buffer first. One event's writes
//! keep their order.
//!
//! The user's own statements may touch any row.
//! They are grouped in event order, and no write is moved in front of them.
//!
//! Example: each event upserts an order and then an invoice, and a batch has events for the orders
//! 1, 2 and 1. The first two events give two groups: both orders, and then both invoices. The third
//! event flushes those before it adds its own writes.

use std::time::{Duration, Instant};

use foldhash::HashSet;
use futures_util::FutureExt as _;
use sekali_db::Conn;
use sekali_db::error::{DbError, Error, Result};
use sekali_model::event::{EntityKey, StoredAnswer};
use sekali_order::RowId;
use sekali_sources::Effect;
use sekali_sources::handler::{ErasedHandler, Event, HandlerOutcome, run};

use super::failures::{failure, handler_blocked};
use super::outcome::{EffectResult, EventEffect, GroupError};
use super::rows::run_rows;
use super::statements::run_statements;
use super::steps::{ConvertedWrite, StatementsRun};
use crate::apply::load::lookups::LookupFailure;

/// Buffered writes and statements.
pub(crate) struct WriteBuffer<'e> {
    /// The timeout of an effect that has none of its own.
    timeout: Duration,
    /// On SQLite, a write that has run for this long is interrupted if deliveries are waiting.
    preempt_after: Duration,
    /// Whether the decisions have asked if rows exist.
    /// If so, an absent row is no reason to decide again.
    checks_rows_first: bool,
    /// The buffered writes, in the order in which they will run.
    groups: Vec<EffectGroup<'e>>,
    /// The index of the first group that the current event's next write may join.
    /// That keeps an event's writes in order.
    first_open: usize,
    /// The current event's entity. It stays in `entities` across a flush, because the event may add
    /// more writes.
    entity: Option<&'e EntityKey>,
    /// The entities that may have buffered writes.
    entities: HashSet<&'e EntityKey>,
    /// The rows that have buffered writes.
    rows: HashSet<RowId>,
    results: Vec<EffectResult>,
    /// The time spent on effects so far.
    took: Duration,
    /// The time spent on flushes that is not yet attributed to events.
    unattributed: Duration,
}

/// The buffered work of one effect for several events. It is never empty.
enum EffectGroup<'e> {
    Rows(Vec<(EventEffect<'e>, ConvertedWrite<'e>)>),
    Statements(Vec<(EventEffect<'e>, StatementsRun<'e>)>),
}

impl<'e> EffectGroup<'e> {
    fn owners(&self) -> Vec<EventEffect<'e>> {
        match self {
            Self::Rows(rows) => rows.iter().map(|(owner, _)| *owner).collect(),
            Self::Statements(runs) => runs.iter().map(|(owner, _)| *owner).collect(),
        }
    }

    /// Returns whether a write can share this group's statement.
    fn can_take(&self, owner: EventEffect<'_>, step: &ConvertedWrite<'_>) -> bool {
        let Self::Rows(rows) = self else { return false };
        let (first_owner, first) = &rows[0];
        std::ptr::eq(first.write, step.write)
            && std::ptr::eq(first_owner.effect, owner.effect)
            && first.is_guarded == step.is_guarded
            && first.unlocked.is_some() == step.unlocked.is_some()
    }

    /// Returns whether the group has rows of this effect, and was last added to by another event.
    fn has_same_effect_of_earlier_event(&self, owner: EventEffect<'_>) -> bool {
        let Self::Rows(rows) = self else { return false };
        let (first_owner, _) = &rows[0];
        let (last_owner, _) = &rows[rows.len() - 1];
        std::ptr::eq(first_owner.effect, owner.effect)
            && last_owner.event_index != owner.event_index
    }

    /// Returns whether this group has to run before a new write, so that the write must not join an
    /// earlier group.
    fn must_precede(&self, step: &ConvertedWrite<'_>) -> bool {
        let Self::Rows(rows) = self else {
            return true;
        };
        let buffered = rows[0].1.write;
        if buffered.table() != step.write.table() {
            return false;
        }

        // Another key may find the same row, and a delete may free a unique value that an upsert
        // needs.
        let has_other_key = buffered.columns().keys != step.write.columns().keys;
        let has_other_kind = buffered.kind() != step.write.kind();
        has_other_key || (has_other_kind && !step.has_left_list)
    }
}

/// Returns the time limit for writing this many rows: one `timeout` for each thousand rows or part
/// of it.
pub(crate) fn time_limit(timeout: Duration, rows: usize) -> Duration {
    const ROWS_PER_TIMEOUT: usize = 1000;
    let timeouts = rows.div_ceil(ROWS_PER_TIMEOUT).max(1);
    timeout.saturating_mul(u32::try_from(timeouts).unwrap_or(u32::MAX))
}

impl<'e> WriteBuffer<'e> {
    pub(crate) fn new(timeout: Duration, preempt_after: Duration, checks_rows_first: bool) -> Self {
        Self {
            timeout,
            preempt_after,
            checks_rows_first,
            groups: Vec::new(),
            first_open: 0,
            entity: None,
            entities: HashSet::default(),
            rows: HashSet::default(),
            results: Vec::new(),
            took: Duration::ZERO,
            unattributed: Duration::ZERO,
        }
    }

    /// Creates an empty buffer with the same limits, for steps whose rows were checked first.
    pub(crate) fn empty_copy<'o>(&self) -> WriteBuffer<'o> {
        WriteBuffer::new(self.timeout, self.preempt_after, true)
    }

    /// Returns the time spent on effects so far.
    pub(crate) fn took(&self) -> Duration {
        self.took
    }

    /// Returns the time spent on flushes since the last call.
    pub(crate) fn take_unattributed(&mut self) -> Duration {
        std::mem::take(&mut self.unattributed)
    }

    /// Returns what the writes have found out since the last call.
    pub(crate) fn take_results(&mut self) -> Vec<EffectResult> {
        std::mem::take(&mut self.results)
    }

    /// Returns whether a buffered write may add a row to this table that its parent's list does not
    /// know of.
    ///
    /// An effect for single rows of the table may do that, and so may any statement of the user.
    pub(crate) fn may_add_unlisted(&self, table: &str) -> bool {
        self.groups.iter().any(|group| match group {
            EffectGroup::Rows(rows) => {
                let (owner, _) = &rows[0];
                owner
                    .effect
                    .row()
                    .is_some_and(|row| row.key.shape.table == table)
            }
            EffectGroup::Statements(_) => true,
        })
    }

    /// Starts the next event. Flushes first if its entity may already have buffered writes.
    pub(crate) async fn begin_event(
        &mut self,
        conn: &mut Conn<'_>,
        entity: Option<&'e EntityKey>,
    ) -> Result<()> {
        self.entity = entity;
        self.first_open = 0;

        if let Some(entity) = entity {
            let is_first_of_entity = self.entities.insert(entity);
            if !is_first_of_entity {
                self.flush(conn).await?;
            }
        }
        Ok(())
    }

    /// Buffers the write of a row. It flushes first if that row has a buffered write, or if
    /// statements of the user are buffered.
    pub(crate) async fn add_row(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        mut step: ConvertedWrite<'e>,
    ) -> Result<()> {
        // A row whose key is null cannot be told apart from others, so it counts as repeated.
        let is_repeated = step.id.as_ref().is_none_or(|id| self.rows.contains(id));
        let has_statements = self
            .groups
            .iter()
            .any(|group| matches!(group, EffectGroup::Statements(_)));
        if is_repeated || has_statements {
            self.flush(conn).await?;
        }
        self.rows.extend(step.id.take());

        let group_index = self.find_or_add_group(owner, &step);
        if let EffectGroup::Rows(rows) = &mut self.groups[group_index] {
            rows.push((owner, step));
        }
        self.first_open = group_index;
        Ok(())
    }

    /// Returns the index of the group for a row's write.
    /// If no group can take the write, it adds an empty one, which the caller fills.
    fn find_or_add_group(&mut self, owner: EventEffect<'_>, step: &ConvertedWrite<'_>) -> usize {
        // The write must not run before a group that has to precede it, nor before the earlier
        // writes of its own event.
        let last_preceding = self
            .groups
            .iter()
            .rposition(|group| group.must_precede(step));
        let earliest = last_preceding
            .map_or(0, |index| index + 1)
            .max(self.first_open);
        let candidates = &self.groups[earliest..];
        if let Some(offset) = candidates
            .iter()
            .position(|group| group.can_take(owner, step))
        {
            return earliest + offset;
        }

        // A new group goes last, except for the deletes of a list. Those go before the upserts that
        // earlier events have for the same effect. This event's upserts come next, and can then
        // join that group.
        let mut index = self.groups.len();
        if step.has_left_list
            && let Some(offset) = candidates
                .iter()
                .position(|group| group.has_same_effect_of_earlier_event(owner))
        {
            index = earliest + offset;
        }
        self.groups.insert(index, EffectGroup::Rows(Vec::new()));
        index
    }

    /// Buffers an effect's statements, or runs them at once if the connection cannot batch them.
    pub(crate) async fn add_statements(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        run: StatementsRun<'e>,
    ) -> Result<()> {
        let can_batch = run.statements.statement_batch.is_kept(conn);
        if !can_batch {
            // Buffering gains nothing here, and after a flush any error must be this event's.
            self.flush(conn).await?;
        }

        // Only the last group can be joined, because the statements must stay in order.
        match self.groups.last_mut() {
            Some(EffectGroup::Statements(runs))
                if std::ptr::eq(runs[0].1.statements, run.statements) =>
            {
                runs.push((owner, run))
            }
            _ => self
                .groups
                .push(EffectGroup::Statements(vec![(owner, run)])),
        }

        if can_batch {
            Ok(())
        } else {
            self.flush(conn).await
        }
    }

    /// Flushes and starts the timeout for an effect that runs directly.
    /// Call [`Self::end_unbuffered`] afterwards.
    pub(crate) async fn begin_unbuffered(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
    ) -> Result<Instant> {
        self.flush(conn).await?;
        let timeout = effect.timeout().unwrap_or(self.timeout);
        conn.guard(timeout, self.preempt_after);
        Ok(Instant::now())
    }

    /// Ends the timeout of an effect that ran directly, and turns its error into a failure of its
    /// event.
    pub(crate) fn end_unbuffered<T>(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'_>,
        began: Instant,
        result: Result<T, DbError>,
    ) -> Result<T> {
        self.took += began.elapsed();
        match result {
            Ok(value) => {
                conn.unguard();
                Ok(value)
            }
            Err(error) => Err(Error::Effect {
                index: owner.event_index,
                failure: failure(conn, owner.effect, error)?,
            }),
        }
    }

    /// Flushes, and then runs a Rust handler under the effect's timeout, however the handler uses
    /// the connection.
    pub(crate) async fn run_handler(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'_>,
        handler: &dyn ErasedHandler,
        event: Event<()>,
    ) -> Result<StoredAnswer> {
        let effect = owner.effect;
        let began = self.begin_unbuffered(conn, effect).await?;
        let timeout = effect.timeout().unwrap_or(self.timeout);

        let handled = if conn.is_local() {
            // SQLite's single writer must not wait for anything else, so the handler has to finish
            // in one poll.
            match run(handler, event, conn).now_or_never() {
                Some(handled) => handled,
                None => Err(HandlerOutcome::Failed(handler_blocked(effect))),
            }
        } else {
            match tokio::time::timeout(timeout, run(handler, event, conn)).await {
                Ok(handled) => handled,
                Err(_) => Err(HandlerOutcome::Database(DbError::TooSlow(timeout))),
            }
        };

        match handled {
            Ok(answer) => self.end_unbuffered(conn, owner, began, Ok(answer)),
            Err(HandlerOutcome::Database(error)) => {
                self.end_unbuffered(conn, owner, began, Err(error))
            }
            Err(HandlerOutcome::Failed(failure)) => {
                conn.unguard();
                self.took += began.elapsed();
                Err(Error::Effect {
                    index: owner.event_index,
                    failure,
                })
            }
        }
    }

    /// Flushes the writes of a single event. The caller counts the time as that event's own.
    pub(crate) async fn flush_event(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        self.take_unattributed();
        Ok(())
    }

    /// Runs all buffered writes, group by group.
    /// It stops at the first group that fails, but the buffer is empty afterwards anyway.
    ///
    /// A failure is [`Error::Effect`] if one event is certain to be at fault.
    /// Otherwise it is [`Error::Together`], with the events of the group that failed.
    pub(crate) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.entities.clear();
        self.entities.extend(self.entity);
        if self.groups.is_empty() {
            return Ok(());
        }

        self.rows.clear();
        self.first_open = 0;
        let began = Instant::now();
        let groups = std::mem::take(&mut self.groups);
        let owners_by_group: Vec<Vec<EventEffect<'e>>> =
            groups.iter().map(EffectGroup::owners).collect();

        // All groups share one deadline.
        let longest_timeout = owners_by_group
            .iter()
            .map(|owners| owners[0].effect.timeout().unwrap_or(self.timeout))
            .max()
            .unwrap_or(self.timeout);
        let row_count = owners_by_group.iter().map(Vec::len).sum();
        conn.guard(time_limit(longest_timeout, row_count), self.preempt_after);

        let first_event = owners_by_group[0][0].event_index;
        let is_one_event = owners_by_group
            .iter()
            .flatten()
            .all(|owner| owner.event_index == first_event);
        for (group, owners) in groups.into_iter().zip(owners_by_group) {
            let written = match group {
                EffectGroup::Rows(rows) => run_rows(conn, rows, &mut self.results).await,
                EffectGroup::Statements(runs) => {
                    run_statements(conn, &runs, &mut self.results).await
                }
            };
            if let Err(error) = written {
                // If the decision only assumed that a row exists, the event is not at fault yet.
                // `Together` makes the worker run it again, and check rows first.
                let is_row_absent =
                    matches!(error, GroupError::Unresolvable(LookupFailure::Absent(_)));
                let must_decide_again = is_row_absent && !self.checks_rows_first;
                let failure = error.into_failure(conn, owners[0].effect)?;
                if is_one_event && !must_decide_again {
                    return Err(Error::Effect {
                        index: first_event,
                        failure,
                    });
                }
                return Err(Error::Together {
                    places: owners.iter().map(|owner| owner.event_index).collect(),
                    failure,
                });
            }
        }

        conn.unguard();
        let took = began.elapsed();
        self.took += took;
        self.unattributed += took;
        Ok(())
    }
}
