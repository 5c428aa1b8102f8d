//! The variants that wait for a review.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::html;
use sekali_status::reports::ListVariants;
use serde::Deserialize;

use super::components::{at, pager, table, text};
use super::handler::{PageResult, query, render_page};
use crate::input::read;
use crate::state::ConsoleState;

const PAGE_LEN: usize = 100;

#[derive(Deserialize)]
struct VariantsQuery {
    before: Option<i64>,
}

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Variants", async |_| {
        render_list(&console, &request).await
    })
    .await
}

async fn render_list(console: &ConsoleState, request: &Parts) -> PageResult {
    let VariantsQuery { before } = read(query(request))?;
    let limit = PAGE_LEN as i64 + 1;
    let mut open = console.store.read(ListVariants { before, limit }).await?;
    let older = open
        .get(PAGE_LEN)
        .map(|next| format!("/variants?before={}", next.id + 1));
    open.truncate(PAGE_LEN);

    let rows = open.iter().map(|variant| {
        vec![
            html! { a href={ "/events/" (variant.event_seq) "?body" } { (variant.event_id) } },
            text(variant.words()),
            text(&variant.source),
            text(variant.seen),
            at(variant.last_at),
        ]
    });
    let rows: Vec<_> = rows.collect();

    Ok(html! {
        h1 { "Variants" }
        p { "A variant reuses a known event id for other content, or repeats a known body under a new id. Only the original is applied. Open an event to accept or dismiss its variant." }
        div #open-variants data-refresh="5" {
            (table("Not reviewed yet", &["Event", "What arrived", "Source", "Times received", "Last received"], &rows))
            (pager("variants", before.map(|_| "/variants".to_owned()), older))
        }
    })
}
