//! Verifies a request to a source with `secrets_query`, with the secrets of the tenant that its URL names.

use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_model::reason::{Outcome, Reason};
use sekali_verify::{NoDocuments, Rejection, Request, SignatureProblem, Verified, Verify as _};

use super::{HookRequest, NotVerified};
use crate::receive::answer::HttpAnswer;
use crate::receive::tenants::SourceTenants;

impl HookRequest<'_> {
    /// Verifies a request. It waits for the query no longer than it would for a commit.
    pub(super) async fn verify_for_tenant(
        &self,
        tenants: &SourceTenants,
        request: &Request<'_>,
    ) -> Result<Verified, NotVerified> {
        let verify = self.try_kept_then_new_secrets(tenants, request);
        match tokio::time::timeout(self.state.config.answer_within, verify).await {
            Ok(Ok(verdict)) => verdict.map_err(NotVerified::Rejected),
            Ok(Err(reason)) => Err(NotVerified::SecretsUnavailable(reason)),
            Err(_timed_out) => Err(NotVerified::SecretsUnavailable(Reason::KeyUnavailable)),
        }
    }

    /// Returns the verdict on a request. The outer error is the reason why there is none.
    async fn try_kept_then_new_secrets(
        &self,
        tenants: &SourceTenants,
        request: &Request<'_>,
    ) -> Result<Result<Verified, Rejection>, Reason> {
        let kept = tenants.recent().await?;
        if let Some(verdict) = self.try_secrets(&kept.secrets, request) {
            return Ok(verdict);
        }

        // The refusal comes from the source's own verifier, which has no secret. So it is the same for a known tenant and an unknown
        // one. It also shows whether the request has a signature at all. If not, no new secret could help.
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

        if has_signature && self.tenant.is_some() && kept.started < self.started {
            let new = tenants.since(self.started).await?;
            if let Some(verdict) = self.try_secrets(&new.secrets, request) {
                return Ok(verdict);
            }
        }
        Ok(Err(problem.into()))
    }

    /// Returns `None` unless one of the tenant's secrets has signed the request. Its signed time may still be refused.
    fn try_secrets(
        &self,
        secrets: &TenantSecrets,
        request: &Request<'_>,
    ) -> Option<Result<Verified, Rejection>> {
        let verifier = secrets.verifier(self.tenant.as_deref()?).ok()?;
        match verifier.verify(request, self.received_at_ms, &NoDocuments) {
            Err(Rejection::Signature(_)) => None,
            verdict => Some(verdict),
        }
    }

    /// Records an answer for the tenant's note in `sekali status`. An answer that asks for a retry is not the tenant's mistake.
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
        if let Some(tenant) = &self.tenant
            && let Some(tenants) = self.state.tenants.get(&self.source.id)
        {
            tenants.record(tenant, refusal, self.received_at_ms);
        }
    }
}
