//! The second step of applying: calls [`sekali_order::decide`] until it has an answer.
//!
//! That function does no I/O. It gets an event and the snapshot, and returns either a decision or
//! the facts that it is missing. This module has the loader read those facts, and calls the
//! function again.
//!
//! No rule of the order is here. `settlement` turns the decision into the event's status and its
//! attempt rows.

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_order::{
    self as order, ApplyOptions, Comparison, Decision, DecisionMode, Facts, HandlerStateUpdate,
    MissingTableFact, OrderEvent, Placement,
};

use super::load::{EventWithValues, SnapshotLoader};
use super::prepare::MatchedEvent;
use super::write::{EventEffect, WriteBuffer, blame_query};

mod mismatch;
pub(crate) mod settlement;

/// Decides an event that is being applied, and loads the facts that the decision needs.
/// `index` is the event's index in its batch.
///
/// `writes` is the batch's buffer.
/// It is flushed before a read that has to see the earlier events' writes.
pub(super) async fn decide<'e, 's: 'e>(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'s>,
    writes: &mut WriteBuffer<'_>,
    index: usize,
    event: &EventWithValues<'e>,
    mode: DecisionMode,
) -> Result<Decision<'e>> {
    loader.forget_facts();
    if let Some(values) = loader.guarded_ahead.remove(&event.for_order.seq) {
        loader.snapshot.facts.guarded = values;
    }

    loop {
        let undecided = match order::decide(&event.for_order, mode, &loader.snapshot) {
            Ok(decision) => return Ok(decision),
            Err(undecided) => undecided,
        };

        // `load` reads Sekali's own tables, and returns the facts that have to come from the user's
        // tables.
        for (plan_index, fact) in loader.load(conn, undecided).await? {
            let owner = EventEffect::new(index, event.matched, plan_index);

            // The rows of a list must include those that buffered writes are about to add.
            if let MissingTableFact::Children(list, _) = &fact
                && writes.may_add_unlisted(&list.table)
            {
                writes.flush(conn).await?;
            }

            let locks_row = matches!(fact, MissingTableFact::State | MissingTableFact::Guarded);
            if locks_row {
                // Earlier events may write that row, so the buffer is flushed.
                // The lock may take long, so the effect's timeout applies.
                let began = writes.begin_unbuffered(conn, owner.effect).await?;
                let read = loader.read_table(conn, event, plan_index, fact).await;
                writes.end_unbuffered(conn, owner, began, read)?;
            } else {
                let read = loader.read_table(conn, event, plan_index, fact).await;
                read.map_err(|error| blame_query(owner.effect, error))?;
            }
        }
    }
}

impl<'s> SnapshotLoader<'s> {
    /// Decides what a worker would do with an event at the time `now_ms`, but runs no write.
    /// `known` has facts that need not be read.
    pub(super) async fn predict<'e>(
        &mut self,
        conn: &mut Conn<'_>,
        event: &EventWithValues<'e>,
        known: Facts<'s>,
        now_ms: i64,
        checks_rows_first: bool,
    ) -> Result<Decision<'e>>
    where
        's: 'e,
    {
        let mode = DecisionMode::Apply(ApplyOptions {
            now_ms,
            checks_rows_first,
            has_version_conflict: false,
        });
        self.forget_facts();
        self.snapshot.facts = known;

        loop {
            let undecided = match order::decide(&event.for_order, mode, &self.snapshot) {
                Ok(decision) => return Ok(decision),
                Err(undecided) => undecided,
            };
            for (plan_index, fact) in self.load(conn, undecided).await? {
                self.read_table(conn, event, plan_index, fact)
                    .await
                    .step("read a row that an effect needs")?;
            }
        }
    }
}

/// Compares an event with its entity, without deciding its effects. That is for an event that is
/// only sent, by a forward or a replay. With `is_for_app`, the event goes to an application's
/// handlers, and gets a sort key.
///
/// `followed` is the event's payment update for handlers that follow states. If there is one, it is
/// recorded in the snapshot. The caller must have locked the entry of that payment history, and has
/// to save it.
pub(super) async fn compare_for_sending(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    matched: &MatchedEvent,
    mode: DecisionMode,
    is_for_app: bool,
    followed: Option<HandlerStateUpdate>,
) -> Result<(Comparison, Option<Placement>)> {
    let event = OrderEvent {
        needs_sort_key: is_for_app,
        handler_states: Vec::from_iter(followed),
        ..matched.for_order(&matched.source)
    };
    let (comparison, placement, changes) = loader
        .ask(conn, |snapshot| {
            let decision = order::decide(&event, mode, snapshot)?;
            Ok((decision.comparison, decision.placement, decision.changes))
        })
        .await?;

    if !event.handler_states.is_empty() {
        loader.snapshot.record(changes);
    }
    Ok((comparison, placement))
}
