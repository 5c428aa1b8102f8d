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
//! Both are notes, because a column may be meant to show the last attempt. It is a fault if later events put the whole check back to
//! where it began, since the outcome has then left no trace.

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
    let has_rival_entity = story.has_final_event_after(deciding);
    let Some(doubt) = find_doubt(baseline, deciding, has_rival_entity) else {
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
        remedy::for_ending(has_rival_entity, baseline, player)
    };

    let is_undone = *decided != baseline.before && baseline.after == baseline.before;
    if is_undone {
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
fn find_doubt(baseline: &Baseline, deciding: usize, has_rival_entity: bool) -> Option<Doubt<'_>> {
    if baseline.is_changed_by(deciding) {
        return find_lost_value(baseline, deciding);
    }

    // A second subscription need not change a column such as `is_member`, which the first one has set. The end of the first one must
    // then change nothing either. But an order's payment or refund has to show.
    let changes_later = baseline.steps[deciding] != baseline.after;
    if changes_later || !has_rival_entity {
        Some(Doubt::NoChange)
    } else {
        None
    }
}

/// Finds the first column that has lost a value which the event with the index `deciding` brought into it.
///
/// Rows have no identity here, so a value counts as kept if any row still has it. A table with a row for each order then passes.
fn find_lost_value(baseline: &Baseline, deciding: usize) -> Option<Doubt<'_>> {
    let previous = baseline.state_before(deciding);
    let decided = &baseline.steps[deciding];

    for column in 0..decided.width() {
        let is_back_at_start = baseline.after.column(column) == baseline.before.column(column);
        for value in decided.column(column) {
            let has_value = |state: &State| state.column(column).contains(&value);
            if has_value(previous) || has_value(&baseline.after) {
                continue;
            }

            // A counter or a time of change moves on with every event.
            if is_number_or_time(value) && !is_back_at_start {
                continue;
            }

            let last_with_value = baseline.steps.iter().rposition(has_value)?;
            return Some(Doubt::TakenBack {
                column,
                value,
                by_event: (last_with_value + 1).min(baseline.steps.len() - 1),
            });
        }
    }
    None
}

fn is_number_or_time(value: &str) -> bool {
    value.parse::<f64>().is_ok() || parse_any(value, NumberUnit::Auto, Some("Z")).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the doubt about results such as `paid,1;expired,2`. The first is from before the events, and the second event decides.
    fn doubt(results: &[&str], has_rival_entity: bool) -> String {
        let states: Vec<State> = results.iter().map(|rows| State::parse(rows)).collect();
        let baseline = Baseline {
            before: states[0].clone(),
            after: states[states.len() - 1].clone(),
            steps: states[1..].to_vec(),
            ..Baseline::default()
        };
        match find_doubt(&baseline, 1, has_rival_entity) {
            None => String::new(),
            Some(Doubt::NoChange) => "no change".to_owned(),
            Some(Doubt::TakenBack {
                value, by_event, ..
            }) => format!("{by_event} takes {value}"),
        }
    }

    #[test]
    fn a_value_is_lost_if_no_row_has_it_at_the_end() {
        let expired = ["new", "pending", "paid", "paid", "expired"];
        assert_eq!(doubt(&expired, false), "3 takes paid");
        let two_rows = ["new", "pending", "paid", "expired;paid"];
        assert_eq!(doubt(&two_rows, false), "");
        let restored = ["new", "pending", "paid", "other", "paid"];
        assert_eq!(doubt(&restored, false), "");
    }

    #[test]
    fn a_number_or_a_time_is_lost_only_if_its_column_is_back_at_the_start() {
        assert_eq!(doubt(&["0", "1", "2", "3"], false), "");
        let times = ["", "", "2026-01-01 10:00:00", "2026-01-01 10:05:00"];
        assert_eq!(doubt(&times, false), "");
        assert_eq!(doubt(&["0", "0", "1", "0"], false), "2 takes 1");
    }

    #[test]
    fn a_payment_must_change_something_but_a_second_subscription_need_not() {
        let unpaid = ["new", "pending", "pending", "pending"];
        assert_eq!(doubt(&unpaid, false), "no change");
        assert_eq!(doubt(&["no", "yes", "yes", "yes"], true), "");
        assert_eq!(doubt(&["no", "yes", "yes", "no"], true), "no change");
    }
}
