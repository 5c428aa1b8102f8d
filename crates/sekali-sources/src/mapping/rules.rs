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
    /// The source's revision of its preset.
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
    /// May include rules of later revisions than `revision`. [`Self::iter`] skips those.
    rules: Arc<[&'r MapRule]>,
    revision: Revision,
}

impl ActiveRules {
    /// Copies a preset's rules, and removes from them what the source's `map` sets itself.
    pub(crate) fn new(preset: &Preset, source_map: &Map, revision: Revision) -> Self {
        let mut all = preset.rules().rules.clone();
        for rule in &mut all {
            if source_map.event_id.is_some() {
                rule.former_event_id = None;
                rule.event_id_suffix = None;
                rule.delivery_id = None;
                rule.repeats
                    .take_if(|repeats| *repeats == Repeats::WithoutId);
            }
            if source_map.event_type.is_some() {
                rule.event_type = None;
            }
            // The tenant is part of an event's identity.
            // So if the source maps the tenant itself, no rule may change how it is read.
            rule.quoted_headers &= source_map.scope.is_none();

            // A rule's version and time describe the rule's entity, so they are dropped with it.
            let loses_entity = source_map.entity_id.is_some() && rule.entity_id.take().is_some();
            if loses_entity || source_map.version.is_some() || source_map.occurred_at.is_some() {
                rule.version = None;
                rule.occurred_at = None;
            }
            if source_map.entity_id.is_some() || source_map.entity_type.is_some() {
                rule.entity_type = None;
            }
        }

        Self {
            revision,
            types_have_actions: preset.rules().types_have_actions
                && source_map.event_type.is_none(),
            all,
            claims: preset.rules().claims.clone(),
            progress: preset
                .rules()
                .progress
                .clone()
                .filter(|_| source_map.sequence.is_none()),
            type_places: preset.map.event_type.clone().unwrap_or_default().0,
        }
    }

    /// Returns the rules that match an event.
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
                && is_for_type(rule, event_type)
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

    /// Returns whether a rule may give another type to some events that were stored with this one,
    /// under an earlier revision.
    pub fn may_change_type(&self, stored: &str) -> bool {
        let mut typing = self.all.iter().filter(|rule| rule.event_type.is_some());
        typing.any(|rule| rule.revision <= self.revision && is_for_type(rule, stored))
    }

    /// Returns whether any rule maps a version or a time.
    pub(crate) fn provide_order(&self) -> bool {
        self.all
            .iter()
            .any(|rule| rule.version.is_some() || rule.occurred_at.is_some())
    }

    /// Returns the revision that a stored event is read with.
    ///
    /// A source on revision 1 also tracks the entities of revision 2, so that the user can switch
    /// to it later.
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

    /// Returns whether a rule allows events without a version and a time.
    pub fn have_untimed(&self) -> bool {
        self.all.iter().any(|rule| rule.untimed)
    }
}

fn is_for_type(rule: &MapRule, event_type: &str) -> bool {
    let mut patterns = rule.types.iter();
    rule.types.is_empty() || patterns.any(|pattern| matches_pattern(pattern, event_type))
}

impl<'r> MatchedRules<'r> {
    /// Returns a reader that removes the quotes around header values, if one of these rules says
    /// so.
    pub(crate) fn reading<'a>(&self, lookup: FieldReader<'a>) -> FieldReader<'a> {
        FieldReader {
            view: lookup
                .view
                .unquoting(self.iter().any(|rule| rule.quoted_headers)),
            ..lookup
        }
    }

    /// Returns the value sources of the last rule that sets `key`, or else `map`.
    pub fn places(
        &self,
        key: fn(&MapRule) -> &Option<ValueSources>,
        map: &'r [ValueSource],
    ) -> &'r [ValueSource] {
        self.iter()
            .rev()
            .find_map(|rule| key(rule).as_ref())
            .map_or(map, |places| &places.0)
    }

    /// Lists the matched rules that exist in the revision.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'r MapRule> {
        self.rules
            .iter()
            .copied()
            .filter(|rule| rule.revision <= self.revision)
    }

    /// Returns the rules that also exist in an earlier revision.
    pub(super) fn up_to(&self, revision: Revision) -> Self {
        Self {
            rules: self.rules.clone(),
            revision,
        }
    }
}
