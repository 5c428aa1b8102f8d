//! Finds the private values in a body and redacts them from messages.

use std::collections::BTreeSet;
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sekali_verify::{Json, Pointer, Text};

/// The placeholder for a private value.
pub const HIDDEN: &str = "•••";

/// Values of at least this length are redacted even inside a word, because they are unlikely to match by chance.
const DISTINCTIVE_BYTES: usize = 8;

/// A long value is recognized by a prefix of this many bytes.
const PREFIX_BYTES: usize = 24;

/// Limits on the cost of redaction: the length of a message, and the number of values to search for.
const MAX_SEARCHED_BYTES: usize = 16 << 10;
const MAX_VALUES: usize = 1_000;

/// Calls `change` on the values at these paths. A `*` in a path matches every member and item.
pub fn at_each<'j>(json: &mut Json<'j>, paths: &[Pointer], mut change: impl FnMut(&mut Json<'j>)) {
    for path in paths {
        at(json, path.tokens(), &mut change);
    }
}

fn at<'j>(json: &mut Json<'j>, tokens: &[String], change: &mut impl FnMut(&mut Json<'j>)) {
    let Some((first, rest)) = tokens.split_first() else {
        return change(json);
    };
    match json {
        Json::Object(members) => {
            let is_match = |name: &Text<'_>| first == "*" || name.as_str() == Some(first);
            for (_, value) in members.iter_mut().filter(|(name, _)| is_match(name)) {
                at(value, rest, change);
            }
        }
        Json::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                if first == "*" || *first == index.to_string() {
                    at(item, rest, change);
                }
            }
        }
        _ => {}
    }
}

/// The private values of a body. If they cannot be determined, the whole body counts as private.
#[derive(Clone, Debug, Default)]
pub struct Private {
    hides_all: bool,
    /// Each value in all the forms in which a message may quote it.
    values: BTreeSet<String>,
}

impl Private {
    /// Collects the values at the private paths of a body.
    pub fn of(body: &[u8], paths: &[Pointer]) -> Self {
        if paths.is_empty() {
            return Self::default();
        }
        let mut values = BTreeSet::new();
        let json = Json::parse(body);
        let parsed = json.map(|mut json| {
            at_each(&mut json, paths, |value| collect(&mut values, value));
        });
        values.remove("");
        Self {
            // Searching for too many values would delay other events.
            hides_all: parsed.is_err() || values.len() > MAX_VALUES,
            values,
        }
    }

    /// Returns a message with the private values redacted.
    pub fn left_out_of(&self, message: &str) -> String {
        if self.hides_all {
            return HIDDEN.to_owned();
        }
        let message = &message[..message.floor_char_boundary(MAX_SEARCHED_BYTES)];
        let mut quoted: Vec<_> = self
            .values
            .iter()
            .flat_map(|value| quotes(message, value))
            .collect();
        quoted.sort_unstable_by_key(|quote| quote.start);
        let (mut redacted, mut from) = (String::new(), 0);
        for quote in quoted {
            if quote.start >= from {
                redacted += &message[from..quote.start];
                redacted += HIDDEN;
            }
            from = from.max(quote.end);
        }
        redacted + &message[from..]
    }
}

fn collect(found: &mut BTreeSet<String>, json: &Json<'_>) {
    match json {
        Json::Null | Json::Bool(_) => {}
        Json::Number(digits) => drop(found.insert((*digits).to_owned())),
        Json::String(text) => {
            let written = json.to_string();
            found.insert(written[1..written.len() - 1].to_owned());
            found.extend(text.as_str().map(str::to_owned));
            // The string may be an embedded document that the source decodes.
            let decoded = BASE64_STANDARD.decode(text.as_bytes()).ok();
            for inner in [Some(text.as_bytes()), decoded.as_deref()] {
                if let Some(Ok(inner @ (Json::Object(_) | Json::Array(_)))) = inner.map(Json::parse)
                {
                    collect(found, &inner);
                }
            }
        }
        Json::Array(items) => items.iter().for_each(|item| collect(found, item)),
        Json::Object(members) => members.iter().for_each(|(_, value)| collect(found, value)),
    }
}

/// Finds the occurrences of a value in a message. A prefix counts too, because long values are often truncated.
fn quotes<'s>(message: &'s str, value: &'s str) -> impl Iterator<Item = Range<usize>> + 's {
    let head = &value[..value.floor_char_boundary(PREFIX_BYTES)];
    let is_letter = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
    message
        .match_indices(head)
        .map(|(start, _)| {
            let same = message[start..]
                .chars()
                .zip(value.chars())
                .take_while(|(one, other)| one == other);
            start..start + same.map(|(letter, _)| letter.len_utf8()).sum::<usize>()
        })
        .filter(move |quote| {
            let before = message[..quote.start].chars().next_back();
            let after = message[quote.end..].chars().next();
            value.len() >= DISTINCTIVE_BYTES || !(is_letter(before) || is_letter(after))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_quote_no_private_value() {
        let paths: Vec<Pointer> = ["/secret", "/all/*/card", "/whole"]
            .map(|path| path.to_owned().try_into())
            .into_iter()
            .collect::<Result<_, _>>()
            .unwrap();
        let body = br#"{"id":"4711","secret":"a \"word\"","all":[{"card":"4242"},{"card":7}],"whole":{"name":"Ann Example","text":"a private text of many words","raw":"{\"town\":\"Exampleville\"}"}}"#;
        let private = Private::of(body, &paths);
        for (message, expected) in [
            (
                r#"cannot calculate "a \"word\"" + 1"#,
                r#"cannot calculate "•••" + 1"#,
            ),
            (r#"bad path: 'a "word"'"#, "bad path: '•••'"),
            (
                "card 4242 of 14242, 7 of 77",
                "card ••• of 14242, ••• of 77",
            ),
            ("Key (name)=(Ann Example) exists", "Key (name)=(•••) exists"),
            ("event 4711 is open", "event 4711 is open"),
            ("no town is called Exampleville", "no town is called •••"),
            ("too long: 'a private text of many w…'", "too long: '•••…'"),
        ] {
            assert_eq!(private.left_out_of(message), expected);
        }
        let message = "cannot mail a@example.test";
        assert_eq!(
            Private::of(b"to=a@example.test", &[]).left_out_of(message),
            message
        );
        let many: Vec<_> = (0..=MAX_VALUES).map(|number| number.to_string()).collect();
        let many = format!("{{\"whole\":[{}]}}", many.join(","));
        assert_eq!(
            Private::of(many.as_bytes(), &paths).left_out_of(message),
            HIDDEN
        );
        let marks = Private::of(r#"{"whole":["•","a•","••"]}"#.as_bytes(), &paths);
        assert_eq!(marks.left_out_of("• and ••"), "••• and •••");
        let form = Private::of(b"to=a@example.test", &paths);
        assert_eq!(
            form.left_out_of(message),
            HIDDEN,
            "the private values of a non-JSON body are unknown"
        );
    }
}
