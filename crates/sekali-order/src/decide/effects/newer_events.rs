//! Compares a late event with the newer events of its entity directly, as the present configuration
//! reads their bodies.
//!
//! Stored origins know only what the configuration of their time ordered, under the names of that
//! time. After a rename, or a change of `order`, they would let a late event win.
//! So a late event that may still write something is also checked against the newer events
//! themselves. With an unchanged configuration, that finds nothing new.
//!
//! Example: `e2` writes a shared row of the table `people`, which the user then renames to
//! `customers`. The older `e1` arrives, and finds no origins under the new name. But with the
//! present effects, `e2` writes the same columns of that row. So `e1` writes nothing.

use std::collections::BTreeSet;

use sekali_model::reason::Status;

use crate::decide::entity::tie::PositionedEvent;
use crate::event::OrderEvent;
use crate::ids::{ListId, RowId};
use crate::rules::row::{AllowedChanges, RowOrigins};
use crate::schema::OrderedTable;
use crate::snapshot::facts::{EventSummary, Facts, RECENT_EVENTS, known};
use crate::snapshot::missing::{MissingFact, Result, for_all};
use crate::snapshot::past::{PastEvent, WriteSummary};
use crate::stored::origins::EntityOrigins;

/// The recent events of an entity that are applied, and are newer than the event that is being
/// decided.
pub(super) struct NewerEvents<'a, 's> {
    facts: &'a Facts<'s>,
    events: Vec<&'a PastEvent<'s>>,
    /// Whether these are certainly all newer events: none is pruned or erased, and the entity has
    /// fewer than [`RECENT_EVENTS`].
    pub(super) is_complete: bool,
}

/// Which writes of the newer events limit a late event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LimitingWrites {
    /// Those that they have made. An effect that the user has added since blocks nothing.
    Made,
    /// Those that they would make today. A replay then fills a new table with the newest values
    /// only.
    Configured,
}

impl<'a, 's> NewerEvents<'a, 's> {
    /// Finds the events that are newer than `event`.
    /// `origins` are those of its entity before the event.
    pub(super) fn of(
        event: &OrderEvent<'_>,
        origins: &EntityOrigins,
        facts: &'a Facts<'s>,
    ) -> Result<Self> {
        let recent = facts.recent(&event.entity, None)?;
        let is_applied_since_reset = |other: &&EventSummary| {
            other.status == Some(Status::Processed)
                && origins
                    .epoch_ms
                    .is_none_or(|reset_ms| other.received_at_ms > reset_ms)
        };

        // The inbox does not show yet what the present transaction has applied, but the origins do.
        // They lack the events' numbers.
        let from_inbox = recent
            .iter()
            .filter(is_applied_since_reset)
            .map(|other| (&other.position, Some(other.seq)));
        let from_origins = origins.events().iter().map(|position| (position, None));
        let candidates = from_inbox.chain(from_origins);

        let positioned = PositionedEvent::of(event);
        let mut newer_seqs = BTreeSet::new();
        let mut is_any_pruned = false;
        for_all(candidates, |(position, known_seq)| -> Result<()> {
            let is_this_event = position.event_id == event.position.event_id;
            if is_this_event || positioned.is_newer(position, facts)? {
                return Ok(());
            }

            if let Some(seq) = known_seq {
                newer_seqs.insert(seq);
            } else if let Some(seq) = facts.seq_of(&event.entity, &position.event_id)? {
                newer_seqs.insert(seq);
            } else {
                is_any_pruned = true;
            }
            Ok(())
        })?;

        let events = for_all(newer_seqs, |seq| facts.past(seq))?;
        let have_all_bodies = !is_any_pruned && events.iter().all(Option::is_some);
        Ok(Self {
            facts,
            is_complete: recent.len() < RECENT_EVENTS && have_all_bodies,
            events: events.into_iter().flatten().collect(),
        })
    }

    /// Removes from `allowed` whatever the newer events have written to a row.
    /// Without an `id`, every row of the table counts.
    pub(super) fn limit(
        &self,
        table: &OrderedTable,
        id: Option<&RowId>,
        writes: LimitingWrites,
        allowed: &mut AllowedChanges<'s>,
    ) -> Result<()> {
        for past in &self.events {
            for newer_write in past.writes_to(table, id) {
                // Whether the effect ran costs a query, so it is only asked if the answer matters.
                let remaining = remaining_after(&newer_write, allowed, table);
                if remaining != *allowed && self.limits(past, newer_write.effect, writes)? {
                    *allowed = remaining;
                }
            }
        }
        Ok(())
    }

    /// Returns whether one of the newer events had the whole of a list.
    pub(super) fn had_list(&self, id: &ListId, writes: LimitingWrites) -> Result<bool> {
        for past in &self.events {
            if let Some(effect) = past.effect_of_list(id)
                && self.limits(past, effect, writes)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the writes of an effect for a newer event count.
    fn limits(&self, past: &PastEvent<'_>, effect: &str, writes: LimitingWrites) -> Result<bool> {
        if writes == LimitingWrites::Configured {
            return Ok(true);
        }
        let seq = past.origin.seq;
        match known(&self.facts.ran, &seq, || MissingFact::Ran(seq))? {
            Some(names) => Ok(names.iter().any(|name| name == effect)),
            // The attempts are pruned, or an effect has been renamed.
            // This effect may have run under another name.
            None => Ok(true),
        }
    }
}

/// Returns what is left of a late event's allowed changes, if a newer event has made `newer_write`
/// to the same row.
fn remaining_after<'s>(
    newer_write: &WriteSummary<'_>,
    allowed: &AllowedChanges<'s>,
    table: &OrderedTable,
) -> AllowedChanges<'s> {
    // These are the origins of a row that only the newer event has written.
    // There is just one event, so `()` identifies it.
    let mut origins = RowOrigins::<()>::default();
    let written = origins.allowed_changes(|()| true, newer_write.change, &newer_write.columns);
    origins.record(&(), |()| true, &written);

    // The late event may overwrite none of them.
    let left_open = origins.allowed_changes(|()| false, allowed.change, &allowed.columns);
    let mut remaining = allowed.clone();
    remaining.limit_to(&left_open, &table.columns);
    remaining
}
