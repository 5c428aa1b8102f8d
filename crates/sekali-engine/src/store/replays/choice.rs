//! Decides what a replay does with each event that matches its filter, and queues the events.
//!
//! A preview and the replay itself ask the same function, so they cannot disagree.
//!
//! | scope                 | runs                                     | for                                     |
//! | --------------------- | ---------------------------------------- | --------------------------------------- |
//! | [`Failed`]            | what has failed                          | failed events that are not overtaken    |
//! | [`IgnoredLive`]       | all effects                              | live events that a test source ignored  |
//! | [`AllEffects`]        | all effects                              | finished and failed events              |
//! | [`Effects`]           | the named effects                        | finished events that one of them matches |
//! | [`Destination`]       | only the messages to that destination    | finished events                         |
//!
//! [`Failed`]: ReplayScope::Failed
//! [`IgnoredLive`]: ReplayScope::IgnoredLive
//! [`AllEffects`]: ReplayScope::AllEffects
//! [`Effects`]: ReplayScope::Effects
//! [`Destination`]: ReplayScope::Destination

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::facts::AllowedEffects;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_model::replayed::StateBeforeReplay;
use sekali_sources::app::FORWARD;
use sekali_sources::{Effect, Source, Sources};

use super::history::{EventPast, PlaceInEntity, read_pasts};
use crate::store::redrive::{Requeue, RequeuedEvent, requeue};
use crate::store::scan::EventFilter;

/// Which events a replay takes, and what it runs for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayScope {
    /// Retries the events that have failed.
    Failed,
    /// Applies the live events that were ignored because their source was set to `test`.
    ///
    /// Example: a source has no effects for a week, while an old handler still credits the
    /// payments. Then it gets its effects, and by mistake `environment = "test"`. The events of
    /// both times are `ignored_unmatched`, but only the later ones are unpaid.
    IgnoredLive,
    /// Runs all effects, also for finished events.
    AllEffects,
    /// Runs only the effects with these names.
    Effects(Vec<String>),
    /// Sends the events to a destination.
    Destination(String),
}

impl ReplayScope {
    /// Returns the scope of a replay that is not forced, and names no effect or destination.
    pub fn unforced(filter: &EventFilter) -> Self {
        if filter.status == Some(Status::IgnoredUnmatched) {
            Self::IgnoredLive
        } else {
            Self::Failed
        }
    }

    /// Returns the destination, if the replay sends events.
    pub fn destination(&self) -> Option<&str> {
        match self {
            Self::Destination(to) => Some(to),
            _ => None,
        }
    }

    /// Returns the names of the effects, if the operator chose some.
    pub fn effects(&self) -> Option<&[String]> {
        match self {
            Self::Effects(names) => Some(names),
            _ => None,
        }
    }
}

/// Why a replay leaves out an event that matches its filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// An operator has dismissed it.
    Dismissed,
    /// It is finished, and the replay takes only failed events.
    Finished,
    /// It is ignored for another reason than its environment.
    NotLive,
    /// It has failed, and the replay takes only finished events.
    Unfinished,
    /// A later event of its entity was applied while it waited.
    Overtaken,
    /// None of the chosen effects matches it, or none sends it to the destination.
    Unmatched,
    /// The replay would repeat an effect that the operator has not confirmed.
    Unconfirmed,
    /// It is queued, unusable, erased or without its body.
    Unavailable,
}

impl Omission {
    /// Describes the events, and says how to include them.
    pub fn words(self) -> &'static str {
        match self {
            Self::Dismissed => "dismissed; replay one by its id to include it",
            Self::Finished => "finished; choose the effects to run again",
            Self::NotLive => "not ignored because their source was set to test",
            Self::Unfinished => "failed; a retry runs all of their effects",
            Self::Overtaken => {
                "overtaken by a later event, whose values they would overwrite; retry one by its \
                 id to include it"
            }
            Self::Unmatched => "no chosen effect handles them",
            Self::Unconfirmed => "an effect would run for them a second time",
            Self::Unavailable => "queued, unusable or without a stored body",
        }
    }
}

/// One effect or forward that a replay runs for an event.
#[derive(Clone, Debug)]
pub struct EffectRun {
    /// The name by which a replay chooses it.
    pub name: String,
    /// Whether it adds, sends or calls a handler.
    pub needs_confirmation: bool,
    /// Whether it has certainly not run for the event.
    pub is_lacking: bool,
    /// Whether it needs a confirmation, and may run a second time.
    pub is_repeat: bool,
}

/// What a replay does with one event.
#[derive(Clone, Debug)]
pub struct EventChoice {
    /// The event's sequence number.
    pub seq: i64,
    /// What runs for the event, or why it is left out. A retry lists no effects.
    pub effects: Result<Vec<EffectRun>, Omission>,
    past: EventPast,
}

/// Decides what a replay does with these events.
#[derive(Clone, Debug)]
pub struct ChooseReplayed {
    /// Some of the events that match the replay's filter.
    pub seqs: Vec<i64>,
    /// The replay's filter, or `None` if the operator named the event.
    pub filter: Option<EventFilter>,
    /// What the replay runs.
    pub scope: ReplayScope,
    /// Whether effects may add, send or call a handler a second time.
    ///
    /// It is false if the preview had nothing to confirm. An event that has finished since the
    /// preview is then left out.
    pub may_repeat: bool,
    /// The configured sources.
    pub sources: Sources,
}

impl Transaction for ChooseReplayed {
    /// The choice for each event that is still stored, oldest first.
    type Output = Vec<EventChoice>;
    const STEP: &'static str = "choose the events to replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EventChoice>> {
        let pasts = read_pasts(conn, &self.seqs, &self.sources).await?;
        let choices = pasts.into_iter().map(|past| EventChoice {
            seq: past.seq,
            effects: self.choose(&past),
            past,
        });
        Ok(choices.collect())
    }
}

impl ChooseReplayed {
    /// Queues the chosen events, each with a note for its history. Returns their number.
    ///
    /// An event is queued only if it still has the status by which it was chosen.
    ///
    /// Example: a command is run twice, and two nodes choose the same ignored payment. The first
    /// queues it, and a worker credits it before the second gets to it. The second leaves it alone.
    pub(crate) async fn queue(&self, conn: &mut Conn<'_>, note: &str) -> Result<usize> {
        let choices = self.run(conn).await?;
        self.queue_chosen(conn, &choices, note).await
    }

    async fn queue_chosen(
        &self,
        conn: &mut Conn<'_>,
        choices: &[EventChoice],
        note: &str,
    ) -> Result<usize> {
        conn.wake_nodes().await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;

        let events = choices
            .iter()
            .filter_map(|EventChoice { seq, effects, past }| {
                Some(RequeuedEvent {
                    seq: *seq,
                    status: past.before.status,
                    how: self.requeue_of(past, effects.as_ref().ok()?),
                })
            });
        let events = events.collect();
        requeue(conn, events, Some(note), now_ms).await
    }

    fn choose(&self, past: &EventPast) -> Result<Vec<EffectRun>, Omission> {
        let status = match past.state.replayable_status() {
            Ok(status) if past.has_payload => status,
            _ => return Err(Omission::Unavailable),
        };
        let has_failed = matches!(status, Status::DeadLetter | Status::Failed);
        let source = self.sources.get(&past.source);
        let mut effects = source.map_or_default(|source| self.matching_effects(source, past));

        match &self.scope {
            ReplayScope::Failed if past.state.retryable_status().is_err() => {
                return Err(if past.is_dismissed {
                    Omission::Dismissed
                } else {
                    Omission::Finished
                });
            }
            ReplayScope::Failed if past.is_overtaken && self.filter.is_some() => {
                return Err(Omission::Overtaken);
            }
            ReplayScope::Failed => return Ok(Vec::new()),
            ReplayScope::IgnoredLive if past.before.detail != Some(Detail::LiveIgnored) => {
                return Err(Omission::NotLive);
            }
            // If only some effects ran for a failed event, it would be finished without the others.
            ReplayScope::Effects(_) | ReplayScope::Destination(_) if has_failed => {
                return Err(Omission::Unfinished);
            }
            ReplayScope::Effects(names) => {
                effects.retain(|effect| names.contains(&effect.name));
                if effects.is_empty() {
                    return Err(Omission::Unmatched);
                }
            }
            ReplayScope::IgnoredLive | ReplayScope::AllEffects | ReplayScope::Destination(_) => {}
        }

        // If only its messages were dismissed, the event's row still belongs in a new table.
        let only_writes_rows = matches!(self.scope, ReplayScope::Effects(_))
            && effects.iter().all(|effect| !effect.needs_confirmation);
        let is_harmless = status != Status::Discarded && only_writes_rows;
        if past.is_dismissed && !is_harmless && !self.names(past) {
            return Err(Omission::Dismissed);
        }
        if !self.may_repeat && effects.iter().any(|effect| effect.is_repeat) {
            return Err(Omission::Unconfirmed);
        }
        Ok(effects)
    }

    /// Returns whether the operator has asked for this very event, or for dismissed events.
    fn names(&self, past: &EventPast) -> bool {
        self.filter.as_ref().is_none_or(|filter| {
            filter.status == Some(Status::Discarded)
                || filter.id_prefix.as_ref() == Some(&past.state.event_id)
        })
    }

    /// Lists the effects and the forward that match an event's type.
    /// It reads no body, so it counts an effect whose condition would leave the event out.
    fn matching_effects(&self, source: &Source, past: &EventPast) -> Vec<EffectRun> {
        // If an effect that ran is gone, any other may be the same one under a new name.
        let is_configured = |name: &String| source.effects.iter().any(|own| own.name() == name);
        let ran = past
            .ran
            .as_ref()
            .filter(|names| names.iter().all(is_configured));
        let is_named = matches!(self.scope, ReplayScope::Effects(_));
        let sends_to = self.scope.destination();

        let mut runs = Vec::new();
        for effect in source.effects_for(&past.event_type) {
            let is_in_scope = sends_to.is_none_or(|to| effect.destination() == Some(to));
            if !is_in_scope || !is_allowed(effect, past.allowed_effects) {
                continue;
            }

            let is_lacking =
                ran.is_some_and(|names| names.iter().all(|name| name != effect.name()));
            let messages = Vec::from_iter(past.messages_of(effect));
            // A variant reports the same change as its original, for which the effect has run.
            let has_run = !is_lacking || !messages.is_empty() || past.is_accepted_variant;

            let runs_again = if sends_to.is_some() {
                // An application skips an event for which it has a receipt.
                // If no earlier message was delivered, the replay repeats nothing either.
                let replaces = !messages.is_empty() && messages.iter().all(|one| one.is_given_up);
                !effect.is_for_app() && !replaces
            } else {
                // An ordered effect finds the event late or applied, unless it is named for the
                // entity's newest event, or the entity's order was reset.
                !effect.is_ordered()
                    || match past.place {
                        Some(PlaceInEntity::Superseded) => false,
                        Some(PlaceInEntity::Newest) => is_named,
                        Some(PlaceInEntity::Reset) | None => true,
                    }
            };
            runs.push(EffectRun {
                name: effect.name().to_owned(),
                needs_confirmation: effect.needs_confirmation(),
                is_lacking,
                is_repeat: effect.needs_confirmation() && has_run && runs_again,
            });
        }

        let may_be_forwarded = matches!(
            past.allowed_effects,
            AllowedEffects::All | AllowedEffects::RowsAndLatest
        );
        if source.forward().is_some() && may_be_forwarded && sends_to.is_none() {
            let was_accepted =
                past.was_applied && past.state.reason != Some(Reason::MessageRefused);
            runs.push(EffectRun {
                name: FORWARD.to_owned(),
                needs_confirmation: true,
                is_lacking: !was_accepted,
                is_repeat: was_accepted || past.is_accepted_variant,
            });
        }
        runs
    }

    /// Returns how a chosen event is queued.
    fn requeue_of(&self, past: &EventPast, effects: &[EffectRun]) -> Requeue {
        // A notice that the API has not confirmed must not look like one that an operator vouches
        // for, which is what a retry of it means.
        let is_notice = past.allowed_effects == AllowedEffects::None;
        let has_failed = matches!(past.before.status, Status::DeadLetter | Status::Failed);
        if self.scope == ReplayScope::Failed || has_failed && !is_notice {
            return Requeue::Retry;
        }

        // An ignored live event is still owed, and a notice only starts a fetch.
        // So their failures are ordinary ones, which Sekali retries.
        let is_owed = self.scope == ReplayScope::IgnoredLive || is_notice;
        let lacking = effects.iter().filter(|effect| effect.is_lacking);
        let lacked_effects = Vec::from_iter(lacking.map(|effect| effect.name.clone()));
        let mut new_effects = lacked_effects.clone();
        new_effects.retain(|name| !past.considered.contains(name));
        let before = StateBeforeReplay {
            lacked_effects,
            new_effects,
            ..past.before.clone()
        };

        let names = effects.iter().map(|effect| effect.name.clone());
        Requeue::Replay {
            effects: self.scope.effects().map(|_| names.collect()),
            before: if is_owed { None } else { Some(before.into()) },
        }
    }
}

/// Returns whether an event's `allowed_effects` may let an effect run.
fn is_allowed(effect: &Effect, allowed: AllowedEffects) -> bool {
    match allowed {
        AllowedEffects::All => true,
        AllowedEffects::RowsAndLatest if effect.is_for_app() => true,
        AllowedEffects::Rows | AllowedEffects::RowsAndLatest => effect.any_row().is_some(),
        AllowedEffects::None => false,
    }
}

/// Replays events that an operator has named. Fails with the reason if all of them are left out.
#[derive(Clone, Debug)]
pub struct ReplayNamed {
    /// The events, and what to run for them.
    pub choose: ChooseReplayed,
    /// Who asked for this and why, for each event's history.
    pub note: String,
}

impl Transaction for ReplayNamed {
    /// The number of queued events.
    type Output = usize;
    const STEP: &'static str = "replay events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        let choices = self.choose.run(conn).await?;
        let queued = self.choose.queue_chosen(conn, &choices, &self.note).await?;
        match choices.first() {
            Some(first) if queued == 0 => Err(Error::Conflict {
                problem: first.why_not(),
            }),
            _ => Ok(queued),
        }
    }
}

impl EventChoice {
    /// Explains why the event was not queued.
    fn why_not(&self) -> String {
        let state = &self.past.state;
        let id = &state.event_id;
        match (state.replayable_status(), &self.effects) {
            (Err(problem), _) => problem,
            (_, Err(Omission::Finished | Omission::Dismissed)) => format!(
                "{id} is finished; applying it again needs a replay with --effect or --force"
            ),
            (_, Err(Omission::Unfinished)) => {
                format!("{id} has failed; retry it, which runs all of its effects")
            }
            (_, Err(Omission::Unmatched)) => format!("none of the chosen effects handles {id}"),
            (_, Err(Omission::Unavailable)) => format!("the payload of {id} is gone"),
            _ => format!("{id} has run in the meantime"),
        }
    }
}
