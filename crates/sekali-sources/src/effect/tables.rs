//! Effects, grouped by the tables that they write: those of one source, and those of all sources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::{ChangeKind, RowFinder, TableWriter, WriteKind, WrittenColumns};
use sekali_model::order::EffectOrder;
use sekali_order::{Guard, OrderSchema, OrderedTable, RowChange, TableRules, table_identity};

use super::{Effect, ListEffect, RowEffect};

/// Lists the tables that one source's effects write in the order of events.
pub(crate) fn ordered_tables(effects: &[Effect]) -> Vec<OrderedTable> {
    let ordered = || {
        effects
            .iter()
            .filter(|effect| effect.order() == EffectOrder::LatestWins)
    };
    let mut names: BTreeSet<&str> = ordered()
        .filter_map(|effect| Some(effect.key()?.table()))
        .collect();
    let statements = ordered().filter_map(Effect::statements);
    for change in statements.flat_map(|statements| statements.changes()) {
        if !names.iter().any(|name| change.is_of(name)) {
            names.insert(&change.table);
        }
    }
    names
        .into_iter()
        .map(|name| ordered_table(name, effects))
        .collect()
}

fn ordered_table(name: &str, effects: &[Effect]) -> OrderedTable {
    let is_opaque = |effect: &Effect| {
        effect.is_handler()
            || effect
                .all_statements()
                .any(|statements| statements.write_to(name).is_some())
    };

    // Lists are not counted. Their key may gain the parent's columns, and then be the same as
    // another effect's key.
    let keys = effects
        .iter()
        .filter(|effect| effect.list().is_none())
        .filter_map(Effect::key);
    let shapes: BTreeSet<_> = keys
        .filter(|key| key.table() == name)
        .map(|key| &key.shape)
        .collect();
    OrderedTable {
        name: name.to_owned(),
        columns: ordered_columns(name, effects.iter()),
        has_opaque_writes: effects.iter().any(is_opaque),
        has_transitions: effects
            .iter()
            .filter_map(|effect| effect.transition()?.key.as_ref())
            .any(|key| key.table() == name),
        has_several_keys: shapes.len() > 1,
    }
}

/// Lists the columns of a table that row effects map, and those that ordered statements set.
fn ordered_columns<'e>(
    table: &str,
    effects: impl Iterator<Item = &'e Effect> + Clone,
) -> Vec<String> {
    let rows = effects.clone().filter_map(Effect::any_row);
    let rows = rows.filter(|row| row.key.shape.table == table_identity(table));
    let mut columns: BTreeSet<&str> = rows.flat_map(|row| row.ordered_columns()).collect();

    let ordered = effects.filter(|effect| effect.order() == EffectOrder::LatestWins);
    let statements = ordered.filter_map(Effect::statements);
    for change in statements.flat_map(|statements| statements.changes()) {
        if change.is_of(table)
            && let ChangeKind::Update(set) = &change.kind
        {
            for name in set {
                if !columns.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                    columns.insert(name);
                }
            }
        }
    }
    columns.into_iter().map(str::to_owned).collect()
}

/// The tables whose rows have an order, with what all sources do to each.
#[derive(Debug, Default)]
pub struct WrittenTables {
    written: BTreeMap<String, WrittenTable>,
    /// The same tables in the form that `sekali_order` takes.
    pub schema: OrderSchema,
}

/// What all sources do to one table.
#[derive(Debug)]
pub struct WrittenTable {
    /// The columns that follow the order of events.
    pub columns: Vec<String>,
    /// The lists whose rows are in the table.
    pub lists: Vec<Arc<ListEffect>>,
    /// Whether an effect may delete one of its rows.
    has_deletes: bool,
    /// Whether an effect has `states`.
    /// Its rows then have stored origins, even if one entity writes them all.
    pub has_states: bool,
    /// Whether an upsert may lack a column that another event has.
    pub has_partial_upserts: bool,
    /// For each row effect on the table, an upsert with that effect's key and the columns of all
    /// effects.
    widened: Vec<(Arc<RowEffect>, TableWriter)>,
    /// For each single-row effect and each guarded column that it writes, the query that locks the
    /// row and reads that column.
    guard_readers: Vec<(Arc<RowEffect>, RowFinder)>,
}

impl WrittenTables {
    /// Groups effects by their tables.
    pub fn new<'e>(effects: impl Iterator<Item = &'e Effect> + Clone) -> Self {
        let is_ordered = |effect: &&Effect| {
            effect.any_row().is_some() || effect.order() == EffectOrder::LatestWins
        };
        let keys = effects.clone().filter(is_ordered).filter_map(Effect::key);
        let mut tables = Self::default();
        for name in BTreeSet::from_iter(keys.map(|key| &key.shape.table)) {
            let table = WrittenTable::new(name, effects.clone());
            tables.schema.tables.insert(name.clone(), table.for_order());
            tables.written.insert(name.clone(), table);
        }
        tables
    }

    /// Finds a table by its [identity](table_identity).
    pub fn get(&self, identity: &str) -> Option<&WrittenTable> {
        self.written.get(identity)
    }

    /// Lists the guards of the columns that an effect writes, each with the query that locks the
    /// effect's row and reads that column.
    pub fn guards<'t>(
        &'t self,
        row: &RowEffect,
    ) -> impl Iterator<Item = (&'t Guard, &'t RowFinder)> {
        let table = &row.key.shape.table;
        let readers = self
            .get(table)
            .into_iter()
            .flat_map(|table| &table.guard_readers);
        readers
            .filter(move |(other, _)| std::ptr::eq(&**other, row))
            .filter_map(move |(_, reader)| {
                let mut guards = self.schema.tables.get(table)?.guards.iter();
                Some((
                    guards.find(|guard| reader.take() == Some(&guard.column))?,
                    reader,
                ))
            })
    }

    /// Returns the list effects of all tables.
    pub fn lists(&self) -> impl Iterator<Item = &Arc<ListEffect>> {
        self.written.values().flat_map(|table| &table.lists)
    }

    /// Returns whether an effect may delete rows of a table.
    pub fn has_deletes(&self, name: &str) -> bool {
        self.schema.has_deletes(name)
    }
}

impl WrittenTable {
    /// A table that nothing writes.
    pub const NONE: Self = Self {
        columns: Vec::new(),
        lists: Vec::new(),
        has_deletes: false,
        has_states: false,
        has_partial_upserts: false,
        widened: Vec::new(),
        guard_readers: Vec::new(),
    };

    fn new<'e>(name: &str, effects: impl Iterator<Item = &'e Effect> + Clone) -> Self {
        let on_table = effects
            .clone()
            .filter(|effect| effect.key().is_some_and(|key| key.shape.table == name));
        let lists: Vec<_> = on_table.clone().filter_map(Effect::list).collect();
        let forms = lists
            .iter()
            .flat_map(|list| list.forms())
            .map(|form| &form.upsert);
        let singles = on_table.clone().filter(|effect| effect.list().is_none());
        let singles: Vec<&Arc<RowEffect>> = singles.filter_map(Effect::any_row).collect();
        let rows: Vec<&Arc<RowEffect>> = singles.iter().copied().chain(forms).collect();
        let mapped: BTreeSet<&str> = rows.iter().flat_map(|row| row.ordered_columns()).collect();

        let deletes = |effect: &Effect| {
            let write = effect
                .statements()
                .and_then(|statements| statements.keyed_write());
            write
                .map(|(_, write)| write.change)
                .or(effect.row().map(RowEffect::change))
                == Some(RowChange::Delete)
        };
        let is_partial = |row: &&Arc<RowEffect>| {
            row.write.kind().inserts()
                && (row.may_omit()
                    || mapped
                        .iter()
                        .any(|name| row.names().all(|written| written != *name)))
        };

        Self {
            columns: ordered_columns(name, effects),
            has_deletes: !lists.is_empty() || on_table.clone().any(deletes),
            has_states: rows.iter().any(|row| row.states.is_some()),
            has_partial_upserts: rows.iter().any(is_partial),
            widened: rows
                .iter()
                .map(|row| (Arc::clone(row), widened(row, &mapped, &rows)))
                .collect(),
            guard_readers: singles
                .iter()
                .flat_map(|row| guard_readers(row, &singles))
                .collect(),
            lists: lists.into_iter().cloned().collect(),
        }
    }

    fn for_order(&self) -> TableRules {
        let lookups = self.rows().flat_map(|row| row.names().zip(&row.lookups));
        let lookups = lookups.filter_map(|(name, lookup)| {
            Some((name.to_owned(), lookup.as_ref()?.shape.table.clone()))
        });
        TableRules {
            columns: self.columns.clone(),
            lists: self.lists.iter().map(|list| list.for_order()).collect(),
            has_deletes: self.has_deletes,
            lookups: lookups.collect(),
            guards: self.guards(),
        }
    }

    /// Creates one guard for each guarded column, from the states of all effects that fill it.
    fn guards(&self) -> Vec<Guard> {
        let mut guards = BTreeMap::new();
        for rule in self.rows().filter_map(|row| row.states.as_ref()) {
            for column in &rule.guarded_columns {
                let guard = guards.entry(column).or_insert_with(|| Guard {
                    column: column.clone(),
                    ..Guard::default()
                });
                guard.paid.extend_from_slice(&rule.states.paid);
                guard.refunded.extend_from_slice(&rule.states.refunded);
                guard.keep.extend_from_slice(&rule.keep);
                if rule.keeps_after_payment() {
                    guard.provider_states.get_or_insert_default();
                }
            }
        }

        // `keep_after_payment` needs the states of every effect on the column.
        // Otherwise it would keep another provider's state.
        for rule in self.rows().filter_map(|row| row.states.as_ref()) {
            for column in &rule.guarded_columns {
                let known = guards
                    .get_mut(column)
                    .and_then(|guard| guard.provider_states.as_mut());
                if let Some(known) = known {
                    let states = &rule.states;
                    let all = [
                        &states.order,
                        &states.paid,
                        &states.refunded,
                        &states.failed,
                    ];
                    known.extend(all.into_iter().flatten().cloned());
                }
            }
        }
        guards.into_values().collect()
    }

    /// Returns an upsert with an effect's key and the columns of all effects.
    ///
    /// Two writes need columns that the effect does not map: a late delete, which resets columns,
    /// and the insert of a row that also gets the values of other events.
    pub fn widened<'t>(&'t self, row: &'t RowEffect) -> &'t TableWriter {
        let found = self
            .widened
            .iter()
            .find(|(other, _)| std::ptr::eq(&**other, row));
        found.map_or(&row.write, |(_, write)| write)
    }

    /// Lists the row effects on the table. Each list is there twice, once for each form of its key.
    pub fn rows(&self) -> impl Iterator<Item = &Arc<RowEffect>> {
        self.widened.iter().map(|(row, _)| row)
    }

    /// Finds a list by its name.
    pub fn list(&self, name: &str) -> Option<&Arc<ListEffect>> {
        self.lists.iter().find(|list| list.name() == name)
    }
}

/// Builds a reader for each column that an effect writes, and that the `states` of any effect
/// guard.
fn guard_readers(
    row: &Arc<RowEffect>,
    all: &[&Arc<RowEffect>],
) -> Vec<(Arc<RowEffect>, RowFinder)> {
    let is_guarded = |column: &&str| {
        let mut rules = all.iter().filter_map(|other| other.states.as_ref());
        rules.any(|rule| rule.guarded_columns.iter().any(|name| name == column))
    };
    let reader = |column: &str| {
        let key = row.names().map(str::to_owned).zip(row.value_sources());
        let key = key.take(row.write.key_len()).collect();
        let finder = RowFinder::new(row.key.table().to_owned(), key, Some(column.to_owned()));
        (Arc::clone(row), finder.locking())
    };
    row.ordered_columns()
        .filter(is_guarded)
        .map(reader)
        .collect()
}

/// Builds an upsert with the key of `row`, and with the ordered columns that any effect maps.
fn widened(row: &RowEffect, mapped: &BTreeSet<&str>, all: &[&Arc<RowEffect>]) -> TableWriter {
    let base = row.write.columns();
    let mut names = mapped.clone();
    names.extend(base.only_for_new_row());
    names.retain(|name| {
        !base
            .keys
            .iter()
            .chain(&base.version)
            .any(|reserved| reserved == name)
    });
    let others: Vec<String> = names
        .into_iter()
        .map(str::to_owned)
        .chain(base.version.clone())
        .collect();

    // Messages say where a column's value comes from.
    // The effect's own path is preferred to that of another effect.
    let value_source = |name: &String| {
        let writes = [base]
            .into_iter()
            .chain(all.iter().map(|row| row.write.columns()));
        let mut sources = writes.flat_map(|columns| columns.names().zip(&columns.value_sources));
        sources
            .find(|(other, _)| *other == name)
            .map(|(_, source)| source.clone())
            .unwrap_or_default()
    };

    let columns = WrittenColumns {
        value_sources: base.keys.iter().chain(&others).map(value_source).collect(),
        optional: all
            .iter()
            .flat_map(|row| row.write.columns().optional.clone())
            .collect(),
        spelled_times: all
            .iter()
            .flat_map(|row| row.write.columns().spelled_times.clone())
            .collect(),
        others,
        ..base.clone()
    };
    TableWriter::new(WriteKind::Upsert, columns)
}
