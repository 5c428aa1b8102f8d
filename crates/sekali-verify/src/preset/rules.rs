//! How a preset reads the events that its `[map]` does not fit.
//!
//! What `[map]` yields is released: ids are deduplication keys, entity ids are primary keys, and types are routing keys. So a
//! correction is a `[[rule]]` on top of it, and the engine can still tell what an event was known by before.
//! CONTRIBUTING.md says which corrections need a revision.

use serde::Deserialize;

use crate::place::ValueSources;

/// The part of a preset that goes beyond its map.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PresetRules {
    /// Whether types are `NAME.action`, so that `NAME` stands for all its actions.
    pub types_have_actions: bool,
    /// What changes for a source that switches to revision 2, if anything does.
    pub revision_2: Option<String>,
    /// Every rule that matches an event counts. If two set the same key, the later one wins.
    #[serde(rename = "rule")]
    pub rules: Vec<MapRule>,
}

impl PresetRules {
    pub(super) const KEYS: [&str; 3] = ["types_have_actions", "revision_2", "rule"];
}

/// Which corrections of the presets a source accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "i64")]
#[non_exhaustive]
pub enum Revision {
    /// Events that could be applied in 0.1.0 keep their types and entities.
    #[default]
    First = 1,
    /// An entity is what one row is about.
    Second,
}

impl Revision {
    /// The one that new sources should have.
    pub const NEWEST: Self = Self::Second;
}

impl TryFrom<i64> for Revision {
    type Error = String;

    fn try_from(number: i64) -> Result<Self, String> {
        match number {
            1 => Ok(Self::First),
            2 => Ok(Self::Second),
            _ => Err(format!("there is no revision {number}; write 1 or 2")),
        }
    }
}

/// Replaces places of the map for some events.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MapRule {
    /// The types that it is for, as the preset's map reads them. All if there are none.
    pub types: Vec<String>,
    /// If set, it is only for events with a value at one of these places.
    pub has: Option<ValueSources>,
    /// The revision that it belongs to.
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
    /// Whether an event without version and time is placed right behind its entity's last one.
    pub untimed: bool,
    /// Whether the event undoes an untimed one, even if it happened before that one arrived.
    pub restores: bool,
    /// What is appended to the event id, after an `@`.
    pub event_id_suffix: Option<ValueSources>,
    /// Why different events can have equal bodies.
    pub repeats: Option<Repeats>,
}

/// How the bodies of some types repeat by design. Each kind lets some replays through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Repeats {
    /// A body passes the replay guard once for each of the rule's types.
    AcrossTypes,
    /// A body passes the replay guard under every new id.
    Always,
    /// Nothing tells a retry from a new event, so every delivery is an event.
    WithoutId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Preset;

    #[test]
    fn no_rule_changes_what_is_released() {
        for preset in Preset::all() {
            let (name, all) = (preset.name, preset.rules());
            assert_eq!(
                all.revision_2.is_some(),
                all.rules
                    .iter()
                    .any(|rule| rule.revision == Revision::Second),
                "{name}"
            );
            for rule in &all.rules {
                let changes_key = [&rule.event_type, &rule.entity_type, &rule.entity_id]
                    .iter()
                    .any(|places| places.is_some())
                    || rule.quoted_headers;
                let changes_id = rule.event_id_suffix.is_some() || rule.repeats.is_some();
                assert!(
                    !changes_key || rule.revision > Revision::First,
                    "{name}: {rule:?}"
                );
                assert!(
                    !changes_id || rule.revision == Revision::First,
                    "{name}: {rule:?}"
                );
                assert!(
                    rule.repeats.is_none() || !rule.types.is_empty(),
                    "{name}: {rule:?}"
                );
            }
        }
    }
}
