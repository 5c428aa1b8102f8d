//! The API endpoints that list, show and retry events, and accept or dismiss their variants.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use sekali_engine::store::ReplayScope;
use sekali_repair::bulk::{is_unusable, overtaken_note};
use sekali_status::reports::{EventHistory, EventRow};
use serde::{Deserialize, Serialize};

use super::endpoint::{ApiBuilder, ApiCall, ApiResult, Changed};
use super::output::{BareList, Page};
use crate::input::EventQuery;
use crate::problem::Problem;

/// Registers the event endpoints.
pub(super) fn add(api: ApiBuilder) -> ApiBuilder {
    const ACCEPT: &str = "/events/{id}/variants/{variant}/accept";
    const DISMISS: &str = "/events/{id}/variants/{variant}/dismiss";

    api.get("/events", "listEvents", "List events, newest first", events)
        .get(
            "/events/{id}",
            "getEvent",
            "Get an event and its history",
            event,
        )
        .post(
            "/events/redrive",
            "redriveEvents",
            "Retry dead letters, or the events with a result",
            redrive,
        )
        .post(
            "/events/{id}/redrive",
            "redriveEvent",
            "Retry the failed parts of one event, or apply it again",
            redrive_one,
        )
        .post(
            "/events/{id}/dismiss",
            "dismissEvent",
            "Dismiss a failed event, and keep its body",
            dismiss_event,
        )
        .post(
            ACCEPT,
            "acceptVariant",
            "Accept a variant as a separate event",
            accept,
        )
        .post(DISMISS, "dismissVariant", "Dismiss a variant", dismiss)
}

/// A page of events.
#[derive(Serialize, JsonSchema)]
struct Events {
    events: Vec<EventRow>,
    /// The value of `before` for the next page. Null if no more events can match.
    next: Option<i64>,
    /// The numbers of the events that were not searched for `text`, because their bodies are
    /// damaged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    damaged: Vec<i64>,
}

impl BareList for Events {
    type Item = EventRow;

    fn items(&self) -> &[EventRow] {
        &self.events
    }
}

async fn events(call: ApiCall<EventQuery>) -> ApiResult<Page<Events>> {
    let page = call.console.events(&call.actor, &call.input).await?;
    Ok(Page {
        next: page.next.map(|seq| vec![("before", seq.to_string())]),
        list: Events {
            events: page.events,
            next: page.next,
            damaged: page.damaged,
        },
    })
}

/// A request for one event.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EventLookup {
    /// The event's id, or `#` and its number.
    id: String,
    /// The source, if the id is ambiguous.
    source: Option<String>,
    /// Whether to include the body. It needs a token that may read bodies. Private values stay
    /// hidden, and the access is recorded in the audit log.
    #[serde(default)]
    body: bool,
}

/// An event and its history.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Told")]
struct EventDetails {
    #[serde(flatten)]
    history: EventHistory,
    /// The body, if it was requested and is still stored.
    body: Option<String>,
    /// The bodies of its variants by their ids, if the body was requested. Absent if none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    variant_bodies: BTreeMap<i64, String>,
}

async fn event(call: ApiCall<EventLookup>) -> ApiResult<EventDetails> {
    let ApiCall {
        console,
        actor,
        input,
    } = call;
    let history = console
        .event_history(&actor.person, &input.id, input.source.as_deref())
        .await?;
    let (mut body, mut variant_bodies) = (None, BTreeMap::new());
    if input.body {
        console.audit_body_view(&actor, &history).await?;
        let shown = |body| console.shown_body(&history.event.source, body);
        body = history.checked_body()?.map(shown);
        let variants = history.variants.iter();
        variant_bodies.extend(variants.filter_map(|one| Some((one.id, shown(one.body.as_ref()?)))));
    }
    Ok(EventDetails {
        history,
        body,
        variant_bodies,
    })
}

/// A request to retry all matching events.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RedriveAll {
    /// The events to retry. Without `result`, the status defaults to `dead_letter`.
    #[serde(default)]
    which: EventQuery,
    /// The reason, for the audit log.
    why: Option<String>,
}

/// The result of retrying the matching events.
#[derive(Serialize, JsonSchema)]
struct Redriven {
    /// The number of events that will be retried.
    count: usize,
    /// The number of events that were skipped, because a later event of their entity was applied
    /// first. Absent if none.
    #[serde(skip_serializing_if = "Option::is_none")]
    overtaken: Option<usize>,
    /// Explains the skipped events.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

async fn redrive(call: ApiCall<RedriveAll>) -> ApiResult<Redriven> {
    let RedriveAll { which, why } = call.input;
    let actor = call.actor.with_reason(why);
    let (count, overtaken) = call.console.redrive_events(&actor, &which).await?;
    Ok(Redriven {
        count,
        overtaken: (overtaken > 0).then_some(overtaken),
        note: overtaken_note(overtaken),
    })
}

/// A request to retry one event.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RedriveOne {
    /// The event's id, or `#` and its number.
    id: String,
    /// The source, if the id is ambiguous.
    source: Option<String>,
    /// Whether to run all effects again even if the event is finished, also those that add, send or
    /// call a handler.
    #[serde(default)]
    force: bool,
    /// The names of the only effects to run again for a finished event. It needs no `force`.
    effects: Option<Vec<String>>,
    /// The reason, for the audit log.
    why: Option<String>,
}

async fn redrive_one(call: ApiCall<RedriveOne>) -> ApiResult<Changed> {
    let console = call.console;
    let input = call.input;
    let history = console
        .event_history(&call.actor.person, &input.id, input.source.as_deref())
        .await?;
    let actor = call.actor.with_reason(input.why);
    let event = &history.event;
    if let Some(names) = input.effects {
        let scope = ReplayScope::Effects(names);
        console.replay_one(&actor, event, scope).await?;
    } else if input.force && !is_unusable(event) {
        let scope = ReplayScope::AllEffects;
        console.replay_one(&actor, event, scope).await?;
    } else {
        console.redrive_one(&actor, event).await?;
    }
    Ok(Changed { count: 1 })
}

/// A request to dismiss a dead letter.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DismissOne {
    /// The event's id, or `#` and its number.
    id: String,
    /// The source, if the id is ambiguous.
    source: Option<String>,
    /// The reason, for the event's history and the audit log.
    why: String,
}

async fn dismiss_event(call: ApiCall<DismissOne>) -> ApiResult<Changed> {
    let DismissOne { id, source, why } = call.input;
    let history = call
        .console
        .event_history(&call.actor.person, &id, source.as_deref())
        .await?;
    call.console
        .dismiss_event(&call.actor.with_reason(Some(why)), history.event.seq)
        .await?;
    Ok(Changed { count: 1 })
}

/// A request to accept or dismiss a variant, which is different content under a known event id, or
/// a known body under a new one.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct VariantAction {
    /// The event's id, or `#` and its number.
    id: String,
    /// The number of the variant.
    variant: String,
    /// The names of the only effects that run for an accepted variant. If omitted, all run, also
    /// those that add, send or call a handler.
    effects: Option<Vec<String>>,
    /// The source, if the id is ambiguous.
    source: Option<String>,
    /// The reason, for the audit log.
    why: Option<String>,
}

impl ApiCall<VariantAction> {
    /// Returns the history of the event, and the number of the variant.
    async fn variant(&self) -> ApiResult<(EventHistory, i64)> {
        let VariantAction {
            id,
            variant,
            source,
            ..
        } = &self.input;
        let number = variant
            .parse()
            .map_err(|_| Problem::not_found("variant", variant))?;
        let history = self
            .console
            .event_history(&self.actor.person, id, source.as_deref());
        Ok((history.await?, number))
    }
}

async fn accept(call: ApiCall<VariantAction>) -> ApiResult<Changed> {
    let (history, variant) = call.variant().await?;
    let actor = call.actor.with_reason(call.input.why);
    let effects = call.input.effects;
    call.console
        .accept(&actor, &history, variant, effects)
        .await?;
    Ok(Changed { count: 1 })
}

async fn dismiss(call: ApiCall<VariantAction>) -> ApiResult<Changed> {
    let (history, variant) = call.variant().await?;
    let actor = call.actor.with_reason(call.input.why);
    call.console.dismiss(&actor, &history, variant).await?;
    Ok(Changed { count: 1 })
}
