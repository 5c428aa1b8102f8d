//! The replays, and the form that starts one.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::store::{ListReplays, ReplayRow};
use sekali_model::reason::ReplayStatus;
use sekali_model::text::{counted, or_dash, time, url_encode};
use sekali_repair::actions;
use sekali_status::reports::replays::ShowReplay;
use sekali_status::reports::{ReadReplayOutcome, ReplayPreview};
use serde::Deserialize;

use super::components::{at, at_or_dash, button, facts, form_key, status, table, text, url, why};
use super::handler::{PageError, PageResult, query, render_page, submit_and_redirect};
use super::retry::{hidden_fields, progress, refresh_seconds};
use crate::auth::Visitor;
use crate::input::{EventQuery, read};
use crate::problem::Problem;
use crate::replays::{ReplayTarget, replay_step};
use crate::state::ConsoleState;

/// The rate of a replay started from the console, in events per second.
const PER_SECOND: i64 = 200;

/// The fields of the forms that count and start a replay.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ReplayFields {
    source: Option<String>,
    #[serde(rename = "type")]
    event_type: Option<String>,
    since: Option<String>,
    until: Option<String>,
    destination: Option<String>,
    force: Option<String>,
    /// The sequence number at which the count ended.
    /// Events that arrive after the count are not replayed.
    before: Option<i64>,
    /// The number of events that were counted, for the progress bar.
    count: Option<i64>,
}

impl ReplayFields {
    fn events(&self) -> EventQuery {
        EventQuery {
            source: self.source.clone(),
            event_type: self.event_type.clone(),
            since: self.since.clone(),
            until: self.until.clone(),
            ..EventQuery::default()
        }
    }
}

fn page(id: &str) -> String {
    format!("/replays/{}", url_encode(id))
}

pub(super) async fn replays(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Replays", async |visitor| {
        render_replays(&console, &request, visitor).await
    })
    .await
}

async fn render_replays(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let which: ReplayFields = read(query(request))?;
    let top = html! { h1 { "Replays" } p { "A replay applies stored events again, or sends them to a destination again." } @if visitor.is_operator() { (filter_form(console, &which)) } };

    let is_counting = visitor.is_operator() && !query(request).is_empty();
    let start = if is_counting {
        match start_form(console, visitor, &which).await {
            Err(problem) if problem.status == StatusCode::BAD_REQUEST => {
                return Err(PageError::Input(
                    html! { (top) p.problem role="alert" { (problem.detail) } },
                ));
            }
            form => form?,
        }
    } else {
        html! {}
    };

    let found = console
        .store
        .read(ListReplays {
            status: None,
            limit: 50,
        })
        .await?;
    let rows: Vec<_> = found.iter().map(row).collect();
    Ok(html! {
        (top) (start)
        // Counting is slow, so a page with a count does not refresh itself.
        div data-refresh=[(!is_counting).then_some("3")] {
            (table("Newest first", &["Status", "Replay", "Action", "Queued", "Outcome", "Skipped", "Started by", "Reason", "Started"], &rows))
        }
    })
}

fn row(replay: &ReplayRow) -> Vec<Markup> {
    vec![
        status(replay.status.code()),
        html! { a.id href=(page(&replay.id)) { (replay.id) } },
        action(replay),
        text(replay.replayed),
        html! { a href=(page(&replay.id)) { "Show" } },
        text(replay.passed_over),
        text(&replay.started_by),
        text(&replay.reason),
        at(replay.started_at),
    ]
}

fn action(replay: &ReplayRow) -> Markup {
    html! { @if let Some(to) = &replay.destination { "Deliver to " (to) } @else { "Apply again" } }
}

pub(super) async fn show(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
    request: Parts,
) -> Response {
    render_page(&console, &request, "Replays", async |visitor| {
        render_replay(&console, &request, visitor, &id).await
    })
    .await
}

async fn render_replay(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    id: &str,
) -> PageResult {
    let fields: ReplayFields = read(query(request))?;
    // Read the outcome first. Once it is final the page stops refreshing, so the status must not be
    // older than the outcome.
    let outcome = console.store.read(ReadReplayOutcome::new(id)).await?;
    let replay = console.store.read(ShowReplay::new(id)).await?;

    let total = replay.ended_at.map(|_| replay.replayed).or(fields.count);
    let steps: &[(&str, &str)] = match replay.status {
        ReplayStatus::Running => &[("pause", "Pause"), ("cancel", "Cancel")],
        ReplayStatus::Paused => &[("resume", "Resume"), ("cancel", "Cancel")],
        ReplayStatus::Cancelled | ReplayStatus::Done => &[],
    };
    let known = [
        ("Status", status(replay.status.code())),
        ("Action", action(&replay)),
        ("Source", text(or_dash(replay.filter.source.as_deref()))),
        ("Type", text(or_dash(replay.filter.event_type.as_deref()))),
        ("Queued", text(replay.replayed)),
        ("Skipped", text(replay.passed_over)),
        (
            "Started",
            html! { (at(replay.started_at)) " by " (replay.started_by) },
        ),
        ("Reason", text(&replay.reason)),
        ("Ended", at_or_dash(replay.ended_at)),
    ];

    Ok(html! {
        div data-refresh=[refresh_seconds(&outcome)] {
            div.heading {
                h1 { "Replay " (id) }
                @for (step, verb) in steps { (button(visitor, &format!("{}/{step}", page(id)), verb)) }
            }
            (progress(&outcome, total, replay.destination.as_deref()))
            section.card { (facts(&known)) }
        }
    })
}

/// Renders the form that selects the events and the action, both of which the count depends on.
fn filter_form(console: &ConsoleState, which: &ReplayFields) -> Markup {
    html! {
        form.filters.card method="get" action="/replays" {
            h2 { "New replay" }
            span {
                label for="source" { "Source" }
                select #source name="source" required {
                    @for source in console.sources.iter() {
                        option value=(source.id) selected[which.source.as_deref() == Some(&source.id)] { (source.id) }
                    }
                }
            }
            span { label for="type" { "Type" } input #type name="type" value=[which.event_type.as_deref()]; }
            span { label for="since" { "Since (2h, or a time)" } input #since name="since" value=[which.since.as_deref()]; }
            span { label for="until" { "Until" } input #until name="until" value=[which.until.as_deref()]; }
            span {
                label for="destination" { "Action" }
                select #destination name="destination" {
                    option value="" { "Apply again" }
                    @for to in &console.destinations {
                        option value=(&*to.id) selected[which.destination.as_deref() == Some(&*to.id)] { "Deliver to " (&*to.id) }
                    }
                }
            }
            label { input type="checkbox" name="force" value="true" checked[which.force.is_some()]; " include finished events" }
            button { "Count events" }
        }
    }
}

/// Counts the events, and renders the form that replays them.
async fn start_form(
    console: &ConsoleState,
    visitor: &Visitor,
    which: &ReplayFields,
) -> Result<Markup, Problem> {
    let filter = which.events().filter()?;
    let to = which.destination.as_deref();
    let force = which.force.is_some();
    let preview = ReplayPreview::read(&console.store, &console.sources, &filter, to, force).await?;
    let count = (!preview.is_cut).then(|| preview.replayed.to_string());

    // An age such as "2h" would select other events by the time the form is sent.
    let (since, until) = (filter.since_ms.map(time), filter.until_ms.map(time));
    let kept = [
        ("source", &which.source),
        ("type", &which.event_type),
        ("since", &since),
        ("until", &until),
        ("destination", &which.destination),
        ("force", &which.force),
        ("count", &count),
    ];

    let why_skipped = match (to, force) {
        (Some(_), _) => "not applied, without a stored body, or not meant for this destination",
        (None, true) => "still waiting, unusable, or without a stored body",
        (None, false) => {
            "finished, still waiting, unusable, overtaken by a later event, or without a stored body"
        }
    };

    Ok(html! {
        section.card {
            h2 {
                @if preview.is_cut { "At least " }
                (counted(preview.replayed, "event")) " will be "
                @if let Some(to) = to { "delivered to " (to) } @else { "applied again" }
            }
            @if preview.is_cut { p.problem { "Counting took too long and stopped. Choose a shorter time for an exact count." } }
            @if preview.skipped > 0 { p.about { (counted(preview.skipped, "matching event")) " will be skipped: " (why_skipped) "." } }
            form.inline method="post" action="/replays" {
                (form_key(visitor)) (hidden_fields(&kept))
                input type="hidden" name="before" value=(preview.end_seq);
                (why("why", true))
                button.primary disabled[preview.replayed == 0 && !preview.is_cut] { "Replay " (count.as_deref().unwrap_or("all")) }
            }
        }
    })
}

pub(super) async fn start_replay(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let which: ReplayFields = read(form.fields.clone())?;
        let target = ReplayTarget {
            destination: which.destination.clone(),
            force: which.force.is_some(),
            per_second: PER_SECOND,
        };
        let id = console
            .replay_below(
                &form.actor(),
                &which.events(),
                target,
                which.before.unwrap_or(i64::MAX),
            )
            .await?;
        Ok(url(
            &page(&id),
            [("count", &*form.get("count").unwrap_or_default())],
        ))
    })
    .await
}

pub(super) async fn change_replay(
    State(console): State<Arc<ConsoleState>>,
    Path((id, step)): Path<(String, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        actions::change_replay(&console.store, &form.actor(), &id, replay_step(&step)?).await?;
        Ok(page(&id))
    })
    .await
}
