//! The variants that wait for a review.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::html;
use sekali_status::reports::ListVariants;

use super::components::{at, table, text};
use super::handler::{PageResult, render_page};
use crate::state::ConsoleState;

const PAGE_LEN: i64 = 100;

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Variants", async |_| {
        render_list(&console).await
    })
    .await
}

async fn render_list(console: &ConsoleState) -> PageResult {
    let list = ListVariants {
        before: None,
        limit: PAGE_LEN,
    };
    let open = console.store.read(list).await?;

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
        (table("Not reviewed yet", &["Event", "What arrived", "Source", "Times received", "Last received"], &rows))
    })
}
