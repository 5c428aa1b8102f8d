//! What pages are put together from.

use maud::{DOCTYPE, Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sekali::store::EventRow;

use crate::admin::people::Visitor;
use crate::cli::output::{or_dash, time, time_ns};

const PAGES: [(&str, &str); 8] = [
    ("/", "Overview"),
    ("/events", "Events"),
    ("/variants", "Variants"),
    ("/entities", "Entities"),
    ("/destinations", "Destinations"),
    ("/replays", "Replays"),
    ("/sources", "Sources"),
    ("/audit", "Record"),
];

/// What stands in a part of a path as it is.
const IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Writes a text as a part of a path or a query.
pub(super) fn part(text: &str) -> String {
    utf8_percent_encode(text, IN_PATHS).to_string()
}

/// Writes a whole page.
pub(super) fn page(visitor: Option<&Visitor>, title: &str, main: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Sekali" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/style.css";
                script src="/script.js" defer {}
            }
            body {
                a.skip href="#main" { "Skip to the content" }
                @if let Some(visitor) = visitor {
                    header {
                        strong { "Sekali" }
                        nav aria-label="Pages" {
                            @for (path, name) in PAGES {
                                a href=(path) aria-current=[(name == title).then_some("page")] { (name) }
                            }
                        }
                        form method="post" action="/logout" {
                            input type="hidden" name="origin_key" value=(visitor.form_key());
                            span.about { (visitor.person.name) " (" (visitor.person.role) ") " }
                            button.plain { "Log out" }
                        }
                    }
                }
                main #main { (main) }
            }
        }
    }
}

/// Writes what every form carries.
pub(super) fn form_key(visitor: &Visitor) -> Markup {
    html! {
        input type="hidden" name="form" value=(visitor.form_key());
        input type="hidden" name="once" value=(format!("{:016x}", fastrand::u64(..)));
    }
}

/// Writes a field for why something is done.
pub(super) fn why(id: &str, is_needed: bool) -> Markup {
    html! {
        label for=(id) { "Why" }
        input id=(id) name="why" maxlength="500" required[is_needed];
    }
}

/// Writes a button that does one thing, with a form of its own.
pub(super) fn button(visitor: &Visitor, action: &str, text: &str) -> Markup {
    html! {
        @if visitor.is_operator() {
            form.inline method="post" action=(action) { (form_key(visitor)) button { (text) } }
        }
    }
}

/// Writes a table; one that would be empty says so.
pub(super) fn table(caption: &str, head: &[&str], rows: &[Vec<Markup>]) -> Markup {
    html! {
        div.scroll tabindex="0" role="region" aria-label=(caption) {
            table {
                caption { (caption) }
                thead { tr { @for name in head { th scope="col" { (name) } } } }
                tbody {
                    @for row in rows { tr { @for cell in row { td { (cell) } } } }
                    @if rows.is_empty() { tr { td colspan=(head.len()) { "Nothing." } } }
                }
            }
        }
    }
}

/// Writes pairs of a name and a value; those without a value are left out.
pub(super) fn facts(facts: &[(&str, String)]) -> Markup {
    let known = facts
        .iter()
        .filter(|(_, value)| !value.is_empty() && value != "-");
    html! { dl { @for (name, value) in known { dt { (name) } dd { (value) } } } }
}

/// Writes a text in a cell.
pub(super) fn text(text: impl ToString) -> Markup {
    html! { (text.to_string()) }
}

/// Writes a time in milliseconds UTC.
pub(super) fn at(at_ms: i64) -> Markup {
    let text = time(at_ms);
    html! { time datetime=(text) { (text) } }
}

/// Writes where something stands, so that trouble is seen.
pub(super) fn status(status: &str) -> Markup {
    let class = match status {
        "processed" | "accepted" | "running" | "done" => "good",
        "dead_letter" | "failed" | "unavailable" => "bad",
        "rejected_inconsistent_duplicate" | "rejected_replay" | "rejected_signature" => "odd",
        _ => "quiet",
    };
    html! { span class={ "status " (class) } { (status) } }
}

pub(super) const EVENT_HEAD: [&str; 8] = [
    "Number", "Event", "Type", "Entity", "Version", "Occurred", "Status", "Received",
];

/// Returns where an entity is shown.
pub(super) fn entity_page(source: &str, scope: &str, entity_type: &str, id: &str) -> String {
    format!(
        "/entity?source={}&scope={}&type={}&id={}",
        part(source),
        part(scope),
        part(entity_type),
        part(id)
    )
}

/// Writes an event as a row.
pub(super) fn event_row(event: &EventRow) -> Vec<Markup> {
    let entity = entity_page(
        &event.source,
        &event.scope,
        &event.entity_type,
        &event.entity_id,
    );
    vec![
        html! { a href={ "/events/" (event.seq) } { "#" (event.seq) } },
        text(&event.event_id),
        text(&event.event_type),
        html! { @if !event.entity_id.is_empty() { a href=(entity) { (event.entity_id) } } },
        text(or_dash(event.source_version)),
        text(or_dash(event.occurred_at.map(time_ns))),
        html! { (status(&event.status)) @if let Some(reason) = &event.reason { " " (reason) } },
        at(event.received_at),
    ]
}
