//! Formats and compares bodies for display.
//! Numbers keep their exact digits, and private values are hidden.

use std::borrow::Cow;
use std::collections::HashMap;

use sekali_model::private::{HIDDEN, hide};
use sekali_verify::{Json, Pointer};

/// Pretty-prints a body. A body that is not JSON is shown only if no private paths are configured.
pub fn pretty(body: &[u8], private: &[Pointer]) -> String {
    match Json::parse(body) {
        Ok(mut json) => {
            hide(&mut json, private);
            let mut text = String::new();
            write(&mut text, &json, 0);
            text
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
    if private.is_empty() {
        return Cow::Borrowed(body);
    }
    match Json::parse(body) {
        Ok(mut json) => {
            hide(&mut json, private);
            Cow::Owned(json.to_string().into_bytes())
        }
        Err(_) => Cow::Owned(format!("\"{HIDDEN}\"").into_bytes()),
    }
}

/// Lists the first `limit` differences between two bodies, each as a path and two values.
/// A missing value is empty.
pub fn differences(
    one: &[u8],
    other: &[u8],
    private: &[Pointer],
    limit: usize,
) -> Vec<[String; 3]> {
    let leaves = |body| {
        let mut found = Vec::new();
        if let Ok(mut json) = Json::parse(body) {
            hide(&mut json, private);
            collect_leaves(&mut found, &json, String::new());
        }
        found
    };
    let (one, other) = (leaves(one), leaves(other));

    let by_path = |all: &[(String, String)]| all.iter().cloned().collect::<HashMap<_, _>>();
    let (in_one, in_other) = (by_path(&one), by_path(&other));
    let value =
        |all: &HashMap<String, String>, path: &str| all.get(path).cloned().unwrap_or_default();

    let added = other.iter().filter(|(path, _)| !in_one.contains_key(path));
    let differing = one
        .iter()
        .chain(added)
        .map(|(path, _)| path)
        .map(|path| {
            let values = [value(&in_one, path), value(&in_other, path)];
            (path, values)
        })
        .filter(|(_, [one, other])| one != other)
        .take(limit);
    let row = |(path, [one, other]): (&String, [String; 2])| [path.clone(), one, other];
    differing.map(row).collect()
}

/// Adds each leaf of a JSON value to `found`, with its path.
/// An empty object or array is a leaf too.
fn collect_leaves(found: &mut Vec<(String, String)>, json: &Json<'_>, path: String) {
    match json {
        Json::Object(members) if !members.is_empty() => {
            for (name, value) in members {
                let name = String::from_utf8_lossy(name.as_bytes());
                collect_leaves(found, value, format!("{path}/{name}"));
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                collect_leaves(found, item, format!("{path}/{index}"));
            }
        }
        value => found.push((path, value.to_string())),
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

    #[test]
    fn large_bodies_are_compared_up_to_the_limit() {
        let body = |from: usize| {
            let numbers: Vec<String> = (from..from + 100_000).map(|n| n.to_string()).collect();
            format!("[{}]", numbers.join(",")).into_bytes()
        };
        let rows = differences(&body(0), &body(1_000_000), &[], 200);
        assert_eq!(rows.len(), 200);
    }

    #[test]
    fn only_differences_are_listed() {
        let bodies: [&[u8]; 2] = [
            br#"{"a":1,"b":[1,2],"c":{}}"#,
            br#"{"a":1.0,"b":[1],"d":"x"}"#,
        ];
        let rows = differences(bodies[0], bodies[1], &[], 10);
        assert_eq!(differences(bodies[0], bodies[1], &[], 2), rows[..2]);
        let rows: Vec<String> = rows.iter().map(|row| row.join(" ")).collect();
        assert_eq!(rows, ["/a 1 1.0", "/b/1 2 ", "/c {} ", "/d  \"x\""]);
    }
}
