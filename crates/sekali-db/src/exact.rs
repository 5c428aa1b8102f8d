//! Refuses numbers that SQLite would round.
//! It silently stores every number that is not a 64-bit integer as a float.

use crate::conn::Conn;
use crate::convert::is_rounded;
use crate::error::DbError;
use crate::value::Value;

const TYPE: &str = "select type from pragma_table_xinfo(?) where name = ?";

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
    fn numeric_affinity_follows_the_type_name() {
        for kind in ["bigint", "DECIMAL(40,20)", "real", "numeric", "POINT"] {
            assert!(has_numeric_affinity(kind), "{kind}");
        }
        for kind in ["text", "VARCHAR(40)", "blob", ""] {
            assert!(!has_numeric_affinity(kind), "{kind}");
        }
    }
}
