//! Reads a column that holds JSON.

use sekali_db::NamedRow;
use sekali_db::error::DbError;
use serde::de::DeserializeOwned;

/// Returns the default for a null, and for JSON that is damaged.
/// A damaged finding must not hide the other problems.
pub(crate) fn read<T: DeserializeOwned + Default>(
    row: &NamedRow<'_>,
    column: &'static str,
) -> Result<T, DbError> {
    let json = row.get::<Option<String>>(column)?.unwrap_or_default();
    Ok(serde_json::from_str(&json).unwrap_or_default())
}
