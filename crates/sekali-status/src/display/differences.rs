//! Compares two bodies: JSON by its values, a form by its fields, and anything else by its lines.

use std::collections::{HashMap, HashSet};

use sekali_model::private::HIDDEN;
use sekali_verify::Json;

/// A place at which two bodies differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The path, the field or the line.
    pub place: String,
    /// What each body has there. It is empty if the body has nothing.
    pub values: [String; 2],
}

/// A body's smallest parts, each with its place.
type Leaves = Vec<(String, String)>;

/// Lists the first `limit` differences between two bodies.
///
/// `redact` hides a body's private values. They are compared all the same, so a difference in one
/// is listed with a placeholder on both sides.
pub fn differences(
    bodies: [&[u8]; 2],
    redact: impl Fn(&[u8]) -> Vec<u8>,
    limit: usize,
) -> Vec<Difference> {
    let raw = bodies.map(leaves);
    let shown = bodies.map(|body| HashMap::<_, _>::from_iter(leaves(&redact(body))));
    let by_place = raw.each_ref().map(|leaves| {
        HashMap::<_, _>::from_iter(leaves.iter().map(|(place, value)| (place, value)))
    });

    let places = raw.iter().flatten().map(|(place, _)| place);
    let differing = places.filter(|place| by_place[0].get(place) != by_place[1].get(place));
    let mut listed = HashSet::new();
    let described = differing.filter_map(|place| {
        // The names inside a private object may be private too, so the object stands for them.
        let mut parents = place.match_indices('/').map(|(end, _)| &place[..end]);
        let is_hidden = |parent: &&str| {
            let mut values = shown.iter().filter_map(|leaves| leaves.get(*parent));
            !parent.is_empty() && values.any(|value| value.trim_matches('"') == HIDDEN)
        };
        let shown_place = parents.find(is_hidden).unwrap_or(place);

        let value = |side: usize| match shown[side].get(shown_place) {
            Some(value) => value.clone(),
            None if by_place[side].contains_key(place) => HIDDEN.to_owned(),
            None => String::new(),
        };
        listed.insert(shown_place).then(|| Difference {
            place: shown_place.to_owned(),
            values: [value(0), value(1)],
        })
    });
    described.take(limit).collect()
}

fn leaves(body: &[u8]) -> Leaves {
    let mut found = Leaves::new();
    let is_form =
        body.contains(&b'=') && !body.trim_ascii().iter().any(|byte| b"<\n".contains(byte));
    match Json::parse(body) {
        Ok(json) => add_json(&mut found, &json, String::new()),
        Err(_) if is_form => add_fields(&mut found, body),
        Err(_) => {
            let text = String::from_utf8_lossy(body);
            let lines = (1..).zip(text.lines());
            found.extend(lines.map(|(number, line)| (format!("line {number}"), line.to_owned())));
        }
    }
    found
}

fn add_fields(found: &mut Leaves, form: &[u8]) {
    let mut counts = HashMap::new();
    for (name, value) in form_urlencoded::parse(form) {
        let count = counts.entry(name.clone()).or_insert(0);
        *count += 1;
        let place = match count {
            1 => name.into_owned(),
            _ => format!("{name} ({count})"),
        };
        match Json::parse(value.as_bytes()) {
            Ok(json @ (Json::Object(_) | Json::Array(_))) => add_json(found, &json, place),
            _ => found.push((place, value.to_string())),
        }
    }
}

/// An empty object or array is a leaf too.
fn add_json(found: &mut Leaves, json: &Json<'_>, path: String) {
    match json {
        Json::Object(members) if !members.is_empty() => {
            for (name, value) in members {
                let name = String::from_utf8_lossy(name.as_bytes());
                add_json(found, value, format!("{path}/{name}"));
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                add_json(found, item, format!("{path}/{index}"));
            }
        }
        value => found.push((path, value.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::display::body::without_private;

    fn listed(bodies: [&str; 2], private: &[&str], limit: usize) -> Vec<String> {
        let private = Vec::from_iter(private.iter().map(|path| path.parse().unwrap()));
        let redact = |body: &[u8]| without_private(body, &private).into_owned();
        let rows = differences(bodies.map(str::as_bytes), redact, limit);
        Vec::from_iter(
            rows.iter()
                .map(|row| format!("{} {}", row.place, row.values.join("|"))),
        )
    }

    #[test]
    fn only_differences_are_listed() {
        let json = [
            r#"{"a":1,"b":[1,2],"c":{}}"#,
            r#"{"a":1.0,"b":[1],"d":"x"}"#,
        ];
        assert_eq!(
            listed(json, &[], 9),
            ["/a 1|1.0", "/b/1 2|", "/c {}|", "/d |\"x\""]
        );
        assert_eq!(listed(json, &[], 1), ["/a 1|1.0"]);

        let forms = [
            "a=1&b=x+y&b=2&c=%7B%22d%22:1%7D",
            "b=x%20y&a=2&b=3&c=%7B%22d%22:2%7D",
        ];
        assert_eq!(listed(forms, &[], 9), ["a 1|2", "b (2) 2|3", "c/d 1|2"]);
        let xml = ["<a b=\"1\">\n1</a>", "<a b=\"1\">\n2</a>"];
        assert_eq!(listed(xml, &[], 9), ["line 2 1</a>|2</a>"]);
    }

    #[test]
    fn a_hidden_value_is_compared_and_not_shown() {
        let json = [
            r#"{"to":"a","card":{"x":1,"y":1}}"#,
            r#"{"to":"b","card":{"x":2,"z":1}}"#,
        ];
        assert_eq!(
            listed(json, &["/to", "/card"], 9),
            [r#"/to "•••"|"•••""#, r#"/card "•••"|"•••""#]
        );
        assert_eq!(
            listed(["to=a&n=1", "to=b&n=1"], &["/to"], 9),
            ["to •••|•••"]
        );
    }
}
