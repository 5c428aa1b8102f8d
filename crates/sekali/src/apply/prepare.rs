//! What can be done for an event away from the database: its payload is checked and its effects are planned.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use sekali_verify::Revision;
use sha2::{Digest as _, Sha256};

use crate::db::Conn;
use crate::model::error::Failure;
use crate::model::event::{ClaimedEvent, StoredAnswer};
use crate::model::headers;
use crate::model::order::EffectOrder;
use crate::model::private::Private;
use crate::model::reason::Reason;
use crate::sources::effect::{Effect, Plan};
use crate::sources::mapping::RemappedEvent;
use crate::sources::source::{Entrance, Source, Sources};
use crate::store::find_event;

/// The index of each effect in the source, and its plan or why there is none.
type Plans = Vec<(usize, Result<Plan, Failure>)>;

/// Chooses the effects that are planned, so that no filter runs in vain.
type WantedEffects = fn(&Effect) -> bool;

/// How often a filter may run out of time. The machine may be busy, but each attempt takes all of that time again.
const FILTER_ATTEMPTS: i64 = 3;

/// An event with its source and the plans of the effects that match it.
pub(super) struct Prepared {
    pub(super) event: ClaimedEvent,
    pub(super) source: Arc<Source>,
    pub(super) plans: Plans,
    pub(super) reading: RemappedEvent,
    /// What an application gets that does a part of the work.
    pub(super) payload: Option<(HeaderMap, Bytes)>,
    /// How long its body is.
    pub(super) len: usize,
    /// What it answered.
    pub(super) answer: Option<StoredAnswer>,
    /// How long that took.
    pub(super) took: Duration,
}

/// Prepares a claimed event; the error carries the event back with the reason why it is given up.
pub(super) fn prepare(
    sources: &Sources,
    event: ClaimedEvent,
    is_answered: bool,
) -> Result<Prepared, Box<(ClaimedEvent, Failure)>> {
    prepare_for(sources.get(&event.source), event, is_answered, |_| true)
}

/// Reads a stored event and prepares it, with the type and entity that it would get today. `None` if it or its body is gone.
pub(super) async fn prepare_stored(
    conn: &mut Conn<'_>,
    source: &Arc<Source>,
    seq: i64,
    is_wanted: WantedEffects,
) -> crate::Result<Option<Prepared>> {
    Ok(find_event(conn, seq).await?.and_then(|mut event| {
        let body = Bytes::from(event.body.clone()?);
        let mapping = &source.mapping;
        let (event_type, new_entity) =
            mapping.look(&headers::read(&event.headers), &body, |lookup| {
                (
                    mapping.stored_type(&event, &lookup),
                    mapping.read_stored(&event, &lookup).new_entity,
                )
            });
        event.event_type = event_type;
        if let Some(entity) = new_entity
            .clone()
            .filter(|_| mapping.rules.revision == Revision::NEWEST)
        {
            (event.entity_type, event.entity_id) = (entity.entity_type, entity.entity_id);
        }
        let mut prepared = prepare_for(Some(source), event, true, is_wanted).ok()?;
        prepared.reading.new_entity = new_entity;
        Some(prepared)
    }))
}

fn prepare_for(
    source: Option<&Arc<Source>>,
    mut event: ClaimedEvent,
    is_answered: bool,
    is_wanted: WantedEffects,
) -> Result<Prepared, Box<(ClaimedEvent, Failure)>> {
    let give_up = |event, reason: Reason| {
        let message = reason.sentence().to_owned();
        Err(Box::new((
            event,
            Failure {
                reason,
                message,
                // Nothing can be concluded from what was not seen; what is never seen uses up its attempts.
                is_permanent: reason != Reason::PayloadUnseen,
                retry_after: None,
            },
        )))
    };
    let Some(source) = source else {
        return give_up(event, Reason::SourceRetired);
    };
    if source.entrance == Entrance::Route && !is_answered {
        // The client's next try takes it up again.
        return give_up(event, Reason::RouteFailed);
    }
    let Some(body) = event.body.take() else {
        return give_up(event, Reason::PayloadUnseen);
    };
    if Sha256::digest(&body)[..] != event.payload_hash[..] {
        return give_up(event, Reason::PayloadDamaged);
    }
    if event.was_taken_over && event.attempt > i64::from(source.retry.max_attempts) {
        return give_up(event, Reason::AttemptsExhausted);
    }
    let (kept, body) = (headers::read(&event.headers), Bytes::from(body));
    let len = body.len();
    event.private = Private::of(&body, &source.private);
    let (mut plans, reading) = plans(source, &mut event, &kept, &body, is_wanted);
    if let Some((_, Err(mut failure))) = plans.pop_if(|(_, plan)| is_unfinished(plan)) {
        failure.is_permanent = event.attempt >= FILTER_ATTEMPTS;
        return Err(Box::new((event, failure)));
    }
    for (_, plan) in &mut plans {
        hide(plan, &event.private);
    }
    Ok(Prepared {
        payload: source.passes_payload().then_some((kept, body)),
        len,
        answer: None,
        took: Duration::ZERO,
        source: source.clone(),
        plans,
        reading,
        event,
    })
}

fn is_unfinished(plan: &Result<Plan, Failure>) -> bool {
    plan.as_ref().is_err_and(|failure| !failure.is_permanent)
}

/// Leaves private values out of what is wrong with a plan: it may quote the payload.
fn hide(plan: &mut Result<Plan, Failure>, private: &Private) {
    let problem = match plan {
        Err(failure) => Some(&mut failure.message),
        Ok(Plan::Message(planned)) => planned.problem.as_mut(),
        Ok(_) => None,
    };
    if let Some(problem) = problem {
        *problem = private.left_out_of(problem);
    }
}

/// Plans what the effects that an event has would do, by their places in the source.
pub(super) fn plans(
    source: &Source,
    event: &mut ClaimedEvent,
    kept: &HeaderMap,
    body: &Bytes,
    is_wanted: WantedEffects,
) -> (Plans, RemappedEvent) {
    source.mapping.look(kept, body, |lookup| {
        let mut reading = source.mapping.read_stored(event, &lookup);
        reading.is_untimed &= source
            .effects_for(&event.event_type)
            .any(|effect| effect.order() == EffectOrder::LatestWins);
        if reading.is_untimed {
            // For `event:occurred_at`, and for an entity that has no event yet.
            event.position.occurred_at = Some(event.received_at.saturating_mul(1_000_000));
        }
        let matching = source
            .effects
            .iter()
            .enumerate()
            .filter(|(_, effect)| is_wanted(effect) && effect.matches(&event.event_type));
        let plan = |(index, effect): (usize, &Effect)| match effect.is_meant(lookup.view.document())
        {
            Ok(true) => Some((index, effect.plan(event, &lookup))),
            Ok(false) => None,
            Err(failure) => Some((index, Err(failure))),
        };
        let mut plans = Plans::new();
        for (index, plan) in matching.filter_map(plan) {
            let is_last = is_unfinished(&plan);
            plans.push((index, plan));
            if is_last {
                break;
            }
        }
        (plans, reading)
    })
}
