//! Asks each provider how its webhook endpoint is set up.
//! No finding is an error, because the server can start regardless.

use sekali_db::Store;
use sekali_node::config::ProviderSource;

use super::{DoctorFinding, passed, warned};

pub(super) async fn findings(provider: &ProviderSource<'_>, store: &Store) -> Vec<DoctorFinding> {
    ask(provider, store).await.unwrap_or_else(|error| {
        vec![passed(format!(
            "note: the endpoint of source {} was not checked at its provider: {error:#}",
            provider.source.id
        ))]
    })
}

async fn ask(provider: &ProviderSource<'_>, store: &Store) -> anyhow::Result<Vec<DoctorFinding>> {
    let Some(check) = provider.endpoint_check()? else {
        return Ok(Vec::new());
    };

    let id = &provider.source.id;
    let found = check.run(store).await?;
    if let Some(note) = found.note {
        return Ok(vec![passed(format!("note: {note}"))]);
    }

    let mut findings = Vec::from_iter(found.causes.keys().map(|cause| {
        let (text, remedy) = cause.split_once("; ").unwrap_or((cause, ""));
        warned(format!("source {id}: {text}"), remedy)
    }));
    if findings.is_empty() {
        findings.push(passed(format!(
            "source {id}: its endpoint at the provider is enabled, and subscribes to every \
             event type that you handle"
        )));
    }

    let risks = found.risks.iter();
    findings.extend(risks.map(|(risk, remedy)| warned(format!("source {id}: {risk}"), remedy)));

    // Ignore a failure to record the result, so that a read-only database role still gets its
    // findings.
    let _ = check.record(store, found).await;
    Ok(findings)
}
