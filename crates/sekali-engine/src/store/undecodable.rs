//! The errors for a stored order that cannot be decoded. Each names the row and its repair.
//!
//! If such an order counted as absent, a late event would overwrite newer values.

use sekali_db::NamedRow;
use sekali_db::error::Error;
use sekali_model::event::EntityKey;
use sekali_order::DecodeError;

/// Replaces an undecodable value that cannot be kept. It cannot be decoded either.
pub(super) const PLACEHOLDER: &str = "damaged";

/// Reads a column of JSON. A value that is not even text fails when it is decoded, and does not fail the query's other rows.
pub fn read_json(row: &NamedRow<'_>, column: &'static str) -> Option<String> {
    row.get(column)
        .unwrap_or_else(|_| Some(PLACEHOLDER.to_owned()))
}

/// Creates the error for an entry of `webhook_origins`.
pub fn entry((table, key): &(String, String), cause: &DecodeError) -> Error {
    let clear = format!(
        "update webhook_origins set origins = null where table_name = '{table}' and row_key = '{key}'"
    );
    error(&format!("a row of {table}"), cause, &clear, table)
}

pub(crate) fn owner((table, key): &(String, String), cause: &DecodeError) -> Error {
    let clear = format!(
        "delete from webhook_row_owners where table_name = '{table}' and key_columns = '{key}'"
    );
    error(&format!("the table {table}"), cause, &clear, table)
}

pub(crate) fn entity(key: &EntityKey, cause: &DecodeError) -> Error {
    // A sender chooses these. MySQL reads a backslash as an escape, so such a value is left for the operator to fill in.
    let literal = |value: &str| {
        if value.contains(['\\', '`']) {
            "?".to_owned()
        } else {
            format!("'{}'", value.replace('\'', "''"))
        }
    };
    let [source, scope, entity_type, id] =
        [&*key.source, &key.scope, &key.entity_type, &key.entity_id].map(literal);
    let clear = format!(
        "update webhook_entities set origins = null \
         where source = {source} and scope = {scope} and entity_type = {entity_type} and entity_id = {id}"
    );
    error("an entity", cause, &clear, "TABLE")
}

fn error(subject: &str, cause: &DecodeError, clear: &str, table: &str) -> Error {
    Error::undecodable_order(format!(
        "the stored order of {subject} cannot be decoded: {cause}. If a later version wrote it, upgrade. \
             If it is damaged, run `{clear}` and `sekali rebuild {table}`. Then retry what has failed"
    ))
}
