//! Stores what a node has witnessed, and what no other table shows afterwards.
//!
//! Each module records one kind of evidence, and `health` reports it. A source has one row of
//! `webhook_incidents`, with a column for each kind. A healthy receiver never writes it.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use serde_json::json;

use crate::json_column;
use sekali_db::{Conn, Kind, Store, Transaction, Value};

pub mod disagreements;
pub mod fills;
pub mod strays;
pub mod units;

/// The evidence about each source, by its id.
pub(crate) type Incidents = BTreeMap<String, SourceIncidents>;

/// The evidence about one source.
#[derive(Clone, Debug, Default, PartialEq)]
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
        const READ: &str =
            "select source, fills, strays, disagreements, wrong_units from webhook_incidents";
        let all = conn.query(READ, &[], |row| {
            let own = SourceIncidents {
                fills: json_column::read(row, "fills")?,
                strays: json_column::read(row, "strays")?,
                disagreements: json_column::read(row, "disagreements")?,
                wrong_units: json_column::read(row, "wrong_units")?,
            };
            Ok((row.get("source")?, own))
        });
        Ok(all.await.step(Self::STEP)?.into_iter().collect())
    }
}

struct UpdateIncidents<F> {
    source: String,
    change: F,
}

/// Creates or locks the row.
static LOCK: Insert = Insert::new(
    "webhook_incidents",
    &[("source", Kind::Key), ("updated_at", Kind::Int)],
    OnConflict::Update {
        key: "source",
        columns: &["updated_at"],
    },
);

impl<F: Fn(&mut SourceIncidents) + Send + Sync + 'static> Transaction for UpdateIncidents<F> {
    type Output = ();
    const STEP: &'static str = "record what a node has witnessed";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SAVE: &str = "update webhook_incidents set fills = ?, strays = ?, disagreements = ?, wrong_units = ? where source = ?";
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut rows = ValueRows::with_capacity(2, 1);
        rows.push([Value::Text(&self.source), now_ms.into()]);
        conn.change(BulkWrite::insert(&LOCK, rows))
            .await
            .step(Self::STEP)?;

        let mut all = ReadIncidents.run(conn).await?;
        let mut own = all.remove(&self.source).unwrap_or_default();
        (self.change)(&mut own);

        let kinds = [
            json!(own.fills),
            json!(own.strays),
            json!(own.disagreements),
            json!(own.wrong_units),
        ];
        let columns = kinds.map(|json| json.to_string());
        let values = Vec::from_iter(
            columns
                .iter()
                .chain([&self.source])
                .map(|text| Value::Text(text)),
        );
        conn.execute(SAVE, &values).await.step(Self::STEP).map(drop)
    }
}
