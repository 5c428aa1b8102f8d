//! Previews, starts, pauses, resumes and cancels replays.

use sekali_access::actor::Actor;
use sekali_engine::store::{ChooseReplayed, EventFilter, FindSpan, NextEvents, ReplayScope};
use sekali_model::reason::ReplayStatus;
use sekali_repair::actions;
use sekali_repair::replays::{StartReplay, check_effect_names};
use sekali_status::reports::{EventRow, ReplayPreview};

use super::input::EventQuery;
use super::problem::Problem;
use super::state::ConsoleState;

/// The most events that one query counts.
const BATCH_LEN: usize = 5_000;
/// A preview stops counting at this number.
const MAX_COUNT: usize = 1_000_000;

/// A replay that a user has asked for.
pub(super) struct ReplayRequest {
    pub(super) filter: EventFilter,
    pub(super) scope: ReplayScope,
    /// Whether the user has confirmed that effects add, send or call a handler a second time.
    pub(super) may_repeat: bool,
    pub(super) per_second: i64,
    /// How many matching events were counted.
    pub(super) total: usize,
    /// The sequence number at which that count ended.
    pub(super) end_seq: i64,
}

impl ConsoleState {
    /// Counts the events that a replay would cover, up to a million.
    pub(super) async fn count(&self, query: &EventQuery) -> Result<usize, Problem> {
        let filter = query.filter()?;
        let span = FindSpan {
            filter: filter.clone(),
        };
        let (mut from, below) = self.store.read(span).await?;

        let mut count = 0;
        while from < below && count < MAX_COUNT {
            let next = NextEvents {
                filter: filter.clone(),
                from,
                below,
                limit: BATCH_LEN,
            };
            let (seqs, next) = self.store.read(next).await?;
            count += seqs.len();
            from = next;
        }
        Ok(count)
    }

    /// Starts a replay, and returns its id.
    pub(super) async fn replay(
        &self,
        actor: &Actor,
        request: ReplayRequest,
    ) -> Result<String, Problem> {
        let reason = actor
            .why
            .clone()
            .ok_or_else(|| Problem::invalid("why: a replay needs a reason for the audit log"))?;
        if !(1..=100_000).contains(&request.per_second) {
            return Err(Problem::invalid("per_second: must be between 1 and 100000"));
        }
        if let Some(id) = request.scope.destination() {
            self.expect_destination(id)?;
        }
        let names = request.scope.effects().unwrap_or_default();
        check_effect_names(&self.sources, request.filter.source.as_deref(), names)?;

        let change = StartReplay {
            filter: request.filter,
            payload_filter: None,
            scope: request.scope,
            may_repeat: request.may_repeat,
            end_seq: request.end_seq,
            total: request.total,
            per_second: request.per_second,
            started_by: actor.person.name.clone(),
            reason,
        };
        let subject = change.audit_subject();
        Ok(actor
            .commit(&self.store, "replay.start", &subject, change)
            .await?)
    }

    /// Returns the scope that runs each effect of a source, or of all, by its name.
    /// Its preview shows what an operator can choose from.
    pub(super) fn every_effect(&self, source: Option<&str>) -> ReplayScope {
        let names = self
            .sources
            .iter()
            .filter(|known| source.is_none_or(|id| id == &*known.id))
            .flat_map(|source| source.replayable_names(None));
        ReplayScope::Effects(names.map(str::to_owned).collect())
    }

    /// Lists what a replay of one event would run.
    pub(super) async fn preview_one(
        &self,
        event: &EventRow,
        scope: ReplayScope,
    ) -> Result<ReplayPreview, Problem> {
        Ok(ReplayPreview::of_events(&self.store, &self.choice_of(event, scope)).await?)
    }

    /// Applies one event again.
    pub(super) async fn replay_one(
        &self,
        actor: &Actor,
        event: &EventRow,
        scope: ReplayScope,
    ) -> Result<(), Problem> {
        let names = scope.effects().unwrap_or_default();
        check_effect_names(&self.sources, Some(&event.source), names)?;
        actions::replay_event(&self.store, actor, self.choice_of(event, scope)).await?;
        Ok(())
    }

    fn choice_of(&self, event: &EventRow, scope: ReplayScope) -> ChooseReplayed {
        ChooseReplayed {
            seqs: vec![event.seq],
            filter: None,
            scope,
            may_repeat: true,
            sources: self.sources.clone(),
        }
    }
}

/// Returns the status that `pause`, `resume` or `cancel` leads to.
pub(super) fn replay_step(step: &str) -> Result<ReplayStatus, Problem> {
    match step {
        "pause" => Ok(ReplayStatus::Paused),
        "resume" => Ok(ReplayStatus::Running),
        "cancel" => Ok(ReplayStatus::Cancelled),
        _ => Err(Problem::not_found("replay action", step)),
    }
}
