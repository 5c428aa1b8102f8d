//! The filters above the list of events.
//!
//! Type and time each have a menu of the usual values, and a field for any other value under "More
//! filters". Both have the same name, and the field wins.

use std::collections::BTreeMap;

use maud::{Markup, html};
use sekali_model::reason::Status;
use sekali_status::health::ALERTS;
use sekali_status::reports::ResultKind;

use crate::auth::Visitor;
use crate::input::EventQuery;
use crate::state::ConsoleState;

const AGES: [(&str, &str); 5] = [
    ("10m", "last 10 minutes"),
    ("1h", "last hour"),
    ("24h", "last 24 hours"),
    ("7d", "last 7 days"),
    ("30d", "last 30 days"),
];

/// Drops the blank fields of the form, and a menu's value if the field of the same name has one.
/// It trims the others, since a pasted id often has a space at its end.
pub(super) fn in_use(fields: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut used: Vec<(String, String)> = Vec::new();
    let trimmed = fields
        .into_iter()
        .map(|(name, value)| (name, value.trim().to_owned()));
    for (name, value) in trimmed.filter(|(_, value)| !value.is_empty()) {
        used.retain(|(earlier, _)| *earlier != name);
        used.push((name, value));
    }
    used
}

/// Renders the form. `types` has the event types of each source.
pub(super) fn form(
    console: &ConsoleState,
    visitor: &Visitor,
    which: &EventQuery,
    types: &BTreeMap<String, Vec<String>>,
) -> Markup {
    let is_listed_type = |name: &String| types.values().any(|names| names.contains(name));
    let is_listed_age = |since: &String| AGES.iter().any(|(age, _)| age == since);
    let other_type = which
        .event_type
        .clone()
        .filter(|name| !is_listed_type(name));
    let other_since = which.since.clone().filter(|since| !is_listed_age(since));

    let mut fields = vec![
        ("id", "Id starts with", &which.id),
        ("entity", "Entity", &which.entity),
        ("key", "Key of your row", &which.key),
        ("tenant", "Tenant", &which.tenant),
        ("type", "Types (order.*)", &other_type),
        ("reason", "Reason code", &which.reason),
        ("since", "Since (2h, or a time)", &other_since),
        ("until", "Until", &which.until),
    ];
    if visitor.person.reads_bodies {
        fields.push(("text", "Text in the body", &which.text));
    }
    let has_more = which.status.is_some() || fields.iter().any(|(.., value)| value.is_some());
    // Half of a time or a code is an error, and each search in bodies is audited.
    let needs_enter = |name| matches!(name, "reason" | "since" | "until" | "text");

    let mut results = Vec::from(ResultKind::ALL.map(|kind| (kind.code(), kind.words())));
    results.push(("failed,retrying", "failed or retrying"));
    // A link may combine other results.
    if let Some(chosen) = which.result.as_deref()
        && results.iter().all(|(code, _)| *code != chosen)
    {
        results.push((chosen, chosen));
    }

    html! {
        form #filters .filters method="get" action="/events" autocomplete="off" {
            (menu("source", "Source", "all", html! {
                @for source in console.sources.iter() {
                    @let note = if &*source.id == ALERTS { " (alerts)" } else { "" };
                    (option(&source.id, &format!("{}{note}", source.id), &which.source))
                }
            }))
            (menu("result", "Result", "all", html! {
                @for (code, words) in results { (option(code, words, &which.result)) }
            }))
            (menu("type", "Type", "all", html! {
                (other_option(other_type.is_some()))
                @for (source, names) in types {
                    optgroup label=(source) { @for name in names { (option(name, name, &which.event_type)) } }
                }
            }))
            (menu("since", "Time", "any time", html! {
                (other_option(other_since.is_some()))
                @for (age, words) in AGES { (option(age, words, &which.since)) }
            }))
            button.primary { "Show" }
            details open[has_more] {
                summary { "More filters" }
                div.filters {
                    (menu("status", "Stored status", "all", html! {
                        @for status in Status::ALL { (option(status.code(), status.code(), &which.status)) }
                    }))
                    @for (name, label, value) in fields {
                        span {
                            label for={ "field-" (name) } { (label) }
                            input id={ "field-" (name) } name=(name) value=[value.as_deref()] data-on-enter[needs_enter(name)];
                        }
                    }
                }
            }
        }
    }
}

fn menu(name: &str, label: &str, unfiltered: &str, options: Markup) -> Markup {
    html! {
        span {
            label for={ "menu-" (name) } { (label) }
            select id={ "menu-" (name) } name=(name) { option value="" { (unfiltered) } (options) }
        }
    }
}

fn option(value: &str, words: &str, chosen: &Option<String>) -> Markup {
    html! { option value=(value) selected[chosen.as_deref() == Some(value)] { (words) } }
}

/// Renders what a menu shows while its field has the value.
fn other_option(is_chosen: bool) -> Markup {
    html! { option value="" data-other selected[is_chosen] hidden[!is_chosen] { "as below" } }
}
