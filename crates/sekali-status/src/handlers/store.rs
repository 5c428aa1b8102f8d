//! Keeps the memory of each application in a row of `webhook_applications`.

use std::collections::BTreeMap;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};

use super::{ApplicationId, ApplicationRecord};

/// An unreadable row is learned again.
fn parse(json: &str) -> ApplicationRecord {
    serde_json::from_str(json).unwrap_or_default()
}

/// Reads the memory of every application.
pub(crate) struct ReadMemories;

impl Transaction for ReadMemories {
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

/// Merges memories into the stored ones.
pub(super) struct RecordMemories(pub(super) BTreeMap<ApplicationId, ApplicationRecord>);

impl Transaction for RecordMemories {
    type Output = ();
    const STEP: &'static str = "record what handlers have done";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        for (id, memory) in &self.0 {
            let mut stored = lock(conn, id).await?;
            stored.merge(memory.clone());
            save(conn, id, &stored).await?;
        }
        Ok(())
    }
}

/// Takes handlers and unknown sources out of the verdict. Fails unless each name has a problem.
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
            let mut memory = lock(conn, id).await?;
            for name in &self.names {
                if memory.dismiss(name, |source| self.sources.iter().any(|id| id == source)) {
                    open.retain(|other| other != name);
                }
            }
            save(conn, id, &memory).await?;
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

/// Creates or locks an application's row by a write, and reads it.
async fn lock(conn: &mut Conn<'_>, id: &ApplicationId) -> Result<ApplicationRecord> {
    const STEP: &str = RecordMemories::STEP;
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

async fn save(conn: &mut Conn<'_>, id: &ApplicationId, memory: &ApplicationRecord) -> Result<()> {
    const SAVE: &str =
        "update webhook_applications set handlers = ? where destination = ? and source = ?";
    let (json, [destination, source]) = (serde_json::json!(memory).to_string(), key(id));
    conn.execute(SAVE, &[Value::Text(&json), destination, source])
        .await
        .step(RecordMemories::STEP)
        .map(drop)
}
