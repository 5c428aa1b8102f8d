//! Stores what a node has witnessed, and what no other table shows afterwards.
//!
//! Each module records one kind of evidence, and `health` reports it. All of it is one JSON value,
//! in a row of `webhook_reconciliations`. So a check for problems takes one statement for it, and a
//! healthy receiver never writes it.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use serde::{Deserialize, Serialize};

pub mod disagreements;
pub mod fills;
pub mod strays;
pub mod units;

/// The key of the row. No source and no job has one that begins with a slash.
const KEY: &str = "/incidents";

/// The evidence about each source, by its id.
pub(crate) type Incidents = BTreeMap<String, SourceIncidents>;

/// The evidence about one source. The serialized names are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SourceIncidents {
    pub(crate) fills: Option<fills::FilledRuns>,
    pub(crate) strays: Option<strays::StrayRequests>,
    pub(crate) disagreements: Vec<disagreements::Disagreement>,
    pub(crate) wrong_units: Vec<units::WrongColumn>,
}

/// Reads the evidence.
pub(crate) async fn read(store: &Store) -> Result<Incidents> {
    store.read(ReadIncidents).await
}

/// Changes the evidence about a source. `change` may be called twice.
async fn update(
    store: &Store,
    source: &str,
    change: impl Fn(&mut SourceIncidents) + Send + Sync + 'static,
) -> Result<()> {
    let source = source.to_owned();
    store.write(UpdateIncidents { source, change }).await
}

struct ReadIncidents;

impl Transaction for ReadIncidents {
    type Output = Incidents;
    const STEP: &'static str = "read what nodes have witnessed";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Incidents> {
        const READ: &str = "select findings from webhook_reconciliations where source = ?";
        let json = conn
            .query_value::<Option<String>>(READ, &[KEY.into()])
            .await;
        let json = json.step(Self::STEP)?.flatten().unwrap_or_default();
        Ok(serde_json::from_str(&json).unwrap_or_default())
    }
}

struct UpdateIncidents<F> {
    source: String,
    change: F,
}

/// Creates or locks the row.
static LOCK: Insert = Insert::new(
    "webhook_reconciliations",
    &[("source", Kind::Key), ("api_host", Kind::Key)],
    OnConflict::Update {
        key: "source",
        columns: &["api_host"],
    },
);

impl<F: Fn(&mut SourceIncidents) + Send + Sync + 'static> Transaction for UpdateIncidents<F> {
    type Output = ();
    const STEP: &'static str = "record what a node has witnessed";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SAVE: &str = "update webhook_reconciliations set findings = ? where source = ?";
        let mut rows = ValueRows::with_capacity(2, 1);
        rows.push([KEY, ""].map(Value::Text));
        conn.change(BulkWrite::insert(&LOCK, rows))
            .await
            .step(Self::STEP)?;

        let mut all = ReadIncidents.run(conn).await?;
        (self.change)(all.entry(self.source.clone()).or_default());
        all.retain(|_, own| *own != SourceIncidents::default());

        let json = serde_json::json!(all).to_string();
        let saved = conn.execute(SAVE, &[&*json, KEY].map(Value::Text)).await;
        saved.step(Self::STEP).map(drop)
    }
}
