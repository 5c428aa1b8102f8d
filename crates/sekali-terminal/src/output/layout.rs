//! Fits a table to a width. It first shortens the times, then wraps prose, and finally prints each
//! row as a record of labelled values.
//!
//! Only the columns in [`TIMES`] and [`PROSE`] are changed. Any other value may be an id that
//! someone copies, so it stays whole, even if it is wider than the terminal.

use comfy_table::{ContentArrangement, Table, presets};
use unicode_width::UnicodeWidthStr;

const TIMES: &[&str] = &[
    "at", "created", "expires", "last", "next try", "occurred", "paused", "received", "since",
    "started", "time",
];
const PROSE: &[&str] = &[
    "action",
    "detail",
    "effects",
    "provider",
    "reason",
    "signed",
    "what",
    "what happened",
    "what it means",
    "why",
];
/// Narrower prose is harder to read than stacked records.
const MIN_PROSE_WIDTH: usize = 16;
/// The spaces between two columns.
const GAP: usize = 2;
/// Indents the continuation lines of a record's value, so that they cannot be mistaken for a label.
const INDENT: &str = " ";

pub(super) fn fit(head: &[&str], mut rows: Vec<Vec<String>>, width: usize) -> String {
    let whole = grid(head, &rows);
    if widest(&whole) <= width {
        return whole;
    }
    if rows.is_empty() {
        return "no entries".to_owned();
    }

    // Drop the fractions of seconds.
    for (cell, name) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(head)) {
        if TIMES.contains(name)
            && let Some((seconds, _)) = cell.split_once('.')
        {
            *cell = format!("{seconds}Z");
        }
    }

    let Some(widths) = column_widths(head, &rows, width) else {
        let records: Vec<String> = rows.iter().map(|row| record(head, row, width)).collect();
        return records.join("\n\n");
    };
    for (cell, width) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(&widths)) {
        if widest(cell) > *width {
            *cell = wrap(cell.split_whitespace(), " ", *width);
        }
    }
    grid(head, &rows)
}

fn grid(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(head.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row);
    }
    table.trim_fmt()
}

fn widest(text: &str) -> usize {
    text.lines().map(UnicodeWidthStr::width).max().unwrap_or(0)
}

/// Narrows the widest prose until the columns fit. Returns `None` if they cannot.
fn column_widths(head: &[&str], rows: &[Vec<String>], width: usize) -> Option<Vec<usize>> {
    let mut widths = Vec::<usize>::new();
    let mut minimums = Vec::<usize>::new();
    for (index, name) in head.iter().enumerate() {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(index))
            .map(String::as_str);
        let full = cells.clone().map(widest).fold(name.len(), usize::max);
        widths.push(full);
        minimums.push(if PROSE.contains(name) {
            cells
                .flat_map(str::split_whitespace)
                .map(widest)
                .fold(MIN_PROSE_WIDTH, usize::max)
        } else {
            full
        });
    }

    while widths.iter().sum::<usize>() + GAP * head.len() > width {
        let index = (0..head.len())
            .filter(|&index| widths[index] > minimums[index])
            .max_by_key(|&index| widths[index])?;
        widths[index] -= 1;
    }
    Some(widths)
}

/// Formats a row as labelled values, as many on a line as fit.
fn record(head: &[&str], row: &[String], width: usize) -> String {
    let fields: Vec<String> = head
        .iter()
        .zip(row)
        .filter(|(_, cell)| !matches!(cell.as_str(), "" | "-"))
        .map(|(name, cell)| {
            let label = name.to_uppercase();
            let width = width.saturating_sub(INDENT.len());
            let field = if PROSE.contains(name) {
                wrap(
                    std::iter::once(label.as_str()).chain(cell.split_whitespace()),
                    " ",
                    width,
                )
            } else {
                wrap([label.as_str(), cell.as_str()], " ", width)
            };
            field.replace('\n', &format!("\n{INDENT}"))
        })
        .collect();
    wrap(fields.iter().map(String::as_str), "  ", width)
}

/// Joins pieces with `gap`, or with a line break if the next one does not fit.
pub(super) fn wrap<'p>(
    pieces: impl IntoIterator<Item = &'p str>,
    gap: &str,
    width: usize,
) -> String {
    let mut text = String::new();
    for piece in pieces {
        if let Some(used) = text.lines().next_back().map(widest) {
            text.push_str(if used + gap.len() + widest(piece) <= width {
                gap
            } else {
                "\n"
            });
        }
        text.push_str(piece);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_width_is_kept_and_no_id_is_broken() {
        let (head, id) = (["event", "why", "received"], "注文 with spaces.0123456789");
        let rows = vec![vec![
            id.to_owned(),
            "no such table ".repeat(6),
            "2026-01-02T03:04:05.678Z".to_owned(),
        ]];
        for width in 1..160 {
            let text = fit(&head, rows.clone(), width);
            assert!(
                text.contains(id) && widest(&text) <= width.max(widest(id) + INDENT.len()),
                "{width}:\n{text}"
            );
            assert_eq!(text.matches("table").count(), 6);
        }
    }
}
