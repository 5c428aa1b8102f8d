//! The page of one entity: its rows as they are now, its states over time, and its events.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::event::EntityKey;
use sekali_model::reason::Detail;
use sekali_model::text::or_dash;
use sekali_status::reports::{
    ColumnChange, CurrentEntity, CurrentRow, CurrentValue, EntityHistory, EntityPage,
    ReadEntityPage, RowLookup, current_entity,
};
use serde::Deserialize;

use super::states::states;
use crate::auth::Visitor;
use crate::input::read;
use crate::pages::components::{
    at_or_dash, copyable, entity_page, facts, name, no_content, status, table, text,
};
use crate::pages::event_rows::{EVENT_HEAD, event_rows};
use crate::pages::handler::{PageResult, known_query, query, render_page};
use crate::problem::Problem;
use crate::queries::EntityQuery;
use crate::state::ConsoleState;

/// The last event of the previous page.
#[derive(Deserialize)]
struct HistoryCursor {
    before_version: Option<i64>,
    before: Option<i64>,
}

pub(in crate::pages) async fn show(
    State(console): State<Arc<ConsoleState>>,
    request: Parts,
) -> Response {
    render_page(&console, &request, "Entities", async |visitor| {
        render_entity(&console, &request, visitor).await
    })
    .await
}

async fn render_entity(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let fields = known_query::<EntityQuery>(request);
    if fields.iter().any(|(_, value)| value.contains('\0')) {
        return Err(Problem::invalid("an id cannot contain a NUL").into());
    }
    let cursor: HistoryCursor = read(query(request))?;
    let wanted: EntityQuery = read(fields)?;

    let before = cursor.before_version.zip(cursor.before);
    let key = EntityKey {
        source: wanted.source.into(),
        scope: wanted.scope,
        entity_type: wanted.entity_type,
        entity_id: wanted.id,
    };
    let mut page = console
        .store
        .read(ReadEntityPage::new(key.clone(), before))
        .await?;
    // The event that was fetched for a notice is on this page too.
    let events_shown = &mut page.history.events;
    events_shown.retain(|event| event.status_detail != Some(Detail::Fetched));

    let mut current = CurrentEntity::default();
    let mut changes = Vec::new();
    let source = console.sources.get(&key.source);
    if let Some(source) = source {
        current = current_entity(&console.store, source, &key).await?;
        console
            .audience(&visitor.person)
            .redact_current(&mut current);
    }
    let has_changes = source.is_some() && visitor.person.reads_bodies;
    if has_changes {
        // The first event of the next, older page supplies the "before" values for the oldest event
        // of this page.
        let mut history = page.history.clone();
        history.events.extend(page.older.clone());
        // This also records the view in the audit log.
        changes = console.changes(&visitor.actor(), &history).await?;
    }

    if !current.has_counted_versions {
        page.history.gaps.clear();
    }
    if current.is_state_private || source.is_none() {
        page.states.clear();
        page.history.state = None;
    }

    let rows = event_rows(console, visitor, &page.history.events).await?;
    Ok(html! {
        div.heading {
            h1 { (name(&key.entity_type)) " " (name(&key.entity_id)) }
            @if page.history.deleted { (status("deleted")) }
        }
        @if source.is_none() { p.card { "This source is no longer configured, so its tables are unknown." } }
        @for row in &current.rows { (current_row(row, page.history.deleted)) }
        div #history .columns {
            section.card {
                h2 { "States over time" }
                (states(&page, &changes))
                @if before.is_some() || page.next.is_some() { p.about { "This covers the events on this page." } }
            }
            section.card { h2 { "Details" } (details(&page.history)) }
        }
        @if has_changes {
            details.card open[wanted.changes] {
                summary { "What each event changed" }
                (changes_table(&page.history, &changes))
            }
        }
        (events(&page, &rows, before.is_some()))
        @if has_changes { p.about { "Views of this page are recorded in the audit log." } }
        @if !visitor.person.reads_bodies { (no_content("The values of columns")) }
    })
}

fn details(entity: &EntityHistory) -> Markup {
    facts(&[
        ("Id", copyable(&entity.entity_id)),
        ("Source", text(&entity.source)),
        ("Tenant", text(&entity.scope)),
        ("State", text(or_dash(entity.state.as_deref()))),
        ("Current version", text(or_dash(entity.version))),
        (
            "Latest event",
            text(or_dash(entity.last_event_id.as_deref())),
        ),
        (
            "Occurred",
            at_or_dash(entity.occurred_at.map(|ns| ns.div_euclid(1_000_000))),
        ),
    ])
}

fn current_row(row: &CurrentRow, is_deleted: bool) -> Markup {
    let rows: Vec<_> = row.values.iter().map(value_row).collect();
    let values = |caption: &str| table(caption, &["Column", "Value", "Set by"], &rows);
    let problem = match &row.lookup {
        RowLookup::Found => {
            return html! {
                @if is_deleted { p.about { "An event deleted this entity, but " (row.table) " has a row for it." } }
                (values(&format!("Now in {}", row.table)))
                @if row.values.iter().any(|value| value.instead_of.is_some()) {
                    p.about { "A value differs if something else changed the row, or if the mapping changed after the event." }
                }
            };
        }
        RowLookup::Unreadable(why) => format!("The row in {} could not be read: {why}.", row.table),
        _ if is_deleted => {
            return html! { p.card { "An event deleted the row in " (row.table) "." } };
        }
        _ => format!("The table {} has no row for this entity.", row.table),
    };
    html! {
        p.card.problem { (problem) }
        @if !rows.is_empty() { (values(&format!("What the events wrote to {}", row.table))) }
    }
}

fn value_row(value: &CurrentValue) -> Vec<Markup> {
    vec![
        text(&value.column),
        html! {
            @if let Some(stored) = &value.value { code { (stored) } } @else { span.about { "null" } }
            @if let Some(written) = &value.instead_of {
                " " span.status.odd { "differs" } " The event has " code { (written) }
            }
        },
        match (&value.event_id, value.event_seq) {
            (Some(id), Some(seq)) => html! { a.id href={ "/events/" (seq) } { (id) } },
            (Some(id), None) => html! { code { (id) } span.about { " (no longer stored)" } },
            (None, _) => html! {},
        },
    ]
}

fn changes_table(entity: &EntityHistory, changes: &[ColumnChange]) -> Markup {
    let mut rows = Vec::new();
    for event in &entity.events {
        for change in changes
            .iter()
            .filter(|change| change.event_seq == event.seq)
        {
            rows.push(vec![
                html! { a.id href={ "/events/" (event.seq) } { (event.event_id) } },
                html! { span.about { (change.table) "." } (change.column) },
                text(or_dash(change.before.as_deref())),
                text(or_dash(change.after.as_deref())),
            ]);
        }
    }
    table(
        "Changes, latest first",
        &["Event", "Column", "Before", "After"],
        &rows,
    )
}

fn events(page: &EntityPage, rows: &[Vec<Markup>], has_newer: bool) -> Markup {
    let entity = &page.history;
    let path = entity_page(
        &entity.source,
        &entity.scope,
        &entity.entity_type,
        &entity.entity_id,
    );
    html! {
        (table("Events, latest first", &EVENT_HEAD, rows))
        p {
            @if has_newer { a.button href=(path) { "Latest events" } " " }
            @if let Some((version, seq)) = page.next {
                a.button rel="next" href={ (path) "&before_version=" (version) "&before=" (seq) "#history" } { "Older events" }
            }
        }
    }
}
