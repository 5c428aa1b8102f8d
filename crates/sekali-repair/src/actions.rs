//! The actions on one event, destination or replay that both the console and the commands offer.
//!
//! Each pairs a change with its action code and subject, so that the audit log reads the same for
//! both. An action that only one of them offers calls [`Actor::commit`] itself.

use std::sync::Arc;

use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::admit::identify::restore;
use sekali_engine::admit::readmit::{ReadmissionResult, Readmit};
use sekali_engine::queue::time_to_notice;
use sekali_engine::store::replays::ReplayNamed;
use sekali_engine::store::{ChangeReplay, ChooseReplayed, NotedAction, ReplayScope, VariantRow};
use sekali_model::clock::Clock;
use sekali_model::reason::ReplayStatus;
use sekali_sources::app::FORWARD;
use sekali_sources::{Effect, Source, Sources};
use sekali_status::findings::unhandled::DismissUnhandled;
use sekali_status::health::{DismissalRule, Health, HealthSettings, ProblemKind};
use sekali_status::outages::SettleLost;
use sekali_status::reports::{EffectCount, EventRow, ReadClock, ReplayPreview};
use sekali_status::watch::event_types::DismissCauses;
use sekali_status::watch::fields::DismissFields;

use crate::corrections::{AcceptVariant, DismissEvent};
use crate::pauses::{PauseDestination, ResumeDestination};
use crate::retry::RetryEvents;

/// Retries whichever parts of these events have failed, and returns the number of events that had
/// one.
pub async fn retry_events(
    store: &Store,
    actor: &Actor,
    seqs: Vec<i64>,
    note: Option<String>,
) -> Result<usize> {
    let numbers: Vec<String> = seqs.iter().map(|seq| format!("#{seq}")).collect();
    let change = RetryEvents { seqs, note };
    actor
        .commit(store, "event.redrive", &numbers.join(", "), change)
        .await
}

/// Applies one event again, and returns the query for the outcome.
pub async fn replay_event(
    store: &Store,
    actor: &Actor,
    choose: ChooseReplayed,
) -> Result<NotedAction> {
    let action = match choose.scope {
        ReplayScope::Failed => "event.redrive",
        _ => "event.replay",
    };
    let numbers = Vec::from_iter(choose.seqs.iter().map(|seq| format!("#{seq}")));
    let mut subject = numbers.join(", ");
    if let Some(names) = choose.scope.effects() {
        subject += &format!(" ({})", names.join(", "));
    }

    let label = format!("replay {:08x}", fastrand::u32(..));
    let change = ReplayNamed {
        choose,
        note: actor.note(&label),
    };
    let since_ms = store.read(ReadClock).await?;
    let count = actor.commit(store, action, &subject, change).await?;
    Ok(NotedAction {
        label,
        is_of_messages: false,
        since_ms,
        until_ms: store.read(ReadClock).await?,
        count: count as i64,
    })
}

/// Reads an unusable event again under the current configuration, and queues it.
pub async fn readmit_event(
    store: &Store,
    actor: &Actor,
    sources: &Sources,
    seq: i64,
) -> Result<ReadmissionResult> {
    let change = Readmit {
        sources: sources.clone(),
        seq,
        note: actor.note("read again and redriven"),
    };
    actor
        .commit(store, "event.redrive", &format!("#{seq}"), change)
        .await
}

/// Dismisses a dead letter, or those among its messages. The actor must give a reason.
pub async fn dismiss_event(store: &Store, actor: &Actor, seq: i64) -> Result<()> {
    let change = DismissEvent {
        seq,
        note: actor.note("dismissed"),
    };
    actor
        .commit(store, "event.dismiss", &format!("#{seq}"), change)
        .await
}

/// The event that a variant has become.
#[derive(Debug)]
pub struct AcceptedVariant {
    /// Its sequence number.
    pub seq: i64,
    /// Its event id.
    pub event_id: String,
}

/// Lists what a variant of an event would run if it were accepted.
///
/// An effect that adds, sends or calls a handler counts as a repeat, whatever has become of the
/// original so far. The original may still be queued, or be retried later.
pub fn preview_variant(source: &Arc<Source>, variant: &VariantRow) -> Result<ReplayPreview> {
    let event_type = restore(source, variant, &Clock::System)?.event.event_type;
    let mut preview = ReplayPreview {
        replayed: 1,
        ..ReplayPreview::default()
    };
    for name in source.replayable_names(Some(&event_type)) {
        if preview.effects.iter().any(|known| known.name == name) {
            continue;
        }
        let mut namesakes = source.effects.iter().filter(|effect| effect.name() == name);
        let needs_confirmation = name == FORWARD || namesakes.any(Effect::needs_confirmation);
        preview.effects.push(EffectCount {
            name: name.to_owned(),
            needs_confirmation,
            events: 1,
            lacking: 1,
            repeats: usize::from(needs_confirmation),
        });
    }
    Ok(preview)
}

/// Stores a variant of an event as a separate event. With `effects`, only those run for it.
pub async fn accept_variant(
    store: &Store,
    actor: &Actor,
    source: &Arc<Source>,
    event: &EventRow,
    variant: &VariantRow,
    effects: Option<Vec<String>>,
) -> Result<AcceptedVariant> {
    let delivery = restore(source, variant, &Clock::System)?;
    let event_id = delivery.event.event_id.clone();
    let subject = format!("variant {} of {}", variant.id, event.event_id);
    let change = AcceptVariant {
        id: variant.id,
        event: Box::new(delivery),
        effects,
        note: actor.note("variant accepted"),
    };
    let seq = actor
        .commit(store, "variant.accept", &subject, change)
        .await?;
    Ok(AcceptedVariant { seq, event_id })
}

/// Stops `status` from reporting a source's lost deliveries, and returns how many there were.
pub async fn settle_lost(store: &Store, actor: &Actor, source: &str) -> Result<i64> {
    let change = SettleLost {
        source: source.into(),
    };
    actor.commit(store, "refusals.settle", source, change).await
}

/// Stops `status` from reporting a problem of a source that is intended.
/// Fails if the source does not have it.
pub async fn dismiss_problem(
    store: &Store,
    actor: &Actor,
    settings: &HealthSettings,
    source: &str,
    kind: ProblemKind,
) -> Result<()> {
    const ACTION: &str = "source.dismiss";
    if !settings.source_ids().iter().any(|id| id == source) {
        return Err(Error::NotFound {
            what: "source",
            name: source.to_owned(),
        });
    }

    let health = Health::read_all(store, settings).await?;
    let mut notes = health.dismissable_notes.iter();
    let found = health
        .find(kind, source)
        .or_else(|| notes.find(|note| note.kind == kind && note.subject == source));

    let subject = format!("{kind} of {source}");
    let source = source.to_owned();
    match (found, kind.spec().dismissal) {
        (Some(problem), _) if problem.has_nothing_to_dismiss() => Err(Error::Conflict {
            problem: format!(
                "{subject} can still be repaired, so nothing was dismissed; `sekali status` says how"
            ),
        }),
        (Some(problem), DismissalRule::Causes) => {
            let causes = problem.to_dismiss.clone();
            actor
                .commit(store, ACTION, &subject, DismissCauses { source, causes })
                .await
        }
        (Some(_), DismissalRule::Fields(fault)) => {
            actor
                .commit(store, ACTION, &subject, DismissFields { source, fault })
                .await
        }
        (Some(_), DismissalRule::Payments) => {
            actor
                .commit(store, ACTION, &subject, DismissUnhandled(source))
                .await
        }
        // The same request may have dismissed it a moment ago.
        (None, _) | (_, DismissalRule::Never | DismissalRule::Handlers) => {
            let problem = format!(
                "source {source} has no problem {kind}, so nothing was dismissed; \
                 `sekali status` names the problems"
            );
            actor
                .stored_result(store)
                .await?
                .ok_or(Error::Conflict { problem })
        }
    }
}

/// Pauses delivery to a destination. Returns once the nodes have had the time to notice that.
pub async fn pause_destination(store: &Store, actor: &Actor, id: &str) -> Result<()> {
    let change = PauseDestination {
        id: id.to_owned(),
        reason: actor.why.clone(),
    };
    actor.commit(store, "destination.pause", id, change).await?;
    tokio::time::sleep(time_to_notice(store)).await;
    Ok(())
}

/// Resumes delivery to a destination.
pub async fn resume_destination(store: &Store, actor: &Actor, id: &str) -> Result<()> {
    let change = ResumeDestination { id: id.to_owned() };
    actor.commit(store, "destination.resume", id, change).await
}

/// Pauses, resumes or cancels a replay.
pub async fn change_replay(store: &Store, actor: &Actor, id: &str, to: ReplayStatus) -> Result<()> {
    let action = match to {
        ReplayStatus::Paused => "replay.pause",
        ReplayStatus::Running => "replay.resume",
        ReplayStatus::Cancelled | ReplayStatus::Done => "replay.cancel",
    };
    let change = ChangeReplay {
        id: id.to_owned(),
        to,
    };
    actor.commit(store, action, id, change).await
}
