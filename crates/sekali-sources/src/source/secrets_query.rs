//! A source's `secrets_query`, which selects a secret for each tenant from the application's table.
//!
//! The URL names the tenant, and only that tenant's secrets can verify the request. This module
//! validates the settings, and refuses those that cannot work without one secret for the whole
//! source. `admit::tenant_secrets` runs the query.

use std::borrow::Cow;

use sekali_db::error::Result;
use sekali_db::{ReadOnlyQuery, Sql};
use sekali_model::text::url_encode;
use sekali_model::timings::Timeout;
use sekali_verify::{RequestField, Scheme, ValueSource, tail_segment};

use super::{Source, SourceDefinition};

/// The most rows that the query may return.
/// That is enough for 100,000 tenants, even if all of them rotate their secrets at once.
pub const MAX_SECRET_ROWS: usize = 200_000;
/// How long the query may run. A sender waits for it, and few wait longer than ten seconds.
const QUERY_TIMEOUT: Timeout = Timeout::seconds(5);

/// A validated `secrets_query`.
#[derive(Clone, Debug)]
pub struct SecretsQuery {
    /// The user's statement.
    pub query: ReadOnlyQuery,
    /// The `N` of `map.scope = "tail:N"`.
    tenant_segment: usize,
}

impl SecretsQuery {
    /// Why nothing that calls the provider's API works for such a source.
    pub const NO_API: &str = "cannot be used with secrets_query, because each tenant has an account of its own, \
        and the one api.key could read only one of them";

    /// Returns the tenant in the path after `/hooks/{source}/`.
    /// The source's mapping reads the same text as the tenant of the events.
    pub fn tenant_in(&self, tail: &str) -> Option<String> {
        tail_segment(tail, self.tenant_segment).map(Cow::into_owned)
    }

    /// Returns a path to put after `/hooks/{source}/` that names a tenant.
    /// Any segments before the tenant's are `-`.
    pub fn tail_for(&self, tenant: &str) -> String {
        "-/".repeat(self.tenant_segment) + &url_encode(tenant)
    }

    /// Returns the statement. Never show it, since it may have a key that decrypts the secrets.
    pub fn text(&self) -> &str {
        self.query.sql.text()
    }
}

impl SourceDefinition {
    /// Validates `secrets_query`, if the source has one.
    /// Call this after the preset's settings are merged in.
    pub(super) fn secrets_query(&self) -> Result<Option<SecretsQuery>> {
        let Some(text) = &self.secrets_query else {
            return Ok(None);
        };

        // The parser's own message could quote the query, which may have a key that decrypts the
        // secrets.
        let sql = Sql::parse(text, &[]).map_err(|_| {
            let problem = "write one query without parameters that selects all tenants, \
                such as \"select id, webhook_secret from shops\"";
            self.error("secrets_query", problem)
        })?;

        let scope = self.map.scope.as_ref().map(|places| &places.0[..]);
        let Some(&[ValueSource::Tail(tenant_segment)]) = scope else {
            let problem = "with secrets_query, the URL has to name the tenant, so that Sekali \
                knows whose secret to verify with; write map.scope = \"tail:0\", and give each \
                tenant the URL /hooks/SOURCE/TENANT";
            return Err(self.error("map.scope", problem));
        };

        self.check_verification(tenant_segment)?;
        self.check_no_api()?;
        Ok(Some(SecretsQuery {
            query: ReadOnlyQuery {
                sql,
                within: QUERY_TIMEOUT.get(),
                // One more row shows that there are too many.
                max_rows: MAX_SECRET_ROWS + 1,
            },
            tenant_segment,
        }))
    }

    /// Refuses every way in which a request could be verified, or a handshake answered, without the
    /// tenant's secret.
    fn check_verification(&self, tenant_segment: usize) -> Result<()> {
        if !self.secrets.is_empty() {
            let problem = "cannot be used beside secrets_query, because such a secret would be valid for every tenant; \
                remove it, or add a row for it to the query";
            return Err(self.error("secrets", problem));
        }
        if self.unsigned {
            return Err(self.error("unsigned", "cannot be combined with secrets_query"));
        }

        let schemes = self.schemes()?;
        if schemes.iter().any(Scheme::has_outside_keys) {
            let problem = "cannot be used, because this provider signs with keys of its own, which are fetched or \
                come with the request. No secret shows which tenant a request is for";
            return Err(self.error("secrets_query", problem));
        }

        let tenant_field = RequestField::Tail(tenant_segment);
        if schemes
            .iter()
            .any(|scheme| *scheme.signature_field() == tenant_field)
        {
            let problem =
                "names the part of the URL that has the secret; put the tenant into another part";
            return Err(self.error("map.scope", problem));
        }

        let mut handshakes = self.handshake.iter().flatten();
        if let Some(handshake) = handshakes.find(|one| one.needs_secret() || one.brings_secret()) {
            let problem = format!(
                "cannot be used, because the handshake {} is answered with a secret, or delivers one; \
                 give each tenant a source of its own, or write handshake = [] if the provider never sends it",
                handshake.name
            );
            return Err(self.error("secrets_query", problem));
        }
        Ok(())
    }

    fn check_no_api(&self) -> Result<()> {
        let keys = [
            ("fetch", self.fetches()),
            ("reconcile", self.reconcile.is_some()),
            ("import", self.import.is_some()),
            ("api", self.api.is_some()),
        ];
        match keys.into_iter().find(|(_, is_set)| *is_set) {
            Some((key, _)) => Err(self.error(key, SecretsQuery::NO_API)),
            None => Ok(()),
        }
    }
}

impl Source {
    /// Returns the query for the tenants' secrets, if the source has one.
    ///
    /// The source's own [verifier](Self::verifier) then has no secret, so [`Self::verify`] refuses
    /// every request.
    pub fn secrets_query(&self) -> Option<&SecretsQuery> {
        self.secrets_query.as_ref()
    }

    /// Sets the tenant of all events, if the source has `secrets_query`.
    /// Samples need that, since they have no URL.
    #[must_use]
    pub fn assuming_tenant(mut self, tenant: &str) -> Self {
        if self.secrets_query.is_some() {
            self.mapping.scope = vec![ValueSource::Literal(tenant.to_owned())];
        }
        self
    }
}
