//! Folds all writes of one row into its origins, so that a rebuild knows which write gives each
//! column its value.
//!
//! The values of some writes cannot be computed again: those of statements, state machines and
//! handlers, and those of events that are erased or pruned. Such a write takes part in the order
//! like any other. The columns that it wins keep what the table has.
//!
//! # Example
//!
//! | event | is                                       | gives the rebuilt row                     |
//! | ----- | ---------------------------------------- | ----------------------------------------- |
//! | `e1`  | an upsert of `name`, `email` and `plan`  | `email`                                   |
//! | `e2`  | the user's own `update` that sets `plan` | `plan`, which keeps the value that it has |
//! | `e3`  | an upsert of `name`                      | `name`                                    |

use std::sync::Arc;

use super::ranks::EventRanks;
use crate::event::{RowOperation, TableWrite};
use crate::rules::guard::Guard;
use crate::rules::row::{RowChange, RowOrigins};
use crate::rules::states::{
    ConfiguredTieBreakers, PaymentHistory, PaymentRank, PaymentUpdate, States,
};
use crate::stored::origin::Origin;
use crate::stored::shared::{ListPosition, Parents, SharedRow};

/// One write to the row. `V` is whatever the caller needs to get at the write's values.
#[derive(Clone)]
pub struct RowEvent<'w, V> {
    /// The event that makes the write.
    pub origin: Arc<Origin>,
    /// What the event writes.
    pub values: WriteValues<'w, V>,
}

/// The values that a write gives its row.
#[derive(Clone)]
pub enum WriteValues<'w, V> {
    /// The values can be computed again from the stored event.
    Computed(WriteWithValues<'w>, V),
    /// Only the user's table has the values, so a rebuild keeps them.
    Kept(WriteWithoutValues),
}

impl<V: Copy> WriteValues<'_, V> {
    /// Returns the values, if they are known.
    pub fn computed(&self) -> Option<V> {
        match self {
            Self::Computed(_, values) => Some(*values),
            Self::Kept(_) => None,
        }
    }

    /// Returns whether the write ran regardless of the order of events.
    fn is_unordered(&self) -> bool {
        matches!(self, Self::Kept(write) if write.is_unordered)
    }
}

/// An upsert, update or delete of a stored event.
#[derive(Clone)]
pub struct WriteWithValues<'w> {
    /// The effect that makes the write.
    pub effect: RowOperation<'w>,
    /// The ordered columns that get a value.
    pub columns: Vec<&'w str>,
    /// The name of the list, if the write is an element of one.
    pub list: Option<&'w Arc<str>>,
    /// The digests of the values in columns that name a parent.
    pub parents: &'w Parents,
    /// If the effect has `states`: the event's payment update, those states, and the tie-breakers
    /// of the event's source.
    pub payment_update: Option<(&'w PaymentUpdate, &'w States, ConfiguredTieBreakers)>,
}

/// A write whose values only the user's table has.
#[derive(Clone)]
pub struct WriteWithoutValues {
    /// What the write does to the row.
    pub write: TableWrite,
    /// Whether its effect has `order = "none"`.
    /// It then also replaced the values of newer events that were admitted before it.
    pub is_unordered: bool,
    /// Whether it is known to have written this row. Otherwise the rebuild only assumes so.
    pub is_certain: bool,
}

/// A row after all of its writes.
pub struct FoldedRow<'w, V> {
    writes: Vec<RowEvent<'w, V>>,
    /// Each origin is an index into `writes`.
    origins: RowOrigins<usize>,
    /// The index of the newest write that may have set a version column.
    version: Option<usize>,
    /// The row's list and parents. Whether it has left that list is not decided yet: see
    /// [`Self::has_left`].
    pub list_position: ListPosition,
    /// The row's payment history, if its effects have `states`.
    pub payments: PaymentHistory,
    /// The columns for which a losing payment attempt has a value.
    pub hidden_columns: Vec<String>,
}

/// What a rebuild must leave as it is, because of a [`Guard`].
#[derive(Debug, PartialEq, Eq)]
pub enum ProtectedColumns {
    /// The guard protects no column.
    Nothing,
    /// The guard's column has one of the application's own values, and keeps it.
    Column,
    /// The application has marked the order as paid. These are the columns for which payment
    /// attempts have values. They keep their values and their origins.
    PaymentColumns(Vec<String>),
}

/// Folds the writes of a row, whose table has these ordered `columns`.
///
/// `unreadable_payments` has the row's stored payment updates of events that are pruned or erased.
/// `stored_position` is the row's list and parents before the rebuild.
pub fn fold<'w, V: Copy>(
    writes: Vec<RowEvent<'w, V>>,
    columns: &[String],
    unreadable_payments: PaymentHistory,
    stored_position: &ListPosition,
    ranks: &EventRanks,
) -> FoldedRow<'w, V> {
    let mut folded = FoldedRow {
        writes,
        origins: RowOrigins::default(),
        version: None,
        list_position: ListPosition::default(),
        payments: unreadable_payments,
        hidden_columns: Vec::new(),
    };

    let all_updates = folded.complete_payment_history(ranks);
    folded.drop_losing_attempts(all_updates);

    // Unordered writes are recorded last. Otherwise a newer event that such a write has overwritten
    // could be recorded after it, and would win its columns back.
    folded
        .writes
        .sort_by_key(|write| write.values.is_unordered());
    for index in 0..folded.writes.len() {
        folded.record(index, columns, ranks);
    }

    folded.keep_stored_list_position(stored_position);
    folded
}

impl<'w, V: Copy> FoldedRow<'w, V> {
    /// Adds the payment updates of the writes to the history.
    ///
    /// Returns all updates of the row, including those that the history has dropped as obsolete.
    fn complete_payment_history(&mut self, ranks: &EventRanks) -> Vec<PaymentUpdate> {
        let mut all_updates = self.payments.0.clone();
        for write in &self.writes {
            if let WriteValues::Computed(computed, _) = &write.values
                && let Some((update, states, tie_breakers)) = computed.payment_update
            {
                let update = update.with_origin(write.origin.clone());
                self.payments
                    .add(&update, states, tie_breakers, |one, other| {
                        ranks.is_newer(one, other)
                    });
                all_updates.push(update);
            }
        }
        all_updates
    }

    /// Removes the writes of losing payment attempts, so that the row never mixes two attempts.
    /// The writes of obsolete updates go too.
    ///
    /// Example: `a` is paid, and later `b` fails with a `failure_reason`. The write of `b` is
    /// removed although it is newer, and `failure_reason` becomes one of the
    /// [`hidden_columns`](Self::hidden_columns).
    fn drop_losing_attempts(&mut self, mut all_updates: Vec<PaymentUpdate>) {
        let winning_attempt = self
            .payments
            .winning_update()
            .map_or("", |update| &update.attempt);

        self.writes.retain(|write| {
            // An effect without `states` belongs to no attempt, even if another effect of the same
            // event does.
            if let WriteValues::Computed(computed, _) = &write.values
                && computed.payment_update.is_none()
            {
                return true;
            }

            let is_of_this_event = |update: &PaymentUpdate| update.origin.is(&write.origin);
            let is_payment_event = all_updates.iter().any(is_of_this_event);
            !is_payment_event
                || self
                    .payments
                    .of_attempt(winning_attempt)
                    .any(is_of_this_event)
        });

        all_updates.retain(|update| update.attempt != winning_attempt);
        self.hidden_columns = all_updates
            .into_iter()
            .flat_map(|update| update.columns)
            .collect();
    }

    /// Records the write at `index` as the origin of all that it may change.
    fn record(&mut self, index: usize, table_columns: &[String], ranks: &EventRanks) {
        let RowEvent { origin, values } = &self.writes[index];
        let change = match values {
            WriteValues::Computed(write, _) => write.effect.change,
            WriteValues::Kept(kept) => kept.write.change,
        };
        let columns = match values {
            WriteValues::Computed(..) if change == RowChange::Delete => {
                table_columns.iter().map(String::as_str).collect()
            }
            WriteValues::Computed(write, _) => write.columns.clone(),
            WriteValues::Kept(kept) => kept.write.among(table_columns),
        };

        // The effects of one event run in sequence, so a later one overwrites an earlier one.
        // An unordered write has overwritten every event that arrived before it, even a newer one.
        let overwrites = |other_index: &usize| {
            let other = &self.writes[*other_index].origin;
            let wins_by_order = is_newer(origin, other, &self.payments, ranks);
            let wins_by_arrival = values.is_unordered() && origin.seq > other.seq;
            other.is(origin) || wins_by_order || wins_by_arrival
        };
        let allowed = self.origins.allowed_changes(overwrites, change, &columns);
        self.origins.record(&index, overwrites, &allowed);

        // If the values are unknown, every write but an update counts as setting the version.
        let may_set_version = match values {
            WriteValues::Computed(write, _) => write.effect.version_column.is_some(),
            WriteValues::Kept(_) => change != RowChange::Update,
        };
        if may_set_version && self.version.as_ref().is_none_or(overwrites) {
            self.version = Some(index);
        }

        if let WriteValues::Computed(write, _) = values {
            self.list_position.record(
                write.parents,
                write.list,
                write.effect.key.columns,
                &allowed,
            );
        }
    }

    /// Keeps the row's stored list and parents, as far as the writes that decided them cannot be
    /// computed again.
    fn keep_stored_list_position(&mut self, stored: &ListPosition) {
        let lacks_values = |write: Option<&RowEvent<'_, V>>| {
            write.is_some_and(|write| write.values.computed().is_none())
        };

        let mut position = self.list_position.clone();
        position.set_parents(&stored.parents, |column| {
            lacks_values(self.of_column(column))
        });
        if stored.list.is_some() && lacks_values(self.presence()) {
            position.list.clone_from(&stored.list);
        }
        self.list_position = position;
    }

    /// Returns the write that decides whether the row exists.
    pub fn presence(&self) -> Option<&RowEvent<'w, V>> {
        self.origins.presence.map(|index| &self.writes[index])
    }

    /// Returns the write that gives a column its value.
    pub fn of_column(&self, column: &str) -> Option<&RowEvent<'w, V>> {
        self.origins
            .of_column(column)
            .map(|index| &self.writes[*index])
    }

    /// Lists the values of the writes that can be computed again.
    pub fn computed(&self) -> impl Iterator<Item = V> {
        self.writes
            .iter()
            .filter_map(|write| write.values.computed())
    }

    /// Returns the values of the newest write that has a version column.
    /// Returns `None` if the table's own version stays.
    pub fn version(&self) -> Option<V> {
        self.writes[self.version?].values.computed()
    }

    /// Decides which columns a rebuild must leave alone, because the application has written the
    /// guard's column.
    ///
    /// `value` is what the user's row has in that column, and `computed` is what the events would
    /// give it. `stored` is the row's order before the rebuild.
    pub fn protected_columns(
        &self,
        guard: &Guard,
        value: &str,
        computed: Option<&str>,
        stored: &SharedRow,
    ) -> ProtectedColumns {
        let Some(winning_write) = self.of_column(&guard.column) else {
            return ProtectedColumns::Nothing;
        };
        let history = &self.payments;

        if self.is_paid_elsewhere(guard, value, stored) && computed != Some(value) {
            let columns = history.0.iter().flat_map(|update| update.columns.clone());
            return ProtectedColumns::PaymentColumns(columns.collect());
        }
        let last_origin = stored.origins.of_column(&guard.column).map(AsRef::as_ref);
        let is_changed_after_payment = guard.keeps_after_payment(value)
            && computed != Some(value)
            && history.continues_payment(&stored.payments, last_origin);
        if !guard.keeps(value) && !is_changed_after_payment {
            return ProtectedColumns::Nothing;
        }

        // Only a full refund, a chargeback or a void replaces one of the application's own values.
        // If a worker has already written that reversal, the application's value came after it, and
        // stays.
        //
        // Example: a worker writes a refund, and the shop then writes RETURNED. The rebuild keeps
        // RETURNED. But if no worker has written the refund and the row still says SHIPPED, the
        // rebuild writes the refund.
        let was_written_by_worker = stored
            .origins
            .of_column(&guard.column)
            .is_some_and(|origin| origin.is(&winning_write.origin));
        let is_reversed = |update: &PaymentUpdate| history.is_reversed(&update.attempt);
        let has_unwritten_reversal = !was_written_by_worker && history.0.iter().any(is_reversed);
        if has_unwritten_reversal {
            ProtectedColumns::Nothing
        } else {
            ProtectedColumns::Column
        }
    }

    /// Returns whether `value` in a guard's column shows a payment that the events do not explain.
    fn is_paid_elsewhere(&self, guard: &Guard, value: &str, stored: &SharedRow) -> bool {
        let history = &self.payments;

        // If no attempt was ever paid, any sign of money in the row is the application's.
        //
        // Example: the only event says that an attempt has expired, and a clerk has marked the
        // order as PAID. The row stays PAID.
        let was_ever_paid = history
            .0
            .iter()
            .any(|update| history.was_paid(&update.attempt));
        if !was_ever_paid {
            return !history.0.is_empty() && guard.stops_unpaid(value);
        }

        // Otherwise a paid value may be Sekali's own, and out of date. It is the application's only
        // if the last state that a worker wrote was not paid, because the value must then have come
        // after that.
        //
        // Example: a worker writes a payment and then its refund.
        // Later the shop takes a new payment, and writes PAID. The row stays PAID.
        let last_written = stored
            .origins
            .of_column(&guard.column)
            .and_then(|origin| stored.payments.find(origin));
        let worker_left_it_unpaid = last_written
            .is_some_and(|update| !matches!(update.state, Some((_, PaymentRank::Paid(_)))));
        guard.is_paid(value) && !history.is_winner_paid() && worker_left_it_unpaid
    }

    /// Returns whether an update, or a write whose values are unknown, may have given the row
    /// another parent than its upserts did.
    pub fn may_have_moved(&self) -> bool {
        self.list_position
            .parents
            .keys()
            .filter_map(|column| self.of_column(column))
            .any(|write| match &write.values {
                WriteValues::Computed(write, _) => write.effect.change == RowChange::Update,
                WriteValues::Kept(_) => true,
            })
    }

    /// Returns whether the row has left its list.
    /// `list_events` are the events that had the whole list.
    ///
    /// A list that has the row also upserts it.
    /// So a list that is newer than the row's newest upsert lacks the row.
    ///
    /// Example: `e1` lists the items `a` and `b`, and `e2` lists only `a`.
    /// The newest upsert of `b` is `e1`, so `b` has left.
    pub fn has_left(&self, list_events: &[Arc<Origin>], ranks: &EventRanks) -> bool {
        let Some(presence) = self.presence() else {
            return false;
        };
        list_events
            .iter()
            .any(|event| !event.is(&presence.origin) && ranks.is_newer(event, &presence.origin))
    }

    /// Returns the row's origins, to be stored. Returns `None` if one of them is only a guess.
    pub fn origins(&self) -> Option<RowOrigins<Arc<Origin>>> {
        let is_guess = |index: &usize| match &self.writes[*index].values {
            WriteValues::Kept(kept) => !kept.is_certain || kept.is_unordered,
            WriteValues::Computed(..) => false,
        };
        if self.origins.events().any(is_guess) {
            return None;
        }

        let origin_of = |index: &usize| Some(self.writes[*index].origin.clone());
        Some(self.origins.map(origin_of))
    }
}

/// Returns whether one event is newer than another.
///
/// If both are in the payment history, its order decides, because it also takes their states into
/// account.
fn is_newer(one: &Origin, other: &Origin, history: &PaymentHistory, ranks: &EventRanks) -> bool {
    match (history.index_of(one), history.index_of(other)) {
        (Some(index), Some(other_index)) => index > other_index,
        _ => ranks.is_newer(one, other),
    }
}
