//! Signs requests, as the provider does and as an attacker would.
//!
//! An attack is sent only if Sekali's own verifier refuses it.
//! If that accepts it, the scheme cannot detect it, and no endpoint is to blame.

use anyhow::Context as _;
use http::Method;
use sekali_model::clock::Clock;
use sekali_sources::Source;
use sekali_verify::{Json, NoDocuments, Outgoing, RetryTimestamp, Secret, Verifier, Verify as _};

use crate::samples::{Sample, edit};
use crate::tenant::SigningIdentity;

/// How long ago an expired request was signed, beyond the tolerance.
const EXPIRED_FOR_MS: i64 = 24 * 3600 * 1000;
/// How many fields are tried, to find one that the signature covers.
const MAX_FIELDS: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attack {
    Forged,
    Unsigned,
    Tampered,
    Expired,
}

impl Attack {
    pub(super) const ALL: [Self; 4] = [Self::Forged, Self::Unsigned, Self::Tampered, Self::Expired];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Forged => "forged",
            Self::Unsigned => "unsigned",
            Self::Tampered => "tampered",
            Self::Expired => "expired",
        }
    }

    /// Describes the attack, in words that follow "a request".
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Forged => "signed with another secret",
            Self::Unsigned => "without a signature",
            Self::Tampered => "changed after it was signed",
            Self::Expired => "signed a day too early",
        }
    }
}

pub(super) struct Signer<'s> {
    source: &'s Source,
    identity: SigningIdentity,
    /// The URL that the endpoint believes to have.
    url: String,
}

impl<'s> Signer<'s> {
    /// Fails if `sample` cannot be signed.
    pub(super) fn new(
        source: &'s Source,
        identity: SigningIdentity,
        url: String,
        sample: &Sample,
    ) -> anyhow::Result<Self> {
        let signer = Self {
            source,
            identity,
            url,
        };
        signer.genuine(sample, Clock::System.now_ms())?;
        Ok(signer)
    }

    /// Returns what the scheme has added to the URL, such as a token.
    pub(super) fn added<'r>(&self, request: &'r Outgoing) -> &'r str {
        request.url.strip_prefix(&self.url).unwrap_or_default()
    }

    /// Returns whether the provider retries a delivery that failed.
    pub(super) fn retries(&self) -> bool {
        self.source
            .preset
            .is_none_or(|preset| preset.retries.window != "none")
    }

    /// Returns whether a retry has the signed time of the first delivery.
    pub(super) fn keeps_time(&self) -> bool {
        self.source
            .preset
            .is_some_and(|preset| preset.retries.timestamp == RetryTimestamp::Original)
    }

    fn unsigned(&self, sample: &Sample) -> Outgoing {
        Outgoing {
            method: self
                .source
                .methods()
                .next()
                .cloned()
                .unwrap_or(Method::POST),
            tail: self.identity.tail.clone(),
            ..Outgoing::post(&self.url, sample.headers.clone(), sample.body.clone())
        }
    }

    pub(super) fn genuine(&self, sample: &Sample, at_ms: i64) -> anyhow::Result<Outgoing> {
        let Some(verifier) = &self.identity.verifier else {
            return Ok(self.unsigned(sample));
        };
        verifier
            .sign_request(self.unsigned(sample), at_ms)
            .with_context(|| format!("could not sign {}", sample.place))
    }

    /// Returns the request of an attack, or why the scheme cannot detect it.
    pub(super) fn attack(&self, attack: Attack, sample: &Sample) -> Result<Outgoing, &'static str> {
        let verifier = self
            .identity
            .verifier
            .as_ref()
            .ok_or("the source is unsigned")?;
        let now_ms = Clock::System.now_ms();
        let is_refused = |request: &Outgoing| {
            verifier
                .verify(&request.request(), now_ms, &NoDocuments)
                .is_err()
        };

        let request = self.unsigned(sample);
        match attack {
            Attack::Forged => forgers(verifier)
                .filter_map(|forger| forger.sign_request(request.clone(), now_ms).ok())
                .find(is_refused)
                .ok_or("no other secret fits the scheme"),
            Attack::Unsigned if is_refused(&request) => Ok(request),
            Attack::Unsigned => Err("the events already carry a valid signature"),
            Attack::Tampered => tampered(verifier, &request, now_ms)
                .find(is_refused)
                .ok_or("the signature does not cover the body"),
            Attack::Expired => verifier
                .sign_request(request, now_ms - verifier.window().past_ms - EXPIRED_FOR_MS)
                .ok()
                .filter(is_refused)
                .ok_or("the signature does not cover a timestamp"),
        }
    }
}

/// Generates verifiers whose secret differs from the real one in one character, and so has the same
/// form.
fn forgers(verifier: &Verifier) -> impl Iterator<Item = Verifier> {
    let secret = verifier
        .secrets()
        .pop()
        .map(|secret| secret.reveal().to_vec())
        .unwrap_or_default();

    (secret.len() / 2..secret.len()).filter_map(move |at| {
        let mut other = secret.clone();
        other[at] = if other[at] == b'1' { b'2' } else { b'1' };
        Verifier::new(
            &verifier.schemes(),
            &[Secret::new(other).ok()?],
            verifier.settings().clone(),
            verifier.window(),
        )
        .ok()
    })
}

/// Generates requests that carry the real event under the signature of another, in which one field
/// has another value. So an endpoint that accepts one applies the real event, which the check can
/// see.
fn tampered<'v>(
    verifier: &'v Verifier,
    request: &'v Outgoing,
    now_ms: i64,
) -> impl Iterator<Item = Outgoing> + 'v {
    other_bodies(&request.body)
        .into_iter()
        .filter_map(move |other| {
            let unsigned = Outgoing {
                body: other.body.clone().into(),
                ..request.clone()
            };
            let signed = verifier.sign_request(unsigned, now_ms).ok()?;
            if signed.body == other.body {
                return Some(Outgoing {
                    body: request.body.clone(),
                    ..signed
                });
            }

            // The signature is in the body, so put the real value back into the signed body.
            let (path, real_value) = other.changed_field?;
            let json = Json::parse(&signed.body).ok()?;
            let changed_value = json.get(&path.parse().ok()?).ok()??;
            let body = edit::replace(&json, changed_value, &real_value)?;
            Some(Outgoing {
                body: body.into(),
                ..signed.clone()
            })
        })
}

/// A body that differs from the real one in one place.
struct OtherBody {
    body: Vec<u8>,
    /// The path and the real value of the JSON field that differs. `None` if text was appended.
    changed_field: Option<(String, String)>,
}

/// Lists a body for each of the first [`MAX_FIELDS`] JSON fields that can be changed, and then one
/// with another form field.
fn other_bodies(real_body: &[u8]) -> Vec<OtherBody> {
    let mut others = Vec::new();
    if let Ok(json) = Json::parse(real_body) {
        for (path, value) in edit::scalars(&json).into_iter().take(MAX_FIELDS) {
            let other_text = format!("1{}", edit::text(value).unwrap_or_default());
            let other_value = edit::like(value, &other_text);
            if let Some(body) = edit::replace(&json, value, &other_value) {
                others.push(OtherBody {
                    body: body.into_bytes(),
                    changed_field: Some((path, value.to_string())),
                });
            }
        }
    }

    others.push(OtherBody {
        body: [real_body, b"&a=1"].concat(),
        changed_field: None,
    });
    others
}
