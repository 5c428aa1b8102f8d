//! Detects numbers that SQLite would round. It silently stores every number that is not a 64-bit integer as a float.

use crate::error::DbError;
use crate::{Conn, Value};

/// The number of significant digits that a float always preserves.
const FLOAT_DIGITS: usize = 15;

const TYPE: &str = "select type from pragma_table_xinfo(?) where name = ?";

/// Returns whether the text is a number that would lose precision as a float.
pub(crate) fn is_rounded(text: &str) -> bool {
    let text = text.trim();
    let is_number = |text: &str| text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte));
    if !is_number(text) || text.parse::<i64>().is_ok() {
        return false;
    }
    let Ok(number) = text.parse::<f64>() else {
        return false;
    };
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.replace(['+', '-', '.'], "");
    digits.trim_matches('0').len() > FLOAT_DIGITS || number.is_infinite()
}

/// Refuses a value that a column would round.
pub(crate) async fn expect_exact(
    conn: &mut Conn<'_>,
    table: &str,
    column: &str,
    value: Value<'_>,
) -> Result<(), DbError> {
    let Value::Text(text) = value else {
        return Ok(());
    };
    // Such numbers are rare, so the column's type is rarely queried.
    if !is_rounded(text) {
        return Ok(());
    }

    let table = table.rsplit('.').next().unwrap_or(table);
    let names = [Value::Text(table), Value::Text(column)];
    let kind = conn.query_value::<String>(TYPE, &names);
    match kind.await? {
        Some(kind) if has_numeric_affinity(&kind) => Err(DbError::Rounded {
            number: text.to_owned(),
            place: format!("the column {column}"),
        }),
        _ => Ok(()),
    }
}

/// Returns whether a column of this type converts text to numbers
/// (<https://www.sqlite.org/datatype3.html#determination_of_column_affinity>).
fn has_numeric_affinity(kind: &str) -> bool {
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
    fn numeric_affinity_follows_the_type_name() {
        for kind in ["bigint", "DECIMAL(40,20)", "real", "numeric", "POINT"] {
            assert!(has_numeric_affinity(kind), "{kind}");
        }
        for kind in ["text", "VARCHAR(40)", "blob", ""] {
            assert!(!has_numeric_affinity(kind), "{kind}");
        }
    }
}
