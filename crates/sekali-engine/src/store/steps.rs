//! Reads the transitions that attempts have recorded among their decisions.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind};
use sekali_model::reason::Reason;
use serde::Deserialize;

/// The decision about a transition, as an attempt has recorded it.
#[derive(Deserialize)]
pub(crate) struct RecordedStep {
    /// The name of the effect.
    pub(crate) effect: String,
    decision: RecordedDecision,
    reason: Option<Reason>,
    /// The present state, and the state that the event reports.
    step: [String; 2],
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum RecordedDecision {
    Applied,
    #[serde(other)]
    NotApplied,
}

impl RecordedStep {
    /// Parses the transitions among an attempt's decisions. A damaged record has none.
    pub(crate) fn all_in(decisions: &str) -> Vec<Self> {
        let decisions: Vec<serde_json::Value> = serde_json::from_str(decisions).unwrap_or_default();
        let steps = decisions.into_iter().map(serde_json::from_value);
        steps.flatten().collect()
    }

    /// Returns the state that the event reports.
    pub(crate) fn to(&self) -> &str {
        &self.step[1]
    }

    /// Returns whether the transition was made.
    pub(crate) fn is_taken(&self) -> bool {
        self.decision == RecordedDecision::Applied
    }

    /// Returns whether the transition was ignored because its state can no longer be reached.
    pub(crate) fn is_closed(&self) -> bool {
        self.reason == Some(Reason::StateClosed)
    }
}

/// A transition after which the row had the state that its event reports.
/// The event has made it, or found the row there already.
pub(crate) struct ReachedStep {
    /// The id of the attempt, which orders the transitions of one row.
    pub(crate) attempt_id: i64,
    pub(crate) seq: i64,
    pub(crate) source: String,
    pub(crate) step: RecordedStep,
}

static FINISHED: Select = Select::new(
    "a.id, a.decisions, i.source",
    "webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq",
    "a.inbox_seq = {0} and a.status in ('processed', 'ignored_transition')",
    &[Kind::Int],
);

/// Reads the states that these events have reached, unless their attempts are pruned.
pub(crate) async fn read_reached_steps(
    conn: &mut Conn<'_>,
    seqs: &[i64],
) -> Result<Vec<ReachedStep>> {
    let mut reached = Vec::new();
    if seqs.is_empty() {
        return Ok(reached);
    }

    let rows: ValueRows<'_> = seqs.iter().copied().collect();
    let read = conn.select_all(&FINISHED, &rows, |index, row| {
        for step in RecordedStep::all_in(&row.get::<String>("decisions")?) {
            if step.is_taken() || step.reason == Some(Reason::StateReached) {
                reached.push(ReachedStep {
                    attempt_id: row.get("id")?,
                    seq: seqs[index],
                    source: row.get("source")?,
                    step,
                });
            }
        }
        Ok(())
    });
    read.await.step("read the transitions of a row")?;
    Ok(reached)
}
