//! What is known when an event is decided: the locked entities, rows and lists of a transaction, and the facts that were read.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;

use crate::ids::{ListId, RowId, table_identity};
use crate::rules::row::RowOrigins;
use crate::schema::{ListParent, OrderSchema, OrderedTable};
use crate::stored::entity::EntityState;
use crate::stored::entries::LockedEntries;
use crate::stored::origin::Origin;
use crate::stored::origins::EntityOrigins;
use crate::stored::owner::TableOwners;
use crate::stored::shared::{SharedList, SharedRow};

pub(crate) mod facts;
pub(crate) mod locks;
pub(crate) mod missing;
pub(crate) mod past;

use facts::{EventSummary, Facts, known};
use missing::{MissingFact, NoDecision, Result, for_all};

/// What one transaction knows. The caller fills it, and saves what has changed.
pub struct Snapshot<'s> {
    /// The configuration.
    pub schema: &'s OrderSchema,
    /// The locked entities.
    pub entities: BTreeMap<EntityKey, EntityState>,
    /// The locked rows and lists.
    pub entries: LockedEntries,
    /// The owners of tables, as far as they are loaded.
    pub owners: Option<TableOwners>,
    /// See [`MissingFact::ListParents`].
    pub list_parents: Option<Vec<ListParent<'s>>>,
    /// The status of each event that the transaction has finished, by its number. The inbox may not have it yet.
    pub finished: HashMap<i64, Status>,
    /// What was read for the present event.
    pub facts: Facts<'s>,
}

/// What a decision changes in the order.
#[derive(Debug, Default)]
pub struct OrderChanges {
    pub(crate) entity: Option<(EntityKey, EntityState)>,
    pub(crate) rows: HashMap<RowId, SharedRow>,
    pub(crate) lists: HashMap<ListId, SharedList>,
}

/// An entity whose state differs from that in the snapshot, because a decision has inherited it.
pub(crate) type InheritedEntity<'a> = Option<(&'a EntityKey, &'a EntityState)>;

impl<'s> Snapshot<'s> {
    /// Creates a snapshot that knows only the configuration.
    pub fn new(schema: &'s OrderSchema) -> Self {
        Self {
            schema,
            entities: BTreeMap::new(),
            entries: LockedEntries::default(),
            owners: None,
            list_parents: None,
            finished: HashMap::default(),
            facts: Facts::default(),
        }
    }

    /// Takes over the changes of a decision whose writes have run.
    pub fn record(&mut self, changes: OrderChanges) {
        self.entities.extend(changes.entity);
        for (id, row) in changes.rows {
            self.entries.set_row(&id, row);
        }
        for (id, list) in changes.lists {
            self.entries.set_list(&id, list);
        }
    }

    /// Returns the state of any entity.
    pub fn entity(&self, key: &EntityKey) -> Result<&EntityState> {
        match self.entities.get(key) {
            Some(state) => Ok(state),
            None => known(&self.facts.entities, key, || {
                MissingFact::Entity(key.clone())
            }),
        }
    }

    /// Returns whether the role may store the order of rows. If not, only each entity's own order holds.
    pub(crate) fn stores_rows(&self) -> Result<bool> {
        Ok(self.owners.as_ref().ok_or(MissingFact::Grants)?.is_stored)
    }

    /// Returns the entity that owns a row. The owner of its table must be loaded.
    pub fn owner_of(&self, id: &RowId) -> Option<EntityKey> {
        self.owners
            .as_ref()?
            .entities(&id.shape)?
            .of_row(&id.values)
    }

    /// Returns an event's status, which this transaction may have changed.
    pub(crate) fn status(&self, event: &EventSummary) -> Option<Status> {
        self.finished.get(&event.seq).copied().or(event.status)
    }

    /// Returns the state of a row, which has to be locked and is shared from then on.
    pub fn row(&self, id: &RowId) -> Result<SharedRow> {
        self.locked_row(id, None)
    }

    /// Returns what is known about any row, own or shared. It needs no lock.
    pub fn peek(&self, id: &RowId) -> Result<SharedRow> {
        self.any_row(id, None)
    }

    pub(crate) fn locked_row(
        &self,
        id: &RowId,
        inherited: InheritedEntity<'_>,
    ) -> Result<SharedRow> {
        let row = self
            .entries
            .row(id)
            .ok_or_else(|| MissingFact::LockRow(id.clone()))?;
        self.with_unrecorded(id, row, inherited)
    }

    pub(crate) fn any_row(&self, id: &RowId, inherited: InheritedEntity<'_>) -> Result<SharedRow> {
        let row = match self.entries.row(id) {
            Some(row) => row,
            None => known(&self.facts.rows, id, || MissingFact::Row(id.clone()))?,
        };
        self.with_unrecorded(id, row, inherited)
    }

    /// Returns the state of a list, which has to be locked.
    pub fn list(&self, id: &ListId) -> Result<&SharedList> {
        self.entries
            .list(id)
            .ok_or_else(|| MissingFact::LockList(id.clone()).into())
    }

    /// Lists the rows that a list may have to delete.
    pub fn members<'l>(
        &self,
        id: &ListId,
        list: &'l SharedList,
    ) -> impl Iterator<Item = RowId> + use<'l> {
        let effect = self.schema.list(&id.table, &id.name);
        let shape = effect
            .and_then(|effect| effect.key_with(&list.key))
            .cloned();
        list.rows.iter().filter_map(move |values| {
            Some(RowId {
                shape: shape.clone()?,
                values: values.clone(),
            })
        })
    }

    /// Returns whether a list certainly lacks a row. It may have it under another key, or in a spelling that the table ignores.
    pub fn lacks(&self, id: &ListId, list: &SharedList, row: &RowId) -> bool {
        let effect = self.schema.list(&id.table, &id.name);
        let row = row.in_lower_case();
        effect.is_some_and(|effect| effect.key_with(&row.shape.columns).is_some())
            && self
                .members(id, list)
                .all(|member| member.shape == row.shape && member.in_lower_case() != row)
    }

    /// Lists the lists whose parent is this row.
    pub fn lists_under(&self, id: &RowId) -> Result<Vec<ListId>> {
        let parents = self.list_parents.as_ref().ok_or(MissingFact::ListParents)?;
        Ok(parents
            .iter()
            .filter_map(|parent| parent.list_under(id))
            .collect())
    }

    /// Adds what a row's owner wrote while the row was its own, or on an older node.
    fn with_unrecorded(
        &self,
        id: &RowId,
        row: &SharedRow,
        inherited: InheritedEntity<'_>,
    ) -> Result<SharedRow> {
        let mut row = row.clone();
        if let Some(mut unrecorded) = self.unrecorded(id, inherited)? {
            // An entity assumes that its newest event wrote the row, but the row may show an older payment attempt.
            for report in &row.payments.0 {
                let is_weighed = |origin: &Arc<Origin>| {
                    report.origin.is(origin) || report.origin.is_newer(origin)
                };
                for column in &report.columns {
                    if unrecorded.origins.of_column(column).is_some_and(is_weighed) {
                        unrecorded.origins.set_column(column, None);
                    }
                }
            }
            row.origins
                .merge(&unrecorded.origins, |one, other| one.is_newer(other));
        }
        Ok(row)
    }

    /// Returns what only its owner knows about a row, unless the row's entry has recorded it all.
    fn unrecorded(
        &self,
        id: &RowId,
        inherited: InheritedEntity<'_>,
    ) -> Result<Option<OwnerOrigins<'s>>> {
        let Some(owner) = self.owner_of(id) else {
            return Ok(None);
        };
        let tables = self
            .schema
            .sources
            .get(&owner.source)
            .map_or(&[][..], Vec::as_slice);
        let is_of_row = |table: &&OrderedTable| table_identity(&table.name) == id.shape.table;
        let Some(table) = tables.iter().find(is_of_row) else {
            return Ok(None);
        };
        let state = match inherited {
            Some((key, state)) if *key == owner => state,
            _ => self.entity(&owner)?,
        };
        let origins = origins_of(&owner, state)?;
        if state.position.is_none() || origins.is_shared(&table.name) {
            return Ok(None);
        }
        let row = origins.row_for_all(&table.name, &table.columns);
        let events = for_all(row.events(), |&index| {
            let origin = self
                .facts
                .origin_at(&owner, &origins.events()[index], origins.epoch)?;
            Ok::<_, NoDecision>((index, Arc::new(origin)))
        })?;
        let events = BTreeMap::from_iter(events);
        Ok(Some(OwnerOrigins {
            origins: row.map(|index| events.get(index).cloned()),
            owner,
            table,
            tables,
        }))
    }
}

/// The origins that a row has with its owner.
struct OwnerOrigins<'s> {
    origins: RowOrigins<Arc<Origin>>,
    owner: EntityKey,
    /// The row's table, and all ordered tables of the owner's source.
    table: &'s OrderedTable,
    tables: &'s [OrderedTable],
}

/// Decodes an entity's origins.
pub(crate) fn origins_of(key: &EntityKey, state: &EntityState) -> Result<EntityOrigins> {
    state
        .origins()
        .map_err(|cause| NoDecision::Undecodable(Box::new(key.clone()), cause))
}
