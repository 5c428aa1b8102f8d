//! Orders tied events by their payloads.
//! Events are tied if they have the same entity, version, time and rank.
//!
//! Some senders report the values that an event replaces, as Stripe does in `previous_attributes`.
//! An event follows another if its previous values are the other's current values. That links tied
//! events into a chain. A preset may also name states that an entity passes in one direction only,
//! such as an invoice that is open before it is paid.
//!
//! Example: within one second, `x` renames a customer from Ada to Bea, and `y` from Bea to Cy.
//! The chain is `x, y`, whichever arrived first.
//!
//! This module collects the events and reads their payloads. [`link`] finds the best order.

use sekali_model::event::EntityKey;
use sekali_model::order::{Position, Tie};
use sekali_verify::{Change, Json, Progress};

use crate::rules::compare::moment;
use crate::rules::tick::{ChangedFields, MAX_CHAIN, link};
use crate::schema::{SenderSequence, SourceRules};
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::{Result, for_all};

/// The events of one entity that have the same version, time and rank.
pub(crate) struct TiedEvents<'f> {
    /// The events, oldest first.
    pub(crate) events: Vec<&'f EventSummary>,
    /// Whether their payloads showed that order. If not, they are sorted by the source's [`Tie`].
    pub(crate) is_linked: bool,
}

/// Returns an entity's events that have the version, time and rank of `position`, oldest first.
///
/// The list is empty if their payloads do not show an order, or if there is only one such event.
pub(crate) fn linked_events<'f>(
    source: &SourceRules<'_>,
    key: &EntityKey,
    position: &Position,
    facts: &'f Facts<'_>,
) -> Result<Vec<&'f EventSummary>> {
    if !source.links_events() {
        return Ok(Vec::new());
    }

    let recent = facts.recent(key, Some(position))?.iter().collect();
    let tied = order_tied(source, key, position, recent, facts)?;
    if tied.is_linked {
        Ok(tied.events)
    } else {
        Ok(Vec::new())
    }
}

/// Orders the events in `recent` that are tied with `position`.
/// Only the first [`MAX_CHAIN`] of them are returned.
///
/// Imported objects are left out, because they report no previous values.
pub(crate) fn order_tied<'f>(
    source: &SourceRules<'_>,
    key: &EntityKey,
    position: &Position,
    recent: Vec<&'f EventSummary>,
    facts: &Facts<'_>,
) -> Result<TiedEvents<'f>> {
    let (mut tied, untied): (Vec<_>, Vec<_>) = recent
        .into_iter()
        .filter(|event| !event.position.is_import())
        .partition(|event| moment(&event.position) == moment(position));
    tied.truncate(MAX_CHAIN);

    // This order is the result if the payloads show none.
    // It also decides among orders that fit the payloads equally well.
    match source.tie {
        Tie::Arrival => tied.sort_by_key(|event| event.seq),
        Tie::Id => tied.sort_by_key(|event| &event.position.event_id),
    }
    let unlinked = TiedEvents {
        events: tied,
        is_linked: false,
    };
    let Some(SenderSequence::Follows(change, progress)) = source.sequence else {
        return Ok(unlinked);
    };
    let tied = &unlinked.events;
    if tied.len() < 2 {
        return Ok(unlinked);
    }

    // The base is the event just before the tied ones. It shows where the chain starts.
    //
    // Example: within one second, `x` changes a status from active to paused, and `y` from paused
    // to active. Each could follow the other. If the base left the status active, the chain is
    // `x, y`.
    let base = last_event_before(source, key, position, untied, facts)?;

    // An event whose body is erased or pruned has no document, and so links to nothing.
    let payloads = for_all(tied.iter().chain(&base), |event| facts.payload(event.seq))?;
    let documents: Vec<_> = payloads
        .into_iter()
        .map(|payload| Json::parse(payload?.document.as_deref()?).ok())
        .collect();
    let changes: Vec<_> = documents
        .iter()
        .map(|document| changed_fields(document.as_ref(), change, progress, &key.entity_type))
        .collect();
    let (tied_changes, base_change) = changes.split_at(tied.len());

    let Some(order) = link(tied_changes, base_change.first().copied()) else {
        return Ok(unlinked);
    };
    Ok(TiedEvents {
        events: order.into_iter().map(|index| tied[index]).collect(),
        is_linked: true,
    })
}

/// Returns the newest of `events` that has a lower version, time or rank than `position`.
fn last_event_before<'f>(
    source: &SourceRules<'_>,
    key: &EntityKey,
    position: &Position,
    events: Vec<&'f EventSummary>,
    facts: &Facts<'_>,
) -> Result<Option<&'f EventSummary>> {
    let previous_position = events
        .iter()
        .map(|event| &event.position)
        .filter(|other| moment(other) < moment(position))
        .max_by_key(|other| moment(other));
    let Some(previous_position) = previous_position else {
        return Ok(None);
    };

    // The events at that position may be tied too.
    let mut previous = order_tied(source, key, previous_position, events, facts)?;
    Ok(previous.events.pop())
}

/// Reads the previous values, the current values and the stage from an event's body.
fn changed_fields<'j>(
    document: Option<&'j Json<'j>>,
    change: &Change,
    progress: Option<&Progress>,
    entity_type: &str,
) -> ChangedFields<'j> {
    let Some(json) = document else {
        return ChangedFields {
            previous: None,
            current: None,
            stage: None,
        };
    };
    ChangedFields {
        previous: json.get(&change.previous).ok().flatten(),
        current: json.get(&change.current).ok().flatten(),
        stage: progress.map(|progress| progress.stage(entity_type, json)),
    }
}
