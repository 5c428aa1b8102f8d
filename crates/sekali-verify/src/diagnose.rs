//! Explains why a captured request fails verification, by trying a fixed list of common mistakes.
//!
//! Each hypothesis changes the body, the URL, the secret or the scheme, and checks whether the
//! received signature then matches. The correct signature never appears in the result.

use std::fmt;

use bytes::Bytes;
use http::HeaderName;

use crate::documents::KeyDocuments;
use crate::preset::Preset;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::Request;
use crate::scheme::{RequestField, Scheme};
use crate::secret::Secret;
use crate::settings::Settings;
use crate::timestamp::Window;
use crate::verifier::Verifier;
use crate::verify::Verify as _;

mod bodies;
mod secrets;
mod signatures;
mod urls;

/// The configuration of the source that is being diagnosed.
#[derive(Clone, Debug)]
pub struct Suspect<'a> {
    /// The schemes of the source.
    pub schemes: &'a [Scheme],
    /// Its secrets, including expired ones.
    pub secrets: &'a [Secret],
    /// The secrets of other sources, each with its source id.
    pub others: &'a [(String, Secret)],
    /// Its settings.
    pub settings: &'a Settings,
    /// Its tolerance for signed timestamps.
    pub window: Window,
}

/// The result of diagnosing a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// `verified`, or the stable code of the rejection.
    pub code: &'static str,
    /// The outcome as a readable message.
    pub sentence: String,
    /// The likely causes of the rejection.
    pub findings: Vec<Finding>,
}

/// A likely cause of a failed verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The stable code.
    pub code: &'static str,
    /// A message that gives the cause and the remedy.
    pub sentence: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.sentence)
    }
}

fn finding(code: &'static str, sentence: impl Into<String>) -> Finding {
    Finding {
        code,
        sentence: sentence.into(),
    }
}

/// Verifies a captured request. If that fails, searches for the cause among common mistakes.
pub fn diagnose(
    suspect: &Suspect<'_>,
    request: &Request<'_>,
    now_ms: i64,
    documents: &dyn KeyDocuments,
) -> Diagnosis {
    let input = DiagnosisInput {
        suspect,
        request: *request,
        now_ms,
        documents,
    };

    let outcome = input.try_with(suspect.schemes, suspect.secrets, request, now_ms);
    let Some(rejection) = outcome else {
        return Diagnosis {
            code: "verified",
            sentence: "the signature is valid".to_owned(),
            findings: Vec::new(),
        };
    };

    let findings = match &rejection {
        Rejection::Stale(stale) => {
            let seconds = stale.drift_ms() / 1000;
            vec![finding(
                "clock",
                format!(
                    "the signature is valid, but was created {seconds} s before the request arrived: \
                     check both clocks, or increase the tolerance"
                ),
            )]
        }
        Rejection::Timestamp(_) | Rejection::KeyNeeded(_) => Vec::new(),
        Rejection::Signature(_) => input.findings(),
    };
    Diagnosis {
        code: rejection.code(),
        sentence: rejection.to_string(),
        findings,
    }
}

/// The request that is diagnosed, with all that is needed to verify it.
struct DiagnosisInput<'a> {
    suspect: &'a Suspect<'a>,
    request: Request<'a>,
    now_ms: i64,
    documents: &'a dyn KeyDocuments,
}

impl DiagnosisInput<'_> {
    fn findings(&self) -> Vec<Finding> {
        let mut all = self.missing_headers();
        all.extend(self.bodies());
        all.extend(self.urls());
        all.extend(self.expired_secrets());
        all.extend(self.secret_forms());
        all.extend(self.signature_forms());
        all.extend(self.timestamps());
        all.extend(self.other_sources());
        all.extend(self.other_presets());
        all
    }

    /// Verifies with the given schemes and secrets. Returns the rejection, or `None` on success.
    fn try_with(
        &self,
        schemes: &[Scheme],
        secrets: &[Secret],
        request: &Request<'_>,
        now_ms: i64,
    ) -> Option<Rejection> {
        let settings = self.suspect.settings.clone();
        match Verifier::new(schemes, secrets, settings, self.suspect.window) {
            Ok(verifier) => verifier.verify(request, now_ms, self.documents).err(),
            Err(_) => Some(SignatureProblem::WrongSignature.into()),
        }
    }

    /// Returns whether the signature matches, even if its timestamp is rejected.
    fn verifies(&self, schemes: &[Scheme], secrets: &[Secret], request: &Request<'_>) -> bool {
        let outcome = self.try_with(schemes, secrets, request, self.now_ms);
        !matches!(
            outcome,
            Some(Rejection::Signature(_) | Rejection::KeyNeeded(_))
        )
    }

    fn verifies_body(&self, body: &Bytes) -> bool {
        let request = Request {
            body,
            ..self.request
        };
        self.verifies(self.suspect.schemes, self.suspect.secrets, &request)
    }

    /// Reports a missing signature or timestamp header, unless some scheme may not need it.
    fn missing_headers(&self) -> Vec<Finding> {
        let headers = self.request.headers;
        let mut missing: Vec<&HeaderName> = Vec::new();
        for scheme in self.suspect.schemes {
            let time = scheme.time().map(|time| &time.spot);
            let fields = std::iter::once(&scheme.signature.spot).chain(time);
            missing.extend(fields.filter_map(|field| match field {
                RequestField::Header(name) if !headers.contains_key(name) => Some(name),
                _ => None,
            }));
        }
        missing.dedup();
        let all_missing = missing.len() >= self.suspect.schemes.len();

        let similar: Vec<&str> = headers
            .keys()
            .filter(|name| {
                ["signature", "hmac", "token"]
                    .iter()
                    .any(|word| name.as_str().contains(word))
            })
            .map(HeaderName::as_str)
            .collect();
        let hint = if similar.is_empty() {
            "no other header looks like a signature: check that the secret is set at the provider \
             and that no proxy drops the header"
                .to_owned()
        } else {
            format!(
                "the request has {}: check that the source uses the right preset",
                similar.join(", ")
            )
        };

        let name = |name: &&HeaderName| format!("the header {name} is missing; {hint}");
        match missing.first() {
            Some(first) if all_missing => vec![finding("header_missing", name(first))],
            _ => Vec::new(),
        }
    }

    /// Checks whether the body was changed on its way.
    fn bodies(&self) -> Vec<Finding> {
        bodies::variants(self.request.body)
            .into_iter()
            .find(|(_, _, body)| self.verifies_body(body))
            .map(|(code, sentence, _)| finding(code, sentence))
            .into_iter()
            .collect()
    }

    /// Checks whether the sender signed another URL.
    fn urls(&self) -> Vec<Finding> {
        let changed = urls::variants(&self.request);
        let verifies = |url: &String| {
            let request = Request {
                url,
                ..self.request
            };
            self.verifies(self.suspect.schemes, self.suspect.secrets, &request)
        };
        changed
            .into_iter()
            .find(|(_, _, url)| verifies(url))
            .map(|(code, hint, url)| {
                finding(code, format!("the request was signed for {url}: {hint}"))
            })
            .into_iter()
            .collect()
    }

    /// Checks whether the request was meant for another source.
    fn other_sources(&self) -> Vec<Finding> {
        let verifies = |secret: &Secret| {
            self.verifies(
                self.suspect.schemes,
                std::slice::from_ref(secret),
                &self.request,
            )
        };
        let Some((id, _)) = self
            .suspect
            .others
            .iter()
            .find(|(_, secret)| verifies(secret))
        else {
            return Vec::new();
        };
        vec![finding(
            "other_source",
            format!(
                "the request was signed with a secret of the source {id}: check the webhook URL at the provider"
            ),
        )]
    }

    /// Checks whether the request comes from another provider, or the source has the wrong preset.
    fn other_presets(&self) -> Vec<Finding> {
        let is_same = |preset: &Preset| {
            let is_known = |scheme: &Scheme| self.suspect.schemes.contains(scheme);
            preset.schemes.iter().any(is_known)
        };

        let verifies = |preset: &&Preset| {
            let signs_text = preset
                .schemes
                .iter()
                .all(|scheme| scheme.algorithm.signs_text());
            signs_text
                && !is_same(preset)
                && self.verifies(&preset.schemes, self.suspect.secrets, &self.request)
        };

        let names: Vec<&str> = Preset::all()
            .filter(verifies)
            .map(|preset| preset.name)
            .collect();
        if names.is_empty() {
            Vec::new()
        } else {
            vec![finding(
                "other_preset",
                format!("the request verifies with the preset {}", names.join(", ")),
            )]
        }
    }
}

#[cfg(test)]
mod tests;
