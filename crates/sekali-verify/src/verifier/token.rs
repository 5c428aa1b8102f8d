//! Verifies a JSON Web Token's signature, claims and times.

use bytes::Bytes;

use super::attempt::{SchemeAttempt, check_body_hash, is_hash_of};
use crate::context::VerificationContext;
use crate::documents::KeyDocument;
use crate::fetched_keys;
use crate::json::Json;
use crate::jwt::{self, Jwt};
use crate::key::VerifyingKey;
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::scheme::{RequestField, TokenRules};
use crate::signature;
use crate::timestamp::{self, SignedTime, StaleReason};
use crate::verify::Proof;

/// The allowed clock skew between a token's issuer and the receiver.
const JWT_LEEWAY_SECS: i64 = 60;

impl SchemeAttempt<'_> {
    /// Verifies a request that carries a JSON Web Token.
    pub(super) fn verify_token(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &TokenRules,
    ) -> Result<Proof, Rejection> {
        let scheme = &self.keyed.scheme;
        let request = &context.lazy.request;

        let texts = signature::find(
            context,
            &scheme.signature,
            &self.keyed.label,
            scheme.algorithm,
        )?;
        let token = texts
            .first()
            .and_then(|text| Jwt::split(text))
            .ok_or(SignatureProblem::Malformed)?;
        let header = token.header().ok_or(SignatureProblem::Malformed)?;

        // The header is not verified yet, so an attacker chooses the algorithm that it names.
        if !rules.jwt.algorithms.contains(&header.algorithm) {
            return Err(SignatureProblem::WrongSignature.into());
        }
        if !self.verify_token_signature(context, rules, &token, &header)? {
            return Err(SignatureProblem::WrongSignature.into());
        }

        // The rules may have the placeholders `{url}` and `{audience}`.
        // The audience defaults to the URL.
        let claims = token.claims().ok_or(SignatureProblem::Malformed)?;
        let mut settings = context.settings.clone();
        settings.insert("url", request.url);
        if settings.get("audience").is_none() {
            settings.insert("audience", request.url);
        }
        jwt::check_claims(&claims, &rules.jwt, &settings)?;
        check_body_hashes(context, rules, &claims)?;

        let signed = vec![Bytes::copy_from_slice(token.signed()), request.body.clone()];
        let mut proof = Proof::new(signed, scheme.coverage());
        proof.signed_time = self.token_time(rules, &claims)?;
        Ok(proof)
    }

    /// Returns whether the token's signature is valid.
    /// Tries the configured keys first, and then the key set at the scheme's URL.
    ///
    /// Fails if no key is found for the token, or if the caller has to fetch a key set first.
    fn verify_token_signature(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &TokenRules,
        token: &Jwt,
        header: &jwt::JwtHeader,
    ) -> Result<bool, Rejection> {
        let active_keys = self
            .keyed
            .keys
            .iter()
            .filter(|(secret, _)| secret.is_active_at(self.now_ms));
        let mut has_key = false;
        for (_, key) in active_keys {
            // `None` means that this is not the token's key.
            let is_valid = match key {
                VerifyingKey::Jwks(set) => token.verify_with_key_set(header, set),
                VerifyingKey::Plain(secret) => {
                    Some(header.algorithm == "HS256" && token.verify_with_secret(secret))
                }
                _ => None,
            };
            match is_valid {
                Some(true) => return Ok(true),
                Some(false) => has_key = true,
                None => {}
            }
        }

        let Some(key_set) = &rules.key_set else {
            return if has_key {
                Ok(false)
            } else {
                Err(SignatureProblem::UntrustedKey.into())
            };
        };

        let document = fetched_keys::document(key_set, context, &header.kid)?;
        let Some(set) = self.documents.find(&document) else {
            return Err(Rejection::KeyNeeded(Box::new(document)));
        };
        if let Some(is_valid) = token.verify_with_key_set(header, &set) {
            return Ok(is_valid);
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
    fn token_time(
        &self,
        rules: &TokenRules,
        claims: &Json<'_>,
    ) -> Result<Option<SignedTime>, Rejection> {
        let now_secs = self.now_ms.div_euclid(1000);
        let stale_time = |at_secs: i64, reason| {
            let signed_at_ms = at_secs.saturating_mul(1000);
            SignedTime {
                signed_at_ms,
                drift_ms: self.now_ms.saturating_sub(signed_at_ms),
                stale: Some(reason),
            }
        };

        let expiry_secs = jwt::date(claims, "exp");
        if let Some(expiry_secs) = expiry_secs
            && now_secs >= expiry_secs.saturating_add(JWT_LEEWAY_SECS)
        {
            return Ok(Some(stale_time(expiry_secs, StaleReason::Expired)));
        }
        if let Some(start_secs) = jwt::date(claims, "nbf")
            && now_secs < start_secs.saturating_sub(JWT_LEEWAY_SECS)
        {
            return Ok(Some(stale_time(start_secs, StaleReason::InFuture)));
        }

        // A time claim that the scheme names is required, and must be within the window like any
        // signed timestamp.
        if let Some((name, unit)) = &rules.time {
            let timestamp = jwt::date(claims, name).ok_or(SignatureProblem::WrongSignature)?;
            let text = timestamp.to_string();
            let signed_time = timestamp::read(text.as_bytes(), *unit, self.window, self.now_ms)?;
            return Ok(Some(signed_time));
        }

        // A token with neither an expiry nor a body hash would be valid forever, for any body.
        let has_body_hash = rules.hash_claims().next().is_some();
        if expiry_secs.is_none() && !has_body_hash {
            return Err(SignatureProblem::WrongSignature.into());
        }
        Ok(None)
    }
}

/// Compares the body's SHA-256 with each claim and request field that must have it.
fn check_body_hashes(
    context: &VerificationContext<'_, '_>,
    rules: &TokenRules,
    claims: &Json<'_>,
) -> Result<(), SignatureProblem> {
    let body = context.lazy.request.body;
    for name in rules.hash_claims() {
        if !jwt::member(claims, name).is_some_and(|given| is_hash_of(body, given.as_bytes())) {
            return Err(SignatureProblem::WrongSignature);
        }
    }

    match &rules.body_hash {
        None | Some(RequestField::Claim(_)) => Ok(()),
        Some(field) => check_body_hash(context, field),
    }
}
