//! Verifies deliveries with one source's schemes and secrets.
//!
//! Keys are prepared once. Schemes are alternatives, and those whose conditions hold are tried in order. If all fail,
//! the rejection comes from the scheme that got furthest.

use std::sync::Arc;

use thiserror::Error;

use crate::context::VerificationContext;
use crate::documents::KeyDocuments;
use crate::key::VerifyingKey;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::{LazyRequest, Request};
use crate::scheme::{Coverage, KeyForm, MessageRules, Part, Scheme};
use crate::secret::Secret;
use crate::settings::Settings;
use crate::timestamp::Window;
use crate::verify::{Proof, Verify};

mod attempt;
mod chain;
mod message;
mod token;

use attempt::SchemeAttempt;

/// Why a verifier cannot be built from the given schemes, secrets and settings.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CannotVerify {
    /// No scheme can use the secret with this number, counting from 1.
    #[error("secret {0} is not in the format that the scheme needs")]
    Secret(usize),
    /// A required setting is missing.
    #[error("the setting `{0}` is required")]
    Setting(String),
    /// The list of schemes is empty.
    #[error("no signature scheme is configured")]
    NoScheme,
}

/// Verifies requests with one source's schemes and keys.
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

/// A scheme with the keys that it derives from the secrets.
pub(crate) struct KeyedScheme {
    pub(crate) scheme: Scheme,
    pub(crate) label: String,
    pub(crate) keys: Vec<(Secret, VerifyingKey)>,
}

// Keys are never printed.
impl std::fmt::Debug for KeyedScheme {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyedScheme")
            .field("scheme", &self.scheme)
            .field("keys", &self.keys.len())
            .finish()
    }
}

impl Verifier {
    /// Creates a verifier. Every secret must be usable by at least one scheme.
    pub fn new(
        schemes: &[Scheme],
        secrets: &[Secret],
        settings: Settings,
        window: Window,
    ) -> Result<Self, CannotVerify> {
        if schemes.is_empty() {
            return Err(CannotVerify::NoScheme);
        }
        // A symmetric scheme must not use another scheme's public key as its secret, or an attacker could sign.
        let is_public = |secret: &Secret| {
            schemes
                .iter()
                .any(|scheme| scheme.key == KeyForm::PublicPem)
                && looks_like_public_key(secret)
        };
        let key = |scheme: &Scheme, secret: &Secret| {
            VerifyingKey::new(scheme, secret)
                .filter(|_| scheme.is_asymmetric() || !is_public(secret))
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
        let mut keyed_schemes = schemes
            .iter()
            .map(keyed)
            .collect::<Result<Vec<_>, CannotVerify>>()?;
        for (index, secret) in secrets.iter().enumerate() {
            let is_used = keyed_schemes
                .iter()
                .any(|keyed| key(&keyed.scheme, secret).is_some());
            if !is_used {
                return Err(CannotVerify::Secret(index + 1));
            }
        }
        // A scheme without a key can never succeed, and its rejection could hide the real reason.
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

    /// Creates a verifier that has only settings and rejects every signature. It answers the handshakes of senders that
    /// do not sign.
    pub fn keyless(settings: Settings, window: Window) -> Self {
        Self {
            keyed_schemes: Arc::default(),
            settings,
            window,
        }
    }

    /// Returns the source's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the tolerance for signed times.
    pub fn window(&self) -> Window {
        self.window
    }

    /// Returns the schemes that are usable with the configured keys.
    pub fn schemes(&self) -> Vec<Scheme> {
        self.keyed_schemes
            .iter()
            .map(|keyed| keyed.scheme.clone())
            .collect()
    }

    /// Returns the secrets, including expired ones.
    pub fn secrets(&self) -> Vec<Secret> {
        let mut all: Vec<Secret> = Vec::new();
        for (secret, _) in self.keyed_schemes.iter().flat_map(|keyed| &keyed.keys) {
            if !all.contains(secret) {
                all.push(secret.clone());
            }
        }
        all
    }

    /// Returns whether verification depends on the public URL that the sender called.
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

    /// Returns whether any scheme fetches its keys from a URL.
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
        let lazy = LazyRequest::new(*request);
        let context = VerificationContext {
            lazy: &lazy,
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
        // If no scheme's conditions held, the request counts as malformed.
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

/// Ranks a rejection by how far verification got.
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
