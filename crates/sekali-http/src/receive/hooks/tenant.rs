//! Verifies a request to a source with `secrets_query`, with the secrets of the tenant that its URL
//! names.

use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_model::reason::{Outcome, Reason};
use sekali_verify::{NoDocuments, Rejection, Request, SignatureProblem, Verified, Verify as _};

use super::{HookRequest, NotVerified};
use crate::receive::MemoryShare;
use crate::receive::answer::HttpAnswer;
use crate::receive::tenants::SourceTenants;

/// What a waiting request counts for beside its body.
/// That limits how many connections a flood of small requests can hold.
const WAITING_OVERHEAD_BYTES: usize = 8 << 10;

impl HookRequest<'_> {
    /// Verifies a request. It waits for the query no longer than it would for a commit.
    pub(super) async fn verify_for_tenant(
        &self,
        tenants: &SourceTenants,
        request: &Request<'_>,
    ) -> Result<Verified, NotVerified> {
        let verify = self.try_cached_then_new_secrets(tenants, request);
        tokio::time::timeout(self.state.config.answer_within, verify)
            .await
            .unwrap_or(Err(NotVerified::SecretsUnavailable(Reason::KeyUnavailable)))
    }

    async fn try_cached_then_new_secrets(
        &self,
        tenants: &SourceTenants,
        request: &Request<'_>,
    ) -> Result<Verified, NotVerified> {
        let cached = tenants
            .recent()
            .await
            .map_err(NotVerified::SecretsUnavailable)?;
        if let Some(verdict) = self.try_secrets(&cached.secrets, request) {
            return verdict;
        }

        // The refusal comes from the source's own verifier, which has no secret. So it is the same
        // for a known tenant and an unknown one. It also shows whether the request has a signature
        // at all.
        let problem = match self
            .source
            .verify(request, self.received_at_ms, &NoDocuments)
        {
            Err(Rejection::Signature(problem)) => problem,
            _ => SignatureProblem::WrongSignature,
        };
        let has_signature = !matches!(
            problem,
            SignatureProblem::Missing | SignatureProblem::Malformed | SignatureProblem::TooMany
        );

        // A request that will be kept needs the newest secrets in any case, because they have to be
        // removed from it.
        let new_secret_may_match = has_signature && self.tenant.is_some();
        let needs_new_secrets = new_secret_may_match || self.source.keep_rejected > 0;
        if needs_new_secrets && cached.started < self.started {
            // The request may wait for a second, so the former result is freed first.
            drop(cached);
            let _share = self.reserve_room_to_wait(request)?;
            let new = tenants
                .since(self.started)
                .await
                .map_err(NotVerified::SecretsUnavailable)?;
            if let Some(verdict) = self.try_secrets(&new.secrets, request) {
                return verdict;
            }
        }
        Err(NotVerified::Rejected(problem.into()))
    }

    /// Counts a request among those that wait for new secrets.
    /// If there are too many, its sender is asked to retry.
    ///
    /// Forged requests wait too, and hold their share of `max_in_flight` meanwhile.
    /// They must not take it all from valid ones.
    fn reserve_room_to_wait(&self, request: &Request<'_>) -> Result<MemoryShare, NotVerified> {
        // Even the largest body can wait if it is alone.
        let bytes =
            (request.body.len() + WAITING_OVERHEAD_BYTES).min(self.state.config.max_waiting());
        let mut share = self.state.waiting_budget.hold();
        if share.grow_to(bytes) {
            Ok(share)
        } else {
            Err(NotVerified::SecretsUnavailable(Reason::MemoryFull))
        }
    }

    /// Returns `None` unless one of the tenant's secrets has signed the request.
    /// Its signed time may still be refused.
    fn try_secrets(
        &self,
        secrets: &TenantSecrets,
        request: &Request<'_>,
    ) -> Option<Result<Verified, NotVerified>> {
        let verifier = secrets.verifier(self.tenant.as_deref()?).ok()?;
        match verifier.verify(request, self.received_at_ms, &NoDocuments) {
            Err(Rejection::Signature(_)) => None,
            verdict => Some(verdict.map_err(NotVerified::Rejected)),
        }
    }

    /// Records an answer for the tenant's note in `sekali status`.
    /// An answer that asks for a retry is not the tenant's mistake.
    pub(super) fn record_answer_for_tenant(&self, answer: &HttpAnswer) {
        match answer.outcome {
            Outcome::Signature | Outcome::Timestamp | Outcome::Malformed | Outcome::TooLarge => {
                self.record_for_tenant(answer.reason);
            }
            Outcome::Timeout | Outcome::Throttled | Outcome::Unavailable => {}
            Outcome::Accepted
            | Outcome::Processed
            | Outcome::Ignored
            | Outcome::GivenUp
            | Outcome::Duplicate
            | Outcome::InProgress
            | Outcome::Failed
            | Outcome::InconsistentDuplicate
            | Outcome::Replay => self.record_for_tenant(None),
        }
    }

    /// Records why the tenant's request was refused, or `None` if it was accepted.
    pub(super) fn record_for_tenant(&self, refusal: Option<Reason>) {
        if let Some(tenants) = self.state.tenants.get(&self.source.id) {
            let tenant = self.tenant.as_deref().unwrap_or_default();
            tenants.record(tenant, refusal, self.received_at_ms);
        }
    }
}
