//! Verifies RFC 9421 schemes: finds a matching signature, then checks the content digest and the time.

use super::attempt::SchemeAttempt;
use crate::context::VerificationContext;
use crate::message::{self, MessageSignature};
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::scheme::{MessageRules, TimeUnit};
use crate::timestamp::{self, SignedTime, StaleReason};
use crate::verify::Proof;

impl SchemeAttempt<'_> {
    pub(super) fn message(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &MessageRules,
    ) -> Result<Proof, Rejection> {
        let (keyed, request) = (self.keyed, &context.lazy.request);
        let algorithm = keyed.scheme.algorithm;
        let signatures = message::signatures(request, rules, algorithm, context.settings)?;
        let verifies = |signed: &MessageSignature| {
            self.keyed.keys.iter().any(|(secret, key)| {
                secret.is_active_at(self.now_ms)
                    && key.verifies(
                        algorithm,
                        std::slice::from_ref(&signed.base),
                        std::slice::from_ref(&signed.signature),
                    )
            })
        };
        let wrong = SignatureProblem::WrongSignature;
        let signed = signatures.into_iter().find(verifies).ok_or(wrong)?;
        if signed.has_digest && !message::digest_matches(request)? {
            return Err(wrong.into());
        }
        let pieces = vec![signed.base.clone(), request.body.clone()];
        let mut proof = Proof::new(pieces, keyed.scheme.coverage());
        proof.signed_time = Some(self.message_time(&signed)?);
        Ok(proof)
    }

    /// Checks `created` against the window, and `expires` against the current time.
    fn message_time(&self, signed: &MessageSignature) -> Result<SignedTime, Rejection> {
        let created = signed.created_s.ok_or(SignatureProblem::Malformed)?;
        let text = created.to_string();
        let unit = TimeUnit::UnixSeconds;
        let mut signed_time = timestamp::read(text.as_bytes(), unit, self.window, self.now_ms)?;
        let now_s = self.now_ms.div_euclid(1000);
        if signed.expires_s.is_some_and(|expires| now_s > expires) {
            signed_time.stale = signed_time.stale.or(Some(StaleReason::Expired));
        }
        Ok(signed_time)
    }
}
