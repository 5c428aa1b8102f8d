//! Checks whether an identified event is usable.

use sekali_model::event::InitialState;
use sekali_model::limits::MAX_HOLD_MS;
use sekali_model::order::EffectOrder;
use sekali_model::reason::{Reason, Status};
use sekali_verify::Unusable;

use crate::sources::mapping::MappedFields;
use crate::sources::source::Source;

/// Returns the state in which an event enters the inbox, or the reason to refuse it.
pub(super) fn initial_state(
    source: &Source,
    found: &MappedFields<'_>,
    now_ms: i64,
) -> Result<InitialState, Reason> {
    let event_type = found.event_type.as_deref().unwrap_or("unknown");
    let needs_order = source
        .effects_for(event_type)
        .any(|effect| effect.order() == EffectOrder::LatestWins);
    // A preset may gain a time field. An invalid value there must not stop events whose effects never needed a time.
    let matters = |reason: &Reason| {
        *reason != Reason::OccurredAtInvalid || needs_order || source.preset.is_none()
    };
    let problem = found
        .problem
        .filter(matters)
        .or_else(|| missing(source, found, needs_order))
        .or_else(|| unwritable(source, found, event_type));
    // If no effect matches, missing fields do not matter. The worker records `no_effect`.
    let is_unmatched = source.effects_for(event_type).next().is_none();
    match (problem, source.unusable) {
        (Some(reason), Unusable::Refuse) => return Err(reason),
        // A body that cannot be read has no type, so "no effect matches" would hide the cause.
        _ if is_unmatched
            && !source.needs_raw_payload()
            && let Some(reason) = unreadable(source, found) =>
        {
            return Ok(InitialState::Settled(Status::DeadLetter, reason));
        }
        (Some(_), Unusable::Store) if is_unmatched => return Ok(InitialState::Due),
        (Some(reason), Unusable::Store) => {
            return Ok(InitialState::Settled(Status::DeadLetter, reason));
        }
        (None, _) => {}
    }
    if source.require_version && found.version.is_none() {
        return Ok(InitialState::Settled(
            Status::DeadLetter,
            Reason::VersionMissing,
        ));
    }
    let ahead_ms = found
        .occurred_at
        .map_or(0, |at| (at / 1_000_000).saturating_sub(now_ms));
    let time_decides = found.version.is_none() && needs_order;
    if !time_decides || ahead_ms <= source.mapping.max_future_ms {
        return Ok(InitialState::Due);
    }
    match source.unusable {
        Unusable::Refuse => Err(Reason::OccurredAtInFuture),
        Unusable::Store => Ok(InitialState::ScheduledAt(
            now_ms.saturating_add(ahead_ms.min(MAX_HOLD_MS)),
        )),
    }
}

/// Returns why the body cannot be read as what the source expects. A source that only reads headers expects nothing.
fn unreadable(source: &Source, found: &MappedFields<'_>) -> Option<Reason> {
    let (mapping, view) = (&source.mapping, found.lookup.view);
    if view.json().is_some() || !(mapping.reads_the_body() || mapping.reads_forms()) {
        return None;
    }
    match found.problem {
        Some(Reason::BodyNotJson | Reason::BodyTooDeep | Reason::BodyTooManyValues) => {
            found.problem
        }
        // Any text passes as a form, and many clients call their body one by default.
        _ => (view.body().is_empty() || !mapping.reads_forms()).then_some(Reason::BodyNotJson),
    }
}

/// Finds text that no column can hold, so that the sender gets the error too, and not only the worker.
fn unwritable(source: &Source, found: &MappedFields<'_>, event_type: &str) -> Option<Reason> {
    let is_unwritable = found.has_escapes
        && source
            .effects_for(event_type)
            .any(|effect| effect.has_unwritable_text(&found.lookup));
    is_unwritable.then_some(Reason::FieldInvalid)
}

fn missing(source: &Source, found: &MappedFields<'_>, needs_order: bool) -> Option<Reason> {
    let mapping = &source.mapping;
    let lacks_type = !mapping.entity_type.is_empty() && found.entity_type.is_none();
    if mapping.has_entity() && (found.entity_id.is_none() || lacks_type) {
        return Some(Reason::EntityMissing);
    }
    let lacks_position =
        found.version.is_none() && found.occurred_at.is_none() && !found.is_untimed;
    (needs_order && lacks_position && !source.require_version).then_some(Reason::PositionMissing)
}
