//! Formats effect decisions for the command line and the console.

use serde_json::Value;

/// Names the columns that a late event wrote. Empty if it wrote all of its columns or none.
pub(crate) fn columns_note(decision: &Value) -> String {
    decision["columns"]
        .as_array()
        .map_or_else(String::new, |columns| {
            let names: Vec<&str> = columns.iter().filter_map(Value::as_str).collect();
            format!(" (only {})", names.join(", "))
        })
}
