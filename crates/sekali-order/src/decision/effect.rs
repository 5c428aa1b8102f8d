//! The decision about one effect, and the status that follows from those of an event.

use sekali_model::order::{EffectOrder, TieRule};
use sekali_model::reason::{Reason, Status};
use serde::Serialize;

use super::Comparison;
use crate::event::Plan;
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange};
use crate::stored::origin::Origin;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum DecisionKind {
    Applied,
    /// It ran, and changed no row.
    Unchanged,
    /// Newer events replaced all that it would write.
    Skipped,
    /// Its state machine does not take the transition.
    Ignored,
}

/// The decision about one effect, as stored in the attempt row.
#[derive(Debug, Serialize)]
pub struct EffectDecision<'s> {
    effect: &'s str,
    decision: DecisionKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<Reason>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
    /// The tie-breaker that decided `stale`, if version, time and rank were equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    tie: Option<TieRule>,
    /// The transition as `[from, to]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<[String; 2]>,
    /// The columns that a late event writes or resets.
    #[serde(skip_serializing_if = "Option::is_none")]
    columns: Option<Vec<&'s str>>,
    /// How many rows it changed. An upsert or delete of one row has no number.
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<u64>,
    /// The same for each statement that ran, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    statement_rows: Option<Vec<u64>>,
    /// What else a reader should know. It quotes no value, because erasing an event leaves its decisions.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// Whether it was left out because it needs a row that Sekali deleted.
    #[serde(skip)]
    lacks_row: bool,
    /// Whether its row shows a payment that no event has reported, and therefore stays as it is.
    #[serde(skip)]
    pub is_paid_elsewhere: bool,
}

impl<'s> EffectDecision<'s> {
    /// Decides an effect by the entity's last event alone. The origins of its rows may then overrule that.
    pub(crate) fn new(plan: &Plan<'s>, comparison: &Comparison) -> Self {
        let reason = match comparison.freshness {
            Freshness::Stale(reason) => Some(reason),
            Freshness::Newer => None,
        };
        let is_skipped = reason.is_some() && plan.order == EffectOrder::LatestWins;
        Self {
            effect: plan.name,
            decision: if is_skipped {
                DecisionKind::Skipped
            } else {
                DecisionKind::Applied
            },
            reason,
            stale: comparison.is_late(),
            tie: comparison.tie,
            step: None,
            columns: None,
            rows: None,
            statement_rows: None,
            note: None,
            lacks_row: false,
            is_paid_elsewhere: false,
        }
    }

    /// Decides a write by the events that wrote its row. `newer` is one of them.
    pub(crate) fn limit(
        &mut self,
        extent: &AllowedChanges<'s>,
        newer: Option<&Origin>,
        order: EffectOrder,
    ) {
        let is_whole = match extent.change {
            RowChange::Update => extent.is_whole,
            RowChange::Delete => extent.decides_presence,
            RowChange::Upsert | RowChange::Replace => extent.decides_presence && extent.is_whole,
        };
        self.decision = DecisionKind::Applied;
        if !is_whole {
            self.columns = Some(extent.columns.clone());
            self.blame(newer, order);
        }
    }

    /// Decides statements by the events that wrote what they write. `newer` is one of them.
    pub(crate) fn allow_if(&mut self, is_allowed: bool, newer: Option<&Origin>) {
        if is_allowed {
            self.decision = DecisionKind::Applied;
        } else {
            self.blame(newer, EffectOrder::LatestWins);
            self.skip();
        }
    }

    /// Records that newer events have replaced all of it.
    pub(crate) fn skip(&mut self) {
        self.decision = DecisionKind::Skipped;
        self.columns = None;
        self.reason.get_or_insert(Reason::OlderTime);
    }

    /// Names the newer event, unless the entity's own order explains the decision.
    pub(crate) fn blame(&mut self, newer: Option<&Origin>, order: EffectOrder) {
        let Some(newer) = newer else { return };
        let (reason, is) = match order {
            EffectOrder::LatestWins if self.reason.is_some() => return,
            EffectOrder::LatestWins => (Reason::OlderTime, "is newer"),
            EffectOrder::None => (Reason::EarlierArrival, "was received later"),
        };
        self.reason = Some(reason);
        self.note(format!(
            "the event {} of {} wrote the row, and {is}",
            newer.position.event_id, newer.entity.source
        ));
    }

    /// Records that another event has the same time or none, and a later state.
    pub(crate) fn precedes_by_state(&mut self, later: &Origin) {
        self.reason = Some(Reason::EarlierInSequence);
        self.note(format!(
            "the event {} has a later state",
            later.position.event_id
        ));
    }

    /// Records that it is left out, because the row that it needs in a table was deleted.
    pub fn lacks_deleted_row(&mut self, table: &str) {
        self.decision = DecisionKind::Skipped;
        self.columns = None;
        self.rows = None;
        self.lacks_row = true;
        self.note(format!("the row in {table} that it needs was deleted"));
    }

    /// Records how many rows it changes.
    pub(crate) fn count_rows(&mut self, rows: u64) {
        self.rows = Some(rows);
        self.decision = if rows == 0 {
            DecisionKind::Unchanged
        } else {
            DecisionKind::Applied
        };
    }

    /// Records that one of the rows that it was to change is not there.
    pub fn miss_row(&mut self) {
        if self.runs() {
            self.count_rows(self.rows.unwrap_or(1).saturating_sub(1));
        }
    }

    /// Records how many rows each statement changed.
    pub fn count_statements(&mut self, rows: Vec<u64>) {
        // A transition has changed a state, whatever its statements do.
        if self.step.is_none() {
            self.count_rows(rows.iter().sum());
        }
        self.statement_rows = (rows.len() > 1 || self.step.is_some()).then_some(rows);
    }

    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.note = Some(note.into());
    }

    /// Adds to its note. The rows of one list may each have something to say.
    pub(crate) fn add_note(&mut self, note: impl Into<String>) {
        let note = note.into();
        match &mut self.note {
            Some(earlier) if earlier.contains(&note) => {}
            Some(earlier) => earlier.extend(["; ", &note]),
            None => self.note = Some(note),
        }
    }

    /// Returns its note, after the effect's name.
    pub fn explanation(&self) -> Option<String> {
        Some(format!("{}: {}", self.effect, self.note.as_ref()?))
    }

    /// Returns whether a newer event has limited it.
    pub fn is_late(&self) -> bool {
        self.reason.is_some() && self.decision != DecisionKind::Unchanged
    }

    pub(crate) fn runs(&self) -> bool {
        matches!(
            self.decision,
            DecisionKind::Applied | DecisionKind::Unchanged
        )
    }

    pub(crate) fn ignore(&mut self, reason: Reason) {
        self.decision = DecisionKind::Ignored;
        self.reason = Some(reason);
    }

    pub(crate) fn set_transition(&mut self, from: &str, to: &str) {
        self.step = Some([from.to_owned(), to.to_owned()]);
    }

    /// Returns the new state, if a transition is taken.
    pub fn new_state(&self) -> Option<&str> {
        let [_, to] = self.step.as_ref()?;
        self.runs().then_some(to)
    }
}

/// The status of an event that was applied, and why it has that.
#[derive(Debug, PartialEq, Eq)]
pub struct AppliedStatus<'d> {
    /// The status.
    pub status: Status,
    /// The reason.
    pub reason: Option<Reason>,
    /// The transition that was ignored, as `[from, to]`.
    pub ignored_step: Option<&'d [String; 2]>,
}

impl<'d> AppliedStatus<'d> {
    /// Derives it from the decisions about an event's effects. The cases are in order of precedence.
    pub fn of(
        effects: &'d [EffectDecision<'_>],
        comparison: &Comparison,
        is_answered: bool,
    ) -> Self {
        let find = |wanted| effects.iter().find(|effect| effect.decision == wanted);
        let outcome = |status, reason| Self {
            status,
            reason,
            ignored_step: None,
        };
        if find(DecisionKind::Applied).is_some() || is_answered {
            outcome(Status::Processed, comparison.reason())
        } else if find(DecisionKind::Unchanged).is_some()
            || effects.iter().any(|effect| effect.lacks_row)
        {
            outcome(
                Status::Processed,
                comparison.anomaly().or(Some(Reason::Unchanged)),
            )
        } else if effects.is_empty() {
            outcome(Status::IgnoredUnmatched, Some(Reason::NoEffect))
        } else if let Some(ignored) = find(DecisionKind::Ignored) {
            match &ignored.step {
                Some(step) => Self {
                    ignored_step: Some(step),
                    ..outcome(Status::IgnoredTransition, ignored.reason)
                },
                // The payload names no state of the machine.
                None => outcome(Status::IgnoredUnmatched, ignored.reason),
            }
        } else if comparison.freshness == Freshness::Stale(Reason::AlreadyApplied) {
            outcome(Status::Processed, Some(Reason::AlreadyApplied))
        } else {
            outcome(
                Status::IgnoredOutOfOrder,
                comparison.reason().or(effects[0].reason),
            )
        }
    }
}
