//! Translates other spellings of event types, such as `ORDERS_PAID` for `orders/paid`.
//!
//! Some presets append a suffix to the ids of certain events. An imported key is then found only
//! for an event of the same type, so a type in another spelling would make every retry a new event.

use sekali_sources::SourceDefinition;
use sekali_verify::{Preset, Revision};

/// The types that are known for one source.
pub(super) struct KnownTypes {
    /// Types and patterns, as the provider spells them.
    known: Vec<String>,
    /// Whether the type is needed to recognise a retry.
    is_part_of_key: bool,
}

impl KnownTypes {
    pub(super) fn of(source: &SourceDefinition) -> Self {
        let mut known: Vec<String> = source
            .effect
            .iter()
            .flat_map(|effect| effect.when.clone())
            .collect();

        let preset = source
            .preset
            .as_deref()
            .and_then(Preset::find)
            .filter(|_| source.map.event_type.is_none());
        let rules = preset.map_or(&[][..], |preset| &preset.rules().rules);
        if let Some(preset) = preset {
            known.extend(preset.payloads().objects.into_values().flat_map(|object| {
                let of_forms = object.forms.into_iter().flat_map(|form| form.changed);
                of_forms.chain(object.changed).chain(object.ended)
            }));
            known.extend(
                rules
                    .iter()
                    // Shopify's Events has types such as `Product`.
                    // If those counted as known, a misspelled `Paid` would look right.
                    .filter(|rule| rule.revision < Revision::Fourth)
                    .flat_map(|rule| &rule.types)
                    .chain(&preset.rank)
                    .cloned(),
            );
        }
        known.retain(|name| !letters(name).is_empty());

        let is_part_of_key = source.map.event_id.is_none()
            && rules.iter().any(|rule| rule.event_id_suffix.is_some());
        Self {
            known,
            is_part_of_key,
        }
    }

    /// Returns a type as the provider spells it.
    /// Fails if the type is needed to recognise a retry, and its spelling is unknown.
    pub(super) fn translate(&self, name: &str) -> Result<String, String> {
        if self.known.iter().any(|known| known == name) {
            return Ok(name.to_owned());
        }

        // A known type that differs only in case and separators.
        let mut whole = self.known.iter().filter(|known| !known.contains('*'));
        if let Some(known) = whole.find(|known| letters(known) == letters(name)) {
            return Ok(known.clone());
        }

        // Keep the name if its spelling does not matter, or if it is written in the style of a
        // known type.
        if !self.is_part_of_key || self.known.iter().any(|known| shape(known) == shape(name)) {
            return Ok(name.to_owned());
        }

        self.known
            .iter()
            .find_map(|pattern| by_pattern(pattern, name))
            .ok_or_else(|| {
                format!(
                    "the type {name:?} matches none that this source knows; \
                     select it as the provider spells it with --query, or leave event_type out"
                )
            })
    }
}

/// Drops case and separators.
fn letters(name: &str) -> String {
    name.chars()
        .filter(|character| character.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

/// Returns which cases and separators a type has.
/// Underscores are ignored, because they occur in every spelling.
fn shape(name: &str) -> [bool; 5] {
    [
        name.contains(char::is_uppercase),
        name.contains(char::is_lowercase),
        name.contains('/'),
        name.contains('.'),
        name.contains(':'),
    ]
}

/// Spells `THEMES_CREATE` as `themes/create` for the pattern `*/create`, and likewise for one that
/// ends with `*`.
fn by_pattern(pattern: &str, name: &str) -> Option<String> {
    let snake = |text: &str| {
        text.to_lowercase()
            .replace(|character: char| !character.is_alphanumeric(), "_")
    };
    let (before, after) = pattern
        .split_once('*')
        .filter(|(_, after)| !after.contains('*'))?;
    let name = snake(name);
    let rest = name
        .strip_prefix(&snake(before))?
        .strip_suffix(&snake(after))?;
    (!rest.is_empty() && !pattern.contains(char::is_uppercase))
        .then(|| format!("{before}{rest}{after}"))
}
