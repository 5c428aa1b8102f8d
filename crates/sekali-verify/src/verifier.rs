//! Verifies deliveries with one source's schemes and secrets.
//!
//! Keys are derived once, when the verifier is created. A source's schemes are alternatives, and
//! those whose conditions hold are tried in order. If all fail, the rejection comes from the scheme
//! that got furthest.

use std::sync::Arc;

use thiserror::Error;

use crate::context::VerificationContext;
use crate::documents::KeyDocuments;
use crate::key::VerifyingKey;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::{LazyRequest, Request};
use crate::scheme::{Coverage, KeyForm, Part, Scheme, SigningMethod};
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

/// Returns whether a secret is PEM, or an RSA key that was pasted without the first and last line
/// of its PEM.
fn looks_like_public_key(secret: &Secret) -> bool {
    let text = String::from_utf8_lossy(secret.bytes());
    text.contains("-----BEGIN") || (text.starts_with("MII") && text.len() > 300)
}

/// A scheme with the keys that it derives from the secrets.
pub(crate) struct KeyedScheme {
    pub(crate) scheme: Scheme,
    /// The prefix of a signature's entry, with the source's settings filled in.
    pub(crate) label: String,
    /// The secrets that this scheme can use, each with its key.
    pub(crate) keys: Vec<(Secret, VerifyingKey)>,
}

impl KeyedScheme {
    /// Returns the key to sign with: the last one that has not expired, or else the last one.
    pub(crate) fn signing_key(&self, at_ms: i64) -> Option<&VerifyingKey> {
        let active = self
            .keys
            .iter()
            .rfind(|(secret, _)| secret.is_active_at(at_ms));
        active.or(self.keys.last()).map(|(_, key)| key)
    }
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

        let mut keyed_schemes = Vec::with_capacity(schemes.len());
        for scheme in schemes {
            let label = expand_label(scheme, &settings)?;
            let mut keys = Vec::new();
            for secret in secrets {
                if let Some(key) = derive_key(scheme, secret, schemes) {
                    keys.push((secret.clone(), key));
                }
            }
            keyed_schemes.push(KeyedScheme {
                scheme: scheme.clone(),
                label,
                keys,
            });
        }

        for (index, secret) in secrets.iter().enumerate() {
            if !Self::can_use(schemes, secret) {
                return Err(CannotVerify::Secret(index + 1));
            }
        }

        // A scheme without a key can never succeed, and its rejection could hide the real reason.
        // If no scheme has a key, all are kept, because a handshake may still bring the secret.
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

    /// Creates a verifier that has only settings and rejects every signature.
    /// It answers the handshakes of senders that do not sign.
    pub fn keyless(settings: Settings, window: Window) -> Self {
        Self {
            keyed_schemes: Arc::default(),
            settings,
            window,
        }
    }

    /// Creates a verifier with the same schemes, settings and tolerance, and with these secrets.
    pub fn with_secrets(&self, secrets: &[Secret]) -> Result<Self, CannotVerify> {
        Self::new(&self.schemes(), secrets, self.settings.clone(), self.window)
    }

    /// Returns whether [`Self::new`] would accept a secret for these schemes.
    pub fn can_use(schemes: &[Scheme], secret: &Secret) -> bool {
        schemes
            .iter()
            .any(|scheme| derive_key(scheme, secret, schemes).is_some())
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

    /// Returns whether one of the schemes passes a test. Unlike [`Self::schemes`], it copies none.
    pub fn any_scheme(&self, test: impl Fn(&Scheme) -> bool) -> bool {
        self.keyed_schemes.iter().any(|keyed| test(&keyed.scheme))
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
        let has_audience_setting = self.settings.get("audience").is_some();
        self.keyed_schemes
            .iter()
            .any(|keyed| needs_public_url(&keyed.scheme, has_audience_setting))
    }

    /// Returns whether any scheme fetches its keys from a URL.
    pub fn fetches_keys(&self) -> bool {
        self.keyed_schemes
            .iter()
            .any(|keyed| keyed.scheme.outside_keys().is_some())
    }
}

/// Derives a scheme's key from a secret.
/// Returns `None` if the scheme cannot or must not use the secret.
///
/// Every secret is offered to each of the source's schemes. But a symmetric scheme must not use
/// another scheme's public key as its secret. Everyone knows that key, so an attacker could compute
/// a valid HMAC with it.
fn derive_key(scheme: &Scheme, secret: &Secret, all_schemes: &[Scheme]) -> Option<VerifyingKey> {
    let key = VerifyingKey::new(scheme, secret)?;
    if scheme.is_asymmetric() {
        return Some(key);
    }

    let source_takes_public_keys = all_schemes
        .iter()
        .any(|other| other.key == KeyForm::PublicPem);
    if source_takes_public_keys && looks_like_public_key(secret) {
        return None;
    }
    Some(key)
}

/// Returns whether a scheme signs the URL's scheme or host, or compares a token's audience with the
/// URL.
fn needs_public_url(scheme: &Scheme, has_audience_setting: bool) -> bool {
    let text_has_url = scheme
        .signed()
        .iter()
        .any(|part| matches!(part, Part::Url | Part::UrlUnescaped));

    let message_has_url = scheme.message().is_some_and(|rules| {
        ["@target-uri", "@authority", "@scheme"]
            .iter()
            .any(|component| rules.covers(component))
    });

    // Without the setting `audience`, the placeholder `{audience}` means the URL too.
    let audience = match &scheme.method {
        SigningMethod::Token(token) => token.jwt.audience.as_deref(),
        _ => None,
    };
    let audience_is_url = audience.is_some_and(|template| {
        template.contains("{url}") || (template.contains("{audience}") && !has_audience_setting)
    });

    text_has_url || message_has_url || audience_is_url
}

/// Fills the settings into a scheme's label.
/// Fails if the label or the signed text needs a setting that is missing.
fn expand_label(scheme: &Scheme, settings: &Settings) -> Result<String, CannotVerify> {
    for part in scheme.signed() {
        if let Part::Setting(name) = part
            && settings.get(name).is_none()
        {
            return Err(CannotVerify::Setting(name.clone()));
        }
    }

    let label = &scheme.signature.entries.label;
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
            let applies = keyed
                .scheme
                .when
                .iter()
                .all(|condition| context.holds(condition));
            if !applies {
                continue;
            }

            let attempt = SchemeAttempt {
                keyed,
                window: self.window,
                now_ms,
                documents,
            };
            let rejection = match attempt.run(&context) {
                Ok(proof) => return Ok(proof),
                Err(rejection) => rejection,
            };

            // The scheme that got furthest is most likely the one that the sender used.
            // Of equal ones, the first counts.
            //
            // Example: one scheme misses its header, and another finds a wrong signature.
            // The wrong signature is reported.
            let got_further = furthest
                .as_ref()
                .is_none_or(|earlier| progress(&rejection) > progress(earlier));
            if got_further {
                furthest = Some(rejection);
            }
        }

        // If no scheme's conditions held, the request counts as malformed.
        Err(furthest.unwrap_or(SignatureProblem::Malformed.into()))
    }

    fn coverage(&self) -> Coverage {
        // A sender may use any of the schemes, so only what the weakest one covers is certain.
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
fn progress(rejection: &Rejection) -> u8 {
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
