//! Compares a late event with the newer events of its entity themselves, as today's configuration reads them.
//!
//! Origins know only what the configuration of their time ordered, under the names of that time. After a rename, or a change
//! of `order` or of the edition, they would let a late event win. So a late event that may still write something looks at the
//! events that overtook it. With an unchanged configuration, that finds nothing new.

use std::collections::BTreeSet;

use sekali_model::reason::Status;

use crate::decide::entity::tie::PositionedEvent;
use crate::event::OrderEvent;
use crate::ids::{ListId, RowId};
use crate::rules::row::{AllowedChanges, RowOrigins};
use crate::schema::OrderedTable;
use crate::snapshot::facts::{EventSummary, Facts, RECENT_EVENTS, known};
use crate::snapshot::missing::{MissingFact, Result, for_all};
use crate::snapshot::past::PastEvent;
use crate::stored::origins::EntityOrigins;

/// The recent events of an entity that are applied, and newer than the present one.
pub(super) struct NewerEvents<'a, 's> {
    facts: &'a Facts<'s>,
    events: Vec<&'a PastEvent<'s>>,
    /// Whether no other may exist: none is pruned or erased, and the entity's history is short.
    pub(super) are_all: bool,
}

impl<'a, 's> NewerEvents<'a, 's> {
    /// Finds them. `origins` are those of the entity before the event.
    pub(super) fn of(
        event: &OrderEvent<'_>,
        origins: &EntityOrigins,
        facts: &'a Facts<'s>,
    ) -> Result<Self> {
        let recent = facts.recent(&event.entity, None)?;
        let counts = |other: &&EventSummary| {
            other.status == Some(Status::Processed)
                && origins.epoch.is_none_or(|reset| other.received_at > reset)
        };
        let stored = recent
            .iter()
            .filter(counts)
            .map(|other| (&other.position, Some(other.seq)));
        // The events of the present transaction are origins, but not in the history yet.
        let others = stored.chain(origins.events().iter().map(|position| (position, None)));
        let positioned = PositionedEvent::of(event);
        let newer = for_all(others, |(position, seq)| -> Result<_> {
            if position.event_id == event.position.event_id
                || positioned.is_newer(position, facts)?
            {
                return Ok(None);
            }
            match seq {
                Some(seq) => Ok(Some(Some(seq))),
                None => facts.seq_of(&event.entity, &position.event_id).map(Some),
            }
        })?;
        let seqs: BTreeSet<Option<i64>> = newer.into_iter().flatten().collect();
        let events = for_all(seqs, |seq| seq.map_or(Ok(None), |seq| facts.past(seq)))?;
        Ok(Self {
            facts,
            are_all: recent.len() < RECENT_EVENTS && events.iter().all(Option::is_some),
            events: events.into_iter().flatten().collect(),
        })
    }

    /// Takes from a write what they have written. Without an `id`, every row of the table counts.
    pub(super) fn limit(
        &self,
        table: &OrderedTable,
        id: Option<&RowId>,
        extent: &mut AllowedChanges<'s>,
    ) -> Result<()> {
        for past in &self.events {
            for write in past.writes_to(table, id) {
                let mut written = RowOrigins::default();
                written.record(
                    &(),
                    |()| true,
                    &written.allowed_changes(|()| true, write.change, &write.columns),
                );
                let mut limited = extent.clone();
                limited.limit_to(
                    &written.allowed_changes(|()| false, extent.change, &extent.columns),
                    &table.columns,
                );
                if limited != *extent && self.has_run(past, write.effect)? {
                    *extent = limited;
                }
            }
        }
        Ok(())
    }

    /// Returns whether one of them had the whole of a list.
    pub(super) fn had_list(&self, id: &ListId) -> Result<bool> {
        for past in &self.events {
            if let Some(effect) = past.effect_of_list(id)
                && self.has_run(past, effect)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether an effect ran for an event, perhaps under another name. One that was added later did not.
    fn has_run(&self, past: &PastEvent<'_>, effect: &str) -> Result<bool> {
        let seq = past.origin.seq;
        let ran = known(&self.facts.ran, &seq, || MissingFact::Ran(seq))?;
        Ok(ran
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| name == effect)))
    }
}
