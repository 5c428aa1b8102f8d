//! The entity list, and the entities that wait for a version.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::or_dash;
use sekali_status::reports::{EntityRow, ListGaps, WaitingEntity};

use super::components::{at, at_or_dash, entity_page, status, table, text, url};
use super::handler::{PageResult, query, render_page};
use crate::input::read;
use crate::queries::EntitiesQuery;
use crate::state::ConsoleState;

mod entity;
mod states;

pub(super) use entity::show;

/// The most waiting entities that are listed.
const MAX_GAPS: i64 = 50;

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Entities", async |_| {
        render_list(&console, &request).await
    })
    .await
}

async fn render_list(console: &ConsoleState, request: &Parts) -> PageResult {
    let fields = query(request);
    let is_chosen = fields
        .iter()
        .any(|(name, value)| name == "source" && !value.is_empty());
    let which = if is_chosen {
        Some(read::<EntitiesQuery>(fields)?)
    } else {
        None
    };

    let mut found = Vec::new();
    let mut next = None;
    if let Some(which) = &which {
        let list = which.clone().list()?;
        let limit = list.limit;
        found = console.store.read(list).await?;
        let is_full_page = found.len() == limit;
        if is_full_page {
            next = found.last().map(|last| next_page(which, last));
        }
    }

    let chosen = which.as_ref().map(|which| which.source.as_str());
    let gaps = ListGaps {
        source: chosen.map(str::to_owned),
        limit: MAX_GAPS,
    };
    let gaps = console.store.read(gaps).await?;

    let scope = which.as_ref().map_or("", |which| &which.scope);
    let rows = found.iter().map(|entity| {
        let source = chosen.unwrap_or_default();
        let page = entity_page(source, scope, &entity.entity_type, &entity.entity_id);
        vec![
            html! { a.id href=(page) { (entity.entity_id) } },
            text(&entity.entity_type),
            text(or_dash(entity.version)),
            at_or_dash(entity.occurred_at.map(|ns| ns.div_euclid(1_000_000))),
            if entity.deleted {
                status("deleted")
            } else {
                text(or_dash(entity.state.as_deref()))
            },
        ]
    });
    let rows: Vec<_> = rows.collect();

    Ok(html! {
        h1 { "Entities" }
        form.filters method="get" action="/entities" {
            span {
                label for="source" { "Source" }
                select #source name="source" required {
                    @for source in console.sources.iter() {
                        option value=(source.id) selected[chosen == Some(&source.id)] { (source.id) }
                    }
                }
            }
            span { label for="type" { "Type" } input #type name="type" value=[which.as_ref().and_then(|which| which.entity_type.as_deref())]; }
            button.primary { "Show" }
        }
        @if which.is_some() {
            (table("By type and id", &["Id", "Type", "Version", "Occurred", "State"], &rows))
        }
        @if let Some(next) = next { p { a.button rel="next" href=(next) { "More entities" } } }
        @if !gaps.is_empty() { (waiting(&gaps)) }
    })
}

fn next_page(which: &EntitiesQuery, last: &EntityRow) -> String {
    url(
        "/entities",
        [
            ("source", &*which.source),
            ("scope", &*which.scope),
            ("type", which.entity_type.as_deref().unwrap_or_default()),
            ("after_type", &*last.entity_type),
            ("after_id", &*last.entity_id),
        ],
    )
}

/// Lists entities whose events wait for earlier versions.
fn waiting(gaps: &[WaitingEntity]) -> Markup {
    let rows = gaps.iter().map(|gap| {
        let page = entity_page(&gap.source, &gap.scope, &gap.entity_type, &gap.entity_id);
        vec![
            text(&gap.source),
            html! { a href=(page) { (gap.entity_type) " " (gap.entity_id) } },
            text(or_dash(gap.stands_at)),
            text(gap.lowest_waiting),
            text(gap.waiting),
            at(gap.since),
        ]
    });
    let head = [
        "Source",
        "Entity",
        "Current version",
        "Lowest waiting version",
        "Events",
        "Since",
    ];
    table(
        "Waiting for earlier versions, longest first",
        &head,
        &rows.collect::<Vec<_>>(),
    )
}
