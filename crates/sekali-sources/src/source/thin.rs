//! Says which type a thin event gets, and whether its object is fetched.
//! Admission and `check` both ask this module.
//!
//! A thin type has a prefix, as in `v1.invoice.paid`. If the event is fetched, it loses that
//! prefix, so effects read it like a full event. Otherwise it keeps its type and its body. Types
//! are routing keys, so one that something takes with the prefix is not renamed for being
//! fetchable.
//!
//! | the event's object | the event loses its prefix |
//! | --- | --- |
//! | is one that `import` knows, such as an invoice | always |
//! | is another one, such as a payout | if an effect takes the type only without the prefix |
//! | does not exist | if an effect names exactly that type, and nothing takes it with the prefix |

use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_model::warning::{Warning, WarningCode};
use sekali_verify::ValueSources;
use sekali_verify::api::Call;

use super::{Notice, NoticeKind, Source};
use crate::effect::Effect;
use crate::mapping::FieldReader;
use crate::objects::{FetchRules, ObjectDescription, ThinEvents, ThinTypeGroup, thin_types};

/// A type of the provider's table, as one source treats it.
struct ThinType<'s> {
    group: &'s ThinTypeGroup,
    /// The provider's spelling.
    sent: &'s str,
    /// The type that effects and handlers see.
    delivered: &'s str,
    /// Whether it is a notice, and not an event as it is.
    is_notice: bool,
}

impl ThinEvents {
    fn without_prefix<'t>(&self, event_type: &'t str) -> &'t str {
        event_type.trim_prefix(&self.type_prefix)
    }
}

impl Source {
    /// Returns the form of thin events, if the source fetches their objects.
    pub fn thin_events(&self) -> Option<&ThinEvents> {
        match self.fetch()? {
            FetchRules::Thin(thin) => Some(thin),
            FetchRules::Bare(_) | FetchRules::Confirm(_) => None,
        }
    }

    /// Decides whether a delivery is a notice, a full event, or a thin event that runs as it is.
    pub(super) fn classify_thin(
        &self,
        thin: &ThinEvents,
        event_type: &str,
        lookup: &FieldReader<'_>,
    ) -> NoticeKind {
        let text = |places: &ValueSources| lookup.text(&places.0, MAX_KEY_BYTES).ok().flatten();
        let related = self
            .object_name(thin, event_type, text(&thin.object))
            .zip(text(&thin.id));

        let has_object = |object: &ObjectDescription| {
            let at = object.at().parse();
            at.is_ok_and(|at| matches!(lookup.view.json_at(&at), Ok(Some(_))))
        };
        if related.is_none() && self.objects.objects.iter().any(has_object) {
            return NoticeKind::FullEvent;
        }

        let object = related.as_ref().map(|(object, _)| &**object);
        if !self.is_thin_notice(thin, event_type, object) {
            return NoticeKind::Event;
        }
        let (object, id) = related.unwrap_or_default();
        let notice = Notice {
            object,
            id,
            event_id: String::new(),
            event_type: thin.without_prefix(event_type).to_owned(),
        };
        NoticeKind::Notice(notice, text(&thin.tenant))
    }

    /// Returns the kind of a thin event's object.
    /// Its type is tried first, in case the provider has another name for that kind.
    fn object_name(
        &self,
        thin: &ThinEvents,
        event_type: &str,
        providers_name: Option<String>,
    ) -> Option<String> {
        let full_type = thin.without_prefix(event_type);
        let mut objects = self.objects.objects.iter();
        objects
            .find(|object| object.type_patterns().any(|pattern| pattern == full_type))
            .map(|object| object.name.clone())
            .or(providers_name)
    }

    /// Applies the table at the top of this module.
    fn is_thin_notice(&self, thin: &ThinEvents, event_type: &str, object: Option<&str>) -> bool {
        let full_type = thin.without_prefix(event_type);
        let mut effects = self.effects_for(full_type);
        if let Some(object) = object {
            return self.objects.object(object).is_some()
                || effects.any(|effect| !effect.matches(event_type));
        }

        // A pattern is not enough. An upsert for `invoice.*` needs an invoice, and
        // `invoice.upcoming` has none.
        let is_named = effects.any(|effect| effect.written_types().any(|own| own == full_type));
        let is_taken_as_sent =
            self.forward.is_some() || self.effects_for(event_type).next().is_some();
        is_named && !is_taken_as_sent
    }

    /// Describes how to read a notice's object. Returns `None` if Sekali does not know that.
    pub fn object_of(&self, notice: &Notice) -> Option<ObjectDescription> {
        if let Some(object) = self.objects.object(&notice.object) {
            return Some(object.clone());
        }

        let thin = self.thin_events()?;
        let mut object = ObjectDescription {
            name: notice.object.clone(),
            envelope: self.objects.envelope.clone(),
            ..ObjectDescription::default()
        };
        if notice.has_object() {
            // A type that is newer than the table may still be about a known object.
            let has_type = |group: &&ThinTypeGroup| {
                let mut types = group.types.iter();
                types.any(|sent| thin.without_prefix(sent) == notice.event_type)
            };
            let has_name = |group: &&ThinTypeGroup| group.object.as_ref() == Some(&notice.object);
            let groups = || self.thin_type_groups().iter();
            let group = groups()
                .find(has_type)
                .or_else(|| groups().find(has_name))?;

            object.one = Some(Call::get(group.path.as_ref()?));
            object.deleted_type = group
                .types
                .iter()
                .find(|sent| sent.ends_with(".deleted"))
                .map(|sent| thin.without_prefix(sent).to_owned());
        }
        Some(object)
    }

    fn thin_type_groups(&self) -> &'static [ThinTypeGroup] {
        self.preset.map_or(&[], |preset| thin_types(preset.name))
    }

    /// Lists the provider's thin types, if the source fetches.
    fn known_thin_types(&self) -> Vec<ThinType<'_>> {
        let Some(thin) = self.thin_events() else {
            return Vec::new();
        };

        let mut known = Vec::new();
        for group in self.thin_type_groups() {
            for sent in &group.types {
                let object = group
                    .object
                    .clone()
                    .and_then(|name| self.object_name(thin, sent, Some(name)));
                let is_notice = self.is_thin_notice(thin, sent, object.as_deref());
                let delivered = if is_notice {
                    thin.without_prefix(sent)
                } else {
                    sent
                };
                known.push(ThinType {
                    group,
                    sent,
                    delivered,
                    is_notice,
                });
            }
        }
        known
    }

    /// Lists the provider's thin types without their prefix, if the source fetches.
    /// Many of them have no full twin.
    pub(super) fn unprefixed_thin_types(&self) -> Vec<String> {
        let Some(thin) = self.thin_events() else {
            return Vec::new();
        };
        let all = self
            .thin_type_groups()
            .iter()
            .flat_map(|group| &group.types);
        all.map(|sent| thin.without_prefix(sent).to_owned())
            .collect()
    }

    /// Warns of each type in `when` that no thin event gets, and of each whose object an effect
    /// would not find.
    pub(super) fn thin_type_risks(&self) -> Vec<Warning> {
        let known = self.known_thin_types();
        let mut warnings = Vec::new();
        for effect in &self.effects {
            for pattern in effect.written_types() {
                let problem = self
                    .misspelling(pattern, &known)
                    .or_else(|| self.missing_object(effect, pattern, &known));
                warnings.extend(problem.map(|problem| {
                    let message = format!("{} handles {pattern}, {problem}", effect.name());
                    Warning::new(WarningCode::ThinType, message).about(effect.name())
                }));
            }
        }
        warnings
    }

    /// Explains why no thin event matches a handler's pattern, if that is so.
    pub fn thin_misspelling(&self, pattern: &str) -> Option<String> {
        self.misspelling(pattern, &self.known_thin_types())
    }

    fn misspelling(&self, pattern: &str, known: &[ThinType<'_>]) -> Option<String> {
        let thin = self.thin_events()?;
        let matches = |event_type: &str| matches_pattern(pattern, event_type);
        if known.is_empty() || known.iter().any(|one| matches(one.delivered)) {
            return None;
        }

        if known.iter().any(|one| matches(one.sent)) {
            return Some(format!(
                "which never matches, because a fetched event loses the prefix {}; write {}",
                thin.type_prefix,
                thin.without_prefix(pattern)
            ));
        }
        if known
            .iter()
            .any(|one| matches(thin.without_prefix(one.sent)))
        {
            return Some(format!(
                "which never matches, because that event is not fetched, and keeps its prefix; write {}{pattern}",
                thin.type_prefix
            ));
        }

        // Any other mistake is a typo, which has a warning of its own.
        let full_types = self.mapping.payloads(self.preset).types;
        let mut full_types = full_types
            .iter()
            .filter(|full| !full.starts_with(&thin.type_prefix));
        if full_types.any(|full| patterns_overlap(pattern, full)) && !pattern.starts_with("v2.") {
            return Some(
                "which the provider sends only as a full event; receive that type at a source \
                 without fetch"
                    .to_owned(),
            );
        }
        None
    }

    /// Explains why an effect would lack the object of one of the types that a pattern matches.
    fn missing_object(
        &self,
        effect: &Effect,
        pattern: &str,
        known: &[ThinType<'_>],
    ) -> Option<String> {
        let at = self.objects.envelope.as_ref()?.at.as_str();
        let reads_object = effect
            .body_fields()
            .iter()
            .any(|(path, _)| path.starts_with(at));

        let mut taken = known
            .iter()
            .filter(|one| matches_pattern(pattern, one.delivered));
        taken.find_map(|one| {
            let ThinType { sent, delivered, .. } = one;
            let is_named = pattern == *delivered;
            match &one.group.object {
                Some(object) if one.is_notice => {
                    let notice = Notice {
                        object: self.object_name(self.thin_events()?, sent, Some(object.clone()))?,
                        id: "any".to_owned(),
                        event_id: String::new(),
                        event_type: (*delivered).to_owned(),
                    };
                    if self.object_of(&notice).is_some() {
                        return None;
                    }
                    Some(format!(
                        "but Sekali cannot fetch the {object} of {delivered}, so that event \
                         becomes a dead letter; write {sent} to get the event without its object, \
                         or describe the object in api.read.object"
                    ))
                }
                _ if !is_named || !reads_object => None,
                None => Some(format!("and reads {at}, but that thin event has no object")),
                Some(_) if one.group.path.is_some() => Some(format!(
                    "and reads {at}, but nothing is fetched for a type with its prefix; write {}",
                    self.thin_events()?.without_prefix(sent)
                )),
                Some(object) => Some(format!(
                    "and reads {at}, but Sekali cannot fetch its {object}; read /related_object/id, \
                     or describe the object in api.read.object"
                )),
            }
        })
    }
}
