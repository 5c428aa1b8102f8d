//! The examples in the OpenAPI document.
//!
//! `examples.json` has an `input` and an `output` for each operation id. A string such as
//! `"@event"` is replaced by that entry of `rows`. Tests send the inputs to a server, and compare
//! the outputs with their schemas.

use std::sync::LazyLock;

use http::StatusCode;
use serde_json::{Map, Value, json};

use super::numbers::add_twins;
use crate::problem::Problem;

static EXAMPLES: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("examples.json")).unwrap_or_default());

/// Returns the `input` and `output` of an operation.
pub(super) fn operation(id: &str) -> Value {
    let mut example = EXAMPLES["operations"][id].clone();
    insert_rows(&mut example);
    add_twins(&mut example["output"]);
    example
}

fn insert_rows(value: &mut Value) {
    if let Some(name) = value.as_str().and_then(|text| text.strip_prefix('@')) {
        *value = EXAMPLES["rows"][name].clone();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(insert_rows),
        Value::Object(fields) => fields.values_mut().for_each(insert_rows),
        _ => {}
    }
}

/// Returns typical errors of an operation, by code.
pub(super) fn problems(path: &str, is_change: bool, is_list: bool) -> Map<String, Value> {
    let mut problems = vec![Problem::unauthenticated()];
    if is_list {
        problems.push(Problem::invalid("limit: must be between 1 and 500"));
    }
    if is_change {
        let reused = "this idempotency key was used for a different request";
        problems.extend([
            Problem::not_allowed(),
            Problem::new(StatusCode::CONFLICT, "conflict", reused),
        ]);
    }
    for (what, id) in [
        ("event", "evt_1042"),
        ("destination", "analytics"),
        ("replay", "5be1c07a"),
    ] {
        if path.starts_with(&format!("/{what}s/{{id}}")) {
            problems.push(Problem::not_found(what, id));
        }
    }
    problems
        .iter()
        .map(|problem| (problem.code.to_owned(), json!({ "value": problem.body() })))
        .collect()
}
