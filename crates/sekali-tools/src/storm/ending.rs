//! Compares the calm result with how the scenario's story should end.
//!
//! The storm does not know what the check's columns mean, so it cannot say that "expired" is the wrong value. But a scenario marks the
//! event that decides its outcome, and the calm round has read the check after each event. If a later event takes back what the deciding
//! one wrote, the result is suspect, even if every order ends with it.
//!
//! | event                      | the check says |                          |
//! | -------------------------- | -------------- | ------------------------ |
//! | attempt `a` is pending     | pending        |                          |
//! | attempt `a` is paid        | paid           | decides the outcome      |
//! | attempt `b` has expired    | expired        | takes back "paid"        |
//!
//! The result is also suspect if the deciding event changes nothing. At Midtrans, the payment of `a` has the time at which `a` began, so
//! an endpoint that skips older events never sees it.
//!
//! Both are notes, because a column may be meant to show the last attempt. One result is a fault: each of a user's two purchases has
//! changed the check, and the end of the first puts all of it back to where it began. The user then has nothing for the second.

use sekali_verify::{NumberUnit, parse_any};

use super::remedy;
use super::round::{Baseline, Player};
use super::state::State;
use crate::samples::scenarios::Scenario;
use crate::trial::{CaseResult, TrialCase, TrialReport, spelled};

/// Why the result may not show the story's outcome. Events are named by their indexes.
#[derive(Debug, PartialEq, Eq)]
enum Doubt<'b> {
    /// The deciding event wrote this value, and it is gone at the end.
    TakenBack {
        column: usize,
        value: &'b str,
        by_event: usize,
    },
    /// The deciding event changed nothing.
    NoChange,
}

/// Adds a fault or a note to the report if the result does not seem to show the story's outcome.
pub(super) fn report(
    story: &Scenario,
    baseline: &Baseline,
    player: &Player<'_>,
    report: &mut TrialReport,
) {
    let Some(deciding) = story.deciding_event() else {
        return;
    };
    // The events after the deciding one end the user's other purchase, or else they are payment attempts of the same order.
    let has_second_purchase = story.has_final_event_after(deciding);
    let Some(doubt) = find_doubt(baseline, deciding, has_second_purchase) else {
        return;
    };

    let decided = &baseline.steps[deciding];
    let deciding_name = &player.names[deciding];
    let evidence = match doubt {
        Doubt::TakenBack {
            column,
            value,
            by_event,
        } => format!(
            "{} took back {} = {}, which {deciding_name} had written",
            player.names[by_event],
            decided.column_name(column),
            spelled(Some(value)),
        ),
        Doubt::NoChange if *decided == baseline.after => {
            format!("{deciding_name} changed nothing in the check")
        }
        Doubt::NoChange => {
            format!("{deciding_name} changed nothing in the check, and a later event did")
        }
    };
    let finding = format!("{}, but {evidence}", story.outcome);
    let is_last_event = deciding + 1 == baseline.steps.len();
    let remedy = if is_last_event {
        "handle that event too, or let the check show what it writes".to_owned()
    } else {
        remedy::for_ending(has_second_purchase, baseline, player)
    };

    let has_both_purchases_shown = has_second_purchase
        && doubt != Doubt::NoChange
        && *baseline.state_before(deciding) != baseline.before;
    if has_both_purchases_shown && baseline.after == baseline.before {
        let start = baseline.before.describe();
        report.cases.push(TrialCase {
            details: vec![format!("the check ends as it began: {start}")],
            remedy: Some(remedy),
            ..TrialCase::new("ending", CaseResult::Fault, finding)
        });
    } else {
        let note = format!("ending: {finding}. Unless you mean that: {remedy}");
        report.prominent_notes.push(note);
    }
}

/// Compares the results before and after the event with the index `deciding`, and the one at the end.
fn find_doubt(
    baseline: &Baseline,
    deciding: usize,
    has_second_purchase: bool,
) -> Option<Doubt<'_>> {
    if baseline.is_changed_by(deciding) {
        return find_lost_value(baseline, deciding, has_second_purchase);
    }

    // A payment or a refund has to show in the check. A second subscription need not: the first may have set `is_member` already.
    // But then the end of the first one must change nothing either.
    let stays_unchanged = baseline.steps[deciding] == baseline.after;
    if has_second_purchase && stays_unchanged {
        return None;
    }
    Some(Doubt::NoChange)
}

/// Finds the first column that has lost a value which the event with the index `deciding` brought into it.
///
/// Rows have no identity here, so this counts the rows that have a value. The event has brought it if more rows have it than ever
/// before. It is lost if no more rows have it at the end than after the reset. A table with a row for each order then passes.
fn find_lost_value(
    baseline: &Baseline,
    deciding: usize,
    has_second_purchase: bool,
) -> Option<Doubt<'_>> {
    let decided = &baseline.steps[deciding];
    for column in 0..decided.width() {
        let is_back_at_start = baseline.after.column(column) == baseline.before.column(column);
        let changes_with_every_event = (0..baseline.steps.len()).all(|event| {
            baseline.steps[event].column(column) != baseline.state_before(event).column(column)
        });

        for value in decided.column(column) {
            let rows_with_value = |state: &State| {
                let values = state.column(column);
                values.into_iter().filter(|other| *other == value).count()
            };
            let at_start = rows_with_value(&baseline.before);
            let is_brought = (0..=deciding).all(|event| {
                rows_with_value(baseline.state_before(event)) < rows_with_value(decided)
            });
            if !is_brought || rows_with_value(&baseline.after) > at_start {
                continue;
            }

            // A time, a count of events, or a sum over purchases is meant to move on. Any other number may be a status.
            let is_number = value.parse::<f64>().is_ok();
            let may_be_total = is_number && (has_second_purchase || changes_with_every_event);
            if (is_time(value) || may_be_total) && !is_back_at_start {
                continue;
            }

            let last_with_value = baseline
                .steps
                .iter()
                .rposition(|state| rows_with_value(state) > at_start)?;
            return Some(Doubt::TakenBack {
                column,
                value,
                by_event: (last_with_value + 1).min(baseline.steps.len() - 1),
            });
        }
    }
    None
}

fn is_time(value: &str) -> bool {
    // A shorter number would be read as a moment of 1970.
    const MIN_LEN: usize = "1767225600".len();
    value.len() >= MIN_LEN && parse_any(value, NumberUnit::Auto, Some("Z")).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the doubt about results such as `paid,1;expired,2`. The first is from before the events, and the second event decides.
    fn doubt(results: &[&str], has_second_purchase: bool) -> String {
        let states: Vec<State> = results.iter().map(|rows| State::parse(rows)).collect();
        let baseline = Baseline {
            before: states[0].clone(),
            after: states[states.len() - 1].clone(),
            steps: states[1..].to_vec(),
            ..Baseline::default()
        };
        match find_doubt(&baseline, 1, has_second_purchase) {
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
        assert_eq!(doubt(&expired, false), "3 takes paid");
        let two_rows = ["new", "pending", "paid", "expired;paid"];
        assert_eq!(doubt(&two_rows, false), "");
        let restored = ["new", "pending", "paid", "other", "paid"];
        assert_eq!(doubt(&restored, false), "");
    }

    #[test]
    fn another_row_with_the_value_does_not_hide_its_loss() {
        let results = ["new;paid", "paid;pending", "paid;paid", "expired;paid"];
        assert_eq!(doubt(&results, false), "2 takes paid");
        let two_orders = ["", "paid", "paid;paid", "paid;refunded"];
        assert_eq!(doubt(&two_orders, true), "");
    }

    #[test]
    fn totals_and_times_may_move_on_but_a_numbered_status_may_not() {
        assert_eq!(doubt(&["0", "1", "2", "3"], false), "");
        assert_eq!(doubt(&["0", "20", "70", "70", "50"], true), "");
        let times = ["", "", "2026-01-01 10:00:00", "2026-01-01 10:05:00"];
        assert_eq!(doubt(&times, false), "");
        assert_eq!(doubt(&["0", "1", "2", "2", "3"], false), "3 takes 2");
        assert_eq!(doubt(&["0", "1", "2", "0"], true), "2 takes 2");
    }

    #[test]
    fn a_value_that_was_there_before_is_not_the_deciding_event_s() {
        let open_attempts = ["1", "2", "1", "1", "0"];
        assert_eq!(doubt(&open_attempts, false), "");
    }

    #[test]
    fn a_payment_must_change_something_but_a_second_subscription_need_not() {
        let unpaid = ["new", "pending", "pending", "pending"];
        assert_eq!(doubt(&unpaid, false), "no change");
        assert_eq!(doubt(&["no", "yes", "yes", "yes"], true), "");
        assert_eq!(doubt(&["no", "yes", "yes", "no"], true), "no change");
    }
}
