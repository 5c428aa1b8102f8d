//! The destinations and their messages.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::store::PausedRow;
use sekali_model::reason::Status;
use sekali_model::text::{duration, or_dash, url_encode};
use sekali_status::handlers::ApplicationId;
use sekali_status::health::{Health, unreachable_since};
use sekali_status::reports::{
    DestinationAttempts, QueueDepth, ReadDestinationAttempts, RetryBounds, Retryable,
};
use sekali_status::watch::traffic::Series;
use serde::Deserialize;

use super::chart::{Chart, ChartPeriod};
use super::components::{at, at_or_dash, button, facts, status, table, text};
use super::handler::{
    PageResult, query, render_with_health, submit_and_redirect, submit_and_render,
};
use super::retry::outcome_page;
use crate::auth::Visitor;
use crate::input::read;
use crate::problem::Problem;
use crate::state::ConsoleState;

mod handlers;
mod messages;

#[derive(Default, Deserialize)]
#[serde(default)]
struct DestinationQuery {
    /// The default is the period that fits the backlog.
    period: Option<ChartPeriod>,
    status: Option<Status>,
    cursor: Option<i64>,
}

/// The facts about a destination that both the list and the destination's page show.
struct DestinationSummary<'s> {
    id: &'s str,
    /// Whether it is no longer configured.
    is_retired: bool,
    health: &'s Health,
    depth: QueueDepth,
    paused: Option<&'s PausedRow>,
    attempts: DestinationAttempts,
}

impl<'s> DestinationSummary<'s> {
    async fn read(
        console: &ConsoleState,
        visitor: &Visitor,
        health: &'s Health,
        id: &'s str,
    ) -> Result<Self, Problem> {
        let mut attempts = console.store.read(ReadDestinationAttempts::new(id)).await?;
        let errors = vec![(attempts.error_event_seq, &mut attempts.error)];
        let audience = console.audience(&visitor.person);
        audience.redact_errors(errors, &console.store).await?;
        // The cause is in Sekali's own words, so a viewer gets it in place of the error.
        if let Some(cause) = health.causes.get(id).filter(|_| !audience.sees_content) {
            attempts.error = Some(cause.to_string());
        }
        Ok(Self {
            id,
            is_retired: console.expect_destination(id).is_err(),
            health,
            depth: health
                .facts
                .depth
                .destinations
                .get(id)
                .cloned()
                .unwrap_or_default(),
            paused: health.facts.paused.iter().find(|row| row.id == id),
            attempts,
        })
    }

    fn state(&self) -> Markup {
        let traffic = &self.health.facts.traffic;
        let outage = match self.health.causes.get(self.id) {
            Some(cause) if !cause.is_unreachable() => "unavailable",
            _ => "unreachable",
        };
        html! {
            @if self.is_retired { (status("not_configured")) }
            @else if let Some(paused) = self.paused { (status("paused")) " " span.about { (at(paused.paused_at)) } }
            @else if let Some(since) = unreachable_since(traffic, self.id) { (status(outage)) " " span.about.nowrap { "for " (duration(traffic.now_ms - since)) } }
            @else if self.has_problem() { (status("needs_attention")) }
            @else if traffic.last_at(Series::Reached, self.id).is_some() { (status("reachable")) }
            @else { (status("nothing_sent_yet")) }
        }
    }

    fn has_problem(&self) -> bool {
        let mut problems = self.health.problems.iter();
        problems.any(|problem| !problem.kind.is_about_source() && problem.subject == self.id)
    }

    fn last_error(&self) -> Markup {
        html! { @if let Some(error) = &self.attempts.error { div.prose { (error) " " span.about { (at(self.attempts.error_at)) } } } }
    }

    fn next_try(&self) -> Markup {
        let traffic = &self.health.facts.traffic;
        match self.attempts.next_at {
            None => text("-"),
            Some(_) if self.paused.is_some() => text("when resumed"),
            Some(due_at) if due_at > traffic.now_ms => at(due_at),
            // Each node has its own circuit breaker, whose longest pause is a minute.
            Some(_) if unreachable_since(traffic, self.id).is_some() => text("within a minute"),
            Some(_) => text("now"),
        }
    }

    fn backlog(&self, period: ChartPeriod) -> Chart {
        let traffic = &self.health.facts.traffic;
        Chart::new(period, traffic.now_ms).layer(
            "waiting",
            "accent",
            traffic.buckets(Series::Backlog, self.id, period.bar_ms()),
        )
    }

    fn buttons(&self, visitor: &Visitor) -> Markup {
        if self.is_retired {
            return html! {};
        }
        let (act, verb) = if self.paused.is_some() {
            ("resume", "Resume")
        } else {
            ("pause", "Pause")
        };
        html! {
            (button(visitor, &format!("{}/{act}", page(self.id)), verb))
            (button(visitor, &format!("{}/test", page(self.id)), "Send a test"))
        }
    }

    fn row(&self, visitor: &Visitor) -> Vec<Markup> {
        let dead = self.depth.dead_letters;
        vec![
            self.state(),
            html! { a href=(page(self.id)) { strong { (self.id) } } },
            html! { span.nowrap { (self.backlog(ChartPeriod::Day).small("Backlog in the last day")) (self.depth.pending) } },
            html! { @if dead > 0 { a.problem href={ (page(self.id)) "?status=dead_letter" } { strong { (dead) } } } @else { "0" } },
            self.last_error(),
            self.next_try(),
            html! { span.nowrap { (self.buttons(visitor)) } },
        ]
    }
}

fn page(id: &str) -> String {
    format!("/destinations/{}", url_encode(id))
}

/// Renders the configured destinations, and those that are no longer configured but still have
/// messages.
pub(super) async fn list(console: &ConsoleState, visitor: &Visitor, health: &Health) -> PageResult {
    let configured = console
        .destinations
        .iter()
        .map(|destination| &*destination.id);
    let retired = health.facts.depth.destinations.keys().map(String::as_str);
    let retired = retired.filter(|id| console.expect_destination(id).is_err());

    let mut rows = Vec::new();
    for id in Vec::from_iter(configured.chain(retired)) {
        rows.push(
            DestinationSummary::read(console, visitor, health, id)
                .await?
                .row(visitor),
        );
    }

    let mut head = vec![
        "Status",
        "Destination",
        "Waiting messages",
        "Dead letters",
        "Last error",
        "Next try",
    ];
    head.extend(visitor.is_operator().then_some("Actions"));
    Ok(table("Destinations", &head, &rows))
}

pub(super) async fn destinations(
    State(console): State<Arc<ConsoleState>>,
    request: Parts,
) -> Response {
    render_with_health(
        &console,
        &request,
        "Destinations",
        async |visitor, health| render_destinations(&console, visitor, health).await,
    )
    .await
}

async fn render_destinations(
    console: &ConsoleState,
    visitor: &Visitor,
    health: &Health,
) -> PageResult {
    let list = list(console, visitor, health).await?;
    Ok(html! {
        h1 { "Destinations" }
        div data-refresh="5" { (list) }
        @if console.destinations.is_empty() {
            p.about { "A destination is an application, a URL or a broker to which Sekali sends events. Add one to the config file, with " code { "[[destination]]" } "." }
        }
        div #handlers data-refresh="5" { @for overview in &health.facts.handlers { (handlers::tables(overview)) } }
    })
}

pub(super) async fn show(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
    request: Parts,
) -> Response {
    render_with_health(
        &console,
        &request,
        "Destinations",
        async |visitor, health| render_destination(&console, &request, visitor, health, &id).await,
    )
    .await
}

async fn render_destination(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    health: &Health,
    id: &str,
) -> PageResult {
    // A destination that is no longer configured keeps its page while it has messages.
    let is_retired = console.expect_destination(id).is_err();
    if is_retired && !health.facts.depth.destinations.contains_key(id) {
        return Err(Problem::not_found("destination", id).into());
    }

    let which: DestinationQuery = read(query(request))?;
    let summary = DestinationSummary::read(console, visitor, health, id).await?;
    let messages = messages::list(console, visitor, id, &summary.depth, &which).await?;

    let traffic = &health.facts.traffic;
    let fitting = ChartPeriod::fitting(traffic.first_at(Series::Backlog, id), traffic.now_ms);
    let period = which.period.unwrap_or(fitting);

    let known = [
        ("Status", summary.state()),
        (
            "Paused because",
            text(or_dash(
                summary.paused.and_then(|row| row.reason.as_deref()),
            )),
        ),
        ("Waiting", text(summary.depth.pending)),
        ("Dead letters", text(summary.depth.dead_letters)),
        (
            "Last answer",
            at_or_dash(traffic.last_at(Series::Reached, id)),
        ),
        ("Last error", summary.last_error()),
        ("Next try", summary.next_try()),
    ];

    Ok(html! {
        div #destination .heading data-refresh="5" { h1 { (id) } (summary.buttons(visitor)) }
        @if is_retired { p.problem { "This destination is no longer configured. Configure it again before you retry its messages." } }
        div.columns data-refresh="5" {
            section.card { (facts(&known)) }
            section.card {
                div.heading { h2 { "Backlog" } (period.tabs(&page(id), &[("status", which.status.map_or("", Status::code))])) }
                (summary.backlog(period).large("Most messages at once", |_, _| None))
            }
        }
        div #of-destination data-refresh="5" {
            @for overview in health.facts.handlers.iter().filter(|one| one.id == ApplicationId::of_destination(id)) { (handlers::tables(overview)) }
            (messages)
        }
    })
}

pub(super) async fn test_destination(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    submit_and_render(&console, request, "Destinations", async |form| {
        // Reloading the page should send another test, not repeat the stored result.
        let actor = form.actor().with_request(None);
        let result = console.send_test(&actor, &id).await?;
        Ok(html! {
            h1 { "Destinations" }
            p role="status" { (result.sentence(&id)) }
            p { a href="/destinations" { "Back to destinations" } }
        })
    })
    .await
}

pub(super) async fn change_destination(
    State(console): State<Arc<ConsoleState>>,
    Path((id, act)): Path<(String, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let actor = form.actor();
        match act.as_str() {
            "pause" => console.pause(&actor, &id).await?,
            "resume" => console.resume(&actor, &id).await?,
            "redrive" | "try" => {
                let state = if act == "try" {
                    Status::Failed
                } else {
                    Status::DeadLetter
                };
                let bounds: RetryBounds = read(form.fields.clone())?;
                let receipt = console
                    .retry_matching(&actor, Retryable::Messages(id.clone(), state), bounds)
                    .await?;
                return Ok(outcome_page(&receipt));
            }
            _ => return Err(Problem::not_found("action", &act)),
        }
        Ok(page(&id))
    })
    .await
}
