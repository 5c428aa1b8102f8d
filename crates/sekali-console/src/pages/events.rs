//! The list of events. It refreshes itself.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use sekali_sources::NOTICE_TYPE;
use sekali_status::health::ALERTS;
use sekali_status::watch::event_types::read_type_names;

use super::components::{filtered, invalid_filter, table, url};
use super::event_rows::{EVENT_HEAD, event_rows};
use super::handler::{PageError, PageResult, known_query, query, render_page};
use super::retry;
use crate::auth::Visitor;
use crate::input::{self, EventQuery, read};
use crate::state::ConsoleState;
use newer::NewerPage;

mod filters;
mod newer;

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Events", async |visitor| {
        render_list(&console, &request, visitor).await
    })
    .await
}

async fn render_list(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let fields = filters::in_use(known_query::<EventQuery>(request));
    let mut which: EventQuery = read(fields.clone())?;

    // Sekali's own alerts are events too.
    // They are hidden unless the user filters by source, id, entity or type.
    let names_events = [&which.source, &which.id, &which.entity, &which.event_type]
        .iter()
        .any(|filter| filter.is_some());
    which.hides_alerts = !names_events && console.sources.get(ALERTS).is_some();

    // Each change would be listed twice, as its notice and as its event.
    // A user who asks for notices still gets them all.
    which.hides_fetched_notices =
        which.id.is_none() && which.event_type.as_deref() != Some(NOTICE_TYPE);

    if let NewerPage { after: Some(seq) } = read(query(request))? {
        which.before = newer::page_above(console, &which, seq).await?;
    }

    let actor = visitor.actor();
    let (types, page) = tokio::join!(
        read_type_names(&console.store),
        console.events(&actor, &which)
    );
    let top = html! {
        div.heading { h1 { "Events" } span #keys .about hidden { kbd { "j" } " and " kbd { "k" } " step through the events" } }
        (filters::form(console, visitor, &which, &types?))
    };
    let page = match page {
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => {
            let main = html! { (top) (invalid_filter(&problem.detail)) };
            return Err(PageError::Input(main));
        }
        page => page?,
    };

    let rows = event_rows(console, visitor, &page.events).await?;
    let page_at = |cursor: &str, seq: Option<i64>| {
        let pairs = fields.iter().map(|(name, value)| (&**name, &**value));
        let kept = pairs.filter(|(name, _)| *name != "before");
        let seq = seq.map(|seq| seq.to_string()).unwrap_or_default();
        url("/events", kept.chain([(cursor, &*seq)]))
    };
    let is_full_page = rows.len() as i64 == input::rows(which.limit)?;
    let retry = retry::form_for_list(console, visitor, &which, &page.events).await?;
    // Each search in bodies adds to the audit log, so a search does not refresh itself.
    let refresh_seconds = which
        .text
        .is_none()
        .then_some(which.before.map_or(2, |_| 5));
    let this_page = page_at("before", which.before);

    let list = html! {
        @for seq in &page.damaged {
            p.problem role="alert" { "The body of " a href={ "/events/" (seq) } { "event #" (seq) } " is damaged, so it was not searched." }
        }
        @if rows.is_empty() && page.next.is_none() {
            (no_events(!fields.is_empty()))
        } @else {
            (table("Newest first", &EVENT_HEAD, &rows))
        }
        @if which.before.is_some() || page.next.is_some() {
            p.pager {
                @if let Some(before) = which.before {
                    a.button rel="first" href=(page_at("before", None)) { "Newest events" }
                    a.button rel="prev" href=(page_at("after", Some(before.saturating_sub(1)))) { "Newer events" }
                }
                @if let Some(next) = page.next {
                    a.button rel="next" href=(page_at("before", Some(next))) { "Older events" }
                    @if !is_full_page { span.about { "Events below #" (next) " were not searched yet." } }
                }
            }
        }
        @if which.hides_alerts {
            p.about { "Sekali's own alerts are left out. " a href=(url("/events", [("source", ALERTS)])) { "List the alerts" } }
        }
    };
    let list = html! {
        div #list-actions { (retry) }
        // While the user reads the list, the script leaves its rows in place and shows this link
        // instead.
        div.notice aria-live="polite" { a #new-events .button.primary href=(this_page) hidden {} }
        div #events data-refresh=[refresh_seconds] data-from=(this_page) { (list) }
    };
    Ok(html! { (top) (filtered(list)) })
}

fn no_events(is_filtered: bool) -> Markup {
    html! {
        p.card {
            @if is_filtered {
                "No event matches. " a href="/events" { "List all events" }
            } @else {
                "No event is stored yet. Give your provider the path of a " a href="/sources" { "source" } ", or try one with "
                code { "sekali send" } ". If you expected an event, its request may have been " a href="/refusals" { "refused" } "."
            }
        }
    }
}
