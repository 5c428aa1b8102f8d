//! Refused deliveries: those that are lost, the requests that were kept, and the newest of all
//! kinds.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::{counted, or_dash};
use sekali_repair::actions;
use sekali_repair::refusals::{AdmittedAll, ListRefused, RefusedRow, list_kept};
use sekali_status::health::{Health, ProblemKind};
use sekali_status::reports::RejectedRow;
use serde::Deserialize;

use super::components::{
    advice, at, button, form_key, name, pager, reason, status, table, text, url, why,
};
use super::handler::{
    PageResult, query, render_with_health, submit_and_redirect, submit_and_render,
};
use super::retry::hidden_fields;
use crate::auth::Visitor;
use crate::input::read;
use crate::state::ConsoleState;

const PAGE_LEN: i64 = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct RefusalsPageQuery {
    source: Option<String>,
    before: Option<i64>,
    kept_before: Option<i64>,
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
    let which: RefusalsPageQuery = read(query(request))?;
    let source = which.source.as_deref();
    let kept = kept(console, visitor, &which).await?;
    let list = ListRefused {
        source: which.source.clone(),
        before: which.before,
        limit: PAGE_LEN,
    };
    let (refused, next) = console.store.read(list).await?;

    let refused: Vec<_> = refused.iter().map(refused_row).collect();
    let head = [
        "Outcome",
        "Source",
        "Received",
        "Since then",
        "Reason",
        "HTTP status",
        "From",
    ];
    Ok(html! {
        div.heading {
            h1 { "Refused requests" @if let Some(source) = source { " of " (source) } }
            @if source.is_some() { a href="/refusals" { "All sources" } }
        }
        div #refusals data-refresh="5" {
            div #lost { (lost(visitor, health)) }
            // The later pages of one list leave out the other.
            @if which.before.is_none() { div #kept { (kept) } }
            @if which.kept_before.is_none() {
                (table("Deliveries, newest first", &head, &refused))
                (pager("deliveries", which.before.map(|_| page(source)), next.map(|id| page_below(source, "before", id))))
            }
        }
    })
}

fn page(source: Option<&str>) -> String {
    url("/refusals", [("source", source.unwrap_or_default())])
}

fn page_below(source: Option<&str>, name: &str, id: i64) -> String {
    url(
        "/refusals",
        [
            ("source", source.unwrap_or_default()),
            (name, &id.to_string()),
        ],
    )
}

async fn kept(console: &ConsoleState, visitor: &Visitor, which: &RefusalsPageQuery) -> PageResult {
    let (store, source) = (&console.store, which.source.as_deref());
    let list = list_kept(
        store,
        &console.sources,
        which.source.clone(),
        which.kept_before,
        PAGE_LEN + 1,
    );
    let mut kept = list.await?;
    let next = kept.get(PAGE_LEN as usize).map(|next| next.id + 1);
    kept.truncate(PAGE_LEN as usize);

    let rows = Vec::from_iter(kept.iter().map(|row| kept_row(visitor, row)));
    let head = [
        "Event", "Source", "Received", "Reason", "Bytes", "Id", "Action",
    ];
    Ok(html! {
        @if !kept.is_empty() {
            @if visitor.is_operator() {
                div.card {
                    form.inline method="post" action="/refusals/admit" {
                        strong { "If the secret is corrected, these can be admitted." }
                        (form_key(visitor)) (hidden_fields(&[("source", &which.source)]))
                        (why("why-admit", false))
                        button.primary { "Admit all" }
                    }
                }
            }
            (table("Kept requests", &head, &rows))
        }
        (pager("kept requests", which.kept_before.map(|_| page(source)), next.map(|id| page_below(source, "kept_before", id))))
        p.about {
            "A source with " code { "keep_rejected" } " keeps its last requests with a wrong signature. Nothing has verified their ids and types. "
            code { "sekali verify --rejected ID" } " explains one."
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
        html! { div { (name(row.event_type.as_deref().unwrap_or_default())) } span.id { (or_dash(row.event_id.as_deref())) } },
        text(&row.source),
        at(row.at_ms),
        reason(&row.reason),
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
        match row.event_seq {
            Some(seq) => html! { a.nowrap href={ "/events/" (seq) } { "stored as #" (seq) } },
            None => html! { span.about.nowrap { "not seen again" } },
        },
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
        console.admit_kept(&form.actor(), id).await?;
        Ok("/refusals#kept".to_owned())
    })
    .await
}

pub(super) async fn admit_all(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    submit_and_render(&console, request, "Refused", async |form| {
        let source = form.get("source");
        let AdmittedAll { admitted, left } = console.admit_all(&form.actor(), source.clone()).await?;
        Ok(html! {
            h1 role="status" { "Admitted " (counted(admitted, "request")) }
            @if !left.is_empty() {
                section.card { h2.problem { "Still kept: " (left.len()) } ul { @for why in &left { li { (advice(why)) } } } }
            }
            p { a.button href=(page(source.as_deref())) { "Back to the refused requests" } }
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
