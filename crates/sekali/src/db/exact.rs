//! Numbers that SQLite would round: what is no integer of 64 bits becomes a float there, without a word.

use super::{Conn, Value};
use crate::model::error::DbError;

/// A float keeps so many digits, whatever they are.
const DIGITS: usize = 15;

const TYPE: &str = "select type from pragma_table_xinfo(?) where name = ?";

/// Tells whether a text is a number of which a float would lose something.
pub(super) fn is_rounded(text: &str) -> bool {
    let text = text.trim();
    let is_number = |text: &str| text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte));
    if !is_number(text) || text.parse::<i64>().is_ok() {
        return false;
    }
    let Ok(number) = text.parse::<f64>() else {
        return false;
    };
    let digits = text.split(['e', 'E']).next().unwrap_or_default();
    let digits = digits.replace(['+', '-', '.'], "");
    digits.trim_matches('0').len() > DIGITS || number.is_infinite()
}

/// Refuses a value that a column would round.
pub(super) async fn expect_exact(
    conn: &mut Conn<'_>,
    table: &str,
    column: &str,
    value: Value<'_>,
) -> Result<(), DbError> {
    let Value::Text(text) = value else {
        return Ok(());
    };
    // Few texts are such numbers, so that few columns are asked for.
    if !is_rounded(text) {
        return Ok(());
    }
    let table = table.rsplit('.').next().unwrap_or(table);
    let place = [Value::Text(table), Value::Text(column)];
    let kind = conn.fetch_one(TYPE, &place, |row| row.text(0));
    match kind.await? {
        Some(kind) if has_numbers(&kind) => Err(DbError::Rounded {
            number: text.to_owned(),
            place: format!("the column {column}"),
        }),
        _ => Ok(()),
    }
}

/// Tells whether a column turns texts into numbers (<https://www.sqlite.org/datatype3.html#determination_of_column_affinity>).
fn has_numbers(kind: &str) -> bool {
    let kind = kind.to_ascii_uppercase();
    let has = |parts: &[&str]| parts.iter().any(|part| kind.contains(part));
    has(&["INT"]) || !(has(&["CHAR", "CLOB", "TEXT", "BLOB"]) || kind.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_float_would_change_is_rounded() {
        for text in [
            "12345678901234567890.12",
            "9223372036854775808",
            "-0.1234567890123456",
            "1e400",
        ] {
            assert!(is_rounded(text), "{text}");
        }
        for text in [
            "9223372036854775807",
            "150000.000000000000000000",
            "0.1",
            "1e2",
            "2026-12-01T00:00:00.123456789Z",
            "1234567890123456789012 cows",
            "-",
            "",
        ] {
            assert!(!is_rounded(text), "{text}");
        }
    }

    #[test]
    fn columns_of_numbers_are_known_by_their_type() {
        for kind in ["bigint", "DECIMAL(40,20)", "real", "numeric", "POINT"] {
            assert!(has_numbers(kind), "{kind}");
        }
        for kind in ["text", "VARCHAR(40)", "blob", ""] {
            assert!(!has_numbers(kind), "{kind}");
        }
    }
}
