//! A source: one sender as configured, checked once, and asked for every delivery.
//!
//! [`SourceSettings`] is the text of the config file as data; [`Source`] is what the engine works with. A source knows how
//! its sender signs ([`Source::verify`]), how its payload is read ([`crate::admit::identify`]) and what applying does
//! ([`crate::sources::effect`]). It does no I/O: secrets are handed in.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use sekali_verify::{
    Handshake, KeyDocuments, Pointer, Preset, Rejection, Request, Scheme, Sequence, Verified,
    Verifier, Verify, Window, signs_places,
};

use crate::db::Check;
use crate::model::error::{Error, Result};
use crate::model::event::Sender;
use crate::model::headers::KeptHeaders;
use crate::model::order::{EqualVersion, RULES, Rule, Tie};
use crate::model::reason::Outcome;
use crate::model::retry::Retry;
use crate::sources::effect::{Effect, EffectKind, EffectSettings, KeptTable};
use crate::sources::forward::Forward;
use crate::sources::handler::Handler;
use crate::sources::mapping::{Mapping, Rules};

mod addresses;
mod compat;
mod config;
mod mapping;
mod proof;
mod setting;
mod sources;

pub use crate::model::answers::{Answers, default_status};
pub use crate::model::fingerprint::FingerprintRule;
pub use addresses::{Addresses, Network};
pub use compat::SourceConfig;
pub use config::SourceSettings;
use proof::verifier;
pub use sekali_verify::{Span, Unusable};
pub use setting::{Mode, Ordering, RateLimit, RetryConfig, SchemeRef, SecretRef, Work};
pub use sources::Sources;

/// Turns a secret's reference (`env:NAME`, `file:PATH`) into its bytes, or says why it cannot.
pub type Resolve<'a> = &'a dyn Fn(&str) -> std::result::Result<Vec<u8>, String>;

/// Where a source's events come in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// At `/hooks/{path}`.
    Hook,
    /// At a route of the application, which alone can answer them.
    Route,
    /// In this process, which tells them itself.
    Inside,
}

/// One sender, checked and ready.
#[derive(Debug)]
pub struct Source {
    /// The stable id: the key of everything that is stored.
    pub id: Arc<str>,
    /// What the inbox knows of it.
    pub sender: Arc<Sender>,
    /// Where it is received: `/hooks/{path}`.
    pub path: String,
    /// How its payload is read.
    pub mapping: Mapping,
    /// What applying an event does.
    pub effects: Vec<Effect>,
    /// What a delivery that is signed but cannot be used leads to.
    pub unusable: Unusable,
    /// Whether a late retry of a known event is refused like any other.
    pub strict_expiry: bool,
    /// What an event does whose version its entity already has.
    pub equal_version: EqualVersion,
    /// What decides between two events at the same place, where the sender says nothing.
    pub tie: Tie,
    /// The rules of the order; a test switches one off to see that it is missed.
    pub rules: &'static [Rule],
    /// Whether an event without a version goes to the dead letter.
    pub require_version: bool,
    /// How versions follow each other.
    pub ordering: Ordering,
    /// What part of the workers' time it gets.
    pub work: Work,
    /// How failed attempts are repeated.
    pub retry: Retry,
    /// How many verified deliveries are taken in.
    pub rate_limit: Option<RateLimit>,
    /// Which headers of the first delivery are kept.
    pub kept_headers: KeptHeaders,
    /// What the sender asks beside sending events.
    pub handshakes: Vec<Handshake>,
    /// Whether an address is called that a handshake asks to confirm.
    pub confirm_handshakes: bool,
    /// The URL as the sender knows it, where the server's own address and headers do not tell.
    pub public_url: Option<String>,
    /// The addresses that deliveries may come from; any where there is no list.
    pub allow_from: Option<Addresses>,
    /// How many requests with a wrong signature are kept to be looked at.
    pub keep_rejected: u32,
    /// Places in bodies whose values nobody sees.
    pub private: Vec<Pointer>,
    /// The preset that it was made from.
    pub preset: Option<&'static Preset>,
    /// The application that gets the event and answers it.
    pub(crate) forward: Option<Forward>,
    /// Where its events come in.
    pub(crate) entrance: Entrance,
    /// How long a request holds its event, where it is answered once that is applied.
    pub(crate) held_for: Option<Duration>,
    /// How long an event waits for a row that it needs.
    pub(crate) wait_for_row: Duration,
    kept_tables: OnceLock<Vec<KeptTable>>,
    max_body: Option<usize>,
    methods: Vec<Method>,
    is_signed: bool,
    verifier: Verifier,
    custom: Option<Arc<dyn Verify>>,
    window: Window,
    replay_guard: bool,
}

impl Source {
    /// Checks a configuration and makes the source of it.
    pub fn new(config: SourceSettings, resolve: Resolve<'_>) -> Result<Self> {
        config.check_names()?;
        let preset = config.preset()?;
        let rules = config.rules(preset)?;
        let config = match preset {
            Some(preset) => config.with_preset(preset),
            None => config,
        };
        let (schemes, window) = (config.schemes()?, config.window()?);
        let verifier = verifier(&config, preset, &schemes, window, resolve)?;
        config.check_handshakes(!schemes.is_empty())?;
        let effects = effects(&config, &rules)?;
        config.check_order(&effects, &rules)?;
        let mapping = config.mapping(rules);
        let id: Arc<str> = config.id.as_str().into();
        let held_for = config.held_for(mapping.has_batches())?;
        let sender = Arc::new(Sender {
            id: id.clone(),
            answers: config.answers(preset)?,
            fingerprinter: config.fingerprinter(),
            id_rules: mapping
                .rules
                .all
                .iter()
                .filter(|rule| rule.event_id_suffix.is_some() || rule.repeats.is_some())
                .cloned()
                .collect(),
        });
        let covers_body = !schemes.is_empty() && schemes.iter().all(Scheme::covers_whole_body);
        let can_guard =
            covers_body && !mapping.has_batches() && !signs_places(&schemes, mapping.id_places());
        Ok(Self {
            id,
            sender,
            path: config.path.clone().unwrap_or_else(|| config.id.clone()),
            effects,
            unusable: config.unusable.unwrap_or_default(),
            strict_expiry: config.strict_expiry,
            equal_version: config.equal_version(),
            tie: config.tie(preset),
            rules: RULES,
            private: Vec::new(),
            require_version: config.require_version,
            ordering: config.order.clone(),
            work: config.work()?,
            retry: config.retry(),
            rate_limit: config.rate_limit,
            kept_headers: config.kept_headers(&mapping)?,
            mapping,
            handshakes: config.handshake.clone().unwrap_or_default(),
            confirm_handshakes: config.confirm_handshakes,
            public_url: config.public_url.clone(),
            allow_from: config.allow_from.clone(),
            keep_rejected: config.keep_rejected()?,
            preset,
            forward: config.forward(resolve)?,
            entrance: Entrance::Hook,
            held_for,
            wait_for_row: config
                .wait_for_row
                .map_or(Duration::from_hours(24), Into::into),
            kept_tables: OnceLock::new(),
            max_body: None,
            methods: config.methods(preset)?,
            is_signed: !schemes.is_empty(),
            verifier,
            custom: None,
            window,
            replay_guard: config.replay_guard(can_guard)?,
        })
    }

    /// Makes a source for a route that is given idempotency: requests are known by their `Idempotency-Key`.
    pub fn route(id: &str) -> Result<Self> {
        let config = serde_json::json!({
            "id": id,
            "mode": "sync",
            "unsigned": true,
            "fingerprint": "raw",
            "answer": { "inconsistent": 409, "in_progress": 409 },
            "map": { "event_id": "header:Idempotency-Key" },
        });
        let config = serde_json::from_value(config);
        let config = config.map_err(|error| Error::config("source", error.to_string()))?;
        let none = |name: &str| Err(format!("{name} is not needed"));
        Ok(Self {
            entrance: Entrance::Route,
            ..Self::new(config, &none)?
        })
    }

    /// Has errors quote no value that stands at one of these places in a body.
    #[must_use]
    pub fn hiding(self, private: Vec<Pointer>) -> Self {
        Self { private, ..self }
    }

    /// Accepts bodies as large as the provider documents them, instead of the receiver's `max_body`. Changes nothing if the
    /// preset knows no such size.
    #[must_use]
    pub fn with_provider_max_body(self) -> Self {
        let max_body = self
            .preset
            .and_then(|preset| preset.payloads().max_body_bytes);
        Self { max_body, ..self }
    }

    /// Returns the largest body in bytes, if the source has a limit of its own.
    pub fn max_body(&self) -> Option<usize> {
        self.max_body
    }

    /// Keeps it from the outside: its events are those that this process tells ([`Engine::emitter`](crate::Engine::teller)).
    #[must_use]
    pub fn inside(self) -> Self {
        let entrance = Entrance::Inside;
        Self { entrance, ..self }
    }

    /// Returns the path below `/hooks/` that it is received at, where it is received over HTTP.
    pub fn hook(&self) -> Option<&str> {
        (self.entrance == Entrance::Hook).then_some(&*self.path)
    }

    /// Has deliveries proven by code of one's own instead of a scheme that is data.
    #[must_use]
    pub fn verified_by(self, prove: Arc<dyn Verify>) -> Self {
        Self {
            custom: Some(prove),
            replay_guard: false,
            ..self
        }
    }

    /// Has events applied by a handler, beside whatever effects are configured; `when` lists their types, `*` stands for
    /// any text, and without one all are meant.
    #[must_use]
    pub fn handled_by(mut self, when: &[&str], handler: impl Handler) -> Self {
        let when = when.iter().map(|pattern| (*pattern).to_owned()).collect();
        self.effects
            .push(Effect::handled(when, Arc::new(handler)).under(&self.mapping.rules));
        self
    }

    /// Tells whether something gets the payload as it was received.
    pub(crate) fn passes_payload(&self) -> bool {
        let is_handler = |effect: &Effect| effect.kind() == EffectKind::Handler;
        self.forward.is_some() || self.effects.iter().any(is_handler)
    }

    /// Verifies one delivery; a source without signatures lets everything through, marked as unsigned.
    pub fn verify(
        &self,
        request: &Request<'_>,
        now_ms: i64,
        documents: &dyn KeyDocuments,
    ) -> std::result::Result<Verified, Rejection> {
        match self.prove() {
            None => Ok(Verified::unsigned(request.body.clone())),
            Some(prove) => prove.verify(request, now_ms, documents),
        }
    }

    fn prove(&self) -> Option<&dyn Verify> {
        self.custom
            .as_deref()
            .or_else(|| self.verifier().map(|verifier| verifier as &dyn Verify))
    }

    /// Returns what holds the schemes and secrets, where the proof is data.
    pub fn verifier(&self) -> Option<&Verifier> {
        self.is_signed.then_some(&self.verifier)
    }

    /// Returns what answers the sender's questions, which a source without signatures may have as well.
    pub fn answerer(&self) -> &Verifier {
        &self.verifier
    }

    /// Lists the methods that its requests may have.
    pub fn methods(&self) -> impl Iterator<Item = &Method> {
        let asked = self.handshakes.iter().flat_map(Handshake::methods);
        self.methods.iter().chain(asked)
    }

    /// Tells whether events come by a method.
    pub fn takes(&self, method: &Method) -> bool {
        self.methods.contains(method)
    }

    /// Tells whether the replay guard is on: the signature covers the whole body, and the id stands outside of it.
    pub fn has_replay_guard(&self) -> bool {
        self.replay_guard
    }

    /// Lists the types, of one effect or all, whose deliveries can be replayed, because the preset lets their bodies repeat.
    pub fn repeating_types(&self, effect: Option<&Effect>) -> Vec<&str> {
        self.sender
            .id_rules
            .iter()
            .filter(|rule| rule.repeats.is_some())
            .flat_map(|rule| &rule.types)
            .map(String::as_str)
            .chain((self.preset.is_some() && self.mapping.id_places().is_empty()).then_some("*"))
            .filter(|types| effect.is_none_or(|effect| effect.may_match(types)))
            .collect()
    }

    /// Returns the application that its events are forwarded to.
    pub fn forward(&self) -> Option<&Forward> {
        self.forward.as_ref()
    }

    /// Tells whether its deliveries are answered once their events are applied.
    pub fn is_synchronous(&self) -> bool {
        self.held_for.is_some()
    }

    /// Tells whether its deliveries are signed.
    pub fn is_signed(&self) -> bool {
        self.prove().is_some()
    }

    /// Tells whether the URL, as the sender knows it, is part of what is proven.
    pub fn signs_url(&self) -> bool {
        self.verifier().is_some_and(Verifier::signs_url)
    }

    /// Returns for how long a signed time counts, in milliseconds: how long a replay has to be remembered at least.
    pub fn window_ms(&self) -> Option<i64> {
        self.prove().filter(|prove| prove.signs_time())?;
        Some(self.window.past_ms.saturating_add(self.window.future_ms))
    }

    /// Returns the status code that an outcome is answered with.
    pub fn http_status(&self, outcome: Outcome) -> u16 {
        self.sender.answers.status(outcome)
    }

    /// Returns the checks of all effects' statements against the database.
    pub fn checks(&self) -> impl Iterator<Item = Check> {
        let payloads = self.preset.map(Preset::payloads);
        self.effects
            .iter()
            .enumerate()
            .flat_map(move |(index, effect)| {
                let field = format!("source.{}.effect[{index}]", self.id);
                effect
                    .checks(payloads.as_ref())
                    .into_iter()
                    .map(move |(setting, checked)| Check::new(format!("{field}{setting}"), checked))
            })
    }

    /// Returns the tables that its effects write in the order of events.
    pub(crate) fn kept_tables(&self) -> &[KeptTable] {
        // Not before the first event, since a program may still add effects.
        self.kept_tables
            .get_or_init(|| KeptTable::all(&self.effects))
    }

    pub(crate) fn kept_table(&self, name: &str) -> Option<&KeptTable> {
        self.kept_tables().iter().find(|table| table.name == name)
    }

    pub(crate) fn kept_table_names(&self) -> impl Iterator<Item = &str> {
        self.kept_tables().iter().map(|table| &*table.name)
    }

    /// Returns the offset of the provider's times that name none.
    pub(crate) fn time_offset(&self) -> Option<&str> {
        self.mapping.times.offset.as_deref()
    }

    /// Tells whether an event may have to wait for others of its entity, or is compared with more than the last one.
    pub(crate) fn looks_around(&self) -> bool {
        let follows = matches!(self.mapping.sequence, Some(Sequence::Follows(_)));
        let mut effects = self.effects.iter();
        self.ordering.contiguous || follows || effects.any(|effect| effect.machine().is_some())
    }

    /// Returns the rank of an event type at equal times; 0 for one that no rank is set for.
    pub fn rank(&self, event_type: &str) -> i64 {
        self.mapping.rank_of(event_type)
    }

    /// Finds the effects that an event type matches.
    pub fn effects_for<'a>(&'a self, event_type: &'a str) -> impl Iterator<Item = &'a Effect> {
        self.effects
            .iter()
            .filter(move |effect| effect.matches(event_type))
    }
}

fn effects(config: &SourceSettings, rules: &Rules) -> Result<Vec<Effect>> {
    let build = |(index, effect): (usize, &EffectSettings)| {
        Effect::new(effect)
            .map(|effect| effect.under(rules))
            .map_err(|problem| {
                Error::config(format!("source.{}.effect[{index}]", config.id), problem)
            })
    };
    config.effect.iter().enumerate().map(build).collect()
}

/// How long a claim by version may wait for the versions before it.
pub(crate) fn gap_wait_ms(ordering: &Ordering) -> Option<i64> {
    ordering
        .contiguous
        .then(|| i64::try_from(Duration::from(ordering.gap_wait).as_millis()).unwrap_or(i64::MAX))
}
