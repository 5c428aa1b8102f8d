//! Checks an event's payload and plans its effects, before the apply transaction begins.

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
use sekali_order::{HandlerStateUpdate, OrderEvent, RemappedEvent, SequenceValue};
use sekali_verify::{Environment, Revision};

use crate::sources::app::{AppAnswer, AppEvent};
use crate::sources::effect::{Effect, EffectPlan};
use crate::sources::outbox::Message;
use crate::sources::source::{Entrance, Source, Sources};
use crate::store::find_event;
use crate::store::row_keys::{self, RowKeyEntry};

/// The index of each effect in the source, and its plan or why there is none.
type EffectPlans = Vec<(usize, Result<EffectPlan, Failure>)>;

/// Selects the effects to plan, so that no filter runs needlessly.
type WantedEffects = fn(&Effect) -> bool;

/// How often a filter may time out. A busy machine deserves a retry, but each one can take the full timeout.
const FILTER_ATTEMPTS: i64 = 3;

/// Why an event runs no effect, forward or handler.
#[derive(Clone)]
pub(crate) enum Exclusion {
    /// It is of this environment, and its source runs the other.
    Environment(Environment),
    /// It contradicts its signature, as this sentence explains.
    Contradiction(String),
}

/// An event with its source and the plans of the effects that match it.
#[derive(Clone)]
pub(crate) struct MatchedEvent {
    /// The event as it is stored.
    pub(crate) event: ClaimedEvent,
    /// Its source.
    pub(crate) source: Arc<Source>,
    /// The plans of the effects that apply to it.
    pub(crate) plans: EffectPlans,
    /// What the source's current mapping reads from it.
    pub(crate) remapped: RemappedEvent,
    /// What keeps it from running anything.
    pub(crate) excluded: Option<Exclusion>,
    /// The headers and body, if a forward or a handler needs them.
    pub(crate) payload: Option<(HeaderMap, Bytes)>,
    /// Its place in the sender's own sequence, if an application's handlers need that.
    pub(crate) sequence: Option<SequenceValue>,
    /// Its raw body.
    pub(crate) body: Bytes,
    /// The answer of the application or route.
    pub(crate) answer: Option<StoredAnswer>,
    /// Says which of the application's handlers the forward ran.
    pub(crate) handled: Option<AppAnswer>,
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

    /// Returns the event as the order sees it, without its plans. `source` is its own.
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
            handler_states: self.followed(),
            plans: Vec::new(),
        }
    }

    /// Lists what it reports to handlers that follow states. If several effects name one destination, the first report counts.
    pub(crate) fn followed(&self) -> Vec<HandlerStateUpdate> {
        let plans = self.plans.iter().flat_map(|(_, plan)| plan);
        let mut all: Vec<HandlerStateUpdate> = Vec::new();
        for followed in plans.filter_map(|plan| plan.message()?.followed.as_ref()) {
            if all
                .iter()
                .all(|other| other.destination != followed.destination)
            {
                all.push(followed.clone());
            }
        }
        all
    }

    /// Returns what it reports to a destination's handlers, if they follow its states.
    pub(crate) fn followed_by(&self, destination: &str) -> Option<HandlerStateUpdate> {
        let mut all = self.followed().into_iter();
        all.find(|followed| *followed.destination == *destination)
    }

    /// Returns when it happened, if its sender said so. Planning gives an untimed event the time of its arrival.
    pub(crate) fn occurred_at(&self) -> Option<i64> {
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
            body,
            is_stale: false,
            attempt: event.attempt,
            received_at: event.received_at,
            traceparent: event.traceparent.clone(),
        };
        AppEvent {
            placed,
            version: event.position.version,
            occurred_at: self.occurred_at(),
            ..AppEvent::new(message, Some(&self.source))
        }
    }

    /// Returns the entries by which a search for the key of a row finds the event. It could confirm a guess, so a private key has none.
    pub(crate) fn row_keys(&self) -> Vec<RowKeyEntry> {
        let values = self
            .plans
            .iter()
            .flat_map(|(_, plan)| plan)
            .flat_map(EffectPlan::key_values);
        let texts = values
            .filter(|(value, _)| !value.may_read(&self.source.private))
            .filter_map(|(_, cell)| cell.to_text());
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
pub(crate) fn source_of(prepared: &MatchedEvent) -> &str {
    &prepared.event.source
}

/// Prepares a claimed event. The error returns the event along with its failure.
pub(crate) fn prepare(
    sources: &Sources,
    event: ClaimedEvent,
    is_answered: bool,
) -> Result<MatchedEvent, Box<(ClaimedEvent, Failure)>> {
    prepare_for(sources.get(&event.source), event, is_answered, |_| true)
}

/// Reads a stored event and prepares it, with the type and entity that it would get today. `None` if it or its body is gone.
pub(crate) async fn prepare_stored(
    conn: &mut Conn<'_>,
    source: &Arc<Source>,
    seq: i64,
    is_wanted: WantedEffects,
) -> sekali_db::error::Result<Option<MatchedEvent>> {
    Ok(find_event(conn, seq).await?.and_then(|mut event| {
        let body = event.body.clone()?;
        let mapping = &source.mapping;
        let (event_type, new_entity) =
            mapping.look(&headers::read(&event.headers), &body, |lookup| {
                (
                    mapping.stored_type(&event, &lookup),
                    mapping.read_stored(&event, &lookup).new_entity,
                )
            });
        // An import chooses its type by the effects.
        if !event.position.is_import() {
            event.event_type = event_type;
        }
        if mapping.rules.revision > Revision::First
            && let Some(entity) = new_entity.clone()
        {
            (event.entity_type, event.entity_id) = (entity.entity_type, entity.entity_id);
        }
        let mut prepared = prepare_for(Some(source), event, true, is_wanted).ok()?;
        prepared.remapped.new_entity = new_entity;
        Some(prepared)
    }))
}

fn prepare_for(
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
                // An unseen payload may become visible later. If it never does, the event runs out of attempts.
                is_permanent: reason != Reason::PayloadUnseen,
                retry_after: None,
            },
        )))
    };
    let Some(source) = source else {
        return fail(event, Reason::SourceRetired);
    };
    if source.entrance == Entrance::Route && !is_answered {
        // Only the route can process it, when the client retries.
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
    if event.was_taken_over && event.attempt > i64::from(source.retry.max_attempts) {
        return fail(event, Reason::AttemptsExhausted);
    }

    event.private = source.private_values(&body);
    let (mut plans, remapped, excluded) = plans(source, &mut event, &headers, &body, is_wanted);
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
    let has_sequence = !source.mapping.rising().is_empty() && source.feeds_app();
    Ok(MatchedEvent {
        sequence: has_sequence
            .then(|| source.mapping.sequence_value(&headers, &body))
            .flatten(),
        payload: (source.needs_raw_payload() && may_be_forwarded && excluded.is_none())
            .then(|| (headers, body.clone())),
        excluded,
        body,
        answer: None,
        handled: None,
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

/// Plans the effects that match an event, and stops after the first temporary failure. An excluded event gets no plans.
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
        .look_parsed(headers, body, document.as_deref(), |lookup| {
            let mut remapped = source.mapping.read_stored(event, &lookup);
            remapped.is_untimed &= source.feeds_app()
                || source
                    .effects_for(&event.event_type)
                    .any(|effect| effect.order() == EffectOrder::LatestWins);
            if remapped.is_untimed {
                // For `event:occurred_at`, and for an entity that has no event yet.
                event.position.occurred_at = Some(event.received_at.saturating_mul(1_000_000));
            }
            if let Some(own) = source.excluded_environment(&lookup, event.context.as_deref()) {
                return (
                    EffectPlans::new(),
                    remapped,
                    Some(Exclusion::Environment(own)),
                );
            }
            if let Some(problem) = source.mapping.contradiction(&lookup) {
                return (
                    EffectPlans::new(),
                    remapped,
                    Some(Exclusion::Contradiction(problem)),
                );
            }
            let matching = source
                .effects
                .iter()
                .enumerate()
                .filter(|(_, effect)| is_wanted(effect) && effect.matches(&event.event_type))
                .filter(|(_, effect)| effect.is_allowed(event, source.mapping.id_places()));
            let plan = |(index, effect): (usize, &Effect)| match effect
                .matches_condition(lookup.view.document())
            {
                Ok(true) => Some((index, effect.plan(event, &lookup))),
                Ok(false) => None,
                Err(failure) => Some((index, Err(failure))),
            };
            let mut plans = EffectPlans::new();
            for (index, plan) in matching.filter_map(plan) {
                let is_last = is_temporary_failure(&plan);
                plans.push((index, plan));
                if is_last {
                    break;
                }
            }
            (plans, remapped, None)
        })
}
