//! Tries a source's `secrets_query`.

use std::sync::Arc;

use sekali_db::Store;
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_sources::Source;

use super::CheckReport;

/// Checks one source, and adds the results to the report.
/// `awaits_setup` says that `store.setup` may not have run yet.
pub(super) async fn check(
    config: &Config,
    store: &Store,
    source: &Arc<Source>,
    awaits_setup: bool,
    report: &mut CheckReport,
) -> anyhow::Result<()> {
    match TenantSecrets::read_if_configured(store, source).await {
        Ok(None) => {}
        Ok(Some(secrets)) => report.line(&format!("  {}", describe(&secrets))),
        Err(error) if awaits_setup => {
            let error = anyhow::Error::new(config.placed(error));
            return Err(error.context(
                "if `store.setup` creates the query's table, run `sekali migrate` first",
            ));
        }
        Err(error) => return Err(config.placed(error).into()),
    }
    Ok(())
}

/// Describes a query's result. It names no tenant, because a query with swapped columns would give
/// secrets for names.
pub(crate) fn describe(secrets: &TenantSecrets) -> String {
    let mut text = format!(
        "secrets_query returns {}",
        counted(secrets.tenant_count(), "tenant")
    );
    let unusable = secrets.unusable();
    if let Some(example) = unusable.values().next() {
        text += &format!(
            ", {} with an unusable secret (for example, {example})",
            unusable.len()
        );
    }
    if secrets.rows_without_tenant() > 0 {
        text += &format!(
            ", and {} without a usable tenant",
            counted(secrets.rows_without_tenant(), "row")
        );
    }
    text
}
