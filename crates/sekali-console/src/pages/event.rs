//! The page of one event, and its forms. It goes from what the event did to what Sekali has stored.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::apply::side_paths::stored::TargetKey;
use sekali_engine::store::VariantRow;
use sekali_model::event::CustomerKey;
use sekali_model::private::HIDDEN;
use sekali_model::reason::Status;
use sekali_model::text::or_dash;
use sekali_sources::Payment;
use sekali_status::display::affected_rows::{AffectedRows, affected_rows};
use sekali_status::display::body;
use sekali_status::display::format::signature;
use sekali_status::reports::{EventHistory, EventRow, ResultKind};

use super::components::{
    at, at_or_dash, copyable, entity_page, facts, form_key, name, reason, status, table, text, url,
    why,
};
use super::event_rows::result_badge;
use super::handler::{PageResult, query, render_page, submit_and_redirect};
use crate::auth::Visitor;
use crate::problem::Problem;
use crate::state::ConsoleState;

mod folding;
mod timeline;

use folding::foldable;
use timeline::{micros, timeline};

/// The most differences that are shown between two bodies.
const MAX_DIFFERENCES: usize = 200;

/// Redrives, replays or dismisses an event, or accepts or dismisses one of its variants.
pub(super) async fn act(
    State(console): State<Arc<ConsoleState>>,
    Path((seq, act)): Path<(i64, String)>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let actor = form.actor();
        let variant = form.get("variant").and_then(|number| number.parse().ok());
        let history = console.event_history(&format!("#{seq}"), None).await?;
        match (act.as_str(), variant) {
            ("redrive", _) => console.redrive_one(&actor, seq, false).await?,
            ("replay", _) => console.redrive_one(&actor, seq, true).await?,
            ("accept", Some(variant)) => {
                let accepted = console.accept(&actor, &history, variant).await?;
                return Ok(format!("/events/{accepted}"));
            }
            ("dismiss", None) => console.dismiss_event(&actor, seq).await?,
            ("dismiss", Some(variant)) => console.dismiss(&actor, &history, variant).await?,
            _ => return Err(Problem::not_found("action", &act)),
        }
        Ok(format!("/events/{seq}"))
    })
    .await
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
    let history = console.event_history(&format!("#{seq}"), None).await?;
    let is_open = query(request).iter().any(|(name, _)| name == "body");
    if is_open {
        let actor = visitor.actor();
        console.audit_body_view(&actor, &history).await?;
    }

    let event = &history.event;
    let viewer = console.viewer();
    let source = console.sources.get(&event.source).map(|source| &**source);
    let (customer, rows) = tokio::try_join!(
        viewer.customer_of(&console.store, event.seq),
        affected_rows(&console.store, source, &history)
    )?;
    let payment = viewer.payment_of(&history);

    // Each refresh of a page that was asked for with its body would add to the audit log.
    let refresh_seconds = (event.result.kind.is_pending() && !is_open).then_some(2);
    let form = RetryForm::of(visitor, event);
    Ok(html! {
        div #outcome data-refresh=[refresh_seconds] {
            h1 { @if !event.event_type.is_empty() { (name(&event.event_type)) " " } span.about { (name(&event.event_id)) } }
            div #result { (result_badge(event.result.kind)) div.prose { (event.result.summary) } }
            @if let Some(error) = &event.result.error { pre tabindex="0" { (error) } }
            @if let Some(RetryForm::Redrive(verb)) = form { div #retry .actions { (redrive_form(visitor, event, verb)) } }
            (rows_table(&rows))
        }
        section #body .card { (body_section(console, &history, is_open)) }
        div #variants { (variants(console, visitor, &history, is_open)) }
        div #event-history data-refresh=[refresh_seconds] {
            div.columns {
                section.card { h2 { "Timeline" } (timeline(&history)) }
                section.card { h2 { "Details" } (details(&history, customer.as_ref(), &payment)) }
            }
            (table("Deliveries", &["Outcome", "Received", "Reason", "HTTP status", "From", "Duration"], &deliveries(&history)))
            @if let Some(RetryForm::Replay) = form { div #retry .actions { (replay_form(visitor, event)) } }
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

/// Lists the event's variants, and how each differs from the event.
fn variants(
    console: &ConsoleState,
    visitor: &Visitor,
    history: &EventHistory,
    is_open: bool,
) -> Markup {
    let differences = |variant: &VariantRow| {
        let (Some(original), Some(other)) = (&history.body, &variant.body) else {
            return Vec::new();
        };

        // Comparing large bodies is slow, and must not block deliveries on this thread.
        tokio::task::block_in_place(|| {
            let [original, other] = [original, other]
                .map(|body| console.sources.hide_personal(&history.event.source, body));
            body::differences(
                &original,
                &other,
                &console.settings.private,
                MAX_DIFFERENCES,
            )
        })
        .into_iter()
        .map(|row| row.map(text).to_vec())
        .collect()
    };

    let action = |act: &str| format!("/events/{}/{act}", history.event.seq);
    html! {
        @for variant in &history.variants {
            section.card {
                h2 { "Variant: " (history.variant_words(variant)) }
                p {
                    "Times received: " (variant.seen) ", last " (at(variant.last_at)) "; "
                    (variant.decision.as_deref().unwrap_or("not reviewed yet"))
                }
                @if history.is_repeat(variant) {
                    p {
                        "It arrived as " code { (variant.event_id) } ", with the signed content of this event. "
                        "Accept it if the sender shows that a value changed back. Otherwise it may be a captured request."
                    }
                }
                @if variant.body.is_some() && variant.body == history.body {
                    p { "The two bodies are equal." }
                } @else if is_open {
                    (table("Differences", &["Path", "Original", "Variant"], &differences(variant)))
                } @else {
                    (body_link(history, "Show the differences", "#variants"))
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

fn replay_form(visitor: &Visitor, event: &EventRow) -> Markup {
    html! {
        form.inline method="post" action={ "/events/" (event.seq) "/replay" } {
            (form_key(visitor))
            (why("why-replay", true))
            button { "Replay this finished event" }
        }
    }
}
