//! Decides which columns an event writes, by comparing it with the events that wrote them before.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::order::origins::{IncomingEvent, Origins, WriteExtent};
use sekali_model::order::{EffectOrder, Standing};

use super::decide::Decision;
use super::prepare::Prepared;
use super::tie::PositionedEvent;
use crate::sources::effect::{EffectAction, EffectKind, Plan};
use crate::store::EntityState;

/// One event's pending change to its entity. The entity is not changed before [`Self::finish`].
pub(super) struct EntityUpdate<'e> {
    prepared: &'e Prepared,
    standing: Standing,
    origins: Origins,
    event: IncomingEvent,
    /// Whether the event deletes a row. `None` unless it is the newest event to touch one.
    deletes: Option<bool>,
}

impl<'e> EntityUpdate<'e> {
    /// `standing` is the result of comparing the event with the entity's last one.
    pub(super) async fn begin(
        conn: &mut Conn<'_>,
        prepared: &'e Prepared,
        placed: &PositionedEvent<'_>,
        state: &EntityState,
        standing: Standing,
    ) -> Result<Self> {
        let mut origins = Origins::read(state.origins.as_deref(), state.position.as_ref());
        let mut is_newer = Vec::with_capacity(origins.events().len());
        for (index, other) in origins.events().iter().enumerate() {
            is_newer.push(
                standing == Standing::Newer
                    || (index > 0 && placed.compare(conn, Some(other)).await?.0 == Standing::Newer),
            );
        }
        let event = origins.add(placed.position_after(state.position.as_ref()), is_newer);
        Ok(Self {
            prepared,
            standing,
            origins,
            event,
            deletes: None,
        })
    }

    /// Limits the event's upserts and deletes to the columns that no newer event wrote.
    pub(super) fn limit(&mut self, decisions: &mut [Decision<'e>]) {
        let source = &self.prepared.source;
        for (decision, (index, plan)) in decisions.iter_mut().zip(&self.prepared.plans) {
            let effect = &source.effects[*index];
            let Some(row) = effect.row() else { continue };
            let cells = match plan {
                Ok(Plan::Row(cells)) => Some(&cells[..]),
                _ => None,
            };
            let reach = match source.kept_table(row.write.table()) {
                Some(table) => {
                    self.origins
                        .assign(&self.event, &table.name, &table.columns, |column| {
                            row.replaces(cells, column)
                        })
                }
                None if self.standing == Standing::Newer => WriteExtent::Row,
                None => continue,
            };
            if reach == WriteExtent::Row {
                self.deletes = self.deletes.max(Some(effect.kind() == EffectKind::Delete));
            }
            if effect.order() == EffectOrder::LatestWins {
                decision.limit(reach);
            }
        }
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
            state.position = self.origins.events().last().cloned();
            state.was_reset = false;
        }
        state.is_deleted = self.deletes.unwrap_or(state.is_deleted);
        state.origins = state
            .position
            .as_ref()
            .and_then(|last| self.origins.write(last, source.kept_table_names()));
        state.has_moved = true;
    }

    /// Records what an effect other than an upsert or delete wrote, so that an older event does not undo it.
    fn record_other_write(&mut self, index: usize) {
        let (source, plans) = (&self.prepared.source, &self.prepared.plans);
        for table in source.kept_tables() {
            // If the event also has an upsert or delete, that effect determines the columns.
            let has_row = || {
                plans.iter().any(|(other, _)| {
                    source.effects[*other]
                        .row()
                        .is_some_and(|row| row.write.table() == table.name)
                })
            };
            if table.opaque.contains(&index) && !has_row() {
                if self
                    .origins
                    .assign(&self.event, &table.name, &table.columns, |_| true)
                    == WriteExtent::Row
                {
                    self.deletes.get_or_insert(false);
                }
            } else if let EffectAction::Step(transition) = source.effects[index].action()
                && let Some(state) = transition
                    .column
                    .as_ref()
                    .filter(|state| state.table() == table.name)
            {
                self.origins
                    .assign(&self.event, &table.name, &table.columns, |column| {
                        column == state.column()
                    });
            }
        }
    }
}
