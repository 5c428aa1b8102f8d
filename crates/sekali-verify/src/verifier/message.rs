//! Schemes after RFC 9421: which of the request's signatures fits, and whether the body is the one that was signed.

use super::attempt::SchemeAttempt;
use crate::context::VerificationContext;
use crate::message::{self, Signed};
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
        let (keyed, request) = (self.keyed, &context.opened.request);
        let algorithm = keyed.scheme.algorithm;
        let signatures = message::signatures(request, rules, algorithm, context.settings)?;
        let fits = |signed: &Signed| {
            self.keyed.keys.iter().any(|(secret, key)| {
                secret.counts_at(self.now_ms)
                    && key.fits(
                        algorithm,
                        std::slice::from_ref(&signed.base),
                        std::slice::from_ref(&signed.signature),
                    )
            })
        };
        let wrong = SignatureProblem::WrongSignature;
        let signed = signatures.into_iter().find(fits).ok_or(wrong)?;
        if signed.has_digest && !message::digest_fits(request)? {
            return Err(wrong.into());
        }
        let pieces = vec![signed.base.clone(), request.body.clone()];
        let mut proof = Proof::new(pieces, keyed.scheme.coverage());
        proof.reading = Some(self.message_time(&signed)?);
        Ok(proof)
    }

    /// Judges when a signature was made, and until when it counts by itself.
    fn message_time(&self, signed: &Signed) -> Result<SignedTime, Rejection> {
        let created = signed.created_s.ok_or(SignatureProblem::Malformed)?;
        let text = created.to_string();
        let unit = TimeUnit::UnixSeconds;
        let mut reading = timestamp::read(text.as_bytes(), unit, self.window, self.now_ms)?;
        let now_s = self.now_ms.div_euclid(1000);
        if signed.expires_s.is_some_and(|expires| now_s > expires) {
            reading.stale = reading.stale.or(Some(StaleReason::Expired));
        }
        Ok(reading)
    }
}
