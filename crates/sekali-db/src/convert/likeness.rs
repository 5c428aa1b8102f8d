//! Decides whether a column already has a value, even if the database has rounded that value or
//! formats it differently.

use std::collections::BTreeSet;

use sekali_verify::parse_time;
use serde_json::Value;

use super::cell::Cell;
use super::column_type::ColumnType;
use super::number::{parse_boolean, plain_decimal};

/// How a stored value compares with one that would be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// Writing the value would change nothing that matters.
    Same,
    /// The column has another value.
    Different,
    /// The texts differ, but they may be the same value.
    /// Only the database knows how it formats this type.
    Unknown,
}

/// Compares a converted value with the text of a stored one.
/// `declared` is the column's type with its sizes.
pub(crate) fn likeness(
    column: &ColumnType,
    declared: &str,
    written: &Cell,
    stored: Option<&str>,
) -> Likeness {
    let is_same = match (written.to_text(), stored) {
        _ if !written.is_value() => Some(true),
        (Some(_), Some(stored)) if let Cell::Bool(value) = written => {
            Some(boolean(stored) == Some(*value))
        }
        (Some(written), Some(stored)) => is_same(column, declared, &written, stored),
        (written, stored) => Some(written.is_none() && stored.is_none()),
    };
    match is_same {
        Some(true) => Likeness::Same,
        Some(false) => Likeness::Different,
        None => Likeness::Unknown,
    }
}

/// Returns whether two texts are the same value in this column, or `None` if that is unknown.
fn is_same(column: &ColumnType, declared: &str, written: &str, stored: &str) -> Option<bool> {
    if written == stored {
        return Some(true);
    }

    let both = [written, stored];
    Some(match column {
        ColumnType::Text { .. } if written.starts_with(['{', '[']) => is_same_document(both),
        // A `char` column drops trailing spaces.
        ColumnType::Text { max_chars } => {
            max_chars.is_some()
                && !declared.contains("var")
                && written.trim_end_matches(' ') == stored
        }
        ColumnType::Json => is_same_document(both),
        ColumnType::Integer(_) | ColumnType::Flag(_) => is_same_number(both, 0.0),
        ColumnType::Number { .. } => is_same_number(both, rounding(declared, written)),
        ColumnType::Boolean => boolean(written).is_some() && boolean(written) == boolean(stored),
        ColumnType::Enum(labels) => {
            labels.iter().all(|label| label != written) && written.eq_ignore_ascii_case(stored)
        }
        ColumnType::Set => BTreeSet::from_iter(written.split(',')) == stored.split(',').collect(),
        ColumnType::Uuid => {
            let [one, other] = both.map(|text| text.replace(['-', '{', '}'], ""));
            one.eq_ignore_ascii_case(&other)
        }
        ColumnType::Date | ColumnType::Timestamp { .. } => {
            let written = instant(written)?;
            // The column may keep fewer decimals of a second, so the times may differ by less than
            // the last stored digit.
            let digits = stored.split_once('.').map_or(0, |(_, rest)| {
                rest.bytes().take_while(u8::is_ascii_digit).count()
            });
            let precision_ns = 10_u64.pow(9 - digits.min(9) as u32);
            instant(stored).is_some_and(|stored| written.abs_diff(stored) < precision_ns)
        }
        ColumnType::Array(element) => {
            let [written_elements, stored_elements] = both.map(elements);
            let pairs = written_elements.iter().zip(&stored_elements);
            let are_same: Option<Vec<bool>> = pairs
                .map(|(written, stored)| is_same(element, declared, written, stored))
                .collect();
            written_elements.len() == stored_elements.len() && !are_same?.contains(&false)
        }
        ColumnType::Bytes => {
            stored.strip_prefix("\\x") == Some(&hex::encode(written.replace("\\\\", "\\")))
        }
        ColumnType::Computed | ColumnType::Other => return None,
    })
}

/// Parses a stored boolean. MySQL returns a `bit` as a byte.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "\0" => Some(false),
        "\u{1}" => Some(true),
        _ => parse_boolean(text),
    }
}

/// Returns the largest error that a numeric column's rounding may add to a value.
fn rounding(declared: &str, written: &str) -> f64 {
    let declared = declared.to_ascii_lowercase();
    let size = written.parse::<f64>().unwrap_or(0.0).abs();
    match declared
        .split_once('(')
        .and_then(|(_, sizes)| sizes.split_once(')'))
    {
        Some((sizes, _)) => {
            let scale = sizes
                .split_once(',')
                .and_then(|(_, scale)| scale.trim().parse().ok());
            0.5001 / 10_f64.powi(scale.unwrap_or(0))
        }
        None if declared.starts_with("float") => size * 1e-5,
        None if declared.starts_with("real") => size * 1e-7,
        None => size * 1e-14,
    }
}

fn is_same_number(both: [&str; 2], tolerance: f64) -> bool {
    matches!(both.map(plain_decimal), [Some(one), Some(other)] if one == other)
        || matches!(both.map(str::parse::<f64>), [Ok(one), Ok(other)] if (one - other).abs() < tolerance)
}

fn is_same_document(both: [&str; 2]) -> bool {
    matches!(both.map(serde_json::from_str), [Ok(one), Ok(other)] if is_same_json(&one, &other))
}

/// Returns whether two texts are the same JSON document, apart from the members at these pointers.
pub fn is_same_document_without(both: [&str; 2], pointers: &[&str]) -> bool {
    let parse = |text: &str| {
        let mut document: Value = serde_json::from_str(text).ok()?;
        for (parent, name) in pointers.iter().filter_map(|path| path.rsplit_once('/')) {
            if let Some(Value::Object(members)) = document.pointer_mut(parent) {
                members.remove(name);
            }
        }
        Some(document)
    };
    matches!(both.map(parse), [Some(one), Some(other)] if is_same_json(&one, &other))
}

fn is_same_json(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => {
            one.as_f64() == other.as_f64()
        }
        (Value::Array(ones), Value::Array(others)) => {
            ones.len() == others.len()
                && ones
                    .iter()
                    .zip(others)
                    .all(|(one, other)| is_same_json(one, other))
        }
        (Value::Object(ones), Value::Object(others)) => {
            let has = |(name, one)| {
                others
                    .get::<String>(name)
                    .is_some_and(|other| is_same_json(one, other))
            };
            ones.len() == others.len() && ones.iter().all(has)
        }
        _ => one == other,
    }
}

/// Parses a time or a date as nanoseconds since 1970.
/// A time without an offset is in UTC, as Sekali's sessions are.
fn instant(text: &str) -> Option<i64> {
    match Cell::Raw(text.to_owned()).to_time() {
        Some(time) => parse_time(&format!("{}Z", time.to_utc(Some("Z"))?.replace(' ', "T"))),
        None => parse_time(&format!("{text}T00:00:00Z")),
    }
}

/// Lists the elements of a PostgreSQL array literal, at any depth.
fn elements(literal: &str) -> Vec<String> {
    let mut elements = Vec::new();
    let mut element = String::new();
    let mut is_quoted = false;
    let mut letters = literal.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => element.extend(letters.next()),
            '"' => is_quoted = !is_quoted,
            '{' if !is_quoted => {}
            ',' | '}' if !is_quoted => elements.push(std::mem::take(&mut element)),
            letter => element.push(letter),
        }
    }
    elements
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::Vendor;

    #[test]
    fn a_respelled_value_is_the_same_and_a_near_one_is_not() {
        for (declared, written, same, different) in [
            ("numeric(12,2)", "19.995", "20.00", "20.01"),
            ("numeric", "19.90", "19.9", "19.91"),
            (
                "bigint",
                "9007199254740993",
                "9007199254740993",
                "9007199254740992",
            ),
            (
                "jsonb",
                r#"{"a":1.0,"b":[2]}"#,
                r#"{"b": [2], "a": 1}"#,
                r#"{"a": 1, "b": [3]}"#,
            ),
            (
                "timestamp",
                "2026-01-02T10:04:05.6+07:00",
                "2026-01-02 03:04:06",
                "2026-01-02 03:04:07",
            ),
            (
                "timestamp",
                "1767323045",
                "2026-01-02 03:04:05+00",
                "2026-01-02 03:04:06+00",
            ),
            ("text[]", r#"{"a","b,c"}"#, r#"{a,"b,c"}"#, "{a,b,c}"),
            ("text", "Ann", "Ann", "ann"),
        ] {
            let column = ColumnType::parse(declared, Vendor::Postgres);
            let compare = |stored| likeness(&column, declared, &Cell::Raw(written.into()), stored);
            assert_eq!(compare(Some(same)), Likeness::Same, "{same}");
            assert_eq!(compare(Some(different)), Likeness::Different, "{different}");
            assert_eq!(compare(None), Likeness::Different);
        }
    }
}
