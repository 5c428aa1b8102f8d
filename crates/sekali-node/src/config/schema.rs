//! The JSON Schema of the config file, with which editors complete and check it.
//!
//! Keys, types and closed sets of values are derived from the types that parse the file.
//! Descriptions and defaults come from the [template].
//!
//! The schema must not refuse a file that Sekali accepts. It does not check how keys combine, such
//! as which keys an effect's `kind` allows. `sekali check` does that.
//!
//! There are two exceptions, which serde accepts and the manual never shows: a name written as a
//! table, as in `format = { json = {} }`, and a table written as a list, as in `metrics = []`.
//!
//! A new type in the config file derives `JsonSchema`, outside of this crate under the feature
//! `schema`. If it has its own `Deserialize` or a serde alias, describe what it accepts with
//! `#[schemars(with = …)]` or `#[schemars(schema_with = …)]`. A time is a plain string, without the
//! format `date-time`: editors would then allow TOML's own date-times, which the parser refuses.

use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::transform_subschemas;
use serde_json::{Value, json};

use super::Config;
use super::template::{self, TemplateKey};

/// Returns the JSON Schema of the config file.
///
/// It follows draft-07, which both Taplo and Tombi understand.
pub fn json_schema() -> Value {
    let mut settings = SchemaSettings::draft07();
    settings.transforms.insert(0, Box::new(simplify));
    let mut schema = settings.into_generator().into_root_schema_for::<Config>();
    schema.insert("title".to_owned(), json!("Sekali's config file"));

    for table in template::tables() {
        if !table.meaning.is_empty() {
            let description = format!("{}.", table.meaning);
            annotate(&mut schema, &table.path, "description", description.into());
        }
    }
    for key in template::keys() {
        let path = key.path();
        annotate(&mut schema, &path, "description", describe(&key).into());
        if let Some(default) = default_of(&key) {
            annotate(&mut schema, &path, "default", default);
        }
    }

    let derived = schema.clone();
    inline_described(&mut schema, &derived);
    remove_unused_definitions(&mut schema);
    schema.to_value()
}

/// Removes what only makes sense in Rust or JSON from a schema and all schemas inside it.
fn simplify(schema: &mut Schema) {
    transform_subschemas(&mut simplify, schema);

    // These come from doc comments, from `Default`, and from the names of Rust's number types.
    for keyword in ["description", "title", "default", "format"] {
        schema.remove(keyword);
    }
    remove_null(schema);
    merge_constants(schema);

    for keyword in ["type", "anyOf", "oneOf"] {
        let Some(Value::Array(choices)) = schema.get(keyword) else {
            continue;
        };
        match choices.as_slice() {
            [Value::Object(only)] => *schema = only.clone().into(),
            [only] => drop(schema.insert(keyword.to_owned(), only.clone())),
            _ => {}
        }
    }
}

/// Removes the `null` that an `Option` allows. TOML has no such value.
fn remove_null(schema: &mut Schema) {
    let nulls = [
        ("type", json!("null")),
        ("enum", Value::Null),
        ("anyOf", json!({ "type": "null" })),
    ];
    for (keyword, null) in nulls {
        if let Some(Value::Array(choices)) = schema.get_mut(keyword) {
            choices.retain(|choice| *choice != null);
        }
    }
}

/// Merges an enum's names into one list, so that an editor's error names the allowed values.
///
/// Each variant with a doc comment is derived as a schema of its own.
fn merge_constants(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.get_mut("oneOf") else {
        return;
    };
    let names = Vec::from_iter(
        variants
            .iter()
            .filter_map(|variant| variant.get("const").cloned()),
    );
    if !names.is_empty() {
        variants.retain(|variant| variant.get("const").is_none());
        variants.insert(0, json!({ "type": "string", "enum": names }));
    }
}

/// Returns the text that an editor shows for a key.
fn describe(key: &TemplateKey) -> String {
    let TemplateKey { meaning, value, .. } = key;
    let Some(remark) = key.default else {
        return format!("{meaning}.\n\nDefault: `{value}`.");
    };
    match remark.strip_prefix("required") {
        Some(condition) => format!("{meaning}.\n\nRequired{condition}. Example: `{value}`."),
        None => format!("{meaning}.\n\nDefault: {remark}. Example: `{value}`."),
    }
}

/// Returns a key's default, unless the template only shows an example.
fn default_of(key: &TemplateKey) -> Option<Value> {
    if key.default.is_some() {
        return None;
    }
    serde_json::to_value(key.value.parse::<toml::Value>().ok()?).ok()
}

/// Sets a keyword in the schema of the key or table with this dotted path.
///
/// The keyword applies wherever the key's table is used. For example, the effects of `[alerts]` get
/// the descriptions of a source's effects. A test checks that the template has no unknown path.
fn annotate(root: &mut Schema, path: &str, keyword: &str, value: Value) {
    let pointer = pointer_to(root.as_value(), path);
    if let Some(Value::Object(key)) = pointer.and_then(|pointer| root.pointer_mut(&pointer)) {
        key.insert(keyword.to_owned(), value);
    }
}

/// Returns the JSON pointer to the schema of the key or table with this dotted path.
///
/// For example, `source.effect.kind` leads to `/definitions/EffectDefinition/properties/kind`.
fn pointer_to(root: &Value, path: &str) -> Option<String> {
    path.split('.')
        .try_fold(String::new(), |table, name| find_key(root, &table, name))
}

/// Returns the pointer to the key `name` of the table whose schema is at `pointer`.
///
/// That table may be an item of a list, a value under a name that the user chooses, or one of
/// several forms of a value.
fn find_key(root: &Value, pointer: &str, name: &str) -> Option<String> {
    let schema = root.pointer(pointer)?;
    if let Some(reference) = schema["$ref"].as_str() {
        return find_key(root, reference.trim_start_matches('#'), name);
    }
    if schema["properties"].get(name).is_some() {
        return Some(format!("{pointer}/properties/{name}"));
    }

    let form_count = schema["anyOf"].as_array().map_or(0, Vec::len);
    (0..form_count)
        .map(|index| format!("anyOf/{index}"))
        .chain(["items", "additionalProperties"].map(str::to_owned))
        .find_map(|step| find_key(root, &format!("{pointer}/{step}"), name))
}

/// Replaces each `$ref` that has a description with the schema in `root` that it refers to.
///
/// Draft-07 ignores every keyword next to a `$ref`. The usual remedy is to wrap the `$ref` in
/// `allOf`, but Taplo 0.10 then overflows its stack when it completes a key.
fn inline_described(schema: &mut Schema, root: &Schema) {
    if schema.get("description").is_some()
        && let Some(Value::String(reference)) = schema.remove("$ref")
        && let Some(Value::Object(definition)) = root.pointer(&reference)
    {
        schema.ensure_object().extend(definition.clone());
    }
    transform_subschemas(
        &mut |inner: &mut Schema| inline_described(inner, root),
        schema,
    );
}

fn remove_unused_definitions(root: &mut Schema) {
    let text = root.as_value().to_string();
    if let Some(Value::Object(definitions)) = root.get_mut("definitions") {
        definitions.retain(|name, _| text.contains(&format!("\"#/definitions/{name}\"")));
    }
}

#[cfg(test)]
mod tests;
