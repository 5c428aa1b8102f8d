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

pub(crate) use fields::{MappedFields, MappedKey, UnusableField};
pub(crate) use rules::{ActiveRules, MatchedRules};
pub use values::traceparent;
pub(crate) use values::{FieldReader, IdGenerator, TimeFormats};

/// How a source's payload is read.
#[derive(Clone, Debug)]
pub struct Mapping {
    pub(crate) event_id: EventIds,
    pub(crate) event_id_same_as: Vec<ValueSource>,
    pub scope: Vec<ValueSource>,
    pub event_type: Vec<ValueSource>,
    pub entity_type: Vec<ValueSource>,
    pub entity_id: Vec<ValueSource>,
    pub(crate) customers: Customers,
    pub(crate) version: Vec<ValueSource>,
    pub(crate) occurred_at: Vec<ValueSource>,
    pub sequence: Option<Sequence>,
    pub(crate) delivered_at: Vec<ValueSource>,
    pub(crate) producer: Vec<ValueSource>,
    pub(crate) source_url: Vec<ValueSource>,
    pub(crate) content_hash: Vec<ValueSource>,
    pub(crate) times: TimeFormats,
    /// The currencies in which the provider's minor units differ from ISO 4217.
    pub(crate) currency_exponents: BTreeMap<String, u8>,
    /// Whether a webhook may have replaced an event from the provider's API. Removing the API's key does not change that.
    pub(crate) may_have_replacements: bool,
    /// The field that marks test events.
    pub environment_mark: Option<EnvironmentMark>,
    /// Whether its preset allows bodies of any media type. `None` if it has no preset.
    pub(crate) any_body: Option<bool>,
    pub decode: Decode,
    /// Where the body has its token, if that token's claims are the document.
    pub(crate) signed_payload: Option<SignedPayload>,
    pub(crate) batch: Vec<Pattern>,
    pub(crate) batch_when: Vec<Condition>,
    pub(crate) rank: Vec<String>,
    pub(crate) max_future_ms: i64,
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

    /// Lists every value source that may hold an event's version, and every one that may hold its time.
    #[doc(hidden)]
    pub fn position_places(&self) -> (ValueSources, ValueSources) {
        let places = |own: &[ValueSource], key: fn(&MapRule) -> &Option<ValueSources>| {
            let of_rules = self
                .rules
                .all
                .iter()
                .flat_map(key)
                .flat_map(|places| &places.0);
            ValueSources(own.iter().chain(of_rules).cloned().collect())
        };
        let mut versions = places(&self.version, |rule| &rule.version);
        let mut times = places(&self.occurred_at, |rule| &rule.occurred_at);
        if !self.counts_changes() {
            times.0.append(&mut versions.0);
        }
        (versions, times)
    }

    /// Lists the value sources that may hold the entity's id in the events whose types match a pattern.
    pub(crate) fn entity_places(&self, types: &str) -> Vec<&ValueSource> {
        let mut places = Vec::new();
        for rule in self.rules.all.iter().rev() {
            let has_types = |test: fn(&str, &str) -> bool| {
                rule.types.is_empty() || rule.types.iter().any(|own| test(own, types))
            };
            if let Some(own) = &rule.entity_id
                && rule.revision <= self.rules.revision
                && has_types(patterns_overlap)
            {
                places.extend(&own.0);
                if rule.has.is_none() && has_types(matches_pattern) {
                    return places;
                }
            }
        }
        // The usual place comes first.
        self.entity_id.iter().chain(places).collect()
    }

    /// Returns the paths of the events in a delivery that carries several.
    #[doc(hidden)]
    pub fn batch(&self) -> &[Pattern] {
        &self.batch
    }

    /// Returns the value sources of the sequence, if it is a value that rises with each event.
    pub(crate) fn rising(&self) -> &[ValueSource] {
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
    pub(crate) fn has_batches(&self) -> bool {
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
    pub(crate) fn open<'a>(&self, request: &Request<'a>) -> Opening<'a> {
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

    /// Does the same with a body that may be parsed already.
    pub(crate) fn look_parsed<T>(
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

    /// Returns whether events report the values that they replace, which shows the order of tied ones.
    pub(crate) fn links_events(&self) -> bool {
        matches!(self.sequence, Some(Sequence::Follows(_)))
    }

    /// Returns whether the tied events of this type of entity are ordered by their states already.
    pub(crate) fn orders_ties_by_state(&self, entity_type: &str) -> bool {
        let progress = self.rules.progress.as_ref();
        self.links_events() && progress.is_some_and(|known| known.states.contains_key(entity_type))
    }

    /// Returns whether an event's sort key can depend on more of its entity's events than the last.
    pub(crate) fn orders_by_history(&self) -> bool {
        self.links_events() || self.rules.have_untimed()
    }

    /// Returns how its sender shows the order of tied events.
    pub(crate) fn sequence_for_order(&self) -> Option<order::SenderSequence<'_>> {
        Some(match self.sequence.as_ref()? {
            Sequence::Follows(change) => {
                order::SenderSequence::Follows(change, self.rules.progress.as_ref())
            }
            // The id needs no read of the payload.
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
    pub(crate) fn sequence_value(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Option<SequenceValue> {
        self.look(headers, body, |lookup| self.sequence_in(&lookup))
    }

    fn sequence_in(&self, lookup: &FieldReader<'_>) -> Option<SequenceValue> {
        SequenceValue::read(lookup.scalar(self.rising()).ok()??.as_text())
    }

    /// Returns the JSON of an event whose body is a form or a signed token: its document, or else all fields of the form.
    pub(crate) fn form_as_json(&self, headers: &HeaderMap, body: &Bytes) -> Option<Box<RawValue>> {
        let opening = self.open(&Request::post(headers, body));
        let fields: BTreeMap<&str, &str> = opening.form_fields().collect();
        if fields.is_empty() && self.signed_payload.is_none() {
            return None;
        }
        match serde_json::from_slice(opening.document()) {
            // JSON that only claims to be a form.
            Ok(_) if opening.document() == body => None,
            Ok(document) => Some(document),
            Err(_) => serde_json::value::to_raw_value(&fields).ok(),
        }
    }

    pub(crate) fn with_inner<'v, T>(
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

    /// Returns what a preset knows of the events. If they get their types from another place, it does not know those.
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

    pub(crate) fn has_entity(&self) -> bool {
        !self.entity_id.is_empty()
    }

    pub(crate) fn rank_of(&self, event_type: &str) -> i64 {
        // The most specific pattern wins: `a.deleted` over `*.deleted` over `*`.
        let name = event_type
            .split('.')
            .next()
            .filter(|_| self.rules.types_have_actions);
        let fits = |(_, ranked): &(usize, &String)| {
            matches_pattern(ranked, event_type) || name == Some(ranked)
        };
        let specificity = |ranked: &str| (!ranked.contains('*'), ranked.len());
        self.rank
            .iter()
            .enumerate()
            .filter(fits)
            .max_by_key(|(_, ranked)| specificity(ranked))
            .map_or(0, |(index, _)| {
                i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1)
            })
    }
}

impl Mapping {
    pub(crate) fn reads_the_body(&self) -> bool {
        self.identifying()
            .any(|source| matches!(source, ValueSource::Body(_)))
    }

    /// Returns whether events may come as a form or as XML.
    pub(crate) fn reads_forms(&self) -> bool {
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
    pub(crate) fn may_be_opaque(&self, headers: &HeaderMap) -> bool {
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
        match self.any_body {
            Some(any_body) => any_body && claims_json != Some(true),
            None => claims_json == Some(false) && !reads_json(),
        }
    }
}
