//! Maps a source's payloads to event fields such as id, type, entity and version.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use sekali_model::document::Document;

use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_order::{self as order, SequenceValue};

use sekali_verify::{
    Condition, Customers, Decode, EnvironmentMark, EventIds, Json, MapRule, Opening, Pattern,
    Payloads, Preset, Request, Sequence, SignedPayload, ValueSource, ValueSources, VersionIs, View,
};
use serde_json::value::RawValue;

mod claims;
mod customer;
mod fields;
mod rules;
mod stored;
mod values;

pub use fields::{MappedFields, MappedKey, UnusableField};
pub(crate) use rules::ActiveRules;
pub use rules::MatchedRules;
pub(crate) use values::TimeFormats;
pub use values::{FieldReader, IdGenerator, traceparent};

/// How a source's payload is read.
#[derive(Clone, Debug)]
pub struct Mapping {
    /// Where the event id is.
    pub event_id: EventIds,
    /// Other places that must have the same id, if they have a value.
    pub event_id_same_as: Vec<ValueSource>,
    /// The value sources of the tenant.
    pub scope: Vec<ValueSource>,
    /// The value sources of the event type.
    pub event_type: Vec<ValueSource>,
    /// The value sources of the entity's type.
    pub entity_type: Vec<ValueSource>,
    /// The value sources of the entity's id.
    pub entity_id: Vec<ValueSource>,
    pub(crate) customers: Customers,
    pub(crate) version: Vec<ValueSource>,
    pub(crate) occurred_at: Vec<ValueSource>,
    /// What else in the payload orders an entity's events.
    pub sequence: Option<Sequence>,
    pub(crate) delivered_at: Vec<ValueSource>,
    pub(crate) producer: Vec<ValueSource>,
    pub(crate) source_url: Vec<ValueSource>,
    pub(crate) content_hash: Vec<ValueSource>,
    pub(crate) times: TimeFormats,
    /// The currencies in which the provider's minor units differ from ISO 4217.
    pub(crate) currency_exponents: BTreeMap<String, u8>,
    /// Whether a webhook may have replaced an event that was read from the provider's API. This
    /// stays true after the API key is removed from the configuration, since such events are still
    /// stored.
    pub(crate) may_have_replacements: bool,
    /// The field that marks test events.
    pub environment_mark: Option<EnvironmentMark>,
    /// Whether the source's preset allows bodies of any media type. `None` if there is no preset.
    pub(crate) any_body: Option<bool>,
    /// How the body is decoded before values are read from it.
    pub decode: Decode,
    /// Where the body has a signed token, if the claims of that token are the event's document.
    pub signed_payload: Option<SignedPayload>,
    /// The paths of the events in a delivery that carries several.
    pub batch: Vec<Pattern>,
    /// The conditions under which a delivery may be a batch.
    pub batch_when: Vec<Condition>,
    pub(crate) rank: Vec<String>,
    /// How far in the future an event's time may be.
    pub max_future_ms: i64,
    /// The preset's rules that apply to this source.
    pub rules: ActiveRules,
}

impl Mapping {
    /// Returns the value sources of the event id.
    pub fn id_places(&self) -> &[ValueSource] {
        self.event_id.places()
    }

    /// Returns all value sources of the event id, including those that only repeat it.
    pub fn all_id_places(&self) -> impl Iterator<Item = &ValueSource> {
        self.id_places().iter().chain(&self.event_id_same_as)
    }

    /// Lists every value source that may hold an event's version, and every one that may hold its
    /// time.
    pub fn position_places(&self) -> (ValueSources, ValueSources) {
        let places = |configured: &[ValueSource], key: fn(&MapRule) -> &Option<ValueSources>| {
            let of_rules = self
                .rules
                .all
                .iter()
                .flat_map(key)
                .flat_map(|places| &places.0);
            ValueSources(configured.iter().chain(of_rules).cloned().collect())
        };

        let mut versions = places(&self.version, |rule| &rule.version);
        let mut times = places(&self.occurred_at, |rule| &rule.occurred_at);
        if !self.counts_changes() {
            times.0.append(&mut versions.0);
        }
        (versions, times)
    }

    /// Lists the value sources that may hold the entity's id in the events whose types match a
    /// pattern.
    pub(crate) fn entity_places(&self, types: &str) -> Vec<&ValueSource> {
        let mut places = Vec::new();

        // A later rule overrides an earlier one, so the search goes backwards.
        // It ends at a rule that applies to all of these events.
        for rule in self.rules.all.iter().rev() {
            let has_types = |test: fn(&str, &str) -> bool| {
                rule.types.is_empty() || rule.types.iter().any(|pattern| test(pattern, types))
            };
            if let Some(entity_id) = &rule.entity_id
                && rule.revision <= self.rules.revision
                && has_types(patterns_overlap)
            {
                places.extend(&entity_id.0);
                if rule.has.is_none() && has_types(matches_pattern) {
                    return places;
                }
            }
        }

        // Some of the events may match no rule.
        // Their place is the usual one, which callers expect first.
        self.entity_id.iter().chain(places).collect()
    }

    /// Returns the paths of the events in a delivery that carries several.
    pub fn batch(&self) -> &[Pattern] {
        &self.batch
    }

    /// Returns the value sources of the sequence, if it is a value that rises with each event.
    pub fn rising(&self) -> &[ValueSource] {
        match &self.sequence {
            Some(Sequence::Rises(places)) => &places.0,
            _ => &[],
        }
    }

    /// Returns whether versions are counters, which are unique per change. Times are not.
    pub fn counts_changes(&self) -> bool {
        self.times.version_is == VersionIs::Integer
    }

    /// Returns whether a delivery may carry several events.
    pub fn has_batches(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Iterates over the headers that are read.
    pub(crate) fn headers(&self) -> impl Iterator<Item = HeaderName> {
        let lists = [
            self.event_id.places(),
            &self.event_id_same_as,
            &self.scope,
            &self.event_type,
            &self.entity_type,
            &self.entity_id,
            &self.version,
            &self.occurred_at,
            &self.customers.id.0,
            &self.delivered_at,
            &self.producer,
            self.rising(),
            &self.rules.places(),
            self.environment_mark
                .as_ref()
                .map_or(&[], |mark| &mark.at.0),
        ];
        ValueSources(lists.concat())
            .all()
            .filter_map(|source| match source {
                ValueSource::Header(name) | ValueSource::DecodedHeader(name) => Some(name.clone()),
                ValueSource::Nonce => Some(HeaderName::from_static("signature-input")),
                _ => None,
            })
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Finds the document in a body.
    pub fn open<'a>(&self, request: &Request<'a>) -> Opening<'a> {
        let opening = self.decode.open(request);
        match &self.signed_payload {
            Some(payload) => opening.with_claims(payload),
            None => opening,
        }
    }

    /// Decodes a stored event as admission did, and passes it to `read`.
    pub fn look<T>(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
        read: impl FnOnce(FieldReader<'_>) -> T,
    ) -> T {
        self.look_parsed(headers, body, None, read)
    }

    /// Like [`Self::look`], but uses `parsed` if it is the same document, so that the body is not
    /// parsed again.
    pub fn look_parsed<T>(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
        parsed: Option<&Document>,
        read: impl FnOnce(FieldReader<'_>) -> T,
    ) -> T {
        let opening = self.open(&Request::post(headers, body));
        let json = match parsed {
            Some(parsed) if parsed.bytes() == opening.document() => {
                Some(Cow::Borrowed(parsed.json()))
            }
            _ => opening.json().ok().map(Cow::Owned),
        };
        let view = View::whole(headers, None, &opening, body);
        self.with_inner(view, json.as_deref().as_slice(), read)
    }

    /// Returns whether events report the values that they replace.
    /// That shows the order of events with the same time.
    pub fn links_events(&self) -> bool {
        matches!(self.sequence, Some(Sequence::Follows(_)))
    }

    /// Returns whether ties between the events of this type of entity are already broken by their
    /// states.
    pub(crate) fn orders_ties_by_state(&self, entity_type: &str) -> bool {
        let progress = self.rules.progress.as_ref();
        self.links_events() && progress.is_some_and(|known| known.states.contains_key(entity_type))
    }

    /// Returns whether an event's sort key can depend on earlier events of its entity, and not only
    /// on the latest one.
    pub fn orders_by_history(&self) -> bool {
        self.links_events() || self.rules.have_untimed()
    }

    /// Returns how the sender shows the order of tied events, in the form that `sekali_order`
    /// takes.
    pub(crate) fn sequence_for_order(&self) -> Option<order::SenderSequence<'_>> {
        Some(match self.sequence.as_ref()? {
            Sequence::Follows(change) => {
                order::SenderSequence::Follows(change, self.rules.progress.as_ref())
            }
            // If the rising value is the event's id, it can be compared without reading the
            // payload.
            Sequence::Rises(places)
                if places
                    .0
                    .first()
                    .is_some_and(|place| self.id_places().first() == Some(place)) =>
            {
                order::SenderSequence::RisingId
            }
            Sequence::Rises(_) => order::SenderSequence::RisingValue,
        })
    }

    /// Returns the lowest rank that a deletion can have.
    pub(crate) fn deletion_rank(&self) -> Option<i64> {
        let deleting = self.rules.all.iter().filter(|rule| rule.deletes);
        let rank = |pattern: &String| {
            let has_one_rank = !pattern.contains('*') || self.rank.contains(pattern);
            if has_one_rank {
                self.rank_of(pattern)
            } else {
                i64::MIN
            }
        };
        deleting.flat_map(|rule| &rule.types).map(rank).min()
    }

    /// Reads the value that increases with each event, if the sender has one.
    pub fn sequence_value(&self, headers: &HeaderMap, body: &Bytes) -> Option<SequenceValue> {
        self.look(headers, body, |lookup| self.sequence_in(&lookup))
    }

    fn sequence_in(&self, lookup: &FieldReader<'_>) -> Option<SequenceValue> {
        SequenceValue::read(lookup.scalar(self.rising()).ok()??.as_text())
    }

    /// Converts an event whose body is a form or a signed token to JSON.
    /// Returns `None` for any other body.
    ///
    /// The result is the JSON document inside the body if there is one, and otherwise an object
    /// with all fields of the form.
    pub(crate) fn form_as_json(&self, headers: &HeaderMap, body: &Bytes) -> Option<Box<RawValue>> {
        let opening = self.open(&Request::post(headers, body));
        let fields: BTreeMap<&str, &str> = opening.form_fields().collect();
        if fields.is_empty() && self.signed_payload.is_none() {
            return None;
        }
        match serde_json::from_slice(opening.document()) {
            // The body is plain JSON, although its content type says that it is a form.
            Ok(_) if opening.document() == body => None,
            Ok(document) => Some(document),
            Err(_) => serde_json::value::to_raw_value(&fields).ok(),
        }
    }

    /// Decodes the nested document of `map.inner`, if there is one, and calls `read` with a reader
    /// for the event.
    pub fn with_inner<'v, T>(
        &self,
        view: View<'v>,
        lineage: &'v [&'v Json<'v>],
        read: impl FnOnce(FieldReader<'_>) -> T,
    ) -> T {
        let bytes = self.decode.inner_bytes(lineage.last().copied());
        let inner = bytes.as_deref().and_then(|bytes| Json::parse(bytes).ok());
        read(FieldReader {
            view: view.with_json(lineage, inner.as_ref()),
            times: &self.times,
            currency_exponents: &self.currency_exponents,
            may_have_replacements: self.may_have_replacements,
        })
    }

    /// Returns what a preset knows about the events.
    ///
    /// If the source reads the event type from another place than the preset does, the preset's
    /// types do not apply and are left out.
    pub(crate) fn payloads(&self, preset: Option<&Preset>) -> Payloads {
        let mut payloads = preset.map(Preset::payloads).unwrap_or_default();
        if self.event_type != self.rules.type_places {
            payloads.types.clear();
            if let [only] = &mut Vec::from_iter(payloads.objects.values_mut())[..]
                && only.is_default
            {
                only.changed.clear();
            }
        }
        payloads
    }

    /// Returns whether events have an entity.
    pub fn has_entity(&self) -> bool {
        !self.entity_id.is_empty()
    }

    /// Returns the position of an event type in `rank`, from 1, or 0 if no pattern matches it.
    ///
    /// The most specific pattern wins: `a.deleted` over `*.deleted` over `*`.
    pub fn rank_of(&self, event_type: &str) -> i64 {
        // If types have actions, the entry `issues` also matches `issues.opened`.
        let name = event_type
            .split('.')
            .next()
            .filter(|_| self.rules.types_have_actions);
        let matches_type = |(_, ranked): &(usize, &String)| {
            matches_pattern(ranked, event_type) || name == Some(ranked)
        };
        let specificity = |ranked: &str| (!ranked.contains('*'), ranked.len());
        self.rank
            .iter()
            .enumerate()
            .filter(matches_type)
            .max_by_key(|(_, ranked)| specificity(ranked))
            .map_or(0, |(index, _)| {
                i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1)
            })
    }
}

impl Mapping {
    /// Returns whether any mapped value comes from the body.
    pub fn reads_the_body(&self) -> bool {
        self.identifying()
            .any(|source| matches!(source, ValueSource::Body(_)))
    }

    /// Returns whether events may come as a form or as XML.
    pub fn reads_forms(&self) -> bool {
        self.identifying()
            .chain(self.id_places())
            .any(|source| matches!(source, ValueSource::Form(_) | ValueSource::Xml(_)))
    }

    fn identifying(&self) -> impl Iterator<Item = &ValueSource> {
        [
            &self.event_type,
            &self.entity_id,
            &self.version,
            &self.occurred_at,
        ]
        .into_iter()
        .flatten()
    }

    /// Returns whether the sender may send a body that is not JSON with these headers.
    pub fn may_be_opaque(&self, headers: &HeaderMap) -> bool {
        let media_type = headers
            .get(http::header::CONTENT_TYPE)
            .map(|value| value.as_bytes().to_ascii_lowercase());
        let claims_json = media_type
            .as_ref()
            .map(|text| text.windows(4).any(|part| part == b"json"));
        let reads_json = || {
            self.identifying()
                .chain(self.id_places())
                .any(|source| matches!(source, ValueSource::Body(_) | ValueSource::Join(_)))
        };

        // `claims_json` is `None` without a `Content-Type`.
        // Only a preset that allows any body accepts that as something other than JSON.
        match self.any_body {
            Some(any_body) => any_body && claims_json != Some(true),
            None => claims_json == Some(false) && !reads_json(),
        }
    }
}
