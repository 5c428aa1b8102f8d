//! The replays, and the form that starts one.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::reason::ReplayStatus;
use sekali::store::{ListActs, ListReplays, ListVariants, ReplayRow};

use super::components::{at, button, form_key, status, table, text, url_encode, why};
use super::handler::{query, render_page, submit_and_redirect, submit_and_render};
use crate::admin::actor::Actor;
use crate::admin::auth::Visitor;
use crate::admin::input::{EventQuery, read};
use crate::admin::problem::Problem;
use crate::admin::replays::{ReplayTarget, replay_step};
use crate::admin::state::Admin;
use crate::format::or_dash;

/// The rate of a replay started from the console, in events per second.
const PER_SECOND: i64 = 200;

pub(super) async fn replays(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Replays", async |visitor| {
        let mut fields = query(&request);
        // The form that starts the replay passes on only these, and the count must be of the same events.
        fields.retain(|(name, _)| ["source", "type", "since", "until"].contains(&name.as_str()));
        let which: EventQuery = read(fields.clone())?;
        let chosen = if visitor.is_operator() && !fields.is_empty() {
            Some(admin.count(&which).await?)
        } else {
            None
        };
        let list = ListReplays {
            status: None,
            limit: 50,
        };
        let found = admin.store.read(list).await?;
        let rows: Vec<_> = found.iter().map(|replay| row(visitor, replay)).collect();
        Ok(html! {
            h1 { "Replays" }
            // Counting is slow, so a page with a count does not refresh itself.
            div data-refresh=[chosen.is_none().then_some("3")] {
                (table("Newest first", &["Replay", "Status", "Progress", "Replayed", "Skipped", "Started by", "Reason", "Started", ""], &rows))
            }
            @if visitor.is_operator() {
                (filter_form(&admin, &which))
                @if let Some(count) = chosen { (start_form(&admin, visitor, &which, count)) }
            }
        })
    })
    .await
}

fn row(visitor: &Visitor, replay: &ReplayRow) -> Vec<Markup> {
    let steps: &[(&str, &str)] = match replay.status {
        ReplayStatus::Running => &[("pause", "Pause"), ("cancel", "Cancel")],
        ReplayStatus::Paused => &[("resume", "Resume"), ("cancel", "Cancel")],
        ReplayStatus::Cancelled | ReplayStatus::Done => &[],
    };
    vec![
        text(&replay.id),
        status(replay.status.code()),
        html! { progress value=(replay.next_seq) max=(replay.end_seq.max(1)) { (replay.next_seq) } " #" (replay.next_seq) " of #" (replay.end_seq) },
        text(replay.replayed),
        text(replay.passed_over),
        text(&replay.started_by),
        text(&replay.reason),
        at(replay.started_at),
        html! { @for (step, verb) in steps { (button(visitor, &format!("/replays/{}/{step}", url_encode(&replay.id)), verb)) } },
    ]
}

/// Renders the form that selects the events of a replay.
fn filter_form(admin: &Admin, which: &EventQuery) -> Markup {
    html! {
        form.filters method="get" action="/replays" {
            h2 { "New replay" }
            span {
                label for="source" { "Source" }
                select #source name="source" required {
                    @for source in admin.sources.iter() {
                        option value=(source.id) selected[which.source.as_deref() == Some(&source.id)] { (source.id) }
                    }
                }
            }
            span { label for="type" { "Type" } input #type name="type" value=[which.event_type.as_deref()]; }
            span { label for="since" { "Since (2h, or a time)" } input #since name="since" value=[which.since.as_deref()]; }
            span { label for="until" { "Until" } input #until name="until" value=[which.until.as_deref()]; }
            button { "Count events" }
        }
    }
}

/// Renders the form that starts a replay of `count` events.
fn start_form(admin: &Admin, visitor: &Visitor, which: &EventQuery, count: usize) -> Markup {
    let kept = [
        ("source", &which.source),
        ("type", &which.event_type),
        ("since", &which.since),
        ("until", &which.until),
    ];
    html! {
        form method="post" action="/replays" {
            p { strong { (count) } " events match." }
            (form_key(visitor))
            @for (name, value) in kept {
                @if let Some(value) = value { input type="hidden" name=(name) value=(value); }
            }
            label for="destination" { "Action" }
            select #destination name="destination" {
                option value="" { "Apply again" }
                @for destination in &admin.config.destination { option value=(destination.id) { "Deliver to " (destination.id) } }
            }
            label { input type="checkbox" name="force" value="true"; " include finished events" }
            (why("why", true))
            button disabled[count == 0] { "Start" }
        }
    }
}

pub(super) async fn start_replay(State(admin): State<Arc<Admin>>, request: Request) -> Response {
    submit_and_redirect(&admin, request, async |form| {
        let own = ["source", "type", "since", "until"];
        let fields = form.fields.clone().into_iter();
        let which: EventQuery = read(fields.filter(|(name, _)| own.contains(&name.as_str())))?;
        let target = ReplayTarget {
            destination: form.get("destination"),
            force: form.get("force").is_some(),
            per_second: PER_SECOND,
        };
        admin.replay(&form.actor(), &which, target).await?;
        Ok("/replays".to_owned())
    })
    .await
}

pub(super) async fn change_replay(
    State(admin): State<Arc<Admin>>,
    Path((id, step)): Path<(String, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&admin, request, async |form| {
        admin
            .change_replay(&form.actor(), &id, replay_step(&step)?)
            .await?;
        Ok("/replays".to_owned())
    })
    .await
}

