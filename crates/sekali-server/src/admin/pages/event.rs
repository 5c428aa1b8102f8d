//! The page of one event, and its forms.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::store::{Story, VariantRow};
use sekali::{Reason, Status};

use super::components::{
    EVENT_HEAD, at, entity_page, event_row, facts, form_key, status, table, text, url_encode, why,
};
use super::handler::{query, render_page, submit_and_redirect};
use crate::admin::auth::Visitor;
use crate::admin::input::{EventQuery, read};
use crate::admin::problem::Problem;
use crate::admin::state::Admin;
use crate::body;
use crate::decision::columns_note;
use crate::format::{or_dash, signature, time, time_ns};

/// The most differences that are shown between two bodies.
const MAX_DIFFERENCES: usize = 200;

/// Redrives or replays an event, or accepts or dismisses one of its variants.
pub(super) async fn act(
    State(admin): State<Arc<Admin>>,
    Path((seq, act)): Path<(i64, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&admin, request, async |form| {
        let actor = form.actor();
        let variant = form.get("variant").and_then(|number| number.parse().ok());
        let story = admin.story(&format!("#{seq}"), None).await?;
        match (act.as_str(), variant) {
            ("redrive", _) => admin.redrive_one(&actor, seq, false).await?,
            ("replay", _) => admin.redrive_one(&actor, seq, true).await?,
            ("accept", Some(variant)) => {
                let accepted = admin.accept(&actor, &story, variant).await?;
                return Ok(format!("/events/{accepted}"));
            }
            ("dismiss", Some(variant)) => admin.dismiss(&actor, &story, variant).await?,
            _ => return Err(Problem::not_found("action", &act)),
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
    render_page(&admin, &request, "Events", async |visitor| {
        let story = admin.story(&format!("#{seq}"), None).await?;
        let is_open = query(&request).iter().any(|(name, _)| name == "body");
        if is_open {
            let actor = visitor.actor();
            admin.audit_body_view(&actor, &story).await?;
        }
        Ok(html! {
            h1 { "Event " (story.event.event_id) }
            (summary(&story))
            (body_section(&admin, &story, is_open))
            (variants(&admin, visitor, &story, is_open))
            @if visitor.is_operator() { (retry_form(visitor, &story)) }
        })
    })
    .await
}

fn summary(story: &Story) -> Markup {
    let event = &story.event;
    let reason = event.reason.as_deref().and_then(Reason::from_code);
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
            ("Next attempt", or_dash(event.next_attempt_at.map(time))),
            ("Signature", signature(event).to_owned()),
            ("Error", or_dash(event.error_message.as_deref())),
            ("Body hash", format!("sha256:{}", event.payload_hash)),
        ]))
        (table("Deliveries", &["Received", "Outcome", "Reason", "HTTP status", "From", "Duration"], &deliveries(story)))
        (table("Attempts", &["Started", "Attempt", "Status", "Reason", "Effects"], &attempts(story)))
        @if !story.messages.is_empty() {
            (table("Messages to destinations", &["Destination", "Status", "Attempts", "HTTP status", "Reason"], &messages(story)))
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
            0 => "manual".to_owned(),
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

/// Renders the body if the user asked for it, and a link to it otherwise.
fn body_section(admin: &Admin, story: &Story, is_open: bool) -> Markup {
    let private = &admin.settings.private;
    html! {
        h2 { "Body" }
        @match (&story.body, is_open) {
            (None, _) => p { "The body is no longer stored." },
            (Some(_), false) => p { a href="?body" { "Show body" } " (access is recorded in the audit log)" },
            (Some(body), true) => pre tabindex="0" { (body::pretty(body, private)) },
        }
    }
}

/// Lists the event's variants, and how each differs from the event.
fn variants(admin: &Admin, visitor: &Visitor, story: &Story, is_open: bool) -> Markup {
    let differences = |variant: &VariantRow| {
        let (Some(one), Some(other)) = (&story.body, &variant.body) else {
            return Vec::new();
        };
        // Comparing large bodies is slow, and must not block deliveries on this thread.
        tokio::task::block_in_place(|| {
            body::differences(one, other, &admin.settings.private, MAX_DIFFERENCES)
        })
        .into_iter()
        .map(|row| row.map(text).to_vec())
        .collect()
    };
    let action = |act: &str| format!("/events/{}/{act}", story.event.seq);
    html! {
        @for variant in &story.variants {
            section {
                h2 { "Variant: same id, different content" }
                p {
                    "Times received: " (variant.seen) ", last at " (at(variant.last_at)) "; "
                    (variant.decision.as_deref().unwrap_or("not reviewed yet"))
                }
                @if is_open {
                    (table("Differences", &["Path", "Original", "Variant"], &differences(variant)))
                }
                @if variant.decision.is_none() && visitor.is_operator() {
                    @for (act, verb) in [("accept", "Accept as a separate event"), ("dismiss", "Dismiss")] {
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

/// Renders the form that retries or replays an event, if its status allows that.
fn retry_form(visitor: &Visitor, story: &Story) -> Markup {
    let status = Status::from_code(&story.event.status);
    let (act, verb) = match status {
        Some(Status::DeadLetter | Status::Failed) => ("redrive", "Retry"),
        Some(Status::Received | Status::Processing | Status::Erased) | None => return html! {},
        Some(_) if story.event.reason.as_deref() == Some(sekali::Reason::MessageRefused.code()) => {
            ("redrive", "Forward to the application again")
        }
        Some(_) => ("replay", "Replay this finished event"),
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
