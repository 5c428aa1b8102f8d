//! Follows a path into a document that a body holds as a string, as Amazon SNS and Pub/Sub send it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sekali_verify::{Json, Text};

use super::Steps;

/// Calls `change` on each document that a path leads into, with the rest of the paths, and then on
/// `json` itself. A changed document is written back into its string, in base64 if it was.
///
/// Example: the body is `{"Message": "{\"email\": …}"}`, and the path is `/Message/email`. Then
/// `change` gets the message with `/email`, and the body with `/Message/email`.
pub(super) fn each_document(
    json: &mut Json<'_>,
    paths: &[Steps<'_>],
    change: &mut dyn FnMut(&mut Json<'_>, &[Steps<'_>]),
) {
    find_documents(json, paths, change);
    change(json, paths);
}

/// Descends along the paths, and opens each string at which one of them has steps left.
fn find_documents(
    json: &mut Json<'_>,
    paths: &[Steps<'_>],
    change: &mut dyn FnMut(&mut Json<'_>, &[Steps<'_>]),
) {
    if paths.is_empty() {
        return;
    }
    match json {
        Json::Object(members) => {
            for (name, value) in members {
                let name = name.as_str().unwrap_or_default();
                find_documents(value, &below(paths, name), change);
            }
        }
        Json::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                find_documents(item, &below(paths, &index.to_string()), change);
            }
        }
        Json::String(text) => {
            if let Some(changed) = changed_document(text.as_bytes(), paths, change) {
                *text = Text::Unescaped(changed);
            }
        }
        _ => {}
    }
}

/// Returns the rest of each path that goes on below the member or item `name`.
fn below<'p>(paths: &[Steps<'p>], name: &str) -> Vec<Steps<'p>> {
    paths
        .iter()
        .filter_map(|path| path.split_first())
        .filter(|(step, rest)| (*step == "*" || *step == name) && !rest.is_empty())
        .map(|(_, rest)| rest)
        .collect()
}

/// Returns the new text of a string, if it holds a document that `change` has changed.
fn changed_document(
    text: &[u8],
    paths: &[Steps<'_>],
    change: &mut dyn FnMut(&mut Json<'_>, &[Steps<'_>]),
) -> Option<String> {
    // An object or a list in plain JSON is never valid base64.
    let decoded = BASE64_STANDARD.decode(text).ok();
    let original = Json::parse(decoded.as_deref().unwrap_or(text)).ok()?;
    if !matches!(original, Json::Object(_) | Json::Array(_)) {
        return None;
    }

    let mut document = original.clone();
    each_document(&mut document, paths, change);
    if document == original {
        return None;
    }

    let changed = document.to_string();
    if decoded.is_some() {
        Some(BASE64_STANDARD.encode(changed))
    } else {
        Some(changed)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::private::{Private, hide};

    const MESSAGE: &str = r#"{"email":"a@example.test","old_email":"b@example.test","n":1.10}"#;
    const SHOWN: &str = r#"{"email":"•••","old_email":"•••","n":1.10}"#;

    #[test]
    fn a_value_and_its_copies_are_hidden_in_text_and_in_base64() {
        let encodings: [fn(&str) -> String; 2] =
            [str::to_owned, |text| BASE64_STANDARD.encode(text)];
        let paths = ["/message/data/email".parse().unwrap()];
        for encode in encodings {
            let wrap = |message, to| json!({ "message": { "data": encode(message) }, "to": to });
            let body = wrap(MESSAGE, "a@example.test").to_string();

            let mut json = Json::parse(body.as_bytes()).unwrap();
            hide(&mut json, &paths);
            assert_eq!(json.to_string(), wrap(SHOWN, "•••").to_string());

            let private = Private::of(body.as_bytes(), &paths);
            assert_eq!(private.left_out_of("no b@example.test"), "no •••");
        }
    }

    #[test]
    fn a_string_without_a_private_value_keeps_its_bytes() {
        for body in [
            r#"{"m":"{ \"a\": 1 }"}"#,
            r#"{"m":"email"}"#,
            r#"{"m":"1234"}"#,
        ] {
            let mut json = Json::parse(body.as_bytes()).unwrap();
            hide(&mut json, &["/m/email".parse().unwrap()]);
            assert_eq!(json.to_string(), body);
        }
    }
}
