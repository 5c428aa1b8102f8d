//! Folds all writes of one row into its origins.
//!
//! Some writes cannot be computed again: those of statements, state machines and handlers, and of events that are erased or
//! pruned. They take part in the order like any other, and the columns that they win keep what the table has.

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

/// One write to the row. `V` is whatever gives the caller its values.
#[derive(Clone)]
pub struct RowEvent<'w, V> {
    /// Its event.
    pub origin: Arc<Origin>,
    /// What it writes.
    pub values: WriteValues<'w, V>,
}

/// What a write gives its row.
#[derive(Clone)]
pub enum WriteValues<'w, V> {
    /// They can be computed again.
    Computed(WriteWithValues<'w>, V),
    /// Only the table has them.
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
}

/// An upsert, update or delete of a stored event.
#[derive(Clone)]
pub struct WriteWithValues<'w> {
    /// Its effect.
    pub effect: RowOperation<'w>,
    /// The ordered columns that get a value.
    pub columns: Vec<&'w str>,
    /// The name of the list that it belongs to.
    pub list: Option<&'w Arc<str>>,
    /// The digests of its values in columns that name a parent.
    pub parents: &'w Parents,
    /// What it reports, if its effect has `states`, and the tie-breakers of its source.
    pub report: Option<(&'w PaymentUpdate, &'w States, ConfiguredTieBreakers)>,
}

/// A write whose values only the table has.
#[derive(Clone)]
pub struct WriteWithoutValues {
    /// What it does.
    pub write: TableWrite,
    /// Whether it also replaced the values of newer events that were admitted before it.
    pub is_unordered: bool,
    /// Whether it is known to have written this very row.
    pub is_certain: bool,
}

/// A row after all of its writes.
pub struct FoldedRow<'w, V> {
    writes: Vec<RowEvent<'w, V>>,
    origins: RowOrigins<usize>,
    /// The newest write that may have set a version column.
    version: Option<usize>,
    /// Its place in a list, before the lists are compared with it.
    pub child: ListPosition,
    /// What its events report, if its effects have `states`.
    pub reports: PaymentHistory,
    /// The columns for which the payment attempts that the row does not show have a value.
    pub hidden_columns: Vec<String>,
}

/// What a rebuild must leave as it is, because of a [`Guard`].
#[derive(Debug, PartialEq, Eq)]
pub enum ProtectedColumns {
    /// Nothing.
    Nothing,
    /// The guard's own column.
    Column,
    /// These columns, for which payment attempts have values. Their origins stay too.
    Reported(Vec<String>),
}

/// Folds the writes of a row, whose table has these ordered `columns`.
///
/// `unreadable` has the row's stored reports of events that are pruned or erased, and `stored` is its stored place.
pub fn fold<'w, V: Copy>(
    writes: Vec<RowEvent<'w, V>>,
    columns: &[String],
    unreadable: PaymentHistory,
    stored: &ListPosition,
    ranks: &EventRanks,
) -> FoldedRow<'w, V> {
    let mut folded = FoldedRow {
        writes,
        origins: RowOrigins::default(),
        version: None,
        child: ListPosition::default(),
        reports: unreadable,
        hidden_columns: Vec::new(),
    };
    folded.choose_attempt(ranks);
    // An unordered write comes last, so that no event that it has overwritten is compared after it.
    folded
        .writes
        .sort_by_key(|write| matches!(&write.values, WriteValues::Kept(kept) if kept.is_unordered));
    for index in 0..folded.writes.len() {
        folded.record(index, columns, ranks);
    }
    folded.keep_place(stored);
    folded
}

impl<'w, V: Copy> FoldedRow<'w, V> {
    /// Adds the reports of the writes, and removes the writes that the row does not show.
    fn choose_attempt(&mut self, ranks: &EventRanks) {
        let mut all = self.reports.0.clone();
        for write in &self.writes {
            if let WriteValues::Computed(computed, _) = &write.values
                && let Some((report, states, own_order)) = computed.report
            {
                let report = report.with_origin(write.origin.clone());
                self.reports.add(&report, states, own_order, |one, other| {
                    ranks.is_newer(one, other)
                });
                all.push(report);
            }
        }
        let shown = self
            .reports
            .winning_update()
            .map_or("", |report| &report.attempt);
        self.writes.retain(|write| {
            let is_own = |report: &PaymentUpdate| report.origin.is(&write.origin);
            let is_of_other_effect =
                matches!(&write.values, WriteValues::Computed(write, _) if write.report.is_none());
            is_of_other_effect
                || !all.iter().any(is_own)
                || self.reports.of_attempt(shown).any(is_own)
        });
        all.retain(|report| report.attempt != shown);
        self.hidden_columns = all.into_iter().flat_map(|report| report.columns).collect();
    }

    fn record(&mut self, index: usize, columns: &[String], ranks: &EventRanks) {
        let RowEvent { origin, values } = &self.writes[index];
        let (change, given) = match values {
            WriteValues::Computed(write, _) if write.effect.change == RowChange::Delete => (
                RowChange::Delete,
                columns.iter().map(String::as_str).collect(),
            ),
            WriteValues::Computed(write, _) => (write.effect.change, write.columns.clone()),
            WriteValues::Kept(kept) => (kept.write.change, kept.write.among(columns)),
        };
        let is_unordered = matches!(values, WriteValues::Kept(kept) if kept.is_unordered);
        let overwrites = |other: &usize| {
            let other = &self.writes[*other].origin;
            let is_newer = match (self.reports.index_of(origin), self.reports.index_of(other)) {
                (Some(own), Some(theirs)) => own > theirs,
                _ => ranks.is_newer(origin, other),
            };
            other.is(origin) || is_newer || (is_unordered && origin.seq > other.seq)
        };
        let extent = self.origins.allowed_changes(overwrites, change, &given);
        self.origins.record(&index, overwrites, &extent);
        let has_version = match values {
            WriteValues::Computed(write, _) => write.effect.version_column.is_some(),
            WriteValues::Kept(_) => change != RowChange::Update,
        };
        if has_version && self.version.as_ref().is_none_or(overwrites) {
            self.version = Some(index);
        }
        if let WriteValues::Computed(write, _) = values {
            self.child
                .record(write.parents, write.list, write.effect.key.columns, &extent);
        }
    }

    /// Takes the row's list and parent from its stored place, as far as the write that decided them cannot be computed again.
    fn keep_place(&mut self, stored: &ListPosition) {
        let is_kept = |write: Option<&RowEvent<'_, V>>| {
            write.is_some_and(|write| write.values.computed().is_none())
        };
        let mut child = self.child.clone();
        child.set_parents(&stored.parents, |column| is_kept(self.of_column(column)));
        if stored.list.is_some() && is_kept(self.presence()) {
            child.list.clone_from(&stored.list);
        }
        self.child = child;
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

    /// Returns the values of the newest write that has a version column. Returns `None` if the table's own version stays.
    pub fn version(&self) -> Option<V> {
        self.writes[self.version?].values.computed()
    }

    /// Returns what a guard leaves as it is, given the `value` in its column and the text that the events have for that.
    ///
    /// `stored` is the row's order before the rebuild.
    pub fn guarded(
        &self,
        guard: &Guard,
        value: &str,
        computed: Option<&str>,
        stored: &SharedRow,
    ) -> ProtectedColumns {
        let Some(write) = self.of_column(&guard.column) else {
            return ProtectedColumns::Nothing;
        };
        let reports = &self.reports;
        let attempts = || reports.0.iter().map(|report| &*report.attempt);
        let written_by = stored.origins.of_column(&guard.column);
        let written = written_by.and_then(|origin| stored.payments.find(origin));
        let was_marked_paid = if attempts().any(|attempt| reports.was_paid(attempt)) {
            // The last state that a worker wrote was not paid, so this value came after it.
            let is_unpaid =
                |report: &PaymentUpdate| !matches!(report.state, Some((_, PaymentRank::Paid(_))));
            guard.is_paid(value) && !reports.is_winner_paid() && written.is_some_and(is_unpaid)
        } else {
            !reports.0.is_empty() && guard.stops_unpaid(value)
        };
        if was_marked_paid && computed != Some(value) {
            let columns = reports.0.iter().flat_map(|report| report.columns.clone());
            return ProtectedColumns::Reported(columns.collect());
        }
        // If a worker has written the reversal, the application's value came after it.
        let is_written = written_by.is_some_and(|origin| origin.is(&write.origin));
        if guard.keeps(value)
            && (is_written || !attempts().any(|attempt| reports.is_reversed(attempt)))
        {
            ProtectedColumns::Column
        } else {
            ProtectedColumns::Nothing
        }
    }

    /// Returns whether an update, or a write whose values are unknown, may have given the row another parent than its upserts.
    pub fn may_have_moved(&self) -> bool {
        let mut writes = self
            .child
            .parents
            .keys()
            .filter_map(|column| self.of_column(column));
        writes.any(|write| match &write.values {
            WriteValues::Computed(write, _) => write.effect.change == RowChange::Update,
            WriteValues::Kept(_) => true,
        })
    }

    /// Returns whether the row has left its list, given the events that had that list.
    pub fn has_left(&self, lists: &[Arc<Origin>], ranks: &EventRanks) -> bool {
        self.presence().is_some_and(|RowEvent { origin, .. }| {
            lists
                .iter()
                .any(|list| !list.is(origin) && ranks.is_newer(list, origin))
        })
    }

    /// Returns its origins, unless one of them is only a guess.
    pub fn origins(&self) -> Option<RowOrigins<Arc<Origin>>> {
        let is_guess = |index: &usize| match &self.writes[*index].values {
            WriteValues::Kept(kept) => !kept.is_certain || kept.is_unordered,
            WriteValues::Computed(..) => false,
        };
        let origin = |index: &usize| Some(self.writes[*index].origin.clone());
        (!self.origins.events().any(is_guess)).then(|| self.origins.map(origin))
    }
}
