//! Counts the events that reconciliation has found in a provider's log, but that are not in the inbox.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, from_row};
use serde::Serialize;

/// The result of comparing a source with its provider's log.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Completeness {
    /// The number of listed events that are not in the inbox.
    pub missing: i64,
    /// When a comparison last succeeded, in milliseconds UTC. Until one does, `missing` means nothing.
    pub compared_at: Option<i64>,
    /// Why the last scheduled comparison failed or was incomplete.
    pub problem: Option<String>,
}

/// Reads the completeness of these sources. If there are none, it runs no query, so that the database role needs no grant.
pub async fn read_completeness(
    store: &Store,
    sources: &[&str],
) -> Result<BTreeMap<String, Completeness>> {
    if sources.is_empty() {
        return Ok(BTreeMap::new());
    }
    let all = store.read(ReadCompleteness).await?;
    Ok(all
        .into_iter()
        .filter(|(id, _)| sources.contains(&id.as_str()))
        .collect())
}

struct ReadCompleteness;

const ALL: &str = "select r.source, r.compared_at, r.problem, (select count(*) from webhook_missing m where m.source = r.source \
    and (select i.seq from webhook_inbox i where i.source = m.source and i.scope = m.scope \
    and i.event_id = m.event_id) is null) as missing \
    from webhook_reconciliations r";

impl Transaction for ReadCompleteness {
    type Output = Vec<(String, Completeness)>;
    const STEP: &'static str = "count missing events";

    fn within(&self) -> Duration {
        Duration::from_secs(5)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        conn.query(ALL, &[], |row| {
            let state = from_row!(row => Completeness { compared_at, problem, missing });
            Ok((row.get("source")?, state))
        })
        .await
        .step(Self::STEP)
    }
}
