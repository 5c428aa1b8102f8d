//! Lists an application's handlers for `doctor` and the console. It does no I/O.

use std::collections::BTreeMap;

use sekali_model::handled::HandlerKind;
use sekali_model::pattern::matches_pattern;
use sekali_model::timings;

use super::{ApplicationId, ApplicationRecord, ConfiguredApplication};

/// The handlers of one application, and the event types that none of them handles.
#[derive(Clone, Debug)]
pub struct HandlerOverview {
    /// The application.
    pub id: ApplicationId,
    /// When it last listed its handlers, in milliseconds UTC.
    /// If `None`, only the handlers that its answers named are known.
    pub listed_at: Option<i64>,
    /// Its handlers, by source and name.
    pub handlers: Vec<HandlerLine>,
    /// The types of its events that no handler has ever matched.
    pub unmatched: Vec<UnmatchedType>,
}

/// One handler.
#[derive(Clone, Debug, Default)]
pub struct HandlerLine {
    /// Its source.
    pub source: String,
    /// Its name.
    pub name: String,
    /// Its kind, if the application has listed the handler.
    pub kind: Option<HandlerKind>,
    /// The type patterns that it is registered for.
    /// If it is not listed, the types that it was seen to match.
    pub types: Vec<String>,
    /// The entries of `types` that no event has matched.
    pub unused_types: Vec<String>,
    /// When it last ran, in milliseconds UTC.
    pub ran_at: Option<i64>,
    /// Whether it can run.
    pub state: HandlerState,
}

/// Whether a handler can run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HandlerState {
    /// It gets events.
    #[default]
    Active,
    /// It no longer handles a type that it has run for.
    Missing,
    /// Its source is not configured.
    UnknownSource,
    /// Its source sends events to no application.
    NotSent,
}

/// An event type that has never had a handler.
#[derive(Clone, Debug)]
pub struct UnmatchedType {
    /// The events' source.
    pub source: String,
    /// The type, which the sender chose.
    pub event_type: String,
    /// When the last event of the type was sent, in milliseconds UTC.
    pub seen_at: i64,
    /// A handler's pattern that may be a typo of the type.
    pub similar: Option<String>,
}

impl HandlerOverview {
    /// Describes one of `all` applications. `sources` has the ids of the sources that exist.
    pub(crate) fn new(
        application: &ConfiguredApplication,
        record: &ApplicationRecord,
        all: &[ConfiguredApplication],
        sources: &[String],
        now_ms: i64,
    ) -> Self {
        let is_sent = |source: &str| all.iter().any(|other| other.gets_events_from(source));

        // `health` gives a deploy some time before it reports a handler as missing.
        // This list must not call an absent handler active, so it asks as if that time had passed.
        let missing = record.missing(now_ms + timings::HANDLER_MISSING_AFTER.ms());

        // One process may serve several destinations, and lists all of its handlers to each.
        // Leave out the handlers whose source sends only to another destination.
        let mut handlers = lines(application, record);
        handlers
            .retain(|line| application.gets_events_from(&line.source) || !is_sent(&line.source));

        for line in &mut handlers {
            let source = record.sources.get(&line.source);
            let is_used = |pattern: &str| {
                let mut seen = source.into_iter().flat_map(|source| source.types.keys());
                seen.any(|event_type| matches_pattern(pattern, event_type))
            };
            line.unused_types = line
                .types
                .iter()
                .filter(|pattern| !is_used(pattern))
                .cloned()
                .collect();
            line.ran_at = source.and_then(|source| source.ran_at(&line.name));

            line.state = if !sources.contains(&line.source) {
                HandlerState::UnknownSource
            } else if !is_sent(&line.source) {
                HandlerState::NotSent
            } else if missing
                .iter()
                .any(|lost| lost.source == line.source && lost.handler == line.name)
            {
                HandlerState::Missing
            } else {
                HandlerState::Active
            };
        }

        Self {
            id: application.id.clone(),
            listed_at: record.listing.as_ref().map(|listing| listing.at),
            handlers,
            unmatched: unmatched(application, record),
        }
    }
}

/// Returns the names and types of the listed handlers, and of those that only answers have named.
fn lines(application: &ConfiguredApplication, record: &ApplicationRecord) -> Vec<HandlerLine> {
    let mut lines: BTreeMap<(&str, &str), HandlerLine> = BTreeMap::new();
    for handler in record.listing.iter().flat_map(|listing| &listing.handlers) {
        let line = lines.entry((&handler.source, &handler.name)).or_default();
        line.kind = Some(handler.kind);
        line.types.extend_from_slice(&handler.types);
    }
    for (id, source) in record
        .sources
        .iter()
        .filter(|(id, _)| application.gets_events_from(id))
    {
        for (event_type, of_type) in &source.types {
            for name in of_type.handlers.keys() {
                let line = lines.entry((id, name)).or_default();
                if line.kind.is_none() {
                    line.types.push(event_type.clone());
                }
            }
        }
    }
    let named = |((source, name), line): ((&str, &str), HandlerLine)| HandlerLine {
        source: source.to_owned(),
        name: name.to_owned(),
        ..line
    };
    lines.into_iter().map(named).collect()
}

fn unmatched(
    application: &ConfiguredApplication,
    record: &ApplicationRecord,
) -> Vec<UnmatchedType> {
    let mut found = Vec::new();
    for (id, source) in record
        .sources
        .iter()
        .filter(|(id, _)| application.gets_events_from(id))
    {
        let types = source.types.iter();
        let types =
            types.filter(|(_, of_type)| !of_type.has_matched && of_type.handlers.is_empty());
        found.extend(types.map(|(event_type, of_type)| UnmatchedType {
            source: id.clone(),
            event_type: event_type.clone(),
            seen_at: of_type.seen_at,
            similar: record.typo_of(id, event_type),
        }));
    }
    found
}
