//! Marks the events whose transition was ignored only because another program has written the row.
//! It changes no decision.
//!
//! Most closed transitions are late or repeated events, which need nobody. To tell them apart, the
//! transition is judged again from the state that the row's last *event* gave it. If it would be
//! possible from there, the row no longer follows the sender.
//!
//! Example: an event makes an order PAID, and the shop then writes SHIPPED, from which the machine
//! has no transition. A second PAID and an EXPIRED would have been ignored anyway. A REFUNDED would
//! have been taken, so it is marked.
//!
//! If no stored event has made a transition of the row, the initial state counts.
//! So a doubt is reported.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::machine::Step;
use sekali_model::reason::{Detail, Reason};
use sekali_sources::{EffectPlan, PlannedTransition, Sources, Transition};

use crate::apply::prepare::{MatchedEvent, prepare_stored};
use crate::store::scan::candidates::by_row_key;
use crate::store::steps::{ReachedStep, RecordedStep, read_reached_steps};
use crate::store::{Attempt, details};

/// How many of a row's newest events are searched for its last transition.
const MAX_EVENTS: usize = 100;

/// Gives the detail `closed_by_other` to the events of a batch that need it. Their attempts must be
/// stored already, because an earlier event of the same batch may have closed the row.
pub(in crate::apply) async fn mark_closed_by_other(
    conn: &mut Conn<'_>,
    sources: &Sources,
    events: &[MatchedEvent],
    attempts: &[Attempt],
) -> Result<()> {
    let mut marks = Vec::new();
    for attempt in attempts {
        // This spares nearly all events the parsing.
        if !attempt.decisions.contains(Reason::StateClosed.code()) {
            continue;
        }
        let Some(matched) = events.iter().find(|one| one.event.seq == attempt.seq) else {
            continue;
        };

        let steps = RecordedStep::all_in(&attempt.decisions);
        for closed in steps.iter().filter(|step| step.is_closed()) {
            for planned in planned_for(matched, closed) {
                let last = last_reached_step(conn, sources, matched, planned).await?;
                if needs_operator(&planned.transition, last.as_ref(), closed.to()) {
                    marks.push((attempt.seq, Some(Detail::ClosedByOther)));
                }
            }
        }
    }

    marks.dedup();
    details::save(conn, &marks).await
}

/// Returns whether a closed transition to `to` needs an operator.
/// `last` is the row's last step that reached its state.
fn needs_operator(transition: &Transition, last: Option<&RecordedStep>, to: &str) -> bool {
    let machine = &transition.machine;
    let from = last.map_or(machine.initial(), RecordedStep::to);
    if matches!(machine.judge(from, to), Step::Allowed | Step::Early) {
        return true;
    }
    if last.is_none_or(RecordedStep::is_taken) {
        return false;
    }

    // The shop wrote the state, and an event has only agreed. So no event gave it, but the sender
    // knows of it. That excuses an event from before that state, and one that would have done
    // nothing but end the order.
    //
    // Example: the shop writes PAID when the buyer returns, and the settlement agrees. The EXPIRED
    // of an abandoned attempt is harmless. But if the shop writes EXPIRED and the sender agrees,
    // the PAID of a second attempt is not.
    let is_late = machine.judge(to, from) != Step::Closed;
    let has_successors = machine
        .states()
        .any(|state| machine.judge(to, state) == Step::Allowed);
    !is_late && (has_successors || transition.on.contains_key(to))
}

/// Lists an event's transitions of a user's row that match a recorded step.
/// There are several only if effects share a name.
fn planned_for<'e>(
    matched: &'e MatchedEvent,
    step: &'e RecordedStep,
) -> impl Iterator<Item = &'e PlannedTransition> {
    (0..matched.plans.len())
        .filter(|index| matched.effect(*index).name() == step.effect)
        .filter_map(|index| matched.plan(index).and_then(EffectPlan::transition))
        .filter(|planned| !planned.key.is_empty() && planned.to.as_deref() == Some(step.to()))
}

/// Returns the step, of any source, that took a row to the last state that an event reported.
/// If no event took it there, returns a step that found the row in that state.
async fn last_reached_step(
    conn: &mut Conn<'_>,
    sources: &Sources,
    matched: &MatchedEvent,
    planned: &PlannedTransition,
) -> Result<Option<RecordedStep>> {
    // Every event of the row names each value of its key. A tenant's id is such a value too, so
    // take the value with the fewest events. The event itself names them all, so none at all means
    // that the value is not indexed. Then only its entity's events are known.
    let mut lists = Vec::new();
    for value in planned.key.iter().filter_map(|cell| cell.to_text()) {
        lists.push(by_row_key(conn, &value, i64::MAX).await?.seqs);
    }
    lists.retain(|seqs| seqs.contains(&matched.event.seq));
    let mut seqs = match lists.into_iter().min_by_key(Vec::len) {
        Some(seqs) => seqs,
        None => {
            by_row_key(conn, &matched.event.entity_id, i64::MAX)
                .await?
                .seqs
        }
    };
    seqs.truncate(MAX_EVENTS);

    // The same value may be the key of another table's row, so each event is planned again to see
    // which row it wrote.
    let place = StatePlace::of(planned);
    let mut reached = read_reached_steps(conn, &seqs).await?;
    reached.sort_by_key(|reached| Reverse(reached.attempt_id));
    let mut agreeing: Option<RecordedStep> = None;
    for ReachedStep {
        seq, source, step, ..
    } in reached
    {
        let Some(source) = sources.get(&source) else {
            continue;
        };
        let stored = prepare_stored(conn, source, seq, |effect| effect.machine().is_some()).await?;
        let is_of_row = stored.is_some_and(|other| {
            planned_for(&other, &step).any(|other| StatePlace::of(other) == place)
        });
        if !is_of_row {
            continue;
        }

        // A settlement agrees with the PAID that its capture wrote.
        // So look on for the event that has taken the step.
        if agreeing
            .as_ref()
            .is_some_and(|later| later.to() != step.to())
        {
            break;
        }
        if step.is_taken() {
            return Ok(Some(step));
        }
        agreeing = Some(step);
    }
    Ok(agreeing)
}

/// The column of one row in which a transition keeps its state.
#[derive(PartialEq)]
struct StatePlace<'p> {
    table: &'p str,
    column: &'p str,
    /// The value of each key column. Two effects may list those in different orders.
    key: BTreeMap<&'p str, Option<String>>,
}

impl<'p> StatePlace<'p> {
    fn of(planned: &'p PlannedTransition) -> Option<Self> {
        let key = planned.transition.key.as_ref()?;
        let names = key.columns.iter().map(|(name, _)| name.as_str());
        let values = planned
            .key
            .iter()
            .map(|cell| cell.to_text().map(Into::into));
        Some(Self {
            table: &key.shape.table,
            column: planned.transition.column.as_ref()?.column(),
            key: names.zip(values).collect(),
        })
    }
}
