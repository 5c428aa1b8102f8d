//! Converts a value by the type of its column. Nothing here does I/O.
//!
//! Every value that is written to a user's column, or compared with one, is converted by that
//! column's type. The parameters of a user's own SQL are different: they have the [type that the
//! configuration declares](crate::ParameterKind).
//!
//! This module does not reimplement the databases' parsers. It rewrites a value if providers use a
//! format that the database would misread or refuse. It refuses a value that can never be stored or
//! would be garbled. The database decides about all other values.
//!
//! This file and `nested` use each other, because an array's elements are converted like any other
//! value.
//!
//! To support another type, add it to [`ColumnType`], to [`Converter::convert`] and to the matrix
//! in `fixtures/conversions.txt`.

mod cell;
mod column_type;
mod conversion;
mod likeness;
mod nested;
mod number;
mod rounding;
mod spelling;
mod time;

pub use cell::Cell;
pub use column_type::ColumnType;
pub(crate) use column_type::Vendor;
pub(crate) use conversion::Conversion;
pub(crate) use likeness::likeness;
pub use likeness::{Likeness, is_same_document_without};
pub use number::shift_decimal;
use number::{is_number, parse_boolean};
pub(crate) use rounding::is_rounded;

/// Converts the values of one source for one database.
#[derive(Clone, Copy)]
pub(crate) struct Converter<'a> {
    pub(crate) vendor: Vendor,
    /// The UTC offset to assume for times that have none.
    pub(crate) time_offset: Option<&'a str>,
}

impl Converter<'_> {
    /// Converts a value that is written to a column.
    pub(crate) fn convert(self, cell: &Cell, column: &ColumnType) -> Conversion {
        let Some(text) = cell.to_text() else {
            return Conversion::Fits;
        };

        let as_boolean =
            || parse_boolean(&text).map(|value| Conversion::Becomes(Cell::Bool(value)));
        match column {
            ColumnType::Text { max_chars } => self.text(cell, &text, *max_chars),
            ColumnType::Enum(labels) => to_enum(cell, &text, labels),
            ColumnType::Set => nested::to_set(&text),
            ColumnType::Json => nested::to_json(cell, &text),
            ColumnType::Bytes if self.vendor == Vendor::MySql => self.text(cell, &text, None),
            ColumnType::Bytes => to_bytea(&text),
            ColumnType::Computed => Conversion::Refused("the database computes this column"),
            ColumnType::Other => Conversion::Doubtful,
            // SQLite has no such type, and stores any text.
            ColumnType::Uuid if self.vendor == Vendor::Sqlite => Conversion::Doubtful,
            // The remaining types have no empty value.
            _ if text.trim().is_empty() => Conversion::Becomes(Cell::Null),
            ColumnType::Integer(range) => number::to_integer(cell, &text, range),
            // SQLite keeps all decimals, whatever the type says.
            ColumnType::Number {
                scale: Some(scale), ..
            } if self.vendor != Vendor::Sqlite && number::has_more_decimals(&text, *scale) => {
                Conversion::Refused("it has more decimals than the column, and would be rounded")
            }
            ColumnType::Number { whole_digits, .. } => {
                number::to_number(cell, &text, *whole_digits, self.vendor)
            }
            ColumnType::Boolean => as_boolean().unwrap_or(Conversion::Doubtful),
            ColumnType::Flag(range) => {
                as_boolean().unwrap_or_else(|| number::to_integer(cell, &text, range))
            }
            ColumnType::Date | ColumnType::Timestamp { .. } => self.time(cell, &text, column),
            ColumnType::Uuid => to_uuid(&text),
            ColumnType::Array(element) => self.array(&text, element),
        }
    }

    /// Converts a value that is compared with a column to find rows.
    ///
    /// MySQL reads text as a number when it compares the two, so `7abc` would find the row 7, and
    /// `abc` the row 0.
    pub(crate) fn convert_key(self, cell: &Cell, column: &ColumnType) -> Conversion {
        let conversion = self.convert(cell, column);
        let (Cell::Text(text) | Cell::Raw(text)) = cell else {
            return conversion;
        };

        match conversion {
            Conversion::Doubtful | Conversion::Becomes(Cell::Null)
                if self.vendor == Vendor::MySql && column.is_numeric() && !is_number(text) =>
            {
                Conversion::Refused("it is not a number")
            }
            conversion => conversion,
        }
    }

    /// Converts a value for a text column.
    fn text(self, cell: &Cell, text: &str, max_chars: Option<usize>) -> Conversion {
        let is_longer = |max: usize| text.len() > max && text.trim_end().chars().count() > max;
        match cell {
            // MySQL compares a text column with a number as floats, so the key 7 would also find
            // `007`. Numbers are bound as text.
            Cell::Bool(value) if self.vendor == Vendor::MySql => {
                Conversion::Becomes(Cell::Text(u8::from(*value).to_string()))
            }
            Cell::Bool(_) => Conversion::Fits,
            // Django stores a UUID without its hyphens, unless the database has a type for it.
            _ if max_chars == Some(32) && text.len() == 36 && to_uuid(text) == Conversion::Fits => {
                Conversion::Becomes(Cell::Text(text.replace('-', "")))
            }
            // PostgreSQL's cast to a domain would silently truncate the text.
            _ if max_chars.is_some_and(is_longer) => Conversion::Refused("it is too long"),
            Cell::Int(_) if self.vendor == Vendor::MySql => {
                Conversion::Becomes(Cell::Text(text.to_owned()))
            }
            _ => Conversion::Fits,
        }
    }
}

fn to_enum(cell: &Cell, text: &str, labels: &[String]) -> Conversion {
    let label = labels.iter().find(|label| match cell {
        Cell::Bool(value) => parse_boolean(label) == Some(*value),
        _ => *label == text,
    });
    match label {
        Some(label) => Conversion::Becomes(Cell::Text(label.clone())),
        // MySQL would read a number as the index of a label.
        None if matches!(cell, Cell::Bool(_)) || text.trim().parse::<i64>().is_ok() => {
            Conversion::Refused("it is not one of the enum's values")
        }
        // The collation may ignore case.
        None => Conversion::Doubtful,
    }
}

fn to_uuid(text: &str) -> Conversion {
    let mut digits = text.bytes().filter(|byte| !b"-{}".contains(byte));
    if digits.clone().count() == 32 && digits.all(|digit| digit.is_ascii_hexdigit()) {
        Conversion::Fits
    } else {
        Conversion::Refused("it is not a UUID")
    }
}

/// Converts a value for `bytea`. The column gets the bytes of the text, so backslashes are escaped.
/// Text in PostgreSQL's hex format is left for the server to decode.
fn to_bytea(text: &str) -> Conversion {
    if !text.contains('\\')
        || text
            .strip_prefix("\\x")
            .is_some_and(|digits| hex::decode(digits).is_ok())
    {
        Conversion::Fits
    } else {
        Conversion::Becomes(Cell::Raw(text.replace('\\', "\\\\")))
    }
}
