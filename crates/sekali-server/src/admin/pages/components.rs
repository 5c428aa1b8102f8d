//! The HTML components that pages share.

use maud::{DOCTYPE, Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sekali::store::EventRow;

use crate::admin::auth::Visitor;
use crate::format::{or_dash, origin_mark, time, time_ns};

const PAGES: [(&str, &str); 8] = [
    ("/", "Overview"),
    ("/events", "Events"),
    ("/variants", "Variants"),
    ("/entities", "Entities"),
    ("/destinations", "Destinations"),
    ("/replays", "Replays"),
    ("/sources", "Sources"),
    ("/audit", "Audit log"),
];

/// All characters except the unreserved ones of RFC 3986.
const URL_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Percent-encodes a path segment or query value.
pub(super) fn url_encode(text: &str) -> String {
    utf8_percent_encode(text, URL_ENCODED).to_string()
}

/// Renders a whole page.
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

/// Renders the hidden fields of every form: the session's key and an idempotency key.
pub(super) fn form_key(visitor: &Visitor) -> Markup {
    html! {
        input type="hidden" name="form" value=(visitor.form_key());
        input type="hidden" name="once" value=(format!("{:016x}", fastrand::u64(..)));
    }
}

/// Renders the input for the reason that goes into the audit log.
pub(super) fn why(id: &str, is_required: bool) -> Markup {
    html! {
        label for=(id) { "Reason" }
        input id=(id) name="why" maxlength="500" required[is_required];
    }
}

/// Renders a button in its own form. Only operators see it.
pub(super) fn button(visitor: &Visitor, action: &str, text: &str) -> Markup {
    html! {
        @if visitor.is_operator() {
            form.inline method="post" action=(action) { (form_key(visitor)) button { (text) } }
        }
    }
}

/// Renders a table, with a placeholder row if it is empty.
pub(super) fn table(caption: &str, head: &[&str], rows: &[Vec<Markup>]) -> Markup {
    html! {
        div.scroll tabindex="0" role="region" aria-label=(caption) {
            table {
                caption { (caption) }
                thead { tr { @for name in head { th scope="col" { (name) } } } }
                tbody {
                    @for row in rows { tr { @for cell in row { td { (cell) } } } }
                    @if rows.is_empty() { tr { td colspan=(head.len()) { "No entries." } } }
                }
            }
        }
    }
}

/// Renders a definition list, omitting empty values.
pub(super) fn facts(facts: &[(&str, String)]) -> Markup {
    let known = facts
        .iter()
        .filter(|(_, value)| !value.is_empty() && value != "-");
    html! { dl { @for (name, value) in known { dt { (name) } dd { (value) } } } }
}

/// Renders escaped text.
pub(super) fn text(text: impl ToString) -> Markup {
    html! { (text.to_string()) }
}

/// Renders Unix milliseconds as a UTC timestamp.
pub(super) fn at(at_ms: i64) -> Markup {
    let text = time(at_ms);
    html! { time datetime=(text) { (text) } }
}

/// Renders a status or outcome, coloured by severity.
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

/// Returns the path of an entity's page.
pub(super) fn entity_page(source: &str, scope: &str, entity_type: &str, id: &str) -> String {
    format!(
        "/entity?source={}&scope={}&type={}&id={}",
        url_encode(source),
        url_encode(scope),
        url_encode(entity_type),
        url_encode(id)
    )
}

/// Renders an event as a table row.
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
        html! { (status(&event.status)) (origin_mark(event)) @if let Some(reason) = &event.reason { " " (reason) } },
        at(event.received_at),
    ]
}
