//! Rules that override a preset's `[map]` for some events.
//!
//! The results of a released `[map]` must not change: ids are deduplication keys, entity ids are
//! primary keys, and types are routing keys. A correction is therefore a `[[rule]]` on top of the
//! map, so the engine can still compute an event's former keys. The top of `preset.rs` says which
//! corrections need a revision.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{AnswerForm, EnvironmentMark};
use crate::api::Api;
use crate::json::{Json, Pointer};
use crate::place::ValueSources;
use crate::view::View;

/// A preset's additions to its map.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PresetRules {
    /// Whether types have the form `NAME.action`, so that `NAME` matches all its actions.
    pub types_have_actions: bool,
    /// What changes for a source that switches to revision 2, if anything does.
    pub revision_2: Option<String>,
    /// The same for revision 3.
    pub revision_3: Option<String>,
    /// The same for revision 4.
    pub revision_4: Option<String>,
    /// Whether a body that does not claim to be JSON may be of any media type.
    pub any_body: bool,
    /// The field that marks test events, if the provider has one.
    pub environment_mark: Option<EnvironmentMark>,
    /// The texts that the provider sends in place of a missing number or time.
    pub null_words: Vec<String>,
    /// All rules that match an event apply. If two set the same key, the later one wins.
    #[serde(rename = "rule")]
    pub rules: Vec<MapRule>,
    /// The checks of unsigned fields against signed ones. They apply in every revision.
    #[serde(rename = "claim")]
    pub claims: Vec<Claim>,
    /// The states that order events with equal times. It needs a `sequence` of previous values.
    pub progress: Option<Progress>,
    /// The API that lists what the provider sent, if it has one.
    pub api: Option<Api>,
    /// Which customer an event concerns.
    pub customers: Customers,
    /// The answers that some requests get instead of the usual one.
    pub answer_forms: Vec<AnswerForm>,
}

impl PresetRules {
    /// Returns whether the preset's revisions differ in entity ids or event types.
    pub fn has_revisions(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.revision > Revision::First)
    }

    /// The top-level keys of a preset's file that belong to this struct, and not to `Preset`.
    pub(super) const KEYS: [&str; 12] = [
        "customers",
        "revision_3",
        "revision_4",
        "any_body",
        "environment_mark",
        "null_words",
        "types_have_actions",
        "revision_2",
        "rule",
        "claim",
        "progress",
        "api",
    ];
}

/// How events name the customer or user whom they concern.
/// No key or order depends on it, so it has no revisions.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Customers {
    /// Where the customer's id is. A preset writes it as `map.customer_id`.
    pub id: ValueSources,
    /// The types of the events about the customer itself. `*` matches any text.
    pub own_types: Vec<String>,
    /// Where those events have the id.
    pub own_id: ValueSources,
    /// The ids that the provider gives to guests. `*` matches any text.
    pub guests: Vec<String>,
    /// A prefix that only some events put before the id. It is not part of the id.
    pub prefix: String,
}

/// Something that an unsigned field says and a signed field must confirm, such as that an order is
/// paid.
///
/// Anyone who has seen one delivery can change its unsigned fields.
/// So if the signed field contradicts the claim, no effect runs.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Claim {
    /// The values that make the claim, in lower case.
    /// The letter case and surrounding spaces of an event's value are ignored.
    pub when: FieldValues,
    /// The values that make an exception: an event that has one of them does not make the claim.
    pub unless: Option<FieldValues>,
    /// The values that the signed field must have, if it is present.
    pub needs: FieldValues,
}

/// A test of whether one of several fields has one of several values.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FieldValues {
    /// The fields. Each of them is read.
    pub at: ValueSources,
    /// The values. `*` matches any text.
    pub is: Vec<String>,
}

/// States that an entity passes through in one direction only.
/// For example, an invoice is open before it is paid.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Progress {
    /// Where an event has its entity's state.
    pub at: Pointer,
    /// The states of each type of entity, earliest first. Any other state comes before them all.
    pub states: BTreeMap<String, Vec<String>>,
}

impl Progress {
    /// Returns the position of an event's state in the list, counting from 1, or 0 if it is not
    /// listed.
    pub fn stage(&self, entity_type: &str, event: &Json<'_>) -> usize {
        let Ok(Some(Json::String(state))) = event.get(&self.at) else {
            return 0;
        };
        let mut states = self.states.get(entity_type).into_iter().flatten();
        states
            .position(|known| Some(&**known) == state.as_str())
            .map_or(0, |index| index + 1)
    }
}

/// Which corrections of the presets a source accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "revision_schema"))]
#[serde(try_from = "i64")]
#[non_exhaustive]
pub enum Revision {
    /// The preset's map, with the corrections that change no id and no type.
    #[default]
    First = 1,
    /// Each entity corresponds to one table row.
    Second,
    /// It corrects further entities and types.
    Third,
    /// It corrects further entities and types again.
    Fourth,
}

impl Revision {
    /// The revision that new sources should use.
    pub const NEWEST: Self = Self::Fourth;
}

#[cfg(feature = "schema")]
fn revision_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    let numbers = Vec::from_iter(1..=Revision::NEWEST as i64);
    schemars::json_schema!({ "type": "integer", "enum": numbers })
}

impl TryFrom<i64> for Revision {
    type Error = String;

    fn try_from(number: i64) -> Result<Self, String> {
        match number {
            1 => Ok(Self::First),
            2 => Ok(Self::Second),
            3 => Ok(Self::Third),
            4 => Ok(Self::Fourth),
            _ => Err(format!("there is no revision {number}; write 1, 2, 3 or 4")),
        }
    }
}

/// Overrides parts of the map for some events.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MapRule {
    /// The event types that the rule applies to, as the preset's map reads them. Empty means all.
    pub types: Vec<String>,
    /// If set, the rule applies only to events that have one of these values.
    pub has: Option<ValueSources>,
    /// The first revision that has it.
    pub revision: Revision,
    /// Where the event type is.
    pub event_type: Option<ValueSources>,
    /// Where the entity's type is.
    pub entity_type: Option<ValueSources>,
    /// Where the entity's id is.
    pub entity_id: Option<ValueSources>,
    /// Whether `decoded-header:` removes the quotes around a value, except in the event id.
    pub quoted_headers: bool,
    /// Further types under which an entity with this id may be stored.
    pub former_entity_types: Vec<String>,
    /// Where the version is.
    pub version: Option<ValueSources>,
    /// Where the time of the event is.
    pub occurred_at: Option<ValueSources>,
    /// Whether an event without version and time is ordered directly after its entity's latest
    /// event.
    pub untimed: bool,
    /// Whether an untimed event removes its entity, so that events dated before its arrival are
    /// stale. Handlers and soft deletes need this flag, because they leave no tombstone.
    pub deletes: bool,
    /// Whether the event undoes an untimed event, such as a deletion, even if it is dated before
    /// that event's arrival.
    pub restores: bool,
    /// Where the preset used to read the event id. A stored event with that id is a duplicate too.
    pub former_event_id: Option<ValueSources>,
    /// A value that is appended to the event id, after an `@`.
    pub event_id_suffix: Option<ValueSources>,
    /// The id of the delivery, which its retries repeat.
    /// It is appended after the suffix and another `@`.
    pub delivery_id: Option<ValueSources>,
    /// Why different events can have equal bodies. Without `types`, a body may repeat only under
    /// the same type, and `has` must name a signed field.
    pub repeats: Option<Repeats>,
    /// Where the signed body names its tenant. If this is set, `repeats` applies only to events of
    /// that tenant, but whatever the type of the earlier event with this body was.
    pub repeats_in_tenant: Option<Pointer>,
}

impl MapRule {
    /// Returns whether an event has a value that `has` asks for.
    pub fn has_value_in(&self, view: &View<'_>) -> bool {
        let Some(places) = &self.has else {
            return true;
        };
        let mut values = places.0.iter().filter_map(|place| view.scalar(place).ok()?);
        values.any(|value| !value.as_text().is_empty())
    }
}

/// The ways in which distinct events can have equal bodies. Each one weakens the replay guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Repeats {
    /// A body passes the replay guard once for each of the rule's types.
    AcrossTypes,
    /// A body passes the replay guard under every new id.
    Always,
    /// A retry cannot be distinguished from a new event, so every delivery is an event.
    WithoutId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Preset;

    #[test]
    fn only_a_new_entity_or_type_needs_a_revision() {
        for preset in Preset::all() {
            let (name, all) = (preset.name, preset.rules());
            for (revision, changes) in [
                (Revision::Second, &all.revision_2),
                (Revision::Third, &all.revision_3),
                (Revision::Fourth, &all.revision_4),
            ] {
                let has_rules = all.rules.iter().any(|rule| rule.revision == revision);
                assert_eq!(changes.is_some(), has_rules, "{name}: {revision:?}");
            }
            for rule in &all.rules {
                let changes_key = [&rule.event_type, &rule.entity_type, &rule.entity_id]
                    .iter()
                    .any(|places| places.is_some())
                    || rule.quoted_headers;
                let changes_id = rule.event_id_suffix.is_some()
                    || rule.delivery_id.is_some()
                    || rule.repeats.is_some();
                assert!(
                    !changes_key || rule.revision > Revision::First,
                    "{name}: {rule:?}"
                );
                // A time may wait for a revision only together with the entity that it describes.
                let describes_new_entity = all.rules.iter().any(|other| {
                    let is_covered = |name: &String| {
                        let mut patterns = other.types.iter();
                        patterns.any(|own| name.starts_with(own.trim_end_matches('*')))
                    };
                    other.revision == rule.revision
                        && other.entity_id.is_some()
                        && rule.types.iter().all(is_covered)
                });
                assert!(
                    rule.revision == Revision::First || changes_key || describes_new_entity,
                    "{name}: every revision should have {rule:?}"
                );
                assert!(
                    !changes_id || rule.revision == Revision::First,
                    "{name}: {rule:?}"
                );
                assert!(
                    rule.repeats.is_none() || !rule.types.is_empty() || rule.has.is_some(),
                    "{name}: {rule:?}"
                );
            }
        }
    }
}
