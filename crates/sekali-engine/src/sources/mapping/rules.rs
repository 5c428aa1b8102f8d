//! Matches events against the mapping rules of a source's preset.

use std::sync::Arc;

use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{
    Claim, Map, MapRule, Preset, Progress, Repeats, Revision, ValueSource, ValueSources,
};

use super::FieldReader;

/// A preset's rules, without the parts that the source overrides.
#[derive(Clone, Debug, Default)]
pub struct ActiveRules {
    pub revision: Revision,
    pub(crate) types_have_actions: bool,
    pub(crate) all: Vec<MapRule>,
    pub(super) claims: Vec<Claim>,
    pub(crate) progress: Option<Progress>,
    /// The value sources of the event type that rules are matched against.
    pub(super) type_places: Vec<ValueSource>,
}

/// The rules that match an event.
pub struct MatchedRules<'r> {
    /// May include rules of later revisions.
    rules: Arc<[&'r MapRule]>,
    revision: Revision,
}

impl ActiveRules {
    pub(crate) fn new(preset: &Preset, own: &Map, revision: Revision) -> Self {
        let mut all = preset.rules().rules.clone();
        for rule in &mut all {
            if own.event_id.is_some() {
                rule.event_id_suffix = None;
                rule.delivery_id = None;
                rule.repeats
                    .take_if(|repeats| *repeats == Repeats::WithoutId);
            }
            if own.event_type.is_some() {
                rule.event_type = None;
            }
            // The tenant is part of an event's identity, so a rule must not change how the source's own is read.
            rule.quoted_headers &= own.scope.is_none();
            // A rule's version and time describe the rule's entity, so they are dropped with it.
            let loses_entity = own.entity_id.is_some() && rule.entity_id.take().is_some();
            if loses_entity || own.version.is_some() || own.occurred_at.is_some() {
                (rule.version, rule.occurred_at) = (None, None);
            }
            if own.entity_id.is_some() || own.entity_type.is_some() {
                rule.entity_type = None;
            }
        }
        Self {
            revision,
            types_have_actions: preset.rules().types_have_actions && own.event_type.is_none(),
            all,
            claims: preset.rules().claims.clone(),
            progress: preset
                .rules()
                .progress
                .clone()
                .filter(|_| own.sequence.is_none()),
            type_places: preset.map.event_type.clone().unwrap_or_default().0,
        }
    }

    pub fn matched(&self, lookup: &FieldReader<'_>, revision: Revision) -> MatchedRules<'_> {
        if self.all.is_empty() {
            return MatchedRules {
                rules: Arc::default(),
                revision,
            };
        }
        let event_type = lookup
            .borrow_text(&self.type_places, MAX_KEY_BYTES)
            .ok()
            .flatten();
        self.matched_as(&event_type.unwrap_or_default(), lookup, revision)
    }

    pub(super) fn matched_as(
        &self,
        event_type: &str,
        lookup: &FieldReader<'_>,
        revision: Revision,
    ) -> MatchedRules<'_> {
        let is_match = |rule: &&MapRule| {
            rule.revision <= revision
                && (rule.types.is_empty()
                    || rule
                        .types
                        .iter()
                        .any(|pattern| matches_pattern(pattern, event_type)))
                && rule.has_value_in(&lookup.view)
        };
        MatchedRules {
            rules: self.all.iter().filter(is_match).collect(),
            revision,
        }
    }

    /// Returns every value source that the rules read.
    pub(super) fn places(&self) -> Vec<ValueSource> {
        self.all
            .iter()
            .flat_map(|rule| {
                [
                    &rule.has,
                    &rule.event_type,
                    &rule.entity_type,
                    &rule.entity_id,
                    &rule.version,
                    &rule.occurred_at,
                ]
            })
            .flatten()
            .flat_map(|places| &places.0)
            .chain(&self.type_places)
            .cloned()
            .collect()
    }

    /// Returns whether any rule maps a version or a time.
    pub(crate) fn provide_order(&self) -> bool {
        self.all
            .iter()
            .any(|rule| rule.version.is_some() || rule.occurred_at.is_some())
    }

    /// Returns the revision that a stored event is read with. A source on revision 1 also tracks the entities of revision 2, so that it can switch.
    pub(crate) fn stored_revision(&self) -> Revision {
        self.revision.max(Revision::Second)
    }

    /// Adds `name.*` for each bare `name`, if the preset's event types have actions.
    pub fn with_actions(&self, patterns: &[String]) -> Vec<String> {
        let names = patterns
            .iter()
            .filter(|pattern| self.types_have_actions && !pattern.contains('.'));
        patterns
            .iter()
            .cloned()
            .chain(names.map(|name| format!("{name}.*")))
            .collect()
    }

    pub fn have_untimed(&self) -> bool {
        self.all.iter().any(|rule| rule.untimed)
    }
}

impl<'r> MatchedRules<'r> {
    /// Returns a lookup that reads headers as these rules say.
    pub(crate) fn reading<'a>(&self, lookup: FieldReader<'a>) -> FieldReader<'a> {
        FieldReader {
            view: lookup
                .view
                .unquoting(self.iter().any(|rule| rule.quoted_headers)),
            ..lookup
        }
    }

    /// Returns the value sources of the last rule that sets `key`, or else `map`.
    pub(crate) fn places(
        &self,
        key: fn(&MapRule) -> &Option<ValueSources>,
        map: &'r [ValueSource],
    ) -> &'r [ValueSource] {
        self.iter()
            .rev()
            .find_map(|rule| key(rule).as_ref())
            .map_or(map, |places| &places.0)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'r MapRule> {
        self.rules
            .iter()
            .copied()
            .filter(|rule| rule.revision <= self.revision)
    }

    /// Returns those of the rules that an earlier revision has.
    pub(super) fn up_to(&self, revision: Revision) -> Self {
        Self {
            rules: self.rules.clone(),
            revision,
        }
    }
}
