//! Recognizes the values in a state's column that Sekali did not write, and must not overwrite.
//!
//! An earlier handler, a return page or a clerk may have marked an order as paid. No origin and no
//! payment attempt shows that, so this rule does not trust the stored order. It looks at the value
//! that the user's row has:
//!
//! | if the column has                              | and the event                             | the event may write |
//! | ---------------------------------------------- | ----------------------------------------- | ------------------- |
//! | a paid or refunded state, or a value of `keep` | is of an attempt that was never seen paid | nothing             |
//! | a value of `keep`                              | is not a full refund, chargeback or void  | all but that column |
//!
//! Unless `keep_after_payment` is off, any value that is none of the provider's states also stays
//! against all but a reversal, from the time that a payment was applied to the column. Before that,
//! such a value is the shop's word for an open order, and the payment replaces it.
//!
//! Example: a clerk marks an order as PAID, and then its abandoned bank transfer expires.
//! The row stays PAID.
//!
//! The row is read under its lock. An absent row cannot be locked, so the write that was decided
//! for it only inserts. If the row exists by then,
//! [`RowPlan::may_be_stopped_by`](crate::RowPlan::may_be_stopped_by) says whether the event has to
//! be decided again.
//!
//! This module only classifies values.
//! [`payment_case`](super::payment_case) decides what that means for an event.

use sekali_model::pattern::matches_pattern;

/// The guard of one column. It has the states of all effects that fill the column from their state.
#[derive(Debug, Default)]
pub struct Guard {
    /// The column.
    pub column: String,
    /// The states in which the money has arrived. `*` matches any text.
    pub paid: Vec<String>,
    /// The states in which the money was returned.
    pub refunded: Vec<String>,
    /// The application's own values, such as SHIPPED.
    pub keep: Vec<String>,
    /// All of the provider's states, which tell the application's values apart.
    /// `None` if no effect keeps such values after a payment.
    pub provider_states: Option<Vec<String>>,
}

/// Returns whether a value matches a pattern, whatever the letter case of either.
fn matches_ignoring_case(pattern: &str, value: &str) -> bool {
    matches_pattern(&pattern.to_lowercase(), &value.to_lowercase())
}

/// Returns whether a column's value is one of these states.
///
/// A state may be made of several fields, while the column has only one of them.
/// So `complete` and `paid` both count as the state `complete:paid`.
fn is_among(states: &[String], value: &str) -> bool {
    let has_value_as_field = |state: &str| {
        state
            .split(':')
            .any(|field| field.eq_ignore_ascii_case(value))
    };
    states
        .iter()
        .any(|state| matches_ignoring_case(state, value) || has_value_as_field(state))
}

impl Guard {
    /// Returns whether a value in the user's row means that the order is paid.
    ///
    /// Example: the provider's paid state is `capture`.
    /// Then `CAPTURE` and `Paid` both mean paid, and so does `1` in a column named `is_paid`.
    pub(crate) fn is_paid(&self, value: &str) -> bool {
        // A filter may translate the provider's state into the application's word, so "paid" counts
        // even if it is not listed.
        if is_among(&self.paid, value) || value.eq_ignore_ascii_case("paid") {
            return true;
        }

        // SQLite and MySQL have no booleans, and store true as 1.
        let is_true = matches!(value, "true" | "1");
        if !is_true {
            return false;
        }

        let column = self.column.to_ascii_lowercase();
        let name_means_paid = column.contains("paid") && !column.contains("unpaid");
        name_means_paid || is_among(&self.paid, "true")
    }

    /// Returns whether a value in the user's row stops the events of payment attempts that were
    /// never seen paid.
    pub(crate) fn stops_unpaid(&self, value: &str) -> bool {
        // Without paid states, the column is not about a payment.
        // A value of `keep` then protects only its own column.
        if self.paid.is_empty() {
            return false;
        }
        self.is_paid(value) || is_among(&self.refunded, value) || self.keeps(value)
    }

    /// Returns whether a value in the user's row is one of the application's own.
    pub(crate) fn keeps(&self, value: &str) -> bool {
        self.keep
            .iter()
            .any(|pattern| matches_ignoring_case(pattern, value))
    }

    /// Returns whether a value stays if the application has written it after a payment.
    pub(crate) fn keeps_after_payment(&self, value: &str) -> bool {
        let Some(states) = &self.provider_states else {
            return false;
        };

        // `refund*` is there for `refund:accept`, and must not claim the shop's `refund_requested`.
        // A longer state that a pattern does mean was written by an event, and the caller
        // recognizes it by that.
        let mut fields = states.iter().flat_map(|state| state.split(':'));
        let is_state = fields.any(|field| field.trim_end_matches('*').eq_ignore_ascii_case(value))
            || (value.contains(':') && is_among(states, value));
        // A shop that sets an order back to `unpaid` expects the next payment to replace that.
        !value.is_empty() && !is_state && !value.eq_ignore_ascii_case("unpaid")
    }
}
