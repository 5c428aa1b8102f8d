//! The schemes of one source with its secrets, made ready once and asked for every delivery.
//!
//! Schemes are alternatives: those whose conditions hold are tried in their order. Of several reasons why
//! none fits, the one that came furthest is told.

use std::sync::Arc;

use thiserror::Error;

use crate::context::VerificationContext;
use crate::documents::KeyDocuments;
use crate::key::Key;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::{Opened, Request};
use crate::scheme::{Coverage, KeyForm, MessageRules, Part, Scheme};
use crate::secret::Secret;
use crate::settings::Settings;
use crate::timestamp::Window;
use crate::verify::{Proof, Verify};

mod attempt;
mod message;
mod token;

use attempt::SchemeAttempt;

/// The reason why schemes and secrets do not go together.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CannotVerify {
    /// Says that no scheme can use a secret, which is numbered from 1.
    #[error("secret {0} has not the form that the scheme needs")]
    Secret(usize),
    /// Says that a setting is missing.
    #[error("the setting `{0}` is needed")]
    Setting(String),
    /// Says that there is nothing to try.
    #[error("no scheme is given")]
    NoScheme,
}

/// The schemes of one source with its keys.
#[derive(Clone, Debug)]
pub struct Verifier {
    pub(crate) keyed_schemes: Arc<[KeyedScheme]>,
    pub(crate) settings: Settings,
    window: Window,
}

/// Also recognises an RSA key that was pasted without its first and last line.
fn looks_like_public_key(secret: &Secret) -> bool {
    let text = String::from_utf8_lossy(secret.bytes());
    text.contains("-----BEGIN") || (text.starts_with("MII") && text.len() > 300)
}

/// One scheme with the keys that it makes of the secrets.
pub(crate) struct KeyedScheme {
    pub(crate) scheme: Scheme,
    pub(crate) label: String,
    pub(crate) keys: Vec<(Secret, Key)>,
}

// Keys are never printed.
impl std::fmt::Debug for KeyedScheme {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lane")
            .field("scheme", &self.scheme)
            .field("keys", &self.keys.len())
            .finish()
    }
}

impl Verifier {
    /// Makes schemes ready; every secret must be usable by one of them.
    pub fn new(
        schemes: &[Scheme],
        secrets: &[Secret],
        settings: Settings,
        window: Window,
    ) -> Result<Self, CannotVerify> {
        if schemes.is_empty() {
            return Err(CannotVerify::NoScheme);
        }
        // A public key is no secret. If a shared-key scheme beside its own used it, anybody could sign.
        let is_public = |secret: &Secret| {
            schemes
                .iter()
                .any(|scheme| scheme.key == KeyForm::PublicPem)
                && looks_like_public_key(secret)
        };
        let key = |scheme: &Scheme, secret: &Secret| {
            Key::new(scheme, secret).filter(|_| scheme.is_asymmetric() || !is_public(secret))
        };
        let keyed = |scheme: &Scheme| {
            let keys = secrets
                .iter()
                .filter_map(|secret| Some((secret.clone(), key(scheme, secret)?)));
            Ok(KeyedScheme {
                label: label(scheme, &settings)?,
                keys: keys.collect(),
                scheme: scheme.clone(),
            })
        };
        let keyed_schemes: Result<Vec<KeyedScheme>, CannotVerify> =
            schemes.iter().map(keyed).collect();
        let mut keyed_schemes = keyed_schemes?;
        for (index, secret) in secrets.iter().enumerate() {
            let is_used = keyed_schemes
                .iter()
                .any(|keyed| key(&keyed.scheme, secret).is_some());
            if !is_used {
                return Err(CannotVerify::Secret(index + 1));
            }
        }
        // Whatever stands in a request for a scheme without a key could only blur the reason of a refusal.
        let has_key =
            |keyed: &KeyedScheme| !keyed.keys.is_empty() || keyed.scheme.has_outside_keys();
        if keyed_schemes.iter().any(has_key) {
            keyed_schemes.retain(has_key);
        }
        Ok(Self {
            keyed_schemes: keyed_schemes.into(),
            settings,
            window,
        })
    }

    /// Makes one that proves nothing and only knows the settings, for the questions of senders that do not sign.
    pub fn keyless(settings: Settings, window: Window) -> Self {
        Self {
            keyed_schemes: Arc::default(),
            settings,
            window,
        }
    }

    /// Gives the configured values beside the secrets.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Gives the tolerated distance of a signed time.
    pub fn window(&self) -> Window {
        self.window
    }

    /// Gives the schemes that can be used with its keys.
    pub fn schemes(&self) -> Vec<Scheme> {
        self.keyed_schemes
            .iter()
            .map(|keyed| keyed.scheme.clone())
            .collect()
    }

    /// Gives its secrets, also those that no longer count.
    pub fn secrets(&self) -> Vec<Secret> {
        let mut all: Vec<Secret> = Vec::new();
        for (secret, _) in self.keyed_schemes.iter().flat_map(|keyed| &keyed.keys) {
            if !all.contains(secret) {
                all.push(secret.clone());
            }
        }
        all
    }

    /// Tells whether the URL, as the sender knows it, is part of what is proven.
    pub fn signs_url(&self) -> bool {
        let has_audience = self.settings.get("audience").is_some();
        let signs = |scheme: &Scheme| {
            let is_url = |part: &Part| matches!(part, Part::Url | Part::UrlUnescaped);
            let names = |rules: &MessageRules| {
                ["@target-uri", "@authority", "@scheme"]
                    .iter()
                    .any(|component| rules.covers(component))
            };
            let audience = scheme.jwt.as_ref().and_then(|jwt| jwt.audience.as_deref());
            scheme.signed.iter().any(is_url)
                || scheme.message.as_ref().is_some_and(names)
                || audience.is_some_and(|text| {
                    text.contains("{url}") || text.contains("{audience}") && !has_audience
                })
        };
        self.keyed_schemes.iter().any(|keyed| signs(&keyed.scheme))
    }

    /// Tells whether a key may come from outside of the configuration.
    pub fn fetches_keys(&self) -> bool {
        self.keyed_schemes
            .iter()
            .any(|keyed| keyed.scheme.keys.is_some())
    }
}

fn label(scheme: &Scheme, settings: &Settings) -> Result<String, CannotVerify> {
    let label = &scheme.signature.entries.label;
    for part in scheme.signed.iter() {
        if let Part::Setting(name) = part
            && settings.get(name).is_none()
        {
            return Err(CannotVerify::Setting(name.clone()));
        }
    }
    if let Some(name) = Settings::names(label).find(|name| settings.get(name).is_none()) {
        return Err(CannotVerify::Setting(name.to_owned()));
    }
    Ok(settings.expand(label).unwrap_or_default())
}

impl Verify for Verifier {
    fn prove(
        &self,
        request: &Request<'_>,
        now_ms: i64,
        documents: &dyn KeyDocuments,
    ) -> Result<Proof, Rejection> {
        let opened = Opened::new(*request);
        let context = VerificationContext {
            opened: &opened,
            element: None,
            settings: &self.settings,
        };
        let mut furthest: Option<Rejection> = None;
        for keyed in self.keyed_schemes.iter() {
            if !keyed
                .scheme
                .when
                .iter()
                .all(|condition| context.holds(condition))
            {
                continue;
            }
            let attempt = SchemeAttempt {
                keyed,
                window: self.window,
                now_ms,
                documents,
            };
            match attempt.run(&context) {
                Ok(proof) => return Ok(proof),
                Err(rejection) => match &furthest {
                    Some(before) if rank(before) >= rank(&rejection) => {}
                    _ => furthest = Some(rejection),
                },
            }
        }
        // No scheme is meant for a request like this one.
        Err(furthest.unwrap_or(SignatureProblem::Malformed.into()))
    }

    fn coverage(&self) -> Coverage {
        self.keyed_schemes
            .iter()
            .map(|keyed| keyed.scheme.coverage())
            .min()
            .unwrap_or_default()
    }

    fn signs_time(&self) -> bool {
        self.keyed_schemes
            .iter()
            .all(|keyed| keyed.scheme.signs_time())
    }
}

/// Orders rejections by how far they came.
fn rank(rejection: &Rejection) -> u8 {
    match rejection {
        Rejection::KeyNeeded(_) => 6,
        Rejection::Stale(_) | Rejection::Timestamp(_) => 5,
        Rejection::Signature(SignatureProblem::WrongSignature) => 4,
        Rejection::Signature(SignatureProblem::UntrustedKey) => 3,
        Rejection::Signature(SignatureProblem::TooMany) => 2,
        Rejection::Signature(SignatureProblem::Malformed) => 1,
        Rejection::Signature(SignatureProblem::Missing) => 0,
    }
}
