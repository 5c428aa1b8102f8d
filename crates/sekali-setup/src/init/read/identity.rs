//! What a preset reads from a sample: its type, its entity, and whether it can be ordered.

use http::HeaderValue;
use sekali_model::event::{InitialState, NewEvent};
use sekali_model::reason::Reason;
use sekali_node::config::{Config, DEFAULT_FILE};
use sekali_sources::Source;
use sekali_verify::{Preset, ValueSource, ValueSources};

use super::object::Object;
use super::sample::SamplePayload;
use crate::init::Init;
use crate::init::write::file;
use sekali_try::samples::{Sample, with_events};

/// Admission asks for an entity and a time only if an effect needs them.
const ORDERED_EFFECT: &str =
    "[[source.effect]]\nkind = 'delete'\ntable = 'any'\nkey.id = 'event:entity_id'\n";

pub(crate) struct Identity {
    pub(crate) event_type: Option<String>,
    pub(crate) entity_id: Option<String>,
    /// Whether it has no entity, or no place among the events of its entity.
    pub(crate) lacks_order: bool,
}

impl Identity {
    /// Reads a sample that may have been saved without its headers.
    /// It is then taken to be about `object`, and to have no known type.
    pub(crate) fn read(preset: &Preset, sample: &SamplePayload, object: &Object) -> Self {
        Self {
            event_type: Self::of(preset, &sample.request).event_type,
            ..Self::of(preset, &with_headers(preset, &sample.request, object))
        }
    }

    pub(crate) fn of(preset: &Preset, request: &Sample) -> Self {
        let event = admit(preset, request, "");
        let is_unordered = |event: NewEvent| {
            matches!(
                event.initial_state,
                InitialState::Settled(_, Reason::EntityMissing | Reason::PositionMissing)
            )
        };

        Self {
            event_type: event
                .as_ref()
                .map(|event| event.event_type.clone())
                .filter(|name| name != "unknown"),
            entity_id: event
                .map(|event| event.entity_id)
                .filter(|id| !id.is_empty()),
            lacks_order: admit(preset, request, ORDERED_EFFECT).is_none_or(is_unordered),
        }
    }

    /// Makes the field `id` an object's key, if the entity id is composed of more.
    pub(crate) fn correct_key(&self, object: &mut Object, sample: &SamplePayload) {
        let path = format!("{}{}", object.at, object.id);
        if let Some(entity) = self.entity_id.as_deref()
            && let Some(id) = sample.value(&path)
            && entity != id
            && entity.contains(id)
        {
            object.key.get_or_insert(path);
        }
    }
}

/// Builds a source with the preset, as a new file would have it.
pub(crate) fn source(preset: &Preset, effects: &str) -> Option<Source> {
    let text = format!(
        "{}{effects}",
        file::source(&Init::default(), preset, "UNUSED")
    );
    let mut config = Config::parse(&text, DEFAULT_FILE).ok()?;
    config.ignore_environments();
    Source::without_secrets(config.source.pop()?).ok()
}

fn admit(preset: &Preset, request: &Sample, effects: &str) -> Option<NewEvent> {
    let source = source(preset, effects)?;
    let (_, events) = with_events(vec![request.clone()], &source).ok()?.pop()?;
    events.into_iter().next()
}

/// Makes up the headers in which the provider sends the type, the time and the tenant, if the
/// request lacks them.
pub(crate) fn with_headers(preset: &Preset, request: &Sample, object: &Object) -> Sample {
    let mut event_type = object.changed.first().map_or("", String::as_str);
    if preset.rules().types_have_actions {
        event_type = event_type.split('.').next().unwrap_or_default();
    }

    let mut request = request.clone();
    for (places, value) in [
        (&preset.map.event_type, &*event_type.replace('*', "update")),
        (&preset.map.occurred_at, "2026-01-01T00:00:00Z"),
        (&preset.map.scope, "tenant.example"),
    ] {
        if let Some(ValueSource::Header(name)) = places.iter().flat_map(ValueSources::all).next()
            && let Ok(value) = HeaderValue::from_bytes(value.as_bytes())
        {
            request.headers.entry(name).or_insert(value);
        }
    }
    request
}
