//! Remembers how the latest request of each known tenant has ended, for the node's report.
//! No event depends on it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use sekali_engine::admit::tenant_secrets::{SecretFault, SecretsError, TenantSecrets};
use sekali_model::reason::Reason;
use sekali_model::tenants::{MAX_NAMED_TENANTS, RefusedTenant, TenantReport, UnusableTenant};

use super::is_outage;

/// How long a request is remembered.
const REMEMBERED_MS: i64 = 24 * 3_600_000;
/// The times that change under normal traffic are rounded to this, because each change of a report
/// causes a heartbeat.
const ROUNDED_MS: i64 = 10_000;

/// The latest run of one source's query, and the latest request of each of its tenants.
#[derive(Default)]
pub(super) struct TenantActivity {
    read_at_ms: Option<i64>,
    failure: Option<SecretsError>,
    secrets: Option<Arc<TenantSecrets>>,
    /// Only tenants of `secrets` have an entry, which bounds the size.
    requests: HashMap<Box<str>, LatestRequest>,
    /// When a signed request last named no tenant of `secrets`.
    unknown_at_ms: Option<i64>,
}

#[derive(Clone, Copy)]
struct LatestRequest {
    refusal: Option<Reason>,
    at_ms: i64,
}

impl TenantActivity {
    pub(super) fn record_run(
        &mut self,
        result: &Result<Arc<TenantSecrets>, SecretsError>,
        now_ms: i64,
    ) {
        self.read_at_ms = Some(now_ms);
        self.failure = result.as_ref().err().cloned();
        let Ok(secrets) = result else {
            return;
        };

        // A request says nothing about a tenant whose secrets have changed since.
        // The change may have corrected a mistake, or made one.
        if let Some(former) = self.secrets.replace(secrets.clone()) {
            self.requests
                .retain(|tenant, _| former.get(tenant) == secrets.get(tenant));
        }
    }

    pub(super) fn record_request(&mut self, tenant: &str, refusal: Option<Reason>, at_ms: i64) {
        let request = LatestRequest { refusal, at_ms };
        // Uptime checks and scanners send no signature.
        // That says nothing against a tenant whose provider's requests succeed.
        let is_unsigned = refusal == Some(Reason::SignatureMissing);
        if let Some(latest) = self.requests.get_mut(tenant) {
            if !is_unsigned || latest.refusal.is_some() {
                *latest = request;
            }
            return;
        }

        let Some(secrets) = &self.secrets else {
            return;
        };
        if secrets.get(tenant).is_some() {
            self.requests.insert(tenant.into(), request);
        } else if refusal.is_some() && !is_unsigned {
            self.unknown_at_ms = Some(at_ms);
        }
    }

    /// Returns whether the report shows anything that a change to the table could correct.
    pub(super) fn reports_a_mistake(&self) -> bool {
        let has_bad_rows = self.secrets.as_ref().is_some_and(|secrets| {
            secrets.tenant_count() == 0
                || secrets.rows_without_tenant() > 0
                || !secrets.unusable().is_empty()
        });
        let has_refusals = self
            .requests
            .values()
            .any(|request| request.refusal.is_some());
        self.failure.is_some() || has_bad_rows || has_refusals
    }

    /// Forgets old requests, and reports the rest. Returns `None` before the first run.
    pub(super) fn report(&mut self, now_ms: i64) -> Option<TenantReport> {
        let rounded = |at_ms: i64| at_ms - at_ms % ROUNDED_MS;
        self.requests
            .retain(|_, request| now_ms - request.at_ms < REMEMBERED_MS);

        let mut refused = Vec::new();
        let mut accepted_at_ms = None;
        for (tenant, request) in &self.requests {
            match request.refusal {
                Some(reason) => refused.push((Reverse(request.at_ms), tenant, reason)),
                None => accepted_at_ms = accepted_at_ms.max(Some(request.at_ms)),
            }
        }
        refused.sort_unstable();

        // The node reports an outage of the whole database by itself.
        let failure = self.failure.as_ref().filter(|error| !is_outage(error));
        let secrets = self.secrets.as_deref();
        Some(TenantReport {
            read_at: rounded(self.read_at_ms?),
            failure: failure.map(ToString::to_string),
            tenants: secrets.map(TenantSecrets::tenant_count),
            rows_without_tenant: secrets.map_or(0, TenantSecrets::rows_without_tenant),
            unusable_count: secrets.map_or(0, |secrets| secrets.unusable().len()),
            unusable: secrets.map_or_else(Vec::new, |secrets| self.list_unusable(secrets)),
            refused_count: refused.len(),
            refused: refused
                .into_iter()
                .take(MAX_NAMED_TENANTS)
                .map(|(Reverse(at), tenant, reason)| RefusedTenant {
                    tenant: tenant.to_string(),
                    reason,
                    at,
                })
                .collect(),
            accepted_at: accepted_at_ms.map(rounded),
            unknown_at: self
                .unknown_at_ms
                .filter(|at_ms| now_ms - at_ms < REMEMBERED_MS)
                .map(rounded),
        })
    }

    /// Lists the first tenants whose secret is unusable.
    /// Mistyped secrets come first, since many tenants may have none yet.
    ///
    /// A name that could be a secret is listed only if a request's URL had it, which shows that it
    /// is an id.
    fn list_unusable(&self, secrets: &TenantSecrets) -> Vec<UnusableTenant> {
        let shown = secrets.unusable().iter().filter(|(tenant, fault)| {
            !TenantSecrets::name_may_be_secret(tenant, **fault)
                || self.requests.contains_key(*tenant)
        });
        let mistyped = shown
            .clone()
            .filter(|(_, fault)| **fault != SecretFault::Missing);
        let missing = shown.filter(|(_, fault)| **fault == SecretFault::Missing);
        mistyped
            .chain(missing)
            .take(MAX_NAMED_TENANTS)
            .map(|(tenant, fault)| UnusableTenant {
                tenant: tenant.to_string(),
                cause: fault.to_string(),
            })
            .collect()
    }
}
