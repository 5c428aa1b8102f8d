//! The configured sources, each with its event types and with the problems that an operator can
//! dismiss.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::{or_dash, url_encode};
use sekali_repair::actions;
use sekali_status::health::{Health, ProblemKind};
use sekali_status::watch::event_types::{EventTypeRow, SourceTypes, read_event_types};

use super::components::{advice, at, form_key, table, text, url, why};
use super::event_rows::result_badge;
use super::handler::{PageResult, render_with_health, submit_and_redirect};
use crate::auth::Visitor;
use crate::problem::Problem;
use crate::state::ConsoleState;

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_with_health(&console, &request, "Sources", async |visitor, health| {
        render_list(&console, visitor, health).await
    })
    .await
}

async fn render_list(console: &ConsoleState, visitor: &Visitor, health: &Health) -> PageResult {
    let ids: Vec<_> = console
        .settings
        .sources
        .iter()
        .map(|source| source.id.clone())
        .collect();
    let statistics = read_event_types(&console.store, &ids).await?;

    let rows = console.sources().into_iter().map(|source| {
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
        @for source_types in &statistics {
            section id={ "source-" (source_types.source) } {
                (problems(visitor, health, &source_types.source))
                (event_types(source_types))
            }
        }
    })
}

fn event_types(source_types: &SourceTypes) -> Markup {
    let rows: Vec<_> = source_types
        .types
        .iter()
        .map(|row| type_row(&source_types.source, row))
        .collect();
    let head = ["Type", "Received", "Last", "Results", "Last done"];
    html! {
        (table(&format!("Event types of {}", source_types.source), &head, &rows))
        p.about { (source_types.coverage()) }
    }
}

fn type_row(source: &str, row: &EventTypeRow) -> Vec<Markup> {
    let event_type = row.event_type.as_deref().unwrap_or_default();
    let events = |result| {
        url(
            "/events",
            [("source", source), ("type", event_type), ("result", result)],
        )
    };
    vec![
        html! { a href=(events("")) { (row.name()) } },
        text(row.received),
        at(row.last_at),
        html! {
            @for one in &row.results {
                a href=(events(one.result.code())) { (one.count) } " " (result_badge(one.result)) " "
            }
        },
        html! { div.prose { (or_dash(row.last_done.as_deref())) } },
    ]
}

/// Renders those of the source's problems and notes that an operator can dismiss.
fn problems(visitor: &Visitor, health: &Health, id: &str) -> Markup {
    let notes = health.dismissable_notes.iter();
    html! {
        @for which in ProblemKind::dismissable() {
            @if let Some(problem) = health.find(which, id) {
                section.card {
                    h2.problem { (advice(&problem.text)) }
                    @if let Some(detail) = &problem.detail { p { (advice(detail)) } }
                    @if !problem.has_nothing_to_dismiss() { (dismiss_form(visitor, id, which)) }
                }
            }
        }
        @for note in notes.filter(|note| note.subject == id) {
            section.card {
                p { (advice(&note.text)) }
                (dismiss_form(visitor, id, note.kind))
            }
        }
    }
}

fn dismiss_form(visitor: &Visitor, id: &str, problem: ProblemKind) -> Markup {
    html! {
        @if visitor.is_operator() {
            form.inline method="post" action={ "/sources/" (url_encode(id)) "/dismiss" } {
                (form_key(visitor))
                input type="hidden" name="problem" value=(problem);
                (why(&format!("why-{id}-{problem}"), false))
                button { "Dismiss" }
            }
        }
    }
}

pub(super) async fn dismiss(
    State(console): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        let problem = form.get("problem").unwrap_or_default();
        let problem = ProblemKind::parse_dismissable(&problem).map_err(Problem::invalid)?;
        actions::dismiss_problem(
            &console.store,
            &form.actor(),
            &console.settings.health,
            &id,
            problem,
        )
        .await?;
        Ok(source_section(&id))
    })
    .await
}

/// Returns the address of a source's event types and its "Dismiss" buttons.
fn source_section(id: &str) -> String {
    format!("/sources#source-{}", url_encode(id))
}
