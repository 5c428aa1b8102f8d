//! Turns the message effects of events into outbox rows.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_model::event::EntityKey;
use sha2::{Digest as _, Sha256};

use super::prepare::Prepared;
use crate::sources::effect::PlannedMessage;
use crate::store::NewMessage;

/// A message that is not yet in the outbox.
pub(super) struct PendingMessage<'e> {
    pub(super) prepared: &'e Prepared,
    pub(super) effect: &'e str,
    pub(super) planned: &'e PlannedMessage,
    /// Whether a newer event of the entity was already applied.
    pub(super) is_stale: bool,
}

impl<'e> PendingMessage<'e> {
    /// Returns a description for the log if the message could not be built.
    pub(super) fn problem(&self) -> Option<String> {
        let problem = self.planned.problem.as_ref()?;
        let event_id = &self.prepared.event.position.event_id;
        Some(format!("{} of event {event_id}: {problem}", self.effect))
    }

    /// Builds the outbox row. Messages for the destinations in `in_order` get a key that orders them per entity.
    pub(super) fn message(&self, in_order: &HashSet<Arc<str>>) -> NewMessage<'e> {
        let (event, planned) = (&self.prepared.event, self.planned);
        let entity = event.entity().filter(|_| in_order.contains(&planned.to));
        let len = planned.body.as_ref().map_or(self.prepared.len, Vec::len);
        NewMessage {
            destination: &planned.to,
            inbox_seq: event.seq,
            effect: self.effect,
            order_key: entity.map(|entity| order_key(&planned.to, &entity)),
            topic: planned.topic.as_deref(),
            body: planned.body.as_deref(),
            bytes: i64::try_from(len).unwrap_or(i64::MAX),
            is_stale: self.is_stale,
            problem: planned.problem.as_deref(),
        }
    }
}

/// Hashes a destination and an entity. A collision is harmless: the messages of two entities wait for each other.
fn order_key(to: &str, entity: &EntityKey) -> i64 {
    let mut hasher = Sha256::new();
    let parts = [
        to,
        &entity.source,
        &entity.scope,
        &entity.entity_type,
        &entity.entity_id,
    ];
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let hash = hasher.finalize();
    hash[..8]
        .iter()
        .fold(0_i64, |number, byte| number << 8 | i64::from(*byte))
}
