//! Names what a batch has to lock before its events are decided, and so decides which rows are
//! shared.
//!
//! An own row needs no lock besides its entity's. Every other row is shared, and its entry in
//! `webhook_origins` is locked. Whatever this module does not foresee is locked when a decision
//! first needs it, at the price of one more statement each time.

use sekali_model::event::EntityKey;

use super::missing::Result;
use super::{OrderChanges, Snapshot, origins_of};
use crate::event::{EffectKey, OrderEvent, Plan, PlanAction};
use crate::ids::{KeyValues, ListId, RowId};
use crate::rules::row::RowChange;
use crate::stored::owner::{EntityOwner, ListOwner, Owner};

/// The rows and lists that a batch has to lock.
#[derive(Default)]
pub struct Locks<'e> {
    /// The rows that are shared.
    pub rows: Vec<RowId>,
    /// The lists that the events have, or whose parents they delete.
    pub lists: Vec<ListId>,
    /// The rows that are their entities' own, unless another entity has written them.
    /// That shows only once the entities are locked.
    own_rows: Vec<(&'e EntityKey, &'e RowId)>,
}

impl Locks<'_> {
    /// Adds the own rows that turn out to be shared. Their entities must be locked.
    pub fn add_shared(&mut self, snapshot: &Snapshot<'_>) {
        for &(entity, id) in &self.own_rows {
            if snapshot.entities[entity].is_shared {
                self.rows.push(id.clone());
            }
        }
    }
}

impl Snapshot<'_> {
    /// Infers the owner of a table's rows from one row, for a table that has no owner yet.
    ///
    /// If the row's key names the entity that [writes it](OrderEvent::possible_owner), entities of
    /// that kind own the rows. Otherwise a list does, if the key includes the list's parent.
    pub fn infer_owner(
        &self,
        id: &RowId,
        writer: Option<(&EntityKey, &EffectKey<'_>)>,
    ) -> Option<Owner> {
        if let Some((entity, key)) = writer
            && let Some(constants) = key.constants
            && let Some(owner) = EntityOwner::infer(entity, &id.values, constants)
        {
            return Some(Owner::Entity(owner));
        }

        let table = self.schema.tables.get(&id.shape.table)?;
        ListOwner::infer(table, &id.shape).map(Owner::List)
    }

    /// Returns what a batch has to lock, with its rows split into own and shared ones.
    /// The owners of their tables must be loaded.
    pub fn locks<'e>(&self, events: &[&'e OrderEvent<'_>]) -> Result<Locks<'e>> {
        let mut locks = Locks::default();
        for &event in events {
            for plan in &event.plans {
                self.add_list_locks(&mut locks, plan)?;
                self.add_row_locks(&mut locks, event, plan);
            }

            // With `follow_states`, the payment history of an order is stored like a shared row.
            for update in &event.handler_states {
                locks.rows.push(update.entry.clone());
            }
        }
        Ok(locks)
    }

    /// Adds the lists that a plan writes, empties or is compared with.
    fn add_list_locks(&self, locks: &mut Locks<'_>, plan: &Plan<'_>) -> Result<()> {
        match &plan.action {
            PlanAction::List(list) => {
                if let Some(values) = &list.values {
                    locks.lists.push(values.id.clone());
                }
            }
            PlanAction::Row(row) => {
                // A newer list with `delete_unknown` may already rule this row out.
                if let Some(table) = self.schema.tables.get(&row.effect.key.shape.table) {
                    locks.lists.extend(table.clearing_lists(&row.parents));
                }

                // Deleting a parent empties its lists.
                if row.effect.change == RowChange::Delete
                    && let Some(id) = &row.values.id
                {
                    locks.lists.extend(self.lists_under(id)?);
                }
            }
            PlanAction::Statements(_) | PlanAction::Transition(_) | PlanAction::Run { .. } => {}
        }
        Ok(())
    }

    /// Adds each row of a plan, as an own row or as a shared one.
    fn add_row_locks<'e>(
        &self,
        locks: &mut Locks<'e>,
        event: &'e OrderEvent<'_>,
        plan: &'e Plan<'_>,
    ) {
        let is_always_shared = self.is_always_shared(plan);
        for id in plan.rows() {
            let own_key = self.key_of_own_row(event, id);
            let is_own_row = own_key.as_ref() == Some(&id.values);
            if is_own_row && event.possible_owner(plan).is_some() && !is_always_shared {
                locks.own_rows.push((&event.entity, id));
                continue;
            }

            // An entity has one set of origins for each table. If it writes another row of the
            // table, they stop describing its own row. So that row becomes shared too.
            //
            // Example: an event of the customer `a` writes `name` in the row of the customer `b`.
            // The origins of `a` then have that event for `name`, although it never wrote the row
            // of `a`.
            if let Some(values) = own_key {
                locks.rows.push(RowId {
                    shape: id.shape.clone(),
                    values,
                });
            }
            locks.rows.push(id.clone());
        }
    }

    /// Returns whether a plan's row needs an entry, even if only its own entity writes it.
    ///
    /// A row with `states` stores its payment history there.
    /// And a list with `delete_unknown` may delete any row of its table.
    fn is_always_shared(&self, plan: &Plan<'_>) -> bool {
        let PlanAction::Row(row) = &plan.action else {
            return false;
        };
        let table = self.schema.tables.get(&row.effect.key.shape.table);
        row.states.is_some() || table.is_some_and(|table| table.has_clearing_list())
    }

    /// Returns the key of the row that the event's entity owns in the table of `id`, if it owns
    /// one.
    fn key_of_own_row(&self, event: &OrderEvent<'_>, id: &RowId) -> Option<KeyValues> {
        let owner = self.owners.entities(&id.shape)?;
        owner.row_of(event.key()?)
    }

    /// Returns what else has to be locked, now that the first entries are read: the rows that the
    /// locked lists may delete, and the lists that the locked rows belong to.
    pub fn related_rows_and_lists(&self) -> (Vec<RowId>, Vec<ListId>) {
        let rows = self
            .entries
            .lists()
            .flat_map(|(id, list)| self.members(id, list))
            .filter(|id| self.entries.row(id).is_none())
            .collect();
        let lists = self
            .entries
            .rows_not_locked_with_their_list()
            .filter_map(|(id, row)| self.schema.list_of(&id.shape.table, &row.list_position))
            .collect();
        (rows, lists)
    }

    /// Copies the writes that are recorded only with a locked row's owner into the row's entry.
    ///
    /// Returns the changes to [record](Self::record), or `None` if there are no such writes.
    pub fn adopt(&self, id: &RowId) -> Result<Option<OrderChanges>> {
        let Some(of_owner) = self.entity_only_writes(id, None)? else {
            return Ok(None);
        };
        let mut changes = OrderChanges::default();
        changes.rows.insert(id.clone(), self.row(id)?);

        // The owner notes that the row's entry has all of its writes. That is not so if the table
        // has several keys, because the owner may have written the same row under another key.
        if !of_owner.table.has_several_keys {
            let mut state = self.entity(&of_owner.owner)?.clone();
            let mut origins = origins_of(&of_owner.owner, &state)?;
            origins.share(&of_owner.table.name);
            state.set_origins(origins, of_owner.source_tables);
            changes.entity = Some((of_owner.owner, state));
        }
        Ok(Some(changes))
    }
}
