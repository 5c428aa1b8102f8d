//! Verifies RFC 9421 schemes: finds a matching signature, then checks the content digest and the
//! time.

use super::attempt::SchemeAttempt;
use crate::context::VerificationContext;
use crate::message::{self, MessageSignature};
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::scheme::{MessageRules, TimeUnit};
use crate::timestamp::{self, SignedTime, StaleReason};
use crate::verify::Proof;

impl SchemeAttempt<'_> {
    /// Verifies a request that has HTTP Message Signatures. One valid signature is enough.
    pub(super) fn verify_message(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &MessageRules,
    ) -> Result<Proof, Rejection> {
        let request = &context.lazy.request;
        let algorithm = self.keyed.scheme.algorithm;
        let signatures = message::signatures(request, rules, algorithm, context.settings)?;

        let is_valid = |signed: &MessageSignature| {
            self.keyed.keys.iter().any(|(secret, key)| {
                secret.is_active_at(self.now_ms)
                    && key.verifies(
                        algorithm,
                        std::slice::from_ref(&signed.base),
                        std::slice::from_ref(&signed.signature),
                    )
            })
        };
        let signed = signatures
            .into_iter()
            .find(is_valid)
            .ok_or(SignatureProblem::WrongSignature)?;

        // The signature covers the body only through `Content-Digest`, so that header must match
        // the body.
        if signed.has_digest && !message::digest_matches(request)? {
            return Err(SignatureProblem::WrongSignature.into());
        }

        let pieces = vec![signed.base.clone(), request.body.clone()];
        let mut proof = Proof::new(pieces, self.keyed.scheme.coverage());
        proof.signed_time = Some(self.message_time(&signed)?);
        Ok(proof)
    }

    /// Checks `created` against the window, and `expires` against the current time.
    fn message_time(&self, signed: &MessageSignature) -> Result<SignedTime, Rejection> {
        let created_secs = signed.created_secs.ok_or(SignatureProblem::Malformed)?;
        let text = created_secs.to_string();
        let unit = TimeUnit::UnixSeconds;
        let mut signed_time = timestamp::read(text.as_bytes(), unit, self.window, self.now_ms)?;

        let now_secs = self.now_ms.div_euclid(1000);
        let has_expired = signed
            .expires_secs
            .is_some_and(|expires_secs| now_secs > expires_secs);
        if has_expired && signed_time.stale.is_none() {
            signed_time.stale = Some(StaleReason::Expired);
        }
        Ok(signed_time)
    }
}
