//! Says which of the user's rows an event was for, and what became of each.
//!
//! An attempt records each effect's decision, but no value, because it outlives an erasure. So the
//! tables and keys are read from the event's body with the current effects, and matched with the
//! decisions by the effect's name. Without the body, only the effects' names are left.

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::apply::side_paths::stored::{EffectTarget, plan_targets};
use sekali_engine::store::ReadPast;
use sekali_model::reason::{Reason, Status};
use sekali_model::text::counted;
use sekali_sources::Source;
use serde_json::Value;

use super::format::columns_note;
use crate::reports::{EventHistory, is_all_private};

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
    for (decision, runs) in decisions(history) {
        let name = decision["effect"].as_str().unwrap_or_default();
        let target = match targets.iter().position(|target| target.effect == name) {
            Some(index) => targets.remove(index),
            None if is_message(name, source, history) => continue,
            None => EffectTarget {
                effect: name.to_owned(),
                ..EffectTarget::default()
            },
        };
        let mut outcome = outcome(decision, &target);
        if runs > 1 {
            outcome = format!("{outcome}; it has run {runs} times");
        }
        affected.push(AffectedRows { target, outcome });
    }

    // If the event has run, the remaining effects were configured later, or its attempts are
    // pruned.
    let status = &history.event.status;
    if is_unfinished(status) || status == Status::Discarded.code() {
        affected.extend(targets.into_iter().map(|target| AffectedRows {
            target,
            outcome: "not applied".to_owned(),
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
    let private = source.private_values(&body);
    for key in targets.iter_mut().flat_map(|target| &mut target.key) {
        let repeats_private = private.is_repeated_in(key.value.as_deref().unwrap_or_default());
        key.is_private |= repeats_private || is_all_private(source);
        if key.is_private {
            key.value = None;
        }
    }
    Ok(targets)
}

/// Returns the latest committed decision about each effect, unless an earlier one has applied it.
/// Each comes with the number of attempts that have applied the effect.
///
/// Example: an event writes `users`. An effect for `teams` is added, and the event is replayed.
/// That attempt skips `users` and writes `teams`, and the event has now written both.
fn decisions(history: &EventHistory) -> Vec<(&Value, usize)> {
    let committed = history
        .attempts
        .iter()
        .filter(|attempt| !is_unfinished(&attempt.status))
        .filter_map(|attempt| attempt.decisions.as_array());

    let mut merged: Vec<(&Value, usize)> = Vec::new();
    for decisions in committed {
        // Effects may share a name, so each earlier decision is replaced at most once.
        let mut unmatched = Vec::from_iter(0..merged.len());
        for decision in decisions {
            let same_effect = unmatched
                .iter()
                .position(|index| merged[*index].0["effect"] == decision["effect"]);
            let runs = usize::from(decision["decision"] == "applied");
            match same_effect.map(|position| unmatched.remove(position)) {
                None => merged.push((decision, runs)),
                Some(index) if merged[index].1 > 0 => merged[index].1 += runs,
                Some(index) => merged[index] = (decision, runs),
            }
        }
    }
    merged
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
        "applied" => return what_was_written(decision),
        "unchanged" => "changed no row",
        "skipped" if decision["reason"] == Reason::AlreadyApplied.code() => {
            "left alone, because the event had been applied before"
        }
        "skipped" if decision["stale"] == true => "left alone, because the event is late",
        "ignored" => "left alone, because its state does not allow this step",
        _ => "left alone",
    };
    words.to_owned()
}

fn what_was_written(decision: &Value) -> String {
    // These counts are those of the user's statements, which may have written any table.
    let counts = decision["statement_rows"].as_array().into_iter().flatten();
    let counts = Vec::from_iter(counts.map(Value::to_string));
    let by_statements = match &counts[..] {
        [] => None,
        [count] => Some(format!("its statement changed {}", counted(count, "row"))),
        _ => Some(format!(
            "its statements changed {} rows",
            counts.join(" + ")
        )),
    };

    let is_transition = decision["step"].is_array();
    match (by_statements, decision["rows"].as_u64()) {
        (Some(more), _) if is_transition => format!("moved to its next state; {more}"),
        (None, _) if is_transition => "moved to its next state".to_owned(),
        (Some(by_statements), _) => by_statements,
        (None, Some(count)) => format!("changed {}", counted(count, "row")),
        (None, None) => format!("written{}", columns_note(decision)),
    }
}
