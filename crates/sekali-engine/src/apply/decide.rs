//! Decides which effects of an event run and which status it gets, and builds its attempt rows. No I/O.

use std::time::Duration;

use sekali_model::error::{Failure, storable};
use sekali_model::event::StoredAnswer;
use sekali_model::order::origins::WriteExtent;
use sekali_model::order::{EffectOrder, Standing, TieRule};
use sekali_model::reason::{Outcome, Reason, Status};
use serde::Serialize;

use super::gate::Comparison;
use super::prepare::Prepared;
use crate::sources::effect::Plan;
use crate::sources::source::Source;
use crate::store::{Attempt, DeliveryAnswer, EncodedAnswer, Settlement};

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum EffectDecision {
    Applied,
    /// Its first statement changed nothing, so the others did not run.
    Unchanged,
    /// Newer events replaced all that it would write.
    Skipped,
    /// Its state machine does not take the transition.
    Ignored,
}

/// The decision about one effect, as stored in the attempt row.
#[derive(Serialize)]
pub(super) struct Decision<'a> {
    effect: &'a str,
    decision: EffectDecision,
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
    pub(super) columns: Option<Vec<&'a str>>,
}

impl<'a> Decision<'a> {
    /// Decides an upsert or delete by the events that wrote its row, instead of by the entity's last event.
    pub(super) fn limit(&mut self, extent: WriteExtent<'a>) {
        (self.decision, self.columns) = match extent {
            WriteExtent::Row => (EffectDecision::Applied, None),
            WriteExtent::Columns(columns) if columns.is_empty() => (EffectDecision::Skipped, None),
            WriteExtent::Columns(columns) => (EffectDecision::Applied, Some(columns)),
        };
    }

    pub(super) fn runs(&self) -> bool {
        matches!(
            self.decision,
            EffectDecision::Applied | EffectDecision::Unchanged
        )
    }

    /// Returns whether a newer event of the entity was already applied.
    pub(super) fn is_stale(&self) -> bool {
        self.stale
    }

    /// Records that the first statement changed nothing, so the others did not run.
    pub(super) fn mark_unchanged(&mut self) {
        self.decision = EffectDecision::Unchanged;
    }

    pub(super) fn ignore(&mut self, reason: Reason) {
        (self.decision, self.reason) = (EffectDecision::Ignored, Some(reason));
    }

    pub(super) fn ignore_transition(&mut self, from: &str, to: &str, reason: Reason) {
        self.take_transition(from, to);
        self.ignore(reason);
    }

    pub(super) fn take_transition(&mut self, from: &str, to: &str) {
        self.step = Some([from.to_owned(), to.to_owned()]);
    }

    /// Returns the new state, if a transition is taken.
    pub(super) fn new_state(&self) -> Option<&str> {
        self.step
            .as_ref()
            .filter(|_| self.runs())
            .map(|[_, to]| to.as_str())
    }
}

/// Decides which of the matching effects run, based only on the event's order.
pub(super) fn decide<'p>(prepared: &'p Prepared, comparison: &Comparison) -> Vec<Decision<'p>> {
    let decide = |(index, _): &(usize, Result<Plan, Failure>)| {
        let effect = &prepared.source.effects[*index];
        let (reason, stale) = match comparison.standing {
            Standing::Stale(reason) => (Some(reason), true),
            Standing::Newer => (None, false),
        };
        let is_skipped = stale && effect.order() == EffectOrder::LatestWins;
        // An event that is applied again is still the newest.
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
            tie: comparison.tie,
            step: None,
            columns: None,
        }
    };
    prepared.plans.iter().map(decide).collect()
}

/// Derives an event's status from the decisions about its effects. The cases are in order of precedence.
pub(super) fn settlement(
    prepared: &Prepared,
    decisions: &[Decision<'_>],
    comparison: Comparison,
) -> Settlement {
    let find = |wanted| decisions.iter().find(|effect| effect.decision == wanted);
    let settle = |status, reason| Settlement {
        status,
        reason,
        ..processed(prepared)
    };
    if let Some(code) = refusal(prepared) {
        Settlement {
            message: Some(format!("the application answered {code}")),
            ..settle(Status::Processed, Some(Reason::MessageRefused))
        }
    } else if find(EffectDecision::Applied).is_some() || prepared.answer.is_some() {
        settle(Status::Processed, comparison.reason())
    } else if find(EffectDecision::Unchanged).is_some() {
        let reason = comparison.reason().unwrap_or(Reason::Unchanged);
        settle(Status::Processed, Some(reason))
    } else if decisions.is_empty() {
        settle(Status::IgnoredUnmatched, Some(Reason::NoEffect))
    } else if let Some(ignored) = find(EffectDecision::Ignored) {
        match &ignored.step {
            Some([from, to]) => Settlement {
                message: Some(format!("from {from} to {to}")),
                ..settle(Status::IgnoredTransition, ignored.reason)
            },
            // The payload names no state of the machine.
            None => settle(Status::IgnoredUnmatched, ignored.reason),
        }
    } else if comparison.standing == Standing::Stale(Reason::AlreadyApplied) {
        settle(Status::Processed, Some(Reason::AlreadyApplied))
    } else {
        settle(Status::IgnoredOutOfOrder, comparison.reason())
    }
}

/// Returns the status code with which the source's application refused the event.
fn refusal(prepared: &Prepared) -> Option<u16> {
    // A handler's answer is stored instead, and a redrive would repeat the handler.
    let has_handler = prepared
        .plans
        .iter()
        .any(|(index, plan)| plan.is_ok() && prepared.source.effects[*index].is_handler());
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
        ..processed(prepared)
    }
}

pub(super) fn dead_letter(prepared: &Prepared, failure: &Failure) -> Settlement {
    Settlement {
        status: Status::DeadLetter,
        reason: Some(failure.reason),
        message: Some(storable(
            &prepared.event.private.left_out_of(&failure.message),
        )),
        ..processed(prepared)
    }
}

fn processed(prepared: &Prepared) -> Settlement {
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

/// Returns the result to record for a delivery that waits for its event.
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

/// Encodes answers for storage.
pub(super) fn encode_answers(answers: &[(i64, StoredAnswer)]) -> Vec<EncodedAnswer> {
    answers
        .iter()
        .map(|(seq, answer)| (*seq, answer.to_bytes(), answer.status))
        .collect()
}

fn saturating_i64(number: u128) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Builds the row of this attempt, and one for the previous attempt if its lease expired.
///
/// Waiting does not count as an attempt. It gets a row only the first time.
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
        started_at: now.saturating_sub(saturating_i64(prepared.took.as_millis())),
        duration_us: saturating_i64((prepared.took + took).as_micros()),
        status: settlement.status,
        reason: settlement.reason,
        message: settlement.message.clone(),
        decisions,
    };
    let mut rows = Vec::with_capacity(1);
    if event.was_taken_over {
        rows.push(Attempt {
            attempt: event.attempt - 1,
            decisions: "[]".to_owned(),
            message: Some(Reason::LeaseExpired.sentence().to_owned()),
            reason: Some(Reason::LeaseExpired),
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
