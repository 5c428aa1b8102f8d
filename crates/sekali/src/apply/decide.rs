//! What an attempt decides: which effects run, where the event goes, and the rows that tell of it.

use std::time::Duration;

use serde::Serialize;

use super::gate::Verdict;
use super::prepare::Prepared;
use crate::model::error::{Failure, storable};
use crate::model::order::origins::Reach;
use crate::model::order::{EffectOrder, Standing, TieRule};
use crate::model::reason::{Outcome, Reason, Status};
use crate::sources::effect::Plan;
use crate::sources::source::Source;
use crate::store::{Attempt, DeliveryAnswer, Settlement};

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum EffectDecision {
    Applied,
    /// Its first statement changed nothing, so the others did not run.
    Unchanged,
    /// Newer events replaced all that it would write.
    Skipped,
    /// Its state machine does not take the step.
    Ignored,
}

/// What was decided about one effect.
#[derive(Serialize)]
pub(super) struct Decision<'a> {
    effect: &'a str,
    decision: EffectDecision,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<Reason>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
    /// What decided whether it is, where version, time and rank were equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    tie: Option<TieRule>,
    /// The state that was left and the one that was reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<[String; 2]>,
    /// The columns that a late event writes or resets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) columns: Option<Vec<&'a str>>,
}

impl<'a> Decision<'a> {
    /// Decides an upsert or delete by the events that wrote its row, instead of by the entity's last event.
    pub(super) fn limit(&mut self, reach: Reach<'a>) {
        (self.decision, self.columns) = match reach {
            Reach::Row => (EffectDecision::Applied, None),
            Reach::Columns(columns) if columns.is_empty() => (EffectDecision::Skipped, None),
            Reach::Columns(columns) => (EffectDecision::Applied, Some(columns)),
        };
    }

    /// Tells whether the effect is had.
    pub(super) fn runs(&self) -> bool {
        matches!(
            self.decision,
            EffectDecision::Applied | EffectDecision::Unchanged
        )
    }

    /// Tells whether the event's entity stands above it.
    pub(super) fn is_stale(&self) -> bool {
        self.stale
    }

    /// Notes that the first statement changed nothing and the others were not run.
    pub(super) fn leave_unchanged(&mut self) {
        self.decision = EffectDecision::Unchanged;
    }

    /// Notes that a step is not taken.
    pub(super) fn ignore(&mut self, reason: Reason) {
        (self.decision, self.reason) = (EffectDecision::Ignored, Some(reason));
    }

    /// Notes that a step is not taken, and which one.
    pub(super) fn leave(&mut self, from: &str, to: &str, reason: Reason) {
        self.take(from, to);
        self.ignore(reason);
    }

    /// Notes that a step is taken.
    pub(super) fn take(&mut self, from: &str, to: &str) {
        self.step = Some([from.to_owned(), to.to_owned()]);
    }

    /// Returns the state that is reached, where a step is taken.
    pub(super) fn reaches(&self) -> Option<&str> {
        self.step
            .as_ref()
            .filter(|_| self.runs())
            .map(|[_, to]| to.as_str())
    }
}

/// Decides for each effect that matches whether it runs, as far as the order says.
pub(super) fn decide<'p>(prepared: &'p Prepared, verdict: &Verdict) -> Vec<Decision<'p>> {
    let decide = |(index, _): &(usize, Result<Plan, Failure>)| {
        let effect = &prepared.source.effects[*index];
        let (reason, stale) = match verdict.standing {
            Standing::Stale(reason) => (Some(reason), true),
            Standing::Newer => (None, false),
        };
        let is_skipped = stale && effect.order() == EffectOrder::LatestWins;
        // Nothing newer came since.
        let stale = stale && reason != Some(Reason::AlreadyApplied);
        Decision {
            effect: effect.name(),
            decision: if is_skipped {
                EffectDecision::Skipped
            } else {
                EffectDecision::Applied
            },
            reason,
            stale,
            tie: verdict.tie,
            step: None,
            columns: None,
        }
    };
    prepared.plans.iter().map(decide).collect()
}

/// Decides where an event goes whose effects were decided like this.
pub(super) fn settlement(
    prepared: &Prepared,
    decisions: &[Decision<'_>],
    verdict: Verdict,
) -> Settlement {
    let find = |choice: EffectDecision| decisions.iter().find(|one| one.decision == choice);
    let (status, reason, message) = if let Some(code) = refusal(prepared) {
        (
            Status::Processed,
            Some(Reason::MessageRefused),
            Some(format!("the application answered {code}")),
        )
    } else if find(EffectDecision::Applied).is_some() || prepared.answer.is_some() {
        (Status::Processed, verdict.reason(), None)
    } else if find(EffectDecision::Unchanged).is_some() {
        (
            Status::Processed,
            verdict.reason().or(Some(Reason::Unchanged)),
            None,
        )
    } else if decisions.is_empty() {
        (Status::IgnoredUnmatched, Some(Reason::NoEffect), None)
    } else if let Some(ignored) = find(EffectDecision::Ignored) {
        match &ignored.step {
            Some([from, to]) => (
                Status::IgnoredTransition,
                ignored.reason,
                Some(format!("from {from} to {to}")),
            ),
            None => (Status::IgnoredUnmatched, ignored.reason, None),
        }
    } else if verdict.standing == Standing::Stale(Reason::AlreadyApplied) {
        (Status::Processed, Some(Reason::AlreadyApplied), None)
    } else {
        (Status::IgnoredOutOfOrder, verdict.reason(), None)
    };
    Settlement {
        status,
        reason,
        message,
        ..settle_as(prepared)
    }
}

/// Returns the status code with which the source's application refused the event.
fn refusal(prepared: &Prepared) -> Option<u16> {
    // A handler's answer is stored instead, and a redrive would repeat the handler.
    let has_handler = prepared
        .plans
        .iter()
        .any(|(_, plan)| matches!(plan, Ok(Plan::Handler)));
    let answer = prepared.answer.as_ref()?;
    (!answer.is_success() && prepared.source.forward.is_some() && !has_handler)
        .then_some(answer.status)
}

pub(super) fn waiting(prepared: &Prepared, reason: Reason, until: i64) -> Settlement {
    Settlement {
        status: Status::Received,
        reason: Some(reason),
        next_attempt_at: Some(until),
        attempts: prepared.event.attempt - 1,
        ..settle_as(prepared)
    }
}

pub(super) fn given_up(prepared: &Prepared, failure: &Failure) -> Settlement {
    Settlement {
        status: Status::DeadLetter,
        reason: Some(failure.reason),
        message: Some(storable(
            &prepared.event.private.left_out_of(&failure.message),
        )),
        ..settle_as(prepared)
    }
}

fn settle_as(prepared: &Prepared) -> Settlement {
    Settlement {
        seq: prepared.event.seq,
        token: prepared.event.token.clone(),
        status: Status::Processed,
        reason: None,
        message: None,
        next_attempt_at: None,
        attempts: prepared.event.attempt,
    }
}

/// Says what a delivery is answered that waits for its event.
pub(super) fn delivery_answer(
    source: &Source,
    settlement: &Settlement,
    received_at: i64,
) -> DeliveryAnswer {
    let outcome = match settlement.status {
        Status::Failed => Outcome::Failed,
        status if status.is_pending() => Outcome::Accepted,
        _ => Outcome::Processed,
    };
    DeliveryAnswer {
        seq: settlement.seq,
        received_at,
        status: settlement.status,
        reason: settlement.reason,
        http_status: source.http_status(outcome),
    }
}

fn whole(number: u128) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Makes the rows of an attempt, and of the one before it where its worker never came back. Waiting is no attempt, and
/// has one row the first time.
pub(super) fn attempt_rows(
    prepared: &Prepared,
    settlement: &Settlement,
    decisions: String,
    now: i64,
    took: Duration,
) -> Vec<Attempt> {
    let event = &prepared.event;
    let row = Attempt {
        seq: event.seq,
        attempt: event.attempt,
        started_at: now.saturating_sub(whole(prepared.took.as_millis())),
        duration_us: whole((prepared.took + took).as_micros()),
        status: settlement.status,
        reason: settlement.reason,
        message: settlement.message.clone(),
        decisions,
    };
    let mut rows = Vec::with_capacity(1);
    if event.was_taken_over {
        let message = Some(Reason::LeaseExpired.sentence().to_owned());
        let (attempt, decisions) = (event.attempt - 1, "[]".to_owned());
        let reason = Some(Reason::LeaseExpired);
        rows.push(Attempt {
            attempt,
            decisions,
            message,
            reason,
            status: Status::Failed,
            ..row.clone()
        });
    }
    let has_waited = settlement.attempts < event.attempt;
    let waits_again = has_waited && event.waited_for == settlement.reason;
    if !waits_again {
        rows.push(row);
    }
    rows
}
