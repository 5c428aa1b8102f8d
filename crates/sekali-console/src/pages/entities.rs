//! The lists of entities: the recently changed ones, all of one source, and those that wait for a
//! version.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::or_dash;
use sekali_status::reports::{ChangedEntities, EntityRow, ListGaps, WaitingEntity};
use serde::Deserialize;

use super::components::{at, at_or_dash, entity_page, filtered, name, status, table, text, url};
use super::event_rows::{type_and_id, what_happened};
use super::handler::{PageResult, known_query, render_page};
use crate::auth::Visitor;
use crate::input::read;
use crate::queries::EntitiesQuery;
use crate::state::ConsoleState;

mod entity;
mod states;

pub(super) use entity::show;

/// The most waiting entities that are listed.
const MAX_GAPS: i64 = 50;
/// How many recently changed entities are listed alone, and how many above a source's list by id.
const MAX_RECENT: usize = 50;
const FEW_RECENT: usize = 10;

#[derive(Deserialize)]
struct EntityFilter {
    source: Option<String>,
    #[serde(rename = "type")]
    entity_type: Option<String>,
    scope: Option<String>,
    /// Set on the later pages of a list by id.
    after_id: Option<String>,
}

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Entities", async |visitor| {
        render_list(&console, &request, visitor).await
    })
    .await
}

async fn render_list(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let mut fields = known_query::<EntitiesQuery>(request);
    for (_, typed) in fields
        .iter_mut()
        .filter(|(name, _)| name == "type" || name == "scope")
    {
        *typed = typed.trim().to_owned();
    }
    let chosen: EntityFilter = read(fields.clone())?;

    // Entities can be listed by id only within one source.
    let by_id = match chosen.source {
        Some(_) => by_id(console, read(fields)?).await?,
        None => html! {},
    };
    let recent = match chosen.after_id {
        Some(_) => html! {},
        None => recently_changed(console, visitor, &chosen).await?,
    };
    let gaps = ListGaps {
        source: chosen.source.clone(),
        limit: MAX_GAPS,
    };
    let gaps = console.store.read(gaps).await?;

    Ok(html! {
        h1 { "Entities" }
        form #filters .filters method="get" action="/entities" autocomplete="off" {
            span {
                label for="source" { "Source" }
                select #source name="source" {
                    option value="" { "all" }
                    @for source in console.sources.iter() {
                        option value=(source.id) selected[chosen.source.as_deref() == Some(&source.id)] { (source.id) }
                    }
                }
            }
            span { label for="type" { "Type" } input #type name="type" value=[&chosen.entity_type]; }
            span { label for="scope" { "Tenant" } input #scope name="scope" value=[&chosen.scope]; }
            button.primary { "Show" }
        }
        (filtered(html! { (recent) (by_id) @if !gaps.is_empty() { (waiting(&gaps)) } }))
    })
}

async fn recently_changed(
    console: &ConsoleState,
    visitor: &Visitor,
    chosen: &EntityFilter,
) -> PageResult {
    let has_list_by_id = chosen.source.is_some();
    let changed = ChangedEntities {
        source: chosen.source.clone(),
        tenant: chosen.scope.clone(),
        entity_type: chosen.entity_type.clone(),
        limit: if has_list_by_id {
            FEW_RECENT
        } else {
            MAX_RECENT
        },
    };
    let mut events = console.store.read(changed).await?;
    let audience = console.audience(&visitor.person);
    audience.redact_rows(&mut events, &console.store).await?;

    let rows = events.iter().map(|event| {
        let page = entity_page(
            &event.source,
            &event.scope,
            &event.entity_type,
            &event.entity_id,
        );
        vec![
            html! { a.id href=(page) { (event.entity_id) } },
            name(&event.entity_type),
            html! { (name(&event.source)) " " span.about { (name(&event.scope)) } },
            type_and_id(event),
            what_happened(&event.result),
            at_or_dash(event.processed_at),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let head = [
        "Entity",
        "Type",
        "Source",
        "Last event",
        "What happened",
        "Changed",
    ];

    Ok(html! {
        @if rows.is_empty() {
            p.card {
                "An entity is the thing that an event is about, such as a customer or an order. None of the newest "
                a href="/events" { "events" } " has changed one"
                @if has_list_by_id || chosen.entity_type.is_some() || chosen.scope.is_some() { " that matches" } "."
            }
        } @else {
            (table("Recently changed", &head, &rows))
        }
        @if !has_list_by_id { p.about { "Choose a source to list all of its entities." } }
    })
}

async fn by_id(console: &ConsoleState, which: EntitiesQuery) -> PageResult {
    let list = which.clone().list()?;
    let limit = list.limit;
    let found = console.store.read(list).await?;
    let is_full_page = found.len() == limit;

    let rows = found.iter().map(|entity| {
        let page = entity_page(
            &which.source,
            &which.scope,
            &entity.entity_type,
            &entity.entity_id,
        );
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
        @if rows.is_empty() && which.scope.is_empty() {
            p.about { "If this source has tenants, type one to list all of its entities." }
        } @else {
            (table("By type and id", &["Id", "Type", "Version", "Occurred", "State"], &rows))
        }
        @if let (true, Some(last)) = (is_full_page, found.last()) {
            p { a.button rel="next" href=(next_page(&which, last)) { "More entities" } }
        }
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
