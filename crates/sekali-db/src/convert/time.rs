//! Converts values for columns of dates and times. Sekali's sessions are in UTC.

use jiff::civil::{Date, DateTime};
use sekali_verify::WrittenTime;

use super::Converter;
use super::cell::Cell;
use super::column_type::{ColumnType, Vendor};
use super::conversion::Conversion;

const NO_TIME: Conversion = Conversion::Refused("it is not a time");

/// The words that PostgreSQL reads as times.
const WORDS: [&str; 6] = ["now", "today", "tomorrow", "yesterday", "epoch", "infinity"];

impl Cell {
    /// Parses the value as a time. An integer is a Unix time. A string of digits is a Unix time
    /// only if it is about as long as a current one, because `2026` and `02012026` do not mean a
    /// day in 1970.
    pub fn to_time(&self) -> Option<WrittenTime> {
        let text = self.to_text()?;
        let text = text.trim();
        let digits = text.trim_start_matches('-').split('.').next()?;
        let may_be_unix =
            matches!(self, Self::Int(_)) || text == "0" || matches!(digits.len(), 9 | 10 | 13);
        WrittenTime::parse_unix(text)
            .filter(|_| may_be_unix)
            .or_else(|| WrittenTime::parse(text))
    }
}

impl Converter<'_> {
    pub(super) fn time(self, cell: &Cell, text: &str, column: &ColumnType) -> Conversion {
        let text = text.trim();
        let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);

        // SQLite has no type for times, and its date functions read these as they are.
        let is_native = self.vendor == Vendor::Sqlite && (is_number || has_rfc_3339_offset(text));
        if is_native || is_date(text) {
            return Conversion::Fits;
        }

        let Some(time) = compact(text).or_else(|| cell.to_time()) else {
            return match (is_number, self.vendor, text.len()) {
                (false, ..) => self.unknown_spelling(text),
                // MySQL reads `260102030405`.
                (true, Vendor::MySql, 12) => Conversion::Doubtful,
                // PostgreSQL would take the first digits for a year.
                (true, ..) => NO_TIME,
            };
        };

        let is_utc_already = !time.has_offset() && matches!(self.time_offset, None | Some("Z"));
        match column {
            ColumnType::Date if self.vendor == Vendor::Sqlite => Conversion::Fits,
            ColumnType::Date => Conversion::Becomes(Cell::Text(time.date())),
            ColumnType::Timestamp { has_zone: true } if time.has_offset() && !is_number => {
                Conversion::Fits
            }
            _ if is_utc_already && !is_number => Conversion::Fits,
            _ => time
                .to_utc(self.time_offset.or(Some("Z")))
                .map_or(Conversion::Doubtful, |utc| {
                    Conversion::Becomes(Cell::Text(utc))
                }),
        }
    }

    /// Converts a Unix time to text for a column of dates or times.
    /// On SQLite, Django would read the number as `None`.
    pub(crate) fn spell_unix_time(self, cell: &Cell, column: &ColumnType) -> Option<String> {
        let is_time = matches!(column, ColumnType::Date | ColumnType::Timestamp { .. });
        let text = is_time.then(|| cell.to_text())??;
        if text.trim().parse::<f64>().is_err() || is_date(text.trim()) {
            return None;
        }
        let time = compact(text.trim()).or_else(|| cell.to_time())?;
        match column {
            ColumnType::Date => Some(time.date()),
            _ => time.to_utc(self.time_offset.or(Some("Z"))),
        }
    }

    /// Classifies text that Sekali cannot parse as a time.
    /// The databases read more formats, such as `January 2, 2026`.
    fn unknown_spelling(self, text: &str) -> Conversion {
        let is_word = self.vendor == Vendor::Postgres
            && WORDS
                .iter()
                .any(|word| word.eq_ignore_ascii_case(text.trim_start_matches(['+', '-'])));
        let has_digits = text.contains(|letter: char| letter.is_ascii_digit());
        // MySQL would take `10:11:12` for a day in 2010.
        let is_time_of_day = text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b':');
        if is_word || (has_digits && !is_time_of_day && !text.starts_with(['[', '{'])) {
            Conversion::Doubtful
        } else {
            NO_TIME
        }
    }
}

fn has_rfc_3339_offset(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [.., b'Z' | b'z'] | [.., b'+' | b'-', _, _, b':', _, _]
    )
}

/// Recognises `2026-01-02`, `20260102` and `260102`, which the databases read.
fn is_date(text: &str) -> bool {
    match text.len() {
        6 => format!("20{text}").parse::<Date>().is_ok(),
        8 | 10 => text.parse::<Date>().is_ok(),
        _ => false,
    }
}

/// Parses a time without separators, such as `20260102030405`.
/// As a Unix time, that would be in the 27th century.
fn compact(text: &str) -> Option<WrittenTime> {
    text.split('.')
        .next()
        .filter(|whole| whole.len() == 14 && whole.bytes().all(|byte| byte.is_ascii_digit()))?;
    let (date, clock) = text.split_at(8);
    let time: DateTime = format!("{date}T{clock}").parse().ok()?;
    WrittenTime::parse(&time.to_string())
}
