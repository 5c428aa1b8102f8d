//! Normalises the values of a key, so that two events which name the same row agree on the text of
//! its key.

use super::Converter;
use super::cell::Cell;
use super::column_type::{ColumnType, Vendor};
use super::number::plain_decimal;
use crate::value::Value;

impl Converter<'_> {
    /// Returns the canonical text of a key's value, or `None` for null.
    /// Writing that text to the column gives the same value.
    ///
    /// Text keeps its case, whatever the column's collation is.
    pub(crate) fn spell(self, cell: &Cell, column: &ColumnType) -> Option<String> {
        let converted = self.convert_key(cell, column).applied_to(cell);
        let text = match converted.as_ref().unwrap_or(cell).as_value() {
            Value::Int(number) => return Some(number.to_string()),
            Value::Text(text) => text,
            Value::Null(_) | Value::Bytes(_) => return None,
        };

        let respelled = match column {
            ColumnType::Number { .. } => plain_decimal(text),
            // SQLite compares these as text.
            _ if self.vendor == Vendor::Sqlite => None,
            ColumnType::Uuid => hyphenated(text),
            ColumnType::Timestamp { .. } => cell
                .to_time()
                .and_then(|time| time.to_utc(self.time_offset.or(Some("Z"))))
                .and_then(|utc| format!("{utc}Z").parse::<jiff::Timestamp>().ok())
                .map(|at| at.to_string()),
            _ => None,
        };
        Some(respelled.unwrap_or_else(|| text.to_owned()))
    }
}

fn hyphenated(uuid: &str) -> Option<String> {
    let mut digits = uuid.replace(['-', '{', '}'], "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.is_ascii() {
        return None;
    }
    for at in [20, 16, 12, 8] {
        digits.insert(at, '-');
    }
    Some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_have_one_spelling() {
        let converter = Converter {
            vendor: Vendor::Postgres,
            time_offset: None,
        };
        for (declared, expected, spellings) in [
            ("bigint", "7", &["7", "007", "7.0"][..]),
            ("numeric(9,2)", "0.05", &["0.050", "5e-2", ".05"]),
            ("numeric(9,2)", "-100", &["-100.00", "-1e2"]),
            ("text", "007", &["007"]),
            (
                "uuid",
                "0000000a-0000-4000-8000-00000000000b",
                &["0000000A00004000800000000000000B"],
            ),
            (
                "timestamp with time zone",
                "2026-01-02T03:04:05Z",
                &[
                    "2026-01-02T10:04:05+07:00",
                    "2026-01-02 03:04:05.000",
                    "1767323045",
                ],
            ),
        ] {
            let column = ColumnType::parse(declared, Vendor::Postgres);
            for text in spellings.iter().chain([&expected]) {
                let spelled = converter.spell(&Cell::Text((*text).to_owned()), &column);
                assert_eq!(spelled.as_deref(), Some(expected), "{declared}: {text}");
            }
        }
    }
}
