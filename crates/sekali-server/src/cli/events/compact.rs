//! `sekali events list` at a terminal: the console's columns, in two lines for each event.

use sekali_model::text::time;
use sekali_status::display::format::origin_mark;
use sekali_status::reports::EventRow;
use sekali_terminal::output::{self, CompactCell, CompactColumn, CompactRow};

/// Longer lines are hard to follow, even if the terminal has room for them.
const MAX_WIDTH: usize = 100;

const fn column(name: &'static str, wanted_width: usize) -> CompactColumn {
    CompactColumn { name, wanted_width }
}

/// The event's column has room for Stripe's types and ids. The first and last columns are cut last.
const COLUMNS: [CompactColumn; 6] = [
    column("result", 30),
    column("event", 29),
    column("what happened", 18),
    column("source", 10),
    column("entity", 14),
    column("received", 30),
];

pub(super) fn print(events: &[EventRow], terminal_width: usize) {
    let Some(newest) = events.first() else {
        output::note("no events were found");
        return;
    };
    let rows = Vec::from_iter(events.iter().map(row));
    output::compact_table(&COLUMNS, &rows, terminal_width.min(MAX_WIDTH));
    output::note(&format!(
        "\n`sekali events show '#{}'` shows everything about one event",
        newest.seq
    ));
}

fn row(event: &EventRow) -> CompactRow {
    let version = event
        .source_version
        .map(|version| format!("version {version}"));
    let received = time(event.received_at / 1000 * 1000);
    let (date, clock) = received.split_once('T').unwrap_or((&received, ""));

    CompactRow {
        cells: vec![
            CompactCell::Stacked(
                event.result.kind.code().to_owned(),
                format!("#{}", event.seq),
            ),
            CompactCell::Stacked(event.event_type.clone(), event.event_id.clone()),
            CompactCell::Prose(event.result.summary.clone() + origin_mark(event)),
            CompactCell::Stacked(event.source.clone(), String::new()),
            CompactCell::Stacked(event.entity_id.clone(), version.unwrap_or_default()),
            CompactCell::Stacked(date.to_owned(), clock.to_owned()),
        ],
        note: event.result.error.clone(),
    }
}
