//! The handlers of an application, and the event types that have none.

use maud::{Markup, html};
use sekali_model::text::or_dash;
use sekali_status::handlers::{HandlerLine, HandlerOverview, HandlerState, UnmatchedType};

use crate::pages::components::{at, name, status, table, text, url};

pub(super) fn tables(overview: &HandlerOverview) -> Markup {
    let id = &overview.id;
    let handlers: Vec<_> = overview.handlers.iter().map(handler_row).collect();
    let unmatched: Vec<_> = overview.unmatched.iter().map(unmatched_row).collect();
    html! {
        (table(&format!("Handlers of {id}"), &["Status", "Handler", "Kind", "Source", "Types", "Last run"], &handlers))
        p.about {
            @match overview.listed_at {
                Some(listed_at) => { "The application last listed its handlers " (at(listed_at)) "." }
                None => "The application has not listed its handlers, so only those that its answers named are shown.",
            }
        }
        @if !unmatched.is_empty() {
            (table(&format!("Types that have never matched a handler of {id}"), &["Type", "Source", "Last event", "Hint"], &unmatched))
        }
    }
}

fn handler_row(line: &HandlerLine) -> Vec<Markup> {
    vec![
        status(match line.state {
            HandlerState::Active => "ok",
            HandlerState::Missing => "missing",
            HandlerState::UnknownSource => "unknown_source",
            HandlerState::NotSent => "gets_no_events",
        }),
        html! { strong { (line.name) } },
        text(or_dash(line.kind)),
        text(&line.source),
        html! {
            @for pattern in &line.types {
                div { (name(pattern)) @if line.unused_types.contains(pattern) { " " span.about { "(never matched)" } } }
            }
        },
        line.ran_at.map_or_else(|| text("never"), at),
    ]
}

fn unmatched_row(unmatched: &UnmatchedType) -> Vec<Markup> {
    let UnmatchedType {
        source,
        event_type,
        seen_at,
        similar,
    } = unmatched;
    vec![
        html! { a href=(url("/events", [("source", &**source), ("type", event_type)])) { (name(event_type)) } },
        text(source),
        at(*seen_at),
        html! { @if let Some(similar) = similar { span.problem { "a handler names " (similar) ", which may be a typo" } } },
    ]
}
