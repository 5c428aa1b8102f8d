//! Buffers a batch's writes to the user's tables, and groups them as long as their order does not matter.
//!
//! Writes for different entities and different rows have no guaranteed order, so they can be grouped. A second write
//! for the same entity or row flushes the buffer first.
//!
//! The user's own statements may touch any row. They are grouped in event order, and no write is moved in front of them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use sekali_db::error::{DbError, DbErrorKind, Error, Result};
use sekali_db::{
    Cell, Conn, ConvertedRow, Interruption, StatementBatch, Value, Write, WriteOutcome,
};
use sekali_model::error::Failure;
use sekali_model::event::{EntityKey, StoredAnswer};
use sekali_model::reason::Reason;

use crate::sources::effect::{Effect, values};
use crate::sources::handler::{Event, HandlerOutcome, Run, run};

/// The name of the apply transaction in errors.
pub(super) const APPLY_STEP: &str = "apply events";

/// One effect of one event. Identifies the owner of a write, so that a failure can be attributed.
#[derive(Clone, Copy)]
pub(super) struct EventEffect<'e> {
    /// The event's index in the batch.
    pub(super) index: usize,
    pub(super) effect: &'e Effect,
}

/// A write and the converted values of one row.
pub(super) struct RowWrite<'e> {
    pub(super) write: &'e Write,
    pub(super) row: ConvertedRow<'e>,
}

/// Buffered writes and statements.
pub(super) struct Writes<'e> {
    timeout: Duration,
    preempt_after: Duration,
    groups: Vec<Group<'e>>,
    /// The current event's entity. It stays in `entities`, those with buffered writes, across a flush.
    entity: Option<&'e EntityKey>,
    entities: HashSet<&'e EntityKey>,
    rows: HashSet<(&'e str, Vec<String>)>,
    /// The batch indexes of the events with buffered writes.
    events: Vec<usize>,
    /// The effects whose first statement changed nothing, so that their other statements were skipped.
    unchanged: Vec<EventEffect<'e>>,
    took: Duration,
    /// Time not yet attributed to events.
    unattributed: Duration,
}

/// The buffered work of one effect for several events.
struct Group<'e> {
    effect: &'e Effect,
    work: PendingWrite<'e>,
    /// The batch index of each event.
    indexes: Vec<usize>,
}

/// A write or a statement batch, with a row of values for each event.
enum PendingWrite<'e> {
    Write {
        write: &'e Write,
        is_guarded: bool,
        rows: Vec<ConvertedRow<'e>>,
    },
    Statements(&'e StatementBatch, Vec<Vec<Value<'e>>>),
}

impl Group<'_> {
    fn is_of(&self, effect: &Effect) -> bool {
        std::ptr::eq(self.effect, effect)
    }

    /// Explains an error. A database does not know where a value came from, and PostgreSQL does not name the column.
    fn failure(&self, conn: &mut Conn<'_>, error: DbError) -> Result<Failure> {
        let (is_about_value, lacks_value) = (error.is_about_value(), error.violates_not_null());
        let mut failure = failure(conn, self.effect, error)?;
        if let PendingWrite::Write { rows, .. } = &self.work
            && let [row] = &rows[..]
        {
            if is_about_value {
                failure.message = row.explain(&failure.message);
            } else if lacks_value
                && !row.is_late
                && row.lacks_column_named_in(&failure.message[self.effect.name().len()..])
            {
                let effect = self.effect.name();
                let lacking = row.lacking().collect::<Vec<_>>().join(", ");
                failure.message = format!(
                    "{effect}: the row does not exist, and a new one needs a value for {lacking}"
                );
                (failure.reason, failure.is_permanent) = (Reason::WaitingForRow, false);
            }
        }
        Ok(failure)
    }
}

impl<'e> Writes<'e> {
    pub(super) fn new(timeout: Duration, preempt_after: Duration) -> Self {
        Self {
            timeout,
            preempt_after,
            groups: Vec::new(),
            entity: None,
            entities: HashSet::new(),
            rows: HashSet::new(),
            events: Vec::new(),
            unchanged: Vec::new(),
            took: Duration::ZERO,
            unattributed: Duration::ZERO,
        }
    }

    /// Creates an empty buffer with the same limits.
    pub(super) fn empty_copy<'o>(&self) -> Writes<'o> {
        Writes::new(self.timeout, self.preempt_after)
    }

    /// Returns the time spent on effects so far.
    pub(super) fn took(&self) -> Duration {
        self.took
    }

    /// Returns the time spent on flushes since the last call.
    pub(super) fn take_unattributed(&mut self) -> Duration {
        std::mem::take(&mut self.unattributed)
    }

    /// Returns the effects whose first statement changed nothing, since the last call.
    pub(super) fn take_unchanged(&mut self) -> Vec<EventEffect<'e>> {
        std::mem::take(&mut self.unchanged)
    }

    /// Starts the next event. Flushes first if its entity may already have buffered writes.
    pub(super) async fn begin(
        &mut self,
        conn: &mut Conn<'_>,
        entity: Option<&'e EntityKey>,
    ) -> Result<()> {
        self.entity = entity;
        if entity.is_some_and(|entity| !self.entities.insert(entity)) {
            self.flush(conn).await?;
        }
        Ok(())
    }

    /// Buffers a row write.
    pub(super) async fn add_row(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        row_write: RowWrite<'e>,
        is_guarded: bool,
    ) -> Result<()> {
        let RowWrite { write, row } = row_write;
        let key_values = row
            .values()
            .take(write.key_len())
            .map(|value| format!("{value:?}"));
        let key = (write.table(), key_values.collect::<Vec<_>>());
        let is_same = |group: &Group<'_>| match group.work {
            PendingWrite::Write {
                write: other,
                is_guarded: same,
                ..
            } => std::ptr::eq(other, write) && same == is_guarded,
            PendingWrite::Statements(..) => false,
        };
        let may_conflict = |group: &Group<'_>| match group.work {
            // Another key may find the same row, and a delete may free a unique value that an upsert needs.
            PendingWrite::Write { write: other, .. } => {
                other.table() == write.table()
                    && (other.kind() != write.kind()
                        || other.columns().keys != write.columns().keys)
            }
            PendingWrite::Statements(..) => true,
        };
        if self.rows.contains(&key) || self.groups.iter().any(may_conflict) {
            self.flush(conn).await?;
        }
        self.rows.insert(key);
        let group = self.groups.iter().position(is_same);
        let work = PendingWrite::Write {
            write,
            is_guarded,
            rows: Vec::new(),
        };
        if let PendingWrite::Write { rows, .. } = self.join(group, owner, work) {
            rows.push(row);
        }
        Ok(())
    }

    /// Buffers an effect's statements, or runs them at once if the connection cannot batch them.
    pub(super) async fn add_statements(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'e>,
        statement_batch: &'e StatementBatch,
        cells: &'e [Cell],
    ) -> Result<()> {
        let can_batch = statement_batch.is_kept(conn);
        if !can_batch {
            // Buffering gains nothing here, and after a flush any error must be this event's.
            self.flush(conn).await?;
        }
        // Only the last group can be joined, because the statements must stay in order.
        let last = self
            .groups
            .len()
            .checked_sub(1)
            .filter(|last| self.groups[*last].is_of(owner.effect));
        let work = PendingWrite::Statements(statement_batch, Vec::new());
        if let PendingWrite::Statements(_, rows) = self.join(last, owner, work) {
            rows.push(values(cells));
        }
        if can_batch {
            Ok(())
        } else {
            self.flush(conn).await
        }
    }

    /// Adds an event to a group, or to a new one with `work`. Returns the work that takes the event's row.
    fn join(
        &mut self,
        group: Option<usize>,
        owner: EventEffect<'e>,
        work: PendingWrite<'e>,
    ) -> &mut PendingWrite<'e> {
        let EventEffect { index, effect } = owner;
        if self.events.last() != Some(&index) {
            self.events.push(index);
        }
        let group = group.unwrap_or_else(|| {
            self.groups.push(Group {
                effect,
                work,
                indexes: Vec::new(),
            });
            self.groups.len() - 1
        });
        let group = &mut self.groups[group];
        group.indexes.push(index);
        &mut group.work
    }

    /// Flushes and starts the timeout for an effect that runs directly. Call [`Self::end_unbuffered`] afterwards.
    pub(super) async fn begin_unbuffered(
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
    pub(super) fn end_unbuffered<T>(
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
    pub(super) async fn run_handler(
        &mut self,
        conn: &mut Conn<'_>,
        owner: EventEffect<'_>,
        handler: &dyn Run,
        event: Event<()>,
    ) -> Result<StoredAnswer> {
        let EventEffect { index, effect } = owner;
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
    pub(super) async fn flush_event(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        self.take_unattributed();
        Ok(())
    }

    /// Runs all buffered writes. The buffer is empty afterwards, even on failure.
    pub(super) async fn flush(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.entities.clear();
        self.entities.extend(self.entity);
        if self.groups.is_empty() {
            return Ok(());
        }
        self.rows.clear();
        let events = std::mem::take(&mut self.events);
        let began = Instant::now();
        let timeout = self
            .groups
            .iter()
            .map(|group| group.effect.timeout())
            .map(|own| own.unwrap_or(self.timeout))
            .max();
        conn.guard(timeout.unwrap_or(self.timeout), self.preempt_after);
        for group in std::mem::take(&mut self.groups) {
            let result = match &group.work {
                PendingWrite::Write {
                    write,
                    is_guarded,
                    rows,
                } => write.run(conn, rows, *is_guarded).await,
                PendingWrite::Statements(statement_batch, rows) => {
                    statement_batch.run(conn, rows).await.map(|changed| {
                        for (&index, has_changed) in group.indexes.iter().zip(changed) {
                            if !has_changed {
                                let effect = group.effect;
                                self.unchanged.push(EventEffect { index, effect });
                            }
                        }
                        WriteOutcome::Done
                    })
                }
            };
            let failure = match result {
                Ok(WriteOutcome::Done) => continue,
                Ok(WriteOutcome::BlockedByGuard) => guard_failure(group.effect),
                Err(error) => group.failure(conn, error)?,
            };
            return Err(match events[..] {
                [index] => Error::Effect { index, failure },
                _ => Error::Together {
                    places: group.indexes,
                    failure,
                },
            });
        }
        conn.unguard();
        let took = began.elapsed();
        self.took += took;
        self.unattributed += took;
        Ok(())
    }
}

/// Returns the failure of a handler that awaited something other than its SQLite transaction.
fn handler_blocked(effect: &Effect) -> Failure {
    let why = "on SQLite, a handler may only await its transaction";
    Failure {
        reason: Reason::HandlerFailed,
        message: format!("{}: {why}", effect.name()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Returns the failure of an effect with a value that cannot fit its column.
pub(super) fn refused(effect: &Effect, problem: &str) -> Failure {
    Failure {
        reason: Reason::Constraint,
        message: format!("{}: {problem}", effect.name()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Returns the failure of a write whose row has a higher version than the event.
fn guard_failure(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::WriteGuard,
        message: format!("{}: {}", effect.name(), Reason::WriteGuard.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Turns a database error into a failure of the event. Contention stays an `Err`, because it is not the event's fault.
fn failure(conn: &mut Conn<'_>, effect: &Effect, error: DbError) -> Result<Failure> {
    classify(effect.name(), error, conn.unguard())
}

/// Turns a commit that a deferred constraint refused into a failure of the transaction's events. They are then applied one
/// by one, so that only the faulty event fails. Checking before the commit would cost every transaction a round trip.
pub(super) fn blame_deferred_constraint(error: Error) -> Error {
    match error {
        Error::Store {
            step: APPLY_STEP,
            source,
        } if source.may_be_deferred_constraint() => {
            match classify("a deferred constraint", source, None) {
                Ok(failure) => Error::Together {
                    places: Vec::new(),
                    failure,
                },
                Err(error) => error,
            }
        }
        other => other,
    }
}

fn classify(culprit: &str, error: DbError, interruption: Option<Interruption>) -> Result<Failure> {
    let (reason, is_permanent) = match (error.kind(), interruption) {
        (DbErrorKind::Contended, _) => {
            return Err(Error::Store {
                step: APPLY_STEP,
                source: error,
            });
        }
        (DbErrorKind::Constraint, _) if error.violates_foreign_key() => {
            (Reason::WaitingForRow, false)
        }
        (DbErrorKind::Constraint, _) => (Reason::Constraint, true),
        (DbErrorKind::OutOfRange, _) => (Reason::ValueOutOfRange, true),
        (DbErrorKind::Interrupted, Some(Interruption::GaveWay)) => (Reason::Preempted, false),
        (DbErrorKind::Interrupted, _) => (Reason::EffectTimeout, false),
        (DbErrorKind::Other | DbErrorKind::Unavailable | DbErrorKind::Forbidden, _) => {
            (Reason::EffectFailed, false)
        }
    };
    Ok(Failure {
        reason,
        message: format!("{culprit}: {error}"),
        is_permanent,
        retry_after: None,
    })
}
