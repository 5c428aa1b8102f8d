//! The list of events. It does not refresh itself, so rows never move while a user reads them. The script only announces new events.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use http::request::Parts;
use maud::{Markup, html};
use sekali_engine::sources::source::NOTICE_TYPE;
use sekali_model::reason::Status;
use sekali_status::health::ALERTS;
use sekali_status::reports::ResultKind;

use super::components::{table, url};
use super::event_rows::{EVENT_HEAD, event_rows};
use super::handler::{PageError, PageResult, query, render_page};
use super::retry;
use crate::auth::Visitor;
use crate::input::{EventQuery, read};
use crate::state::ConsoleState;

pub(super) async fn list(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Events", async |visitor| {
        render_list(&console, &request, visitor).await
    })
    .await
}

async fn render_list(console: &ConsoleState, request: &Parts, visitor: &Visitor) -> PageResult {
    let fields = query(request);
    let mut which: EventQuery = read(fields.clone())?;

    // Sekali's own alerts are events too. They are hidden unless the user filters by source, id, entity or type.
    let names_events = [&which.source, &which.id, &which.entity, &which.event_type]
        .iter()
        .any(|filter| filter.is_some());
    which.hides_alerts = !names_events && console.sources.get(ALERTS).is_some();

    // Each change would be listed twice, as its notice and as its event. A user who asks for notices still gets them all.
    which.hides_fetched_notices =
        which.id.is_none() && which.event_type.as_deref() != Some(NOTICE_TYPE);

    let top = html! { h1 { "Events" } (filters(console, &which)) };
    let page = match console.events(&visitor.actor(), &which).await {
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => {
            return Err(PageError::Input(
                html! { (top) p.problem role="alert" { (problem.detail) } },
            ));
        }
        page => page?,
    };

    let rows = event_rows(console, &page.events).await?;
    let kept = || {
        fields
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .filter(|(name, _)| *name != "before")
    };
    let retry = retry::form_for_list(console, visitor, &which, &page.events).await?;
    Ok(html! {
        (top)
        (retry)
        @for seq in &page.damaged {
            p.problem role="alert" { "The body of " a href={ "/events/" (seq) } { "event #" (seq) } " is damaged, so it was not searched." }
        }
        // The script polls for new events. Each search in bodies adds to the audit log, so a search is not polled.
        @if which.before.is_none() && which.text.is_none() {
            div.notice aria-live="polite" { a #new-events .button.primary href=(url("/events", kept())) hidden {} }
        }
        (table("Newest first", &EVENT_HEAD, &rows))
        @if let Some(next) = page.next {
            p {
                a.button rel="next" href=(url("/events", kept().chain([("before", &*next.to_string())]))) { "Older events" }
                " " span.about { "Events below #" (next) " were not searched yet." }
            }
        }
        @if which.hides_alerts {
            p.about { "Sekali's own alerts are left out. " a href=(url("/events", [("source", ALERTS)])) { "List the alerts" } }
        }
    })
}

fn filters(console: &ConsoleState, which: &EventQuery) -> Markup {
    let fields = [
        ("id", "Id starts with", &which.id),
        ("entity", "Entity", &which.entity),
        ("key", "Key of your row", &which.key),
        ("tenant", "Tenant", &which.tenant),
        ("type", "Type (order.*)", &which.event_type),
        ("reason", "Reason", &which.reason),
        ("since", "Since (2h, or a time)", &which.since),
        ("until", "Until", &which.until),
        ("text", "Text in the body", &which.text),
    ];
    let results = ResultKind::ALL.map(|kind| (kind.code(), kind.words()));
    let results = results
        .into_iter()
        .chain([("failed,retrying", "failed or retrying")]);

    html! {
        form.filters method="get" action="/events" {
            span {
                label for="source" { "Source" }
                select #source name="source" {
                    option value="" { "all" }
                    @for source in console.sources.iter() {
                        option value=(source.id) selected[which.source.as_deref() == Some(&source.id)] { (source.id) @if &*source.id == ALERTS { " (alerts)" } }
                    }
                }
            }
            span {
                label for="result" { "Result" }
                select #result name="result" {
                    option value="" { "all" }
                    @for (code, words) in results {
                        option value=(code) selected[which.result.as_deref() == Some(code)] { (words) }
                    }
                }
            }
            button.primary { "Show" }
            details open[which.status.is_some() || fields.iter().any(|(.., value)| value.is_some())] {
                summary { "More filters" }
                div.filters {
                    span {
                        label for="status" { "Stored status" }
                        select #status name="status" {
                            option value="" { "all" }
                            @for status in Status::ALL {
                                option value=(status) selected[which.status.as_deref() == Some(status.code())] { (status) }
                            }
                        }
                    }
                    @for (name, label, value) in fields {
                        span { label for=(name) { (label) } input id=(name) name=(name) value=[value.as_deref()]; }
                    }
                }
            }
        }
    }
}
