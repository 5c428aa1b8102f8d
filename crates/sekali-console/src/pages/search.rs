//! The results of the search in the header.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::text::url_encode;
use sekali_status::reports::{IdMatches, SearchIds};

use super::components::{entity_page, table, text, url};
use super::customer;
use super::event_rows::{EVENT_HEAD, event_rows};
use super::handler::{PageError, PageResult, query, render_page};
use crate::auth::Visitor;
use crate::customers::CustomerSearch;
use crate::input::{EventQuery, read};
use crate::state::ConsoleState;

/// The length limit of a search text. No id is longer.
const MAX_CHARS: usize = 255;
/// The most events that are shown for the key of a row.
const MAX_BY_KEY: i64 = 10;

pub(super) async fn show(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Search", async |visitor| {
        render_search(&console, &request, visitor).await
    })
    .await
}

async fn render_search(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let fields = query(request);
    let wanted = fields
        .iter()
        .find(|(name, _)| name == "q")
        .map_or("", |(_, value)| value.trim());
    let top = html! {
        h1 { "Search" }
        form.filters action="/search" {
            span { label for="q" { "Id, email address, row key, #number or name" } input #q name="q" value=(wanted) maxlength=(MAX_CHARS) required; }
            button.primary { "Search" }
        }
    };

    if wanted.is_empty() {
        return Ok(html! { (top) (hint()) });
    }
    if wanted.chars().count() > MAX_CHARS {
        return Err(PageError::Input(html! {
            (top)
            p.problem role="alert" { "An id has at most " (MAX_CHARS) " characters." }
        }));
    }

    let by_key = EventQuery {
        key: Some(wanted.to_owned()),
        limit: Some(MAX_BY_KEY),
        hides_fetched_notices: true,
        ..EventQuery::default()
    };
    let is_customer_field = |(name, _): &&(String, String)| name == "q" || name == "look_from";
    let search: CustomerSearch = read(fields.iter().filter(is_customer_field).cloned())?;
    let customers = console.find_customers(&visitor.actor(), &search).await?;
    let has_customers = !customers.customers.is_empty() || !customers.other_events.is_empty();
    let customers = customer::matches(console, visitor, wanted, &customers).await?;

    let (found, by_key) = tokio::try_join!(
        console.store.read(SearchIds::new(wanted)),
        console.store.read(by_key.page()?)
    )?;
    let events = event_rows(console, visitor, &found.events).await?;
    let of_row = event_rows(console, visitor, &by_key.events).await?;

    Ok(html! {
        (top)
        (customers)
        @if !of_row.is_empty() { (table("Events about a row or an entity with this key", &EVENT_HEAD, &of_row)) }
        @if by_key.next.is_some() { p { a href=(url("/events", [("key", wanted)])) { "List all events with this key" } } }
        (results(console, wanted, &found, &events, of_row.is_empty() && !has_customers))
        @if visitor.person.reads_bodies {
            p { a.button href=(url("/events", [("text", wanted)])) { "Search in bodies" } " " span.about { "This is recorded in the audit log." } }
        }
        (hint())
    })
}

fn hint() -> Markup {
    html! {
        p.about {
            "The start of an id is found however old it is, if upper and lower case match. "
            "Among the newest " (SearchIds::RECENT_EVENTS) " events, any part of an event id or entity id is found, ignoring case. "
            "A customer's id and the key of one of your rows must match exactly. A search for an email address is recorded in the audit log. "
            "A message id is found by its start, as in " code { "msg_42" } "."
        }
    }
}

fn results(
    console: &ConsoleState,
    wanted: &str,
    found: &IdMatches,
    events: &[Vec<Markup>],
    has_nothing_else: bool,
) -> Markup {
    let entities: Vec<_> = found
        .entities
        .iter()
        .map(|entity| {
            let page = entity_page(
                &entity.source,
                &entity.scope,
                &entity.entity_type,
                &entity.entity_id,
            );
            vec![
                html! { a.id href=(page) { (entity.entity_id) } },
                text(&entity.entity_type),
                html! { (&*entity.source) " " span.about { (entity.scope) } },
            ]
        })
        .collect();
    let others = other_rows(console, wanted, found);

    html! {
        @if !entities.is_empty() { (table("Entities", &["Entity", "Type", "Source"], &entities)) }
        @if !others.is_empty() { (table("Sources, destinations, messages and replays", &["Name", "Kind"], &others)) }
        @if !events.is_empty() { (table("Events", &EVENT_HEAD, events)) }
        @if entities.is_empty() && events.is_empty() && others.is_empty() && has_nothing_else {
            p.card {
                "Nothing matches " code { (wanted) } ". An event may have it only in its body, or its request may have been "
                a href="/refusals" { "refused" } "."
            }
        }
        @if found.has_more { p { "These are the first matches. Type more of the id to find others." } }
        @if found.skipped_tenants { p { "There are too many tenants to search all of their older event ids here." } }
        @if found.has_more || found.skipped_tenants {
            p { a href=(url("/events", [("id", wanted)])) { "List all events whose id starts with " (wanted) } }
        }
    }
}

fn other_rows(console: &ConsoleState, wanted: &str, found: &IdMatches) -> Vec<Vec<Markup>> {
    let part = wanted.to_lowercase();
    let row = |name: &str, page: String, kind: &str| {
        vec![html! { a.id href=(page) { (name) } }, text(kind)]
    };

    let sources = console
        .sources
        .iter()
        .filter(|source| source.id.to_lowercase().contains(&part))
        .map(|source| {
            row(
                &source.id,
                url("/events", [("source", &*source.id)]),
                "source",
            )
        });

    let destinations = console
        .destinations
        .iter()
        .filter(|to| to.id.to_lowercase().contains(&part))
        .map(|to| {
            row(
                &to.id,
                format!("/destinations/{}", url_encode(&to.id)),
                "destination",
            )
        });

    let messages = found.messages.iter().map(|message| {
        row(
            &message.id,
            format!("/events/{}#message-{}", message.event_seq, message.seq),
            &format!("message to {}", message.destination),
        )
    });
    let replays = found
        .replays
        .iter()
        .map(|id| row(id, format!("/replays/{}", url_encode(id)), "replay"));

    sources
        .chain(destinations)
        .chain(messages)
        .chain(replays)
        .collect()
}
