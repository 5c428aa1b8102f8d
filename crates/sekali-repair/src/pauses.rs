//! Pauses and resumes destinations.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};

/// Pauses a destination on all nodes. Its messages stay queued.
#[derive(Clone, Debug)]
pub struct PauseDestination {
    /// The destination's stable id.
    pub id: String,
    /// The operator's reason.
    pub reason: Option<String>,
}

static PAUSE: Insert = Insert::new(
    "webhook_destinations",
    &[
        ("id", Kind::Key),
        ("paused_at", Kind::Int),
        ("reason", Kind::Text),
    ],
    OnConflict::Update {
        key: "id",
        columns: &["reason"],
    },
);

impl Transaction for PauseDestination {
    type Output = ();
    const STEP: &'static str = "pause a destination";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut rows = ValueRows::with_capacity(3, 1);
        rows.push([
            Value::Text(&self.id),
            now_ms.into(),
            self.reason.as_deref().into(),
        ]);
        conn.change(BulkWrite::insert(&PAUSE, rows))
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Resumes delivery to a paused destination.
#[derive(Clone, Debug)]
pub struct ResumeDestination {
    /// The destination's stable id.
    pub id: String,
}

impl Transaction for ResumeDestination {
    type Output = ();
    const STEP: &'static str = "resume a destination";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.wake_nodes().await?;
        const RESUME: &str = "delete from webhook_destinations where id = ?";
        let resumed = conn.execute(RESUME, &[Value::Text(&self.id)]).await;
        match resumed.step(Self::STEP)? {
            0 => Err(Error::Conflict {
                problem: format!("{} is not paused", self.id),
            }),
            _ => Ok(()),
        }
    }
}
