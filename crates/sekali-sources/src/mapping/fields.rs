//! Reads the fields that identify and order an event, and notes those that cannot be read.

use sekali_model::event::Provenance;
use sekali_model::limits::{MAX_KEY_BYTES, MAX_TEXT_BYTES, MAX_URL_BYTES};
use sekali_model::reason::Reason;
use sekali_verify::ValueSource;

use super::{FieldReader, Mapping, MatchedRules};

/// The fields read from an event, before admission decides whether it is usable.
pub struct MappedFields<'a> {
    /// The type of the entity that the event is about.
    pub entity_type: Option<String>,
    /// The entity's id.
    pub entity_id: Option<String>,
    /// The event type.
    pub event_type: Option<String>,
    /// The tenant.
    pub scope: Option<String>,
    /// The entity's version.
    pub version: Option<i64>,
    /// When the event happened.
    pub occurred_at: Option<i64>,
    /// Whether the event may lack both version and time.
    pub is_untimed: bool,
    /// The values that are only stored for the audit trail.
    pub provenance: Provenance,
    /// Reads further values from the same event.
    pub lookup: FieldReader<'a>,
    /// Whether a string in the body has a NUL.
    pub has_nul: bool,
    /// Whether the sender may send this body without it being JSON.
    pub may_be_opaque: bool,
    /// The fields that cannot be read, in the order in which they were tried.
    pub unusable_fields: Vec<UnusableField>,
}

/// The body, or a key of `map`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MappedKey {
    /// The body as a whole.
    Body,
    /// `map.scope`
    Scope,
    /// `map.event_type`
    EventType,
    /// `map.entity_type`
    EntityType,
    /// `map.entity_id`
    EntityId,
    /// `map.version`
    Version,
    /// `map.occurred_at`
    OccurredAt,
    /// One of the keys that are only stored for the audit trail, by its name.
    Provenance(&'static str),
}

/// Why one field is unusable.
#[derive(Clone, Copy, Debug)]
pub struct UnusableField {
    /// The field.
    pub key: MappedKey,
    /// What is wrong with its value.
    pub reason: Reason,
}

impl MappedKey {
    /// Returns the fault that this field is unusable for `reason`.
    pub fn unusable_field(self, reason: Reason) -> UnusableField {
        UnusableField { key: self, reason }
    }
}

impl MappedFields<'_> {
    /// Returns the type under which the event is stored.
    pub fn type_name(&self) -> &str {
        self.event_type.as_deref().unwrap_or("unknown")
    }
}

impl Mapping {
    /// Reads all mapped fields of an event.
    /// A field that is unusable becomes `None`, and is listed in `faults`.
    pub fn find<'a>(&self, lookup: FieldReader<'a>, rules: &MatchedRules<'_>) -> MappedFields<'a> {
        let lookup = rules.reading(lookup);
        let mut faults = Vec::new();

        let mut text = |key, max| {
            value_or_note(
                lookup.text(self.places(key, rules).1, max),
                key,
                &mut faults,
            )
        };
        let [scope, event_type, entity_type, entity_id] = [
            MappedKey::Scope,
            MappedKey::EventType,
            MappedKey::EntityType,
            MappedKey::EntityId,
        ]
        .map(|key| text(key, MAX_KEY_BYTES));

        let mut text = |name, places: &[ValueSource], max| {
            value_or_note(
                lookup.text(places, max),
                MappedKey::Provenance(name),
                &mut faults,
            )
        };
        let provenance = Provenance {
            source_url: text("source_url", &self.source_url, MAX_URL_BYTES),
            content_hash: text("content_hash", &self.content_hash, MAX_TEXT_BYTES),
            producer: text("producer", &self.producer, MAX_TEXT_BYTES),
            delivered_at: text("delivered_at", &self.delivered_at, MAX_TEXT_BYTES),
        };

        let version = value_or_note(
            lookup.version(self.places(MappedKey::Version, rules).1),
            MappedKey::Version,
            &mut faults,
        );
        let occurred_at = value_or_note(
            lookup.time(self.places(MappedKey::OccurredAt, rules).1),
            MappedKey::OccurredAt,
            &mut faults,
        );

        MappedFields {
            entity_type,
            entity_id,
            event_type,
            scope,
            version,
            occurred_at,
            provenance,
            lookup,
            has_nul: false,
            may_be_opaque: false,
            is_untimed: rules.iter().any(|rule| rule.untimed),
            unusable_fields: faults,
        }
    }

    /// Returns the name of a key of `map`, and the places at which an event has its value.
    pub(crate) fn places<'r>(
        &'r self,
        key: MappedKey,
        rules: &MatchedRules<'r>,
    ) -> (&'static str, &'r [ValueSource]) {
        match key {
            MappedKey::Body => ("", &[]),
            MappedKey::Provenance(name) => (name, &[]),
            MappedKey::Scope => ("scope", &self.scope),
            MappedKey::EventType => (
                "event_type",
                rules.places(|rule| &rule.event_type, &self.event_type),
            ),
            MappedKey::EntityType => (
                "entity_type",
                rules.places(|rule| &rule.entity_type, &self.entity_type),
            ),
            MappedKey::EntityId => (
                "entity_id",
                rules.places(|rule| &rule.entity_id, &self.entity_id),
            ),
            MappedKey::Version => ("version", rules.places(|rule| &rule.version, &self.version)),
            MappedKey::OccurredAt => (
                "occurred_at",
                rules.places(|rule| &rule.occurred_at, &self.occurred_at),
            ),
        }
    }

    /// Formats the error for the field that made an event a dead letter.
    /// It quotes none of the event's values.
    pub fn explain(&self, fault: UnusableField, rules: &MatchedRules<'_>) -> String {
        let (name, places) = self.places(fault.key, rules);
        let sentence = fault.reason.sentence();
        let places: Vec<String> = places.iter().map(ToString::to_string).collect();
        match (name, places.is_empty()) {
            ("", _) => sentence.to_owned(),
            (_, true) => format!("map.{name}: {sentence}"),
            (_, false) => format!("map.{name}: {sentence} (read from {})", places.join(" or ")),
        }
    }
}

/// Returns the value that was read.
/// If it is unusable, adds the reason to `faults` and returns `None`.
fn value_or_note<T>(
    read: Result<Option<T>, Reason>,
    key: MappedKey,
    faults: &mut Vec<UnusableField>,
) -> Option<T> {
    read.unwrap_or_else(|reason| {
        faults.push(key.unusable_field(reason));
        None
    })
}
