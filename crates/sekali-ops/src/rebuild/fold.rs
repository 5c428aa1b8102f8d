//! Folds the writes of one row into its values, by the workers' own rule. Pure.
//!
//! Some writes cannot be computed again: those of statements, state machines and handlers, and of events that are erased or
//! pruned. They take part in the order like any other, and the columns that they win keep what the table has.

use std::sync::Arc;

use sekali_db::Cell;
use sekali_engine::apply::stored::{ComputedWrite, TableEvent};
use sekali_engine::sources::effect::TableWrite;
use sekali_model::order::row::{RowChange, RowOrigins};
use sekali_model::order::shared::{Child, Origin};

/// One write to the row.
#[derive(Clone)]
pub(super) struct RowEvent<'w> {
    pub(super) origin: Arc<Origin>,
    pub(super) values: Values<'w>,
}

#[derive(Clone)]
pub(super) enum Values<'w> {
    Computed(&'w TableEvent, &'w ComputedWrite),
    Kept(Kept),
}

impl<'w> Values<'w> {
    /// Returns the write and its event, if its values are known.
    pub(super) fn computed(&self) -> Option<(&'w TableEvent, &'w ComputedWrite)> {
        match *self {
            Self::Computed(event, write) => Some((event, write)),
            Self::Kept(_) => None,
        }
    }
}

/// A write whose values only the table has.
#[derive(Clone)]
pub(super) struct Kept {
    pub(super) write: TableWrite,
    /// Whether it also replaced the values of newer events that were admitted before it.
    pub(super) is_unordered: bool,
    /// Whether it is known to have written this very row.
    pub(super) is_certain: bool,
}

/// A row after all of its writes.
pub(super) struct Folded<'w> {
    writes: Vec<RowEvent<'w>>,
    origins: RowOrigins<usize>,
    /// The newest write that may have set a version column.
    version: Option<usize>,
    /// Its place in a list, before the lists are compared with it.
    pub(super) child: Child,
}

/// Folds writes. `columns` are the table's, and `is_after(a, b)` returns whether event `a` is newer than `b`.
pub(super) fn fold<'w>(
    mut writes: Vec<RowEvent<'w>>,
    columns: &[String],
    is_after: impl Fn(&Origin, &Origin) -> bool,
) -> Folded<'w> {
    // An unordered write comes last, so that no event that it has overwritten is judged after it.
    writes.sort_by_key(|write| matches!(&write.values, Values::Kept(kept) if kept.is_unordered));
    let (mut origins, mut child, mut version) = (RowOrigins::default(), Child::default(), None);
    for (index, RowEvent { origin, values }) in writes.iter().enumerate() {
        let all = || columns.iter().map(String::as_str).collect();
        let (change, given, is_unordered) = match values {
            Values::Computed(_, write) if write.effect.change() == RowChange::Delete => {
                (RowChange::Delete, all(), false)
            }
            Values::Computed(_, write) => (
                write.effect.change(),
                write.effect.given(Some(&write.cells)),
                false,
            ),
            Values::Kept(kept) => (
                kept.write.change,
                kept.write.among(columns),
                kept.is_unordered,
            ),
        };
        let overwrites = |other: &usize| {
            let other = &writes[*other].origin;
            other.is(origin) || is_after(origin, other) || (is_unordered && origin.seq > other.seq)
        };
        let extent = origins.extent(overwrites, change, &given);
        origins.record(&index, overwrites, &extent);
        let has_version = values
            .computed()
            .map_or(change != RowChange::Update, |(_, write)| {
                write.effect.write.columns().version.is_some()
            });
        if has_version && version.as_ref().is_none_or(overwrites) {
            version = Some(index);
        }
        if let Values::Computed(_, write) = values {
            let keys = &write.effect.write.columns().keys;
            child.set_parents(&write.parents, |name| {
                keys.iter().any(|key| key == name) || extent.columns.contains(&name)
            });
            if write.list.is_some() && (extent.decides_presence || child.list.is_none()) {
                child.list.clone_from(&write.list);
            }
        }
    }
    Folded {
        writes,
        origins,
        version,
        child,
    }
}

impl<'w> Folded<'w> {
    /// Returns the write that decides whether the row exists.
    pub(super) fn presence(&self) -> Option<&RowEvent<'w>> {
        self.origins.presence.map(|index| &self.writes[index])
    }

    /// Returns the write that gives a column its value.
    pub(super) fn of_column(&self, column: &str) -> Option<&RowEvent<'w>> {
        self.origins
            .of_column(column)
            .map(|index| &self.writes[*index])
    }

    /// Takes the row's list and parent from its stored place, as far as the write that decided them cannot be computed again.
    pub(super) fn keep_place(&mut self, stored: &Child) {
        let is_kept = |write: Option<&RowEvent<'_>>| {
            write.is_some_and(|write| write.values.computed().is_none())
        };
        let mut child = self.child.clone();
        child.set_parents(&stored.parents, |column| is_kept(self.of_column(column)));
        if stored.list.is_some() && is_kept(self.presence()) {
            child.list.clone_from(&stored.list);
        }
        self.child = child;
    }

    /// Lists the writes whose values are known.
    pub(super) fn computed(
        &self,
    ) -> impl Iterator<Item = (&Origin, &'w TableEvent, &'w ComputedWrite)> {
        self.writes.iter().filter_map(|write| {
            write
                .values
                .computed()
                .map(|(event, computed)| (&*write.origin, event, computed))
        })
    }

    /// Returns the value of a column, and the write that has it. Returns `None` if the table's own value stays.
    pub(super) fn value(&self, column: &str) -> Option<(&'w ComputedWrite, Cell)> {
        let (_, write) = self.of_column(column)?.values.computed()?;
        Some((write, write.effect.cell(&write.cells, column)))
    }

    /// Returns the newest write that has a version for its version column. Returns `None` if the table's own version stays.
    pub(super) fn version(&self) -> Option<&'w ComputedWrite> {
        Some(self.writes[self.version?].values.computed()?.1)
    }

    /// Returns its origins, unless one of them is only a guess.
    pub(super) fn origins(&self) -> Option<RowOrigins<Arc<Origin>>> {
        let is_guess = |index: &usize| matches!(&self.writes[*index].values, Values::Kept(kept) if !kept.is_certain || kept.is_unordered);
        (!self.origins.events().any(is_guess)).then(|| {
            self.origins
                .map(|index| Some(self.writes[*index].origin.clone()))
        })
    }
}
