//! Refused deliveries: those that are lost, the requests that were kept, and the newest of all
//! kinds.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::or_dash;
use sekali_repair::actions;
use sekali_repair::refusals::{ListRefused, RefusedRow};
use sekali_status::health::{Health, ProblemKind};
use sekali_status::reports::{ListRejected, RejectedRow};
use serde::Deserialize;

use super::components::{advice, at, button, form_key, reason, status, table, text, url, why};
use super::handler::{PageResult, query, render_with_health, submit_and_redirect};
use crate::auth::Visitor;
use crate::input::read;
use crate::state::ConsoleState;

const PAGE_LEN: i64 = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct RefusalsPageQuery {
    source: Option<String>,
    before: Option<i64>,
}

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_with_health(&console, &request, "Refused", async |visitor, health| {
        render_list(&console, &request, visitor, health).await
    })
    .await
}

async fn render_list(
    console: &ConsoleState,
    request: &Parts,
    visitor: &Visitor,
    health: &Health,
) -> PageResult {
    let RefusalsPageQuery { source, before } = read(query(request))?;
    let kept = console
        .store
        .read(ListRejected {
            source: source.clone(),
            limit: PAGE_LEN,
        })
        .await?;
    let (refused, next) = console
        .store
        .read(ListRefused {
            source: source.clone(),
            before,
            limit: PAGE_LEN,
        })
        .await?;

    let kept: Vec<_> = kept.iter().map(|row| kept_row(visitor, row)).collect();
    let refused: Vec<_> = refused.iter().map(refused_row).collect();
    Ok(html! {
        div.heading {
            h1 { "Refused requests" @if let Some(source) = &source { " of " (source) } }
            @if source.is_some() { a href="/refusals" { "All sources" } }
        }
        div #lost { (lost(visitor, health)) }
        div #kept { @if !kept.is_empty() { (table("Kept requests", &["Reason", "Source", "Received", "Bytes", "Id", "Action"], &kept)) } }
        p.about {
            "A source with " code { "keep_rejected" } " keeps its last requests with a wrong signature. "
            "Once its secret is corrected, an operator can admit them. " code { "sekali verify --rejected ID" } " explains one."
        }
        (table("Deliveries, newest first", &["Outcome", "Source", "Received", "Reason", "HTTP status", "From"], &refused))
        @if let Some(next) = next {
            @let older = [("source", source.as_deref().unwrap_or_default()), ("before", &next.to_string())];
            p { a.button rel="next" href=(url("/refusals", older)) { "Older deliveries" } }
        }
    })
}

fn lost(visitor: &Visitor, health: &Health) -> Markup {
    html! {
        @for problem in health.problems.iter().filter(|problem| problem.kind == ProblemKind::DeliveriesLost) {
            section.card {
                h2.problem { (advice(&problem.text)) }
                @if let Some(detail) = &problem.detail { p { (advice(detail)) } }
                @if visitor.is_operator() {
                    form.inline method="post" action="/refusals/settle" {
                        (form_key(visitor))
                        input type="hidden" name="source" value=(problem.subject);
                        (why(&format!("why-{}", problem.subject), false))
                        button { "Mark as settled" }
                    }
                }
            }
        }
    }
}

fn kept_row(visitor: &Visitor, row: &RejectedRow) -> Vec<Markup> {
    let admit = button(visitor, &format!("/refusals/{}/admit", row.id), "Admit");
    vec![
        reason(&row.reason),
        text(&row.source),
        at(row.at_ms),
        text(row.bytes),
        text(row.id),
        admit,
    ]
}

fn refused_row(row: &RefusedRow) -> Vec<Markup> {
    vec![
        status(&row.outcome),
        html! { a href=(url("/refusals", [("source", &*row.source)])) { (row.source) } },
        at(row.received_at),
        row.reason.as_deref().map_or_else(|| text("-"), reason),
        text(row.http_status),
        text(or_dash(row.remote_address.as_deref())),
    ]
}

pub(super) async fn admit(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<i64>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        Ok(match console.admit_kept(&form.actor(), id).await?[..] {
            [seq] => format!("/events/{seq}"),
            _ => "/events".to_owned(),
        })
    })
    .await
}

pub(super) async fn settle(State(console): State<Arc<ConsoleState>>, request: Request) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let source = form.get("source").unwrap_or_default();
        actions::settle_lost(&console.store, &form.actor(), &source).await?;
        Ok("/refusals".to_owned())
    })
    .await
}
