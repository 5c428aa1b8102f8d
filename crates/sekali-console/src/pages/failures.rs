//! What failed, and why: dead letters and events that will be retried, grouped by source and cause.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::reason::{Reason, Status};
use sekali_ops::bulk::overtaken_note;
use sekali_ops::display::format::counted;
use sekali_ops::display::redact::redact_errors;
use sekali_ops::reports::{FailureGroup, GroupFailures, ReadEvents};
use sekali_ops::traffic::{Bucket, HOUR_MS, MINUTE_MS};
use serde::Deserialize;

use super::chart::{Chart, Period};
use super::components::{at, table, url, url_encode};
use super::event_rows::{EVENT_HEAD, event_rows};
use super::handler::{PageResult, query, render_with_health};
use super::retry::form_for_events;
use crate::auth::Visitor;
use crate::input::read;
use crate::state::Admin;

/// The most groups of one status that the page shows.
const MAX_GROUPS: usize = 50;
const PAGE_LEN: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct FailuresQuery {
    /// Empty for all sources.
    source: String,
    /// Shows only the group of this event, and lists its events. A cause has no id, since its text may be private.
    like: Option<i64>,
    before: Option<i64>,
}

pub(super) async fn list(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_with_health(&admin, &request, "Failures", async |visitor, health| {
        let which: FailuresQuery = read(query(&request))?;
        let now_ms = health.traffic.now_ms;
        let dead = section(&admin, visitor, &which, Status::DeadLetter, now_ms).await?;
        let retried = section(&admin, visitor, &which, Status::Failed, now_ms).await?;
        Ok(html! {
            div.heading {
                h1 { "Failures" @if !which.source.is_empty() { " of " (which.source) } }
                @if !which.source.is_empty() || which.like.is_some() { a href="/failures" { "All failures" } }
            }
            @for (id, queue) in &health.depth.destinations {
                @if queue.dead_letters > 0 {
                    p.card { a href={ "/destinations/" (url_encode(id)) "?status=dead_letter" } { (counted(queue.dead_letters, "message")) " could not be delivered to " (id) } }
                }
            }
            @if dead.0.is_empty() && retried.0.is_empty() {
                p.card { @if which.like.is_some() { "That event is no longer among the latest failures." } @else { "No failed events." } }
            }
            (dead) (retried)
        })
    })
    .await
}

/// Renders the groups of one status, or nothing if there are none.
async fn section(
    admin: &Admin,
    visitor: &Visitor,
    which: &FailuresQuery,
    status: Status,
    now_ms: i64,
) -> PageResult {
    let source = (!which.source.is_empty()).then(|| which.source.clone());
    let (mut groups, is_cut) = admin.store.read(GroupFailures::new(source, status)).await?;
    if let Some(seq) = which.like {
        groups.retain(|group| group.events.iter().any(|event| event.seq == seq));
    }
    let events = match (groups.first(), which.like) {
        (None, _) => return Ok(html! {}),
        (Some(group), Some(_)) => events(admin, group, which).await?,
        (Some(_), None) => html! {},
    };
    let (causes, total) = (
        groups.len(),
        groups.iter().map(|group| group.events.len()).sum::<usize>(),
    );
    groups.truncate(MAX_GROUPS);
    let samples = groups
        .iter_mut()
        .map(|group| (group.sample_seq, &mut group.sample))
        .collect();
    redact_errors(samples, &admin.store, &admin.settings.private).await?;
    Ok(html! {
        div.heading {
            h2 {
                @if status == Status::DeadLetter { (counted(total, "dead letter")) } @else { (counted(total, "event")) " will be retried" }
                ", " (counted(causes, "cause"))
            }
            a href=(url("/events", [("source", &*which.source), ("status", status.code())])) { "List all" }
        }
        @if is_cut { p.problem { "There are more. Only the latest " (GroupFailures::MAX_EVENTS) " are grouped and counted here." } }
        @if causes > MAX_GROUPS { p.about { "Only the " (MAX_GROUPS) " most frequent causes are shown." } }
        @for group in &groups { (card(visitor, group, which, now_ms)) }
        (events)
    })
}

fn card(visitor: &Visitor, group: &FailureGroup, which: &FailuresQuery, now_ms: i64) -> Markup {
    let times = || group.events.iter().map(|event| event.failed_at);
    let (first_at, last_at) = (
        times().min().unwrap_or(now_ms),
        times().max().unwrap_or(now_ms),
    );
    let (period, label) = match now_ms - first_at {
        age if age < 59 * MINUTE_MS => (Period::Hour, "last hour"),
        age if age < 23 * HOUR_MS => (Period::Day, "last day"),
        _ => (Period::Week, "last week"),
    };
    let chart = Chart::new(period, now_ms).layer(
        "failed",
        "bad",
        times().map(|at_ms| Bucket::new(1, at_ms, at_ms)),
    );
    let retryable: Vec<i64> = group
        .events
        .iter()
        .filter(|event| event.can_retry && !event.is_overtaken)
        .map(|event| event.seq)
        .collect();
    let overtaken = group
        .events
        .iter()
        .filter(|event| event.is_overtaken)
        .count();
    let unusable = group.events.len() - retryable.len() - overtaken;
    let cause = match (group.detail, Reason::from_code(&group.reason)) {
        (Some(detail), _) => detail.sentence(),
        (None, Some(reason)) => reason.sentence(),
        (None, None) => &group.reason,
    };
    html! {
        section.card {
            div.heading {
                span { strong { a href=(group_page(group, which, "")) { (counted(group.events.len(), "event")) } " of " (group.source) } ": " (cause) }
                span.about.nowrap { (chart.small(&format!("Failures in the {label}"))) (label) }
            }
            @if let Some(sample) = &group.sample { pre { (sample) } }
            div.heading {
                span.about { "First " (at(first_at)) ", last " (at(last_at)) ". " a href={ "/events/" (group.sample_seq) } { "Open the sample" } }
                (form_for_events(visitor, &retryable))
            }
            @if let Some(note) = overtaken_note(overtaken) { p.about { (note) } }
            @if unusable > 0 { p.about { (unusable) " cannot be retried here: the body is no longer stored, or it was unusable on arrival. Correct the source, then retry such an event on its own page." } }
        }
    }
}

fn group_page(group: &FailureGroup, which: &FailuresQuery, before: &str) -> String {
    url(
        "/failures",
        [
            ("source", &*which.source),
            ("like", &*group.sample_seq.to_string()),
            ("before", before),
        ],
    )
}

/// Renders a page of a group's events.
async fn events(admin: &Admin, group: &FailureGroup, which: &FailuresQuery) -> PageResult {
    let before = which.before.unwrap_or(i64::MAX);
    let older: Vec<i64> = group
        .events
        .iter()
        .rev()
        .map(|event| event.seq)
        .filter(|seq| *seq < before)
        .collect();
    let seqs = older.iter().copied().take(PAGE_LEN).collect();
    let (events, read_len) = admin.store.read(ReadEvents { seqs }).await?;
    let rows = event_rows(admin, Vec::from_iter(events.iter().map(|event| &event.row))).await?;
    Ok(html! {
        (table("Newest first", &EVENT_HEAD, &rows))
        @if let Some(next) = older.get(read_len) {
            p { a.button rel="next" href=(group_page(group, which, &(next + 1).to_string())) { "Older events" } }
        }
    })
}
