//! Events: lists with what can be done about them, and the story of one.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::store::{Story, VariantRow};
use sekali::{Reason, Status};

use super::parts::{
    EVENT_HEAD, at, entity_page, event_row, facts, form_key, part, status, table, text, why,
};
use super::{done, query, shown};
use crate::admin::Admin;
use crate::admin::input::{Which, read};
use crate::admin::people::Visitor;
use crate::admin::problem::Problem;
use crate::body;
use crate::cli::output::{or_dash, time, time_ns};
use crate::decision::columns_note;

/// How many values of two bodies are held against each other at most.
const MOST_DIFFERENCES: usize = 200;

pub(super) async fn list(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    shown(&admin, &request, "Events", async |visitor| {
        let fields = query(&request);
        let which: Which = read(fields.clone())?;
        let page = admin.events(&visitor.by(), &which).await?;
        let rows: Vec<_> = page.events.iter().map(event_row).collect();
        let older = page.next.map(|next| {
            let others = fields.iter().filter(|(name, value)| name != "before" && !value.is_empty()).map(|(name, value)| format!("{}={}&", part(name), part(value)));
            format!("/events?{}before={next}", others.collect::<String>())
        });
        let is_live = which.before.is_none() && which.text.is_none();
        Ok(html! {
            h1 { "Events" }
            (filters(&admin, &which))
            div data-refresh=[is_live.then_some("3")] {
                (table("Newest first", &EVENT_HEAD, &rows))
            }
            @if let Some(older) = older { p { a rel="next" href=(older) { "Older ones" } } }
            @if which.status.as_deref() == Some(Status::DeadLetter.code()) && which.text.is_none() && visitor.is_operator() {
                (redrive_form(visitor, &which))
            }
        })
    })
    .await
}

fn filters(admin: &Admin, which: &Which) -> Markup {
    let fields = [
        ("id", "Id starts with", &which.id),
        ("entity", "Entity", &which.entity),
        ("type", "Type", &which.event_type),
        ("reason", "Reason", &which.reason),
        ("since", "Since (2h, or a time)", &which.since),
        ("until", "Until", &which.until),
        ("text", "Text in the body", &which.text),
    ];
    html! {
        form.filters method="get" action="/events" {
            span {
                label for="source" { "Source" }
                select #source name="source" {
                    option value="" { "all" }
                    @for source in admin.sources.iter() {
                        option value=(source.id) selected[which.source.as_deref() == Some(&source.id)] { (source.id) }
                    }
                }
            }
            span {
                label for="status" { "Status" }
                select #status name="status" {
                    option value="" { "all" }
                    @for status in Status::ALL {
                        option value=(status.code()) selected[which.status.as_deref() == Some(status.code())] { (status.code()) }
                    }
                }
            }
            @for (name, label, value) in fields {
                span { label for=(name) { (label) } input id=(name) name=(name) value=[value.as_deref()]; }
            }
            button { "Show" }
        }
    }
}

fn redrive_form(visitor: &Visitor, which: &Which) -> Markup {
    let kept = [
        ("source", &which.source),
        ("id", &which.id),
        ("entity", &which.entity),
        ("type", &which.event_type),
        ("reason", &which.reason),
        ("since", &which.since),
        ("until", &which.until),
    ];
    html! {
        form method="post" action="/events/redrive" {
            h2 { "Try all of these again" }
            (form_key(visitor))
            @for (name, value) in kept {
                @if let Some(value) = value { input type="hidden" name=(name) value=(value); }
            }
            (why("why", false))
            button { "Redrive" }
        }
    }
}

pub(super) async fn redrive(State(admin): State<Arc<Admin>>, request: Request) -> Response {
    done(&admin, request, async |form| {
        let fields = form.fields.clone().into_iter();
        let which: Which = read(fields.filter(|(name, _)| name != "why"))?;
        admin.redrive_all(&form.by(), &which).await?;
        Ok("/events".to_owned())
    })
    .await
}

/// Does something to an event: `redrive`, `replay`, or `accept` and `dismiss` of other content under its id.
pub(super) async fn act(
    State(admin): State<Arc<Admin>>,
    Path((seq, act)): Path<(i64, String)>,
    request: Request,
) -> Response {
    done(&admin, request, async |form| {
        let by = form.by();
        let variant = form.get("variant").and_then(|number| number.parse().ok());
        let story = admin.story(&format!("#{seq}"), None).await?;
        match (act.as_str(), variant) {
            ("redrive", _) => admin.redrive_one(&by, seq, false).await?,
            ("replay", _) => admin.redrive_one(&by, seq, true).await?,
            ("accept", Some(variant)) => {
                let accepted = admin.accept(&by, &story, variant).await?;
                return Ok(format!("/events/{accepted}"));
            }
            ("dismiss", Some(variant)) => admin.dismiss(&by, &story, variant).await?,
            _ => return Err(Problem::not_found("act", &act)),
        }
        Ok(format!("/events/{seq}"))
    })
    .await
}

pub(super) async fn show(
    State(admin): State<Arc<Admin>>,
    Path(seq): Path<String>,
    request: Parts,
) -> Response {
    shown(&admin, &request, "Events", async |visitor| {
        let story = admin.story(&format!("#{seq}"), None).await?;
        let is_open = query(&request).iter().any(|(name, _)| name == "body");
        if is_open {
            let by = visitor.by();
            admin.note_look(&by, &story).await?;
        }
        Ok(html! {
            h1 { "Event " (story.event.event_id) }
            (told(&story))
            (brought(&admin, &story, is_open))
            (variants((&admin, visitor), &story, is_open))
            @if visitor.is_operator() { (again(visitor, &story)) }
        })
    })
    .await
}

fn told(story: &Story) -> Markup {
    let event = &story.event;
    let reason = event.reason.as_deref().and_then(Reason::from_code);
    let signature = match event.signature_valid {
        Some(true) => "valid",
        Some(false) => "wrong",
        None => "not asked for",
    };
    html! {
        p { (status(&event.status)) " " (reason.map_or("", Reason::sentence)) }
        (facts(&[
            ("Source", event.source.clone()),
            ("Type", event.event_type.clone()),
            ("Entity", format!("{} {}", event.entity_type, event.entity_id)),
            ("Version", or_dash(event.source_version)),
            ("Occurred", or_dash(event.occurred_at.map(time_ns))),
            ("Received", time(event.received_at)),
            ("Finished", or_dash(event.processed_at.map(time))),
            ("Next try", or_dash(event.next_attempt_at.map(time))),
            ("Signature", signature.to_owned()),
            ("Error", or_dash(event.error_message.as_deref())),
            ("Body", format!("sha256:{}", event.payload_hash)),
        ]))
        (table("Deliveries", &["Received", "Outcome", "Reason", "Answer", "From", "Took"], &deliveries(story)))
        (table("Attempts", &["Began", "Attempt", "Status", "Why", "Effects"], &attempts(story)))
        @if !story.messages.is_empty() {
            (table("Handed on", &["Destination", "Status", "Attempts", "Answer", "Why"], &messages(story)))
        }
        @if !event.entity_id.is_empty() {
            p { a href=(entity_page(&event.source, &event.scope, &event.entity_type, &event.entity_id)) { "All events of " (event.entity_id) } }
        }
    }
}

fn deliveries(story: &Story) -> Vec<Vec<Markup>> {
    let rows = story.deliveries.iter().map(|delivery| {
        vec![
            at(delivery.received_at),
            status(&delivery.outcome),
            text(or_dash(delivery.reason.as_deref())),
            text(delivery.http_status),
            text(or_dash(delivery.remote_address.as_deref())),
            text(format!("{} µs", delivery.duration_us)),
        ]
    });
    rows.collect()
}

fn attempts(story: &Story) -> Vec<Vec<Markup>> {
    let decided = |decisions: &serde_json::Value| {
        decisions
            .as_array()
            .into_iter()
            .flatten()
            .map(|decision| {
                let parts = ["effect", "decision", "reason"]
                    .map(|name| decision[name].as_str().unwrap_or_default());
                parts.join(" ").trim().to_owned() + &columns_note(decision)
            })
            .collect::<Vec<_>>()
            .join("; ")
    };
    let rows = story.attempts.iter().map(|attempt| {
        let who = match attempt.attempt {
            0 => "by a person".to_owned(),
            number => number.to_string(),
        };
        vec![
            at(attempt.started_at),
            text(who),
            status(&attempt.status),
            text(or_dash(attempt.message.clone().or(attempt.reason.clone()))),
            text(decided(&attempt.decisions)),
        ]
    });
    rows.collect()
}

fn messages(story: &Story) -> Vec<Vec<Markup>> {
    let rows = story.messages.iter().map(|message| {
        vec![
            text(&message.destination),
            status(&message.status),
            text(message.attempts),
            text(or_dash(message.http_status)),
            text(or_dash(message.message.clone().or(message.reason.clone()))),
        ]
    });
    rows.collect()
}

/// Shows what came, where somebody asked for it.
fn brought(admin: &Admin, story: &Story, is_open: bool) -> Markup {
    let private = &admin.settings.private;
    html! {
        h2 { "Body" }
        @match (&story.body, is_open) {
            (None, _) => p { "It is not kept any more." },
            (Some(_), false) => p { a href="?body" { "Show it" } " — the look is recorded." },
            (Some(body), true) => pre tabindex="0" { (body::shown(body, private)) },
        }
    }
}

/// Lists other content under the event's id, beside what differs.
fn variants((admin, visitor): (&Admin, &Visitor), story: &Story, is_open: bool) -> Markup {
    let differences = |variant: &VariantRow| {
        let (Some(one), Some(other)) = (&story.body, &variant.body) else {
            return Vec::new();
        };
        // A long body takes a moment, in which deliveries are answered as well.
        tokio::task::block_in_place(|| {
            body::differences([one, other], &admin.settings.private, MOST_DIFFERENCES)
        })
        .into_iter()
        .map(|row| row.map(text).to_vec())
        .collect()
    };
    let action = |act: &str| format!("/events/{}/{act}", story.event.seq);
    html! {
        @for variant in &story.variants {
            section {
                h2 { "Other content under this id" }
                p {
                    "Came " (variant.seen) " times, last " (at(variant.last_at)) "; "
                    (variant.decision.as_deref().unwrap_or("nobody decided about it yet"))
                }
                @if is_open {
                    (table("What differs", &["Place", "Applied", "Other"], &differences(variant)))
                }
                @if variant.decision.is_none() && visitor.is_operator() {
                    @for (act, verb) in [("accept", "Make it an event of its own"), ("dismiss", "Dismiss it")] {
                        form.inline method="post" action=(action(act)) {
                            (form_key(visitor))
                            input type="hidden" name="variant" value=(variant.id);
                            button { (verb) }
                        }
                    }
                }
            }
        }
    }
}

/// Offers another try.
fn again(visitor: &Visitor, story: &Story) -> Markup {
    let status = Status::from_code(&story.event.status);
    let (act, verb) = match status {
        Some(Status::DeadLetter | Status::Failed) => ("redrive", "Try it again"),
        Some(Status::Received | Status::Processing | Status::Erased) | None => return html! {},
        Some(_) if story.event.reason.as_deref() == Some(sekali::Reason::MessageRefused.code()) => {
            ("redrive", "Ask the application again")
        }
        Some(_) => ("replay", "Apply it again, although it is finished"),
    };
    html! {
        form method="post" action={ "/events/" (story.event.seq) "/" (act) } {
            h2 { (verb) }
            (form_key(visitor))
            (why("why", act == "replay"))
            button { (verb) }
        }
    }
}
