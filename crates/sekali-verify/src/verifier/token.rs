//! Verifies a JSON Web Token's signature, claims and times.

use bytes::Bytes;

use super::attempt::SchemeAttempt;
use crate::context::VerificationContext;
use crate::documents::KeyDocument;
use crate::fetched_keys;
use crate::json::Json;
use crate::jwt::{self, Jwt};
use crate::key::VerifyingKey;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::scheme::{RequestField, Time};
use crate::signature;
use crate::timestamp::{self, SignedTime, StaleReason};
use crate::verify::Proof;

/// The allowed clock skew between a token's issuer and the receiver.
const JWT_LEEWAY_S: i64 = 60;

impl SchemeAttempt<'_> {
    pub(super) fn token(&self, context: &VerificationContext<'_, '_>) -> Result<Proof, Rejection> {
        let (malformed, wrong) = (
            SignatureProblem::Malformed,
            SignatureProblem::WrongSignature,
        );
        let (keyed, scheme) = (self.keyed, &self.keyed.scheme);
        let (Some(rules), request) = (&scheme.jwt, &context.lazy.request) else {
            return Err(malformed.into());
        };
        let texts = signature::find(context, &scheme.signature, &keyed.label, scheme.algorithm)?;
        let token = texts
            .first()
            .and_then(|text| Jwt::split(text))
            .ok_or(malformed)?;
        let header = token.header().ok_or(malformed)?;
        if !rules.algorithms.contains(&header.algorithm) {
            return Err(wrong.into());
        }
        if !self.verify_token_signature(context, &token, &header)? {
            return Err(wrong.into());
        }
        let claims = token.claims().ok_or(malformed)?;
        let mut settings = context.settings.clone();
        settings.insert("url", request.url);
        if settings.get("audience").is_none() {
            settings.insert("audience", request.url);
        }
        jwt::check_claims(&claims, rules, &settings, request.body)?;
        let signed = vec![Bytes::copy_from_slice(token.signed()), request.body.clone()];
        let mut proof = Proof::new(signed, scheme.coverage());
        proof.signed_time = self.token_time(&claims)?;
        Ok(proof)
    }

    fn verify_token_signature(
        &self,
        context: &VerificationContext<'_, '_>,
        token: &Jwt,
        header: &jwt::JwtHeader,
    ) -> Result<bool, Rejection> {
        let active = self
            .keyed
            .keys
            .iter()
            .filter(|(secret, _)| secret.is_active_at(self.now_ms));
        let mut has_key = false;
        for (_, key) in active {
            let verifies = match key {
                VerifyingKey::Jwks(set) => token.verify_with_key_set(header, set),
                VerifyingKey::Plain(secret) => {
                    Some(header.algorithm == "HS256" && token.verify_with_secret(secret))
                }
                _ => None,
            };
            has_key |= verifies.is_some();
            if verifies == Some(true) {
                return Ok(true);
            }
        }
        let Some(rules) = &self.keyed.scheme.keys else {
            return if has_key {
                Ok(false)
            } else {
                Err(SignatureProblem::UntrustedKey.into())
            };
        };
        let document = fetched_keys::document(rules, context, &header.kid)?;
        let Some(set) = self.documents.find(&document) else {
            return Err(Rejection::KeyNeeded(Box::new(document)));
        };
        if let Some(verifies) = token.verify_with_key_set(header, &set) {
            return Ok(verifies);
        }
        // The key may be newer than the cached key set.
        let newer = KeyDocument {
            is_refresh: true,
            ..document
        };
        match self.documents.find(&newer) {
            Some(set) => token
                .verify_with_key_set(header, &set)
                .ok_or_else(|| SignatureProblem::UntrustedKey.into()),
            None => Err(Rejection::KeyNeeded(Box::new(newer))),
        }
    }

    /// Checks `exp` and `nbf`, and the scheme's time claim if it has one.
    fn token_time(&self, claims: &Json<'_>) -> Result<Option<SignedTime>, Rejection> {
        let now_s = self.now_ms.div_euclid(1000);
        let signed_time = |at_s: i64, stale| {
            let signed_at_ms = at_s.saturating_mul(1000);
            Some(SignedTime {
                signed_at_ms,
                drift_ms: self.now_ms.saturating_sub(signed_at_ms),
                stale,
            })
        };
        let expiry = jwt::date(claims, "exp");
        if let Some(expiry) = expiry.filter(|expiry| now_s >= expiry.saturating_add(JWT_LEEWAY_S)) {
            return Ok(signed_time(expiry, Some(StaleReason::Expired)));
        }
        let start = jwt::date(claims, "nbf");
        if let Some(start) = start.filter(|start| now_s < start.saturating_sub(JWT_LEEWAY_S)) {
            return Ok(signed_time(start, Some(StaleReason::InFuture)));
        }
        let Some(Time {
            spot: RequestField::Claim(name),
            unit,
            ..
        }) = &self.keyed.scheme.time
        else {
            // A token with neither an expiry nor a body hash would be valid forever, for any body.
            let rules = self.keyed.scheme.jwt.as_ref();
            let names_body = rules.is_some_and(|rules| rules.body_hash.is_some());
            return if expiry.is_some() || names_body {
                Ok(None)
            } else {
                Err(SignatureProblem::WrongSignature.into())
            };
        };
        let at = jwt::date(claims, name).ok_or(SignatureProblem::WrongSignature)?;
        let text = at.to_string();
        Ok(Some(timestamp::read(
            text.as_bytes(),
            *unit,
            self.window,
            self.now_ms,
        )?))
    }
}
