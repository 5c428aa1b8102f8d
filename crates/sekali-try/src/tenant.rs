//! The option `--tenant`, by which `send`, `storm` and `test` act as one tenant of a source with
//! `secrets_query`.

use anyhow::{anyhow, bail};
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_node::config::Config;
use sekali_node::run;
use sekali_sources::Source;
use sekali_verify::Verifier;

/// The error if `--tenant` is given for any other source.
pub(crate) const NEEDS_QUERY: &str = "--tenant applies only to a source with secrets_query";

/// How the requests of a source's sender are signed, and what their URL adds to the source's.
pub(crate) struct SigningIdentity {
    /// Signs the requests. `None` if the source is unsigned.
    pub(crate) verifier: Option<Verifier>,
    /// The path after `/hooks/{source}/` that names the tenant.
    /// It is empty without `secrets_query`.
    pub(crate) tail: String,
}

impl SigningIdentity {
    /// Returns the identity of a source without `secrets_query`.
    pub(crate) fn of_source(source: &Source) -> Self {
        Self {
            verifier: source.verifier().cloned(),
            tail: String::new(),
        }
    }

    /// Returns the identity of a configured source, or of one of its tenants.
    /// Only the latter needs the database.
    pub(crate) async fn read(
        config: &Config,
        source: &Source,
        tenant: Option<&str>,
    ) -> anyhow::Result<Self> {
        let id = &source.id;
        let (query, tenant) = match (source.secrets_query(), tenant) {
            (None, None) => return Ok(Self::of_source(source)),
            (None, Some(_)) => bail!("{NEEDS_QUERY}, and {id} has none"),
            (Some(_), None) => {
                bail!("source {id} has a secret for each tenant; name one with --tenant")
            }
            (Some(query), Some(tenant)) => (query, tenant),
        };

        let store = run::open_store(config).await?;
        let secrets = TenantSecrets::read(&store, source, query)
            .await
            .map_err(|error| anyhow!("source {id}: secrets_query {error}"))?;
        let verifier = secrets
            .verifier(tenant)
            .map_err(|problem| anyhow!("--tenant: {problem}"))?;
        Ok(Self {
            verifier: Some(verifier),
            tail: query.tail_for(tenant),
        })
    }

    /// Appends the tenant to a source's URL.
    pub(crate) fn url(&self, source_url: &str) -> String {
        if self.tail.is_empty() {
            return source_url.to_owned();
        }
        format!("{}/{}", source_url.trim_end_matches('/'), self.tail)
    }
}
