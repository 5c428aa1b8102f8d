//! Validates `fetch = true`, and says which deliveries are notices.
//!
//! A notice is stored like an event, and runs nothing. A worker has its object read, and what it announced then becomes an event.

use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_model::warning::{Warning, WarningCode};
use sekali_verify::api::Api;
use sekali_verify::{Preset, Request, ValueSources};
use serde::{Deserialize, Serialize};

use super::{Mode, Source, SourceDefinition};
use crate::sources::effect::Effect;
use crate::sources::mapping::FieldReader;
use crate::sources::objects::{FetchRules, ObjectApi, ObjectDescription};
use crate::store::IsStored;

/// The type under which a notice is stored.
pub const NOTICE_TYPE: &str = "notice";
/// The stored header that tells an application how an event got its object.
pub const ORIGIN_HEADER: &str = "sekali-origin";
/// Its value for the object of a thin event.
pub(crate) const FETCHED: &str = "fetch";
/// Its value for an imported object.
pub(crate) const IMPORTED: &str = "import";

/// The stored header that says when an imported object was created, in nanoseconds UTC.
pub(crate) const CREATED_HEADER: &str = "sekali-created";

/// What a notice announces. It is stored as the notice's context, since it may come from the URL.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notice {
    /// The kind of object.
    pub object: String,
    /// The id to ask for.
    pub id: String,
    /// The id that the delivery has as an event.
    pub event_id: String,
    /// The type of the whole event.
    pub event_type: String,
}

impl Notice {
    /// Returns a query for whether the inbox has the event that it announces.
    pub fn is_stored(&self, source: &Source, scope: &str) -> IsStored {
        IsStored {
            source: source.sender.clone(),
            scope: scope.to_owned(),
            event_type: self.event_type.clone(),
            event_id: self.event_id.clone(),
        }
    }

    /// Reads a stored notice. Returns `None` if its payload is gone.
    pub fn of(event: &ClaimedEvent) -> Option<Self> {
        serde_json::from_str(event.context.as_deref()?).ok()
    }
}

/// What a delivery is to a source that fetches.
pub(crate) enum NoticeKind {
    /// An event like any other.
    Event,
    /// The full twin of a thin event.
    FullEvent,
    /// A notice, with its tenant if the source's mapping does not know that.
    Notice(Notice, Option<String>),
    /// A bare notice without a usable id.
    Malformed,
}

impl<E> SourceDefinition<E> {
    /// Returns whether it has `fetch = true`.
    #[doc(hidden)]
    pub fn fetches(&self) -> bool {
        self.fetch.or_else(|| self.api.as_ref()?.fetch) == Some(true)
    }

    /// Returns the description of its provider's log, if there is one.
    #[doc(hidden)]
    pub fn log_api(&self) -> Option<&Api> {
        let own = self.api.as_ref().and_then(|api| api.description.as_ref());
        own.or_else(|| Preset::find(self.preset.as_deref()?)?.rules().api.as_ref())
    }

    /// Returns the description of its provider's objects. Call this before the preset's map is merged into the source's.
    pub(super) fn objects(&self) -> Result<ObjectApi> {
        let own = self.api.as_ref().and_then(|api| api.read.as_ref());
        let objects = ObjectApi::of(self.preset.as_deref(), own)
            .map_err(|problem| self.error("api.read", problem))?;
        let is_described = own.is_some_and(|keys| keys.contains_key("own_events"));
        if self.map.event_id.is_some()
            && objects.own_events.is_some()
            && !is_described
            && self
                .api
                .as_ref()
                .is_some_and(|api| api.description.is_none())
        {
            let problem = "the API's answers are recognised by the preset's ids, so a payment could count twice; remove this key or [source.api]";
            return Err(self.error("map.event_id", problem));
        }
        Ok(objects)
    }

    /// Refuses a `fetch` that cannot work. If its notices have no signature, the source needs no secret.
    pub(super) fn settle_fetch(&mut self, objects: &ObjectApi) -> Result<()> {
        let problem = match &objects.fetch {
            _ if !self.fetches() => return Ok(()),
            None => {
                "Sekali does not know what to fetch for this provider; describe it in api.read.fetch"
            }
            Some(_) if objects.objects.iter().all(|object| object.one.is_none()) => {
                "api.read describes no object with a request `one`"
            }
            Some(FetchRules::Confirm(_)) if objects.own_events.is_none() => {
                "kind = \"confirm\" needs api.read.own_events"
            }
            Some(_) if self.mode == Mode::Sync => {
                "an object is fetched after its delivery is answered, so the source cannot have mode = \"sync\""
            }
            Some(FetchRules::Bare(bare)) if bare.unsigned && self.secrets.is_empty() => {
                self.scheme = None;
                self.unsigned = true;
                return Ok(());
            }
            Some(_) => return Ok(()),
        };
        Err(self.error("fetch", problem))
    }

    /// Refuses effects that name only the types of bare notices, unless they write rows. No fact has such a type.
    fn check_facts(&self, objects: &ObjectApi, effects: &[Effect]) -> Result<()> {
        for (index, effect) in effects.iter().enumerate() {
            let when = effect.type_patterns();
            if let Some(object) = objects
                .objects
                .iter()
                .find(|object| when.iter().all(|own| object.types.contains(own)))
                && let Some(paid) = object.paid_types().next()
                && !(when.is_empty() || effect.is_ordered_row())
            {
                let problem = format!(
                    "with fetch, an event has the type of the object's state; write that in when, such as {paid}"
                );
                return Err(self.error(&format!("effect[{index}]"), problem));
            }
        }
        Ok(())
    }

    /// Refuses effects that the objects of thin events would miss or mislead.
    pub(super) fn check_fetching(&self, objects: &ObjectApi, effects: &[Effect]) -> Result<()> {
        let thin = match &objects.fetch {
            Some(FetchRules::Thin(thin)) if self.fetches() => thin,
            Some(FetchRules::Bare(_)) if self.fetches() => {
                return self.check_facts(objects, effects);
            }
            _ => return Ok(()),
        };
        let is_fetched = |pattern: &str| {
            objects
                .objects
                .iter()
                .flat_map(ObjectDescription::type_patterns)
                .any(|own| patterns_overlap(pattern, &own))
        };
        for (index, effect) in effects.iter().enumerate() {
            let mut prefixed = effect
                .type_patterns()
                .iter()
                .filter_map(|pattern| pattern.strip_prefix(&thin.type_prefix));
            let problem = if !thin.type_prefix.is_empty()
                && let Some(full) = prefixed.find(|full| is_fetched(full) && !effect.matches(full))
            {
                format!(
                    "with fetch, a thin event has the type of the full one; write {full} in when"
                )
            } else if is_ledger(effect)
                && !effect.accepts_fetched
                && objects.fetches_for(effect.type_patterns())
            {
                format!(
                    "{} runs for each event, {}",
                    effect.name(),
                    ObjectApi::LEDGER_ADVICE
                )
            } else {
                continue;
            };
            return Err(self.error(&format!("effect[{index}]"), problem));
        }
        Ok(())
    }
}

fn is_ledger(effect: &Effect) -> bool {
    effect.statements().is_some() && !effect.is_ordered()
}

impl ObjectApi {
    /// Why something that runs for each event gets no fetched object, and what to do.
    pub const LEDGER_ADVICE: &str = "but a fetched object shows the state of now, so two events of one checkout can both say that it is paid; \
        record each purchase under the object's id, then add accept_fetched = true to the effect";

    /// Returns whether a thin event of these types may get a fetched object. Without any pattern, all types count.
    pub fn fetches_for(&self, patterns: &[String]) -> bool {
        let deletes = |pattern| {
            self.objects
                .iter()
                .any(|object| object.deleted_type.as_ref() == Some(pattern))
        };
        patterns.is_empty() || !patterns.iter().all(deletes)
    }
}

impl Source {
    /// Returns what it fetches, if it does.
    #[doc(hidden)]
    pub fn fetch(&self) -> Option<&FetchRules> {
        if self.fetches {
            self.objects.fetch.as_ref()
        } else {
            None
        }
    }

    /// Returns whether it can be compared with its provider's log. That has no thin events.
    #[doc(hidden)]
    pub fn has_log(&self) -> bool {
        self.has_api() && self.knows_log && !matches!(self.fetch(), Some(FetchRules::Thin(_)))
    }

    /// Lists the applications whose `each` and `after` handlers get the objects of thin events.
    #[doc(hidden)]
    pub fn accepting_fetched<'s>(&'s self, types: &'s str) -> impl Iterator<Item = &'s str> {
        let accepting = self
            .effects
            .iter()
            .filter(move |effect| effect.accepts_fetched && effect.may_match(types));
        accepting.filter_map(Effect::destination)
    }

    /// Returns whether a request is a bare notice that needs no signature.
    pub(super) fn is_unsigned_notice(&self, request: &Request<'_>) -> bool {
        /// Anyone may send one, so it must not cost much to store.
        const MAX_BYTES: usize = 1024;
        matches!(self.fetch(), Some(FetchRules::Bare(bare)) if bare.unsigned)
            && request.body.len() <= MAX_BYTES
            && self.mapping.look(request.headers, request.body, |lookup| {
                matches!(self.announced(&lookup), NoticeKind::Notice(..))
            })
    }

    /// Decides whether a delivery is a notice. The caller fills in its event id.
    pub(crate) fn announced(&self, lookup: &FieldReader<'_>) -> NoticeKind {
        let text = |places: &ValueSources| lookup.text(&places.0, MAX_KEY_BYTES).ok().flatten();
        let event_type = lookup
            .text(&self.mapping.event_type, MAX_KEY_BYTES)
            .ok()
            .flatten();
        let event_type = event_type.as_deref().unwrap_or("unknown");
        let notice = |object: &str, id, event_type: &str| Notice {
            object: object.to_owned(),
            id,
            event_id: String::new(),
            event_type: event_type.to_owned(),
        };
        let objects = &self.objects.objects;
        match self.fetch() {
            Some(FetchRules::Thin(thin)) => {
                let has_object = |object: &ObjectDescription| {
                    object
                        .at()
                        .parse()
                        .is_ok_and(|at| matches!(lookup.view.json_at(&at), Ok(Some(_))))
                };
                let full_type = event_type
                    .strip_prefix(&thin.type_prefix)
                    .unwrap_or(event_type);
                let is_wanted_whole = self
                    .effects_for(full_type)
                    .any(|effect| !effect.matches(event_type));
                // Its type shows the kind of object too, in case the provider has another name for that.
                let by_type = objects
                    .iter()
                    .find(|object| object.type_patterns().any(|own| own == full_type));
                let kind = by_type
                    .map(|object| object.name.clone())
                    .or_else(|| text(&thin.object));
                match kind.zip(text(&thin.id)) {
                    Some((kind, id)) if self.objects.object(&kind).is_some() || is_wanted_whole => {
                        NoticeKind::Notice(notice(&kind, id, full_type), text(&thin.tenant))
                    }
                    None if objects.iter().any(has_object) => NoticeKind::FullEvent,
                    _ => NoticeKind::Event,
                }
            }
            Some(FetchRules::Bare(bare)) => {
                let has_type = |object: &&ObjectDescription| {
                    object
                        .notice_types
                        .iter()
                        .any(|pattern| matches_pattern(pattern, event_type))
                };
                let mut candidates = objects.iter().filter(has_type).peekable();
                if candidates.peek().is_none() && self.is_signed() {
                    return NoticeKind::Event;
                }
                let id = text(&bare.id).unwrap_or_default();
                match candidates.find(|object| has_form(object, &id)) {
                    Some(object) => NoticeKind::Notice(notice(&object.name, id, event_type), None),
                    None => NoticeKind::Malformed,
                }
            }
            Some(FetchRules::Confirm(confirm))
                if !matches!(lookup.scalar(&confirm.has.0), Ok(None)) =>
            {
                NoticeKind::Notice(
                    notice(
                        &objects[0].name,
                        text(&confirm.id).unwrap_or_default(),
                        event_type,
                    ),
                    None,
                )
            }
            Some(FetchRules::Confirm(_)) | None => NoticeKind::Event,
        }
    }

    /// Warns of statements that take both a payment and its refunds, whose objects all say that it is paid.
    pub(super) fn repeated_by_refunds(&self) -> Vec<Warning> {
        let Some(FetchRules::Bare(_)) = self.fetch() else {
            return Vec::new();
        };
        let risk = |effect: &Effect, object: &ObjectDescription| {
            let paid = object.paid_types().find(|own| effect.matches(own))?;
            let totals = object.states.iter().filter(|state| state.total.is_some());
            let again = totals
                .flat_map(|state| &state.types)
                .find(|own| effect.matches(own))?;
            let name = effect.name();
            let message = format!(
                "{name} runs for {paid} and again for each {again}, whose status may be the same; to count a payment once, write when = [\"{paid}\"]"
            );
            Some(Warning::new(WarningCode::RepeatedByRefund, message).about(name))
        };
        let ledgers = self.effects.iter().filter(|effect| is_ledger(effect));
        ledgers
            .filter_map(|effect| {
                self.objects
                    .objects
                    .iter()
                    .find_map(|object| risk(effect, object))
            })
            .collect()
    }
}

fn has_form(object: &ObjectDescription, id: &str) -> bool {
    const MAX_LEN: usize = 64;
    (1..=MAX_LEN).contains(&id.len())
        && id
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        && object
            .id_form
            .as_ref()
            .is_none_or(|form| matches_pattern(form, id))
}
