//! The pages for destinations, replays, sources, variants and the audit log.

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

/// The number of audit entries or variants on a page.
const PAGE_LEN: i64 = 100;
/// The rate of a replay started from the console, in events per second.
const PER_SECOND: i64 = 200;

pub(super) async fn destinations(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Destinations", async |visitor| {
        let rows = admin.destinations().await?.into_iter().map(|destination| {
            let action = |act: &str| format!("/destinations/{}/{act}", url_encode(&destination.id));
            let state = match destination.paused_at {
                Some(since) => html! { (status("paused")) " since " (at(since)) " " (destination.paused_because.as_deref().unwrap_or_default()) },
                None => status("running"),
            };
            let (act, verb) = match destination.paused_at {
                Some(_) => ("resume", "Resume"),
                None => ("pause", "Pause"),
            };
            vec![
                text(&destination.id),
                state,
                text(destination.depth.pending),
                text(destination.depth.dead_letters),
                html! {
                    (button(visitor, &action(act), verb))
                    (button(visitor, &action("test"), "Send a test"))
                    @if destination.depth.dead_letters > 0 { (button(visitor, &action("redrive"), "Retry dead letters")) }
                },
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Destinations" }
            (table("Configured destinations", &["Destination", "Status", "Waiting", "Dead letters", ""], &rows))
        })
    })
    .await
}

pub(super) async fn test_destination(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    submit_and_render(&admin, request, "Destinations", async |form| {
        // Reloading the page should send another test, not repeat the stored result.
        let actor = Actor {
            request: None,
            ..form.actor()
        };
        let result = admin.try_out(&actor, &id).await?;
        Ok(html! {
            h1 { "Destinations" }
            p role="status" { (result.sentence(&id)) }
            p { a href="/destinations" { "Back to destinations" } }
        })
    })
    .await
}

pub(super) async fn change_destination(
    State(admin): State<Arc<Admin>>,
    Path((id, act)): Path<(String, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&admin, request, async |form| {
        let actor = form.actor();
        match act.as_str() {
            "pause" => admin.pause(&actor, &id).await?,
            "resume" => admin.resume(&actor, &id).await?,
            "redrive" => drop(admin.redrive_messages(&actor, &id).await?),
            _ => return Err(Problem::not_found("action", &act)),
        }
        Ok("/destinations".to_owned())
    })
    .await
}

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

pub(super) async fn sources(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Sources", async |_| {
        let rows = admin.sources().into_iter().map(|source| {
            vec![
                html! { a href={ "/events?source=" (url_encode(&source.id)) } { (source.id) } },
                text(or_dash(source.path.as_deref())),
                text(or_dash(source.preset.as_deref())),
                match (source.is_signed, &source.path) {
                    (_, None) => text("built-in source"),
                    (true, _) => text("signed"),
                    (false, _) => html! { span.status.bad { "not signed: anyone can send events" } },
                },
                text(source.secrets.join(", ")),
                text(source.effects.join(", ")),
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Sources" }
            (table("Configured sources", &["Source", "Path", "Preset", "Signature", "Secrets", "Effects"], &rows))
        })
    })
    .await
}

pub(super) async fn variants(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Variants", async |_| {
        let list = ListVariants {
            before: None,
            limit: PAGE_LEN,
        };
        let open = admin.store.read(list).await?;
        let rows = open.iter().map(|variant| {
            vec![
                html! { a href={ "/events/" (variant.event_seq) "?body" } { (variant.event_id) } },
                text(&variant.source),
                text(variant.seen),
                at(variant.last_at),
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Variants" }
            p { "A variant has a known event id but different content. Only the original is applied. Open an event to see the differences and to accept or dismiss its variant." }
            (table("Not reviewed yet", &["Event", "Source", "Times received", "Last received"], &rows))
        })
    })
    .await
}

pub(super) async fn audit(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Audit log", async |_| {
        let before = query(&request).into_iter().find(|(name, _)| name == "before");
        let list = ListActs {
            before: before.and_then(|(_, number)| number.parse().ok()),
            limit: PAGE_LEN,
        };
        let acts = admin.store.read(list).await?;
        let rows = acts.iter().map(|act| {
            vec![
                at(act.at),
                text(format!("{} ({})", act.who, act.role)),
                text(&act.action),
                text(&act.subject),
                text(or_dash(act.why.as_deref())),
            ]
        });
        let rows: Vec<_> = rows.collect();
        let next = acts.last().filter(|_| rows.len() as i64 == PAGE_LEN);
        Ok(html! {
            h1 { "Audit log" }
            (table("User actions, newest first", &["Time", "User", "Action", "Subject", "Reason"], &rows))
            @if let Some(next) = next { p { a rel="next" href={ "/audit?before=" (next.id) } { "Older entries" } } }
        })
    })
    .await
}
