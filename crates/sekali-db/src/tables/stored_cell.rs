//! Converts a value that a search has read from a user's table.

use crate::convert::Cell;

/// Turns a stored value into a cell.
/// An integer from SQLite stays an integer, because SQLite may store text without converting it.
pub(super) fn cell(text: Option<String>, is_integer: bool) -> Cell {
    match text {
        None => Cell::Null,
        Some(text) if is_integer => text.parse().map_or(Cell::Raw(text), Cell::Int),
        Some(text) => Cell::Text(text),
    }
}
