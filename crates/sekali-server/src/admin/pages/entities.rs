//! The entity list and the page of one entity, with a chart of arrival order against position.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali::ColumnChange;
use sekali::store::{EntityHistory, EventRow, ListGaps, WaitingEntity};

use super::components::{EVENT_HEAD, at, entity_page, event_row, facts, table, text};
use super::handler::{query, render_page};
use crate::admin::input::read;
use crate::admin::queries::{EntitiesQuery, Entity, EntityQuery};
use crate::admin::state::Admin;
use crate::format::{or_dash, time_ns};

/// The most waiting entities that are listed.
const MAX_GAPS: i64 = 50;

pub(super) async fn list(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Entities", async |_| {
        let fields = query(&request);
        let is_chosen = fields.iter().any(|(name, value)| name == "source" && !value.is_empty());
        let which = if is_chosen {
            Some(read::<EntitiesQuery>(fields)?)
        } else {
            None
        };
        let found = match &which {
            Some(which) => admin.store.read(which.clone().list()?).await?,
            None => Vec::new(),
        };
        let chosen = which.as_ref().map(|which| which.source.as_str());
        let gaps = ListGaps {
            source: chosen.map(str::to_owned),
            limit: MAX_GAPS,
        };
        let gaps = admin.store.read(gaps).await?;
        let scope = which.as_ref().map_or("", |which| &which.scope);
        let rows = found.iter().map(|entity| {
            let source = chosen.unwrap_or_default();
            let page = entity_page(source, scope, &entity.entity_type, &entity.entity_id);
            vec![
                text(&entity.entity_type),
                html! { a href=(page) { (entity.entity_id) } },
                text(or_dash(entity.version)),
                text(or_dash(entity.occurred_at.map(time_ns))),
                text(or_dash(entity.state.as_deref())),
                text(if entity.deleted { "deleted" } else { "" }),
            ]
        });
        let rows: Vec<_> = rows.collect();
        Ok(html! {
            h1 { "Entities" }
            form.filters method="get" action="/entities" {
                span {
                    label for="source" { "Source" }
                    select #source name="source" required {
                        @for source in admin.sources.iter() {
                            option value=(source.id) selected[chosen == Some(&source.id)] { (source.id) }
                        }
                    }
                }
                span { label for="type" { "Type" } input #type name="type" value=[which.as_ref().and_then(|which| which.entity_type.as_deref())]; }
                button { "Show" }
            }
            @if which.is_some() {
                (table("By type and id", &["Type", "Id", "Version", "Occurred", "State", ""], &rows))
            }
            @if !gaps.is_empty() { (waiting(&gaps)) }
        })
    })
    .await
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

pub(super) async fn show(State(admin): State<Arc<Admin>>, request: Parts) -> Response {
    render_page(&admin, &request, "Entities", async |visitor| {
        let one: EntityQuery = read(query(&request))?;
        let Entity { history: entity, changes } = admin.entity(&visitor.actor(), one).await?;
        let page = entity_page(&entity.source, &entity.scope, &entity.entity_type, &entity.entity_id);
        let rows: Vec<_> = entity.events.iter().map(event_row).collect();
        let gaps: Vec<String> = entity
            .gaps
            .iter()
            .map(|gap| format!("{} to {}", gap.from, gap.to))
            .collect();
        Ok(html! {
            h1 { (entity.entity_type) " " (entity.entity_id) }
            (facts(&[
                ("Source", entity.source.clone()),
                ("Current version", or_dash(entity.version)),
                ("Latest event time", or_dash(entity.occurred_at.map(time_ns))),
                ("Latest event", or_dash(entity.last_event_id.as_deref())),
                ("State", or_dash(entity.state.as_deref())),
                ("Deleted", if entity.deleted { "yes".to_owned() } else { String::new() }),
                ("Missing versions", gaps.join(", ")),
            ]))
            (order_chart(&entity))
            (table("Events, latest first", &EVENT_HEAD, &rows))
            @match changes {
                Some(changes) => (changes_table(&entity, &changes)),
                None => p { a href={ (page) "&changes=true" } { "Show what each event changed" } " (access is recorded in the audit log)" },
            }
        })
    })
    .await
}

/// Lists the columns that each event changed.
fn changes_table(entity: &EntityHistory, changes: &[ColumnChange]) -> Markup {
    let name = |seq| {
        let event = entity.events.iter().find(|event| event.seq == seq);
        event.map_or("", |event| &event.event_id)
    };
    let rows = changes.iter().map(|change| {
        vec![
            html! { a href={ "/events/" (change.event_seq) } { (name(change.event_seq)) } },
            text(&change.table),
            text(&change.column),
            text(or_dash(change.before.as_deref())),
            text(or_dash(change.after.as_deref())),
        ]
    });
    let rows: Vec<_> = rows.collect();
    table(
        "Changes, oldest first",
        &["Event", "Table", "Column", "Before", "After"],
        &rows,
    )
}

/// Plots arrival order against position. Events below the diagonal arrived late.
fn order_chart(entity: &EntityHistory) -> Markup {
    const STEP: usize = 16;
    const EDGE: usize = 12;
    let mut arrived: Vec<&EventRow> = entity.events.iter().collect();
    arrived.sort_by_key(|event| event.seq);
    let mut ordered = arrived.clone();
    ordered.sort_by_key(|event| (event.source_version, event.occurred_at, event.seq));
    let side = arrived.len().saturating_sub(1) * STEP + 2 * EDGE;
    let position = |event: &EventRow| {
        ordered
            .iter()
            .position(|known| known.seq == event.seq)
            .unwrap_or(0)
    };
    let point = |(index, event): (usize, &&EventRow)| {
        let (x, y) = (EDGE + index * STEP, side - EDGE - position(event) * STEP);
        let class = match event.status.as_str() {
            "processed" => "good",
            "dead_letter" | "failed" => "bad",
            _ => "quiet",
        };
        let version = or_dash(event.source_version);
        html! {
            a href={ "/events/" (event.seq) } {
                circle class=(class) cx=(x) cy=(y) r="6" {
                    title { (event.event_id) ", version " (version) ": " (event.status) }
                }
            }
        }
    };
    html! {
        @if arrived.len() > 1 {
            figure.square {
                svg viewBox={ "0 0 " (side) " " (side) } role="group" aria-label="Arrival and position of each event" {
                    line class="axis" x1=(EDGE) y1=(side - EDGE) x2=(side - EDGE) y2=(EDGE) {}
                    @for one in arrived.iter().enumerate() { (point(one)) }
                }
                figcaption {
                    "Left to right: arrival order. Bottom to top: correct order. Events on the line arrived in order, and events below it arrived late. "
                    span.status.good { "applied" } " " span.status.quiet { "ignored" } " " span.status.bad { "failed" }
                }
            }
        }
    }
}
