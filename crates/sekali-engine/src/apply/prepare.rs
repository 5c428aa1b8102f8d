//! Checks an event's payload and plans its effects, before the apply transaction begins.
//!
//! To plan an effect is to read its values from the payload. If that fails for good, as for a
//! missing field, the event is still prepared, and the failure is kept in place of that plan. The
//! order decides later what it means for the event.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use sekali_db::Conn;
use sekali_model::error::Failure;
use sekali_model::event::{ClaimedEvent, EntityKey, StoredAnswer};
use sekali_model::facts::AllowedEffects;
use sekali_model::fingerprint::payload_hash;
use sekali_model::headers;
use sekali_model::order::EffectOrder;
use sekali_model::placed::HandlerPosition;
use sekali_model::private::Private;
use sekali_model::reason::Reason;
use sekali_model::replayed::ReplayExtent;
use sekali_order::{HandlerStateUpdate, OrderEvent, RemappedEvent, SequenceValue};
use sekali_sources::app::{AppAnswer, AppEvent};
use sekali_sources::outbox::Message;
use sekali_sources::{Effect, EffectPlan, Entrance, FieldReader, Source, Sources};
use sekali_verify::{Environment, Revision};

use crate::store::mirror::Written;
use crate::store::row_keys::{self, RowKeyEntry};
use crate::store::{RunningReplay, find_event};

/// For each effect that matches an event: its index in the source, and its plan or the reason why
/// planning failed.
type EffectPlans = Vec<(usize, Result<EffectPlan, Failure>)>;

/// Selects the effects to plan, so that no filter runs needlessly.
type WantedEffects = fn(&Effect) -> bool;

/// After this many attempts, an event whose filter times out becomes a dead letter.
/// A busy machine deserves a retry, but each attempt can take the full timeout.
const FILTER_ATTEMPTS: i64 = 3;

/// Why an event runs no effect, forward or handler.
#[derive(Clone)]
pub(crate) enum Exclusion {
    /// The event is of this environment, and its source runs the other one.
    Environment(Environment),
    /// An unsigned field of the event contradicts a signed one, as this sentence explains.
    Contradiction(String),
}

/// An event with its source and the plans of the effects that match it.
#[derive(Clone)]
pub(crate) struct MatchedEvent {
    /// The event as it is stored.
    pub(crate) event: ClaimedEvent,
    /// The event's source.
    pub(crate) source: Arc<Source>,
    /// The plans of the effects that match the event.
    /// A "plan index" is an index into this list, not into the source's effects.
    pub(crate) plans: EffectPlans,
    /// What the source's current mapping reads from the event.
    pub(crate) remapped: RemappedEvent,
    /// Why the event runs nothing, if that is so.
    pub(crate) excluded: Option<Exclusion>,
    /// The headers and body, if a forward or a handler needs them.
    pub(crate) payload: Option<(HeaderMap, Bytes)>,
    /// The event's place in the sender's own sequence, if an application's handlers need that.
    pub(crate) sequence: Option<SequenceValue>,
    /// The raw body.
    pub(crate) body: Bytes,
    /// The answer of the application or route.
    pub(crate) answer: Option<StoredAnswer>,
    /// Says which of the application's handlers the forward ran.
    pub(crate) handled: Option<AppAnswer>,
    /// What the event has done to its source's mirror.
    pub(crate) mirrored: Option<Written>,
    /// How long the forward took.
    pub(crate) took: Duration,
}

impl MatchedEvent {
    /// Returns the effect of the plan with this index.
    pub(crate) fn effect(&self, index: usize) -> &Effect {
        &self.source.effects[self.plans[index].0]
    }

    /// Returns the plan with this index, if its values could be read.
    pub(crate) fn plan(&self, index: usize) -> Option<&EffectPlan> {
        self.plans[index].1.as_ref().ok()
    }

    /// Describes the event's replay, if it was finished before.
    pub(crate) fn replay(&self) -> Option<RunningReplay> {
        let event = &self.event;
        let before = event.before_replay.clone()?;
        let mut names = self.source.replayable_names(Some(&event.event_type));
        let extent = if event.chosen_effects.is_none() {
            ReplayExtent::All
        } else if names.all(|name| event.is_chosen(name)) {
            ReplayExtent::AllNamed
        } else {
            ReplayExtent::Part
        };
        Some(RunningReplay { before, extent })
    }

    /// Returns the event as the order sees it, without its plans.
    /// `source` is the event's source, passed for its longer lifetime.
    pub(crate) fn for_order<'s>(&self, source: &'s Source) -> OrderEvent<'s> {
        let event = &self.event;
        OrderEvent {
            source: source.order_rules(),
            entity: EntityKey {
                source: source.id.clone(),
                scope: event.scope.clone(),
                entity_type: event.entity_type.clone(),
                entity_id: event.entity_id.clone(),
            },
            seq: event.seq,
            position: event.position.clone(),
            received_at_ms: event.received_at,
            sequence: self.sequence,
            remapped: self.remapped.clone(),
            is_accepted_variant: event.bypasses_equal_version,
            is_first_attempt: is_first_attempt(event),
            has_waited_for_row: event.waited_for == Some(Reason::WaitingForRow),
            is_answered: self.answer.is_some(),
            needs_sort_key: source.effects.iter().any(Effect::is_for_app),
            handler_states: self.handler_states(),
            plans: Vec::new(),
        }
    }

    /// Lists the event's payment updates for handlers that follow states.
    /// If several effects name one destination, the first counts.
    pub(crate) fn handler_states(&self) -> Vec<HandlerStateUpdate> {
        let plans = self.plans.iter().flat_map(|(_, plan)| plan);
        let mut updates: Vec<HandlerStateUpdate> = Vec::new();
        for update in plans.filter_map(|plan| plan.message()?.followed.as_ref()) {
            let is_first = updates
                .iter()
                .all(|earlier| earlier.destination != update.destination);
            if is_first {
                updates.push(update.clone());
            }
        }
        updates
    }

    /// Returns the event's payment update for a destination's handlers, if they follow states.
    pub(crate) fn handler_state_for(&self, destination: &str) -> Option<HandlerStateUpdate> {
        self.handler_states()
            .into_iter()
            .find(|update| *update.destination == *destination)
    }

    /// Returns when the event happened, in nanoseconds UTC, if its sender said so.
    ///
    /// Planning gives an untimed event the time of its arrival. That time is not returned.
    pub(crate) fn occurred_at_ns(&self) -> Option<i64> {
        if self.remapped.is_untimed {
            None
        } else {
            self.event.position.occurred_at
        }
    }

    /// Returns the event as an application's handlers get it, without a message in between.
    pub(crate) fn for_app(&self, placed: HandlerPosition, body: Bytes) -> AppEvent {
        let event = &self.event;
        let message = Message {
            id: String::new(),
            source: event.source.clone(),
            scope: event.scope.clone(),
            event_id: event.position.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            topic: None,
            headers: headers::read(&event.headers),
            body: self.source.masked(body),
            is_stale: false,
            attempt: event.attempt,
            received_at: event.received_at,
            traceparent: event.traceparent.clone(),
        };
        AppEvent {
            placed,
            version: event.position.version,
            occurred_at: self.occurred_at_ns(),
            ..AppEvent::new(message, Some(&self.source))
        }
    }

    /// Returns the index entries by which a search for the key of a row finds this event.
    ///
    /// A key that may come from a private field gets no entry, because a search could confirm a
    /// guess of its value. Nor does a key that repeats a private value, or that equals the event's
    /// id, entity id or tenant.
    pub(crate) fn row_keys(&self) -> Vec<RowKeyEntry> {
        let values = self
            .plans
            .iter()
            .flat_map(|(_, plan)| plan)
            .flat_map(EffectPlan::key_values);
        let texts = values
            .filter(|(_, value, _)| !value.may_read(&self.source.private))
            .filter_map(|(.., cell)| cell.to_text())
            .filter(|text| !self.event.private.is_repeated_in(text));

        let mut entries: Vec<_> = texts
            .filter(|text| {
                *text != self.event.entity_id
                    && *text != self.event.position.event_id
                    && *text != self.event.scope
            })
            .map(|text| (row_keys::hash(&text), self.event.seq))
            .collect();
        entries.sort_unstable();
        entries.dedup();
        entries
    }
}

/// Returns the id of an event's source.
pub(crate) fn source_of(matched: &MatchedEvent) -> &str {
    &matched.event.source
}

/// Checks a claimed event and plans its effects.
/// The error returns the event along with its failure.
///
/// An event of a source whose entrance is a route fails unless `is_answered`, which says that the
/// route has handled it.
pub(crate) fn prepare(
    sources: &Sources,
    event: ClaimedEvent,
    is_answered: bool,
) -> Result<MatchedEvent, Box<(ClaimedEvent, Failure)>> {
    prepare_for(sources.get(&event.source), event, is_answered, |_| true)
}

/// Reads a stored event and plans it like [`prepare_again`].
pub(crate) async fn prepare_stored(
    conn: &mut Conn<'_>,
    source: &Arc<Source>,
    seq: i64,
    is_wanted: WantedEffects,
) -> sekali_db::error::Result<Option<MatchedEvent>> {
    let event = find_event(conn, seq).await?;
    Ok(event.and_then(|event| prepare_again(source, event, is_wanted)))
}

/// Plans the wanted effects of a stored event, with the type and entity that it would get today.
///
/// Returns `None` if its body is gone, or if preparing it fails.
pub(crate) fn prepare_again(
    source: &Arc<Source>,
    mut event: ClaimedEvent,
    is_wanted: WantedEffects,
) -> Option<MatchedEvent> {
    let body = event.body.clone()?;

    let mapping = &source.mapping;
    let (event_type, new_entity) = mapping.look(&headers::read(&event.headers), &body, |reader| {
        (
            mapping.stored_type(&event, &reader),
            mapping.read_stored(&event, &reader).new_entity,
        )
    });
    // An imported object keeps its type, which the import has chosen from the effects.
    if !event.position.is_import() {
        event.event_type = event_type;
    }
    if mapping.rules.revision > Revision::First
        && let Some(entity) = new_entity.clone()
    {
        event.entity_type = entity.entity_type;
        event.entity_id = entity.entity_id;
    }

    let is_answered = true;
    let mut matched = prepare_for(Some(source), event, is_answered, is_wanted).ok()?;
    matched.remapped.new_entity = new_entity;
    Some(matched)
}

/// Checks an event and plans the wanted effects.
/// `source` is `None` if the event's source is no longer configured.
pub(super) fn prepare_for(
    source: Option<&Arc<Source>>,
    mut event: ClaimedEvent,
    is_answered: bool,
    is_wanted: WantedEffects,
) -> Result<MatchedEvent, Box<(ClaimedEvent, Failure)>> {
    let fail = |event, reason: Reason| {
        let message = reason.sentence().to_owned();
        Err(Box::new((
            event,
            Failure {
                reason,
                message,
                // An unseen payload may become visible later.
                // If it never does, the event runs out of attempts.
                is_permanent: reason != Reason::PayloadUnseen,
                retry_after: None,
            },
        )))
    };

    let Some(source) = source else {
        return fail(event, Reason::SourceRetired);
    };
    if source.entrance == Entrance::Route && !is_answered {
        // Only the application's route can process this event, when the client retries.
        return fail(event, Reason::RouteFailed);
    }
    let Some(body) = event.body.take() else {
        return fail(event, Reason::PayloadUnseen);
    };
    if event.was_read_back && payload_hash(&body)[..] != event.payload_hash[..] {
        return fail(event, Reason::PayloadDamaged);
    }
    let Some(headers) = source.kept_headers.decode(&event.headers) else {
        return fail(event, Reason::PayloadDamaged);
    };

    // If each attempt kills its worker, no failure is ever recorded.
    // So the limit is checked here too.
    if event.was_taken_over && event.attempt > i64::from(source.retry.max_attempts) {
        return fail(event, Reason::AttemptsExhausted);
    }

    // A node that has not reloaded yet would run nothing, and report that as "unchanged".
    let mut chosen = event.chosen_effects.iter().flatten();
    if let Some(name) = chosen.find(|name| source.replayable_names(None).all(|own| own != *name)) {
        let failure = Failure {
            reason: Reason::NoEffect,
            message: format!("this node has no effect called {name}; run `sekali reload`"),
            is_permanent: false,
            retry_after: None,
        };
        return Err(Box::new((event, failure)));
    }

    event.private = source.private_values(&body);
    event.taken_body = Some(body.clone());
    let (mut plans, remapped, excluded) = plans(source, &mut event, &headers, &body, is_wanted);

    // A temporary failure, such as a filter's timeout, is always the last plan.
    // It fails the whole event.
    if let Some((_, Err(mut failure))) = plans.pop_if(|(_, plan)| is_temporary_failure(plan)) {
        failure.is_permanent = event.attempt >= FILTER_ATTEMPTS;
        return Err(Box::new((event, failure)));
    }
    for (_, plan) in &mut plans {
        redact(plan, &event.private);
    }

    let may_be_forwarded = match event.allowed_effects {
        AllowedEffects::All => true,
        AllowedEffects::RowsAndLatest => source
            .forward()
            .is_some_and(|forward| forward.app().is_some()),
        AllowedEffects::Rows | AllowedEffects::None => false,
    };
    let needs_payload = source.needs_raw_payload() && may_be_forwarded && excluded.is_none();
    let needs_sequence = !source.mapping.rising().is_empty() && source.feeds_app();
    let sequence = if needs_sequence {
        source.mapping.sequence_value(&headers, &body)
    } else {
        None
    };
    let payload = if needs_payload {
        Some((headers, body.clone()))
    } else {
        None
    };

    Ok(MatchedEvent {
        sequence,
        payload,
        excluded,
        body,
        answer: None,
        handled: None,
        mirrored: None,
        took: Duration::ZERO,
        source: source.clone(),
        plans,
        remapped,
        event,
    })
}

/// Returns whether nothing has tried to apply the event before.
pub(crate) fn is_first_attempt(event: &ClaimedEvent) -> bool {
    event.attempt == 1 && event.waited_for.is_none()
}

fn is_temporary_failure(plan: &Result<EffectPlan, Failure>) -> bool {
    plan.as_ref().is_err_and(|failure| !failure.is_permanent)
}

/// Redacts a plan's error message, which may quote the payload.
fn redact(plan: &mut Result<EffectPlan, Failure>, private: &Private) {
    let problem = match plan {
        Err(failure) => Some(&mut failure.message),
        Ok(plan) => plan.problem_mut(),
    };
    if let Some(problem) = problem {
        *problem = private.left_out_of(problem);
    }
}

/// Plans the effects that match an event, and stops after the first temporary failure.
/// An excluded event gets no plans.
pub(crate) fn plans(
    source: &Source,
    event: &mut ClaimedEvent,
    headers: &HeaderMap,
    body: &Bytes,
    is_wanted: WantedEffects,
) -> (EffectPlans, RemappedEvent, Option<Exclusion>) {
    let document = event.document.take();
    source
        .mapping
        .look_parsed(headers, body, document.as_deref(), |reader| {
            // It only matters that an event has no time if something is ordered by it.
            let mut remapped = source.mapping.read_stored(event, &reader);
            let is_ordered = source.feeds_app()
                || source
                    .effects_for(&event.event_type)
                    .any(|effect| effect.order() == EffectOrder::LatestWins);
            remapped.is_untimed = remapped.is_untimed && is_ordered;
            if remapped.is_untimed {
                // The arrival is used for `event:occurred_at`, and for an entity's first event.
                let received_at_ns = event.received_at.saturating_mul(1_000_000);
                event.position.occurred_at = Some(received_at_ns);
            }

            match exclusion(source, event, &reader) {
                Some(exclusion) => (EffectPlans::new(), remapped, Some(exclusion)),
                None => (
                    plan_effects(source, event, &reader, is_wanted),
                    remapped,
                    None,
                ),
            }
        })
}

/// Returns why an event must run nothing, if there is a reason.
fn exclusion(source: &Source, event: &ClaimedEvent, reader: &FieldReader<'_>) -> Option<Exclusion> {
    if let Some(environment) = source.excluded_environment(reader, event.context.as_deref()) {
        return Some(Exclusion::Environment(environment));
    }
    source
        .mapping
        .contradiction(reader)
        .map(Exclusion::Contradiction)
}

/// Plans each wanted effect whose types and condition match the event.
/// A temporary failure ends the list.
fn plan_effects(
    source: &Source,
    event: &ClaimedEvent,
    reader: &FieldReader<'_>,
    is_wanted: WantedEffects,
) -> EffectPlans {
    let mut plans = EffectPlans::new();
    for (index, effect) in source.effects.iter().enumerate() {
        let may_run = is_wanted(effect)
            && event.is_chosen(effect.name())
            && effect.matches(&event.event_type)
            && effect.is_allowed(event, &source.mapping);
        if !may_run {
            continue;
        }

        let plan = match effect.matches_condition(&reader.view) {
            Ok(true) => effect.plan(event, reader),
            Ok(false) => continue,
            Err(failure) => Err(failure),
        };
        let is_last = is_temporary_failure(&plan);
        plans.push((index, plan));
        if is_last {
            break;
        }
    }
    plans
}
