//! Values that nobody sees: where they stand in a body, and how they are left out of what people read.

use std::collections::BTreeSet;
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sekali_verify::{Json, Pointer, Text};

/// What stands for a value that nobody sees.
pub const HIDDEN: &str = "•••";

/// From this length on a value is no word of a sentence by chance, and is left out wherever it stands.
const LONG: usize = 8;

/// So many letters of a longer value are enough to know it by.
const HEAD: usize = 24;

/// The longest sentence, in bytes, and the most values that are looked for in it.
const LONGEST: usize = 16 << 10;
const MOST: usize = 1_000;

/// Changes the values at some places of a body; `*` in a place stands for every member and item.
pub fn at_each<'j>(json: &mut Json<'j>, places: &[Pointer], mut change: impl FnMut(&mut Json<'j>)) {
    for place in places {
        at(json, place.tokens(), &mut change);
    }
}

fn at<'j>(json: &mut Json<'j>, tokens: &[String], change: &mut impl FnMut(&mut Json<'j>)) {
    let Some((first, rest)) = tokens.split_first() else {
        return change(json);
    };
    match json {
        Json::Object(members) => {
            let is_meant = |name: &Text<'_>| first == "*" || name.as_str() == Some(first);
            for (_, value) in members.iter_mut().filter(|(name, _)| is_meant(name)) {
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

/// What nobody sees of a body: the values at private places, or all of it where those cannot be told from the others.
#[derive(Clone, Debug, Default)]
pub struct Private {
    is_all: bool,
    /// As sentences may quote them.
    values: BTreeSet<String>,
}

impl Private {
    /// Finds what is private in a body.
    pub fn of(body: &[u8], places: &[Pointer]) -> Self {
        if places.is_empty() {
            return Self::default();
        }
        let mut values = BTreeSet::new();
        let json = Json::parse(body);
        let is_read = json.map(|mut json| {
            at_each(&mut json, places, |value| collect(&mut values, value));
        });
        values.remove("");
        Self {
            // So many cannot be looked for while others wait.
            is_all: is_read.is_err() || values.len() > MOST,
            values,
        }
    }

    /// Returns a sentence about the body without them.
    pub fn left_out_of(&self, sentence: &str) -> String {
        if self.is_all {
            return HIDDEN.to_owned();
        }
        let sentence = &sentence[..sentence.floor_char_boundary(LONGEST)];
        let mut quoted: Vec<_> = self
            .values
            .iter()
            .flat_map(|value| quotes(sentence, value))
            .collect();
        quoted.sort_unstable_by_key(|quote| quote.start);
        let (mut open, mut from) = (String::new(), 0);
        for quote in quoted {
            if quote.start >= from {
                open += &sentence[from..quote.start];
                open += HIDDEN;
            }
            from = from.max(quote.end);
        }
        open + &sentence[from..]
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
            // It may be a document, into which a source looks.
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

/// Finds where a sentence quotes a value: also its beginning alone, as whoever quotes a long one may cut it.
fn quotes<'s>(sentence: &'s str, value: &'s str) -> impl Iterator<Item = Range<usize>> + 's {
    let head = &value[..value.floor_char_boundary(HEAD)];
    let is_letter = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
    sentence
        .match_indices(head)
        .map(|(start, _)| {
            let same = sentence[start..]
                .chars()
                .zip(value.chars())
                .take_while(|(one, other)| one == other);
            start..start + same.map(|(letter, _)| letter.len_utf8()).sum::<usize>()
        })
        .filter(move |quote| {
            let before = sentence[..quote.start].chars().next_back();
            let after = sentence[quote.end..].chars().next();
            value.len() >= LONG || !(is_letter(before) || is_letter(after))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_quote_no_private_value() {
        let places: Vec<Pointer> = ["/secret", "/all/*/card", "/whole"]
            .map(|place| place.to_owned().try_into())
            .into_iter()
            .collect::<Result<_, _>>()
            .unwrap();
        let body = br#"{"id":"4711","secret":"a \"word\"","all":[{"card":"4242"},{"card":7}],"whole":{"name":"Ann Example","text":"a private text of many words","raw":"{\"town\":\"Exampleville\"}"}}"#;
        let private = Private::of(body, &places);
        for (sentence, expected) in [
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
            assert_eq!(private.left_out_of(sentence), expected);
        }
        let says = "cannot mail a@example.test";
        assert_eq!(
            Private::of(b"to=a@example.test", &[]).left_out_of(says),
            says
        );
        let many: Vec<_> = (0..=MOST).map(|number| number.to_string()).collect();
        let many = format!("{{\"whole\":[{}]}}", many.join(","));
        assert_eq!(
            Private::of(many.as_bytes(), &places).left_out_of(says),
            HIDDEN
        );
        let marks = Private::of(r#"{"whole":["•","a•","••"]}"#.as_bytes(), &places);
        assert_eq!(marks.left_out_of("• and ••"), "••• and •••");
        let form = Private::of(b"to=a@example.test", &places);
        assert_eq!(
            form.left_out_of(says),
            HIDDEN,
            "nobody knows what is private in it"
        );
    }
}
