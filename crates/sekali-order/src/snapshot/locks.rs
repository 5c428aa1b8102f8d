//! Names what a batch has to lock before its events are decided, and so says which rows are shared.
//!
//! Anything else is locked when a decision first needs it. That takes a statement each time.

use sekali_model::event::EntityKey;

use super::missing::Result;
use super::{OrderChanges, Snapshot, origins_of};
use crate::event::{EffectKey, OrderEvent, Plan, PlanAction};
use crate::ids::{ListId, RowId};
use crate::rules::row::RowChange;
use crate::stored::owner::{EntityOwner, ListOwner, Owner};

/// The rows and lists of a batch.
#[derive(Default)]
pub struct Locks<'e> {
    /// The rows that are shared.
    pub rows: Vec<RowId>,
    /// The lists that the events have, or whose parents they delete.
    pub lists: Vec<ListId>,
    /// The rows that are their entities' own, unless another entity has written them.
    own: Vec<(&'e EntityKey, &'e RowId)>,
}

impl Locks<'_> {
    /// Adds the own rows that turn out to be shared. Their entities must be locked.
    pub fn add_shared(&mut self, snapshot: &Snapshot<'_>) {
        let shared = self
            .own
            .iter()
            .filter(|(entity, _)| snapshot.entities[entity].is_shared);
        self.rows.extend(shared.map(|(_, id)| (*id).clone()));
    }
}

impl Snapshot<'_> {
    /// Returns the owner that a row shows, in case its table has none yet. That is its [writer](OrderEvent::possible_owner), or else a list.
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
        ListOwner::infer(self.schema.tables.get(&id.shape.table)?, &id.shape).map(Owner::List)
    }

    /// Sorts the rows of a batch into own and shared ones. The owners of their tables must be loaded.
    pub fn locks<'e>(&self, events: &[&'e OrderEvent<'_>]) -> Result<Locks<'e>> {
        let mut locks = Locks::default();
        for &event in events {
            for plan in &event.plans {
                self.add_locks(&mut locks, event, plan)?;
            }
            let orders = event
                .handler_states
                .iter()
                .map(|followed| followed.entry.clone());
            locks.rows.extend(orders);
        }
        Ok(locks)
    }

    fn add_locks<'e>(
        &self,
        locks: &mut Locks<'e>,
        event: &'e OrderEvent<'_>,
        plan: &'e Plan<'_>,
    ) -> Result<()> {
        let mut is_shared = false;
        match &plan.action {
            PlanAction::List(list) => locks
                .lists
                .extend(list.values.iter().map(|list| list.id.clone())),
            PlanAction::Row(row) => {
                is_shared = row.states.is_some();
                if let Some(table) = self.schema.tables.get(&row.effect.key.shape.table) {
                    is_shared |= table.has_clearing_list();
                    locks.lists.extend(table.clearing_lists(&row.parents));
                }
                if let (RowChange::Delete, Some(id)) = (row.effect.change, &row.values.id) {
                    locks.lists.extend(self.lists_under(id)?);
                }
            }
            PlanAction::Statements(_)
            | PlanAction::Transition(_)
            | PlanAction::Message
            | PlanAction::Handler => {}
        }
        for id in plan.rows() {
            let owner = self
                .owners
                .as_ref()
                .and_then(|owners| owners.entities(&id.shape));
            let own_row = owner
                .zip(event.key())
                .and_then(|(owner, entity)| owner.row_of(entity));
            if own_row.as_ref() == Some(&id.values)
                && event.possible_owner(plan).is_some()
                && !is_shared
            {
                locks.own.push((&event.entity, id));
                continue;
            }
            // An entity's origins are per table. They stop describing its own row once it writes another one there.
            locks.rows.extend(own_row.map(|values| RowId {
                values,
                ..id.clone()
            }));
            locks.rows.push(id.clone());
        }
        Ok(())
    }

    /// Lists the rows that the locked lists may delete, and the lists that the locked rows belong to.
    pub fn relatives(&self) -> (Vec<RowId>, Vec<ListId>) {
        let members = self
            .entries
            .lists()
            .flat_map(|(id, list)| self.members(id, list));
        let rows = members
            .filter(|id| self.entries.row(id).is_none())
            .collect();
        let away = self.entries.rows_away_from_home();
        let lists =
            away.filter_map(|(id, row)| self.schema.list_of(&id.shape.table, &row.list_position));
        (rows, lists.collect())
    }

    /// Moves what only its owner knows about a locked row into the row's entry. Returns `None` if there is nothing to move.
    pub fn adopt(&self, id: &RowId) -> Result<Option<OrderChanges>> {
        let Some(unrecorded) = self.unrecorded(id, None)? else {
            return Ok(None);
        };
        let mut changes = OrderChanges::default();
        changes.rows.insert(id.clone(), self.row(id)?);
        if !unrecorded.table.has_several_keys {
            let mut state = self.entity(&unrecorded.owner)?.clone();
            let mut origins = origins_of(&unrecorded.owner, &state)?;
            origins.share(&unrecorded.table.name);
            state.set_origins(origins, unrecorded.tables);
            changes.entity = Some((unrecorded.owner, state));
        }
        Ok(Some(changes))
    }
}
