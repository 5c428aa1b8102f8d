//! Decides what one event does to a row with payment states.
//! [`classify`] is the whole decision, and it changes nothing.
//!
//! [`states`](super::states) says which payment attempt wins the row: a paid one, or else a
//! refunded, a pending, a failed one. It also defines two terms. An attempt *has money* if it is
//! paid or refunded. It is *reversed* if it was paid and is now fully refunded or failed (a
//! *void*), and the shop has no money from another attempt.
//!
//! If only Sekali wrote the row, the winner would settle it. But the application writes the state's
//! column too. An earlier handler may have marked the order as paid, and a shop may move it on to
//! SHIPPED. So the decision also looks at what the row really has, through the column's
//! [`Guard`](super::guard::Guard).
//!
//! To change a rule, add a line to the table in `payment_case/tests.rs` first.

use std::sync::Arc;

use super::row::RowOrigins;
use super::states::{PaymentHistory, PaymentUpdate};
use crate::stored::origin::Origin;

#[cfg(test)]
mod tests;

/// What an event does to a row with payment states.
/// In every case, its update is recorded in the row's history.
#[derive(Debug)]
pub(crate) enum PaymentCase<'h, 's> {
    /// The event belongs to the winning attempt, and is written like any other event.
    /// If it is late, that may write nothing.
    ///
    /// Example: `a` is pending, then `a` is paid. The row gets the values of the second event.
    WriteOwnValues {
        /// Whether the application's own values, such as SHIPPED, are overwritten.
        takes_money_back: bool,
    },
    /// Another attempt wins, and the row shows it already. Nothing is written.
    ///
    /// Example: `a` is paid, then `b` expires. The row stays paid.
    RecordOnly {
        /// The newest update of the winning attempt.
        winner: &'h PaymentUpdate,
    },
    /// The row needs values that this event does not have.
    /// They are read from the stored events of the winning attempt.
    ///
    /// Example: `a` is paid, `b` is paid, then `b` is refunded.
    /// The row goes back to the values of `a`.
    WriteWinner {
        /// The newest update of the winning attempt.
        winner: &'h PaymentUpdate,
        /// The columns to write.
        changes: Vec<OriginChange<'s>>,
        /// Whether the application's own values, such as SHIPPED, are overwritten.
        takes_money_back: bool,
    },
    /// The row shows a payment that no event has reported, and this event has no money to show for
    /// it. Nothing is written.
    ///
    /// Example: the shop's earlier handler marked the order as PAID.
    /// Then an abandoned attempt expires. The row stays PAID.
    PaidElsewhere {
        /// The column that shows the payment.
        column: &'s str,
        /// The columns that would otherwise have been written.
        unwritten: Vec<OriginChange<'s>>,
    },
}

/// A column that has to get its value from another event than before.
#[derive(Debug)]
pub(crate) struct OriginChange<'s> {
    pub(crate) column: &'s str,
    /// The event whose value it gets.
    /// `None` resets the column, because only a losing attempt had a value for it.
    pub(crate) origin: Option<Arc<Origin>>,
}

/// What is known about an event and its row.
pub(crate) struct PaymentFacts<'h, 's> {
    /// What the event says.
    pub(crate) event: &'h PaymentUpdate,
    /// The row's history without the event.
    pub(crate) history_before: &'h PaymentHistory,
    /// The row's history with the event.
    pub(crate) history: &'h PaymentHistory,
    /// The events that gave the row its present values.
    pub(crate) origins: &'h RowOrigins<Arc<Origin>>,
    /// The earlier events that have reported a payment state for the row.
    /// Other origins are of effects without `states`.
    pub(crate) payment_events: &'h [Arc<Origin>],
    /// The table's columns that follow the order of events.
    pub(crate) columns: &'s [String],
}

/// What the user's row really has in the columns that hold its state.
///
/// These are questions and not fields of [`PaymentFacts`], because each answer costs a query, and
/// most events need none.
pub(crate) trait StateColumns<'s> {
    /// Why there is no answer, such as that the row has not been read yet.
    type Error;

    /// Finds a column that shows a payment, although no event wrote that value.
    fn paid_elsewhere(&self) -> Result<Option<&'s str>, Self::Error>;

    /// Lists the columns that have a paid state or one of the application's own values.
    fn showing_payment(&self) -> Result<Vec<&'s str>, Self::Error>;
}

/// Decides what an event does to its row.
pub(crate) fn classify<'h, 's, C: StateColumns<'s>>(
    facts: &PaymentFacts<'h, 's>,
    state_columns: &C,
) -> Result<PaymentCase<'h, 's>, C::Error> {
    let event = facts.event;
    let history = facts.history;
    let winner = history.winning_update().unwrap_or(event);
    let is_of_winner = winner.attempt == event.attempt;
    let mut changes = facts.changes_to_show(winner);

    // The application may write values of its own into the state's column, such as SHIPPED. We keep
    // those, unless this event is the one that takes the money back. A refund that is replayed
    // counts as that event again.
    //
    // Example: an order is paid, shipped and then refunded. The refund overwrites SHIPPED, and the
    // shop then writes RETURNED. Now an older event of the same attempt arrives late. It does not
    // change the attempt, so RETURNED stays.
    let attempt_changed = history.has_changed(&event.attempt, facts.history_before);
    let attempt_is_reversed = history.is_reversed(&event.attempt);
    let takes_money_back = attempt_is_reversed && (attempt_changed || event.is_refund());

    // A new refund must reach the row even if its attempt does not win. The winner is then another
    // refund, and the origins say that the row shows it already. But the application may have
    // overwritten that since.
    //
    // Example: `a` is refunded at 10:05. The shop takes a new payment `b` at its return page, and
    // writes PAID. Then the refund of `b` arrives, stamped 10:04. `a` still wins, but the order is
    // not paid any more, so the refund of `a` is written again.
    let is_new_refund = takes_money_back && attempt_changed && event.is_refund();
    if is_new_refund && !is_of_winner && changes.is_empty() {
        for column in state_columns.showing_payment()? {
            if let Some(origin) = history.origin_of(&winner.attempt, column) {
                changes.push(OriginChange {
                    column,
                    origin: Some(origin.clone()),
                });
            }
        }
    }

    // The history knows only the payments that events have reported. If the row shows another one,
    // an attempt without money must not undo it. An attempt that is paid, refunded or has just been
    // voided is about real money, so it applies as usual.
    //
    // An event that wrote the row before would write it again in a replay, although no origin
    // changes.
    let is_just_voided = attempt_changed && history.was_paid(&event.attempt);
    let is_about_money = history.has_money(&event.attempt) || is_just_voided;
    let wrote_row_before = facts
        .origins
        .events()
        .any(|origin| origin.is(&event.origin));
    let would_write = wrote_row_before || !changes.is_empty();
    if would_write
        && !is_about_money
        && let Some(column) = state_columns.paid_elsewhere()?
    {
        return Ok(PaymentCase::PaidElsewhere {
            column,
            unwritten: changes,
        });
    }

    let has_all_values = changes.iter().all(|change| change.is_to(&event.origin));
    if is_of_winner && has_all_values {
        Ok(PaymentCase::WriteOwnValues { takes_money_back })
    } else if changes.is_empty() {
        Ok(PaymentCase::RecordOnly { winner })
    } else {
        Ok(PaymentCase::WriteWinner {
            winner,
            changes,
            takes_money_back,
        })
    }
}

impl OriginChange<'_> {
    /// Returns whether the column gets the value of this event.
    fn is_to(&self, event: &Origin) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is(event))
    }
}

impl<'s> PaymentFacts<'_, 's> {
    /// Returns whether an earlier event has reported a payment state for the row.
    pub(crate) fn is_payment_event(&self, origin: &Origin) -> bool {
        self.payment_events.iter().any(|event| event.is(origin))
    }

    /// Lists the columns that have to change for the row to show the winning attempt.
    ///
    /// A value of another attempt is always replaced, even by an older one, so that the row never
    /// mixes two attempts. A value that an effect without `states` wrote belongs to no attempt, so
    /// only a newer event replaces it.
    ///
    /// Example: `a` fails with a `failure_reason`, and `b` is paid and has none.
    /// `failure_reason` is reset.
    fn changes_to_show(&self, winner: &PaymentUpdate) -> Vec<OriginChange<'s>> {
        let mut changes = Vec::new();
        for column in self.columns {
            let wanted = self.history.origin_of(&winner.attempt, column);
            let present = self.origins.of_column(column);

            let has_to_change = match (wanted, present) {
                (None, None) => false,
                (Some(_), None) => true,
                (None, Some(present)) => self.is_payment_event(present),
                (Some(wanted), Some(present)) if wanted.is(present) => false,
                (Some(wanted), Some(present)) => {
                    self.is_payment_event(present) || wanted.is_newer(present)
                }
            };
            if has_to_change {
                changes.push(OriginChange {
                    column,
                    origin: wanted.cloned(),
                });
            }
        }
        changes
    }
}
