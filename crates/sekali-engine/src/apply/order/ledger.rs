//! The entities, shared rows and lists that one transaction has locked, with their states.
//!
//! All that a batch is likely to need is locked at the start, with a fixed number of statements. The rest is locked when it
//! is first used.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::{Result, StepContext as _};
use sekali_model::event::EntityKey;
use sekali_model::order::owner::TableOwner;
use sekali_model::order::row::{RowChange, RowOrigins};
use sekali_model::order::shared::{Origin, SharedList, SharedRow};
use sekali_model::order::{EffectOrder, Position};

use super::entries::Entries;
use super::owners::{Owner, Owners, OwnersInUse};
use super::targets::{ListId, ListOwner, Target, parent_digest};
use crate::apply::prepare::Prepared;
use crate::sources::effect::{
    Effect, ListEffect, OrderedTable, ParentRow, RowEffect, RowId, table_identity,
};
use crate::sources::source::{Source, Sources};
use crate::store::origins::{self, ChangedOrigins, find_admission, mark_shared};
use crate::store::{EntityState, lock_entities, read_entity, save_entities};

/// The order of the rows that one transaction may write.
pub struct Ledger<'s> {
    pub(in crate::apply) sources: &'s Sources,
    now: i64,
    owners: OwnersInUse<'s>,
    /// The locked entities.
    pub entities: BTreeMap<EntityKey, EntityState>,
    entries: Entries,
    /// Each list whose parent is known. They are read when a row is first deleted.
    parents: Option<Vec<(&'s ListEffect, ParentRow)>>,
    /// How often entries were locked. A rollback to a savepoint releases the locks that were taken after it.
    pub(in crate::apply) lockings: usize,
}

/// One effect of one event, with the row that it writes.
struct RowWriter<'w> {
    entity: Option<&'w EntityKey>,
    source: &'w Source,
    effect: &'w Effect,
    id: &'w RowId,
}

impl<'s> Ledger<'s> {
    /// Creates a ledger that has locked nothing yet.
    pub fn new(sources: &'s Sources, owners: &'s Owners, now: i64) -> Self {
        Self {
            sources,
            now,
            owners: owners.begin(),
            entities: BTreeMap::new(),
            entries: Entries::default(),
            parents: None,
            lockings: 0,
        }
    }

    /// Stores the owner of each table that a batch is the first to write. Returns whether there was one.
    pub(in crate::apply) async fn claim_owners(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[Prepared],
        keys: &[Option<EntityKey>],
        targets: &[Vec<Target<'_>>],
    ) -> Result<bool> {
        for writer in writers(events, keys, targets) {
            self.settle_owner(conn, writer.id, || writer.claim())
                .await?;
        }
        Ok(self.owners.has_claimed)
    }

    /// Finds the owner of a row's table. If it has none yet, that is the entity that `claim` returns, or else a list.
    async fn settle_owner(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        claim: impl FnOnce() -> Option<TableOwner>,
    ) -> Result<()> {
        let tables = self.sources.tables();
        let list = || ListOwner::infer(tables.get(&id.shape.table)?, &id.shape);
        let claim = || {
            claim()
                .map(Owner::Entity)
                .or_else(|| list().map(Owner::List))
        };
        self.owners.find(conn, &id.shape, Some(claim)).await
    }

    /// Locks what a batch needs. `keys` and `targets` have an entry for each event.
    pub(in crate::apply) async fn lock_batch(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[Prepared],
        keys: &[Option<EntityKey>],
        targets: &[Vec<Target<'_>>],
    ) -> Result<()> {
        let (writers, mut lists) = (writers(events, keys, targets), Vec::new());
        for target in targets.iter().flatten() {
            if let Target::List(list) = target {
                lists.push(list.id.clone());
            }
        }
        for writer in &writers {
            if writer
                .effect
                .row()
                .is_some_and(|row| row.change() == RowChange::Delete)
            {
                lists.extend(self.lists_under(conn, writer.id).await?);
            }
        }
        let (mut own, mut shared) = (Vec::new(), Vec::new());
        for writer in &writers {
            self.settle_owner(conn, writer.id, || writer.claim())
                .await?;
            let owner = self.owners.entities(&writer.id.shape);
            let own_row = owner
                .zip(writer.entity)
                .and_then(|(owner, entity)| owner.row_of(entity));
            if own_row.as_ref() == Some(&writer.id.values)
                && writer.may_own()
                && writer.effect.states().is_none()
            {
                own.push(writer);
                continue;
            }
            // An entity's origins are per table. They stop describing its own row once it writes another one there.
            shared.extend(own_row.map(|values| RowId {
                values,
                ..writer.id.clone()
            }));
            shared.push(writer.id.clone());
        }
        self.lock_owners(conn, keys.iter().flatten().cloned().collect(), &shared)
            .await?;
        own.retain(|writer| {
            writer
                .entity
                .is_some_and(|entity| self.entities[entity].is_shared)
        });
        shared.extend(own.into_iter().map(|writer| writer.id.clone()));
        self.lock_entries(conn, &shared, lists).await?;
        self.lock_relatives(conn).await?;
        for id in &shared {
            self.adopt(conn, id, true).await?;
        }
        Ok(())
    }

    /// Locks the rows that the locked lists may delete, and the lists that the locked rows belong to.
    async fn lock_relatives(&mut self, conn: &mut Conn<'_>) -> Result<()> {
        let tables = self.sources.tables();
        let Entries {
            rows: locked,
            lists,
            ..
        } = &self.entries;
        let members = lists
            .iter()
            .flat_map(|(id, entry)| self.members(id, &entry.list.state));
        let rows: Vec<RowId> = members.filter(|id| !locked.contains_key(id)).collect();
        let lists = locked
            .iter()
            .filter(|(_, entry)| !entry.is_listed_at_home())
            .filter_map(|(id, entry)| {
                ListId::of_child(tables.get(&id.shape.table)?, &entry.row.state.child)
            });
        let lists = lists.collect();
        self.lock(conn, &rows, lists).await
    }

    /// Lists the rows that a list may have to delete.
    pub fn members<'l>(
        &self,
        id: &ListId,
        list: &'l SharedList,
    ) -> impl Iterator<Item = RowId> + use<'l> {
        let effect = self
            .sources
            .tables()
            .get(&id.table)
            .and_then(|table| table.list(&id.name));
        let shape = effect
            .and_then(|effect| effect.form_with(&list.key))
            .map(|form| form.upsert.key.shape.clone());
        list.rows.iter().filter_map(move |values| {
            Some(RowId {
                shape: shape.clone()?,
                values: values.clone(),
            })
        })
    }

    /// Locks rows and lists, unless they are locked. The rows are shared from now on.
    pub async fn lock(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[RowId],
        lists: Vec<ListId>,
    ) -> Result<()> {
        for id in rows {
            self.settle_owner(conn, id, || None).await?;
        }
        self.lock_owners(conn, Vec::new(), rows).await?;
        self.lock_entries(conn, rows, lists).await
    }

    /// Locks entities and the owners of shared rows, and tells each owner that its rows are shared.
    pub async fn lock_owners(
        &mut self,
        conn: &mut Conn<'_>,
        mut entities: Vec<EntityKey>,
        shared: &[RowId],
    ) -> Result<()> {
        let mut owners: Vec<EntityKey> = shared.iter().filter_map(|id| self.owner_of(id)).collect();
        entities.extend(owners.iter().cloned());
        entities.retain(|entity| !self.entities.contains_key(entity));
        if !entities.is_empty() {
            self.lockings += 1;
            self.entities
                .append(&mut lock_entities(conn, entities.into_iter(), self.now).await?);
        }
        owners.retain(|owner| {
            self.entities
                .get_mut(owner)
                .is_some_and(|state| !std::mem::replace(&mut state.is_shared, true))
        });
        if !owners.is_empty() {
            self.lockings += 1;
            mark_shared(conn, &owners, self.now).await?;
        }
        Ok(())
    }

    async fn lock_entries(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &[RowId],
        lists: Vec<ListId>,
    ) -> Result<()> {
        let unlocked = rows.iter().filter(|id| !self.entries.rows.contains_key(id));
        let rows = self.owners.with_homes(unlocked);
        if !rows.is_empty() || !lists.is_empty() {
            let now = self.is_stored(conn).await?.then_some(self.now);
            self.lockings += usize::from(self.entries.lock(conn, rows, lists, now).await?);
        }
        Ok(())
    }

    /// Returns whether the role may store the order of rows.
    pub async fn is_stored(&mut self, conn: &mut Conn<'_>) -> Result<bool> {
        self.owners.is_stored(conn).await
    }

    fn owner_of(&self, id: &RowId) -> Option<EntityKey> {
        self.owners.entities(&id.shape)?.of_row(&id.values)
    }

    /// Returns the entity that owns a row, if the table has owners.
    pub async fn find_owner(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
    ) -> Result<Option<EntityKey>> {
        self.owners
            .find(conn, &id.shape, None::<fn() -> Option<Owner>>)
            .await?;
        Ok(self.owner_of(id))
    }

    /// Returns whether a row of the batch is ordered by its entity's own origins.
    pub(super) fn is_own(&self, id: &RowId, entity: &EntityKey) -> bool {
        !self.entities[entity].is_shared && !self.entries.rows.contains_key(id)
    }

    /// Returns the state of a shared row, and locks it first if need be.
    pub async fn row(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        if !self.entries.rows.contains_key(id) {
            self.lock(conn, std::slice::from_ref(id), Vec::new())
                .await?;
        }
        self.adopt(conn, id, false).await?;
        Ok(self.entries.rows[id].row.state.clone())
    }

    /// Returns the state of a list, and locks it first if need be.
    pub async fn list(&mut self, conn: &mut Conn<'_>, id: &ListId) -> Result<SharedList> {
        if !self.entries.lists.contains_key(id) {
            self.lock_entries(conn, &[], vec![id.clone()]).await?;
        }
        Ok(self.entries.lists[id].list.state.clone())
    }

    /// Changes a list, and locks it first if need be.
    pub async fn change_list(
        &mut self,
        conn: &mut Conn<'_>,
        id: &ListId,
        change: impl FnOnce(&mut SharedList),
    ) -> Result<()> {
        self.lock_entries(conn, &[], vec![id.clone()]).await?;
        if let Some(entry) = self.entries.lists.get_mut(id) {
            change(&mut entry.list.state);
            entry.list.has_changed = true;
        }
        Ok(())
    }

    /// Returns the newest event that had a list. With `locks`, it locks the list first.
    pub async fn newest_of_list(
        &mut self,
        conn: &mut Conn<'_>,
        id: &ListId,
        locks: bool,
    ) -> Result<Option<Arc<Origin>>> {
        if locks {
            self.lock_entries(conn, &[], vec![id.clone()]).await?;
        }
        let entry = self.entries.peek_list(conn, id).await?;
        Ok(entry.list.state.newest.clone())
    }

    /// Lets a write of a stored event decide on its table's owner, unless an event has.
    pub async fn claim(
        &mut self,
        conn: &mut Conn<'_>,
        source: &Source,
        row: &RowEffect,
        entity: &EntityKey,
        id: &RowId,
    ) -> Result<()> {
        let effect = source
            .effects
            .iter()
            .find(|effect| effect.row().is_some_and(|own| std::ptr::eq(own, row)));
        let claim = || {
            RowWriter {
                entity: Some(entity),
                source,
                effect: effect?,
                id,
            }
            .claim()
        };
        self.settle_owner(conn, id, claim).await
    }

    /// Replaces the state of a row that [`Self::row`] returned.
    pub fn set_row(&mut self, id: &RowId, row: SharedRow) {
        if let Some(entry) = self.entries.rows.get_mut(id) {
            entry.row.set(row);
        }
    }

    /// Replaces the state of a list that [`Self::list`] returned.
    pub fn set_list(&mut self, id: &ListId, list: SharedList) {
        if let Some(entry) = self.entries.lists.get_mut(id) {
            entry.list.set(list);
        }
    }

    /// Adds what a row's owner wrote while the row was its own, or on an older node. With `is_final`, the owner remembers that.
    async fn adopt(&mut self, conn: &mut Conn<'_>, id: &RowId, is_final: bool) -> Result<()> {
        let Some((owner, (source, table))) = self
            .owner_of(id)
            .and_then(|owner| self.table_of(&owner, id).map(|found| (owner, found)))
        else {
            return Ok(());
        };
        let (Some(state), Some(entry)) =
            (self.entities.get_mut(&owner), self.entries.rows.get_mut(id))
        else {
            return Ok(());
        };
        let Some(unrecorded) = unrecorded(conn, &owner, state, table).await? else {
            return Ok(());
        };
        let mut row = entry.row.state.clone();
        row.origins
            .merge(&unrecorded, |one, other| one.is_after(other));
        entry.row.set(row);
        if is_final && !table.has_several_keys {
            let mut origins = state.origins(&owner)?;
            origins.share(&table.name);
            state.set_origins(origins, source.ordered_table_names());
        }
        Ok(())
    }

    fn table_of(&self, owner: &EntityKey, id: &RowId) -> Option<(&'s Source, &'s OrderedTable)> {
        let source = self.sources.get(&owner.source)?;
        let mut tables = source.ordered_tables().iter();
        Some((
            source,
            tables.find(|table| table_identity(&table.name) == id.shape.table)?,
        ))
    }

    /// Returns what is known about any row, own or shared. It locks nothing.
    pub async fn peek(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        let owner = self.find_owner(conn, id).await?;
        let is_stored = self.is_stored(conn).await?;
        let mut row = match self.entries.rows.get(id) {
            Some(entry) => entry.row.state.clone(),
            None if is_stored => {
                self.entries
                    .peek_row(conn, self.owners.with_homes([id]).remove(0))
                    .await?
            }
            None => SharedRow::default(),
        };
        if let Some(owner) = owner
            && let Some((_, table)) = self.table_of(&owner, id)
        {
            let state = self.entity(conn, &owner).await?;
            if let Some(unrecorded) = unrecorded(conn, &owner, &state, table).await? {
                row.origins
                    .merge(&unrecorded, |one, other| one.is_after(other));
            }
        }
        Ok(row)
    }

    /// Returns the state of any entity. It locks nothing.
    pub(super) async fn entity(&self, conn: &mut Conn<'_>, key: &EntityKey) -> Result<EntityState> {
        match self.entities.get(key) {
            Some(state) => Ok(state.clone()),
            None => read_entity(conn, key).await,
        }
    }

    /// Lists the lists whose parent is this row.
    pub async fn lists_under(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<Vec<ListId>> {
        let parents = match &mut self.parents {
            Some(parents) => parents,
            unread @ None => {
                let mut parents = Vec::new();
                for list in self.sources.tables().lists() {
                    let parent = list
                        .parent_row(conn)
                        .await
                        .step("read the foreign keys of a table")?;
                    parents.extend(parent.map(|parent| (&**list, parent)));
                }
                unread.insert(parents)
            }
        };
        let under = parents
            .iter()
            .filter(|(_, parent)| parent.shape == id.shape)
            .filter_map(|(list, parent)| {
                let digests = list.parent_columns().zip(&parent.columns).map(
                    |((name, signature), theirs)| {
                        let value = id.values.get(
                            id.shape
                                .columns
                                .split(',')
                                .position(|column| column == theirs)?,
                        )?;
                        Some((name.to_owned(), parent_digest(signature, value.as_deref())))
                    },
                );
                ListId::new(list, &digests.collect::<Option<_>>()?)
            });
        Ok(under.collect())
    }

    /// Encodes the rows and lists that have changed.
    pub(in crate::apply) fn changed(&self) -> Vec<ChangedOrigins> {
        if self.owners.has_found_stored() {
            self.entries.changed()
        } else {
            Vec::new()
        }
    }

    /// Stores all that has changed.
    pub async fn save(&self, conn: &mut Conn<'_>) -> Result<()> {
        save_entities(conn, &self.entities, self.now).await?;
        let changed = self.changed();
        conn.change(origins::save(&changed, self.now))
            .await
            .step("save the origins of rows")
            .map(drop)
    }
}

/// Lists each row that each effect of a batch writes.
fn writers<'w>(
    events: &'w [Prepared],
    keys: &'w [Option<EntityKey>],
    targets: &'w [Vec<Target<'_>>],
) -> Vec<RowWriter<'w>> {
    let mut writers = Vec::new();
    for ((prepared, entity), targets) in events.iter().zip(keys).zip(targets) {
        let (source, entity) = (&*prepared.source, entity.as_ref());
        for ((index, _), target) in prepared.plans.iter().zip(targets) {
            let effect = &source.effects[*index];
            writers.extend(target.rows().map(|id| RowWriter {
                entity,
                source,
                effect,
                id,
            }));
        }
    }
    writers
}

impl RowWriter<'_> {
    /// Returns whether the entity's origins can order this write.
    fn may_own(&self) -> bool {
        let is_by_arrival = self.effect.row().is_some() && self.effect.order() == EffectOrder::None;
        let table = self
            .effect
            .key()
            .and_then(|key| self.source.ordered_table(key.table()));
        table.is_some() && !is_by_arrival && self.effect.list().is_none()
    }

    /// Returns the owner that this write shows, in case it is its table's first.
    fn claim(&self) -> Option<TableOwner> {
        let constants = self.effect.key().filter(|_| self.may_own())?.constants()?;
        TableOwner::infer(self.entity?, &self.id.values, &constants)
    }
}

/// Returns the origins of an entity's own row, unless the row's entry has recorded them all.
async fn unrecorded(
    conn: &mut Conn<'_>,
    owner: &EntityKey,
    state: &EntityState,
    table: &OrderedTable,
) -> Result<Option<RowOrigins<Arc<Origin>>>> {
    let origins = state.origins(owner)?;
    if state.position.is_none() || origins.is_shared(&table.name) {
        return Ok(None);
    }
    let row = origins.row_for_all(&table.name, &table.columns);
    let mut events = HashMap::new();
    for &index in row.events() {
        if let Some(position) = origins
            .events()
            .get(index)
            .filter(|_| !events.contains_key(&index))
        {
            events.insert(
                index,
                Arc::new(origin_at(conn, owner, position, origins.epoch).await?),
            );
        }
    }
    Ok(Some(row.map(|index| events.get(index).cloned())))
}

/// Returns an entity's event at a position as an origin.
pub async fn origin_at(
    conn: &mut Conn<'_>,
    entity: &EntityKey,
    position: &Position,
    epoch: Option<i64>,
) -> Result<Origin> {
    // A pruned event was admitted long ago.
    let (seq, received_at) = find_admission(conn, entity, &position.event_id)
        .await?
        .unwrap_or_default();
    Ok(Origin {
        entity: entity.clone(),
        position: position.clone(),
        seq,
        time: position
            .occurred_at
            .unwrap_or(received_at.saturating_mul(1_000_000)),
        epoch,
    })
}
