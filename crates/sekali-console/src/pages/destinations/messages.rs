//! A destination's messages, and the forms that retry them.

use maud::{Markup, html};
use sekali_model::private::HIDDEN;
use sekali_model::reason::{Reason, Status};
use sekali_model::text::{counted, or_dash};
use sekali_status::reports::messages::MessageRow;
use sekali_status::reports::{
    CountRetryable, ListLength, PageMessages, QueueDepth, RetryBounds, Retryable,
};

use super::{DestinationQuery, page};
use crate::auth::Visitor;
use crate::pages::components::{at, due_at, form_key, reason, status, table, text, url};
use crate::pages::handler::PageResult;
use crate::pages::retry::bounds_fields;
use crate::state::ConsoleState;

/// Renders a page of messages. If the user chose no tab, it shows the first tab that has messages.
pub(super) async fn list(
    console: &ConsoleState,
    visitor: &Visitor,
    id: &str,
    depth: &QueueDepth,
    which: &DestinationQuery,
) -> PageResult {
    let shown = which
        .status
        .unwrap_or(match (depth.pending, depth.dead_letters) {
            (0, 0) => Status::Processed,
            (0, _) => Status::DeadLetter,
            _ => Status::Received,
        });

    let (mut messages, next) = console
        .store
        .read(PageMessages::new(id, shown, which.cursor))
        .await?;
    let audience = console.audience(&visitor.person);
    audience
        .redact_messages(&mut messages, &console.store)
        .await?;

    let forms = bulk_forms(console, visitor, id).await?;
    let rows: Vec<_> = messages
        .iter()
        .map(|message| row(visitor, message))
        .collect();
    let caption = if shown == Status::Processed {
        "Newest first"
    } else {
        "Oldest first"
    };
    let link = |tab: Status, cursor: &str| {
        url(&page(id), [("status", tab.code()), ("cursor", cursor)]) + "#messages"
    };

    // No index finds a destination's delivered messages, so they are not counted.
    let tabs = [
        (Status::Received, "Waiting", Some(depth.pending)),
        (Status::DeadLetter, "Dead letters", Some(depth.dead_letters)),
        (Status::Processed, "Delivered", None),
    ];

    Ok(html! {
        div #messages .heading {
            h2 { "Messages" }
            (forms)
            nav.tabs aria-label="Messages" {
                @for (tab, name, count) in tabs {
                    a href=(link(tab, "")) aria-current=[(tab == shown).then_some("true")] {
                        (name) @if let Some(count) = count { " " span.count { (ListLength(count)) } }
                    }
                }
            }
        }
        (table(caption, &["Status", "Event", "Created", "Attempts", "Last error", "Next try"], &rows))
        @if let Some(next) = next {
            p { a.button rel="next" href=(link(shown, &next.to_string())) { "More messages" } }
        } @else if shown.is_pending() && depth.pending > PageMessages::MIN_QUEUED {
            p.about { "The newest messages of a backlog this long may not be listed." }
        }
    })
}

async fn bulk_forms(console: &ConsoleState, visitor: &Visitor, id: &str) -> PageResult {
    if !visitor.is_operator() {
        return Ok(html! {});
    }
    let count = |state| CountRetryable::new(Retryable::Messages(id.to_owned(), state));
    let (failed, failed_bounds) = console.store.read(count(Status::Failed)).await?;
    let (dead, dead_bounds) = console.store.read(count(Status::DeadLetter)).await?;
    Ok(html! {
        @if failed > 0 { (retry_form(visitor, id, "try", failed_bounds, &format!("Try {} now", counted(failed, "failed message")))) }
        @if dead > 0 { (retry_form(visitor, id, "redrive", dead_bounds, &format!("Retry {}", counted(dead, "dead letter")))) }
    })
}

fn retry_form(visitor: &Visitor, id: &str, act: &str, bounds: RetryBounds, label: &str) -> Markup {
    html! {
        form.inline method="post" action={ (page(id)) "/" (act) } { (form_key(visitor)) (bounds_fields(bounds)) button { (label) } }
    }
}

fn row(visitor: &Visitor, message: &MessageRow) -> Vec<Markup> {
    let state = Status::from_code(&message.status);
    let has_body = message.reason.as_deref() != Some(Reason::TransformFailed.code());
    let act = match state {
        Some(Status::Failed) => Some("try"),
        Some(Status::DeadLetter) if has_body => Some("redrive"),
        _ => None,
    };

    // The bounds are exclusive, so they select only this message.
    let mut only = RetryBounds::default();
    only.after = message.seq - 1;
    only.before = message.seq + 1;

    vec![
        status(if state == Some(Status::Processed) {
            "delivered"
        } else {
            &message.status
        }),
        html! { a.id href={ "/events/" (message.event_seq) } { (or_dash(message.event_id.as_deref())) } },
        at(message.created_at),
        text(message.attempts),
        html! { @if let Some(error) = message.message.as_ref().filter(|error| *error != HIDDEN) { div.prose { (error) } } @else if let Some(code) = &message.reason { (reason(code)) } },
        html! {
            @if state == Some(Status::Received) { "queued" } @else { (message.next_attempt_at.map_or_else(|| text("-"), due_at)) }
            @if let (true, Some(act)) = (visitor.is_operator(), act) { " " (retry_form(visitor, &message.destination, act, only, "Try now")) }
        },
    ]
}
