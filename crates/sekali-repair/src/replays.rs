//! Starts replays. The engine's workers run them.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::{EventFilter, FindSpan};

/// Starts a replay.
#[derive(Clone, Debug)]
pub struct StartReplay {
    /// Selects the events to replay.
    pub filter: EventFilter,
    /// A jq filter that their bodies must match.
    pub payload_filter: Option<String>,
    /// The destination to deliver them to. If absent, the events are applied again.
    pub destination: Option<String>,
    /// Whether events that are finished are applied again, too.
    pub force: bool,
    /// Maximum number of events per second.
    pub per_second: i64,
    /// Who started the replay.
    pub started_by: String,
    /// The operator's reason.
    pub reason: String,
}

const START: &str = "insert into webhook_replays (id, started_by, reason, filter, payload_filter, destination, forced, \
    per_second, status, next_seq, end_seq, started_at, due_at) values (?, ?, ?, ?, ?, ?, ?, ?, 'running', ?, ?, ?, ?)";

impl Transaction for StartReplay {
    /// The replay's id.
    type Output = String;
    const STEP: &'static str = "start a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        self.start(conn, i64::MAX).await
    }
}

/// Starts a replay that leaves out later events. See [`StartReplay::below`].
#[derive(Clone, Debug)]
pub struct StartReplayBelow(StartReplay, i64);

impl Transaction for StartReplayBelow {
    /// The replay's id.
    type Output = String;
    const STEP: &'static str = StartReplay::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        self.0.start(conn, self.1).await
    }
}

impl StartReplay {
    /// Limits the replay to the events below a sequence number, such as those that a preview
    /// counted.
    pub fn below(self, end_seq: i64) -> StartReplayBelow {
        StartReplayBelow(self, end_seq)
    }

    async fn start(&self, conn: &mut Conn<'_>, end_seq: i64) -> Result<String> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let filter = self.filter.clone();
        let (begin, end) = FindSpan { filter }.run(conn).await?;

        let id = format!("{:08x}", fastrand::u32(..));
        let filter = serde_json::json!(self.filter).to_string();
        let values = [
            Value::Text(&id),
            Value::Text(&self.started_by),
            Value::Text(&self.reason),
            Value::Text(&filter),
            self.payload_filter.as_deref().into(),
            self.destination.as_deref().into(),
            i64::from(self.force).into(),
            self.per_second.into(),
            begin.into(),
            end.min(end_seq).into(),
            now_ms.into(),
            now_ms.into(),
        ];
        conn.execute(START, &values).await.step(Self::STEP)?;
        Ok(id)
    }
}
