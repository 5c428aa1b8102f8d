//! Decides which columns an event writes, by comparing it with the events that wrote them before.
//!
//! Take an entity whose upsert maps `name` and `email`, both with `missing = "keep"`. Its events arrive in this order:
//!
//! | event            | writes          | why                                                    |
//! | ---------------- | --------------- | ------------------------------------------------------ |
//! | version 3, name  | the row         | no newer event wrote it                                |
//! | version 1, both  | `email`         | `name` is from version 3, and `email` has no value yet |
//! | version 2, name  | nothing         | `name` is from version 3                               |
//!
//! [`Origins`] has the rule. This module feeds it the event's effects, and stores the result with the entity.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::order::origins::{IncomingEvent, Origins, WriteExtent};
use sekali_model::order::{EffectOrder, Standing};

use super::decide::Decision;
use super::prepare::Prepared;
use super::tie::PositionedEvent;
use crate::sources::effect::{OrderedTable, Plan};
use crate::store::EntityState;

/// One event's pending change to its entity. The entity is not changed before [`Self::finish`].
pub(super) struct EntityUpdate<'e> {
    prepared: &'e Prepared,
    standing: Standing,
    origins: Origins,
    event: IncomingEvent,
    /// Whether the event is the newest to write or delete some row. Only then does it decide on the tombstone.
    is_newest_of_a_row: bool,
    /// Whether it deletes such a row. That leaves a tombstone, even if its other effects write rows.
    deletes_a_row: bool,
}

impl<'e> EntityUpdate<'e> {
    /// Compares the event with the origins of its entity's columns. `standing` is the gate's result for the entity's
    /// last event.
    pub(super) async fn begin(
        conn: &mut Conn<'_>,
        prepared: &'e Prepared,
        positioned: &PositionedEvent<'_>,
        state: &EntityState,
        standing: Standing,
    ) -> Result<Self> {
        let mut origins = Origins::decode(state.origins.as_deref(), state.position.as_ref());
        // An event that is newer than the entity's last one is newer than all origins.
        let mut is_newer = vec![standing == Standing::Newer; origins.events().len()];
        if standing != Standing::Newer {
            // The first origin is the last event, which the gate has compared already.
            for (is_newer, other) in is_newer.iter_mut().zip(origins.events()).skip(1) {
                *is_newer = positioned.compare(conn, Some(other)).await?.0 == Standing::Newer;
            }
        }
        let event = origins.add(positioned.position_after(state.position.as_ref()), is_newer);
        Ok(Self {
            prepared,
            standing,
            origins,
            event,
            is_newest_of_a_row: false,
            deletes_a_row: false,
        })
    }

    /// Limits the event's upserts and deletes to the columns that no newer event wrote.
    pub(super) fn limit(&mut self, decisions: &mut [Decision<'e>]) {
        let source = &self.prepared.source;
        for (decision, (index, plan)) in decisions.iter_mut().zip(&self.prepared.plans) {
            let effect = &source.effects[*index];
            let Some(row) = effect.row() else { continue };
            let planned = plan.as_ref().ok().and_then(Plan::row);
            let cells = planned.map(|planned| &planned.cells[..]);
            let extent = match source.ordered_table(row.write.table()) {
                Some(table) => self.assign(table, |column| row.replaces(cells, column)),
                // A table that no effect writes in order has no origins.
                None if self.standing == Standing::Newer => WriteExtent::Row,
                None => continue,
            };
            if extent == WriteExtent::Row {
                self.is_newest_of_a_row = true;
                self.deletes_a_row |= row.write.kind().deletes();
            }
            if effect.order() == EffectOrder::LatestWins {
                decision.limit(extent);
            }
        }
    }

    /// Records the event as the origin of the columns that it `sets`, unless a newer event wrote them.
    fn assign(&mut self, table: &'e OrderedTable, sets: impl Fn(&str) -> bool) -> WriteExtent<'e> {
        self.origins
            .assign(&self.event, &table.name, &table.columns, sets)
    }

    /// Returns the version of the newest event that wrote a table's row.
    pub(super) fn row_version(&self, table: &str) -> Option<i64> {
        self.origins.of_table(table).next()??.version
    }

    /// Updates the entity after the event's effects have run.
    pub(super) fn finish(mut self, decisions: &[Decision<'_>], state: &mut EntityState) {
        let source = &self.prepared.source;
        for (decision, (index, _)) in decisions.iter().zip(&self.prepared.plans) {
            if decision.runs() {
                self.record_other_write(*index);
            }
            // A state that is stored in a user's column is not copied to the entity.
            if let Some(reached) = decision
                .new_state()
                .filter(|_| source.effects[*index].keeps_state())
            {
                state.machine_state = Some(reached.to_owned());
            }
        }
        if self.standing == Standing::Newer {
            // `begin` added this event at the end.
            state.position = self.origins.events().last().cloned();
            state.was_reset = false;
        }
        if self.is_newest_of_a_row {
            state.is_deleted = self.deletes_a_row;
        }
        state.origins = state
            .position
            .as_ref()
            .and_then(|last| self.origins.encode(last, source.ordered_table_names()));
        state.has_moved = true;
    }

    /// Records what an effect other than an upsert or delete wrote, so that an older event does not undo it.
    fn record_other_write(&mut self, index: usize) {
        let (source, plans) = (&self.prepared.source, &self.prepared.plans);
        let state_column = source.effects[index]
            .transition()
            .and_then(|transition| transition.column.as_ref());
        let has_row_in = |table: &OrderedTable| {
            plans
                .iter()
                .filter_map(|(other, _)| source.effects[*other].row())
                .any(|row| row.write.table() == table.name)
        };
        for table in source.ordered_tables() {
            // SQL and handlers count as setting every column, unless the event's upsert or delete says which.
            if table.opaque.contains(&index) && !has_row_in(table) {
                self.is_newest_of_a_row |= self.assign(table, |_| true) == WriteExtent::Row;
            } else if let Some(state) = state_column.filter(|state| state.table() == table.name) {
                self.assign(table, |column| column == state.column());
            }
        }
    }
}
