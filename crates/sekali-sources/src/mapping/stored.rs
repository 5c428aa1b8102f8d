//! Reads a stored event with the current rules. The event may have been stored under another
//! revision, or before a correction.

use std::borrow::Cow;

use sekali_model::event::{CUSTOMER_STATE, ClaimedEvent, EntityKey};
use sekali_model::headers::{self, is_credential};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_order::{PayloadFacts, RemappedEvent};
use sekali_verify::{Piece, Revision, ValueSource};

use super::rules::MatchedRules;
use super::{FieldReader, MappedFields, MappedKey, Mapping};

const NEWEST_FIRST: [Revision; 4] = [
    Revision::Fourth,
    Revision::Third,
    Revision::Second,
    Revision::First,
];

impl Mapping {
    /// Finds out what the preset's rules say about a stored event, and which entity it has under
    /// each revision.
    pub fn read_stored(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> RemappedEvent {
        let is_mapped = !event.entity_id.is_empty() && event.event_type != CUSTOMER_STATE;
        if self.rules.all.is_empty() || !is_mapped {
            return RemappedEvent::default();
        }

        let event_type = read_again(lookup, &self.rules.type_places, &event.event_type);
        let newest = self.rules.matched_as(&event_type, lookup, NEWEST_FIRST[0]);
        let rules_by_revision = NEWEST_FIRST.map(|revision| newest.up_to(revision));
        let source_rules = newest.up_to(self.rules.revision);

        // Read the entity under each revision, as `[type, id]`.
        let stored = [&event.entity_type, &event.entity_id].map(Cow::from);
        let entities = rules_by_revision.each_ref().map(|rules| {
            let lookup = rules.reading(*lookup);
            [
                read_again(
                    &lookup,
                    rules.places(|rule| &rule.entity_type, &self.entity_type),
                    &event.entity_type,
                ),
                read_again(
                    &lookup,
                    rules.places(|rule| &rule.entity_id, &self.entity_id),
                    &event.entity_id,
                ),
            ]
        });
        let key = |[entity_type, entity_id]: [Cow<'_, str>; 2]| EntityKey {
            source: event.source.as_str().into(),
            scope: event.scope.clone(),
            entity_type: entity_type.into_owned(),
            entity_id: entity_id.into_owned(),
        };

        // Find the rules that gave the event its entity.
        // Admission may have used a later revision than the source has now.
        let stored_under = entities.iter().position(|entity| *entity == stored);
        let admission_rules =
            &rules_by_revision[stored_under.unwrap_or(rules_by_revision.len() - 1)];

        // A greater index is an older revision.
        // The event gets a new entity if it was stored under an older one, or under none.
        let current =
            NEWEST_FIRST.partition_point(|revision| *revision > self.rules.stored_revision());
        let new_entity = stored_under
            .is_none_or(|index| index > current)
            .then(|| key(entities[current].clone()));

        let renamed = source_rules
            .iter()
            .flat_map(|rule| &rule.former_entity_types)
            .map(|former| [former, &event.entity_id].map(Cow::from));
        RemappedEvent {
            former_entities: renamed
                .chain(entities.into_iter().skip(current + 1))
                .filter(|entity| *entity != stored)
                .map(key)
                .collect(),
            is_untimed: !event.position.is_placed()
                && admission_rules.iter().any(|rule| rule.untimed),
            deletes: admission_rules.iter().any(|rule| rule.deletes),
            restores: source_rules.iter().any(|rule| rule.restores),
            drops_version: !self.version.is_empty()
                && source_rules
                    .places(|rule| &rule.version, &self.version)
                    .is_empty(),
            new_entity,
        }
    }

    /// Reads the facts that `sekali_order` needs from a stored event.
    /// If the body was erased, rules are still matched by the event's type.
    pub fn payload(&self, mut event: ClaimedEvent) -> PayloadFacts {
        let has_body = event.body.is_some();
        let body = event.body.take().unwrap_or_default();
        self.look(&headers::read(&event.headers), &body, |lookup| {
            PayloadFacts {
                is_placed: event.position.is_placed(),
                received_at_ms: event.received_at,
                remapped: self.read_stored(&event, &lookup),
                has_body,
                sequence: has_body.then(|| self.sequence_in(&lookup)).flatten(),
                document: (has_body && self.links_events())
                    .then(|| lookup.view.document().to_vec()),
            }
        })
    }

    /// Copies those values from the `stored` event into `found` that cannot be read again.
    ///
    /// Such a value came from the URL, the enclosing batch or a header that is named like a
    /// credential, and none of these is stored.
    pub fn keep_lost(
        &self,
        found: &mut MappedFields<'_>,
        rules: &MatchedRules<'_>,
        stored: &ClaimedEvent,
    ) {
        let lookup = found.lookup;
        let has_lost = |key| self.places(key, rules).1.iter().any(is_lost);
        for (key, value, former) in [
            (MappedKey::Scope, &mut found.scope, &stored.scope),
            (
                MappedKey::EventType,
                &mut found.event_type,
                &stored.event_type,
            ),
            (
                MappedKey::EntityType,
                &mut found.entity_type,
                &stored.entity_type,
            ),
            (MappedKey::EntityId, &mut found.entity_id, &stored.entity_id),
        ] {
            if has_lost(key) && !former.is_empty() {
                *value = Some(read_again(&lookup, self.places(key, rules).1, former).into_owned());
            }
        }

        if found.version.is_none() && has_lost(MappedKey::Version) {
            found.version = stored.position.version;
        }
        if found.occurred_at.is_none() && has_lost(MappedKey::OccurredAt) {
            found.occurred_at = stored.position.occurred_at;
        }
    }

    /// Returns whether an event's id may have come from a part of the request that is not stored.
    pub fn may_lose_id(&self) -> bool {
        self.id_places().iter().any(is_lost)
    }

    /// Returns whether an event's tenant may have come from a part of the request that is not
    /// stored.
    pub fn may_lose_tenant(&self) -> bool {
        self.scope.iter().any(is_lost)
    }

    /// Returns the time that the event would get with the current rules, in nanoseconds UTC.
    /// Returns `None` if its body is gone.
    pub fn stored_time(&self, event: ClaimedEvent) -> Option<i64> {
        self.look(&headers::read(&event.headers), &event.body?, |lookup| {
            let rules = self.rules.matched(&lookup, self.rules.revision);
            self.find(lookup, &rules).occurred_at
        })
    }

    /// Returns the type that the event would get with the current rules.
    pub fn stored_type(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> String {
        let event_type = read_again(lookup, &self.rules.type_places, &event.event_type);
        let rules = self
            .rules
            .matched_as(&event_type, lookup, self.rules.revision);
        read_again(
            &rules.reading(*lookup),
            rules.places(|rule| &rule.event_type, &self.event_type),
            &event.event_type,
        )
        .into_owned()
    }
}

/// Reads a value again. Returns `stored` if the value may have come from a part of the request that
/// is not stored: the URL, the enclosing batch, or a header named like a credential, such as
/// `X-Event-Key`.
fn read_again<'a>(
    lookup: &FieldReader<'a>,
    places: &[ValueSource],
    stored: &'a str,
) -> Cow<'a, str> {
    if matches!(places, [ValueSource::Literal(only)] if only == stored) {
        return stored.into();
    }
    let readable = places.iter().take_while(|source| !is_lost(source)).count();
    lookup
        .borrow_text(&places[..readable], MAX_KEY_BYTES)
        .ok()
        .flatten()
        .unwrap_or(Cow::Borrowed(stored))
}

/// Returns whether a value comes from a part of the request that is not stored.
fn is_lost(source: &ValueSource) -> bool {
    match source {
        ValueSource::Query(_)
        | ValueSource::Tail(_)
        | ValueSource::Above(..)
        | ValueSource::Count(..) => true,
        ValueSource::Header(name) | ValueSource::DecodedHeader(name) => {
            is_credential(name.as_str())
        }
        ValueSource::Hash(source) => is_lost(source),
        ValueSource::Join(pieces) => pieces.iter().any(|piece| match piece {
            Piece::Needed(source) | Piece::Optional(source) => is_lost(source),
            _ => false,
        }),
        _ => false,
    }
}
