//! Destinations, replays, sources, other content under known ids, and the record of what people did.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::reason::ReplayStatus;
use sekali::store::{ListActs, ListReplays, ListVariants, ReplayRow};

use super::parts::{at, button, form_key, part, status, table, text, why};
use super::{answered, done, query, shown};
use crate::admin::Admin;
use crate::admin::acts::{Actor, ReplayTarget};
use crate::admin::api::replay_step;
use crate::admin::input::{Which, read};
use crate::admin::people::Visitor;
use crate::admin::problem::Problem;
use crate::cli::output::or_dash;

/// How many lines of the record a page has.
const ACTS: i64 = 100;
/// How many events a second are replayed unless somebody says otherwise.
const PER_SECOND: i64 = 200;

pub(super) async fn destinations(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Destinations", async |visitor| {
        let rows = admin.destinations().await?.into_iter().map(|one| {
            let action = |act: &str| format!("/destinations/{}/{act}", part(&one.id));
            let stands = match one.paused_at {
                Some(since) => html! { (status("paused")) " since " (at(since)) " " (one.paused_because.as_deref().unwrap_or_default()) },
                None => status("running"),
            };
            let (act, verb) = match one.paused_at {
                Some(_) => ("resume", "Resume"),
                None => ("pause", "Pause"),
            };
            vec![
                text(&one.id),
                stands,
                text(one.depth.pending),
                text(one.depth.dead_letters),
                html! {
                    (button(visitor, &action(act), verb))
                    (button(visitor, &action("test"), "Send a test"))
                    @if one.depth.dead_letters > 0 { (button(visitor, &action("redrive"), "Send dead letters again")) }
                },
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Destinations" }
            (table("Where events are handed on to", &["Destination", "Stands", "Waiting", "Dead letters", ""], &rows))
        })
    })
    .await
}

pub(super) async fn test_destination(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    answered(&admin, request, "Destinations", async |form| {
        // Whoever has the page loaded again wants another try, not the answer of the last one.
        let by = Actor {
            request: None,
            ..form.by()
        };
        let trial = admin.try_out(&by, &id).await?;
        Ok(html! {
            h1 { "Destinations" }
            p role="status" { (trial.sentence(&id)) }
            p { a href="/destinations" { "Back to all of them" } }
        })
    })
    .await
}

pub(super) async fn change_destination(
    State(admin): State<Arc<Admin>>,
    Path((id, act)): Path<(String, String)>,
    request: Request,
) -> Response {
    done(&admin, request, async |form| {
        let by = form.by();
        match act.as_str() {
            "pause" => admin.pause(&by, &id).await?,
            "resume" => admin.resume(&by, &id).await?,
            "redrive" => drop(admin.redrive_messages(&by, &id).await?),
            _ => return Err(Problem::not_found("act", &act)),
        }
        Ok("/destinations".to_owned())
    })
    .await
}

pub(super) async fn replays(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Replays", async |visitor| {
        let fields = query(&request);
        let which: Which = read(fields.clone())?;
        let chosen = if visitor.is_operator() && !fields.is_empty() {
Some(admin.count(&which).await?)} else {
None};
        let list = ListReplays {
            status: None,
            limit: 50,
        };
        let found = admin.store.read(list).await?;
        let rows: Vec<_> = found.iter().map(|replay| row(visitor, replay)).collect();
        Ok(html! {
            h1 { "Replays" }
            // To count takes a while, and once is enough.
            div data-refresh=[chosen.is_none().then_some("3")] {
                (table("Newest first", &["Replay", "Stands", "Looked at", "Replayed", "Passed over", "By", "Why", "Began", ""], &rows))
            }
            @if visitor.is_operator() {
                (choose(&admin, &which))
                @if let Some(count) = chosen { (start(&admin, visitor, &which, count)) }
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
        html! { @for (step, verb) in steps { (button(visitor, &format!("/replays/{}/{step}", part(&replay.id)), verb)) } },
    ]
}

/// Asks which events a replay is about.
fn choose(admin: &Admin, which: &Which) -> Markup {
    html! {
        form.filters method="get" action="/replays" {
            h2 { "A new replay" }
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
            button { "How many are that?" }
        }
    }
}

/// Starts it, once it is known how many events it is about.
fn start(admin: &Admin, visitor: &Visitor, which: &Which, count: usize) -> Markup {
    let kept = [
        ("source", &which.source),
        ("type", &which.event_type),
        ("since", &which.since),
        ("until", &which.until),
    ];
    html! {
        form method="post" action="/replays" {
            p { strong { (count) } " events are chosen." }
            (form_key(visitor))
            @for (name, value) in kept {
                @if let Some(value) = value { input type="hidden" name=(name) value=(value); }
            }
            label for="destination" { "What is done" }
            select #destination name="destination" {
                option value="" { "They are applied again" }
                @for one in &admin.config.destination { option value=(one.id) { "They are handed on to " (one.id) } }
            }
            label { input type="checkbox" name="force" value="true"; " also those that are finished" }
            (why("why", true))
            button disabled[count == 0] { "Start" }
        }
    }
}

pub(super) async fn start_replay(State(admin): State<Arc<Admin>>, request: Request) -> Response {
    done(&admin, request, async |form| {
        let own = ["source", "type", "since", "until"];
        let fields = form.fields.clone().into_iter();
        let which: Which = read(fields.filter(|(name, _)| own.contains(&name.as_str())))?;
        let again = ReplayTarget {
            destination: form.get("destination"),
            force: form.get("force").is_some(),
            per_second: PER_SECOND,
        };
        admin.replay(&form.by(), &which, again).await?;
        Ok("/replays".to_owned())
    })
    .await
}

pub(super) async fn change_replay(
    State(admin): State<Arc<Admin>>,
    Path((id, step)): Path<(String, String)>,
    request: Request,
) -> Response {
    done(&admin, request, async |form| {
        admin
            .change_replay(&form.by(), &id, replay_step(&step)?)
            .await?;
        Ok("/replays".to_owned())
    })
    .await
}

pub(super) async fn sources(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Sources", async |_| {
        let rows = admin.sources().into_iter().map(|source| {
            vec![
                html! { a href={ "/events?source=" (part(&source.id)) } { (source.id) } },
                text(or_dash(source.path.as_deref())),
                text(or_dash(source.preset.as_deref())),
                match (source.is_signed, &source.path) {
                    (_, None) => text("told by the receiver itself"),
                    (true, _) => text("signed"),
                    (false, _) => html! { span.status.bad { "not signed: anybody can send" } },
                },
                text(source.secrets.join(", ")),
                text(source.effects.join(", ")),
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Sources" }
            (table("Who sends", &["Source", "Address", "Preset", "Signature", "Secrets", "What its events do"], &rows))
        })
    })
    .await
}

pub(super) async fn variants(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Variants", async |_| {
        let list = ListVariants {
            before: None,
            limit: ACTS,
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
            p { "Known ids that came again with other content. The first one counts; the event's page shows what differs, and asks what to do." }
            (table("Nobody decided about these yet", &["Event", "Source", "Came", "Last"], &rows))
        })
    })
    .await
}

pub(super) async fn audit(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Record", async |_| {
        let before = query(&request).into_iter().find(|(name, _)| name == "before");
        let list = ListActs {
            before: before.and_then(|(_, number)| number.parse().ok()),
            limit: ACTS,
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
        let next = acts.last().filter(|_| rows.len() as i64 == ACTS);
        Ok(html! {
            h1 { "Record" }
            (table("What people did, newest first", &["When", "Who", "What", "To what", "Why"], &rows))
            @if let Some(next) = next { p { a rel="next" href={ "/audit?before=" (next.id) } { "Older ones" } } }
        })
    })
    .await
}
