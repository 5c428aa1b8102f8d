//! The forms that retry many events, and the page that follows a retry to its outcome.
//!
//! The URL of that page contains the retry's receipt, so any node can show the page.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::request::Parts;
use maud::{Markup, html};
use sekali_model::reason::Status;
use sekali_model::text::{counted, time};
use sekali_repair::bulk::{expect_unfinished, overtaken_note};
use sekali_repair::retry::{FindRetryable, RetryReceipt};
use sekali_status::reports::{CountRetryable, EventRow, RetryBounds, Retryable};

use super::components::{at, form_key, url, why};
use super::handler::{PageResult, SubmittedForm, query, render_page, submit_and_redirect};
use super::outcome::{ActionProgress, ActionStage};
use crate::auth::Visitor;
use crate::input::{EventQuery, read};
use crate::problem::Problem;
use crate::state::ConsoleState;

/// Renders the form that retries all events of a list, if the visitor may and the events can be
/// retried.
pub(super) async fn form_for_list(
    console: &ConsoleState,
    visitor: &Visitor,
    which: &EventQuery,
    listed: &[EventRow],
) -> Result<Markup, Problem> {
    if which.result.is_some() {
        return form_for_page(console, visitor, which, listed).await;
    }

    let status = which.status.as_deref().and_then(Status::from_code);
    if !visitor.is_operator() || !matches!(status, Some(Status::DeadLetter | Status::Failed)) {
        return Ok(html! {});
    }
    if which.list_only().is_some() {
        return Ok(
            html! { p.about { "To retry many events at once, clear the search in the body, the tenant and the row key." } },
        );
    }

    let filter = which.filter()?;
    // An age such as "2h" would select other events by the time the form is sent.
    let (since, until) = (filter.since_ms.map(time), filter.until_ms.map(time));
    let (count, bounds) = console
        .store
        .read(CountRetryable::new(Retryable::Events(filter)))
        .await?;

    let kept = [
        ("source", &which.source),
        ("status", &which.status),
        ("id", &which.id),
        ("entity", &which.entity),
        ("type", &which.event_type),
        ("reason", &which.reason),
        ("since", &since),
        ("until", &until),
    ];

    Ok(html! {
        @if count > 0 {
            div.card {
                form.inline method="post" action="/events/redrive" {
                    strong { (counted(count, "matching event")) " can be retried." }
                    (form_key(visitor)) (hidden_fields(&kept)) (bounds_fields(bounds))
                    (why("why", false))
                    button.primary { "Retry " (count) }
                }
            }
        }
    })
}

/// Renders the form that retries the events on one page of a list by result.
async fn form_for_page(
    console: &ConsoleState,
    visitor: &Visitor,
    which: &EventQuery,
    listed: &[EventRow],
) -> Result<Markup, Problem> {
    let failed = listed
        .iter()
        .filter(|event| event.result.kind.is_failure() && !event.is_refused());
    let seqs: Vec<i64> = failed.map(|event| event.seq).collect();
    if !visitor.is_operator() || seqs.is_empty() {
        return Ok(html! {});
    }
    // A held event is retried as soon as its table fits, and cannot be retried earlier.
    let seqs = console.store.read(FindRetryable(seqs)).await?;
    if seqs.is_empty() {
        return Ok(html! {});
    }

    let failures = url(
        "/failures",
        [("source", which.source.as_deref().unwrap_or_default())],
    );
    Ok(html! {
        div.card.heading {
            span { strong { (counted(seqs.len(), "event")) " on this page can be retried." } " " a href=(failures) { "All failures, by cause" } }
            (form_for_listed(visitor, None, &seqs))
        }
    })
}

/// Renders the form that retries exactly these events, or these messages of a destination.
pub(super) fn form_for_listed(
    visitor: &Visitor,
    destination: Option<&str>,
    seqs: &[i64],
) -> Markup {
    html! {
        @if let (true, Some(first)) = (visitor.is_operator(), seqs.first()) {
            form.inline method="post" action="/events/redrive" {
                (form_key(visitor))
                (seqs_field(seqs))
                @if let Some(id) = destination { input type="hidden" name="destination" value=(id); }
                (why(&format!("why-{}-{first}", destination.map_or("event", |_| "message")), false))
                button.primary { "Retry " (seqs.len()) }
            }
        }
    }
}

/// Renders a list of sequence numbers, for [`listed_seqs`].
pub(super) fn seqs_field(seqs: &[i64]) -> Markup {
    // The separator is a dot because a form does not percent-encode it.
    // That keeps the largest group within the form size limit.
    let listed = Vec::from_iter(seqs.iter().map(i64::to_string)).join(".");
    html! { input type="hidden" name="seqs" value=(listed); }
}

pub(super) fn listed_seqs(form: &SubmittedForm) -> Result<Vec<i64>, Problem> {
    let listed = form.get("seqs").unwrap_or_default();
    let seqs: Result<_, _> = listed.split('.').map(str::parse).collect();
    seqs.map_err(|_| Problem::invalid("seqs: expected event numbers"))
}

pub(super) fn hidden_fields(fields: &[(&str, &Option<String>)]) -> Markup {
    html! {
        @for (name, value) in fields {
            @if let Some(value) = value { input type="hidden" name=(name) value=(value); }
        }
    }
}

pub(super) fn bounds_fields(bounds: RetryBounds) -> Markup {
    html! {
        input type="hidden" name="after" value=(bounds.after);
        input type="hidden" name="before" value=(bounds.before);
        input type="hidden" name="as_of" value=(bounds.as_of);
    }
}

pub(super) async fn redrive(
    State(console): State<Arc<ConsoleState>>,
    request: Request,
) -> Response {
    submit_and_redirect(&console, request, async |form| {
        // The form has either a list of sequence numbers, or a filter with the bounds of what was
        // counted.
        let receipt = if form.fields.contains_key("seqs") {
            let seqs = listed_seqs(form)?;
            match form.get("destination") {
                Some(id) => {
                    console
                        .retry_listed_messages(&form.actor(), &id, seqs)
                        .await?
                }
                None => console.retry_listed(&form.actor(), &seqs).await?,
            }
        } else {
            let mut fields = form.fields.clone();
            let bounds: RetryBounds = read(fields.clone())?;
            fields.retain(|name, _| !["why", "after", "as_of"].contains(&name.as_str()));
            let which: EventQuery = read(fields)?;
            let mut filter = which.filter()?;
            expect_unfinished(&mut filter, &[]).map_err(Problem::invalid)?;
            console
                .retry_matching(&form.actor(), Retryable::Events(filter), bounds)
                .await?
        };

        Ok(outcome_page(&receipt))
    })
    .await
}

/// Returns the path of a retry's page.
pub(super) fn outcome_page(receipt: &RetryReceipt) -> String {
    url(
        "/retry",
        [
            ("id", &*receipt.id.to_string()),
            ("count", &*receipt.count.to_string()),
            ("overtaken", &*receipt.overtaken.to_string()),
            ("since", &*receipt.since.to_string()),
            ("until", &*receipt.until.to_string()),
            (
                "destination",
                receipt.destination.as_deref().unwrap_or_default(),
            ),
        ],
    )
}

pub(super) async fn show(State(console): State<Arc<ConsoleState>>, request: Parts) -> Response {
    render_page(&console, &request, "Retry", async |_| {
        render_outcome(&console, &request).await
    })
    .await
}

async fn render_outcome(console: &ConsoleState, request: &Parts) -> PageResult {
    let receipt: RetryReceipt = read(query(request))?;
    let destination = receipt.destination.as_deref();
    let action = receipt.outcome();
    let mut counter = console.counter(&action.label).lock_owned().await;
    let progress = ActionProgress {
        outcome: counter.of_action(&console.store, &action).await?,
        stage: ActionStage::Queued,
        total: receipt.count.into(),
        destination,
    };
    Ok(html! {
        h1 { "Retry of " (counted(receipt.count, destination.map_or("event", |_| "message"))) }
        p.about {
            "Started " (at(receipt.since)) "."
            @if receipt.count == 0 { " Nothing was left to retry." }
        }
        @if let Some(note) = overtaken_note(receipt.overtaken) { p.card { (note) } }
        div data-refresh=[progress.refresh_seconds()] { (progress.card()) }
    })
}
