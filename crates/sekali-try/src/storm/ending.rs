//! Compares the calm result with how the scenario's story should end.
//!
//! The storm does not know what the check's columns mean, so it cannot say that "expired" is the
//! wrong value. But a scenario marks the event that decides its outcome, and the calm round has
//! read the check after each event. If a later event takes back what the deciding one wrote, the
//! result is suspect, even if every order ends with it.
//!
//! | event                      | the check says |                          |
//! | -------------------------- | -------------- | ------------------------ |
//! | attempt `a` is pending     | pending        |                          |
//! | attempt `a` is paid        | paid           | decides the outcome      |
//! | attempt `b` has expired    | expired        | takes back "paid"        |
//!
//! The result is also suspect if the deciding event changes nothing. At Midtrans, the payment of
//! `a` has the time at which `a` began, so an endpoint that skips older events never sees it.
//!
//! Both are notes, because a column may be meant to show the last attempt. One result is a fault:
//! each of a user's two purchases has changed the check, and the end of the first puts all of it
//! back to where it began. The user then has nothing for the second.

use sekali_verify::{NumberUnit, parse_any};

use super::remedy;
use super::round::{Baseline, Player};
use super::state::State;
use crate::samples::scenarios::{FinalState, Scenario};
use crate::trial::{CaseResult, TrialCase, TrialReport, spelled};

/// What happens in a story after its deciding event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aftermath {
    /// The deciding event is the last.
    Nothing,
    /// Another payment attempt of the order fails or expires.
    FailedAttempt,
    /// The order is paid a second time, and that payment is refunded.
    RefundedAttempt,
    /// The user's earlier order or subscription ends.
    EarlierPurchaseEnds,
}

/// Why the result may not show the story's outcome. Events are named by their indexes.
#[derive(Debug, PartialEq, Eq)]
enum Doubt<'b> {
    /// The check had this value after the deciding event, and has lost it at the end.
    TakenBack {
        column: usize,
        value: &'b str,
        by_event: usize,
    },
    /// The deciding event changed nothing, or only times.
    NoChange,
}

/// The results of a calm round, around its deciding event.
struct Turn<'b> {
    baseline: &'b Baseline,
    /// The index of the deciding event.
    deciding: usize,
    aftermath: Aftermath,
}

/// Adds a fault or a note to the report if the result does not seem to show the story's outcome.
pub(super) fn report(
    story: &Scenario,
    baseline: &Baseline,
    player: &Player<'_>,
    report: &mut TrialReport,
) {
    let endings = story.endings();
    let turn = story.deciding_event().map(|deciding| Turn {
        baseline,
        deciding,
        aftermath: Aftermath::of(&endings[deciding + 1..]),
    });

    if let Some(turn) = turn
        && let Some(doubt) = turn.find_doubt()
    {
        let finding = format!("{}, but {}", story.outcome, turn.describe(&doubt, player));
        let remedy = remedy::for_ending(turn.aftermath, baseline, player);
        if turn.has_lost_both_purchases() {
            let start = baseline.before.describe();
            report.cases.push(TrialCase {
                details: vec![format!(
                    "the check has the same result as before the events: {start}"
                )],
                remedy: Some(remedy),
                ..TrialCase::new("ending", CaseResult::Fault, finding)
            });
        } else {
            report.prominent_notes.push(format!(
                "ending: {finding}. If the check is meant to show that outcome: {remedy}"
            ));
        }
    } else if let Some(event) = find_unhandled_ending(&endings, baseline, player) {
        report.prominent_notes.push(format!(
            "ending: {}, but no handler handles {}, although an earlier event of the same entity \
             was handled. If both report the same payment, as Stripe's invoice.payment_succeeded \
             and invoice.paid do, handle only one of them",
            story.outcome, player.names[event]
        ));
    }
}

/// Finds a final event that reached no handler, such as the deletion of a subscription whose
/// creation did.
fn find_unhandled_ending(
    endings: &[Option<FinalState>],
    baseline: &Baseline,
    player: &Player<'_>,
) -> Option<usize> {
    (0..endings.len()).find(|event| {
        let is_final = matches!(endings[*event], Some(FinalState::Final | FinalState::Gone));
        let has_handled_predecessor = (0..*event).any(|earlier| {
            baseline.reaches_handler(earlier) && player.share_an_entity(earlier, *event)
        });
        is_final && has_handled_predecessor && !baseline.reaches_handler(*event)
    })
}

impl Aftermath {
    /// Reads it from the endings of the events after the deciding one.
    /// A payment attempt that loses has none.
    fn of(endings: &[Option<FinalState>]) -> Self {
        if endings.is_empty() {
            Self::Nothing
        } else if endings.contains(&Some(FinalState::Final)) {
            Self::EarlierPurchaseEnds
        } else if endings.contains(&Some(FinalState::Refunded)) {
            Self::RefundedAttempt
        } else {
            Self::FailedAttempt
        }
    }
}

impl<'b> Turn<'b> {
    /// Returns the result before the deciding event.
    fn previous(&self) -> &'b State {
        self.baseline.state_before(self.deciding)
    }

    /// Returns the result after the deciding event.
    fn decided(&self) -> &'b State {
        &self.baseline.steps[self.deciding]
    }

    /// Returns whether each of two purchases has changed the check, and the end of the first has
    /// undone both.
    fn has_lost_both_purchases(&self) -> bool {
        let start = &self.baseline.before;
        let first_changed_check = self.previous() != start;
        let second_changed_check = self.previous() != self.decided();
        let is_back_at_start = self.baseline.after == *start;
        self.aftermath == Aftermath::EarlierPurchaseEnds
            && first_changed_check
            && second_changed_check
            && is_back_at_start
    }

    fn find_doubt(&self) -> Option<Doubt<'b>> {
        if differs_in_more_than_times(self.previous(), self.decided()) {
            return self.find_lost_value();
        }

        // A payment or a refund has to show in the check. A second subscription need not: the first
        // may have set `is_member` already. But then the end of the first one must change nothing
        // either.
        let changes_later = differs_in_more_than_times(self.decided(), &self.baseline.after);
        if self.aftermath == Aftermath::EarlierPurchaseEnds && !changes_later {
            return None;
        }
        Some(Doubt::NoChange)
    }

    /// Finds the first column that has lost a value of the outcome.
    ///
    /// Rows have no identity here, so this counts the rows that have a value. It is lost if no more
    /// rows have it at the end than after the reset. A table with a row for each order then passes.
    fn find_lost_value(&self) -> Option<Doubt<'b>> {
        let Baseline {
            before,
            after,
            steps,
            ..
        } = self.baseline;

        for column in 0..self.decided().width() {
            for value in self.decided().column(column) {
                let has_more =
                    |state: &State| state.count(column, value) > before.count(column, value);
                if has_more(after) || !self.belongs_to_outcome(column, value) {
                    continue;
                }

                let is_back_at_start = after.column(column) == before.column(column);
                if self.may_move_on(column, value) && !is_back_at_start {
                    continue;
                }

                let last_with_value = steps.iter().rposition(has_more)?;
                return Some(Doubt::TakenBack {
                    column,
                    value,
                    by_event: (last_with_value + 1).min(steps.len() - 1),
                });
            }
        }
        None
    }

    /// Returns whether a value that the check has after the deciding event is a part of the
    /// outcome.
    ///
    /// Usually the event must have brought it: more rows have it than ever before. So a count of
    /// open attempts may go 1, 2, 1, 0. But a user's only row also keeps what the first purchase
    /// wrote, such as the status "active", for the second.
    fn belongs_to_outcome(&self, column: usize, value: &str) -> bool {
        let decided = self.decided();
        let is_users_row =
            self.aftermath == Aftermath::EarlierPurchaseEnds && decided.rows.len() == 1;
        let last_compared = if is_users_row { 0 } else { self.deciding };
        (0..=last_compared).all(|event| {
            self.baseline.state_before(event).count(column, value) < decided.count(column, value)
        })
    }

    /// Returns whether later events are meant to change a value: a time, a count of events, or a
    /// total of several payments.
    ///
    /// Any other number may be a status.
    fn may_move_on(&self, column: usize, value: &str) -> bool {
        if is_time(value) {
            return true;
        }

        let has_several_payments = matches!(
            self.aftermath,
            Aftermath::RefundedAttempt | Aftermath::EarlierPurchaseEnds
        );
        let mut steps = self.baseline.steps.iter().enumerate();
        let changes_with_every_event = steps.all(|(event, state)| {
            state.column(column) != self.baseline.state_before(event).column(column)
        });
        value.parse::<f64>().is_ok() && (has_several_payments || changes_with_every_event)
    }

    fn describe(&self, doubt: &Doubt<'_>, player: &Player<'_>) -> String {
        let deciding = &player.names[self.deciding];
        match *doubt {
            Doubt::TakenBack {
                column,
                value,
                by_event,
            } => format!(
                "{} took back {} = {}, which the check had after {deciding}",
                player.names[by_event],
                self.decided().column_name(column),
                spelled(Some(value)),
            ),
            Doubt::NoChange if differs_in_more_than_times(self.decided(), &self.baseline.after) => {
                format!("{deciding} does not change the check's result, but a later event does")
            }
            Doubt::NoChange => format!("{deciding} does not change the check's result"),
        }
    }
}

/// Compares two results. A time that replaces another is no difference, because a column such as
/// `updated_at` changes with any event.
fn differs_in_more_than_times(one: &State, other: &State) -> bool {
    let differs = |column: usize| {
        let ones = one.column(column);
        let others = other.column(column);
        let has_only_times = ones.iter().chain(&others).all(|value| is_time(value));
        ones.len() != others.len() || (ones != others && !has_only_times)
    };
    one.rows.len() != other.rows.len() || (0..one.width()).any(differs)
}

fn is_time(value: &str) -> bool {
    // A shorter number would be read as a moment of 1970.
    const MIN_LEN: usize = "1767225600".len();
    value.len() >= MIN_LEN && parse_any(value, NumberUnit::Auto, Some("Z")).is_some()
}

#[cfg(test)]
mod tests {
    use super::Aftermath::{EarlierPurchaseEnds, FailedAttempt, Nothing, RefundedAttempt};
    use super::*;

    /// Describes the doubt about results such as `paid,1;expired,2`.
    /// The first is from before the events, and the second event decides.
    fn doubt(results: &[&str], aftermath: Aftermath) -> String {
        let states: Vec<State> = results.iter().map(|rows| State::parse(rows)).collect();
        let baseline = Baseline {
            before: states[0].clone(),
            after: states[states.len() - 1].clone(),
            steps: states[1..].to_vec(),
            ..Baseline::default()
        };
        let turn = Turn {
            baseline: &baseline,
            deciding: 1,
            aftermath,
        };
        match turn.find_doubt() {
            None => String::new(),
            Some(Doubt::NoChange) => "no change".to_owned(),
            Some(Doubt::TakenBack {
                value, by_event, ..
            }) => format!("{by_event} takes {value}"),
        }
    }

    #[test]
    fn a_value_is_lost_if_its_row_lacks_it_at_the_end() {
        let expired = ["new", "pending", "paid", "paid", "expired"];
        assert_eq!(doubt(&expired, FailedAttempt), "3 takes paid");
        let two_rows = ["new", "pending", "paid", "expired;paid"];
        assert_eq!(doubt(&two_rows, FailedAttempt), "");
        let restored = ["new", "pending", "paid", "other", "paid"];
        assert_eq!(doubt(&restored, FailedAttempt), "");
    }

    #[test]
    fn another_row_with_the_value_does_not_hide_its_loss() {
        let results = ["new;paid", "paid;pending", "paid;paid", "expired;paid"];
        assert_eq!(doubt(&results, FailedAttempt), "2 takes paid");
        let two_orders = ["", "paid", "paid;paid", "paid;refunded"];
        assert_eq!(doubt(&two_orders, EarlierPurchaseEnds), "");
    }

    #[test]
    fn totals_and_times_may_move_on_but_a_numbered_status_may_not() {
        assert_eq!(doubt(&["0", "1", "2", "3"], FailedAttempt), "");
        assert_eq!(
            doubt(&["0", "20", "70", "70", "50"], EarlierPurchaseEnds),
            ""
        );
        assert_eq!(doubt(&["0", "0", "1", "2", "2"], RefundedAttempt), "");
        let times = [
            "new,",
            "new,",
            "paid,2026-01-01 10:00:00",
            "paid,2026-01-01 10:05:00",
        ];
        assert_eq!(doubt(&times, FailedAttempt), "");
        assert_eq!(
            doubt(&["0", "1", "2", "2", "3"], FailedAttempt),
            "3 takes 2"
        );
        assert_eq!(
            doubt(&["0", "1", "2", "0"], EarlierPurchaseEnds),
            "2 takes 2"
        );
    }

    #[test]
    fn a_value_that_was_there_before_is_not_the_deciding_event_s() {
        let open_attempts = ["1", "2", "1", "1", "0"];
        assert_eq!(doubt(&open_attempts, FailedAttempt), "");
    }

    #[test]
    fn a_payment_must_change_something_but_a_second_subscription_need_not() {
        let unpaid = ["new", "pending", "pending", "pending"];
        assert_eq!(doubt(&unpaid, FailedAttempt), "no change");
        assert_eq!(doubt(&["no", "yes", "yes", "yes"], EarlierPurchaseEnds), "");
        assert_eq!(
            doubt(&["no", "yes", "yes", "no"], EarlierPurchaseEnds),
            "no change"
        );
    }

    #[test]
    fn a_user_s_row_keeps_what_the_first_purchase_wrote() {
        let locked_out = ["free,none", "basic,active", "pro,active", "pro,refunded"];
        assert_eq!(doubt(&locked_out, EarlierPurchaseEnds), "2 takes active");
        let rows = ["", "ending", "active;ending", "active;ended"];
        assert_eq!(doubt(&rows, EarlierPurchaseEnds), "");
    }

    #[test]
    fn a_new_time_does_not_show_a_refund() {
        let ignored = ["new,", "paid,1767225600", "paid,1767225700"];
        assert_eq!(doubt(&ignored, Nothing), "no change");
    }
}
