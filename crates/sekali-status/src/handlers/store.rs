//! Stores the [`ApplicationRecord`] of each application in a row of `webhook_applications`.

use std::collections::BTreeMap;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};

use super::{ApplicationId, ApplicationRecord};

/// Parses a stored record. An unreadable one counts as empty, and later answers fill it again.
fn parse(json: &str) -> ApplicationRecord {
    serde_json::from_str(json).unwrap_or_default()
}

/// Reads the record of every application.
pub(crate) struct ReadApplicationRecords;

impl Transaction for ReadApplicationRecords {
    type Output = BTreeMap<ApplicationId, ApplicationRecord>;
    const STEP: &'static str = "read what handlers have done";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ALL: &str = "select destination, source, handlers from webhook_applications";
        let rows = conn.query(ALL, &[], |row| {
            let id = ApplicationId {
                destination: row.get("destination")?,
                forward_of: Some(row.get::<String>("source")?).filter(|id| !id.is_empty()),
            };
            Ok((id, parse(&row.get::<String>("handlers")?)))
        });
        Ok(rows.await.step(Self::STEP)?.into_iter().collect())
    }
}

/// Merges a node's records into the stored ones.
pub(super) struct MergeApplicationRecords(pub(super) BTreeMap<ApplicationId, ApplicationRecord>);

impl Transaction for MergeApplicationRecords {
    type Output = ();
    const STEP: &'static str = "record what handlers have done";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        for (id, record) in &self.0 {
            let mut stored = lock(conn, id).await?;
            stored.merge(record.clone());
            save(conn, id, &stored).await?;
        }
        Ok(())
    }
}

/// Dismisses the problems of handlers and unknown sources.
/// Fails if one of the names has no problem.
pub struct DismissHandlers {
    /// The applications that have the problems.
    pub applications: Vec<ApplicationId>,
    /// The ids of the sources that exist.
    pub sources: Vec<String>,
    /// The names of handlers or sources.
    pub names: Vec<String>,
}

impl Transaction for DismissHandlers {
    type Output = ();
    const STEP: &'static str = "dismiss the problems of handlers";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let mut open: Vec<&str> = self.names.iter().map(String::as_str).collect();
        for id in &self.applications {
            let mut record = lock(conn, id).await?;
            for name in &self.names {
                if record.dismiss(name, |source| self.sources.iter().any(|id| id == source)) {
                    open.retain(|other| other != name);
                }
            }
            save(conn, id, &record).await?;
        }
        if open.is_empty() {
            return Ok(());
        }
        Err(Error::Conflict {
            problem: format!(
                "there is no problem with {}, so nothing was dismissed; `sekali status` names the problems",
                open.join(", ")
            ),
        })
    }
}

static TOUCH: Insert = Insert::new(
    "webhook_applications",
    &[
        ("destination", Kind::Key),
        ("source", Kind::Key),
        ("handlers", Kind::Text),
        ("updated_at", Kind::Int),
    ],
    OnConflict::Update {
        key: "destination, source",
        columns: &["updated_at"],
    },
);

fn key(id: &ApplicationId) -> [Value<'_>; 2] {
    [
        &id.destination,
        id.forward_of.as_deref().unwrap_or_default(),
    ]
    .map(Value::Text)
}

/// Locks an application's row and reads it.
/// The lock is taken with an upsert, which also creates a missing row.
pub(super) async fn lock(conn: &mut Conn<'_>, id: &ApplicationId) -> Result<ApplicationRecord> {
    const STEP: &str = MergeApplicationRecords::STEP;
    const ONE: &str =
        "select handlers from webhook_applications where destination = ? and source = ?";
    let now = conn.now_ms().await.step(STEP)?;
    let mut rows = ValueRows::with_capacity(4, 1);
    rows.push_both(key(id), [Value::Text("{}"), now.into()]);
    conn.change(BulkWrite::insert(&TOUCH, rows))
        .await
        .step(STEP)?;
    let stored = conn.query_value::<String>(ONE, &key(id)).await.step(STEP)?;
    Ok(parse(&stored.unwrap_or_default()))
}

pub(super) async fn save(
    conn: &mut Conn<'_>,
    id: &ApplicationId,
    record: &ApplicationRecord,
) -> Result<()> {
    const SAVE: &str =
        "update webhook_applications set handlers = ? where destination = ? and source = ?";
    let (json, [destination, source]) = (serde_json::json!(record).to_string(), key(id));
    conn.execute(SAVE, &[Value::Text(&json), destination, source])
        .await
        .step(MergeApplicationRecords::STEP)
        .map(drop)
}
