//! Generates the tables of `docs/reference/configuration.md` from the template, and compares the
//! template with the parser.
//!
//! To document a key, add `# key = value  # meaning` to `config.default.toml`, and run these tests with `SEKALI_WRITE_DOCS=1`.
//! If the value is only an example, start the meaning with `(required)`, `(unset)` or
//! `(default: …)`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Config, TEMPLATE, environment};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/configuration.md"
);

/// The keys whose values describe a provider.
/// A separate page documents the keys inside those values.
const DESCRIPTIONS: [&str; 4] = ["scheme", "handshake", "batch_when", "description"];

/// Lists the template's headers and the settings that have a comment, each as TOML and its comment.
fn lines() -> impl Iterator<Item = (&'static str, &'static str)> {
    TEMPLATE.lines().filter_map(|line| {
        let line = line.trim_start_matches("# ");
        let (code, comment) = line.split_once("  # ").unwrap_or((line, ""));
        (code.starts_with('[') || !comment.is_empty()).then_some((code.trim_end(), comment))
    })
}

/// Writes the rows of one table. If its name ends with a dot, each key starts with that name.
fn rows(name: &str) -> String {
    let prefix = if name.ends_with('.') { name } else { "" };
    let mut table = "top".to_owned();
    let mut rows = String::new();
    for (code, comment) in lines() {
        let Some((key, value)) = code.split_once(" = ") else {
            // Only three parts name the table.
            // The fourth, as in `source.effect.columns.total`, is a name that the user chooses.
            table = Vec::from_iter(code.trim_matches(['[', ']']).split('.').take(3)).join(".");
            continue;
        };
        if table != name.trim_end_matches('.') {
            continue;
        }

        rows += &match comment
            .strip_prefix('(')
            .and_then(|rest| rest.split_once(") "))
        {
            Some((default, meaning)) => {
                let default = default.trim_start_matches("default: ");
                format!("| `{prefix}{key}` | {default} | {meaning}. Example: `{value}` |\n")
            }
            None => format!("| `{prefix}{key}` | `{value}` | {comment} |\n"),
        };
    }
    rows
}

#[test]
fn the_reference_has_the_keys_of_the_template() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let mut generated = String::new();
    let mut unlisted = lines().filter(|(code, _)| code.contains(" = ")).count();
    let mut rest = page.split_inclusive('\n').peekable();
    while let Some(line) = rest.next() {
        generated += line;
        if let Some(names) = line.strip_prefix("<!-- keys: ") {
            while rest.next_if(|line| line.starts_with('|')).is_some() {}
            let rows: String = names
                .trim_end_matches(" -->\n")
                .split(' ')
                .map(rows)
                .collect();
            unlisted -= rows.lines().count();
            generated += &format!("| key | default | meaning |\n| --- | --- | --- |\n{rows}");
        }
    }

    assert_eq!(unlisted, 0, "a table lacks its <!-- keys: NAME --> line");
    if environment("SEKALI_WRITE_DOCS").is_some() {
        std::fs::write(PAGE, generated).unwrap();
    } else {
        assert!(
            page == generated,
            "the reference is out of date; run this test with SEKALI_WRITE_DOCS=1"
        );
    }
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
