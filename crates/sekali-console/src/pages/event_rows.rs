//! Events as table rows, each with what became of it in the end.

use maud::{Markup, html};
use sekali_model::reason::{Reason, Status};
use sekali_ops::display::format::{or_dash, origin_mark};
use sekali_ops::reports::{EventRow, Handover, ReadHandovers};

use super::components::{at, entity_page, reason, shown_status, status, text};
use crate::problem::Problem;
use crate::state::Admin;

pub(super) const EVENT_HEAD: [&str; 7] = [
    "Status", "Event", "Source", "Type", "Entity", "Version", "Received",
];

/// The most characters of an error that a row shows.
const MAX_TEXT_CHARS: usize = 120;

/// An event's status as people should read it. An applied event may still wait for its handlers, or have failed in them.
pub(super) struct Story<'e> {
    pub(super) code: &'e str,
    /// Which handlers ran, or why an event or its message did not get through.
    pub(super) text: Option<String>,
}

impl<'e> Story<'e> {
    /// Reads the story of each event.
    pub(super) async fn read(admin: &Admin, events: &[&'e EventRow]) -> Result<Vec<Self>, Problem> {
        let is_applied = |event: &EventRow| event.status == Status::Processed.code();
        let seqs = events
            .iter()
            .filter(|event| is_applied(event))
            .map(|event| event.seq)
            .collect();
        let handovers = admin.store.read(ReadHandovers { seqs }).await?;
        let story = |event: &&'e EventRow| match handovers.get(&event.seq) {
            Some(handover) => Self {
                code: code_of(handover),
                text: handover
                    .text
                    .as_ref()
                    .map(|text| format!("{}: {text}", handover.destination)),
            },
            None => Self {
                code: shown_status(&event.status, event.reason.as_deref()),
                text: event.error_message.clone().filter(|_| {
                    admin
                        .sources
                        .get(&event.source)
                        .is_some_and(|source| source.feeds_app())
                }),
            },
        };
        Ok(events.iter().map(story).collect())
    }
}

/// Returns the code of [`status`] for an applied event with this message.
fn code_of(handover: &Handover) -> &'static str {
    match (handover.status, handover.reason) {
        _ if !handover.is_for_handlers => "not_delivered",
        (Status::DeadLetter, _) => "handler_failed",
        (_, Some(Reason::WaitingForRow)) => "handler_waits",
        (Status::Failed, _)
        | (Status::Processing, Some(Reason::HandlerFailed | Reason::DestinationUnavailable)) => {
            "handler_will_retry"
        }
        (Status::Received | Status::Processing, _) => "handlers_pending",
        (Status::Processed, None) => "handlers_ran",
        (Status::Processed, Some(Reason::NoEffect)) => "no_handler",
        (Status::Processed, Some(Reason::OlderTime)) => Status::IgnoredOutOfOrder.code(),
        (Status::Processed, Some(Reason::Unchanged)) => "handlers_skipped",
        (Status::Processed, _) => "handled_before",
        (other, _) => other.code(),
    }
}

pub(super) async fn event_rows<'e>(
    admin: &Admin,
    events: impl IntoIterator<Item = &'e EventRow>,
) -> Result<Vec<Vec<Markup>>, Problem> {
    let events = Vec::from_iter(events);
    let stories = Story::read(admin, &events).await?;
    Ok(events
        .iter()
        .zip(&stories)
        .map(|(event, story)| row(event, story))
        .collect())
}

fn row(event: &EventRow, story: &Story<'_>) -> Vec<Markup> {
    let entity = entity_page(
        &event.source,
        &event.scope,
        &event.entity_type,
        &event.entity_id,
    );
    let other_reason = event.reason.as_deref().filter(|code| *code != story.code);
    vec![
        html! {
            (status(story.code)) (origin_mark(event))
            @if let Some(text) = &story.text {
                " " span.about title=(text) {
                    (text.chars().take(MAX_TEXT_CHARS).collect::<String>())
                    @if text.chars().count() > MAX_TEXT_CHARS { "…" }
                }
            } @else if let Some(detail) = event.status_detail {
                " " span.about title=(detail.sentence()) { (detail.code().replace('_', " ")) }
            } @else if let Some(code) = other_reason { " " (reason(code)) }
        },
        html! { a.id href={ "/events/" (event.seq) } data-seq=(event.seq) { (event.event_id) } },
        text(&event.source),
        text(&event.event_type),
        html! { @if !event.entity_id.is_empty() { a.id href=(entity) { (event.entity_id) } } },
        text(or_dash(event.source_version)),
        at(event.received_at),
    ]
}
