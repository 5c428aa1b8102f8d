//! Checks whether an identified event is usable.
//!
//! An event needs an entity, a time or a JSON body only if an effect that matches it does.

use sekali_model::event::InitialState;
use sekali_model::limits::MAX_HOLD_MS;
use sekali_model::reason::{Reason, Status};
use sekali_verify::Unusable;

use crate::sources::effect::{Effect, EventField};
use crate::sources::mapping::{MappedFields, MappedKey, UnusableField};
use crate::sources::source::Source;

/// What an event must have.
#[derive(Clone, Copy)]
pub(super) struct RequiredFields {
    entity: bool,
    position: bool,
    /// Whether its time must be readable, if it has one.
    valid_time: bool,
    json: bool,
    /// Whether no effect matches it.
    is_unmatched: bool,
}

impl RequiredFields {
    /// Returns all that the source's mapping promises, whichever effects match.
    pub(super) fn of_mapping(source: &Source, found: &MappedFields<'_>) -> Self {
        let mut effects = source.effects_for(found.type_name()).peekable();
        let is_unmatched = effects.peek().is_none();
        let position = effects.any(Effect::needs_position);
        Self {
            entity: true,
            position,
            // A preset may gain a time field. An invalid value there must not stop events whose effects never needed a time.
            valid_time: position || source.preset.is_none(),
            json: true,
            is_unmatched,
        }
    }

    /// Returns what the effects that match an event need.
    pub(super) fn of_effects(source: &Source, found: &MappedFields<'_>) -> Self {
        let all = Self::of_mapping(source, found);
        let any = |needs: fn(&Effect) -> bool| source.effects_for(found.type_name()).any(needs);
        let json = !found.may_be_opaque || any(Effect::reads_json);
        // If nothing would run, nothing is stranded, and the sender should learn that its event does not fit.
        if all.is_unmatched && source.forward.is_none() {
            return Self { json, ..all };
        }
        Self {
            entity: source.ordering.contiguous || any(Effect::needs_entity),
            valid_time: all.position
                || (all.valid_time && any(|effect| effect.reads(EventField::OccurredAt))),
            json,
            ..all
        }
    }

    fn is_hindered_by(&self, fault: &UnusableField) -> bool {
        match fault.key {
            MappedKey::Body => self.json,
            MappedKey::EntityType | MappedKey::EntityId => self.entity,
            MappedKey::OccurredAt => self.valid_time,
            MappedKey::Scope
            | MappedKey::EventType
            | MappedKey::Version
            | MappedKey::Provenance(_) => true,
        }
    }
}

/// An event's state on entering the inbox, and its fault if it is a dead letter.
pub(super) type AdmissionVerdict = (InitialState, Option<UnusableField>);

/// Returns the state in which an event enters the inbox, or the reason to refuse it.
pub(super) fn initial_state(
    source: &Source,
    found: &MappedFields<'_>,
    needs: RequiredFields,
    now_ms: i64,
) -> Result<AdmissionVerdict, Reason> {
    let dead = |fault: UnusableField| {
        Ok((
            InitialState::Settled(Status::DeadLetter, fault.reason),
            Some(fault),
        ))
    };
    let first = found
        .faults
        .iter()
        .copied()
        .find(|fault| needs.is_hindered_by(fault));
    let fault = first.or_else(|| missing(source, found, needs));
    // A customer can put a NUL into a text, and no retry would be different.
    let is_nul = |fault: &UnusableField| fault.reason == Reason::FieldInvalid && found.has_nul;
    if let Some(fault) = fault.filter(|fault| source.unusable == Unusable::Refuse && !is_nul(fault))
    {
        return Err(fault.reason);
    }
    // A body that cannot be read has no type, so "no effect matches" would hide the cause.
    if needs.is_unmatched
        && needs.json
        && !source.needs_raw_payload()
        && let Some(fault) = unreadable(source, found)
    {
        return dead(fault);
    }
    match fault {
        // The worker records `no_effect`.
        Some(_) if needs.is_unmatched && source.unusable == Unusable::Store => {
            return Ok((InitialState::Due, None));
        }
        Some(fault) => return dead(fault),
        None if source.require_version && found.version.is_none() => {
            return dead(MappedKey::Version.fault(Reason::VersionMissing));
        }
        None => {}
    }
    let ahead_ms = found
        .occurred_at
        .map_or(0, |at| (at / 1_000_000).saturating_sub(now_ms));
    let time_decides = found.version.is_none()
        && source
            .effects_for(found.type_name())
            .any(Effect::is_ordered);
    if !time_decides || ahead_ms <= source.mapping.max_future_ms {
        return Ok((InitialState::Due, None));
    }
    match source.unusable {
        Unusable::Refuse => Err(Reason::OccurredAtInFuture),
        Unusable::Store => Ok((
            InitialState::ScheduledAt(now_ms.saturating_add(ahead_ms.min(MAX_HOLD_MS))),
            None,
        )),
    }
}

/// Returns why the body cannot be read as what the source expects. A source that only reads headers expects nothing.
fn unreadable(source: &Source, found: &MappedFields<'_>) -> Option<UnusableField> {
    let (mapping, view) = (&source.mapping, found.lookup.view);
    if view.json().is_some() || !(mapping.reads_the_body() || mapping.reads_forms()) {
        return None;
    }
    let of_body = found
        .faults
        .iter()
        .copied()
        .find(|fault| fault.key == MappedKey::Body);
    // Any text passes as a form, and many clients call their body one by default.
    let is_no_form = view.body().is_empty() || !mapping.reads_forms();
    of_body.or(is_no_form.then_some(MappedKey::Body.fault(Reason::BodyNotJson)))
}

fn missing(
    source: &Source,
    found: &MappedFields<'_>,
    needs: RequiredFields,
) -> Option<UnusableField> {
    let mapping = &source.mapping;
    let needs_entity = needs.entity && mapping.has_entity();
    let lacks_position =
        found.version.is_none() && found.occurred_at.is_none() && !found.is_untimed;
    if needs_entity && found.entity_id.is_none() {
        Some(MappedKey::EntityId.fault(Reason::EntityMissing))
    } else if needs_entity && !mapping.entity_type.is_empty() && found.entity_type.is_none() {
        Some(MappedKey::EntityType.fault(Reason::EntityMissing))
    } else {
        (needs.position && lacks_position && !source.require_version)
            .then_some(MappedKey::OccurredAt.fault(Reason::PositionMissing))
    }
}
