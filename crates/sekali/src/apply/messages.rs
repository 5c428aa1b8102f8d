//! What the events of a transaction are handed on as.

use std::collections::HashSet;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};

use super::prepare::Prepared;
use crate::model::event::EntityKey;
use crate::sources::effect::PlannedMessage;
use crate::store::NewMessage;

/// A message that an event becomes.
pub(super) struct PendingMessage<'e> {
    pub(super) prepared: &'e Prepared,
    pub(super) effect: &'e str,
    pub(super) to: &'e Arc<str>,
    pub(super) planned: &'e PlannedMessage,
    /// Whether the event's entity stands above it.
    pub(super) is_stale: bool,
}

impl<'e> PendingMessage<'e> {
    /// Says why it can never be sent, and which one.
    pub(super) fn problem(&self) -> Option<String> {
        let problem = self.planned.problem.as_ref()?;
        let event_id = &self.prepared.event.position.event_id;
        Some(format!("{} of event {event_id}: {problem}", self.effect))
    }

    /// Makes the message as it is written; some destinations get those about one entity in their order.
    pub(super) fn message(&self, in_order: &HashSet<Arc<str>>) -> NewMessage<'e> {
        let (event, planned) = (&self.prepared.event, self.planned);
        let entity = event.entity().filter(|_| in_order.contains(self.to));
        let len = planned.body.as_ref().map_or(self.prepared.len, Vec::len);
        NewMessage {
            destination: self.to,
            inbox_seq: event.seq,
            effect: self.effect,
            order_key: entity.map(|entity| order_key(self.to, &entity)),
            topic: planned.topic.as_deref(),
            body: planned.body.as_deref(),
            bytes: i64::try_from(len).unwrap_or(i64::MAX),
            is_stale: self.is_stale,
            problem: planned.problem.as_deref(),
        }
    }
}

/// Makes a number of a destination and an entity. Two that share one wait for each other, which does no harm.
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
