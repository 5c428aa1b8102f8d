//! The HTML components that pages share.

use maud::{Markup, html};
use sekali_model::clock::Clock;
use sekali_model::reason::{Reason, Status};
use sekali_model::text::{duration, time, url_encode};

use crate::auth::Visitor;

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
        input id=(id) name="why" maxlength="500" required[is_required]
            pattern=[is_required.then_some(r".*\S.*")] title="Why you do this, for the audit log";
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

/// Says who may see what a viewer does not.
pub(super) fn no_content(what: &str) -> Markup {
    html! { p.about { (what) " need an operator, or a token that was created with " code { "--bodies" } "." } }
}

/// Renders a table, with a placeholder row if it is empty.
pub(super) fn table(caption: &str, head: &[&str], rows: &[Vec<Markup>]) -> Markup {
    html! {
        div.scroll tabindex="0" role="region" aria-label=(caption) {
            table {
                caption { (caption) }
                thead { tr { @for name in head { th scope="col" { (name) } } } }
                tbody {
                    @for row in rows { tr { @for (name, cell) in head.iter().zip(row) { td data-label=(name) { div { (cell) } } } } }
                    @if rows.is_empty() { tr { td.about colspan=(head.len()) { "No entries." } } }
                }
            }
        }
    }
}

/// Renders the links to the first and to the next page of a list. Put it right after the table.
///
/// A list can only be read backwards from a cursor. So the script remembers the pages through which
/// the user came, and adds a link to the previous one.
pub(super) fn pager(what: &str, newest: Option<String>, older: Option<String>) -> Markup {
    html! {
        @if newest.is_some() || older.is_some() {
            p.pager {
                @if let Some(page) = newest { a.button rel="first" href=(page) { "Newest " (what) } }
                @if let Some(page) = older { a.button rel="next" href=(page) { "Older " (what) } }
            }
        }
    }
}

/// Renders the part of a page that its filters choose.
/// The script replaces it when a filter changes.
pub(super) fn filtered(content: Markup) -> Markup {
    html! { div #filtered { (content) } }
}

/// Renders why a filter cannot be used, in place of what it would have chosen.
pub(super) fn invalid_filter(problem: &str) -> Markup {
    filtered(html! { p.problem role="alert" { (problem) } })
}

/// Renders a definition list, omitting empty values.
pub(super) fn facts(facts: &[(&str, Markup)]) -> Markup {
    let known = facts
        .iter()
        .filter(|(_, value)| !matches!(value.0.trim(), "" | "-"));
    html! { dl { @for (name, value) in known { dt { (name) } dd { (value) } } } }
}

/// Renders a value to which the script adds a copy button.
/// It does that for any element with `data-copy`.
pub(super) fn copyable(value: &str) -> Markup {
    html! { code data-copy=(value) { (value) } }
}

/// Builds a URL, leaving out empty parameters.
pub(super) fn url<'v>(
    path: &str,
    parameters: impl IntoIterator<Item = (&'v str, &'v str)>,
) -> String {
    let query: Vec<String> = parameters
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{}={}", url_encode(name), url_encode(value)))
        .collect();
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", query.join("&"))
    }
}

/// Renders escaped text.
pub(super) fn text(text: impl ToString) -> Markup {
    html! { (text.to_string()) }
}

/// Renders advice that was written for a terminal. Text in backticks becomes a `code` element.
pub(super) fn advice(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Renders Unix milliseconds as a relative time, with UTC on hover.
/// The script keeps it current and adds local time.
pub(super) fn at(at_ms: i64) -> Markup {
    let (utc, age_ms) = (time(at_ms), Clock::System.now_ms().saturating_sub(at_ms));
    html! {
        time datetime=(utc) title=(utc) {
            @match age_ms {
                1000.. => { (duration(age_ms)) " ago" }
                ..=-1000 => { "in " (duration(age_ms.saturating_neg())) }
                _ => "now",
            }
        }
    }
}

/// Renders the time of the next attempt, or "due now" if that time has passed and the attempt waits
/// for its turn.
pub(super) fn due_at(at_ms: i64) -> Markup {
    if at_ms > Clock::System.now_ms() {
        at(at_ms)
    } else {
        text("due now")
    }
}

/// Renders a time, or a dash.
pub(super) fn at_or_dash(at_ms: Option<i64>) -> Markup {
    at_ms.map_or_else(|| text("-"), at)
}

/// Renders a status or outcome in plain words, coloured by severity. Its code is shown on hover.
pub(super) fn status(code: &str) -> Markup {
    let class = match code {
        "processed" | "accepted" | "running" | "done" | "reachable" | "delivered" | "ok" => "good",
        "dead_letter" | "unavailable" | "unreachable" | "silent" | "stalled" | "missing"
        | "unknown_source" | "cannot_store" | "not_reporting" => "bad",
        "failed" | "paused" | "needs_attention" | "gets_no_events" => "odd",
        "received" => "accent",
        _ if code.starts_with("rejected_") => "odd",
        _ => "quiet",
    };
    html! { span class={ "status " (class) } title=(code) { (status_label(code)) } }
}

/// Returns the code to display for an event or an attempt.
///
/// That is its status, except that `processed` becomes `unchanged` if no row changed.
/// Otherwise it would be labelled "applied".
pub(super) fn shown_status<'c>(status: &'c str, reason: Option<&'c str>) -> &'c str {
    let is_processed = status == Status::Processed.code();
    reason
        .filter(|reason| is_processed && *reason == Reason::Unchanged.code())
        .unwrap_or(status)
}

/// Returns the label of a status or outcome.
/// If an event's result has the same meaning, the label is that of the result.
pub(super) fn status_label(code: &str) -> String {
    match code {
        "processed" => "applied",
        "unchanged" => "changed no row",
        "received" => "waiting",
        "failed" => "retrying",
        "dead_letter" => "failed",
        "ignored_out_of_order" => "late",
        "ignored_unmatched" => "nothing to do",
        "ignored_transition" => "step not allowed",
        "rejected_inconsistent_duplicate" => "different content",
        other => other,
    }
    .replace('_', " ")
}

/// Renders a reason code in plain words, with its explanation on hover.
pub(super) fn reason(code: &str) -> Markup {
    html! { span.about title=[Reason::from_code(code).map(Reason::sentence)] { (code.replace('_', " ")) } }
}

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

/// Renders a type or another name, which never breaks inside a word.
/// If it is truncated, hovering shows all of it.
pub(super) fn name(text: &str) -> Markup {
    html! { @if !text.is_empty() { span.name title=(text) { (text) } } }
}
