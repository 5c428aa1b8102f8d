//! Reads a stored event with today's rules. It may have been stored under another revision, or by an earlier release.

use std::borrow::Cow;

use sekali_model::event::{ClaimedEvent, EntityKey};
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
    pub(crate) fn read_stored(
        &self,
        event: &ClaimedEvent,
        lookup: &FieldReader<'_>,
    ) -> RemappedEvent {
        if self.rules.all.is_empty() || event.entity_id.is_empty() {
            return RemappedEvent::default();
        }
        let event_type = read_again(lookup, &self.rules.type_places, &event.event_type);
        let newest = self.rules.matched_as(&event_type, lookup, NEWEST_FIRST[0]);
        let all = NEWEST_FIRST.map(|revision| newest.up_to(revision));
        let own = newest.up_to(self.rules.revision);
        // An entity is its type and its id here.
        let stored = [&event.entity_type, &event.entity_id].map(Cow::from);
        let entities = all.each_ref().map(|rules| {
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
        // The rules that gave the event its entity. Admission may have used a later revision than the source's.
        let stored_under = entities.iter().position(|entity| *entity == stored);
        let fitting = &all[stored_under.unwrap_or(all.len() - 1)];
        let today =
            NEWEST_FIRST.partition_point(|revision| *revision > self.rules.stored_revision());
        let new_entity = stored_under
            .is_none_or(|index| index > today)
            .then(|| key(entities[today].clone()));
        let renamed = own
            .iter()
            .flat_map(|rule| &rule.former_entity_types)
            .map(|former| [former, &event.entity_id].map(Cow::from));
        RemappedEvent {
            former_entities: renamed
                .chain(entities.into_iter().skip(today + 1))
                .filter(|entity| *entity != stored)
                .map(key)
                .collect(),
            is_untimed: !event.position.is_placed() && fitting.iter().any(|rule| rule.untimed),
            deletes: fitting.iter().any(|rule| rule.deletes),
            restores: own.iter().any(|rule| rule.restores),
            drops_version: !self.version.is_empty()
                && own.places(|rule| &rule.version, &self.version).is_empty(),
            new_entity,
        }
    }

    /// Reads what is left of an event for the order. If its body is erased, its type still decides.
    pub(crate) fn payload(&self, mut event: ClaimedEvent) -> PayloadFacts {
        let has_body = event.body.is_some();
        let body = event.body.take().unwrap_or_default();
        self.look(&headers::read(&event.headers), &body, |lookup| {
            PayloadFacts {
                is_placed: event.position.is_placed(),
                received_at: event.received_at,
                remapped: self.read_stored(&event, &lookup),
                has_body,
                sequence: has_body.then(|| self.sequence_in(&lookup)).flatten(),
                document: (has_body && self.links_events())
                    .then(|| lookup.view.document().to_vec()),
            }
        })
    }

    /// Keeps the stored values that cannot be read again, because they came from the URL, the batch or a credential header.
    pub(crate) fn keep_lost(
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
        found.version = found.version.or(stored
            .position
            .version
            .filter(|_| has_lost(MappedKey::Version)));
        found.occurred_at = found.occurred_at.or(stored
            .position
            .occurred_at
            .filter(|_| has_lost(MappedKey::OccurredAt)));
    }

    /// Returns whether an event's id may have come from a part of the request that is not stored.
    pub(crate) fn may_lose_id(&self) -> bool {
        self.id_places().iter().any(is_lost)
    }

    /// Returns the time that the event would get today, if its body is still stored.
    #[doc(hidden)]
    pub fn stored_time(&self, event: ClaimedEvent) -> Option<i64> {
        self.look(&headers::read(&event.headers), &event.body?, |lookup| {
            let rules = self.rules.matched(&lookup, self.rules.revision);
            self.find(lookup, &rules).occurred_at
        })
    }

    /// Returns the type that the event would get today.
    pub(crate) fn stored_type(&self, event: &ClaimedEvent, lookup: &FieldReader<'_>) -> String {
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

/// Reads a value again. Returns `stored` if the value may have come from a part of the request that is not stored: the
/// URL, the enclosing batch, or a header named like a credential, such as `X-Event-Key`.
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

fn is_lost(source: &ValueSource) -> bool {
    match source {
            ValueSource::Query(_) | ValueSource::Tail(_) | ValueSource::Above(..) | ValueSource::Count(..) => true,
            ValueSource::Header(name) | ValueSource::DecodedHeader(name) => is_credential(name.as_str()),
            ValueSource::Hash(source) => is_lost(source),
            ValueSource::Join(pieces) => pieces.iter().any(|piece| matches!(piece, Piece::Needed(source) | Piece::Optional(source) if is_lost(source))),
            _ => false,
        }
}
