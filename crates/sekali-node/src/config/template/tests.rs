//! Compares the template with the parser.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{keys, lines};
use crate::config::Config;

/// The keys whose values describe a provider.
/// A separate page documents the keys inside those values.
const DESCRIPTIONS: [&str; 4] = ["scheme", "handshake", "batch_when", "description"];

#[test]
fn a_remark_tells_an_example_from_a_default() {
    let keys = keys();
    let find = |path: &str| {
        let key = keys.iter().find(|key| key.path() == path).unwrap();
        assert!(key.meaning.starts_with(char::is_uppercase), "{key:?}");
        (key.value, key.default)
    };
    assert_eq!(find("server.max_body"), ("\"5MiB\"", None));
    assert_eq!(find("edition"), ("2", Some("unset")));
    assert_eq!(find("source.id"), ("\"research\"", Some("required")));
    assert_eq!(find("source.effect.columns.jq").1, Some("unset"));
}

/// Returns the keys that the parser accepts in the table that has the key `?`.
/// They are read from the parser's error.
fn expected_keys(document: Value) -> Vec<String> {
    let error = serde_json::from_value::<Config>(document).err();
    let error = error.map(|error| error.to_string()).unwrap_or_default();
    let expected = error.strip_prefix("unknown field `?`").unwrap_or_default();
    expected
        .split('`')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

/// The keys that the template shows for each kind of table.
/// A kind is identified by the keys that the parser accepts in it.
type ShownKeys = BTreeMap<Vec<String>, BTreeSet<String>>;

/// Collects the keys in a value of the template, and in all values below it.
///
/// `place` builds a document that contains only its argument, at the position that `value` has in
/// the template.
fn visit(value: &Value, place: &dyn Fn(Value) -> Value, shown: &mut ShownKeys) {
    let keys = shown
        .entry(expected_keys(place(json!({ "?": 0 }))))
        .or_default();
    match value {
        Value::Object(table) => {
            keys.extend(table.keys().cloned());
            for (key, value) in table {
                if !DESCRIPTIONS.contains(&key.as_str()) {
                    visit(value, &|inner| place(json!({ key: inner })), shown);
                }
            }
        }
        Value::Array(items) => {
            // A list that is empty in the template may accept tables too.
            for item in items.iter().chain([&Value::Null]) {
                visit(item, &|inner| place(json!([inner])), shown);
            }
        }
        _ => {}
    }
}

#[test]
fn the_template_explains_every_key_that_the_parser_takes() {
    let text = Vec::from_iter(lines().map(|(code, _)| code)).join("\n");
    let mut shown = ShownKeys::new();
    visit(
        &toml::from_str(&text).unwrap(),
        &|document| document,
        &mut shown,
    );

    let missing: Vec<&String> = shown
        .iter()
        .flat_map(|(taken, shown)| taken.iter().filter(|key| !shown.contains(*key)))
        .collect();
    // Only a Rust program may give one source an edition.
    assert_eq!(missing, ["edition"]);
}
