//! The provider object that a table stores: its fields and its event types, taken from a preset, a sample, or both.

use std::collections::BTreeMap;

use sekali_engine::sources::effect::matches_pattern;
use sekali_verify::{
    FieldKind, Missing, PayloadObject, Preset, ValueSource, ValueSources, singular,
};

use super::columns::ENTITY_ID;
use super::names::{normalize, things_in};

/// A field that events are known to contain.
#[derive(Clone, Debug)]
pub(super) struct Field {
    /// Its name inside the object, such as `address/city`.
    pub(super) name: String,
    /// The value source that an effect uses to read it.
    pub(super) path: String,
    /// `None` if a sample does not show the type.
    pub(super) kind: Option<FieldKind>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Object {
    /// The singular name, such as `customer`.
    pub(super) name: String,
    /// The prefix of its fields' paths.
    pub(super) at: String,
    /// The name of the field that is the entity id.
    pub(super) id: String,
    pub(super) fields: Vec<Field>,
    pub(super) aliases: BTreeMap<String, String>,
    /// The numbers that only some of these objects have.
    pub(super) occasional: Vec<String>,
    /// The jq filter for each boolean column that no field fills.
    pub(super) flags: BTreeMap<String, String>,
    /// The name that a field has in older versions of the API.
    pub(super) formerly: BTreeMap<String, String>,
    /// The field that follows edits, for one that keeps its first value.
    pub(super) current: BTreeMap<String, String>,
    /// The event types that change it. Empty means all types.
    pub(super) changed: Vec<String>,
    pub(super) ended: Vec<String>,
    /// Whether its events have a version or a time to order them by.
    pub(super) has_order: bool,
    pub(super) missing: Missing,
    /// The names of the fields that are in minor units, and the value source of their currency.
    pub(super) minor_units: Option<(Vec<String>, String)>,
    /// Whether it is part of another object, which is the entity of its events.
    pub(super) is_part: bool,
}

impl Object {
    /// Finds a preset's object by the name of its table. If the preset does not describe it, it has no fields.
    pub(super) fn from_preset(preset: &Preset, table: &str) -> Self {
        let (objects, names) = (preset.payloads().objects, things_in(table));
        let find = |name: &String| {
            let matches_name = |known: &String| {
                [normalize(known), normalize(preset.name) + &normalize(known)]
                    .contains(&normalize(name))
            };
            let mut by_alias = objects
                .iter()
                .filter(|(_, object)| object.names.iter().any(matches_name));
            objects
                .iter()
                .find(|(known, _)| matches_name(known))
                .or_else(|| by_alias.next())
        };
        let name = &names[0];
        let described = names
            .iter()
            .find_map(find)
            // Fall back to the object that every event contains.
            .or_else(|| objects.iter().find(|(_, object)| object.changed.is_empty()));
        let object = described.map_or_else(
            || Self::undescribed(preset, name),
            |(name, object)| Self::described(name, object),
        );
        let has_order_fields = preset
            .map
            .version
            .iter()
            .chain(&preset.map.occurred_at)
            .any(|paths| !paths.0.is_empty());
        let currency = object.field("currency").map(|field| field.path.clone());
        Self {
            minor_units: currency.map(|currency| (preset.payloads().minor_units, currency)),
            missing: preset.payloads().missing,
            has_order: has_order_fields && !object.is_part,
            ..object
        }
    }

    /// Lists the object's lists, each with its path, and with its element as an object of its own.
    pub(super) fn lists(&self) -> Vec<(String, Self)> {
        let mut lists = BTreeMap::<&str, Vec<Field>>::new();
        for field in &self.fields {
            if let Some((list, name)) = field.name.split_once("/0/") {
                lists.entry(list).or_default().push(Field {
                    name: name.to_owned(),
                    path: format!("item:/{name}"),
                    kind: field.kind,
                });
            }
        }
        let element = |list: &str, fields: Vec<Field>| {
            // `price/unit_amount` can fill `unit_amount`, and `price/product` can fill `product_id`.
            let last = |field: &Field| field.name.rsplit('/').next().unwrap_or_default().to_owned();
            let short = fields
                .iter()
                .filter(|field| last(field) != "id" && !field.name.contains("/0"));
            let aliases = short.flat_map(|field| {
                [last(field), last(field) + "_id"].map(|alias| (alias, field.name.clone()))
            });
            let name = list
                .trim_end_matches("/data")
                .rsplit('/')
                .next()
                .unwrap_or(list);
            let within =
                |name: &String| Some(name.strip_prefix(list)?.strip_prefix("/0/")?.to_owned());
            let of_element = |pairs: &BTreeMap<String, String>| {
                pairs
                    .iter()
                    .filter_map(|(one, other)| within(one).zip(within(other)))
                    .collect()
            };
            Self {
                occasional: self.occasional.iter().filter_map(within).collect(),
                flags: BTreeMap::new(),
                formerly: of_element(&self.formerly),
                current: of_element(&self.current),
                name: singular(name),
                at: "item:/".to_owned(),
                id: "id".to_owned(),
                aliases: aliases.collect(),
                fields,
                is_part: true,
                ..self.clone()
            }
        };
        lists
            .into_iter()
            .map(|(list, fields)| (format!("{}{list}", self.at), element(list, fields)))
            .collect()
    }

    /// Finds the field that holds the id of another object, such as `customer` or `customer/id`.
    pub(super) fn reference(&self, thing: &str) -> Option<&Field> {
        let id = format!("{thing}id");
        let is_id = |field: &&Field| {
            matches!(
                field.kind,
                Some(FieldKind::Text | FieldKind::Integer) | None
            )
        };
        [self.field(&id), self.field(thing), self.aliased(&id)]
            .into_iter()
            .flatten()
            .find(is_id)
    }

    /// Returns the value source of a field's currency, if the field is an amount in minor units.
    pub(super) fn currency_of(&self, field: &Field) -> Option<&String> {
        let (amounts, currency) = self.minor_units.as_ref()?;
        let name = field.name.rsplit('/').next()?;
        amounts
            .iter()
            .any(|amount| amount == name)
            .then_some(currency)
    }

    /// Returns the value source of the field that `pairs` relates to this one.
    pub(super) fn related(
        &self,
        pairs: &BTreeMap<String, String>,
        field: &Field,
    ) -> Option<String> {
        pairs
            .get(&field.name)
            .map(|name| format!("{}{name}", self.at))
    }

    /// Returns the value source of the row's key.
    pub(super) fn key_source(&self) -> &str {
        self.field(&self.id)
            .filter(|_| self.is_part)
            .map_or(ENTITY_ID, |field| &field.path)
    }

    fn described(name: &str, object: &PayloadObject) -> Self {
        let field = |(name, kind): (&str, FieldKind)| Field {
            name: name.to_owned(),
            path: format!("{}{name}", object.at),
            kind: Some(kind),
        };
        Self {
            name: name.to_owned(),
            at: object.at.clone(),
            id: object.id.clone(),
            is_part: object.is_part,
            fields: object.fields().map(field).collect(),
            aliases: object.aliases.clone(),
            occasional: object.occasional.clone(),
            flags: object.flags.clone(),
            formerly: object.formerly.clone(),
            current: object.current.clone(),
            changed: object.changed.clone(),
            ended: object.ended.clone(),
            ..Self::default()
        }
    }

    fn undescribed(preset: &Preset, name: &str) -> Self {
        let around_id = || {
            let id = id_paths(preset, name).into_iter().next()?;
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

    /// Finds a field by name, ignoring aliases.
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.fields
            .iter()
            .find(|field| normalize(&field.name) == normalize(name))
    }

    /// Finds a field by an alias.
    pub(super) fn aliased(&self, name: &str) -> Option<&Field> {
        let (_, field) = self
            .aliases
            .iter()
            .find(|(alias, _)| normalize(alias) == normalize(name))?;
        self.fields.iter().find(|known| known.name == *field)
    }
}

/// Lists the body paths from which a preset reads the entity id. Paths that contain the object's name come first.
pub(super) fn id_paths(preset: &Preset, object: &str) -> Vec<String> {
    let changing = preset.things.changing(object);
    let is_about = |pattern: &String| changing.iter().any(|own| matches_pattern(pattern, own));
    let from_rule = preset
        .rules()
        .rules
        .iter()
        .filter(|rule| rule.types.iter().any(is_about))
        .filter_map(|rule| rule.entity_id.as_ref())
        .next_back();
    let mut paths: Vec<String> = from_rule
        .or(preset.map.entity_id.as_ref())
        .into_iter()
        .flat_map(ValueSources::all)
        .filter(|path| {
            matches!(
                path,
                ValueSource::Body(_) | ValueSource::Form(_) | ValueSource::Xml(_)
            )
        })
        .map(ToString::to_string)
        .collect();
    paths.sort_by_key(|path| {
        !path
            .split('/')
            .any(|step| normalize(step) == normalize(object))
    });
    paths
}
