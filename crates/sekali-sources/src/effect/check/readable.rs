//! Finds paths that can never have a value in a source's events.

use sekali_model::headers::KeptHeaders;
use sekali_verify::ValueSource;

use crate::effect::value::{context, money};
use crate::effect::{Effect, EventField, FieldRef, ValuePath};
use crate::mapping::Mapping;

impl Effect {
    /// Describes each of the effect's paths that can never have a value.
    pub(crate) fn unreadable_paths(&self, mapping: &Mapping, kept: &KeptHeaders) -> Vec<String> {
        let describe = |path: &ValuePath| {
            let why = context::never_stored(path, kept).or_else(|| never_mapped(path, mapping))?;
            Some(format!("{path} never has a value, because {why}"))
        };
        let mut problems: Vec<String> = self.paths().into_iter().filter_map(describe).collect();

        let currencies = self
            .values()
            .into_iter()
            .flat_map(|value| &value.minor_units)
            .flat_map(|paths| &paths.0);
        for path in currencies {
            if let Some(ValueSource::Literal(code)) = path.place()
                && money::exponent(code, &mapping.currency_exponents).is_none()
            {
                problems.push(format!("minor_units: {code} is no known currency"));
            }
        }
        problems.dedup();
        problems
    }
}

/// Returns why the source's mapping never provides a value for a path, or `None` if it may.
fn never_mapped(path: &ValuePath, mapping: &Mapping) -> Option<&'static str> {
    let is_ordered_by_rules = mapping.rules.provide_order() || mapping.rules.have_untimed();
    let is_xml = mapping
        .decode
        .document
        .as_ref()
        .is_some_and(|document| document.xml);
    let of_place = |place: &ValueSource| match place {
        ValueSource::Above(..) if !mapping.has_batches() => Some("the source has no batch"),
        ValueSource::Inner(_) if mapping.decode.inner.is_none() => Some("map.inner is not set"),
        ValueSource::Xml(_) if !is_xml => Some("map.document names no XML"),
        _ => None,
    };

    match path {
        ValuePath::Field(FieldRef::Event(field)) => match field {
            EventField::Version if mapping.version.is_empty() && !is_ordered_by_rules => {
                Some("map.version is not set")
            }
            EventField::OccurredAt if mapping.occurred_at.is_empty() && !is_ordered_by_rules => {
                Some("map.occurred_at is not set")
            }
            EventField::EntityId if !mapping.has_entity() && mapping.rules.all.is_empty() => {
                Some("map.entity_id is not set")
            }
            _ => None,
        },
        _ => path.places().iter().find_map(of_place),
    }
}
