//! A customer's page, and the customers among the results of a search.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::event::CustomerKey;
use sekali_model::text::counted;
use sekali_sources::NOTICE_TYPE;
use sekali_status::customers::{CustomerEvent, LookedBack, Matches, Timeline};
use sekali_status::display::format::origin_mark;

use super::components::{at, name, pager, table, url};
use super::event_rows::{EVENT_HEAD, event_rows, result_badge, type_and_id, what_happened};
use super::handler::{PageResult, known_query, render_page};
use crate::auth::Visitor;
use crate::customers::CustomerQuery;
use crate::input::read;
use crate::problem::Problem;
use crate::state::ConsoleState;

mod state;

const HEAD: [&str; 7] = [
    "Result",
    "Event",
    "Amount",
    "Refunded",
    "State",
    "What happened",
    "Received",
];

pub(super) async fn show(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Customer", async |visitor| {
        render_customer(&console, &request, visitor).await
    })
    .await
}

async fn render_customer(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let query: CustomerQuery = read(known_query::<CustomerQuery>(request))?;
    let timeline = console.customer(&visitor.actor(), &query).await?;
    let before = query.before.map(|seq| seq.to_string()).unwrap_or_default();
    let source = console.sources.get(&timeline.source);

    Ok(html! {
        h1 { "Customer " (name(&timeline.customer_id)) " " span.about { (owner(&timeline)) } }
        (waiting_notices(&timeline))
        @if let Some(newest) = &timeline.state { (state::render(newest)) }
        (events("Events, latest first", &timeline))
        (pager("events", query.before.map(|_| page(&timeline, &[])), timeline.next.map(|next| page(&timeline, &[("before", &next.to_string())]))))
        @if let Some(stop) = timeline.looked_back {
            @let from = stop.seq.to_string();
            (look_further(UNREAD, stop, &page(&timeline, &[("before", &before), ("look_from", &from)])))
        } @else if timeline.next.is_none() {
            p.about { "No older event names this customer, in its stored id or in a body that is still kept." }
        }
        (damaged(&timeline.damaged))
        p.about { "Events that name no customer are not listed, such as Stripe's disputes and PayPal's payments." }
        @if source.is_some_and(|source| !source.mapping.has_customers()) {
            p.card { "This source has no " code { "map.customer_id" } ", so its events name no customer." }
        } @else if source.is_some_and(|source| source.may_hide_customers(&console.settings.private)) {
            p.about { "An event is left out if it may have the customer's id only in a private field." }
        }
    })
}

/// Renders the customers that a search has found, each with the newest events.
pub(super) async fn matches(
    console: &ConsoleState,
    visitor: &Visitor,
    wanted: &str,
    matches: &Matches,
) -> Result<Markup, Problem> {
    let is_address = Matches::address_in(wanted).is_some();
    let others = event_rows(console, visitor, &matches.other_events).await?;
    Ok(html! {
        @for timeline in &matches.customers {
            h2 { "Customer " a.id href=(page(timeline, &[])) { (timeline.customer_id) } " " span.about { (owner(timeline)) } }
            (waiting_notices(timeline))
            (events(&format!("Latest events of {}", timeline.customer_id), timeline))
            @if timeline.next.is_some() { p { a href=(page(timeline, &[])) { "All events of this customer" } } }
        }
        @if !others.is_empty() { (table("Events with this address and no customer", &EVENT_HEAD, &others)) }
        @if matches.has_more { p { "These are the first customers and events that match." } }
        @if let Some(stop) = matches.looked_back {
            @let further = url("/search", [("q", wanted), ("look_from", &stop.seq.to_string())]);
            (look_further(if is_address { "The newest events are not indexed yet, so their bodies were read." } else { UNREAD }, stop, &further))
        }
        (damaged(&matches.damaged))
    })
}

/// Renders a customer's id as a link to the customer's page.
pub(super) fn link(CustomerKey { source, scope, id }: &CustomerKey) -> Markup {
    let page = url(
        "/customer",
        [("source", &**source), ("scope", scope), ("id", id)],
    );
    html! { a.id href=(page) data-copy=(id) { (id) } }
}

const UNREAD: &str = "Events that were stored without a customer id, as before an upgrade, are found in their bodies.";

fn look_further(why: &str, stop: LookedBack, further: &str) -> Markup {
    html! {
        p.about { (why) " This page looked back to event #" (stop.seq) ", received " (at(stop.received_at)) "." }
        p { a.button href=(further) { "Look further" } }
    }
}

/// Warns that the customer's newest events may be missing, because their objects are not fetched
/// yet.
fn waiting_notices(timeline: &Timeline) -> Markup {
    let notices = [
        ("source", &*timeline.source),
        ("tenant", &timeline.scope),
        ("type", NOTICE_TYPE),
        ("result", "waiting,retrying,failed"),
    ];
    html! {
        @if timeline.waiting_notices > 0 {
            p.card {
                strong { "This list may be incomplete. " }
                "Sekali has not fetched the details of "
                a.nowrap href=(url("/events", notices)) { (counted(timeline.waiting_notices, "notice")) }
                " from the provider yet. Only the details name the customer."
            }
        }
    }
}

/// Renders an amount with its currency.
pub(super) fn money(amount: Option<&str>, currency: Option<&str>) -> Markup {
    html! { @if let Some(amount) = amount { span.nowrap { (amount) " " (currency.unwrap_or_default()) } } }
}

fn damaged(seqs: &[i64]) -> Markup {
    html! {
        @if !seqs.is_empty() {
            p.problem {
                "These events were not searched, because their bodies are damaged:"
                @for seq in seqs { " " a href={ "/events/" (seq) } { "#" (seq) } }
            }
        }
    }
}

fn owner(timeline: &Timeline) -> Markup {
    html! { "of " (timeline.source) @if !timeline.scope.is_empty() { ", tenant " (timeline.scope) } }
}

/// Returns the path of a customer's page.
/// The path lists the events that were found in bodies, so that the next page has them too.
fn page(timeline: &Timeline, more: &[(&str, &str)]) -> String {
    let found = Vec::from_iter(timeline.found.iter().map(i64::to_string)).join(",");
    let customer = [
        ("source", &*timeline.source),
        ("scope", &timeline.scope),
        ("id", &timeline.customer_id),
        ("found", &found),
    ];
    url(
        "/customer",
        customer.into_iter().chain(more.iter().copied()),
    )
}

fn events(caption: &str, timeline: &Timeline) -> Markup {
    table(
        caption,
        &HEAD,
        &Vec::from_iter(timeline.events.iter().map(row)),
    )
}

fn row(
    CustomerEvent {
        event,
        amount,
        refunded,
        currency,
        state,
    }: &CustomerEvent,
) -> Vec<Markup> {
    vec![
        html! { (result_badge(event.result.kind)) (origin_mark(event)) },
        type_and_id(event),
        money(amount.as_deref(), currency.as_deref()),
        money(refunded.as_deref(), currency.as_deref()),
        html! { @if let Some(state) = state { (name(state)) } },
        what_happened(&event.result),
        at(event.received_at),
    ]
}
