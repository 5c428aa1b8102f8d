//! Finds the entities that have changed most recently.
//!
//! An index on an entity's time of change would cost every event a write. So this reads the newest
//! applied events instead. It misses a change by an old event that was retried or replayed.

use std::cmp::Reverse;
use std::collections::HashSet;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction};
use sekali_engine::store::EventFilter;
use sekali_model::reason::Status;

use super::{EventRow, FindEvents, ListEvents};
use crate::reports::{ALERTS, ResultKind};

/// Events are read in this many pages at most, until there are enough entities.
const MAX_PAGES: usize = 10;
const PAGE_LEN: usize = 100;

/// Lists the last change of each recently changed entity, newest first.
#[derive(Clone, Debug)]
pub struct ChangedEntities {
    /// Only entities of this source. Without it, Sekali's own alerts are left out.
    pub source: Option<String>,
    /// Only entities of this tenant.
    pub tenant: Option<String>,
    /// Only entities of this type.
    pub entity_type: Option<String>,
    /// Maximum number of results.
    pub limit: usize,
}

impl ChangedEntities {
    fn is_wanted(&self, event: &EventRow) -> bool {
        // An event whose handler still waits or fails may already have written rows.
        let has_done_nothing = matches!(
            event.result.kind,
            ResultKind::NothingToDo | ResultKind::Late
        );
        let has_type = (self.entity_type.as_ref()).is_none_or(|name| *name == event.entity_type);
        !event.entity_id.is_empty() && has_type && !has_done_nothing
    }
}

impl Transaction for ChangedEntities {
    type Output = Vec<EventRow>;
    const STEP: &'static str = "list changed entities";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EventRow>> {
        let mut find = FindEvents::from(ListEvents {
            filter: EventFilter {
                source: self.source.clone(),
                status: Some(Status::Processed),
                ..EventFilter::default()
            },
            before_seq: None,
            limit: PAGE_LEN as i64,
        });
        find.tenant.clone_from(&self.tenant);
        find.except_source = self.source.is_none().then_some(ALERTS);

        let mut changes = Vec::new();
        for _ in 0..MAX_PAGES {
            let page = find.run(conn).await?;
            // A short page has either reached the end, or has scanned as much as one page may.
            let is_last = page.events.len() < PAGE_LEN || page.next.is_none();
            find.list.before_seq = page.next;

            changes.extend(
                page.events
                    .into_iter()
                    .filter(|event| self.is_wanted(event)),
            );
            keep_newest_of_each_entity(&mut changes);
            if is_last || changes.len() >= self.limit {
                break;
            }
        }

        changes.sort_by_key(|event| Reverse((event.processed_at, event.seq)));
        changes.truncate(self.limit);
        Ok(changes)
    }
}

/// Keeps each entity's newest event by the sender's order. A late event counts as applied if
/// one of its effects runs in any order, as a message does. But it has not changed the entity.
fn keep_newest_of_each_entity(events: &mut Vec<EventRow>) {
    events.sort_by_key(|event| Reverse((event.source_version, event.occurred_at, event.seq)));
    let mut seen = HashSet::new();
    events.retain(|event| {
        let entity = [
            &event.source,
            &event.scope,
            &event.entity_type,
            &event.entity_id,
        ];
        seen.insert(entity.map(String::clone))
    });
}
