//! What failed, and why: the failures of effects, handlers and destinations, grouped by source and
//! cause.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::reason::{Reason, Status};
use sekali_model::text::{counted, url_encode};
use sekali_repair::bulk::overtaken_note;
use sekali_status::health::{FailureCause, Health};
use sekali_status::reports::results::{REFUSALS_AMONG, ReadResults};
use sekali_status::reports::{FailedPart, FailureGroup, GroupFailures, ResultKind};
use sekali_status::watch::traffic::Bucket;
use serde::Deserialize;

use super::chart::{Chart, ChartPeriod};
use super::components::{advice, at, form_key, pager, table, url, why};
use super::event_rows::{EVENT_HEAD, event_rows, result_badge};
use super::handler::{PageResult, query, render_with_health, submit_and_redirect};
use super::retry::{form_for_listed, listed_seqs, seqs_field};
use crate::auth::Visitor;
use crate::input::read;
use crate::state::ConsoleState;

/// The most groups of one result that the page shows.
const MAX_GROUPS: usize = 50;
const PAGE_LEN: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct FailuresQuery {
    /// Empty for all sources.
    source: String,
    /// Shows only the group with this key, and lists its events.
    group: Option<u32>,
    before: Option<i64>,
}

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_with_health(&console, &request, "Failures", async |visitor, health| {
        render_list(&console, &request, visitor, health).await
    })
    .await
}

async fn render_list(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    health: &Health,
) -> PageResult {
    let which: FailuresQuery = read(query(request))?;
    let now_ms = health.facts.traffic.now_ms;
    let dead = section(console, visitor, &which, ResultKind::Failed, now_ms).await?;
    let retried = section(console, visitor, &which, ResultKind::Retrying, now_ms).await?;

    Ok(html! {
        div.heading {
            h1 { "Failures" @if !which.source.is_empty() { " of " (which.source) } }
            @if !which.source.is_empty() || which.group.is_some() { a href="/failures" { "All failures" } }
        }
        div #failures data-refresh="5" {
            @if dead.0.is_empty() && retried.0.is_empty() {
                @if which.group.is_some() { p.card { "No event fails for this cause any more." } } @else { (no_failures()) }
            }
            (dead) (retried)
        }
        @if console.has_forward() {
            p.about {
                "If your application has refused a forwarded event, it is listed here while it is among the newest " (REFUSALS_AMONG) " events. "
                a href=(url("/events", [("reason", Reason::MessageRefused.code())])) { "List all refusals" }
            }
        }
    })
}

fn no_failures() -> Markup {
    html! {
        section.card {
            h2 { "No effect, handler or destination has a failed event." }
            p { "When one fails, Sekali keeps the event and retries it. It then appears here with its cause, and with a button to retry it." }
            p {
                "Looking for something that did not happen? See the events that are "
                a href="/events?result=waiting" { "waiting" } ", came " a href="/events?result=late" { "late" } " or had "
                a href="/events?result=nothing_to_do" { "nothing to do" } ", and the requests that were " a href="/refusals" { "refused" } "."
            }
        }
    }
}

/// Renders the groups of one result, or nothing if there are none.
async fn section(
    console: &ConsoleState,
    visitor: &Visitor,
    which: &FailuresQuery,
    result: ResultKind,
    now_ms: i64,
) -> PageResult {
    let source = (!which.source.is_empty()).then(|| which.source.clone());
    let (status, meaning) = match result {
        ResultKind::Failed => (
            Status::DeadLetter,
            "These dead letters are not retried until you ask for it.",
        ),
        _ => (Status::Failed, "These will be retried."),
    };

    let query = GroupFailures::new(source, status).by_result();
    let (mut groups, is_cut) = console.store.read(query).await?;
    let mut group_counts = BTreeMap::<i64, usize>::new();
    for seq in groups.chunks(1).flat_map(event_seqs) {
        *group_counts.entry(seq).or_default() += 1;
    }
    groups.retain(|group| which.group.is_none_or(|key| key == group.key));
    let events = match groups.first() {
        None => return Ok(html! {}),
        Some(group) if which.group.is_some() => events(console, visitor, group, which).await?,
        Some(_) => html! {},
    };

    let (causes, total) = (groups.len(), event_seqs(&groups).len());
    groups.truncate(MAX_GROUPS);
    let samples = groups
        .iter_mut()
        .map(|group| (group.sample_seq, &mut group.sample))
        .collect();
    let audience = console.audience(&visitor.person);
    audience.redact_errors(samples, &console.store).await?;

    Ok(html! {
        div id=(result.code()) .heading {
            h2 { (result_badge(result)) " " (counted(total, "event")) ", " (counted(causes, "cause")) }
            span.about { (meaning) }
            a href=(url("/events", [("source", &*which.source), ("result", result.code())])) { "List all" }
        }
        @if is_cut { p.problem { "There are more. Only the latest " (GroupFailures::MAX_EVENTS) " are grouped and counted here." } }
        @if causes > MAX_GROUPS { p.about { "Only the " (MAX_GROUPS) " most frequent causes are shown." } }
        @for group in &groups {
            section.card {
                (card(console, visitor, group, which, result, now_ms))
                @if result == ResultKind::Failed && group.part != FailedPart::Forward { (dismiss_form(visitor, group, &group_counts)) }
            }
        }
        (events)
    })
}

/// Returns the events of groups. One event may have several failed messages.
fn event_seqs(groups: &[FailureGroup]) -> BTreeSet<i64> {
    let events = groups.iter().flat_map(|group| &group.events);
    events.map(|event| event.seq).collect()
}

fn part(group: &FailureGroup) -> Markup {
    let link = |id: &str| html! { a href={ "/destinations/" (url_encode(id)) } { (id) } };
    match &group.part {
        FailedPart::Effect => html! { "Effect" },
        FailedPart::Forward => html! { "Application" },
        FailedPart::Handler(id) => html! { "Handler of " (link(id)) },
        FailedPart::Destination(id) => html! { "Destination " (link(id)) },
    }
}

/// Describes why a group's events failed.
/// For a cause that the health check knows, it uses the same text and advice.
fn cause(group: &FailureGroup, result: ResultKind) -> String {
    let reason = Reason::from_code(&group.reason);
    let known = reason
        .zip(group.sample.as_deref())
        .and_then(|(reason, error)| FailureCause::of(reason, error));
    match (known, group.detail, reason) {
        (Some(cause), ..) => format!("{cause}; {}.", cause.advice()),
        (None, Some(detail), _) => detail.sentence().to_owned(),
        // The usual sentence for this reason calls the refusal permanent, which is wrong for a
        // message that is retried.
        (None, None, Some(Reason::MessageRefused)) if result == ResultKind::Retrying => {
            "it refuses the message.".to_owned()
        }
        (None, None, Some(reason)) => reason.sentence().to_owned(),
        (None, None, None) => group.reason.clone(),
    }
}

fn card(
    console: &ConsoleState,
    visitor: &Visitor,
    group: &FailureGroup,
    which: &FailuresQuery,
    result: ResultKind,
    now_ms: i64,
) -> Markup {
    let times = || group.events.iter().map(|event| event.failed_at);
    let first_at = times().min().unwrap_or(now_ms);
    let last_at = times().max().unwrap_or(now_ms);
    let period = ChartPeriod::fitting(Some(first_at), now_ms);
    let chart = Chart::new(period, now_ms).layer(
        "failed",
        "bad",
        times().map(|at_ms| Bucket::new(1, at_ms, at_ms)),
    );

    let retryable: Vec<i64> = group
        .events
        .iter()
        .filter(|event| event.can_retry && !event.is_overtaken)
        .map(|event| event.message_seq.unwrap_or(event.seq))
        .collect();
    let destination = group.part.destination();
    let is_retired = destination.is_some_and(|id| console.expect_destination(id).is_err());
    let count = event_seqs(std::slice::from_ref(group)).len();
    let overtaken = group
        .events
        .iter()
        .filter(|event| event.is_overtaken)
        .count();
    let unusable = group.events.len() - retryable.len() - overtaken;

    html! {
        div.heading {
            span { strong { (part(group)) ", " a href=(group_page(group, which, "")) { (counted(count, "event")) } " of " (group.source) } ": " (advice(&cause(group, result))) }
            span.about.nowrap { (chart.small("Failures over time")) (period.words()) }
        }
        @if let Some(sample) = group.sample.as_ref().filter(|_| visitor.person.reads_bodies) { pre { (sample) } }
        div.heading {
            span.about { "Last failed " (at(last_at)) ". " a href={ "/events/" (group.sample_seq) } { "Open the sample" } }
            @if !is_retired { (form_for_listed(visitor, destination, &retryable)) }
        }
        @if let Some(note) = overtaken_note(overtaken) { p.about { (note) } }
        @if is_retired { p.about { "This destination is no longer configured. Configure it again, or dismiss its events." } }
        @if unusable > 0 && result == ResultKind::Failed {
            p.about {
                (unusable) " cannot be retried here: "
                @if destination.is_some() { "a replay has replaced the message, or it could not be built. For that, correct its effect and replay the event to the destination. Then dismiss the event." }
                @else { "the body is no longer stored, or it was unusable on arrival. Correct the source, then retry such an event on its own page." }
            }
        }
    }
}

/// Renders the form that dismisses a group's events.
///
/// A dismissal covers all dead letters of an event. So it leaves out an event that is in another
/// group too, as `group_counts` tells.
fn dismiss_form(
    visitor: &Visitor,
    group: &FailureGroup,
    group_counts: &BTreeMap<i64, usize>,
) -> Markup {
    let all = event_seqs(std::slice::from_ref(group));
    let seqs = Vec::from_iter(all.iter().copied().filter(|seq| group_counts[seq] == 1));
    html! {
        @if visitor.is_operator() && !seqs.is_empty() {
            details {
                summary { "Give up on these" }
                form.inline method="post" action="/events/dismiss" {
                    (form_key(visitor)) (seqs_field(&seqs))
                    (why(&format!("why-dismiss-{}", group.key), true))
                    button { "Dismiss " (seqs.len()) }
                }
                @if seqs.len() < all.len() { p.about { "The others have also failed elsewhere. Dismiss them on their own pages." } }
            }
        }
    }
}

pub(super) async fn dismiss(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let actor = form.actor().with_request(None);
        for seq in listed_seqs(form)? {
            match console.dismiss_event(&actor, seq).await {
                // It was retried or dismissed since the page was shown.
                Err(problem) if problem.status == StatusCode::CONFLICT => {}
                done => done?,
            }
        }
        Ok("/failures".to_owned())
    })
    .await
}

fn group_page(group: &FailureGroup, which: &FailuresQuery, before: &str) -> String {
    let key = group.key.to_string();
    url(
        "/failures",
        [
            ("source", &*which.source),
            ("group", &key),
            ("before", before),
        ],
    )
}

/// Renders a page of a group's events.
async fn events(
    console: &ConsoleState,
    visitor: &Visitor,
    group: &FailureGroup,
    which: &FailuresQuery,
) -> PageResult {
    let before = which.before.unwrap_or(i64::MAX);
    let all = event_seqs(std::slice::from_ref(group));
    let older: Vec<i64> = all.range(..before).rev().copied().collect();
    let seqs = older.iter().copied().take(PAGE_LEN).collect();
    let events = console.store.read(ReadResults(seqs)).await?;
    let rows = event_rows(console, visitor, &events).await?;
    let next = older
        .get(PAGE_LEN)
        .map(|next| group_page(group, which, &(next + 1).to_string()));
    Ok(html! {
        (table("Newest first", &EVENT_HEAD, &rows))
        (pager("events", which.before.map(|_| group_page(group, which, "")), next))
    })
}
