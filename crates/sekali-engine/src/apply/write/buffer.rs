//! Buffers a batch's writes to the user's tables, and groups them as long as their order does not matter.
//!
//! Writes for different entities and different rows have no guaranteed order, so they can be grouped. A second write
//! for the same entity or row flushes the buffer first. One event's writes keep their order.
//!
//! The user's own statements may touch any row. They are grouped in event order, and no write is moved in front of them.

use std::time::{Duration, Instant};

use foldhash::HashSet;
use futures_util::FutureExt as _;
use sekali_db::Conn;
use sekali_db::error::{DbError, Error, Result};
use sekali_model::event::{EntityKey, StoredAnswer};

use super::failures::{failure, handler_blocked};
use super::outcome::{EffectResult, EventEffect, GroupError};
use super::rows::run_rows;
use super::statements::run_statements;
use super::steps::{ConvertedWrite, StatementsRun};
use crate::apply::load::lookups::LookupFailure;
use crate::sources::effect::{Effect, RowId};
use crate::sources::handler::{ErasedHandler, Event, HandlerOutcome, run};

/// Buffered writes and statements.
pub(crate) struct WriteBuffer<'e> {
    timeout: Duration,
    preempt_after: Duration,
    /// Whether rows were checked before the steps were decided, so that an absent one is no reason to decide again.
    checks_rows_first: bool,
    groups: Vec<EffectGroup<'e>>,
    /// The index of the first group that the current event's next write may join.
    first_open: usize,
    /// The current event's entity. It stays in `entities`, those with buffered writes, across a flush.
    entity: Option<&'e EntityKey>,
    entities: HashSet<&'e EntityKey>,
    rows: HashSet<RowId>,
    results: Vec<EffectResult>,
    took: Duration,
    /// Time not yet attributed to events.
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

    /// Returns whether a write can be run with its rows.
    fn takes(&self, owner: EventEffect<'_>, step: &ConvertedWrite<'_>) -> bool {
        let Self::Rows(rows) = self else { return false };
        let (other, first) = &rows[0];
        std::ptr::eq(first.write, step.write)
            && std::ptr::eq(other.effect, owner.effect)
            && first.is_guarded == step.is_guarded
            && first.unlocked.is_some() == step.unlocked.is_some()
    }

    /// Returns whether a write of another event must not be run before it.
    fn must_precede(&self, step: &ConvertedWrite<'_>) -> bool {
        let Self::Rows(rows) = self else {
            return true;
        };
        let (first, write) = (&rows[0].1, step.write);
        // Another key may find the same row, and a delete may free a unique value that an upsert needs.
        first.write.table() == write.table()
            && (first.write.columns().keys != write.columns().keys
                || (first.write.kind() != write.kind() && !step.has_left_list))
    }
}

/// Returns the time limit for writing this many rows.
pub(crate) fn time_limit(timeout: Duration, rows: usize) -> Duration {
    const ROWS_PER_TIMEOUT: usize = 1000;
    timeout
        .saturating_mul(u32::try_from(rows.div_ceil(ROWS_PER_TIMEOUT).max(1)).unwrap_or(u32::MAX))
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

    /// Returns whether a buffered write may give a parent a row in this table, without a list knowing of it.
    pub(crate) fn may_add_unlisted(&self, table: &str) -> bool {
        self.groups.iter().any(|group| match group {
            EffectGroup::Rows(rows) => rows[0]
                .0
                .effect
                .row()
                .is_some_and(|row| row.key.shape.table == table),
            EffectGroup::Statements(_) => true,
        })
    }

    /// Starts the next event. Flushes first if its entity may already have buffered writes.
    pub(crate) async fn begin(
        &mut self,
        conn: &mut Conn<'_>,
        entity: Option<&'e EntityKey>,
    ) -> Result<()> {
        self.entity = entity;
        self.first_open = 0;
        if entity.is_some_and(|entity| !self.entities.insert(entity)) {
            self.flush(conn).await?;
        }
        Ok(())
    }

    /// Buffers a row write. It joins a group that lies after all that must come first, or else starts one.
    pub(crate) async fn add_row(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        mut step: ConvertedWrite<'e>,
    ) -> Result<()> {
        let is_repeated = step.id.as_ref().is_none_or(|id| self.rows.contains(id));
        if is_repeated
            || self
                .groups
                .iter()
                .any(|group| matches!(group, EffectGroup::Statements(_)))
        {
            self.flush(conn).await?;
        }
        self.rows.extend(step.id.take());
        let after = self
            .groups
            .iter()
            .rposition(|group| group.must_precede(&step));
        let first = after.map_or(0, |after| after + 1).max(self.first_open);
        let joined = self.groups[first..]
            .iter()
            .position(|group| group.takes(owner, &step));
        self.first_open = match joined {
            Some(joined) => first + joined,
            None => {
                // The list's upserts follow, and can then join those of earlier events.
                let is_of_effect = |group: &EffectGroup<'_>| matches!(group, EffectGroup::Rows(rows) if std::ptr::eq(rows[0].0.effect, owner.effect) && rows[rows.len() - 1].0.index != owner.index);
                let place = match self.groups[first..].iter().position(is_of_effect) {
                    Some(upserts) if step.has_left_list => first + upserts,
                    _ => self.groups.len(),
                };
                self.groups.insert(place, EffectGroup::Rows(Vec::new()));
                place
            }
        };
        if let EffectGroup::Rows(rows) = &mut self.groups[self.first_open] {
            rows.push((owner, step));
        }
        Ok(())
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

    /// Flushes and starts the timeout for an effect that runs directly. Call [`Self::end_unbuffered`] afterwards.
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

    /// Ends the timeout of an effect that ran directly, and turns its error into a failure of its event.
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
                index: owner.index,
                failure: failure(conn, owner.effect, error)?,
            }),
        }
    }

    /// Runs a handler under the effect's timeout, however it uses the connection.
    pub(crate) async fn run_handler(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'_>,
        handler: &dyn ErasedHandler,
        event: Event<()>,
    ) -> Result<StoredAnswer> {
        let EventEffect { index, effect, .. } = owner;
        let began = self.begin_unbuffered(conn, effect).await?;
        let timeout = effect.timeout().unwrap_or(self.timeout);
        let handled = if conn.is_local() {
            // SQLite's single writer must not wait for anything else.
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
        let handled = match handled {
            Ok(answer) => Ok(answer),
            Err(HandlerOutcome::Database(error)) => Err(error),
            Err(HandlerOutcome::Failed(failure)) => {
                conn.unguard();
                self.took += began.elapsed();
                return Err(Error::Effect { index, failure });
            }
        };
        self.end_unbuffered(conn, owner, began, handled)
    }

    /// Flushes the writes of a single event. The caller counts the time as that event's own.
    pub(crate) async fn flush_event(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        self.take_unattributed();
        Ok(())
    }

    /// Runs all buffered writes. The buffer is empty afterwards, even on failure.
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
        let owners: Vec<Vec<EventEffect<'e>>> = groups.iter().map(EffectGroup::owners).collect();
        let timeout = owners
            .iter()
            .map(|owners| owners[0].effect.timeout().unwrap_or(self.timeout))
            .max();
        let rows = owners.iter().map(Vec::len).sum();
        conn.guard(
            time_limit(timeout.unwrap_or(self.timeout), rows),
            self.preempt_after,
        );
        let is_one_event = owners
            .iter()
            .flatten()
            .all(|owner| owner.index == owners[0][0].index);
        for (group, owners) in groups.into_iter().zip(owners) {
            let written = match group {
                EffectGroup::Rows(rows) => run_rows(conn, rows, &mut self.results).await,
                EffectGroup::Statements(runs) => {
                    run_statements(conn, &runs, &mut self.results).await
                }
            };
            if let Err(error) = written {
                let needs_check = !self.checks_rows_first
                    && matches!(error, GroupError::Unresolvable(LookupFailure::Absent(_)));
                let failure = error.into_failure(conn, owners[0].effect)?;
                return Err(if is_one_event && !needs_check {
                    Error::Effect {
                        index: owners[0].index,
                        failure,
                    }
                } else {
                    Error::Together {
                        places: owners.iter().map(|owner| owner.index).collect(),
                        failure,
                    }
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
