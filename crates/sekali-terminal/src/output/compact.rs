//! A table with two lines for each row, which always fits a given width.
//! It is for people, and cuts what does not fit.
//!
//! The tables of `layout` never cut an id, so a row with several long ones becomes a record. This
//! one stays a table, and its caller has to show a short id by which the whole row can be looked
//! up.

use sekali_model::text::unsafe_text::escape_line;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use super::layout::wrap;

/// The spaces between two columns, and before a row's note.
const GAP: &str = "  ";

/// A column of a compact table.
#[derive(Clone, Copy, Debug)]
pub struct CompactColumn {
    /// The heading.
    pub name: &'static str,
    /// The column gets narrower than this only if no other column has room to spare.
    pub wanted_width: usize,
}

/// What one row has in one column.
#[derive(Debug)]
pub enum CompactCell {
    /// Two values, one above the other.
    Stacked(String, String),
    /// A sentence, which is wrapped.
    Prose(String),
}

/// A row of a compact table.
#[derive(Debug)]
pub struct CompactRow {
    /// One cell for each column.
    pub cells: Vec<CompactCell>,
    /// A text below the row, such as an error. It has the table's whole width, and is never cut.
    pub note: Option<String>,
}

pub(super) fn fit(columns: &[CompactColumn], rows: &[CompactRow], width: usize) -> String {
    let widths = column_widths(columns, rows, width);
    let line = |cells: &mut dyn Iterator<Item = String>| {
        let padded = cells.zip(&widths).map(|(cell, width)| pad(&cell, *width));
        Vec::from_iter(padded).join(GAP).trim_end().to_owned()
    };

    let mut lines = vec![line(
        &mut columns.iter().map(|column| column.name.to_uppercase()),
    )];
    for row in rows {
        let cells = row.cells.iter().zip(&widths);
        let (upper, lower): (Vec<_>, Vec<_>) =
            cells.map(|(cell, width)| cell.lines(*width)).unzip();
        lines.push(line(&mut upper.into_iter()));
        lines.push(line(&mut lower.into_iter()));

        if let Some(note) = &row.note {
            let note = escape_line(note);
            let wrapped = wrap(note.split(' '), " ", width.saturating_sub(GAP.len()));
            lines.extend(wrapped.lines().map(|text| format!("{GAP}{text}")));
        }
    }
    lines.join("\n")
}

/// Starts with the width that each column needs, and narrows the column with the most room to spare
/// until all fit.
fn column_widths(columns: &[CompactColumn], rows: &[CompactRow], width: usize) -> Vec<usize> {
    let needed = |(index, column): (usize, &CompactColumn)| {
        let cells = rows.iter().map(|row| row.cells[index].width());
        cells.fold(column.name.len(), usize::max).min(width)
    };
    let mut widths = Vec::from_iter(columns.iter().enumerate().map(needed));

    let room = width.saturating_sub(GAP.len() * (columns.len() - 1));
    while widths.iter().sum::<usize>() > room {
        let spare = |index: &usize| widths[*index] as isize - columns[*index].wanted_width as isize;
        let narrowable = (0..columns.len()).filter(|index| widths[*index] > 1);
        let Some(index) = narrowable.max_by_key(spare) else {
            break;
        };
        widths[index] -= 1;
    }
    widths
}

impl CompactCell {
    /// Returns the width at which nothing is cut or wrapped.
    fn width(&self) -> usize {
        let width = |text: &str| escape_line(text).width();
        match self {
            Self::Stacked(upper, lower) => width(upper).max(width(lower)),
            Self::Prose(text) => width(text),
        }
    }

    /// Returns the cell's two lines. They may still be wider than `width`.
    fn lines(&self, width: usize) -> (String, String) {
        match self {
            Self::Stacked(upper, lower) => (escape_line(upper).into(), escape_line(lower).into()),
            Self::Prose(text) => {
                let wrapped = wrap(escape_line(text).split(' '), " ", width);
                let (first, rest) = wrapped.split_once('\n').unwrap_or((&wrapped, ""));
                (first.to_owned(), rest.replace('\n', " "))
            }
        }
    }
}

/// Returns a text of exactly this width. If it had to be cut, it ends with an ellipsis.
fn pad(text: &str, width: usize) -> String {
    let mut shown = text.to_owned();
    if text.width() > width {
        let mut used = 0;
        let fits = |letter: &char| {
            used += letter.width().unwrap_or_default();
            used < width
        };
        shown = text.chars().take_while(fits).chain(['…']).collect();
    }
    let spaces = " ".repeat(width.saturating_sub(shown.width()));
    shown + &spaces
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [CompactColumn; 2] = [
        CompactColumn {
            name: "event",
            wanted_width: 10,
        },
        CompactColumn {
            name: "what",
            wanted_width: 8,
        },
    ];

    fn row(upper: &str, prose: &str) -> CompactRow {
        CompactRow {
            cells: vec![
                CompactCell::Stacked(upper.to_owned(), "evt_1".to_owned()),
                CompactCell::Prose(prose.to_owned()),
            ],
            note: Some("there is no row with this id".to_owned()),
        }
    }

    #[test]
    fn prose_is_wrapped_and_cut_before_an_id_is() {
        let rows = [row("order.paid", "wrote orders and sent two messages")];
        assert_eq!(
            fit(&COLUMNS, &rows, 24),
            "EVENT       WHAT\n\
             order.paid  wrote orders\n\
             evt_1       and sent tw…\n  \
             there is no row with\n  this id"
        );
    }

    #[test]
    fn wide_letters_and_line_feeds_do_not_break_the_table() {
        let rows = [row(&"注文".repeat(40), "a\nb")];
        for width in 12..60 {
            let table = fit(&COLUMNS, &rows, width);
            assert!(table.lines().all(|line| line.width() <= width), "{table}");
            assert!(!table.contains("\nb"), "{table}");
        }
    }
}
