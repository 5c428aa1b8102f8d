//! Decides whether an older schema may be migrated now.

use sekali_model::edition::UPGRADE_STEP;
use sekali_model::timings::GONE_AFTER;
use serde::Deserialize;

use crate::conn::Conn;
use crate::error::{Error, Result, StepContext as _};
use crate::transaction::Transaction;

/// The first schema whose nodes report in `webhook_nodes`.
pub(crate) const NODES_REPORT_SINCE: usize = 16;
/// The first schema whose events have all been applied with one set of defaults.
pub(crate) const SAME_DEFAULTS_SINCE: usize = 25;

/// Fails if there are events, because their file may have relied on other defaults.
pub(crate) struct RequireNoEvents;

impl Transaction for RequireNoEvents {
    type Output = ();
    const STEP: &'static str = "look for events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let event = conn.query_value::<i64>("select seq from webhook_inbox limit 1", &[]);
        if event.await.step(Self::STEP)?.is_none() {
            return Ok(());
        }
        let problem = format!(
            "the database has events of an earlier version, which had other defaults unless the \
             file said edition = 2; follow {UPGRADE_STEP}, which adds that line. The database was \
             not migrated"
        );
        Err(Error::config("edition", problem))
    }
}

/// Lists the running nodes of other versions, such as `web-1:8080 (0.1.5)`.
pub(crate) struct ReadOlderNodes;

impl Transaction for ReadOlderNodes {
    type Output = Vec<String>;
    const STEP: &'static str = "look for nodes of an earlier version";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Report {
            name: String,
            version: String,
        }

        const RUNNING: &str =
            "select report from webhook_nodes where stopped_at is null and seen_at > ? order by id";
        let since_ms = conn.now_ms().await.step(Self::STEP)? - GONE_AFTER.ms();
        let reports: Vec<String> = conn
            .query_column(RUNNING, &[since_ms.into()])
            .await
            .step(Self::STEP)?;

        // A node of this version has just migrated the schema itself.
        let older = reports
            .iter()
            .filter_map(|json| serde_json::from_str::<Report>(json).ok())
            .filter(|node| node.version != env!("CARGO_PKG_VERSION"));
        Ok(older
            .map(|node| format!("{} ({})", node.name, node.version))
            .collect())
    }
}

/// Returns the refusal to migrate beside these nodes. The list is empty if they have no names.
pub(crate) fn nodes_still_run(nodes: &[String]) -> Error {
    let names = if nodes.is_empty() {
        String::new()
    } else {
        format!(": {}", nodes.join(", "))
    };
    Error::Conflict {
        problem: format!(
            "the database was not migrated, because an earlier version still runs{names}; stop \
             every node, and try again. On a database server, a node that was killed counts for {} \
             seconds",
            GONE_AFTER.ms() / 1000
        ),
    }
}
