//! Edits JSON documents. Numbers keep their spelling, and members their order.

use std::fmt::Write as _;

use sekali_verify::Json;

/// Serializes a document, and lets `replace` substitute a JSON text for any value.
/// Returns `None` if nothing was replaced.
pub(crate) fn rewrite(
    document: &Json<'_>,
    mut replace: impl FnMut(&Json<'_>) -> Option<String>,
) -> Option<String> {
    let mut text = String::new();
    let mut has_changed = false;
    write(document, &mut text, &mut |value| {
        replace(value).inspect(|_| has_changed = true)
    });
    if has_changed { Some(text) } else { None }
}

/// Serializes a document with `new` in place of `old`, which must be a reference into that
/// document.
pub(crate) fn replace(document: &Json<'_>, old: &Json<'_>, new: &str) -> Option<String> {
    rewrite(document, |value| {
        if is_same(value, old) {
            Some(new.to_owned())
        } else {
            None
        }
    })
}

/// Returns whether two references point to the same place in a document, and not just to equal
/// values.
pub(crate) fn is_same(one: &Json<'_>, other: &Json<'_>) -> bool {
    std::ptr::addr_eq(one, other)
}

fn write(
    value: &Json<'_>,
    text: &mut String,
    replace: &mut dyn FnMut(&Json<'_>) -> Option<String>,
) {
    if let Some(new) = replace(value) {
        text.push_str(&new);
        return;
    }

    let comma = |index: usize| if index == 0 { "" } else { "," };
    match value {
        Json::Array(items) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                text.push_str(comma(index));
                write(item, text, replace);
            }
            text.push(']');
        }
        Json::Object(members) => {
            text.push('{');
            for (index, (key, member)) in members.iter().enumerate() {
                let _ = write!(text, "{}{}:", comma(index), Json::String(key.clone()));
                write(member, text, replace);
            }
            text.push('}');
        }
        scalar => {
            let _ = write!(text, "{scalar}");
        }
    }
}

/// Lists the strings and numbers of a document, each with its JSON pointer.
pub(crate) fn scalars<'j, 'a>(document: &'j Json<'a>) -> Vec<(String, &'j Json<'a>)> {
    let mut found = Vec::new();
    let mut stack = vec![(String::new(), document)];
    while let Some((path, value)) = stack.pop() {
        match value {
            Json::Array(items) => {
                for (index, item) in items.iter().enumerate().rev() {
                    stack.push((format!("{path}/{index}"), item));
                }
            }
            Json::Object(members) => {
                for (key, member) in members.iter().rev() {
                    let key = key.as_str().unwrap_or_default();
                    let token = key.replace('~', "~0").replace('/', "~1");
                    stack.push((format!("{path}/{token}"), member));
                }
            }
            Json::String(_) | Json::Number(_) => found.push((path, value)),
            Json::Null | Json::Bool(_) => {}
        }
    }
    found
}

/// Returns the text of a string or a number.
pub(crate) fn text<'j>(value: &'j Json<'_>) -> Option<&'j str> {
    match value {
        Json::Number(number) => Some(number),
        other => other.as_str(),
    }
}

/// Formats a text as JSON of the same type as `old`.
/// A text that is not valid for that type becomes a string.
pub(crate) fn like(old: &Json<'_>, text: &str) -> String {
    if matches!(old, Json::String(_) | Json::Null) {
        return quoted(text);
    }
    match Json::parse(text.as_bytes()) {
        Ok(new) if std::mem::discriminant(&new) == std::mem::discriminant(old) => new.to_string(),
        _ => quoted(text),
    }
}

/// Formats a text as a JSON string.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Returns whether a path or a column is named like an id: `id`, `order_id` or `orderId`.
pub(crate) fn names_an_id(name: &str) -> bool {
    let name = name.rsplit(['/', ':']).next().unwrap_or(name);
    let lower = name.to_ascii_lowercase();
    lower == "id" || lower.ends_with("_id") || lower.ends_with("-id") || name.ends_with("Id")
}
