//! The page of one event, and its forms. It goes from what the event did to what Sekali has stored.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::apply::side_paths::stored::TargetKey;
use sekali_engine::store::ReplayScope;
use sekali_model::event::CustomerKey;
use sekali_model::private::HIDDEN;
use sekali_model::reason::Status;
use sekali_model::text::or_dash;
use sekali_sources::{NOTICE_TYPE, Payment};
use sekali_status::display::affected_rows::{AffectedRows, affected_rows};
use sekali_status::display::format::signature;
use sekali_status::reports::{EventHistory, EventRow, ReplayPreview, ResultKind};

use super::components::{
    at, at_or_dash, copyable, entity_page, facts, form_key, name, no_content, reason, status,
    table, text, url, why,
};
use super::effect_choice::{chosen_effects, confirm_repeats, effect_fields};
use super::event_rows::result_badge;
use super::handler::{PageError, PageResult, SubmittedForm, query, render_page, submit_or_ask};
use crate::auth::Visitor;
use crate::problem::Problem;
use crate::state::ConsoleState;

mod folding;
mod timeline;
mod variants;

use folding::foldable;
use timeline::{micros, timeline};

/// Redrives, replays or dismisses an event, or accepts or dismisses one of its variants.
pub(super) async fn act(
    State(console): State<Arc<ConsoleState>>,
    Path((seq, act)): Path<(i64, String)>,
    request: Request,
) -> Response {
    submit_or_ask(&console, request, async |form| {
        let actor = form.actor();
        let variant = form.get("variant").and_then(|number| number.parse().ok());
        let history = console
            .event_history(&actor.person, &format!("#{seq}"), None)
            .await?;
        match (act.as_str(), variant) {
            ("redrive", _) => console.redrive_one(&actor, &history.event).await?,
            ("replay", _) => replay(&console, form, &history.event).await?,
            ("accept", Some(variant)) => {
                let accepted = variants::accept(&console, form, &history, variant).await?;
                return Ok(format!("/events/{accepted}"));
            }
            ("dismiss", None) => console.dismiss_event(&actor, seq).await?,
            ("dismiss", Some(variant)) => console.dismiss(&actor, &history, variant).await?,
            _ => return Err(Problem::not_found("action", &act).into()),
        }
        Ok(format!("/events/{seq}"))
    })
    .await
}

async fn replay(
    console: &ConsoleState,
    form: &SubmittedForm,
    event: &EventRow,
) -> Result<(), PageError> {
    // A notice has no effects. Its replay fetches its object again.
    let scope = if event.event_type == NOTICE_TYPE {
        ReplayScope::AllEffects
    } else {
        ReplayScope::Effects(chosen_effects(form)?)
    };
    let preview = console.preview_one(event, scope.clone()).await?;
    confirm_repeats(form, &preview, &format!("/events/{}", event.seq))?;
    Ok(console.replay_one(&form.actor(), event, scope).await?)
}

pub(super) async fn show(
    State(console): State<Arc<ConsoleState>>,
    Path(seq): Path<String>,
    request: Parts,
) -> Response {
    render_page(&console, &request, "Events", async |visitor| {
        render_event(&console, &request, visitor, &seq).await
    })
    .await
}

async fn render_event(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    seq: &str,
) -> PageResult {
    let person = &visitor.person;
    let history = console
        .event_history(person, &format!("#{seq}"), None)
        .await?;
    let is_open = person.reads_bodies && query(request).iter().any(|(name, _)| name == "body");
    if is_open {
        let actor = visitor.actor();
        console.audit_body_view(&actor, &history).await?;
    }

    let event = &history.event;
    let reader = console.customer_reader(person);
    let source = console.sources.get(&event.source).map(|source| &**source);
    let (customer, mut rows) = tokio::try_join!(
        reader.customer_of(&console.store, event.seq),
        affected_rows(&console.store, source, &history)
    )?;
    let payment = reader.payment_of(&history);
    if !person.reads_bodies {
        let customer_id = customer.as_ref().map(|customer| &customer.id);
        let ids = [Some(&event.event_id), Some(&event.entity_id), customer_id];
        for key in rows.iter_mut().flat_map(|row| &mut row.target.key) {
            key.is_private |= key
                .value
                .take_if(|value| !ids.contains(&Some(value)))
                .is_some();
        }
    }

    // A colleague may retry or dismiss a failed event at any time.
    let refresh_seconds = match event.result.kind {
        kind if kind.is_pending() => Some(2),
        ResultKind::Failed => Some(5),
        _ => None,
    };
    let form = RetryForm::of(visitor, event);
    let mut replay = html! {};
    if let Some(RetryForm::Replay) = form {
        let scope = console.every_effect(Some(&event.source));
        replay = replay_form(visitor, event, &console.preview_one(event, scope).await?);
    }

    Ok(html! {
        // A refresh leaves out the body, each view of which would add to the audit log.
        div #outcome data-refresh=[refresh_seconds] data-from={ "/events/" (event.seq) } {
            h1 { @if !event.event_type.is_empty() { (name(&event.event_type)) " " } span.about { (name(&event.event_id)) } }
            div #result { (result_badge(event.result.kind)) div.prose { (event.result.summary) } }
            @if let Some(error) = event.result.error.as_ref().filter(|_| person.reads_bodies) { pre tabindex="0" { (error) } }
            @if let Some(RetryForm::Redrive(verb)) = form { div #retry .actions { (redrive_form(visitor, event, verb)) } }
            (rows_table(&rows))
        }
        section #body .card {
            @if person.reads_bodies { (body_section(console, &history, is_open)) } @else { (no_content("Bodies and errors")) }
        }
        div #variants { (variants::list(console, visitor, &history, is_open)) }
        div #event-history data-refresh=[refresh_seconds] {
            div.columns {
                section.card { h2 { "Timeline" } (timeline(&history)) }
                section.card { h2 { "Details" } (details(&history, customer.as_ref(), &payment)) }
            }
            (table("Deliveries", &["Outcome", "Received", "Reason", "HTTP status", "From", "Duration"], &deliveries(&history)))
            (replay)
            section.card { h2 { "As stored" } (stored_codes(event)) }
        }
    })
}

/// Renders the rows that the event was for. A key leads to all events about its row.
fn rows_table(affected: &[AffectedRows]) -> Markup {
    let key = |key: &TargetKey| {
        html! {
            div {
                span.about { (name(&key.name)) } " "
                @match &key.value {
                    Some(value) => a.id href=(url("/events", [("key", &**value)])) { (value) },
                    None if key.is_private => (HIDDEN),
                    None => span.about { "null" },
                }
            }
        }
    };
    let rows = affected.iter().map(|AffectedRows { target, outcome }| {
        vec![
            html! { strong { (name(target.table.as_ref().unwrap_or(&target.effect))) } },
            html! { @for part in &target.key { (key(part)) } },
            text(outcome),
        ]
    });
    let rows: Vec<_> = rows.collect();
    html! { @if !rows.is_empty() { (table("Rows", &["Table or effect", "Key", "What happened"], &rows)) } }
}

fn details(history: &EventHistory, customer: Option<&CustomerKey>, payment: &Payment) -> Markup {
    let event = &history.event;
    let page = entity_page(
        &event.source,
        &event.scope,
        &event.entity_type,
        &event.entity_id,
    );
    let entity = html! {
        @if !event.entity_id.is_empty() {
            (event.entity_type) " " a.id href=(page) data-copy=(event.entity_id) { (event.entity_id) }
        }
    };

    facts(&[
        (
            "Customer",
            customer.map(super::customer::link).unwrap_or_default(),
        ),
        (
            "Amount",
            super::customer::money(payment.amount.as_deref(), payment.currency.as_deref()),
        ),
        (
            "Refunded",
            super::customer::money(payment.refunded.as_deref(), payment.currency.as_deref()),
        ),
        ("Entity", entity),
        ("Version", text(or_dash(event.source_version))),
        ("Announces", text(history.announced().unwrap_or_default())),
        (
            "Occurred",
            at_or_dash(event.occurred_at.map(|ns| ns.div_euclid(1_000_000))),
        ),
        ("Source", text(&event.source)),
        ("Tenant", text(&event.scope)),
        ("Id", copyable(&event.event_id)),
    ])
}

fn stored_codes(event: &EventRow) -> Markup {
    facts(&[
        ("Number", html! { "#" (event.seq) }),
        (
            "Stored status",
            html! {
                code { (event.status) @if let Some(codes) = event.codes() { " " (codes) } }
                " " span.about { (event.explanation().unwrap_or_default()) }
            },
        ),
        ("Signature", text(signature(event))),
        (
            "Body hash",
            html! { @if !event.payload_hash.is_empty() { code { "sha256:" (event.payload_hash) } } },
        ),
    ])
}

fn deliveries(history: &EventHistory) -> Vec<Vec<Markup>> {
    let rows = history.requests().map(|delivery| {
        vec![
            status(&delivery.outcome),
            at(delivery.received_at),
            delivery.reason.as_deref().map_or_else(|| text("-"), reason),
            text(delivery.http_status),
            text(or_dash(delivery.remote_address.as_deref())),
            text(micros(delivery.duration_us)),
        ]
    });
    rows.collect()
}

/// Renders the body if the user asked for it, and a link to it otherwise.
fn body_section(console: &ConsoleState, history: &EventHistory, is_open: bool) -> Markup {
    html! {
        @match (&history.body, is_open) {
            (None, _) if history.body_damaged => p.problem role="alert" { "The stored body is damaged. Restore it from a backup, or erase the event." },
            (None, _) => p { "The body is no longer stored." },
            (Some(_), false) => (body_link(history, "Show body", "#body")),
            (Some(body), true) => { h2 { "Body" } (foldable(&console.shown_body(&history.event.source, body))) }
        }
    }
}

/// Renders a link to the page with its bodies. The script shows them in place.
fn body_link(history: &EventHistory, label: &str, anchor: &str) -> Markup {
    html! {
        p {
            a.button href={ "/events/" (history.event.seq) "?body" (anchor) } data-body { (label) }
            " " span.about { "Access is recorded in the audit log." }
        }
    }
}

/// The form with which an operator runs an event again.
#[derive(Clone, Copy)]
enum RetryForm {
    /// Retries what has failed. It has the label of its button.
    Redrive(&'static str),
    /// Applies a finished event again.
    Replay,
}

impl RetryForm {
    /// Returns the form that the visitor's role and the event's result allow, if any.
    fn of(visitor: &Visitor, event: &EventRow) -> Option<Self> {
        if !visitor.is_operator() {
            return None;
        }
        match Status::from_code(&event.status)? {
            Status::Received | Status::Processing | Status::Erased => None,
            _ if event.is_refused() => Some(Self::Redrive("Forward to the application again")),
            _ if event.result.kind.is_failure() => Some(Self::Redrive("Retry")),
            _ if event.result.kind.is_pending() => None,
            _ => Some(Self::Replay),
        }
    }
}

fn redrive_form(visitor: &Visitor, event: &EventRow, verb: &str) -> Markup {
    html! {
        form.inline method="post" action={ "/events/" (event.seq) "/redrive" } {
            (form_key(visitor))
            (why("why-redrive", false))
            button.primary { (verb) }
        }
        @if event.result.kind == ResultKind::Failed && !event.is_refused() {
            form.inline method="post" action={ "/events/" (event.seq) "/dismiss" } {
                (form_key(visitor))
                (why("why-dismiss", true))
                button { "Dismiss" }
            }
        }
    }
}

/// Renders the form that replays a finished event, unless there is nothing to run for it.
fn replay_form(visitor: &Visitor, event: &EventRow, preview: &ReplayPreview) -> Markup {
    html! {
        @if !preview.effects.is_empty() || event.event_type == NOTICE_TYPE {
            section #retry .card {
                h2 { "Replay" }
                form.inline method="post" action={ "/events/" (event.seq) "/replay" } {
                    (form_key(visitor))
                    (effect_fields(preview))
                    (why("why-replay", true))
                    button { "Replay this finished event" }
                }
            }
        }
    }
}
