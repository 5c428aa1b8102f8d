//! The replays, and the form that starts one.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::store::{ListReplays, ReplayRow, ReplayScope};
use sekali_model::reason::ReplayStatus;
use sekali_model::text::{counted, or_dash, time, url_encode};
use sekali_repair::actions;
use sekali_status::reports::ReplayPreview;
use sekali_status::reports::replays::ShowReplay;
use serde::Deserialize;

use super::components::{at, at_or_dash, button, facts, form_key, table, text, why};
use super::effect_choice::{chosen_effects, confirm_repeats, effect_fields};
use super::handler::{
    PageError, PageResult, query, render_page, submit_and_redirect, submit_or_ask,
};
use super::outcome::{ActionProgress, ActionStage};
use super::retry::hidden_fields;
use crate::auth::Visitor;
use crate::input::{EventQuery, read};
use crate::problem::Problem;
use crate::replays::{ReplayRequest, replay_step};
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
    /// The sequence number at which the count ended.
    /// Events that arrive after the count are not replayed.
    before: Option<i64>,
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
    let top = html! { h1 { "Replays" } p { "A replay runs the effects that you choose for finished events, or sends them to a destination again. Failed events are retried under " a href="/failures" { "Failures" } "." } @if visitor.is_operator() { (filter_form(console, &which)) } };

    let is_counting = visitor.is_operator() && which.source.is_some();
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
    let mut rows = Vec::new();
    for replay in &found {
        rows.push(row(replay, &progress(console, replay).await?));
    }
    Ok(html! {
        (top) (start)
        // Counting is slow, so a refresh asks for the page without it.
        div #replays data-refresh="3" data-from="/replays" {
            (table("Newest first", &["Status", "Replay", "Action", "Outcome", "Left out", "Started by", "Reason", "Started"], &rows))
        }
    })
}

async fn progress<'r>(
    console: &ConsoleState,
    replay: &'r ReplayRow,
) -> Result<ActionProgress<'r>, Problem> {
    let mut counter = console.counter(&replay.id).lock_owned().await;
    Ok(ActionProgress {
        outcome: counter.of_replay(&console.store, replay).await?,
        stage: match replay.status {
            ReplayStatus::Running => ActionStage::Queueing,
            ReplayStatus::Paused => ActionStage::Paused,
            ReplayStatus::Done => ActionStage::Queued,
            ReplayStatus::Cancelled => ActionStage::Cancelled,
        },
        total: replay.total - replay.passed_over,
        destination: replay.destination.as_deref(),
    })
}

fn row(replay: &ReplayRow, progress: &ActionProgress<'_>) -> Vec<Markup> {
    vec![
        progress.badge(),
        html! { a.id href=(page(&replay.id)) { (replay.id) } },
        action(replay),
        text(&progress.outcome),
        text(replay.passed_over),
        text(&replay.started_by),
        text(&replay.reason),
        at(replay.started_at),
    ]
}

fn action(replay: &ReplayRow) -> Markup {
    html! {
        @match replay.scope() {
            ReplayScope::Destination(to) => { "Deliver to " (to) },
            ReplayScope::Effects(names) => { "Run " (names.join(", ")) },
            ReplayScope::AllEffects => "Run all effects",
            ReplayScope::IgnoredLive => "Apply ignored live events",
            ReplayScope::Failed => "Retry failed events",
        }
    }
}

pub(super) async fn show(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
    request: Parts,
) -> Response {
    render_page(&console, &request, "Replays", async |visitor| {
        render_replay(&console, visitor, &id).await
    })
    .await
}

async fn render_replay(console: &ConsoleState, visitor: &Visitor, id: &str) -> PageResult {
    let replay = console.store.read(ShowReplay::new(id)).await?;
    let progress = progress(console, &replay).await?;

    let steps: &[(&str, &str)] = match replay.status {
        ReplayStatus::Running => &[("pause", "Pause"), ("cancel", "Cancel")],
        ReplayStatus::Paused => &[("resume", "Resume"), ("cancel", "Cancel")],
        ReplayStatus::Cancelled | ReplayStatus::Done => &[],
    };
    let known = [
        ("Action", action(&replay)),
        ("Source", text(or_dash(replay.filter.source.as_deref()))),
        ("Type", text(or_dash(replay.filter.event_type.as_deref()))),
        ("Queued", text(replay.replayed)),
        ("Left out", text(replay.passed_over)),
        (
            "Started",
            html! { (at(replay.started_at)) " by " (replay.started_by) },
        ),
        ("Reason", text(&replay.reason)),
        ("Ended", at_or_dash(replay.ended_at)),
    ];

    Ok(html! {
        div data-refresh=[progress.refresh_seconds()] {
            div.heading {
                h1 { "Replay " (id) }
                @for (step, verb) in steps { (button(visitor, &format!("{}/{step}", page(id)), verb)) }
            }
            (progress.card())
            @if replay.force && progress.outcome.failed > 0 {
                p.about { "If an effect failed for a finished event, that event is as it was before. Correct the cause, and replay it from its page." }
            }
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
                    option value="" { "Run effects" }
                    @for to in &console.destinations {
                        option value=(&*to.id) selected[which.destination.as_deref() == Some(&*to.id)] { "Deliver to " (&*to.id) }
                    }
                }
            }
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
    let scope = match to {
        Some(to) => ReplayScope::Destination(to.to_owned()),
        None => console.every_effect(filter.source.as_deref()),
    };
    let preview =
        ReplayPreview::of_filter(&console.store, &console.sources, &filter, &scope, i64::MAX)
            .await?;

    // An age such as "2h" would select other events by the time the form is sent.
    let (since, until) = (filter.since_ms.map(time), filter.until_ms.map(time));
    let kept = [
        ("source", &which.source),
        ("type", &which.event_type),
        ("since", &since),
        ("until", &until),
        ("destination", &which.destination),
    ];

    Ok(html! {
        section.card {
            h2 {
                (counted(preview.replayed, "event"))
                @if let Some(to) = to { " will be delivered to " (to) " again" } @else { " can be replayed" }
            }
            @for omission in preview.omissions() { p.about { "Left out: " (omission) "." } }
            @if preview.replayed > 0 {
                form.inline method="post" action="/replays" {
                    (form_key(visitor)) (hidden_fields(&kept))
                    input type="hidden" name="before" value=(preview.end_seq);
                    @if to.is_none() { (effect_fields(&preview)) }
                    (why("why", true))
                    button.primary { "Replay" }
                }
            }
        }
    })
}

pub(super) async fn start_replay(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    submit_or_ask(&console, request, async |form| {
        let which: ReplayFields = read(form.fields.clone())?;
        let filter = which.events().filter()?;
        let scope = match which.destination {
            Some(to) => ReplayScope::Destination(to),
            None => ReplayScope::Effects(chosen_effects(form)?),
        };

        let (store, sources) = (&console.store, &console.sources);
        let end_seq = which.before.unwrap_or(i64::MAX);
        let preview = ReplayPreview::of_filter(store, sources, &filter, &scope, end_seq).await?;
        confirm_repeats(form, &preview, "/replays")?;

        let replay = ReplayRequest {
            filter,
            scope,
            may_repeat: preview.has_repeats(),
            per_second: PER_SECOND,
            total: preview.total(),
            end_seq: preview.end_seq,
        };
        Ok(page(&console.replay(&form.actor(), replay).await?))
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
