//! What the order needs to know of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_model::order::{EqualVersion, Tie};
use sekali_model::pattern::is_same_table;
use sekali_verify::{Change, Progress};

use crate::ids::{KeyShape, ListId, RowId, parent_digest};
use crate::rules::compare::Rule;
use crate::rules::guard::Guard;
use crate::rules::states::ConfiguredTieBreakers;
use crate::stored::shared::{ListPosition, Parents};

/// How one source orders its events.
#[derive(Clone, Copy, Debug)]
pub struct SourceRules<'s> {
    /// The rules that compare two positions.
    pub rules: &'s [Rule],
    /// How an event with the same version as its entity is handled.
    pub equal_version: EqualVersion,
    /// The sender's own order of tied events.
    pub sequence: Option<SenderSequence<'s>>,
    /// The tie-breaker for events that the sender does not order.
    pub tie: Tie,
    /// The tie-breakers that its configuration names itself.
    pub own_order: ConfiguredTieBreakers,
    /// Set if versions must be contiguous.
    pub gaps: Option<GapRules>,
    /// Whether some of its events have neither a version nor a time.
    pub has_untimed: bool,
    /// The lowest rank that a deletion without a time can have.
    pub deletion_rank: Option<i64>,
    /// The tables that its effects write in the order of events.
    pub tables: &'s [OrderedTable],
}

/// How a sender shows the order of tied events.
#[derive(Clone, Copy, Debug)]
pub enum SenderSequence<'s> {
    /// Their ids rise.
    RisingId,
    /// A value in their payloads rises.
    RisingValue,
    /// Each has the values that it replaces, and perhaps a state that its entity passes in one direction only.
    Follows(&'s Change, Option<&'s Progress>),
}

/// How an event waits for missing earlier versions.
#[derive(Clone, Copy, Debug)]
pub struct GapRules {
    /// How long it waits.
    pub wait_ms: i64,
    /// An entity's first version, if that is known.
    pub first_version: Option<i64>,
}

impl<'s> SourceRules<'s> {
    /// Returns whether events report the values that they replace.
    pub(crate) fn links_events(&self) -> bool {
        matches!(self.sequence, Some(SenderSequence::Follows(..)))
    }

    pub(crate) fn table(&self, name: &str) -> Option<&'s OrderedTable> {
        self.tables.iter().find(|table| table.name == name)
    }
}

/// A table that at least one effect of a source writes in the order of events.
#[derive(Clone, Debug)]
pub struct OrderedTable {
    /// The table as the effects name it.
    pub name: String,
    /// The columns that follow the order of events.
    pub columns: Vec<String>,
    /// Whether handlers, statements or transitions may write it.
    pub has_opaque_writes: bool,
    /// Whether its effects name rows by different keys. Each entity's events then stay ordered across those keys.
    pub has_several_keys: bool,
}

/// What all sources do to the tables whose rows have an order.
#[derive(Debug, Default)]
pub struct OrderSchema {
    /// The tables, by their [identities](crate::table_identity).
    pub tables: BTreeMap<String, TableRules>,
    /// The [tables](SourceRules::tables) of each source.
    pub sources: BTreeMap<Arc<str>, Vec<OrderedTable>>,
}

/// What all sources do to one table.
#[derive(Debug, Default)]
pub struct TableRules {
    /// The columns that follow the order of events.
    pub columns: Vec<String>,
    /// The lists whose rows are in it.
    pub lists: Vec<ListRules>,
    /// Whether an effect may delete one of its rows.
    pub has_deletes: bool,
    /// Each column that an effect looks up, with the identity of the table that it searches.
    pub lookups: BTreeSet<(String, String)>,
    /// The columns that effects fill from their state, and whose stored values can stop a write.
    pub guards: Vec<Guard>,
}

/// An effect with `each`.
#[derive(Debug)]
pub struct ListRules {
    /// What identifies its rows among those of the table.
    pub name: String,
    /// The columns that name the parent, each with its signature in a [`KeyShape`].
    pub parent: Vec<(String, String)>,
    /// The keys that its rows may have: without the parent's columns, and with them.
    pub keys: [Arc<KeyShape>; 2],
    /// Whether a complete list also deletes the parent's rows that no list had.
    pub deletes_unknown: bool,
}

/// The table that has the parents of a list's rows.
#[derive(Debug)]
pub struct ListParent<'s> {
    /// The list.
    pub list: &'s ListRules,
    /// The key of a parent.
    pub shape: Arc<KeyShape>,
    /// For each of the list's parent columns, the column of that key whose value it has.
    pub columns: Vec<String>,
}

impl OrderSchema {
    /// Returns whether an effect may delete rows of a table. A foreign key may name it with a schema that the effect omits.
    pub fn has_deletes(&self, name: &str) -> bool {
        self.tables
            .iter()
            .any(|(own, table)| table.has_deletes && is_same_table(own, name))
    }

    /// Returns whether rows of a table may go with a row that an effect deletes, because they look it up, directly or not.
    pub(crate) fn may_be_orphaned(&self, name: &str) -> bool {
        let mut seen = BTreeSet::new();
        let mut next = vec![name];
        while let Some(table) = next.pop() {
            let lookups = self
                .tables
                .get(table)
                .into_iter()
                .flat_map(|table| &table.lookups);
            let parents = lookups.map(|(_, parent)| &**parent);
            next.extend(parents.filter(|parent| seen.insert(*parent)));
        }
        seen.into_iter().any(|parent| self.has_deletes(parent))
    }

    /// Finds a list by its table and name.
    pub fn list(&self, table: &str, name: &str) -> Option<&ListRules> {
        let lists = &self.tables.get(table)?.lists;
        lists.iter().find(|list| list.name == name)
    }

    /// Returns whether a list deletes unknown rows. Several effects may write it, and one is enough.
    pub fn deletes_unknown(&self, id: &ListId) -> bool {
        let mut lists = self
            .tables
            .get(&*id.table)
            .into_iter()
            .flat_map(|table| &table.lists);
        lists.any(|list| list.deletes_unknown && list.name == *id.name)
    }

    /// Returns the list that a row of a table belongs to: the one that wrote it, of the parent that it has now.
    pub fn list_of(&self, table: &str, child: &ListPosition) -> Option<ListId> {
        self.list(table, child.list.as_ref()?)?.of(&child.parents)
    }
}

impl TableRules {
    /// Lists the lists with these parents that also delete rows which they never had.
    pub fn clearing_lists(&self, parents: &Parents) -> Vec<ListId> {
        let lists = self.lists.iter().filter(|list| list.deletes_unknown);
        lists.filter_map(|list| list.of(parents)).collect()
    }

    /// Returns whether it has such a list. All of its rows are then shared, since a parent's event may delete any of them.
    pub fn has_clearing_list(&self) -> bool {
        self.lists.iter().any(|list| list.deletes_unknown)
    }
}

impl ListRules {
    /// Returns the list of the parent with these digests, if each of its columns has one.
    pub fn of(&self, parents: &BTreeMap<String, String>) -> Option<ListId> {
        let digests = self
            .parent
            .iter()
            .map(|(name, _)| Some(&**parents.get(name)?));
        let digests: Vec<&str> = digests.collect::<Option<_>>()?;
        Some(ListId::new(&self.keys[0].table, &self.name, digests))
    }

    /// Returns its key that has these columns.
    pub(crate) fn key_with(&self, columns: &str) -> Option<&Arc<KeyShape>> {
        self.keys.iter().find(|key| key.columns == columns)
    }
}

impl ListParent<'_> {
    /// Returns the list under a row, if that is one of the parents.
    pub(crate) fn list_under(&self, row: &RowId) -> Option<ListId> {
        if row.shape != self.shape {
            return None;
        }
        let mut digests = BTreeMap::new();
        for ((name, signature), theirs) in self.list.parent.iter().zip(&self.columns) {
            let value = row.values.get(row.shape.index_of(theirs)?)?;
            digests.insert(name.clone(), parent_digest(signature, value.as_deref()));
        }
        self.list.of(&digests)
    }
}
