//! Says which of the user's rows an event was for, and what became of each.
//!
//! An attempt records each effect's decision, but no value, because it outlives an erasure. So the
//! tables and keys are read from the event's body with the current effects, and matched with the
//! decisions by the effect's name. Without the body, only the effects' names are left.

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::apply::side_paths::stored::{EffectTarget, plan_targets};
use sekali_engine::sources::source::Source;
use sekali_engine::store::ReadPast;
use sekali_model::reason::Status;
use sekali_model::text::counted;
use serde_json::Value;

use super::EventHistory;
use super::current::is_all_private;
use crate::display::format::{changed_rows, columns_note};

/// The rows of one effect, and what the event did to them.
#[derive(Clone, Debug)]
pub struct AffectedRows {
    /// The effect, with its table and key as far as they are known. A private key has no value.
    pub target: EffectTarget,
    /// What happened, such as "written" or "deleted".
    pub outcome: String,
}

/// Lists an event's effects on rows, in the order in which they run. `source` is `None` if it is no
/// longer configured.
pub async fn affected_rows(
    store: &Store,
    source: Option<&Source>,
    history: &EventHistory,
) -> Result<Vec<AffectedRows>> {
    let mut targets = match source {
        Some(source) => read_targets(store, source, history.event.seq).await?,
        None => Vec::new(),
    };

    let mut affected = Vec::new();
    for decision in decisions(history) {
        let name = decision["effect"].as_str().unwrap_or_default();
        let target = match targets.iter().position(|target| target.effect == name) {
            Some(index) => targets.remove(index),
            None if is_message(name, source, history) => continue,
            None => EffectTarget {
                effect: name.to_owned(),
                ..EffectTarget::default()
            },
        };
        let outcome = outcome(decision, &target);
        affected.push(AffectedRows { target, outcome });
    }

    // For a finished event, the remaining effects were configured after it had run.
    if is_unfinished(&history.event.status) {
        affected.extend(targets.into_iter().map(|target| AffectedRows {
            target,
            outcome: "not applied yet".to_owned(),
        }));
    }
    Ok(affected)
}

async fn read_targets(store: &Store, source: &Source, seq: i64) -> Result<Vec<EffectTarget>> {
    let (mut events, _) = store.read(ReadPast { seqs: vec![seq] }).await?;
    let Some(mut event) = events.pop().map(|past| past.event) else {
        return Ok(Vec::new());
    };
    let Some(body) = event.body.take() else {
        return Ok(Vec::new());
    };

    let mut targets = plan_targets(source, &event, &body);
    for key in targets.iter_mut().flat_map(|target| &mut target.key) {
        key.is_private |= is_all_private(source);
        if key.is_private {
            key.value = None;
        }
    }
    Ok(targets)
}

/// Returns the decisions of the attempt that counts.
///
/// Of those that committed, that is the one that applied the most. A forced replay may find an event
/// late that has written its rows before, and the page must still say that it did.
fn decisions(history: &EventHistory) -> &[Value] {
    let committed = history
        .attempts
        .iter()
        .filter(|attempt| !is_unfinished(&attempt.status))
        .filter_map(|attempt| attempt.decisions.as_array());
    let applied_count = |decisions: &&Vec<Value>| {
        let applied = decisions.iter().filter(|one| one["decision"] == "applied");
        (applied.count(), decisions.len())
    };
    committed
        .max_by_key(applied_count)
        .map_or(&[], Vec::as_slice)
}

fn is_unfinished(status: &str) -> bool {
    Status::from_code(status)
        .is_some_and(|status| status.is_pending() || status == Status::DeadLetter)
}

fn is_message(effect: &str, source: Option<&Source>, history: &EventHistory) -> bool {
    let mut configured = source.iter().flat_map(|source| source.effects.iter());
    effect.starts_with("message ")
        || history.messages.iter().any(|row| row.effect == effect)
        || configured.any(|other| other.name() == effect && other.destination().is_some())
}

fn outcome(decision: &Value, target: &EffectTarget) -> String {
    let words = match decision["decision"].as_str().unwrap_or_default() {
        "applied" if decision["found_right"] == true => "already right",
        "applied" if target.deletes => "deleted",
        "applied" => {
            return match changed_rows(decision) {
                Some(count) => format!("changed {}", counted(count, "row")),
                None => format!("written{}", columns_note(decision)),
            };
        }
        "unchanged" => "changed no row",
        "skipped" if decision["stale"] == true => "left alone, because the event is late",
        "ignored" => "left alone, because its state does not allow this step",
        _ => "left alone",
    };
    words.to_owned()
}
