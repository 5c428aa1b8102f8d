//! The parts of the configuration that this crate needs: how each source orders its events, and
//! what effects do to each table.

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
    /// Which tie-breakers the user has configured for the source.
    pub tie_breakers: ConfiguredTieBreakers,
    /// Set if versions must be contiguous.
    pub gaps: Option<GapRules>,
    /// Whether some of the source's events have neither a version nor a time.
    pub has_untimed: bool,
    /// The lowest rank that a deletion without a time can have.
    pub deletion_rank: Option<i64>,
    /// The tables that the source's effects write in the order of events.
    pub tables: &'s [OrderedTable],
}

/// How a sender shows the order of tied events.
#[derive(Clone, Copy, Debug)]
pub enum SenderSequence<'s> {
    /// A later event has a higher id.
    RisingId,
    /// A later event has a higher value in some field of its payload.
    RisingValue,
    /// Each event has the values that it replaces.
    /// It may also have a state that its entity passes in one direction only.
    Follows(&'s Change, Option<&'s Progress>),
}

/// How an event waits for missing earlier versions.
#[derive(Clone, Copy, Debug)]
pub struct GapRules {
    /// How long the event waits.
    pub wait_ms: i64,
    /// An entity's first version, if that is known.
    pub first_version: Option<i64>,
}

impl<'s> SourceRules<'s> {
    /// Returns whether events report the values that they replace.
    pub(crate) fn links_events(&self) -> bool {
        matches!(self.sequence, Some(SenderSequence::Follows(..)))
    }

    /// Finds an ordered table by the name that the effects give it.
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
    /// Whether handlers, statements or transitions may write the table.
    pub has_opaque_writes: bool,
    /// Whether a transition keeps its state in a column of the table.
    pub has_transitions: bool,
    /// Whether the effects name rows by different keys, such as `id` and `email`. Two keys may then
    /// mean the same row, so the entity's own origins keep ordering its events across those keys.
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
    /// The lists whose rows are in the table.
    pub lists: Vec<ListRules>,
    /// Whether an effect may delete rows of the table.
    pub has_deletes: bool,
    /// Each column that an effect looks up, with the identity of the table that it searches.
    pub lookups: BTreeSet<(String, String)>,
    /// The columns that effects fill from their state, and whose stored values can stop a write.
    pub guards: Vec<Guard>,
}

/// An effect with `each`.
#[derive(Debug)]
pub struct ListRules {
    /// The name that tells this list's rows apart from other rows of the table.
    pub name: String,
    /// The columns that name the parent, each with its signature in a [`KeyShape`].
    pub parent: Vec<(String, String)>,
    /// The two keys that the list's rows may have: without the parent's columns, and with them.
    pub keys: [Arc<KeyShape>; 2],
    /// Whether a complete list also deletes the parent's rows that no event ever listed.
    /// The setting is `delete_unknown`.
    pub deletes_unknown: bool,
}

/// The table that has the parents of a list's rows.
#[derive(Debug)]
pub struct ListParent<'s> {
    /// The list.
    pub list: &'s ListRules,
    /// The key of a parent.
    pub shape: Arc<KeyShape>,
    /// For each column that names the parent in the list's rows, the matching column of the
    /// parent's key.
    pub columns: Vec<String>,
}

impl OrderSchema {
    /// Returns whether an effect may delete rows of a table.
    /// A foreign key may name it with a schema that the effect omits.
    pub fn has_deletes(&self, name: &str) -> bool {
        self.tables
            .iter()
            .any(|(identity, table)| table.has_deletes && is_same_table(identity, name))
    }

    /// Returns whether rows of a table may vanish with a row that an effect deletes, because they
    /// look it up directly or indirectly.
    ///
    /// Example: invoices look up subscriptions, and subscriptions look up customers.
    /// If an effect deletes customers, a cascade may remove an invoice.
    pub(crate) fn may_be_orphaned(&self, name: &str) -> bool {
        let mut ancestors = BTreeSet::new();
        let mut to_visit = vec![name];
        while let Some(child) = to_visit.pop() {
            let Some(table) = self.tables.get(child) else {
                continue;
            };
            for (_, parent) in &table.lookups {
                let is_new = ancestors.insert(parent.as_str());
                if is_new {
                    to_visit.push(parent);
                }
            }
        }

        ancestors.into_iter().any(|table| self.has_deletes(table))
    }

    /// Finds a list by its table and name.
    pub fn list(&self, table: &str, name: &str) -> Option<&ListRules> {
        let lists = &self.tables.get(table)?.lists;
        lists.iter().find(|list| list.name == name)
    }

    /// Returns whether a list deletes unknown rows.
    /// If several effects write the list, it is enough that one of them asks for it.
    pub fn deletes_unknown(&self, id: &ListId) -> bool {
        let Some(table) = self.tables.get(&*id.table) else {
            return false;
        };
        table
            .lists
            .iter()
            .any(|list| list.deletes_unknown && list.name == *id.name)
    }

    /// Returns the list that a row belongs to.
    /// That is the list of the row's current parent, for the effect that wrote the row.
    pub fn list_of(&self, table: &str, position: &ListPosition) -> Option<ListId> {
        let list = self.list(table, position.list.as_ref()?)?;
        list.of(&position.parents)
    }
}

impl TableRules {
    /// Returns the lists of these parents that have `delete_unknown`.
    pub fn clearing_lists(&self, parents: &Parents) -> Vec<ListId> {
        let lists = self.lists.iter().filter(|list| list.deletes_unknown);
        lists.filter_map(|list| list.of(parents)).collect()
    }

    /// Returns whether a list in the table has `delete_unknown`.
    ///
    /// All rows of the table are then shared, because an event of their parent may delete any of
    /// them.
    pub fn has_clearing_list(&self) -> bool {
        self.lists.iter().any(|list| list.deletes_unknown)
    }
}

impl ListRules {
    /// Returns the list of the parent with these digests.
    /// Returns `None` if a column that names the parent has no digest.
    pub fn of(&self, parents: &BTreeMap<String, String>) -> Option<ListId> {
        let digests: Vec<&str> = self
            .parent
            .iter()
            .map(|(column, _)| parents.get(column).map(String::as_str))
            .collect::<Option<_>>()?;
        Some(ListId::new(&self.keys[0].table, &self.name, digests))
    }

    /// Returns the one of the list's two keys that has these columns.
    pub(crate) fn key_with(&self, columns: &str) -> Option<&Arc<KeyShape>> {
        self.keys.iter().find(|key| key.columns == columns)
    }
}

impl ListParent<'_> {
    /// Returns the list whose parent is `row`.
    /// Returns `None` if `row` has another table or key than the parents.
    pub(crate) fn list_under(&self, row: &RowId) -> Option<ListId> {
        if row.shape != self.shape {
            return None;
        }

        let mut digests = BTreeMap::new();
        for ((name, signature), parent_column) in self.list.parent.iter().zip(&self.columns) {
            let value = row.values.get(row.shape.index_of(parent_column)?)?;
            digests.insert(name.clone(), parent_digest(signature, value.as_deref()));
        }
        self.list.of(&digests)
    }
}
