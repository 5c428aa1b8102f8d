//! The settings of a source, as written in the config file, and their validation.
//! Unknown keys are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderName, Method};
use sekali_db::error::{Error, Result};
use sekali_model::answers::Answers;
use sekali_model::edition::Edition;
use sekali_model::facts::IdempotencyKeyForm;
use sekali_model::fingerprint::FingerprintRule;
use sekali_model::headers::KeptHeaders;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::order::{EqualVersion, Tie};
use sekali_model::retry::Retry;
use sekali_order::ConfiguredTieBreakers;
use sekali_verify::{
    AnswerForm, AnswerRules, Condition, EnvironmentMark, Handshake, Map, Pattern, Pointer, Preset,
    Revision, Scheme, Span, Unusable, ValueSources, Verb, VersionIs, signs_places,
};
use serde::Deserialize;

use super::addresses::Addresses;
use super::api::{ApiSettings, ImportSettings, ReconcileSettings};
use super::customers::FetchCustomers;
use super::environment::EnvironmentSetting;
use super::setting::{Mode, Ordering, RateLimit, RetryConfig, SchemeRef, SecretRef, Work};
use crate::effect::{Effect, EffectDefinition, build_effects};
use crate::forward::{FixedHeaders, Forward, ForwardSettings};
use crate::mapping::{ActiveRules, Mapping};
use crate::mirror::MirrorSetting;

/// The settings of one source.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "the settings of a source")]
#[non_exhaustive]
pub struct SourceDefinition {
    /// The stable id, under which all of the source's data is stored. Never change it.
    pub id: String,
    /// The path below `/hooks/`. Defaults to the id.
    pub path: Option<String>,
    /// The provider preset, which supplies defaults for the other settings.
    #[cfg_attr(feature = "schema", schemars(default, schema_with = "preset_schema"))]
    pub preset: Option<String>,
    /// The preset's revision. Later revisions have corrections that change event types or entity
    /// ids.
    pub revision: Option<Revision>,
    /// Set if the source says `edition = 2`. A config file has that line at its top.
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub edition: Option<Edition>,
    /// The provider's environment, live or test, whose events the source runs.
    /// If events have a mark, the default is live.
    #[cfg_attr(
        feature = "schema",
        schemars(default, schema_with = "environment_schema")
    )]
    pub environment: Option<EnvironmentSetting>,
    /// The field that marks test events, if the preset knows none.
    pub environment_mark: Option<EnvironmentMark>,
    /// How the sender signs.
    pub scheme: Option<SchemeRef>,
    /// The values that the preset or scheme needs in addition to the secrets.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The handshakes that the provider may send.
    pub handshake: Option<Vec<Handshake>>,
    /// Whether Sekali calls the confirmation URL of a handshake.
    #[serde(default)]
    pub confirm_handshakes: bool,
    /// The URL that the sender calls, if it cannot be derived from the server's settings and the
    /// request.
    pub public_url: Option<String>,
    /// The addresses that deliveries may come from. All by default.
    pub allow_from: Option<Addresses>,
    /// How many requests with a wrong signature are stored for inspection.
    #[serde(default)]
    pub keep_rejected: u32,
    /// Whether the sender repeats a delivery that was answered 503.
    /// The default is true, unless the preset says that it does not.
    pub sender_retries: Option<bool>,
    /// Must be true if the sender does not sign.
    #[serde(default)]
    pub unsigned: bool,
    /// The signing secrets. A signature by any of them is accepted.
    #[serde(default)]
    pub secrets: Vec<SecretRef>,
    /// The SQL query that selects a tenant and its secret in each row, in place of `secrets`.
    pub secrets_query: Option<String>,
    /// How far a signed time may be from now, in both directions (5m).
    pub tolerance: Option<Span>,
    /// How far a signed time may be in the future. Defaults to `tolerance`.
    pub tolerance_future: Option<Span>,
    /// Whether an expired timestamp is refused even for a duplicate of a stored event.
    #[serde(default)]
    pub strict_expiry: bool,
    /// How a verified but unusable delivery is handled.
    pub unusable: Option<Unusable>,
    /// How the bodies of two deliveries with the same event id are compared.
    #[serde(default)]
    pub fingerprint: FingerprintRule,
    /// The body fields that may differ between deliveries of one event.
    pub volatile: Option<Vec<Pointer>>,
    /// How the payload is read.
    #[serde(default)]
    pub map: Map,
    /// The HTTP methods allowed for events (POST). With GET, the query is the payload.
    pub methods: Option<Vec<Verb>>,
    /// The paths of the events in a delivery that carries several.
    pub batch: Option<Vec<Pattern>>,
    /// The conditions under which a delivery may be a batch.
    pub batch_when: Option<Vec<Condition>>,
    /// Set to `false` to turn the replay guard off, if identical bodies with different ids are
    /// normal.
    pub replay_guard: Option<bool>,
    /// How an event with the same version as its entity is handled.
    pub equal_version: Option<EqualVersion>,
    /// The order of event types with equal times, from lowest to highest rank.
    /// `*` matches any text.
    pub rank: Option<Vec<String>>,
    /// The tie-breaker for events with equal times and ranks that the sender's data does not order.
    pub tie: Option<Tie>,
    /// Whether an event without a version becomes a dead letter.
    #[serde(default)]
    pub require_version: bool,
    /// How far in the future an event's time may be (5m), if events are ordered by time.
    pub max_future: Option<Span>,
    /// How gaps between versions are handled.
    #[serde(default)]
    pub order: Ordering,
    /// The source's fair share of the workers.
    #[serde(default)]
    pub worker: Work,
    /// The retry policy.
    #[serde(default)]
    pub retry: RetryConfig,
    /// How long an event waits for its own row, or for one that a foreign key needs (24h).
    /// With zero it is a dead letter at once.
    pub wait_for_row: Option<Span>,
    /// The statuses and bodies of the answers.
    #[serde(default)]
    pub answer: AnswerRules,
    /// The rate limit on verified deliveries.
    pub rate_limit: Option<RateLimit>,
    /// Further headers of the first delivery to store.
    #[serde(default)]
    pub store_headers: Vec<String>,
    /// When a delivery is answered.
    #[serde(default)]
    pub mode: Mode,
    /// With `mode = "sync"`, how long a request's lease lasts (5m).
    /// If its process dies, the event is taken over after that.
    pub lease: Option<Span>,
    /// The application that gets the event and answers it; for `mode = "sync"`.
    pub forward: Option<ForwardSettings>,
    /// Access to the provider's API.
    pub api: Option<ApiSettings>,
    /// When and how the inbox is compared with the provider's log.
    pub reconcile: Option<ReconcileSettings>,
    /// When and how the provider's objects are compared with the rows.
    pub import: Option<ImportSettings>,
    /// Whether the provider's API is asked for the object of each delivery.
    pub fetch: Option<bool>,
    /// Whether an event about a customer's plan or money makes Sekali read that customer's whole
    /// state, or which parts of it.
    pub fetch_customers: Option<FetchCustomers>,
    /// Whether Sekali keeps a table for each kind of the provider's objects, or for which kinds.
    pub mirror: Option<MirrorSetting>,
    /// What applying an event does.
    #[serde(default)]
    pub effect: Vec<EffectDefinition>,
}

#[cfg(feature = "schema")]
fn preset_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "string", "enum": Vec::from_iter(Preset::names()) })
}

/// Also allows `env:NAME`, which `sekali-node` takes out of the file before it parses a source.
#[cfg(feature = "schema")]
fn environment_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "anyOf": [
        generator.subschema_for::<EnvironmentSetting>(),
        { "type": "string", "pattern": "^env:" },
    ] })
}

impl SourceDefinition {
    /// Creates the error about one of the source's keys.
    pub fn error(&self, field: &str, problem: impl Into<String>) -> Error {
        Error::config(format!("source.{}.{field}", self.id), problem)
    }

    /// Returns whether a delivery that is not stored is lost, because the sender does not repeat
    /// it.
    pub fn loses_refused(&self) -> bool {
        let preset = self.preset.as_deref().and_then(Preset::find);
        self.sender_retries.map_or_else(
            || preset.is_some_and(|preset| preset.retries.window == "none"),
            |retries| !retries,
        )
    }

    /// Refuses a path that can never have a value.
    pub(super) fn check_paths(
        &self,
        effects: &[Effect],
        mapping: &Mapping,
        kept: &KeptHeaders,
    ) -> Result<()> {
        for (index, effect) in effects.iter().enumerate() {
            if let Some(problem) = effect.unreadable_paths(mapping, kept).into_iter().next() {
                return Err(self.error(&format!("effect[{index}]"), problem));
            }
        }
        Ok(())
    }

    /// Validates the settings that depend on nothing else: the id, the path, the public URL, the
    /// rate limit and the attempts.
    pub(super) fn check_names(&self) -> Result<()> {
        let is_plain = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if self.id.len() > MAX_KEY_BYTES || !is_plain(&self.id) {
            return Err(self.error("id", "an id may contain only letters, digits, - _ and ."));
        }
        if self.path.as_ref().is_some_and(|path| !is_plain(path)) {
            return Err(self.error(
                "path",
                "a path may contain only letters, digits, - _ and . (no slash)",
            ));
        }

        let is_url = |url: &String| {
            let is_http = url.starts_with("https://") || url.starts_with("http://");
            is_http && !url.contains(['?', '#']) && url.parse::<http::Uri>().is_ok()
        };
        if self.public_url.as_ref().is_some_and(|url| !is_url(url)) {
            let problem = "write it like https://hooks.example.com/hooks/name: \
                without a query, which is taken from each request";
            return Err(self.error("public_url", problem));
        }

        if self
            .rate_limit
            .is_some_and(|limit| limit.per_second == 0 || limit.burst == Some(0))
        {
            return Err(self.error("rate_limit", "per_second and burst must be greater than 0"));
        }
        if self.retry.max_attempts == Some(0) {
            return Err(self.error("retry.max_attempts", "at least one attempt is needed"));
        }
        Ok(())
    }

    /// Returns the HTTP methods allowed for events.
    pub(super) fn methods(&self, preset: Option<&Preset>) -> Result<Vec<Method>> {
        let usual = preset.map_or(&[Verb::Post][..], |preset| &preset.methods);
        let methods = self.methods.as_deref().unwrap_or(usual);
        if methods.is_empty() {
            Err(self.error("methods", "at least one method is needed"))
        } else {
            Ok(methods.iter().map(|verb| verb.method()).collect())
        }
    }

    /// Refuses handshakes that lack a secret or setting that they need.
    pub(super) fn check_handshakes(&self, is_signed: bool) -> Result<()> {
        for handshake in self.handshake.iter().flatten() {
            if !is_signed && handshake.needs_secret() {
                let problem = format!(
                    "{} needs a secret, but the source is unsigned",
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

    /// Returns the rule for equal versions. If versions are times, two changes can share one, so
    /// the default is to break the tie instead of reporting a conflict.
    pub(super) fn equal_version(&self) -> EqualVersion {
        let default = match self.map.version_is {
            Some(VersionIs::Time) => EqualVersion::TieBreak,
            _ => EqualVersion::default(),
        };
        self.equal_version.unwrap_or(default)
    }

    /// Returns the tie-breaker. If the provider's clock ticks in seconds, the default is arrival
    /// order, since ordering by id would be wrong half of the time.
    pub(super) fn tie(&self, preset: Option<&Preset>) -> Tie {
        let default = match preset {
            Some(preset) if preset.clock.is_coarse() => Tie::Arrival,
            _ => Tie::default(),
        };
        self.tie.unwrap_or(default)
    }

    /// Returns the tie-breakers that the user has configured.
    /// Call this before the preset's are merged in.
    pub(super) fn own_order(&self) -> ConfiguredTieBreakers {
        ConfiguredTieBreakers {
            has_rank: self.rank.is_some(),
            has_tie: self.tie.is_some(),
        }
    }

    /// Returns whether the replay guard is on.
    /// Turning it on is an error if the source cannot support it.
    pub(super) fn replay_guard(
        &self,
        schemes: &[Scheme],
        mapping: &Mapping,
        has_secrets: bool,
    ) -> Result<bool> {
        // The replay guard detects a signed body that is sent again under another id. So it needs a
        // signature that covers the whole body but not the id, and one event in each body.
        let covers_body = !schemes.is_empty() && schemes.iter().all(Scheme::covers_whole_body);
        let can_be_on =
            covers_body && !mapping.has_batches() && !signs_places(schemes, mapping.id_places());
        // A source without secrets sees no signature.
        // Its guard would compare bodies alone, although their signed times differ.
        let can_compare = has_secrets || !schemes.iter().any(Scheme::signs_time);

        match self.replay_guard {
            Some(true) if !can_be_on => Err(self.error(
                "replay_guard",
                "requires a signature that covers the whole body but not the event id",
            )),
            wanted => Ok(wanted.unwrap_or(can_be_on) && can_compare),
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
                "status must be 200, 201, 202 or 204; inconsistent: the success status or 409; in_progress: 200, 409 or 429; refused: 401, 403, 404, 406 or \
                 410; malformed: 400, 403, 406, 410 or 422",
            ))
        }
    }

    /// Returns the preset's answers to special requests, unless the source describes an answer of
    /// its own.
    pub(super) fn answer_forms(&self, preset: Option<&Preset>) -> &'static [AnswerForm] {
        let answer = &self.answer;
        let has_own_answer = answer.status.is_some()
            || answer.body.is_some()
            || answer.content_type.is_some()
            || answer.refused_body.is_some();
        match preset {
            Some(preset) if !has_own_answer => &preset.rules().answer_forms,
            _ => &[],
        }
    }

    /// Validates each effect, and adds its path to an error.
    pub(super) fn effects(
        &self,
        mapping: &Mapping,
        preset: Option<&Preset>,
    ) -> Result<Vec<Effect>> {
        // Reading the preset's payloads takes time, and only rows need them.
        let has_rows = self
            .effect
            .iter()
            .any(|effect| !effect.columns().is_empty() || effect.each.is_some());
        let payloads = mapping.payloads(preset.filter(|_| has_rows));
        build_effects(&self.effect, mapping, &payloads)
            .map_err(|(index, problem)| self.error(&format!("effect[{index}]"), problem))
    }

    /// Checks that `map` has the entity, version or time that the effects and the `order` settings
    /// need.
    pub(super) fn check_order(&self, effects: &[Effect], rules: &ActiveRules) -> Result<()> {
        let map = &self.map;
        let is_mapped = |places: &Option<ValueSources>| {
            places.as_ref().is_some_and(|places| !places.0.is_empty())
        };
        let has_entity = is_mapped(&map.entity_id);

        if effects.iter().any(Effect::is_ordered) && !has_entity {
            return Err(self.error(
                "map.entity_id",
                "an effect with order = \"latest_wins\" needs an entity, which is the object that \
                 an event is about; set the path of its id",
            ));
        }
        if effects.iter().any(Effect::needs_position)
            && !is_mapped(&map.version)
            && !is_mapped(&map.occurred_at)
            && !rules.provide_order()
        {
            return Err(self.error(
                "map",
                "order = \"latest_wins\" needs a version or an occurred_at to order events by",
            ));
        }

        let keeps_state = |effect: &&Effect| effect.keeps_state();
        let machines = effects.iter().filter(keeps_state).count();
        if machines > 0 && !has_entity {
            return Err(self.error(
                "map.entity_id",
                "a transition without table, key and column needs an entity, which is the object \
                 whose state it stores; set the path of its id",
            ));
        }
        if machines > 1 {
            let problem = "only one state machine per source can store its state in Sekali's tables; set table, key and column on the others";
            return Err(self.error("effect", problem));
        }

        if (self.order.contiguous || self.require_version) && !is_mapped(&map.version) {
            return Err(self.error(
                "map.version",
                "contiguous and require_version need a version",
            ));
        }
        if self.order.first_version.is_some_and(|first| first < 0) {
            return Err(self.error("order.first_version", "must be 0 or greater"));
        }
        Ok(())
    }

    /// Validates and builds the forward, if there is one.
    pub(super) fn forward(
        &self,
        has_transitions: bool,
        resolve: super::Resolve<'_>,
    ) -> Result<Option<Forward>> {
        let Some(forward) = &self.forward else {
            return Ok(None);
        };
        if self.mode != Mode::Sync {
            let problem = "the application's response is returned to the sender, so the source needs mode = \"sync\"";
            return Err(self.error("forward", problem));
        }
        if self.order.contiguous || has_transitions {
            let problem = "events are forwarded before their order is known, so neither order.contiguous nor \
                transitions can be used with forward";
            return Err(self.error("forward", problem));
        }

        let secret =
            resolve(&forward.secret).map_err(|problem| self.error("forward.secret", problem))?;
        let headers = FixedHeaders::read(&forward.headers, resolve)
            .map_err(|problem| self.error("forward.headers", problem))?;
        Forward::build(forward, secret, headers)
            .map(Some)
            .map_err(|problem| self.error("forward", problem))
    }

    /// Returns the duration of a synchronous request's lease, or `None` for an asynchronous source.
    pub(super) fn sync_lease(&self, has_batches: bool) -> Result<Option<Duration>> {
        match (self.mode, self.lease) {
            (Mode::Async, None) => Ok(None),
            (Mode::Async, Some(_)) => Err(self.error(
                "lease",
                "applies only with mode = \"sync\"; for other sources, set worker.lease",
            )),
            (Mode::Sync, _) if has_batches => Err(self.error(
                "mode",
                "a delivery that carries several events has no single answer; leave batch out or \
                 write mode = \"async\"",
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
            let name: HeaderName = name.parse().map_err(|_| {
                self.error(
                    "store_headers",
                    format!("{name} is not a valid header name"),
                )
            })?;
            names.push(name);
        }
        Ok(KeptHeaders::new(names))
    }

    pub(super) fn key_form(&self) -> IdempotencyKeyForm {
        self.forward
            .as_ref()
            .map_or(IdempotencyKeyForm::Plain, ForwardSettings::key_form)
    }
}
