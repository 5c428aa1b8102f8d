//! Events as table rows, each with its result.

use maud::{Markup, html};
use sekali_model::private::HIDDEN;
use sekali_sources::NOTICE_TYPE;
use sekali_status::display::format::origin_mark;
use sekali_status::reports::{EventResult, EventRow, ReadNotice, ResultKind};

use super::components::{at, entity_page, name};
use crate::auth::Visitor;
use crate::problem::Problem;
use crate::state::ConsoleState;

pub(super) const EVENT_HEAD: [&str; 6] = [
    "Result",
    "Event",
    "What happened",
    "Source",
    "Entity",
    "Received",
];

/// The most characters of an error that a row shows.
const MAX_ERROR_CHARS: usize = 120;

/// Returns the class that colours a result.
pub(super) fn result_tone(kind: ResultKind) -> &'static str {
    match kind {
        ResultKind::Done => "good",
        ResultKind::NothingToDo | ResultKind::Late => "quiet",
        ResultKind::Dismissed => "odd",
        ResultKind::Waiting => "accent",
        ResultKind::Retrying => "odd",
        ResultKind::Failed => "bad",
    }
}

/// Renders a result as a coloured label.
pub(super) fn result_badge(kind: ResultKind) -> Markup {
    html! { span class={ "status " (result_tone(kind)) } title=(kind.code()) { (kind) } }
}

/// Renders an event's type, above its id as a link to its page.
pub(super) fn type_and_id(event: &EventRow) -> Markup {
    html! {
        div { (name(&event.event_type)) }
        a.id href={ "/events/" (event.seq) } data-seq=(event.seq) { (event.event_id) }
    }
}

/// Renders what happened to an event, with the start of its error.
pub(super) fn what_happened(result: &EventResult) -> Markup {
    html! {
        div.prose {
            (result.summary)
            @if let Some(error) = result.error.as_ref().filter(|error| *error != HIDDEN) {
                div.about title=(error) {
                    (error.chars().take(MAX_ERROR_CHARS).collect::<String>())
                    @if error.chars().count() > MAX_ERROR_CHARS { "…" }
                }
            }
        }
    }
}

/// Renders events, as far as the visitor may see them.
pub(super) async fn event_rows<'e>(
    console: &ConsoleState,
    visitor: &Visitor,
    events: impl IntoIterator<Item = &'e EventRow>,
) -> Result<Vec<Vec<Markup>>, Problem> {
    let mut events: Vec<EventRow> = events.into_iter().cloned().collect();
    let audience = console.audience(&visitor.person);
    audience.redact_rows(&mut events, &console.store).await?;

    // A notice is shown under the type and id that the provider's dashboard has.
    for event in &mut events {
        if event.event_type == NOTICE_TYPE
            && let Some(notice) = console.store.read(ReadNotice(event.seq)).await?
        {
            let (event_type, id) = notice.type_and_id();
            event.event_type = format!("{event_type} (notice)");
            id.clone_into(&mut event.event_id);
        }
    }
    Ok(events.iter().map(row).collect())
}

fn row(event: &EventRow) -> Vec<Markup> {
    let entity = entity_page(
        &event.source,
        &event.scope,
        &event.entity_type,
        &event.entity_id,
    );
    vec![
        html! { (result_badge(event.result.kind)) (origin_mark(event)) },
        type_and_id(event),
        what_happened(&event.result),
        name(&event.source),
        html! {
            @if !event.entity_id.is_empty() { a.id href=(entity) { (event.entity_id) } }
            @if let Some(version) = event.source_version { " " span.about.nowrap { "version " (version) } }
        },
        at(event.received_at),
    ]
}
