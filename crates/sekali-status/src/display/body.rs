//! Formats bodies for display. Numbers keep their exact digits, and private values are hidden.

use std::borrow::Cow;

use sekali_model::private::{HIDDEN, hide, may_have_private};
use sekali_model::text::unsafe_text::escape_json;
use sekali_verify::{Json, Pointer};

/// Pretty-prints a body. A body that is not JSON is shown only if no private paths are configured.
pub fn pretty(body: &[u8], private: &[Pointer]) -> String {
    match Json::parse(body) {
        Ok(mut json) => {
            hide(&mut json, private);
            let mut text = String::new();
            write(&mut text, &json, 0);
            // With the escapes of plain text, a copy of the body would not be JSON.
            escape_json(&text).into_owned()
        }
        Err(_) if private.is_empty() => String::from_utf8_lossy(body).into_owned(),
        Err(_) => format!(
            "{HIDDEN} (the body is not JSON, so private values cannot be hidden individually)"
        ),
    }
}

/// Removes private values from a body for export or delivery.
/// If there are private paths, a body that is not JSON is hidden entirely.
pub fn without_private<'b>(body: &'b [u8], private: &[Pointer]) -> Cow<'b, [u8]> {
    if !may_have_private(body, private) {
        return Cow::Borrowed(body);
    }
    match Json::parse(body) {
        Ok(mut json) => {
            hide(&mut json, private);
            Cow::Owned(json.to_string().into_bytes())
        }
        Err(_) if private.is_empty() => Cow::Borrowed(body),
        Err(_) => Cow::Owned(format!("\"{HIDDEN}\"").into_bytes()),
    }
}

/// Writes indented JSON, one member per line.
fn write(text: &mut String, json: &Json<'_>, depth: usize) {
    let line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.push_str(&"  ".repeat(depth));
    };
    match json {
        Json::Object(members) if !members.is_empty() => {
            for (index, (name, value)) in members.iter().enumerate() {
                text.push(if index == 0 { '{' } else { ',' });
                line(text, depth + 1);
                text.push_str(&Json::String(name.clone()).to_string());
                text.push_str(": ");
                write(text, value, depth + 1);
            }
            line(text, depth);
            text.push('}');
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                text.push(if index == 0 { '[' } else { ',' });
                line(text, depth + 1);
                write(text, item, depth + 1);
            }
            line(text, depth);
            text.push(']');
        }
        value => text.push_str(&value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NESTED: &[u8] =
        br#"{"id":12345678901234567890.10,"email":"a@b","all":[{"card":"4242"},{"card":null}]}"#;

    fn private(paths: &[&str]) -> Vec<Pointer> {
        paths
            .iter()
            .map(|path| Pointer::try_from((*path).to_owned()))
            .collect::<Result<_, _>>()
            .unwrap()
    }

    #[test]
    fn private_values_are_hidden_at_any_depth() {
        let text = pretty(NESTED, &private(&["/email", "/all/*/card"]));
        assert!(text.contains("12345678901234567890.10"), "{text}");
        assert!(!text.contains("a@b") && !text.contains("4242"), "{text}");
        assert_eq!(text.matches(HIDDEN).count(), 3);
        assert!(!pretty(b"email=a@b", &private(&["/email"])).contains("a@b"));
        assert_eq!(pretty(b"email=a@b", &[]), "email=a@b");
    }
}
