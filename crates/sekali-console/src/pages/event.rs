//! The page of one event, and its forms.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::sources::source::Payment;
use sekali_engine::store::VariantRow;
use sekali_model::event::CustomerKey;
use sekali_model::reason::Status;
use sekali_model::text::or_dash;
use sekali_status::display::body;
use sekali_status::display::format::signature;
use sekali_status::reports::{EventHistory, EventRow, ResultKind};

use super::components::{
    at, at_or_dash, copyable, entity_page, facts, form_key, name, reason, status, table, text, why,
};
use super::event_rows::result_badge;
use super::handler::{PageResult, query, render_page, submit_and_redirect};
use crate::auth::Visitor;
use crate::problem::Problem;
use crate::state::ConsoleState;

mod timeline;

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
    let customer = viewer.customer_of(&console.store, event.seq).await?;
    let payment = viewer.payment_of(&history);
    let is_changing = event.result.kind.is_pending();
    Ok(html! {
        // Each refresh of an open body would add to the audit log.
        div data-refresh=[(is_changing && !is_open).then_some(2)] {
            h1 { "Event " (name(&event.event_id)) }
            p #result { (result_badge(event.result.kind)) " " (event.result.summary) }
            @if let Some(error) = &event.result.error { pre tabindex="0" { (error) } }
            @if visitor.is_operator() { div #retry .actions { (retry_form(visitor, event)) } }
            div.columns {
                section.card { h2 { "Timeline" } (timeline(&history)) }
                section.card { h2 { "Details" } (details(&history, customer.as_ref(), &payment)) }
            }
            (variants(console, visitor, &history, is_open))
            section #body .card { (body_section(console, &history, is_open)) }
            (table("Deliveries", &["Outcome", "Received", "Reason", "HTTP status", "From", "Duration"], &deliveries(&history)))
        }
    })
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
        ("Id", copyable(&event.event_id)),
        ("Number", html! { "#" (event.seq) }),
        ("Source", text(&event.source)),
        ("Tenant", text(&event.scope)),
        ("Type", name(&event.event_type)),
        ("Announces", text(history.announced().unwrap_or_default())),
        ("Entity", entity),
        (
            "Customer",
            customer.map(super::customer::link).unwrap_or_default(),
        ),
        (
            "Amount",
            super::customer::money(payment.amount.as_deref(), payment.currency.as_deref()),
        ),
        ("Version", text(or_dash(event.source_version))),
        (
            "Occurred",
            at_or_dash(event.occurred_at.map(|ns| ns.div_euclid(1_000_000))),
        ),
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
        h2 { "Body" }
        @match (&history.body, is_open) {
            (None, _) if history.body_damaged => p.problem role="alert" { "The stored body is damaged. Restore it from a backup, or erase the event." },
            (None, _) => p { "The body is no longer stored." },
            (Some(_), false) => p { a href="?body#body" { "Show body" } " (access is recorded in the audit log)" },
            (Some(body), true) => pre tabindex="0" data-copy="" { (console.shown_body(&history.event.source, body)) },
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
                .map(|body| console.sources.hide_secret(&history.event.source, body));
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
                    p { a href="?body" { "Show the differences" } " (access is recorded in the audit log)" }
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

/// Renders the form that retries or replays an event, if its result allows that.
fn retry_form(visitor: &Visitor, event: &EventRow) -> Markup {
    let (act, verb) = match Status::from_code(&event.status) {
        Some(Status::Received | Status::Processing | Status::Erased) | None => return html! {},
        Some(_) if event.is_refused() => ("redrive", "Forward to the application again"),
        Some(_) if event.result.kind.is_failure() => ("redrive", "Retry"),
        Some(_) if event.result.kind.is_pending() => return html! {},
        Some(_) => ("replay", "Replay this finished event"),
    };

    html! {
        form.inline method="post" action={ "/events/" (event.seq) "/" (act) } {
            (form_key(visitor))
            (why("why", act == "replay"))
            button.primary[act == "redrive"] { (verb) }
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
