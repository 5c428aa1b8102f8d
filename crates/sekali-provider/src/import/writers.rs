//! Says who else writes a column that an import would write. No I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_db::is_same_table;
use sekali_order::RowChange;
use sekali_sources::{Effect, RowEffect, Source, ValueDefinition};

use super::kinds::effects_of;
use crate::api::envelope::SourceObjectKind;

/// The writers of a source's tables, as one run sees them.
#[derive(Default)]
pub(super) struct Writers {
    /// The indexes of the effects that the run's objects can run.
    seen: BTreeSet<usize>,
    /// Those of them whose table another kind of object writes too.
    sharing: BTreeSet<usize>,
}

/// Returns the value that an effect gives a column of an existing row.
pub(super) fn value_of<'e>(effect: &'e RowEffect, column: &str) -> Option<&'e ValueDefinition> {
    effect.ordered_columns().find(|own| *own == column)?;
    effect
        .names()
        .zip(effect.columns())
        .find_map(|(name, value)| (name == column).then_some(value))
}

impl Writers {
    pub(super) fn new(source: &Source, kinds: &[Arc<SourceObjectKind>]) -> Self {
        let mut writers = Self::default();
        for (index, effect) in source.effects.iter().enumerate() {
            if kinds
                .iter()
                .flat_map(|kind| effects_of(kind))
                .any(|own| std::ptr::eq(own, effect))
            {
                writers.seen.insert(index);
            }
            let has_table = |other: &Effect| {
                other
                    .key()
                    .zip(effect.key())
                    .is_some_and(|(one, own)| is_same_table(one.table(), own.table()))
            };
            if kinds
                .iter()
                .filter(|kind| effects_of(kind).any(has_table))
                .count()
                > 1
            {
                writers.sharing.insert(index);
            }
        }
        writers
    }

    pub(super) fn shares_table(&self, effect: usize) -> bool {
        self.sharing.contains(&effect)
    }

    /// Returns whether an effect may create or delete a row of a table, for events that the run has
    /// no object for.
    pub(super) fn has_unseen_presence(&self, source: &Source, table: &str) -> bool {
        let mut effects = source.effects.iter().enumerate();
        effects.any(|(index, effect)| !self.seen.contains(&index) && effect.may_write(table, None))
    }

    /// Lists the effects that may give a column another value than `own` does, for events that the
    /// run has no object for.
    pub(super) fn unseen<'s>(
        &'s self,
        source: &'s Source,
        own: &'s RowEffect,
        column: &'s str,
    ) -> impl Iterator<Item = &'s Effect> {
        let unseen = source
            .effects
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.seen.contains(index));
        let has_other_value = move |row: &Arc<RowEffect>| {
            let [theirs, ours] = [row, own]
                .map(|effect| value_of(effect, column).map(|value| value.from.to_string()));
            row.change() != RowChange::Delete && theirs.is_some() && theirs != ours
        };
        unseen.map(|(_, effect)| effect).filter(move |effect| {
            effect.may_write(own.key.table(), Some(column))
                && effect.any_row().is_none_or(has_other_value)
        })
    }
}
