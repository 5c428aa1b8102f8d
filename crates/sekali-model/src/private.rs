//! Finds the private values and the secret in a body, hides them there, and redacts them from
//! messages.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sekali_verify::{Json, Pointer, Text};

use folded::CaseFoldedText;
use inner::each_document;
pub use words::without_texts_of;

mod folded;
mod inner;
mod state;
mod words;

/// The placeholder for a private value.
pub const HIDDEN: &str = "•••";

/// The name of a member that is private wherever it is, since its value lets anyone complete or
/// read a payment.
pub const CLIENT_SECRET: &str = "client_secret";

/// Values of at least this length are redacted even inside a word, because they are unlikely to
/// match by chance.
const DISTINCTIVE_BYTES: usize = 8;

/// A long value is recognized by a prefix of this many bytes.
const PREFIX_BYTES: usize = 24;

/// Limits on the cost of redaction: the length of a message, and the number of values to search
/// for.
const MAX_SEARCHED_BYTES: usize = 16 << 10;
const MAX_VALUES: usize = 1_000;

/// The steps of a path.
type Steps<'p> = &'p [String];

fn steps_of(paths: &[Pointer]) -> Vec<Steps<'_>> {
    paths.iter().map(Pointer::tokens).collect()
}

/// Calls `change` on the values at these paths, and where a provider repeats the former values of a
/// changed object. A `*` in a path matches every member and item.
///
/// For the path `/data/object/email`, those are `/data/previous_attributes/email` and
/// `/data/object/old_email`, among others.
fn visit_with_former<'j>(
    json: &mut Json<'j>,
    paths: &[Steps<'_>],
    mut change: impl FnMut(&mut Json<'j>),
) {
    for tokens in paths {
        for (depth, name) in tokens.iter().enumerate() {
            visit_path(json, &tokens[..depth], &mut |parent: &mut Json<'j>| {
                visit_former_values(parent, name, &tokens[depth..], &mut change)
            });
        }
        visit_path(json, tokens, &mut change);
    }
}

/// Calls `change` on the copies of a value in those members of `parent` that hold former values.
/// `rest` is the value's path from `parent`, and `name` is the first step of that path.
fn visit_former_values<'j>(
    parent: &mut Json<'j>,
    name: &str,
    rest: &[String],
    change: &mut impl FnMut(&mut Json<'j>),
) {
    let Json::Object(members) = parent else {
        return;
    };
    let is_object = members
        .iter()
        .any(|(key, value)| key.as_str() == Some(name) && matches!(value, Json::Object(_)));

    for (key, value) in members {
        let Some(key) = key.as_str().filter(|key| holds_former_values(key)) else {
            continue;
        };

        // The member may be a former version of `parent`, as `changes` is in `/changes/title`.
        visit_path(value, rest, change);

        // Or it may be a former version of the member `name`, as `old_email` is of `email`.
        if rest.len() > 1 || is_object || key.to_lowercase().ends_with(&name.to_lowercase()) {
            visit_path(value, &rest[1..], change);
        }
    }
}

/// Returns whether providers use a member of this name for the values before a change.
pub fn holds_former_values(name: &str) -> bool {
    matches!(name, "changes" | "updatedFrom" | "before" | "old" | "prev")
        || ["previous", "prev_", "old_"]
            .iter()
            .any(|start| name.starts_with(start))
}

/// Returns whether a body may have private values, without parsing it.
pub fn may_have_private(body: &[u8], paths: &[Pointer]) -> bool {
    static NAME: LazyLock<Option<AhoCorasick>> =
        LazyLock::new(|| AhoCorasick::new([CLIENT_SECRET]).ok());
    !paths.is_empty() || NAME.as_ref().is_none_or(|name| name.is_match(body))
}

/// Hides each [`CLIENT_SECRET`] in the value of a column, which may be a whole object as JSON.
pub fn without_client_secrets(text: String) -> String {
    if !may_have_private(text.as_bytes(), &[]) {
        return text;
    }
    match Json::parse(text.as_bytes()) {
        Ok(mut json) => {
            hide(&mut json, &[]);
            json.to_string()
        }
        Err(_) => HIDDEN.to_owned(),
    }
}

/// Calls `change` on each private value: those at the paths, their former values, and each
/// [`CLIENT_SECRET`].
fn visit_private(json: &mut Json<'_>, paths: &[Steps<'_>], change: &mut dyn FnMut(&mut Json<'_>)) {
    let in_state = state::paths_in(json, paths);
    let in_state = in_state.iter().map(Vec::as_slice);
    let paths = &Vec::from_iter(paths.iter().copied().chain(in_state));

    each_document(json, paths, &mut |document, paths| {
        visit_with_former(document, paths, |value| change(value));
        walk(document, &mut |name, value| {
            if name == Some(CLIENT_SECRET) && matches!(value, Json::String(_)) {
                change(value);
            }
        });
    });
}

/// Hides the private values, and every copy of their distinctive strings, also inside longer ones.
pub fn hide(json: &mut Json<'_>, paths: &[Pointer]) {
    const PLACEHOLDER: Json<'static> = Json::String(Text::Borrowed(HIDDEN));
    let paths = steps_of(paths);

    let mut texts = BTreeSet::new();
    visit_private(json, &paths, &mut |value| {
        collect_distinctive(&mut texts, value);
        *value = PLACEHOLDER;
    });
    if texts.is_empty() {
        return;
    }

    let copies = AhoCorasick::builder()
        .ascii_case_insensitive(true)
        .match_kind(MatchKind::LeftmostLongest)
        .build(&texts);
    let Ok(copies) = copies else {
        *json = PLACEHOLDER;
        return;
    };
    let placeholders = vec![HIDDEN; texts.len()];
    each_document(json, &paths, &mut |document, _| {
        walk(document, &mut |_, value| {
            if let Json::String(text) = value
                && copies.is_match(text.as_bytes())
            {
                let whole = String::from_utf8_lossy(text.as_bytes());
                *text = Text::Unescaped(copies.replace_all(&whole, &placeholders));
            }
        });
    });
}

/// Adds the strings of a private value that are unlikely to occur elsewhere by chance, with their
/// ASCII letters in lower case.
///
/// Inside an object or a list, that leaves out keywords such as `payment_intent`. They reveal
/// nothing, and the event's type would lose them too.
fn collect_distinctive(found: &mut BTreeSet<String>, value: &mut Json<'_>) {
    let is_keyword = |text: &[u8]| {
        text.iter()
            .all(|byte| byte.is_ascii_lowercase() || *byte == b'_')
    };
    let mut add = |text: &[u8]| {
        if text.len() >= DISTINCTIVE_BYTES && text != HIDDEN.as_bytes() {
            found.insert(String::from_utf8_lossy(text).to_ascii_lowercase());
        }
    };

    if let Json::String(text) = value {
        add(text.as_bytes());
    }
    walk(value, &mut |_, member| match member {
        Json::String(text) if !is_keyword(text.as_bytes()) => add(text.as_bytes()),
        _ => {}
    });
}

/// Calls `visit` on every member and item below a value, with the member's name.
fn walk<'j>(json: &mut Json<'j>, visit: &mut impl FnMut(Option<&str>, &mut Json<'j>)) {
    match json {
        Json::Object(members) => {
            for (name, value) in members {
                visit(name.as_str(), value);
                walk(value, visit);
            }
        }
        Json::Array(items) => {
            for item in items {
                visit(None, item);
                walk(item, visit);
            }
        }
        _ => {}
    }
}

/// Returns a body without the secret that its sender put into a JSON member or a form field with
/// one of these names.
pub fn without_secrets<'b>(body: &'b [u8], names: &[String]) -> Cow<'b, [u8]> {
    if names.is_empty() {
        return Cow::Borrowed(body);
    }
    Cow::Owned(take_secrets(body, names, &mut BTreeSet::new()))
}

/// Masks the sender's secret in a body that is passed on, and keeps everything else.
///
/// A body that has none of the fields is returned unchanged. In JSON, a member of the same name
/// that is nested more deeply is the sender's data, unless it repeats the secret.
///
/// Example: `{"token": "s", "card": {"token": "c"}}` keeps `c`.
pub fn mask_secrets<'b>(body: &'b [u8], names: &[String]) -> Cow<'b, [u8]> {
    if names.is_empty() {
        return Cow::Borrowed(body);
    }
    let Ok(mut json) = Json::parse(body) else {
        return without_secrets_if_present(body, names);
    };
    let Some(secret) = outermost_member(&json, names).cloned() else {
        return Cow::Borrowed(body);
    };

    walk(&mut json, &mut |_, value| {
        if *value == secret {
            *value = Json::String(Text::Borrowed(HIDDEN));
        }
    });
    Cow::Owned(json.to_string().into_bytes())
}

/// Returns the least nested text of a member with one of these names.
fn outermost_member<'a, 'j>(json: &'a Json<'j>, names: &[String]) -> Option<&'a Json<'j>> {
    let mut to_visit = VecDeque::from([json]);
    while let Some(next) = to_visit.pop_front() {
        match next {
            Json::Object(members) => {
                for (name, value) in members.iter() {
                    let is_named = names.iter().any(|secret| name.as_str() == Some(secret));
                    if is_named && value.as_str().is_some() {
                        return Some(value);
                    }
                    to_visit.push_back(value);
                }
            }
            Json::Array(items) => to_visit.extend(items.iter()),
            _ => {}
        }
    }
    None
}

/// Like [`without_secrets`], but returns a body that has none of the fields unchanged.
pub fn without_secrets_if_present<'b>(body: &'b [u8], names: &[String]) -> Cow<'b, [u8]> {
    let mut found = BTreeSet::new();
    let hidden = take_secrets(body, names, &mut found);
    if found.is_empty() {
        Cow::Borrowed(body)
    } else {
        Cow::Owned(hidden)
    }
}

/// Returns the body with its secret fields hidden, and adds their values to `found`.
fn take_secrets(body: &[u8], names: &[String], found: &mut BTreeSet<String>) -> Vec<u8> {
    let is_secret = |name: &str| names.iter().any(|secret| secret == name);

    if let Ok(mut json) = Json::parse(body) {
        walk(&mut json, &mut |name, value| {
            if name.is_some_and(is_secret) {
                collect(
                    found,
                    &std::mem::replace(value, Json::String(Text::Borrowed(HIDDEN))),
                );
            }
        });
        return json.to_string().into_bytes();
    }

    let pairs: Vec<Vec<u8>> = body
        .split(|byte| *byte == b'&')
        .map(|pair| match form_urlencoded::parse(pair).next() {
            Some((name, value)) if is_secret(&name) => {
                found.extend([
                    value.into_owned(),
                    String::from_utf8_lossy(pair).into_owned(),
                ]);
                format!("{name}={HIDDEN}").into_bytes()
            }
            _ => pair.to_vec(),
        })
        .collect();

    // If no field was found, the body is neither JSON nor a plain form.
    // The secret may then be anywhere in it.
    if found.is_empty() {
        HIDDEN.into()
    } else {
        pairs.join(&b'&')
    }
}

/// Calls `change` on the values at one path, in which `*` matches every member and item, and `-1`
/// the last item.
fn visit_path<'j>(json: &mut Json<'j>, tokens: &[String], change: &mut impl FnMut(&mut Json<'j>)) {
    let Some((first, rest)) = tokens.split_first() else {
        return change(json);
    };
    match json {
        Json::Object(members) => {
            let is_match = |name: &Text<'_>| first == "*" || name.as_str() == Some(first);
            for (_, value) in members.iter_mut().filter(|(name, _)| is_match(name)) {
                visit_path(value, rest, change);
            }
        }
        Json::Array(items) => {
            let len = items.len();
            for (index, item) in items.iter_mut().enumerate() {
                let from_end = || format!("-{}", len - index);
                if first == "*" || *first == index.to_string() || *first == from_end() {
                    visit_path(item, rest, change);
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
    /// The strings that [`hide`] also hides in other fields.
    distinctive: BTreeSet<String>,
}

impl Private {
    /// Collects the values at the private paths of a body.
    pub fn of(body: &[u8], paths: &[Pointer]) -> Self {
        if !may_have_private(body, paths) {
            return Self::default();
        }

        let mut values = BTreeSet::new();
        let mut distinctive = BTreeSet::new();
        let parsed = Json::parse(body).map(|mut json| {
            visit_private(&mut json, &steps_of(paths), &mut |value| {
                collect(&mut values, value);
                collect_distinctive(&mut distinctive, value);
            });
        });
        values.remove("");

        Self {
            // Searching for too many values would delay other events.
            hides_all: (parsed.is_err() && !paths.is_empty()) || values.len() > MAX_VALUES,
            values,
            distinctive,
        }
    }

    /// Returns whether a value contains a private string. An effect may read such a value from a
    /// field that is not private, as when `/receipt/email` repeats `/data/email`.
    pub fn is_repeated_in(&self, value: &str) -> bool {
        let value = value.to_ascii_lowercase();
        self.distinctive.iter().any(|text| value.contains(text))
    }

    /// Adds the secret that the sender put into the body. See [`without_secrets`].
    #[must_use]
    pub fn with_secrets(mut self, body: &[u8], names: &[String]) -> Self {
        if !names.is_empty() {
            take_secrets(body, names, &mut self.values);
            self.values.remove("");
        }
        self
    }

    /// Redacts and truncates an error message, so that it can be stored with the event.
    pub fn to_stored(&self, message: &str) -> String {
        crate::error::storable(&self.left_out_of(message))
    }

    /// Returns a message with the private values redacted, in any letter case.
    pub fn left_out_of(&self, message: &str) -> String {
        if self.hides_all {
            return HIDDEN.to_owned();
        }

        let message = &message[..message.floor_char_boundary(MAX_SEARCHED_BYTES)];
        let folded = CaseFoldedText::new(message);
        let mut quoted = Vec::new();
        for value in &self.values {
            // The message cannot quote more of a value than it holds itself.
            let value =
                CaseFoldedText::new(&value[..value.floor_char_boundary(MAX_SEARCHED_BYTES)]);
            quoted.extend(quotes(&folded.text, &value.text).map(|quote| folded.original(&quote)));
        }

        // Overlapping quotes become one placeholder.
        quoted.sort_unstable_by_key(|quote| quote.start);
        let mut redacted = String::new();
        let mut copied_to = 0;
        for quote in quoted {
            if quote.start >= copied_to {
                redacted += &message[copied_to..quote.start];
                redacted += HIDDEN;
            }
            copied_to = copied_to.max(quote.end);
        }
        redacted + &message[copied_to..]
    }
}

/// Adds the strings and numbers in a value to `found`.
/// A string is added both with its JSON escapes and without them.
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

/// Finds the occurrences of a value in a message.
/// A prefix counts too, because long values are often truncated.
fn quotes<'s>(message: &'s str, value: &'s str) -> impl Iterator<Item = Range<usize>> + 's {
    let head = &value[..value.floor_char_boundary(PREFIX_BYTES)];
    let is_letter = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
    message
        .match_indices(head)
        .filter(|(_, found)| !found.is_empty())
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
    fn a_private_value_is_hidden_where_providers_repeat_it() {
        for (path, body) in [
            (
                "/data/object/email",
                r#"{"data":{"object":{"email":"X"},"previous_attributes":{"email":"X","plan":"kept"}}}"#,
            ),
            (
                "/data/object/address/city",
                r#"{"data":{"object":{},"previous_attributes":{"address":{"city":"X","zip":"kept"}}}}"#,
            ),
            (
                "/data/object",
                r#"{"id":"kept","data":{"object":{"a":"X"},"previous_attributes":{"a":"X"}}}"#,
            ),
            (
                "/data/items/*/name",
                r#"{"data":{"items":[],"previous_attributes":{"items":[{"name":"X","id":"kept"}]}}}"#,
            ),
            (
                "/issue/title",
                r#"{"issue":{"title":"X"},"changes":{"title":{"from":"X"},"body":"kept"}}"#,
            ),
            (
                "/email",
                r#"{"email":"X","old_email":"X","previous_state":"kept"}"#,
            ),
            (
                "/email",
                r#"{"email":"X@example.test","receipt":{"to":["X@example.test","kept"]}}"#,
            ),
            (
                "/billing",
                r#"{"billing":{"to":["X@example.test"],"kind":"kept_kind"},"a":"X@example.test","b":"kept_kind"}"#,
            ),
            (
                "/email",
                r#"{"email":"x@example.test","note":"kept for X@EXAMPLE.test"}"#,
            ),
            (
                "/other",
                r#"{"intent":{"client_secret":"pi_1_secret_X"},"url":"kept?s=pi_1_secret_X"}"#,
            ),
        ] {
            let mut json = Json::parse(body.as_bytes()).unwrap();
            hide(&mut json, &[path.to_owned().try_into().unwrap()]);
            let shown = json.to_string();
            assert!(!shown.contains('X') && shown.contains("kept"), "{shown}");
        }
    }

    #[test]
    fn a_body_that_is_passed_on_loses_only_the_secret() {
        let names = ["token".to_owned()];
        for (body, passed_on) in [
            (
                r#"{"card":{"token":"c"},"token":"fake","again":"fake"}"#,
                r#"{"card":{"token":"c"},"token":"•••","again":"•••"}"#,
            ),
            ("data=%7B%7D&token=fake", "data=%7B%7D&token=•••"),
            ("{ \"id\": 1 }", "{ \"id\": 1 }"),
            ("<id>1</id>", "<id>1</id>"),
        ] {
            assert_eq!(mask_secrets(body.as_bytes(), &names), passed_on.as_bytes());
        }
    }

    #[test]
    fn a_secret_is_hidden_in_json_in_a_form_and_in_errors() {
        let names = ["token".to_owned()];
        for (body, shown) in [
            (
                r#"{"a":[{"token":"fake+secret"}],"n":1.10}"#,
                r#"{"a":[{"token":"•••"}],"n":1.10}"#,
            ),
            (
                "data=%7B%7D&tok%65n=fake%2Bsecret&b=1",
                "data=%7B%7D&token=•••&b=1",
            ),
        ] {
            assert_eq!(without_secrets(body.as_bytes(), &names), shown.as_bytes());
            let private = Private::default().with_secrets(body.as_bytes(), &names);
            assert!(
                !private
                    .left_out_of(&format!("cannot read fake+secret in {body}"))
                    .contains("secret")
            );
        }
        assert_eq!(
            without_secrets(b"--part token fake", &names),
            HIDDEN.as_bytes()
        );
    }

    #[test]
    fn messages_quote_no_private_value_in_another_letter_case() {
        let paths = ["/v".to_owned().try_into().unwrap()];
        for (value, quote) in [
            ("Some.Buyer@example.test", "some.buyer@EXAMPLE.test"),
            ("Émile@example.test", "éMILE@example.test"),
            ("Émile@example.test", r"\u00e9mile@example.test"),
            ("Große Straße", "GROSSE STRAẞE"),
            ("ΟΔΥΣΣΕΥΣ", "οδυσσευς"),
            ("İpek IŞIK", "ipek ışık"),
            ("İpek", "i\u{307}pek"),
            ("𐐀𐐁", r"\ud801\udc28\ud801\udc29"),
            ("Ann", "ANN"),
        ] {
            let private = Private::of(format!(r#"{{"v":"{value}"}}"#).as_bytes(), &paths);
            assert_eq!(
                private.left_out_of(&format!(r"İẞ \u12 ({quote}) is PLANNED")),
                r"İẞ \u12 (•••) is PLANNED"
            );
        }
        let only_a_dot = Private::of(br#"{"v":"\u0307"}"#, &paths);
        assert_eq!(only_a_dot.left_out_of("a - b"), "a - b");
    }

    #[test]
    fn messages_quote_no_private_value() {
        let paths: Vec<Pointer> = ["/secret", "/all/*/card", "/whole"]
            .map(|path| path.to_owned().try_into())
            .into_iter()
            .collect::<Result<_, _>>()
            .unwrap();
        let body = concat!(
            r#"{"id":"4711","secret":"a \"word\"","all":[{"card":"4242"},{"card":7}],"#,
            r#""whole":{"name":"Ann Example","text":"a private text of many words","#,
            r#""raw":"{\"town\":\"Exampleville\"}"}}"#,
        );
        let private = Private::of(body.as_bytes(), &paths);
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
