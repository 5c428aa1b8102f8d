//! Adds a twin field beside each integer that can exceed 2^53, which JavaScript would round.
//!
//! A twin has the same value in a safe form: `occurred_at_ms` has milliseconds, and `version_str`
//! is a string.
//!
//! Many rows have such fields, so twins are added to their JSON, by field name.

use serde_json::{Value, json};

/// The fields that hold a time in nanoseconds.
const TIMES: [&str; 1] = ["occurred_at"];
/// The fields that hold a version. Some senders use a time in nanoseconds as the version.
const VERSIONS: [&str; 6] = [
    "version",
    "source_version",
    "stands_at",
    "lowest_waiting",
    "from",
    "to",
];

/// Adds the twins to an answer, at every depth.
pub(super) fn add_twins(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add_twins),
        Value::Object(fields) => {
            fields.values_mut().for_each(add_twins);
            let twins: Vec<_> = fields
                .iter()
                .filter_map(|(name, value)| twin(name, value))
                .collect();
            fields.extend(twins);
        }
        _ => {}
    }
}

/// Returns the name and the value of a field's twin, if the field needs one.
fn twin(name: &str, value: &Value) -> Option<(String, Value)> {
    // The name alone is not enough, because some objects are keyed by source id, and a source may
    // be called `version`.
    let number = if value.is_null() {
        None
    } else {
        Some(value.as_i64()?)
    };

    if TIMES.contains(&name) {
        Some((
            format!("{name}_ms"),
            json!(number.map(|at| at.div_euclid(1_000_000))),
        ))
    } else if VERSIONS.contains(&name) {
        Some((
            format!("{name}_str"),
            json!(number.map(|version| version.to_string())),
        ))
    } else {
        None
    }
}

/// Adds the twins to the schema of one type.
pub(super) fn describe_twins(schema: &mut Value) {
    let Some(Value::Object(properties)) = schema.get_mut("properties") else {
        return;
    };

    for (names, suffix, kind, form) in [
        (&TIMES[..], "ms", "integer", "in milliseconds UTC"),
        (&VERSIONS[..], "str", "string", "as a string"),
    ] {
        for name in names {
            let Some(original) = properties
                .get(*name)
                .filter(|field| field["format"] == "int64")
            else {
                continue;
            };

            let kind = if original["type"].is_array() {
                json!([kind, "null"])
            } else {
                json!(kind)
            };
            let description = format!("`{name}` {form}, which JavaScript can hold exactly.");
            properties.insert(
                format!("{name}_{suffix}"),
                json!({ "type": kind, "description": description }),
            );
        }
    }
}
