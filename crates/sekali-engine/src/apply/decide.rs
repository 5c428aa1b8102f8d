//! The second step: asks [`sekali_order::decide`], and has what it lacks loaded until it answers.
//!
//! No rule of the order is here. `settlement` turns the answer into the event's status and its attempt.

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

/// Decides an event that is applied. `index` is its place in the batch, whose buffer is `writes`.
pub(super) async fn decide<'e, 's: 'e>(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'s>,
    writes: &mut WriteBuffer<'_>,
    index: usize,
    planned: &EventWithValues<'e>,
    occasion: DecisionMode,
) -> Result<Decision<'e>> {
    loader.forget_facts();
    if let Some(values) = loader.guarded_ahead.remove(&planned.event.seq) {
        loader.snapshot.facts.guarded = values;
    }
    loop {
        let undecided = match order::decide(&planned.event, occasion, &loader.snapshot) {
            Ok(decision) => return Ok(decision),
            Err(undecided) => undecided,
        };
        for (place, need) in loader.load(conn, undecided).await? {
            let owner = EventEffect::new(index, planned.prepared, place);
            if let MissingTableFact::Children(list, _) = &need
                && writes.may_add_unlisted(&list.table)
            {
                writes.flush(conn).await?;
            }
            if matches!(need, MissingTableFact::State | MissingTableFact::Guarded) {
                // The earlier events may write that row, and its lock may take long.
                let began = writes.begin_unbuffered(conn, owner.effect).await?;
                let read = loader.read_table(conn, planned, place, need).await;
                writes.end_unbuffered(conn, owner, began, read)?;
            } else {
                let read = loader.read_table(conn, planned, place, need).await;
                read.map_err(|error| blame_query(owner.effect, error))?;
            }
        }
    }
}

impl<'s> SnapshotLoader<'s> {
    /// Decides what a worker would do with an event at the time `now`. `known` has the facts that need not be read.
    pub(super) async fn predict<'e>(
        &mut self,
        conn: &mut Conn<'_>,
        planned: &EventWithValues<'e>,
        known: Facts<'s>,
        now: i64,
        checks_rows_first: bool,
    ) -> Result<Decision<'e>>
    where
        's: 'e,
    {
        let occasion = DecisionMode::Apply(ApplyOptions {
            now_ms: now,
            checks_rows_first,
            has_version_conflict: false,
        });
        self.forget_facts();
        self.snapshot.facts = known;
        loop {
            let undecided = match order::decide(&planned.event, occasion, &self.snapshot) {
                Ok(decision) => return Ok(decision),
                Err(undecided) => undecided,
            };
            for (plan, need) in self.load(conn, undecided).await? {
                self.read_table(conn, planned, plan, need)
                    .await
                    .step("read a row that an effect needs")?;
            }
        }
    }
}

/// Compares an event that is only sent with its entity. It gets a sort key if it goes to an application's handlers.
///
/// With `followed`, its report goes into the snapshot. The caller must have locked that entry, and saves it.
pub(super) async fn place(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    prepared: &MatchedEvent,
    occasion: DecisionMode,
    is_for_app: bool,
    followed: Option<HandlerStateUpdate>,
) -> Result<(Comparison, Option<Placement>)> {
    let event = OrderEvent {
        needs_sort_key: is_for_app,
        handler_states: Vec::from_iter(followed),
        ..prepared.for_order(&prepared.source)
    };
    let (comparison, placement, changes) = loader
        .ask(conn, |snapshot| {
            let decision = order::decide(&event, occasion, snapshot)?;
            Ok((decision.comparison, decision.placement, decision.changes))
        })
        .await?;
    if !event.handler_states.is_empty() {
        loader.snapshot.record(changes);
    }
    Ok((comparison, placement))
}
