//! Counts the events that reconciliation has found in a provider's log, but that are not in the
//! inbox.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use serde::Serialize;

/// The problem of a comparison that ran before the source's first webhook.
/// It is stored and recognised again, so it must not change.
pub const NO_WEBHOOK_YET: &str = "the provider lists events, but this source has received none; \
    check its webhook, or set reconcile.start";

/// The result of comparing a source with its provider's log.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Completeness {
    /// The number of listed events that are not in the inbox.
    pub missing: i64,
    /// When a comparison last succeeded, in milliseconds UTC.
    /// Until one does, `missing` means nothing.
    pub compared_at: Option<i64>,
    /// Why the last scheduled comparison failed or was incomplete.
    pub problem: Option<String>,
}

/// Reads the completeness of these sources.
/// If there are none, it runs no query, so that the database role needs no grant.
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
        let all = conn.query(ALL, &[], |row| {
            let state = from_row!(row => Completeness { compared_at, problem, missing });
            Ok((row.get("source")?, state))
        });
        let mut all: Self::Output = all.await.step(Self::STEP)?;

        // This problem ends with the first webhook, and not only with the next comparison.
        //
        // Example: Sekali starts at 9:00 beside the old handler, and takes over at 9:02. Its next
        // comparison is at 9:15. Until then, the operator who has just switched would read that no
        // webhook has arrived.
        for (source, state) in &mut all {
            if state.problem.as_deref() == Some(NO_WEBHOOK_YET) && has_webhook(conn, source).await?
            {
                state.problem = None;
            }
        }
        Ok(all)
    }
}

async fn has_webhook(conn: &mut Conn<'_>, source: &str) -> Result<bool> {
    // Newest first, because the oldest rows may be millions of imported keys.
    let sql = "select seq from webhook_inbox where source = ? and origin is null order by seq desc limit 1";
    let newest = conn.query_value::<i64>(sql, &[Value::Text(source)]).await;
    Ok(newest.step(ReadCompleteness::STEP)?.is_some())
}
