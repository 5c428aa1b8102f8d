//! The decision about one effect, and the status that an event gets from the decisions about all of
//! its effects.

use sekali_model::order::{EffectOrder, TieRule};
use sekali_model::reason::{Reason, Status};
use serde::Serialize;

use super::Comparison;
use crate::event::Plan;
use crate::rules::compare::Freshness;
use crate::rules::row::{AllowedChanges, RowChange};
use crate::stored::origin::Origin;

/// What became of an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum DecisionKind {
    /// The effect runs, in full or in part.
    Applied,
    /// The effect ran, and changed no row.
    Unchanged,
    /// Newer events replaced all that the effect would write, or a row that it needs was deleted.
    Skipped,
    /// The effect's state machine does not take the transition.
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
    /// How many rows the effect changed. It is left out for an upsert or delete of one row.
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<u64>,
    /// How many rows each statement changed, if there are several or they belong to a transition.
    #[serde(skip_serializing_if = "Option::is_none")]
    statement_rows: Option<Vec<u64>>,
    /// Whether the effect only became the origin of its rows, because an import found them right.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    found_right: bool,
    /// An explanation for operators. It must quote no value, because an event's decisions remain
    /// after the event is erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// Whether the effect was left out because it needs a row that Sekali deleted.
    #[serde(skip)]
    lacks_row: bool,
    /// Whether the effect's row stays as it is, because it shows a payment that no event has
    /// reported.
    #[serde(skip)]
    pub is_paid_elsewhere: bool,
}

impl<'s> EffectDecision<'s> {
    /// Decides an effect by the entity's last event alone.
    /// The origins of its rows may then overrule that.
    pub(crate) fn new(plan: &Plan<'s>, comparison: &Comparison) -> Self {
        let reason = match comparison.freshness {
            Freshness::Stale(Reason::AlreadyApplied) if plan.runs_afresh => None,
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
            found_right: false,
            note: None,
            lacks_row: false,
            is_paid_elsewhere: false,
        }
    }

    /// Records how much of its row the effect may write.
    /// `newer` is a newer event that wrote the row, if one is known.
    ///
    /// Example: a late upsert has `name` and `email`, and a newer event has written `name`.
    /// The effect counts as applied, and the decision lists only `email`.
    pub(crate) fn limit(
        &mut self,
        allowed: &AllowedChanges<'s>,
        newer: Option<&Origin>,
        order: EffectOrder,
    ) {
        let writes_everything = match allowed.change {
            RowChange::Update => allowed.is_whole,
            RowChange::Delete => allowed.decides_presence,
            RowChange::Upsert | RowChange::Replace => allowed.decides_presence && allowed.is_whole,
        };

        self.decision = DecisionKind::Applied;
        if !writes_everything {
            self.columns = Some(allowed.columns.clone());
            self.blame(newer, order);
        }
    }

    /// Records whether the effect's statements may run. They run in full or not at all.
    ///
    /// `newer` is a newer event that wrote their row, if one is known.
    pub(crate) fn allow_if(&mut self, is_allowed: bool, newer: Option<&Origin>) {
        if is_allowed {
            self.decision = DecisionKind::Applied;
        } else {
            self.blame(newer, EffectOrder::LatestWins);
            self.skip();
        }
    }

    /// Records that newer events have replaced everything that the effect would write.
    pub(crate) fn skip(&mut self) {
        self.decision = DecisionKind::Skipped;
        self.columns = None;
        self.reason.get_or_insert(Reason::OlderTime);
    }

    /// Names the newer event that limited the effect, unless the comparison with the entity already
    /// gave a reason.
    pub(crate) fn blame(&mut self, newer: Option<&Origin>, order: EffectOrder) {
        let Some(newer) = newer else { return };
        if order == EffectOrder::LatestWins && self.reason.is_some() {
            return;
        }

        let (reason, why_it_wins) = match order {
            EffectOrder::LatestWins => (Reason::OlderTime, "is newer"),
            EffectOrder::None => (Reason::EarlierArrival, "was received later"),
        };
        self.reason = Some(reason);
        self.note(format!(
            "the event {} of {} wrote the row, and {why_it_wins}",
            newer.position.event_id, newer.entity.source
        ));
    }

    /// Records that the event `later` wins by its state, because times could not order the two
    /// events.
    pub(crate) fn precedes_by_state(&mut self, later: &Origin) {
        self.reason = Some(Reason::EarlierInSequence);
        self.note(format!(
            "the event {} has a later state",
            later.position.event_id
        ));
    }

    /// Records that the effect is left out, because the row that it needs in `table` was deleted.
    pub fn lacks_deleted_row(&mut self, table: &str) {
        self.decision = DecisionKind::Skipped;
        self.columns = None;
        self.rows = None;
        self.lacks_row = true;
        self.note(format!("the row in {table} that it needs was deleted"));
    }

    /// Records how many rows the effect changes.
    pub(crate) fn count_rows(&mut self, rows: u64) {
        self.rows = Some(rows);
        self.decision = if rows == 0 {
            DecisionKind::Unchanged
        } else {
            DecisionKind::Applied
        };
    }

    /// Records that the effect's writes are left out, because an import found their rows right.
    ///
    /// The effect still counts as applied.
    /// A replay would run an unchanged one again, and a late event would disregard it.
    pub(crate) fn leave_right_rows(&mut self) {
        if self.decision == DecisionKind::Applied {
            self.found_right = true;
            self.rows = None;
        }
    }

    /// Records that one of the rows that the effect was to change turned out to be absent.
    pub fn miss_row(&mut self) {
        if self.runs() {
            self.count_rows(self.rows.unwrap_or(1).saturating_sub(1));
        }
    }

    /// Records how many rows each statement changed.
    pub fn count_statements(&mut self, rows: Vec<u64>) {
        // A transition has changed a state, so it counts as applied even if its statements change
        // no row.
        let is_transition = self.step.is_some();
        if !is_transition {
            self.count_rows(rows.iter().sum());
        }

        // For a single statement outside of a transition, the total says it all.
        self.statement_rows = if is_transition || rows.len() > 1 {
            Some(rows)
        } else {
            None
        };
    }

    /// Sets the note, and replaces any earlier one.
    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.note = Some(note.into());
    }

    /// Appends to the note, unless it already has this text.
    /// Several rows of one list may each add a note.
    pub(crate) fn add_note(&mut self, note: impl Into<String>) {
        let note = note.into();
        match &mut self.note {
            Some(earlier) if earlier.contains(&note) => {}
            Some(earlier) => earlier.extend(["; ", &note]),
            None => self.note = Some(note),
        }
    }

    /// Returns the note, preceded by the effect's name.
    pub fn explanation(&self) -> Option<String> {
        Some(format!("{}: {}", self.effect, self.note.as_ref()?))
    }

    /// Records that the effect's writes have left its rows exactly as they were.
    pub fn leave_rows_equal(&mut self) {
        if self.runs() {
            self.columns = None;
            self.count_rows(0);
        }
    }

    /// Returns whether a newer event has limited what the effect writes.
    pub fn is_late(&self) -> bool {
        self.reason.is_some() && self.decision != DecisionKind::Unchanged
    }

    /// Returns whether the effect is a transition that has waited in vain for an earlier one.
    pub fn has_timed_out(&self) -> bool {
        self.reason == Some(Reason::TransitionTimedOut)
    }

    /// Returns whether the effect runs, even if it changes no row.
    pub(crate) fn runs(&self) -> bool {
        matches!(
            self.decision,
            DecisionKind::Applied | DecisionKind::Unchanged
        )
    }

    /// Records that the state machine does not take the transition.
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
        if self.runs() { Some(to) } else { None }
    }
}

/// The status of an event that was applied, with its reason.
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
    /// Derives an event's status from the decisions about its effects.
    /// The cases are in order of precedence.
    ///
    /// Example: an event with a name and an email address arrives late. If no newer event has an
    /// email address, the event writes it and is `processed`, with the reason `older_time`. If
    /// newer events have both, it is `ignored_out_of_order`.
    pub fn of(
        effects: &'d [EffectDecision<'_>],
        comparison: &Comparison,
        is_answered: bool,
    ) -> Self {
        let first_with = |kind| effects.iter().find(|effect| effect.decision == kind);

        if first_with(DecisionKind::Applied).is_some() || is_answered {
            // `already_applied` is kept for a replay that has done nothing.
            let mut reason = comparison.reason();
            reason.take_if(|reason| *reason == Reason::AlreadyApplied);
            return Self::new(Status::Processed, reason);
        }

        // An effect had its turn, and found no row to change.
        let ran_without_change = first_with(DecisionKind::Unchanged).is_some();
        if ran_without_change || effects.iter().any(|effect| effect.lacks_row) {
            let reason = comparison.anomaly().unwrap_or(Reason::Unchanged);
            return Self::new(Status::Processed, Some(reason));
        }

        if effects.is_empty() {
            return Self::new(Status::IgnoredUnmatched, Some(Reason::NoEffect));
        }

        if let Some(ignored) = first_with(DecisionKind::Ignored) {
            return match &ignored.step {
                Some(step) => Self {
                    status: Status::IgnoredTransition,
                    reason: ignored.reason,
                    ignored_step: Some(step),
                },
                // The payload names no state of the machine.
                None => Self::new(Status::IgnoredUnmatched, ignored.reason),
            };
        }

        // All effects were skipped. If the entity's last event is this very event, it is a repeat
        // and not out of order.
        if comparison.freshness == Freshness::Stale(Reason::AlreadyApplied) {
            return Self::new(Status::Processed, Some(Reason::AlreadyApplied));
        }

        // The event may be the newest of its entity, and have lost to another entity's event.
        // Then only the effect knows the reason.
        let reason = comparison.reason().or(effects[0].reason);
        Self::new(Status::IgnoredOutOfOrder, reason)
    }

    fn new(status: Status, reason: Option<Reason>) -> Self {
        Self {
            status,
            reason,
            ignored_step: None,
        }
    }
}
