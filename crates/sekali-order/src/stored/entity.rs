//! An entity's row of `webhook_entities`.

use sekali_model::order::Position;

use super::json::DecodeError;
use super::origins::EntityOrigins;
use crate::schema::OrderedTable;

/// An entity's stored state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntityState {
    /// `None` before the first event and after a reset.
    pub position: Option<Position>,
    /// Whether its last effect was a delete.
    pub is_deleted: bool,
    /// When an operator cleared its position, if no event has been applied since.
    pub reset_at: Option<i64>,
    /// Whether its own rows have origins of their own, because another entity wrote one.
    pub is_shared: bool,
    /// Its state machine's current state, if that is stored in this row.
    pub machine_state: Option<String>,
    /// Which events gave the columns their values, as [`EntityOrigins`] stores it.
    pub origins: Option<String>,
    /// Whether this transaction changed it, so that it must be saved.
    pub has_moved: bool,
}

impl EntityState {
    /// Decodes its origins.
    pub fn origins(&self) -> Result<EntityOrigins, DecodeError> {
        let mut origins = EntityOrigins::decode(
            self.origins.as_deref(),
            self.position.as_ref(),
            self.is_deleted,
        )?;
        origins.epoch = self.reset_at.or(origins.epoch);
        Ok(origins)
    }

    /// Replaces its origins. `tables` are those that its source writes in order.
    pub fn set_origins(&mut self, origins: EntityOrigins, tables: &[OrderedTable]) {
        let names = tables.iter().map(|table| &*table.name);
        self.origins = self
            .position
            .as_ref()
            .and_then(|last| origins.encode(last, self.is_deleted, names));
        self.has_moved = true;
    }
}
