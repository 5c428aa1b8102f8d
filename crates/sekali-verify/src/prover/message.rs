//! Schemes after RFC 9421: which of the request's signatures fits, and whether the body is the one that was signed.

use super::attempt::Attempt;
use crate::message::{self, Signed};
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::scene::Scene;
use crate::scheme::{MessageRules, TimeUnit};
use crate::timestamp::{self, Reading, StaleReason};
use crate::verify::Proof;

impl Attempt<'_> {
    pub(super) fn message(
        &self,
        scene: &Scene<'_, '_>,
        rules: &MessageRules,
    ) -> Result<Proof, Rejection> {
        let (lane, request) = (self.lane, &scene.opened.request);
        let algorithm = lane.scheme.algorithm;
        let signatures = message::signatures(request, rules, algorithm, scene.settings)?;
        let fits = |signed: &Signed| {
            self.lane.keys.iter().any(|(secret, key)| {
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
        let mut proof = Proof::new(pieces, lane.scheme.coverage());
        proof.reading = Some(self.message_time(&signed)?);
        Ok(proof)
    }

    /// Judges when a signature was made, and until when it counts by itself.
    fn message_time(&self, signed: &Signed) -> Result<Reading, Rejection> {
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
