//! The released settings of sources.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_model::fingerprint::FingerprintRule;
use sekali_model::order::{EqualVersion, Tie};
use sekali_verify::{
    AnswerRules, Condition, Handshake, Map, Pattern, Pointer, Span, Unusable, Verb, Verifier,
    Verify,
};

use super::effect::{EffectConfig, EffectSettings};
use super::predecessor::predecessor;
use crate::effect::Effect;
use crate::forward::ForwardConfig;
use crate::source::{
    Addresses, Mode, Ordering, RateLimit, Resolve, RetryConfig, SchemeRef, SecretRef, Source,
    SourceDefinition, Work,
};

/// The settings of one source.
pub type SourceSettings = SourceDefinition<EffectSettings>;

predecessor! {
    SourceConfig of SourceSettings, without [sender_retries, wait_for_row, revision, edition, api, reconcile, import, fetch, environment, environment_mark, customer_id, secrets_query] {
        id: String,
        path: Option<String>,
        preset: Option<String>,
        scheme: Option<SchemeRef>,
        #[serde(default)] settings: BTreeMap<String, String>,
        handshake: Option<Vec<Handshake>>,
        #[serde(default)] confirm_handshakes: bool,
        public_url: Option<String>,
        allow_from: Option<Addresses>,
        #[serde(default)] keep_rejected: u32,
        #[serde(default)] unsigned: bool,
        #[serde(default)] secrets: Vec<SecretRef>,
        tolerance: Option<Span>,
        tolerance_future: Option<Span>,
        #[serde(default)] strict_expiry: bool,
        unusable: Option<Unusable>,
        #[serde(default)] fingerprint: FingerprintRule,
        volatile: Option<Vec<Pointer>>,
        #[serde(default)] map: Map,
        methods: Option<Vec<Verb>>,
        batch: Option<Vec<Pattern>>,
        batch_when: Option<Vec<Condition>>,
        replay_guard: Option<bool>,
        equal_version: Option<EqualVersion>,
        rank: Option<Vec<String>>,
        tie: Option<Tie>,
        #[serde(default)] require_version: bool,
        max_future: Option<Span>,
        #[serde(default)] order: Ordering,
        #[serde(default)] worker: Work,
        #[serde(default)] retry: RetryConfig,
        #[serde(default)] answer: AnswerRules,
        rate_limit: Option<RateLimit>,
        #[serde(default)] store_headers: Vec<String>,
        #[serde(default)] mode: Mode,
        lease: Option<Span>,
        #[serde(default)] effect: Vec<EffectConfig> => effect.into_iter().map(Into::into).collect(),
        forward: Option<ForwardConfig> => forward.map(Into::into),
    }
}

impl Source {
    /// Validates the settings and creates the source.
    pub fn new(config: SourceSettings, resolve: Resolve<'_>) -> Result<Self> {
        Self::with_effects(config, Effect::from_settings, Some(resolve))
    }

    /// Like [`Source::new`], but takes the older [`SourceConfig`].
    pub fn build(config: SourceConfig, resolve: Resolve<'_>) -> Result<Self> {
        Self::new(config.into(), resolve)
    }

    /// The former name of [`Self::verified_by`].
    #[deprecated(note = "use `verified_by`")]
    pub fn proven_by(self, verify: Arc<dyn Verify>) -> Self {
        self.verified_by(verify)
    }

    /// The former name of [`Self::verifier`].
    #[deprecated(note = "use `verifier`")]
    pub fn prover(&self) -> Option<&Verifier> {
        self.verifier()
    }
}
