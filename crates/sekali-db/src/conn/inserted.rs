//! Matches the rows that a bulk insert reports as new with its input rows.

use std::collections::HashMap;

use super::row::Row;
use crate::error::DbError;
use crate::rows::ValueRows;
use crate::value::Value;

/// Returns the id of each input row that was inserted.
/// Each row in `new` has the id, followed by the `key_len` key columns.
#[expect(clippy::disallowed_methods, reason = "each insert has its own key")]
pub(super) fn inserted_ids<'r>(
    new: impl ExactSizeIterator<Item = Row<'r>>,
    key_len: usize,
    rows: &ValueRows<'_>,
) -> Result<Vec<Option<i64>>, DbError> {
    let mut ids_by_key: HashMap<Vec<String>, i64> = HashMap::with_capacity(new.len());
    for row in new {
        let key: Result<Vec<String>, DbError> =
            (1..=key_len).map(|index| row.text(index)).collect();
        ids_by_key.insert(key?, row.int(0)?);
    }

    let id_of = |row: &[Value<'_>]| {
        let text = |value: &Value<'_>| match *value {
            Value::Text(text) => Some(text.to_owned()),
            _ => None,
        };
        let key: Option<Vec<String>> = row.iter().take(key_len).map(text).collect();
        ids_by_key.get(&key?).copied()
    };
    Ok(rows.iter().map(id_of).collect())
}
