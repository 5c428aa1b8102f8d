//! Bodies as people see them: digit by digit as they came, with the values of private places left out.

use std::borrow::Cow;
use std::collections::HashMap;

use sekali::private::{HIDDEN, at_each};
use sekali_verify::{Json, Pointer, Text};

/// Writes a body for people; one that is no JSON is only shown where nothing in it could be private.
pub(crate) fn shown(body: &[u8], private: &[Pointer]) -> String {
    match Json::parse(body) {
        Ok(mut json) => {
            hide(&mut json, private);
            let mut text = String::new();
            write(&mut text, &json, 0);
            text
        }
        Err(_) if private.is_empty() => String::from_utf8_lossy(body).into_owned(),
        Err(_) => format!(
            "{HIDDEN} (it is no JSON, so that its private values cannot be told from the others)"
        ),
    }
}

/// Leaves private values out of a body that is written for others; one that is no JSON is left out whole then.
pub(crate) fn without_private<'b>(body: &'b [u8], private: &[Pointer]) -> Cow<'b, [u8]> {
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

/// Lists the first values that differ between two bodies, each with its place.
pub(crate) fn differences(
    [one, other]: [&[u8]; 2],
    private: &[Pointer],
    most: usize,
) -> Vec<[String; 3]> {
    let leaves = |body| {
        let mut found = Vec::new();
        if let Ok(mut json) = Json::parse(body) {
            hide(&mut json, private);
            collect(&mut found, &json, String::new());
        }
        found
    };
    let (one, other) = (leaves(one), leaves(other));
    let there = |all: &[(String, String)]| all.iter().cloned().collect::<HashMap<_, _>>();
    let (in_one, in_other) = (there(&one), there(&other));
    let value =
        |all: &HashMap<String, String>, place: &str| all.get(place).cloned().unwrap_or_default();
    let only_there = other
        .iter()
        .filter(|(place, _)| !in_one.contains_key(place));
    let differing = one
        .iter()
        .chain(only_there)
        .map(|(place, _)| place)
        .map(|place| {
            let values = [value(&in_one, place), value(&in_other, place)];
            (place, values)
        })
        .filter(|(_, [one, other])| one != other)
        .take(most);
    let row = |(place, [one, other]): (&String, [String; 2])| [place.clone(), one, other];
    differing.map(row).collect()
}

fn hide(json: &mut Json<'_>, private: &[Pointer]) {
    at_each(json, private, |value| {
        *value = Json::String(Text::Borrowed(HIDDEN));
    });
}

fn collect(found: &mut Vec<(String, String)>, json: &Json<'_>, place: String) {
    match json {
        Json::Object(members) if !members.is_empty() => {
            for (name, value) in members {
                let name = String::from_utf8_lossy(name.as_bytes());
                collect(found, value, format!("{place}/{name}"));
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                collect(found, item, format!("{place}/{index}"));
            }
        }
        value => found.push((place, value.to_string())),
    }
}

/// Writes a value with a line for each of its members.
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

    fn private(places: &[&str]) -> Vec<Pointer> {
        places
            .iter()
            .map(|place| Pointer::try_from((*place).to_owned()))
            .collect::<Result<_, _>>()
            .unwrap()
    }

    #[test]
    fn private_values_are_hidden_wherever_they_stand() {
        let body = br#"{"id":12345678901234567890.10,"email":"a@b","all":[{"card":"4242"},{"card":null}]}"#;
        let text = shown(body, &private(&["/email", "/all/*/card"]));
        assert!(text.contains("12345678901234567890.10"), "{text}");
        assert!(!text.contains("a@b") && !text.contains("4242"), "{text}");
        assert_eq!(text.matches(HIDDEN).count(), 3);
        assert!(!shown(b"email=a@b", &private(&["/email"])).contains("a@b"));
        assert_eq!(shown(b"email=a@b", &[]), "email=a@b");
    }

    #[test]
    fn long_bodies_are_compared_in_one_go() {
        let body = |from: usize| {
            let numbers: Vec<String> = (from..from + 100_000).map(|n| n.to_string()).collect();
            format!("[{}]", numbers.join(",")).into_bytes()
        };
        let told = differences([&body(0), &body(1_000_000)], &[], 200);
        assert_eq!(told.len(), 200);
    }

    #[test]
    fn only_what_differs_is_told() {
        let bodies: [&[u8]; 2] = [
            br#"{"a":1,"b":[1,2],"c":{}}"#,
            br#"{"a":1.0,"b":[1],"d":"x"}"#,
        ];
        let told = differences(bodies, &[], 10);
        assert_eq!(differences(bodies, &[], 2), told[..2]);
        let told: Vec<String> = told.iter().map(|row| row.join(" ")).collect();
        assert_eq!(told, ["/a 1 1.0", "/b/1 2 ", "/c {} ", "/d  \"x\""]);
    }
}
