//! Starts replays. The engine's workers run them.

use std::collections::BTreeSet;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::{EventFilter, FindSpan, ReplayScope};
use sekali_model::text::shell_word;
use sekali_sources::Sources;

/// Starts a replay.
#[derive(Clone, Debug)]
pub struct StartReplay {
    /// Selects the events to replay.
    pub filter: EventFilter,
    /// A jq filter that their bodies must match.
    pub payload_filter: Option<String>,
    /// What runs for them.
    pub scope: ReplayScope,
    /// Whether the operator has confirmed that effects add, send or call a handler a second time.
    pub may_repeat: bool,
    /// The sequence number at which the preview ended. Events that came after it are left out.
    pub end_seq: i64,
    /// How many matching events the preview has counted.
    pub total: usize,
    /// Maximum number of events per second.
    pub per_second: i64,
    /// Who started the replay.
    pub started_by: String,
    /// The operator's reason.
    pub reason: String,
}

impl StartReplay {
    /// Describes the replay for the audit log.
    pub fn audit_subject(&self) -> String {
        let mut subject = serde_json::json!(self.filter);
        subject["destination"] = self.scope.destination().into();
        subject["force"] = self.is_forced().into();
        if let Some(names) = self.scope.effects() {
            subject["effects"] = names.into();
        }
        // The jq filter itself may hold private values.
        subject["filtered_by_body"] = self.payload_filter.is_some().into();
        subject.to_string()
    }

    fn is_forced(&self) -> bool {
        matches!(
            self.scope,
            ReplayScope::AllEffects | ReplayScope::Effects(_)
        )
    }
}

const START: &str = "insert into webhook_replays (id, started_by, reason, filter, payload_filter, destination, forced, effects, \
    may_repeat, total, per_second, status, next_seq, end_seq, started_at, due_at) \
    values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 'running', ?, ?, ?, ?)";

impl Transaction for StartReplay {
    /// The replay's id.
    type Output = String;
    const STEP: &'static str = "start a replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let filter = self.filter.clone();
        let (begin, end) = FindSpan { filter }.run(conn).await?;

        let id = format!("{:08x}", fastrand::u32(..));
        let filter = serde_json::json!(self.filter).to_string();
        let effects = self.scope.effects();
        let effects = effects.map(|names| serde_json::json!(names).to_string());
        let values = [
            Value::Text(&id),
            Value::Text(&self.started_by),
            Value::Text(&self.reason),
            Value::Text(&filter),
            self.payload_filter.as_deref().into(),
            self.scope.destination().into(),
            i64::from(self.is_forced()).into(),
            effects.as_deref().into(),
            i64::from(self.may_repeat).into(),
            i64::try_from(self.total).unwrap_or(i64::MAX).into(),
            self.per_second.into(),
            begin.into(),
            end.min(self.end_seq).into(),
            now_ms.into(),
            now_ms.into(),
        ];
        conn.execute(START, &values).await.step(Self::STEP)?;
        Ok(id)
    }
}

/// Fails unless each name is that of an effect or a forward, in the one source or in any.
pub fn check_effect_names(sources: &Sources, source: Option<&str>, names: &[String]) -> Result<()> {
    let known: BTreeSet<&str> = sources
        .iter()
        .filter(|known| source.is_none_or(|id| id == &*known.id))
        .flat_map(|source| source.replayable_names(None))
        .collect();
    let Some(unknown) = names.iter().find(|name| !known.contains(name.as_str())) else {
        return Ok(());
    };

    let known = Vec::from_iter(known.into_iter().map(shell_word)).join(", ");
    Err(Error::NotFound {
        what: "effect",
        name: format!("{unknown}; the effects are: {known}"),
    })
}
