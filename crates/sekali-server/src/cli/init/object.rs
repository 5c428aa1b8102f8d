//! The object that a table keeps: its fields, and the events that carry it. Known from a preset, from a sample, or from both.

use std::collections::BTreeMap;

use sekali::effect::matches_pattern;
use sekali_verify::{FieldKind, Missing, PayloadObject, Preset, ValueSource, ValueSources};

use super::columns::ENTITY_ID;

/// A value that events really carry.
#[derive(Clone, Debug)]
pub(super) struct Field {
    /// Its name inside the object, such as `address/city`.
    pub(super) name: String,
    /// Where an effect reads it.
    pub(super) place: String,
    /// `None` if a sample does not show the type.
    pub(super) kind: Option<FieldKind>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Object {
    /// What it is called, in the singular.
    pub(super) name: String,
    /// What precedes a field's name in its place.
    pub(super) at: String,
    /// The name of the field that is the entity id.
    pub(super) id: String,
    pub(super) fields: Vec<Field>,
    pub(super) aliases: BTreeMap<String, String>,
    /// The event types that change it; all if there are none.
    pub(super) changed: Vec<String>,
    pub(super) ended: Vec<String>,
    /// Whether its events say which of them is newer.
    pub(super) has_order: bool,
    pub(super) missing: Missing,
    /// Whether the entity of its events is another object.
    pub(super) is_part: bool,
}

/// Drops case and separators, so that `customerId`, `customer_id` and `customer/id` are one name.
pub(super) fn plain(name: &str) -> String {
    name.chars()
        .filter(|character| character.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

impl Object {
    /// Finds a preset's object by its name. If the preset does not describe it, it has no fields.
    pub(super) fn of_preset(preset: &Preset, name: &str) -> Self {
        let objects = preset.payloads().objects;
        let is_meant = |known: &String| {
            [plain(known), plain(preset.name) + &plain(known)].contains(&plain(name))
        };
        let described = objects
            .iter()
            .find(|(known, _)| is_meant(known))
            .or_else(|| {
                objects
                    .iter()
                    .find(|(_, object)| object.names.iter().any(is_meant))
            })
            // Every event carries this one.
            .or_else(|| objects.iter().find(|(_, object)| object.changed.is_empty()));
        let object = described.map_or_else(
            || Self::undescribed(preset, name),
            |(name, object)| Self::described(name, object),
        );
        let has_places = preset
            .map
            .version
            .iter()
            .chain(&preset.map.occurred_at)
            .any(|places| !places.0.is_empty());
        Self {
            missing: preset.payloads().missing,
            has_order: has_places && !object.is_part,
            ..object
        }
    }

    /// Returns where the key of its row comes from.
    pub(super) fn key_place(&self) -> &str {
        self.field(&self.id)
            .filter(|_| self.is_part)
            .map_or(ENTITY_ID, |field| &field.place)
    }

    fn described(name: &str, object: &PayloadObject) -> Self {
        let field = |(name, kind): (&str, FieldKind)| Field {
            name: name.to_owned(),
            place: format!("{}{name}", object.at),
            kind: Some(kind),
        };
        Self {
            name: name.to_owned(),
            at: object.at.clone(),
            id: object.id.clone(),
            is_part: object.is_part,
            fields: object.fields().map(field).collect(),
            aliases: object.aliases.clone(),
            changed: object.changed.clone(),
            ended: object.ended.clone(),
            ..Self::default()
        }
    }

    fn undescribed(preset: &Preset, name: &str) -> Self {
        let around_id = || {
            let id = id_places(preset, name).into_iter().next()?;
            Some(id[..=id.rfind(['/', '[', ':'])?].to_owned())
        };
        Self {
            name: name.to_owned(),
            at: preset
                .things
                .at
                .as_ref()
                .map(|at| format!("{at}/"))
                .or_else(around_id)
                .unwrap_or_default(),
            changed: preset.things.changing(name),
            ended: preset.things.ending(name),
            ..Self::default()
        }
    }

    /// Finds a field by its own name.
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.fields
            .iter()
            .find(|field| plain(&field.name) == plain(name))
    }

    /// Finds a field by another name that it is known under.
    pub(super) fn aliased(&self, name: &str) -> Option<&Field> {
        let (_, field) = self
            .aliases
            .iter()
            .find(|(alias, _)| plain(alias) == plain(name))?;
        self.fields.iter().find(|known| known.name == *field)
    }
}

/// Lists the places in the body where a preset looks for the entity id. Those that name the object come first.
pub(super) fn id_places(preset: &Preset, object: &str) -> Vec<String> {
    let changing = preset.things.changing(object);
    let is_about = |pattern: &String| changing.iter().any(|own| matches_pattern(pattern, own));
    let ruled = preset
        .rules()
        .rules
        .iter()
        .filter(|rule| rule.types.iter().any(is_about))
        .filter_map(|rule| rule.entity_id.as_ref())
        .next_back();
    let mut places: Vec<String> = ruled
        .or(preset.map.entity_id.as_ref())
        .into_iter()
        .flat_map(ValueSources::all)
        .filter(|place| {
            matches!(
                place,
                ValueSource::Body(_) | ValueSource::Form(_) | ValueSource::Xml(_)
            )
        })
        .map(ToString::to_string)
        .collect();
    places.sort_by_key(|place| !place.split('/').any(|step| plain(step) == plain(object)));
    places
}
