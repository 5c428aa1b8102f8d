//! Stores what imports and the endpoint's check have found, for the verdict. Findings have counts and names, and never a value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::sources::source::SourceDefinition;
use serde::{Deserialize, Serialize};

pub mod unhandled;

/// Something that asks a source's provider. Each has a row in `webhook_reconciliations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderJob {
    /// An import of all objects.
    Import,
    /// An import of the objects of unfinished rows.
    Unfinished,
    /// An import from a file.
    File,
    /// The check of the endpoint.
    Endpoint,
}

impl ProviderJob {
    /// Lists the jobs that a server runs for a source, each with the time between two runs. Any schedule also checks the endpoint.
    pub fn scheduled_by(source: &SourceDefinition) -> Vec<(Self, Duration)> {
        let import = source.import.as_ref();
        let all = import.and_then(|import| import.every).map(Duration::from);
        let unfinished = import
            .and_then(|import| import.unfinished.as_ref()?.every)
            .map(Duration::from);
        let reconcile = source
            .reconcile
            .as_ref()
            .and_then(|reconcile| reconcile.every)
            .map(Duration::from);
        let endpoint = [all, unfinished, reconcile].into_iter().flatten().min();
        [
            (Self::Import, all),
            (Self::Unfinished, unfinished),
            (Self::Endpoint, endpoint),
        ]
        .into_iter()
        .filter_map(|(job, every)| Some((job, every?)))
        .collect()
    }

    /// Returns the key of its row. No source has a slash in its id.
    pub fn key(self, source: &str) -> Arc<str> {
        let name = match self {
            Self::Import => "import",
            Self::Unfinished => "unfinished",
            Self::File => "file",
            Self::Endpoint => "endpoint",
        };
        format!("{source}/{name}").into()
    }
}

/// The result of a job's last run. The serialized names are stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobFindings {
    /// When it ended, in milliseconds UTC.
    pub at: i64,
    /// Each thing that is wrong, with how often.
    pub causes: BTreeMap<String, u64>,
    /// Since when every run has found each cause, in milliseconds UTC.
    pub since: BTreeMap<String, i64>,
    /// Why it failed or is incomplete.
    pub failure: Option<String>,
    /// What may need a look.
    pub note: Option<String>,
    /// How many requests it took.
    pub requests: u64,
}

/// Reads the findings of a job. They are empty until it has run.
pub struct ReadFindings(pub Arc<str>);

impl Transaction for ReadFindings {
    type Output = JobFindings;
    const STEP: &'static str = "read what the provider was last asked";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<JobFindings> {
        const READ: &str = "select findings from webhook_reconciliations where source = ?";
        let json = conn
            .query_value::<Option<String>>(READ, &[Value::Text(&self.0)])
            .await
            .step(Self::STEP)?;
        Ok(json
            .flatten()
            .and_then(|json| serde_json::from_str(&json).ok())
            .unwrap_or_default())
    }
}

/// Replaces the findings of a job whose row exists.
pub struct SaveFindings(pub Arc<str>, pub JobFindings);

impl Transaction for SaveFindings {
    type Output = u64;
    const STEP: &'static str = "record what the provider has";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        const SAVE: &str = "update webhook_reconciliations set findings = ? where source = ?";
        let at = conn.now_ms().await.step(Self::STEP)?;
        let last = ReadFindings(self.0.clone()).run(conn).await?;
        let since = self
            .1
            .causes
            .keys()
            .map(|cause| (cause.clone(), last.since.get(cause).copied().unwrap_or(at)))
            .collect();
        let json = serde_json::json!(JobFindings {
            at,
            since,
            ..self.1.clone()
        })
        .to_string();
        conn.execute(SAVE, &[&*json, &self.0].map(Value::Text))
            .await
            .step(Self::STEP)
    }
}
