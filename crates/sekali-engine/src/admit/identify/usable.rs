//! Decides whether an identified event is usable, and in which state it enters the inbox.
//!
//! An event needs an entity, a time or a JSON body only if an effect that matches it does. If it
//! lacks something that it needs, it is stored all the same, usually as a dead letter. The source's
//! setting `unusable` only decides whether the sender gets 400.

use sekali_model::event::InitialState;
use sekali_model::limits::MAX_HOLD_MS;
use sekali_model::reason::{Reason, Status};
use sekali_sources::{Effect, EventField, MappedFields, MappedKey, Source, UnusableField};
use sekali_verify::Unusable;

/// What an event must have to be usable.
#[derive(Clone, Copy)]
pub(super) struct RequiredFields {
    /// Whether it must have an entity, if the source maps one.
    entity: bool,
    /// Whether it must have a version or a time.
    position: bool,
    /// Whether its time must be readable, if it has one.
    valid_time: bool,
    /// Whether its body must be JSON.
    json: bool,
    /// Whether no effect matches its type.
    is_unmatched: bool,
}

impl RequiredFields {
    /// Returns the strict requirements: a JSON body and an entity for every event, and a position
    /// if a matching effect needs one.
    pub(super) fn of_mapping(source: &Source, fields: &MappedFields<'_>) -> Self {
        let mut effects = source.effects_for(fields.type_name()).peekable();
        let is_unmatched = effects.peek().is_none();
        let position = effects.any(Effect::needs_position);
        Self {
            entity: true,
            position,
            // A preset may gain a time field.
            // An invalid value there must not stop events whose effects never needed a time.
            valid_time: position || source.preset.is_none(),
            json: true,
            is_unmatched,
        }
    }

    /// Returns the lenient requirements: only what the effects that match the event need.
    pub(super) fn of_effects(source: &Source, fields: &MappedFields<'_>) -> Self {
        let strict = Self::of_mapping(source, fields);
        let any_effect =
            |needs: fn(&Effect) -> bool| source.effects_for(fields.type_name()).any(needs);
        let json = !fields.may_be_opaque || any_effect(Effect::reads_json);

        // If neither an effect nor a forward would run, a 400 causes no harm. So the strict
        // requirements stay, and the sender learns that its event does not match the mapping.
        if strict.is_unmatched && source.forward.is_none() {
            return Self { json, ..strict };
        }

        let reads_time = |effect: &Effect| effect.reads(EventField::OccurredAt);
        Self {
            entity: source.ordering.contiguous || any_effect(Effect::needs_entity),
            valid_time: strict.position || (strict.valid_time && any_effect(reads_time)),
            json,
            ..strict
        }
    }

    /// Returns whether an unreadable field makes the event unusable.
    fn is_violated_by(&self, fault: &UnusableField) -> bool {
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

/// How an event enters the inbox.
pub(super) struct AdmissionVerdict {
    pub(super) state: InitialState,
    /// The field that makes the event a dead letter, if it is one.
    pub(super) fault: Option<UnusableField>,
    /// Why the sender gets 400, if it does.
    pub(super) refusal: Option<Reason>,
}

impl AdmissionVerdict {
    /// The event is queued for a worker at once.
    pub(super) const DUE: Self = Self {
        state: InitialState::Due,
        fault: None,
        refusal: None,
    };

    fn dead_letter(fault: UnusableField) -> Self {
        Self {
            state: InitialState::Settled(Status::DeadLetter, fault.reason),
            fault: Some(fault),
            refusal: None,
        }
    }
}

/// Returns the state in which an event enters the inbox.
///
/// Example: an event lacks the entity's id, which is required. It becomes a dead letter if an
/// effect matches it, and is due if none does. With `unusable = "refuse"`, its sender gets 400 in
/// both cases.
pub(super) fn decide_initial_state(
    source: &Source,
    fields: &MappedFields<'_>,
    required: RequiredFields,
    now_ms: i64,
) -> AdmissionVerdict {
    let unreadable_field = fields
        .unusable_fields
        .iter()
        .copied()
        .find(|fault| required.is_violated_by(fault));
    let fault = unreadable_field.or_else(|| missing_field(source, fields, required));

    // A customer can put a NUL into a text. The sender is not at fault, so it gets no 400.
    let reason = fault.map(|fault| fault.reason);
    let is_caused_by_nul = reason == Some(Reason::FieldInvalid) && fields.has_nul;

    let mut verdict = choose_state(source, fields, required, fault, now_ms);
    if source.unusable == Unusable::Store || is_caused_by_nul {
        verdict.refusal = None;
    } else {
        verdict.refusal = reason.or(verdict.refusal);
    }
    verdict
}

fn choose_state(
    source: &Source,
    fields: &MappedFields<'_>,
    required: RequiredFields,
    fault: Option<UnusableField>,
    now_ms: i64,
) -> AdmissionVerdict {
    // A body that cannot be read has no type, so "no effect matches" would hide the cause.
    if required.is_unmatched
        && required.json
        && !source.needs_raw_payload()
        && let Some(body_fault) = unreadable_body(source, fields)
    {
        return AdmissionVerdict::dead_letter(body_fault);
    }

    if let Some(fault) = fault {
        // An event that no effect matches is not worth a dead letter.
        // The worker records `no_effect` for it.
        if required.is_unmatched {
            return AdmissionVerdict::DUE;
        }
        return AdmissionVerdict::dead_letter(fault);
    }

    if source.require_version && fields.version.is_none() {
        let fault = MappedKey::Version.unusable_field(Reason::VersionMissing);
        return AdmissionVerdict::dead_letter(fault);
    }

    check_future_time(source, fields, now_ms)
}

/// Delays an otherwise usable event if it is ordered by its time, and that is more than
/// `max_future` ahead.
///
/// If such an event were applied at once, every event of its entity until that time would count as
/// older.
///
/// Example: at 10:00 an event without a version arrives, stamped 12:00. It waits until 12:00. No
/// event waits for longer than [`MAX_HOLD_MS`].
fn check_future_time(source: &Source, fields: &MappedFields<'_>, now_ms: i64) -> AdmissionVerdict {
    let ahead_ms = fields
        .occurred_at
        .map_or(0, |time_ns| (time_ns / 1_000_000).saturating_sub(now_ms));
    let is_ordered_by_time = fields.version.is_none()
        && source
            .effects_for(fields.type_name())
            .any(Effect::is_ordered);
    if !is_ordered_by_time || ahead_ms <= source.mapping.max_future_ms {
        return AdmissionVerdict::DUE;
    }

    let due_ms = now_ms.saturating_add(ahead_ms.min(MAX_HOLD_MS));
    AdmissionVerdict {
        state: InitialState::ScheduledAt(due_ms),
        fault: None,
        refusal: Some(Reason::OccurredAtInFuture),
    }
}

/// Returns the fault of a body that is not in the format that the source expects.
/// A source that only reads headers expects none.
fn unreadable_body(source: &Source, fields: &MappedFields<'_>) -> Option<UnusableField> {
    let mapping = &source.mapping;
    let view = fields.lookup.view;
    if view.json().is_some() || !(mapping.reads_the_body() || mapping.reads_forms()) {
        return None;
    }

    let noted_fault = fields
        .unusable_fields
        .iter()
        .find(|fault| fault.key == MappedKey::Body);
    if let Some(fault) = noted_fault {
        return Some(*fault);
    }

    // Any text can be parsed as a form, and many clients send the content type of a form by
    // default. So a form is acceptable only if the source reads forms.
    let is_expected_form = !view.body().is_empty() && mapping.reads_forms();
    if is_expected_form {
        None
    } else {
        Some(MappedKey::Body.unusable_field(Reason::BodyNotJson))
    }
}

/// Returns the first required field that the event does not have at all.
fn missing_field(
    source: &Source,
    fields: &MappedFields<'_>,
    required: RequiredFields,
) -> Option<UnusableField> {
    let mapping = &source.mapping;
    let needs_entity = required.entity && mapping.has_entity();
    if needs_entity && fields.entity_id.is_none() {
        return Some(MappedKey::EntityId.unusable_field(Reason::EntityMissing));
    }
    if needs_entity && !mapping.entity_type.is_empty() && fields.entity_type.is_none() {
        return Some(MappedKey::EntityType.unusable_field(Reason::EntityMissing));
    }

    // With `require_version`, the caller reports the missing version instead.
    let lacks_position =
        fields.version.is_none() && fields.occurred_at.is_none() && !fields.is_untimed;
    if required.position && lacks_position && !source.require_version {
        return Some(MappedKey::OccurredAt.unusable_field(Reason::PositionMissing));
    }
    None
}
