//! What a batch does to the user's tables, gathered as long as its order is of no matter.
//!
//! Two writes may go together where they are of different entities and of different rows: nobody promised an order
//! between them. Whatever would follow on a write of its own entity, or of its own row, has the gathered ones go first.
//! Which rows the user's own statements touch is not known: they go together in the order of the events, and nothing passes
//! them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;

use super::transaction::Apply;
use crate::db::{
    Cell, Conn, ConvertedRow, Interruption, StatementBatch, Transaction as _, Value, Write,
    WriteOutcome,
};
use crate::model::error::Failure;
use crate::model::error::{DbError, DbErrorKind};
use crate::model::error::{Error, Result};
use crate::model::event::{EntityKey, StoredAnswer};
use crate::model::reason::Reason;
use crate::sources::effect::{Effect, values};
use crate::sources::handler::{Event, HandlerOutcome, Run, run};

const STEP: &str = Apply::STEP;

/// Writes and statements that wait to go to the database.
pub(super) struct Writes<'e> {
    timeout: Duration,
    gives_way_after: Duration,
    groups: Vec<Group<'e>>,
    /// The entity whose event is at work, and those with something here.
    entity: Option<&'e EntityKey>,
    entities: HashSet<&'e EntityKey>,
    rows: HashSet<(&'e str, Vec<String>)>,
    /// The events that have writes here, by their places in the batch.
    events: Vec<usize>,
    /// The events, and which effect of theirs, whose first statement changed nothing, so that the others were left out.
    unchanged: Vec<(usize, &'e Effect)>,
    took: Duration,
    /// The part of it that nobody was told yet whose events these were.
    together: Duration,
}

/// What one effect does for some events.
struct Group<'e> {
    effect: &'e Effect,
    work: PendingWrite<'e>,
    /// The place of each event in the batch.
    places: Vec<usize>,
}

/// What is run, with a row of values for each event.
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
                let (effect, lacking) = (
                    self.effect.name(),
                    row.lacking().collect::<Vec<_>>().join(", "),
                );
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
    pub(super) fn new(timeout: Duration, gives_way_after: Duration) -> Self {
        Self {
            timeout,
            gives_way_after,
            groups: Vec::new(),
            entity: None,
            entities: HashSet::new(),
            rows: HashSet::new(),
            events: Vec::new(),
            unchanged: Vec::new(),
            took: Duration::ZERO,
            together: Duration::ZERO,
        }
    }

    /// Creates an empty one with the same limits.
    pub(super) fn another<'o>(&self) -> Writes<'o> {
        Writes::new(self.timeout, self.gives_way_after)
    }

    /// Tells how long the writes took so far.
    pub(super) fn took(&self) -> Duration {
        self.took
    }

    /// Returns how long the gathered work took since this was asked last.
    pub(super) fn take_together(&mut self) -> Duration {
        std::mem::take(&mut self.together)
    }

    /// Returns the events, each with its effect, whose first statement changed nothing since this was asked last.
    pub(super) fn take_unchanged(&mut self) -> Vec<(usize, &'e Effect)> {
        std::mem::take(&mut self.unchanged)
    }

    /// Makes room for what an event about an entity does.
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

    /// Adds a write of the event at a place in the batch.
    pub(super) async fn add(
        &mut self,
        conn: &mut Conn<'_>,
        index: usize,
        effect: &'e Effect,
        (write, row): (&'e Write, ConvertedRow<'e>),
        is_guarded: bool,
    ) -> Result<()> {
        let key = row
            .values()
            .take(write.key_len())
            .map(|value| format!("{value:?}"));
        let key = (write.table(), key.collect::<Vec<_>>());
        let is_same = |group: &Group<'_>| match group.work {
            PendingWrite::Write {
                write: other,
                is_guarded: same,
                ..
            } => std::ptr::eq(other, write) && same == is_guarded,
            PendingWrite::Statements(..) => false,
        };
        let is_near = |group: &Group<'_>| match group.work {
            // Another key may find the same row, and a delete may free a unique value that an upsert needs.
            PendingWrite::Write { write: other, .. } => {
                other.table() == write.table()
                    && (other.kind() != write.kind()
                        || other.columns().keys != write.columns().keys)
            }
            PendingWrite::Statements(..) => true,
        };
        if self.rows.contains(&key) || self.groups.iter().any(is_near) {
            self.flush(conn).await?;
        }
        self.rows.insert(key);
        let place = self.groups.iter().position(is_same);
        let work = PendingWrite::Write {
            write,
            is_guarded,
            rows: Vec::new(),
        };
        if let PendingWrite::Write { rows, .. } = self.join(place, index, effect, work) {
            rows.push(row);
        }
        Ok(())
    }

    /// Adds the statements of the event at a place in the batch.
    pub(super) async fn call(
        &mut self,
        conn: &mut Conn<'_>,
        (index, effect): (usize, &'e Effect),
        (statement_batch, cells): (&'e StatementBatch, &'e [Cell]),
    ) -> Result<()> {
        let is_kept = statement_batch.is_kept(conn);
        if !is_kept {
            // Nothing is won by waiting, and an error of what comes now is known to be this event's.
            self.flush(conn).await?;
        }
        // Whatever they touch, they touch it in this order.
        let last = self.groups.len().checked_sub(1);
        let last = last.filter(|last| self.groups[*last].is_of(effect));
        let work = PendingWrite::Statements(statement_batch, Vec::new());
        if let PendingWrite::Statements(_, rows) = self.join(last, index, effect, work) {
            rows.push(values(cells));
        }
        if is_kept {
            Ok(())
        } else {
            self.flush(conn).await
        }
    }

    /// Adds an event to a group, or to a new one with `work`. Returns the work that takes the event's row.
    fn join(
        &mut self,
        group: Option<usize>,
        index: usize,
        effect: &'e Effect,
        work: PendingWrite<'e>,
    ) -> &mut PendingWrite<'e> {
        if self.events.last() != Some(&index) {
            self.events.push(index);
        }
        let group = group.unwrap_or_else(|| {
            self.groups.push(Group {
                effect,
                work,
                places: Vec::new(),
            });
            self.groups.len() - 1
        });
        let group = &mut self.groups[group];
        group.places.push(index);
        &mut group.work
    }

    /// Has everything done that was gathered, and begins with what an effect does by itself.
    pub(super) async fn alone(&mut self, conn: &mut Conn<'_>, effect: &Effect) -> Result<Instant> {
        self.flush(conn).await?;
        let timeout = effect.timeout().unwrap_or(self.timeout);
        conn.guard(timeout, self.gives_way_after);
        Ok(Instant::now())
    }

    /// Ends what began alone, and says what its error means for its event.
    pub(super) fn ran<T>(
        &mut self,
        conn: &mut Conn<'_>,
        (index, effect): (usize, &Effect),
        began: Instant,
        ran: Result<T, DbError>,
    ) -> Result<T> {
        self.took += began.elapsed();
        match ran {
            Ok(value) => {
                conn.unguard();
                Ok(value)
            }
            Err(error) => Err(Error::Effect {
                index,
                failure: failure(conn, effect, error)?,
            }),
        }
    }

    /// Runs a handler within the time of an effect, whatever it does with the connection.
    pub(super) async fn handle(
        &mut self,
        conn: &mut Conn<'_>,
        (index, effect): (usize, &Effect),
        handler: &dyn Run,
        event: Event<()>,
    ) -> Result<StoredAnswer> {
        let began = self.alone(conn, effect).await?;
        let within = effect.timeout().unwrap_or(self.timeout);
        let handled = if conn.is_local() {
            // The one writer waits for nothing else.
            match run(handler, event, conn).now_or_never() {
                Some(handled) => handled,
                None => Err(HandlerOutcome::Failed(waited(effect))),
            }
        } else {
            match tokio::time::timeout(within, run(handler, event, conn)).await {
                Ok(handled) => handled,
                Err(_) => Err(HandlerOutcome::Database(DbError::TooSlow(within))),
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
        self.ran(conn, (index, effect), began, handled)
    }

    /// Has what one event gathered done, as a part of what that event takes.
    pub(super) async fn flush_alone(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        self.flush(conn).await?;
        self.take_together();
        Ok(())
    }

    /// Has what was gathered done; where that fails, nothing of it is left here.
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
        conn.guard(timeout.unwrap_or(self.timeout), self.gives_way_after);
        for group in std::mem::take(&mut self.groups) {
            let ran = match &group.work {
                PendingWrite::Write {
                    write,
                    is_guarded,
                    rows,
                } => write.run(conn, rows, *is_guarded).await,
                PendingWrite::Statements(statement_batch, rows) => {
                    let ran = statement_batch.run(conn, rows).await;
                    ran.map(|ran| {
                        let unchanged = group.places.iter().zip(ran).filter(|(_, ran)| !ran);
                        self.unchanged
                            .extend(unchanged.map(|(place, _)| (*place, group.effect)));
                        WriteOutcome::Done
                    })
                }
            };
            let failure = match ran {
                Ok(WriteOutcome::Done) => continue,
                Ok(WriteOutcome::MetGuard) => met_guard(group.effect),
                Err(error) => group.failure(conn, error)?,
            };
            return Err(match events[..] {
                [index] => Error::Effect { index, failure },
                _ => Error::Together {
                    places: group.places,
                    failure,
                },
            });
        }
        conn.unguard();
        let took = began.elapsed();
        self.took += took;
        self.together += took;
        Ok(())
    }
}

/// Returns what it means that a handler waited where it must not.
fn waited(effect: &Effect) -> Failure {
    let why = "on SQLite it may wait for nothing but its transaction";
    Failure {
        reason: Reason::HandlerFailed,
        message: format!("{}: {why}", effect.name()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Returns what it means that a row stands higher than its event.
fn met_guard(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::WriteGuard,
        message: format!("{}: {}", effect.name(), Reason::WriteGuard.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Tells what an error means for its event; what was only in the way of another transaction means nothing for it.
fn failure(conn: &mut Conn<'_>, effect: &Effect, error: DbError) -> Result<Failure> {
    classify(effect.name(), error, conn.unguard())
}

/// Turns a commit that a deferred constraint refused into a failure of the transaction's events. They are then applied one
/// by one, so that only the faulty event fails. Checking before the commit would cost every transaction a round trip.
pub(super) fn blame_deferred_constraint(error: Error) -> Error {
    match error {
        Error::Store { step: STEP, source } if source.may_be_deferred_constraint() => {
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
                step: STEP,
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
