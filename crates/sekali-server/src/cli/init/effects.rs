//! Generates the TOML for the effects that keep a table up to date.

use std::fmt::Write as _;

use sekali_verify::Missing;

use super::columns::{ENTITY_ID, RowMap};
use super::object::Object;
use super::quoted;

/// Returns the effects as TOML. They are commented out if the key is unknown or no column is mapped.
pub(super) fn effects(table: &str, object: &Object, map: &RowMap) -> String {
    let (key, path) = map
        .key
        .as_ref()
        .map_or(("COLUMN", ENTITY_ID), |key| (&key.column, &key.from));
    let path = if path == ENTITY_ID {
        object.key_source()
    } else {
        path
    };
    let head = |kind: &str, when: &[String]| {
        let mut text = format!("[[source.effect]]\nkind = \"{kind}\"\ntable = \"{table}\"\n");
        if !when.is_empty() {
            let _ = writeln!(
                text,
                "# Other types are ignored. `sekali events list` shows which ones arrive.\nwhen = {}",
                list(when)
            );
        }
        if !object.has_order {
            text.push_str("order = \"none\"\n");
        }
        text + &format!("key = {{ {key} = {} }}\n", quoted(path))
    };
    let mut text = head("upsert", &object.changed) + &columns(map, object.missing);
    if !object.ended.is_empty() {
        let delete = head("delete", &object.ended);
        if map.is_mirror {
            let _ = write!(text, "\n{delete}");
        } else {
            let _ = write!(
                text,
                "\n# The table has its own primary key, so rows are not deleted. To delete them, uncomment this:\n{}",
                commented(&delete)
            );
        }
    }
    if map.key.is_none() || map.columns.is_empty() {
        return format!(
            "\n# Complete this effect, then uncomment it:\n{}",
            commented(&text)
        );
    }
    let order = if object.has_order {
        "An older event never overwrites a newer one"
    } else {
        "These events have no order, so the last one to arrive wins"
    };
    format!("\n# Keeps {table} current. {order}.\n{text}")
}

fn columns(map: &RowMap, missing: Missing) -> String {
    let mut text = "# If an event lacks a field, \"keep\" leaves the column as it is and \"null\" empties it.\n[source.effect.columns]\n".to_owned();
    for mapped in &map.columns {
        let _ = writeln!(
            text,
            "{} = {{ from = {}, missing = \"{missing}\" }}",
            mapped.column,
            quoted(&mapped.from)
        );
    }
    for (column, reason) in &map.unmapped {
        let _ = writeln!(text, "# {} is not written: {reason}", column.escape_debug());
    }
    text
}

fn list(texts: &[String]) -> String {
    format!(
        "[{}]",
        texts
            .iter()
            .map(|text| quoted(text))
            .collect::<Vec<_>>()
            .join(", ")
    )
}

fn commented(text: &str) -> String {
    text.lines()
        .map(|line| format!("# {line}").trim_end().to_owned() + "\n")
        .collect()
}
