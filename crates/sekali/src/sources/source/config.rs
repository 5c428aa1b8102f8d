//! The settings of a source as they stand in the config file. Data and their checks; unknown keys are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderName, Method};
use sekali_verify::{
    AnswerRules, Condition, Handshake, Map, Pattern, Pointer, Preset, Revision, Span, Unusable,
    ValueSources, Verb, VersionIs,
};
use serde::Deserialize;

use crate::model::answers::Answers;
use crate::model::error::{Error, Result};
use crate::model::fingerprint::FingerprintRule;
use crate::model::headers::KeptHeaders;
use crate::model::limits::MAX_KEY_BYTES;
use crate::model::order::{EffectOrder, EqualVersion, Tie};
use crate::model::retry::Retry;
use crate::sources::effect::{Effect, EffectKind, EffectSettings};
use crate::sources::forward::{Forward, ForwardSettings};
use crate::sources::mapping::{Mapping, Rules};

use super::addresses::Addresses;
use super::setting::{Mode, Ordering, RateLimit, RetryConfig, SchemeRef, SecretRef, Work};

/// The settings of one source.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SourceSettings {
    /// The stable id: the key of everything that is stored. It is never changed.
    pub id: String,
    /// Where it is received, `/hooks/{path}`; the id by default.
    pub path: Option<String>,
    /// The provider, from which everything is taken that is not set here.
    pub preset: Option<String>,
    /// Which corrections of the preset apply, of those that change types or entity ids (1).
    pub revision: Option<Revision>,
    /// How the sender signs.
    pub scheme: Option<SchemeRef>,
    /// The values that the preset or the scheme needs beside the secrets.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// What the sender asks beside sending events.
    pub handshake: Option<Vec<Handshake>>,
    /// Whether an address is called that a handshake asks to confirm.
    #[serde(default)]
    pub confirm_handshakes: bool,
    /// The URL as the sender knows it, where the server's own address and headers do not tell.
    pub public_url: Option<String>,
    /// The addresses that deliveries may come from; any where the list is missing.
    pub allow_from: Option<Addresses>,
    /// How many requests with a wrong signature are kept to be looked at.
    #[serde(default)]
    pub keep_rejected: u32,
    /// Must be true where the sender does not sign.
    #[serde(default)]
    pub unsigned: bool,
    /// The sender's secrets; any of them may have signed.
    #[serde(default)]
    pub secrets: Vec<SecretRef>,
    /// How far a signed time may be from now, in both directions (5m).
    pub tolerance: Option<Span>,
    /// How far it may be in the future, where that differs.
    pub tolerance_future: Option<Span>,
    /// Whether a late retry of a known event is refused like any other.
    #[serde(default)]
    pub strict_expiry: bool,
    /// What a signed delivery that cannot be used leads to.
    pub unusable: Option<Unusable>,
    /// What decides whether two deliveries of one id have the same content.
    #[serde(default)]
    pub fingerprint: FingerprintRule,
    /// Places in the body that may differ between deliveries of one event.
    pub volatile: Option<Vec<Pointer>>,
    /// How the payload is read.
    #[serde(default)]
    pub map: Map,
    /// The methods by which events come (POST); by GET, the query is the payload.
    pub methods: Option<Vec<Verb>>,
    /// Where the elements stand of a delivery that carries several events.
    pub batch: Option<Vec<Pattern>>,
    /// What makes a delivery one that may be a batch.
    pub batch_when: Option<Vec<Condition>>,
    /// `false` switches the replay guard off, where equal bodies under different ids are normal.
    pub replay_guard: Option<bool>,
    /// What an event does whose version its entity already has.
    pub equal_version: Option<EqualVersion>,
    /// Event types from the lowest to the highest rank at equal times; `*` stands for any text.
    pub rank: Option<Vec<String>>,
    /// What decides at equal times and ranks, where the sender says nothing.
    pub tie: Option<Tie>,
    /// Whether an event without a version goes to the dead letter.
    #[serde(default)]
    pub require_version: bool,
    /// How far ahead of the receiver an event may have happened (5m), where time decides the order.
    pub max_future: Option<Span>,
    /// How versions follow each other.
    #[serde(default)]
    pub order: Ordering,
    /// What part of the workers' time it gets.
    #[serde(default)]
    pub worker: Work,
    /// How failed attempts are repeated.
    #[serde(default)]
    pub retry: RetryConfig,
    /// How long an event waits for its own row, or for one that a foreign key needs (24h). With zero it is a dead letter at once.
    pub wait_for_row: Option<Span>,
    /// What the sender hears.
    #[serde(default)]
    pub answer: AnswerRules,
    /// How many verified deliveries are taken in.
    pub rate_limit: Option<RateLimit>,
    /// Further headers of the first delivery to store.
    #[serde(default)]
    pub store_headers: Vec<String>,
    /// When a delivery is answered.
    #[serde(default)]
    pub mode: Mode,
    /// After how long an event that a request applies is taken over, where its process died (5m); for `mode = "sync"`.
    pub lease: Option<Span>,
    /// The application that gets the event and answers it; for `mode = "sync"`.
    pub forward: Option<ForwardSettings>,
    /// What applying an event does.
    #[serde(default)]
    pub effect: Vec<EffectSettings>,
}

impl SourceSettings {
    pub(super) fn error(&self, field: &str, problem: impl Into<String>) -> Error {
        Error::config(format!("source.{}.{field}", self.id), problem)
    }

    pub(super) fn check_names(&self) -> Result<()> {
        let is_plain = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if self.id.len() > MAX_KEY_BYTES || !is_plain(&self.id) {
            return Err(self.error("id", "an id has letters, digits, - _ and ."));
        }
        if self.path.as_ref().is_some_and(|path| !is_plain(path)) {
            return Err(self.error(
                "path",
                "a path has letters, digits, - _ and ., without a slash",
            ));
        }
        let is_url = |url: &String| {
            let is_http = url.starts_with("https://") || url.starts_with("http://");
            is_http && !url.contains(['?', '#']) && url.parse::<http::Uri>().is_ok()
        };
        if self.public_url.as_ref().is_some_and(|url| !is_url(url)) {
            let problem = "write it like https://hooks.example.com/hooks/name: \
                without a query, which is always the one of the request";
            return Err(self.error("public_url", problem));
        }
        if self
            .rate_limit
            .is_some_and(|limit| limit.per_second == 0 || limit.burst == Some(0))
        {
            return Err(self.error("rate_limit", "a limit of 0 would let nothing in"));
        }
        if self.retry.max_attempts == Some(0) {
            return Err(self.error("retry.max_attempts", "at least one attempt is needed"));
        }
        Ok(())
    }

    /// Lists the methods by which events come.
    pub(super) fn methods(&self, preset: Option<&Preset>) -> Result<Vec<Method>> {
        let usual = preset.map_or(&[Verb::Post][..], |preset| &preset.methods);
        let methods = self.methods.as_deref().unwrap_or(usual);
        if methods.is_empty() {
            Err(self.error("methods", "at least one method is needed"))
        } else {
            Ok(methods.iter().map(|verb| verb.method()).collect())
        }
    }

    /// Refuses questions that could never be answered.
    pub(super) fn check_handshakes(&self, is_signed: bool) -> Result<()> {
        for handshake in self.handshake.iter().flatten() {
            if !is_signed && handshake.needs_secret() {
                let problem = format!(
                    "{} is answered with the secret, and there is none",
                    handshake.name
                );
                return Err(self.error("handshake", problem));
            }
            let is_missing = |name: &&str| !self.settings.contains_key(*name);
            if self.preset.is_none()
                && let Some(name) = handshake.settings().find(is_missing)
            {
                let problem = format!(
                    "{} can never be answered: settings.{name} is missing",
                    handshake.name
                );
                return Err(self.error("handshake", problem));
            }
        }
        Ok(())
    }

    /// Says what decides between two events of one version: with times, which two changes can share, nothing is a conflict.
    pub(super) fn equal_version(&self) -> EqualVersion {
        let default = match self.map.version_is {
            Some(VersionIs::Time) => EqualVersion::TieBreak,
            _ => EqualVersion::default(),
        };
        self.equal_version.unwrap_or(default)
    }

    /// Says what decides where nothing else does: with a clock that ticks in seconds an id would be wrong half of the time.
    pub(super) fn tie(&self, preset: Option<&Preset>) -> Tie {
        let default = match preset {
            Some(preset) if preset.clock.is_coarse() => Tie::Arrival,
            _ => Tie::default(),
        };
        self.tie.unwrap_or(default)
    }

    /// Decides whether the replay guard is on; it can be switched off, but not on where it makes no sense.
    pub(super) fn replay_guard(&self, can_be_on: bool) -> Result<bool> {
        match self.replay_guard {
            Some(true) if !can_be_on => Err(self.error(
                "replay_guard",
                "it needs a signature over the whole body, and an id outside of what is signed",
            )),
            wanted => Ok(wanted.unwrap_or(can_be_on)),
        }
    }

    pub(super) fn keep_rejected(&self) -> Result<u32> {
        match self.keep_rejected {
            kept @ 0..=100 => Ok(kept),
            _ => Err(self.error("keep_rejected", "at most 100 requests are kept")),
        }
    }

    pub(super) fn answers(&self, preset: Option<&Preset>) -> Result<Answers> {
        let none = AnswerRules::default();
        let answers = Answers::of(&self.answer, preset.map_or(&none, |preset| &preset.answer));
        if answers.are_allowed() {
            Ok(answers)
        } else {
            Err(self.error(
                "answer",
                "status is 200, 201, 202 or 204; inconsistent that of success or 409; in_progress 200, 409 or 429; refused 401, 403, 404, 406 or \
                 410; malformed 400, 403, 406, 410 or 422",
            ))
        }
    }

    pub(super) fn check_order(&self, effects: &[Effect], rules: &Rules) -> Result<()> {
        let map = &self.map;
        let is_mapped = |places: &Option<ValueSources>| {
            places.as_ref().is_some_and(|places| !places.0.is_empty())
        };
        let has_entity = is_mapped(&map.entity_id);
        let needs_order = effects
            .iter()
            .any(|effect| effect.order() == EffectOrder::LatestWins);
        if needs_order && !has_entity {
            return Err(self.error(
                "map.entity_id",
                "an effect with order = \"latest_wins\" needs an entity",
            ));
        }
        if needs_order
            && !is_mapped(&map.version)
            && !is_mapped(&map.occurred_at)
            && !rules.give_order()
        {
            return Err(self.error(
                "map",
                "order = \"latest_wins\" needs a version or an occurred_at to decide by",
            ));
        }
        let keeps_state = |effect: &&Effect| effect.keeps_state();
        let machines = effects.iter().filter(keeps_state).count();
        if machines > 0 && !has_entity {
            return Err(self.error(
                "map.entity_id",
                "a transition whose state no column of yours holds needs an entity",
            ));
        }
        if machines > 1 {
            let problem = "only one state machine can keep its state here; give the others table, key and column";
            return Err(self.error("effect", problem));
        }
        if (self.order.contiguous || self.require_version) && !is_mapped(&map.version) {
            return Err(self.error(
                "map.version",
                "contiguous and require_version need a version",
            ));
        }
        if self.order.first_version.is_some_and(|first| first < 0) {
            return Err(self.error("order.first_version", "versions are integers from 0"));
        }
        Ok(())
    }

    /// Checks where events are forwarded to.
    pub(super) fn forward(&self, resolve: super::Resolve<'_>) -> Result<Option<Forward>> {
        let Some(forward) = &self.forward else {
            return Ok(None);
        };
        if self.mode != Mode::Sync {
            let problem = "its answer is that of the delivery, so the source needs mode = \"sync\"";
            return Err(self.error("forward", problem));
        }
        let steps = |effect: &EffectSettings| effect.kind == EffectKind::Transition;
        if self.order.contiguous || self.effect.iter().any(steps) {
            let problem = "an application is asked before the order of events is known, so neither contiguous versions nor \
                transitions go with it";
            return Err(self.error("forward", problem));
        }
        let secret =
            resolve(&forward.secret).map_err(|problem| self.error("forward.secret", problem))?;
        let built = Forward::build(forward, secret);
        built
            .map(Some)
            .map_err(|problem| self.error("forward", problem))
    }

    /// Returns how long a request holds the event that it applies; `None` where a worker does that.
    pub(super) fn held_for(&self, has_batches: bool) -> Result<Option<Duration>> {
        match (self.mode, self.lease) {
            (Mode::Async, None) => Ok(None),
            (Mode::Async, Some(_)) => Err(self.error(
                "lease",
                "only a source with mode = \"sync\" has one; that of workers is worker.lease",
            )),
            (Mode::Sync, _) if has_batches => Err(self.error(
                "mode",
                "a delivery that carries several events has no single answer; leave batch out or write \"async\"",
            )),
            (Mode::Sync, lease) => match lease.map_or(Duration::from_secs(300), Duration::from) {
                lease if lease < Duration::from_secs(1) => {
                    Err(self.error("lease", "write 1s or more"))
                }
                lease => Ok(Some(lease)),
            },
        }
    }

    pub(super) fn work(&self) -> Result<Work> {
        let work = self.worker;
        if work.concurrency == Some(0) {
            return Err(self.error("worker.concurrency", "write 1 or more"));
        }
        match work.weight {
            1..=100 => Ok(work),
            _ => Err(self.error("worker.weight", "write a number from 1 to 100")),
        }
    }

    pub(super) fn retry(&self) -> Retry {
        let default = Retry::default();
        Retry {
            base: self.retry.base.map_or(default.base, Duration::from),
            cap: self.retry.cap.map_or(default.cap, Duration::from),
            max_attempts: self.retry.max_attempts.unwrap_or(default.max_attempts),
        }
    }

    pub(super) fn kept_headers(&self, mapping: &Mapping) -> Result<KeptHeaders> {
        let mut names: Vec<HeaderName> = vec![http::header::CONTENT_TYPE, http::header::USER_AGENT];
        names.extend(mapping.headers());
        for name in &self.store_headers {
            let name: HeaderName = name
                .parse()
                .map_err(|_| self.error("store_headers", format!("{name} is no header name")))?;
            names.push(name);
        }
        let key_entry = self.forward.as_ref().and_then(ForwardSettings::key_entry);
        Ok(KeptHeaders::new(names, key_entry))
    }
}
