//! An entity's row of `webhook_entities`.

use sekali_model::order::Position;

use super::json::DecodeError;
use super::origins::EntityOrigins;
use crate::schema::OrderedTable;

/// An entity's stored state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntityState {
    /// The position of the entity's last event. `None` before the first event and after a reset.
    pub position: Option<Position>,
    /// Whether the entity is a tombstone: its last effect was a delete.
    pub is_deleted: bool,
    /// When an operator reset the entity, in milliseconds UTC.
    /// It is cleared when the next event moves the position.
    pub reset_at_ms: Option<i64>,
    /// Whether the rows that the entity owns have entries in `webhook_origins`, because another
    /// entity wrote one of them.
    pub is_shared: bool,
    /// The current state of the entity's state machine, if that is not stored in a user's row.
    pub machine_state: Option<String>,
    /// Which events gave the columns their values, as the JSON of [`EntityOrigins`].
    pub origins: Option<String>,
    /// Whether this transaction has changed the state, so that it must be saved.
    pub has_moved: bool,
}

impl EntityState {
    /// Decodes the entity's origins.
    pub fn origins(&self) -> Result<EntityOrigins, DecodeError> {
        let mut origins = EntityOrigins::decode(
            self.origins.as_deref(),
            self.position.as_ref(),
            self.is_deleted,
        )?;

        // A reset that no event has followed yet is not in the JSON.
        origins.epoch_ms = self.reset_at_ms.or(origins.epoch_ms);
        Ok(origins)
    }

    /// Replaces the entity's origins. `tables` are the tables that its source writes in order.
    pub fn set_origins(&mut self, origins: EntityOrigins, tables: &[OrderedTable]) {
        let names = tables.iter().map(|table| &*table.name);
        self.origins = match &self.position {
            Some(last) => origins.encode(last, self.is_deleted, names),
            None => None,
        };
        self.has_moved = true;
    }
}
