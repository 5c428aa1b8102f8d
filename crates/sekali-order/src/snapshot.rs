//! What is known when an event is decided: the locked entities, rows and lists of a transaction,
//! and the facts that were read.
//!
//! A snapshot loads nothing itself. If it lacks something, its methods return a [`MissingFact`].
//! The caller loads that and asks again.
//!
//! | module       | has                                                           |
//! | ------------ | ------------------------------------------------------------- |
//! | [`locks`]    | what a batch locks before its events are decided              |
//! | [`missing`]  | everything that a decision can ask for                        |
//! | [`facts`]    | the answers that were read for one decision                   |
//! | [`past`]     | stored events, as the current configuration would write them  |
//! | [`recorded`] | which parts of a row have no origin yet                       |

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
pub(crate) mod recorded;

use facts::{EventSummary, Facts, known};
use missing::{MissingFact, NoDecision, Result, for_all};

/// What one transaction knows about the order. The caller fills it, and saves what has changed.
pub struct Snapshot<'s> {
    /// The configuration.
    pub schema: &'s OrderSchema,
    /// The locked entities.
    pub entities: BTreeMap<EntityKey, EntityState>,
    /// The locked rows and lists.
    pub entries: LockedEntries,
    /// The owners of tables, as far as they are loaded.
    pub owners: TableOwners,
    /// See [`MissingFact::ListParents`].
    pub list_parents: Option<Vec<ListParent<'s>>>,
    /// The status of each event that the transaction has finished, by its number.
    /// The inbox may not have it yet.
    pub finished: HashMap<i64, Status>,
    /// What was read for the present event.
    pub facts: Facts<'s>,
}

/// What a decision changes in the stored order.
#[derive(Debug, Default)]
pub struct OrderChanges {
    pub(crate) entity: Option<(EntityKey, EntityState)>,
    pub(crate) rows: HashMap<RowId, SharedRow>,
    pub(crate) lists: HashMap<ListId, SharedList>,
}

/// The state that a decision sees for its event's entity. It takes precedence over the snapshot's,
/// because the entity may just have inherited it from its key under an earlier revision of the
/// preset.
pub(crate) type InheritedEntity<'a> = Option<(&'a EntityKey, &'a EntityState)>;

impl<'s> Snapshot<'s> {
    /// Creates a snapshot that knows only the configuration.
    pub fn new(schema: &'s OrderSchema) -> Self {
        Self {
            schema,
            entities: BTreeMap::new(),
            entries: LockedEntries::default(),
            owners: TableOwners::default(),
            list_parents: None,
            finished: HashMap::default(),
            facts: Facts::default(),
        }
    }

    /// Applies the changes of a decision whose writes have run.
    pub fn record(&mut self, changes: OrderChanges) {
        self.entities.extend(changes.entity);
        for (id, row) in changes.rows {
            self.entries.set_row(&id, row);
        }
        for (id, list) in changes.lists {
            self.entries.set_list(&id, list);
        }
    }

    /// Returns the state of any entity, whether it is locked or was only read.
    pub fn entity(&self, key: &EntityKey) -> Result<&EntityState> {
        match self.entities.get(key) {
            Some(state) => Ok(state),
            None => known(&self.facts.entities, key, || {
                MissingFact::Entity(key.clone())
            }),
        }
    }

    /// Returns the entity that owns a row, if one does.
    /// The owner of the row's table must be loaded.
    pub fn owner_of(&self, id: &RowId) -> Option<EntityKey> {
        let owner = self.owners.entities(&id.shape)?;
        owner.of_row(&id.values)
    }

    /// Returns an event's status, which this transaction may have changed.
    pub(crate) fn status(&self, event: &EventSummary) -> Option<Status> {
        self.finished.get(&event.seq).copied().or(event.status)
    }

    /// Returns the state of a row. The row has to be locked, which makes it shared from then on.
    pub fn row(&self, id: &RowId) -> Result<SharedRow> {
        self.locked_row(id, None)
    }

    /// Returns what is known about any row, own or shared. It needs no lock.
    pub fn peek(&self, id: &RowId) -> Result<SharedRow> {
        self.any_row(id, None)
    }

    /// Returns the same as [`Self::peek`] for each row, or all the facts that they lack.
    pub fn peek_each(&self, ids: &[RowId]) -> Result<Vec<SharedRow>> {
        for_all(ids, |id| self.peek(id))
    }

    /// Returns the same as [`Self::row`], for a decision that may have changed the state of its
    /// entity.
    pub(crate) fn locked_row(
        &self,
        id: &RowId,
        inherited: InheritedEntity<'_>,
    ) -> Result<SharedRow> {
        let row = self
            .entries
            .row(id)
            .ok_or_else(|| MissingFact::LockRow(id.clone()))?;
        self.with_entity_only_writes(id, row, inherited)
    }

    /// Returns the same as [`Self::peek`], for a decision that may have changed the state of its
    /// entity.
    pub(crate) fn any_row(&self, id: &RowId, inherited: InheritedEntity<'_>) -> Result<SharedRow> {
        let row = match self.entries.row(id) {
            Some(row) => row,
            None => known(&self.facts.rows, id, || MissingFact::Row(id.clone()))?,
        };
        self.with_entity_only_writes(id, row, inherited)
    }

    /// Returns the state of a list, which has to be locked.
    pub fn list(&self, id: &ListId) -> Result<&SharedList> {
        self.entries
            .list(id)
            .ok_or_else(|| MissingFact::LockList(id.clone()).into())
    }

    /// Lists the rows that a list has, and so may have to delete.
    ///
    /// There are none if the list or its key is no longer configured, because the stored values
    /// could then not name a row.
    pub fn members<'l>(
        &self,
        id: &ListId,
        list: &'l SharedList,
    ) -> impl Iterator<Item = RowId> + use<'l> {
        let shape = self
            .schema
            .list(&id.table, &id.name)
            .and_then(|rules| rules.key_with(&list.key))
            .cloned();

        list.rows.iter().filter_map(move |values| {
            Some(RowId {
                shape: shape.clone()?,
                values: values.clone(),
            })
        })
    }

    /// Returns whether a list certainly lacks a row.
    /// If in doubt it returns false, because the caller would delete the row.
    ///
    /// Example: a list has the item `ABC`, and the row is `abc`.
    /// A case-insensitive table has only one row for both, so the list may have it.
    pub fn lacks(&self, id: &ListId, list: &SharedList, row: &RowId) -> bool {
        let Some(rules) = self.schema.list(&id.table, &id.name) else {
            return false;
        };

        // A row that is named by another key cannot be compared with the list's rows, and may be
        // one of them.
        let has_key_of_list = rules.key_with(&row.shape.columns).is_some();
        if !has_key_of_list {
            return false;
        }

        let row = row.in_lower_case();
        self.members(id, list)
            .all(|member| member.shape == row.shape && member.in_lower_case() != row)
    }

    /// Returns the lists whose parent is this row.
    pub fn lists_under(&self, id: &RowId) -> Result<Vec<ListId>> {
        let parents = self.list_parents.as_ref().ok_or(MissingFact::ListParents)?;
        Ok(parents
            .iter()
            .filter_map(|parent| parent.list_under(id))
            .collect())
    }

    /// Returns a row's entry, merged with the writes that are recorded only with the row's owner.
    ///
    /// The owner made those writes while the row was still its own, or on a node of an older
    /// release.
    ///
    /// Example: a customer's event of 10:05 has written its own row. Then a subscription's event of
    /// 10:00 writes the same row, whose entry is still empty. The merged origins show the
    /// customer's event, so its columns are not overwritten.
    fn with_entity_only_writes(
        &self,
        id: &RowId,
        row: &SharedRow,
        inherited: InheritedEntity<'_>,
    ) -> Result<SharedRow> {
        let mut row = row.clone();
        let Some(of_owner) = self.entity_only_writes(id, inherited)? else {
            return Ok(row);
        };
        let mut owner_origins = of_owner.origins;

        // An entity assumes that its newest event wrote the row, but the row may show an older
        // payment attempt. So the owner has no say about a column if the payment history already
        // has that event, or a newer one, for the column.
        //
        // Example: `a` is paid, and then `b` expires.
        // The entity takes the expiry for the origin of `status`, but the row shows `a`.
        for update in &row.payments.0 {
            let is_covered_by_update =
                |origin: &Arc<Origin>| update.origin.is(origin) || update.origin.is_newer(origin);
            for column in &update.columns {
                if owner_origins
                    .of_column(column)
                    .is_some_and(is_covered_by_update)
                {
                    owner_origins.set_column(column, None);
                }
            }
        }

        row.origins
            .merge(&owner_origins, |one, other| one.is_newer(other));
        Ok(row)
    }

    /// Returns the origins that a row's owner has for the row.
    /// Returns `None` if there is no owner, or the row's entry has them all.
    fn entity_only_writes(
        &self,
        id: &RowId,
        inherited: InheritedEntity<'_>,
    ) -> Result<Option<OwnerOrigins<'s>>> {
        let Some(owner) = self.owner_with_entity_only_writes(id, inherited)? else {
            return Ok(None);
        };

        // An entity stores only the positions of its events.
        // A shared row's origins also need each event's arrival, which the inbox has.
        let row = owner.row();
        let indexed_origins = for_all(row.events(), |&index| -> Result<_> {
            let position = &owner.origins.events()[index];
            let origin = self
                .facts
                .origin_at(&owner.key, position, owner.origins.epoch_ms)?;
            Ok((index, Arc::new(origin)))
        })?;
        let origin_by_index = BTreeMap::from_iter(indexed_origins);

        Ok(Some(OwnerOrigins {
            origins: row.map(|index| origin_by_index.get(index).cloned()),
            owner: owner.key,
            table: owner.table,
            source_tables: owner.source_tables,
        }))
    }

    /// Returns a row's owner, if it may have written the row without recording that in the row's
    /// entry.
    fn owner_with_entity_only_writes(
        &self,
        id: &RowId,
        inherited: InheritedEntity<'_>,
    ) -> Result<Option<RowOwner<'s>>> {
        // An entity has origins only for the tables that its source writes in order.
        let Some(owner) = self.owner_of(id) else {
            return Ok(None);
        };
        let Some(source_tables) = self.schema.sources.get(&owner.source) else {
            return Ok(None);
        };
        let has_row = |table: &&OrderedTable| table_identity(&table.name) == id.shape.table;
        let Some(table) = source_tables.iter().find(has_row) else {
            return Ok(None);
        };

        let state = match inherited {
            Some((key, state)) if *key == owner => state,
            _ => self.entity(&owner)?,
        };
        let entity_origins = origins_of(&owner, state)?;
        let has_written = state.position.is_some();
        if !has_written || entity_origins.is_shared(&table.name) {
            return Ok(None);
        }

        Ok(Some(RowOwner {
            key: owner,
            origins: entity_origins,
            table,
            source_tables,
        }))
    }
}

/// The entity that owns a row.
struct RowOwner<'s> {
    key: EntityKey,
    /// The origins of its rows in all tables.
    origins: EntityOrigins,
    /// The row's table.
    table: &'s OrderedTable,
    /// All ordered tables of the owner's source.
    source_tables: &'s [OrderedTable],
}

impl RowOwner<'_> {
    /// Returns the origins of the row, as indexes into the events of the entity's origins.
    fn row(&self) -> RowOrigins<usize> {
        self.origins
            .row_for_all(&self.table.name, &self.table.columns)
    }
}

/// The origins of a row that are stored with the entity that owns it.
struct OwnerOrigins<'s> {
    origins: RowOrigins<Arc<Origin>>,
    owner: EntityKey,
    /// The row's table.
    table: &'s OrderedTable,
    /// All ordered tables of the owner's source.
    source_tables: &'s [OrderedTable],
}

/// Decodes an entity's origins. If they are damaged, the error names the entity.
pub(crate) fn origins_of(key: &EntityKey, state: &EntityState) -> Result<EntityOrigins> {
    state
        .origins()
        .map_err(|cause| NoDecision::Undecodable(Box::new(key.clone()), cause))
}
