//! Removes every text of a body from an error, for the log. No list of paths is involved.
//!
//! It compares words and not whole values, because errors quote values in pieces: cut short, split,
//! or in another letter case. The price is that an error loses a word of its own if the body has
//! that word too. Operators find the whole error with the event.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode;
use sekali_verify::Json;

use super::folded::CaseFoldedText;
use super::{HIDDEN, MAX_SEARCHED_BYTES, walk};

/// A shorter word is removed only if it is a whole value, or stands beside another word of the
/// body. Otherwise any prose in a body would take "not" and "the" out of its errors.
const MIN_LONE_BYTES: usize = 5;
/// A text of up to this many digits counts as a number. A longer one may be a phone number.
const MAX_NUMBER_DIGITS: usize = 4;

/// The words of a body's texts, case-folded.
#[derive(Default)]
struct BodyWords {
    all: BTreeSet<String>,
    /// The words that are a value by themselves.
    whole: BTreeSet<String>,
}

/// Returns a message without the texts of these bodies. Numbers and the `ids` stay.
pub fn without_texts_of(message: &str, bodies: &[&[u8]], ids: &[&str]) -> String {
    let mut body = BodyWords::default();
    bodies.iter().for_each(|bytes| body.add_document(bytes));

    let message = &message[..message.floor_char_boundary(MAX_SEARCHED_BYTES)];
    let folded = CaseFoldedText::new(message);
    let kept = Vec::from_iter(ids.iter().filter(|id| !id.is_empty()).flat_map(|id| {
        let id = CaseFoldedText::new(id).text;
        let starts = folded.text.match_indices(&id);
        Vec::from_iter(starts.map(|(start, _)| start..start + id.len()))
    }));
    let is_quoted = |word: &Range<usize>| {
        let is_of_id = |id: &Range<usize>| id.start <= word.start && word.end <= id.end;
        !kept.iter().any(is_of_id) && body.has(&folded.text[word.clone()])
    };

    let words = Vec::from_iter(words(&folded.text).map(|word| (is_quoted(&word), word)));
    let (mut shown, mut copied_to) = (String::new(), 0);
    for run in words.chunk_by(|(one, _), (next, _)| one == next) {
        let ((is_quoted, first), (_, last)) = (&run[0], &run[run.len() - 1]);
        let is_chance = run.len() == 1
            && first.len() < MIN_LONE_BYTES
            && !body.whole.contains(&folded.text[first.clone()]);
        if *is_quoted && !is_chance {
            let quote = folded.original(&(first.start..last.end));
            shown.extend([&message[copied_to..quote.start.max(copied_to)], HIDDEN]);
            copied_to = quote.end;
        }
    }
    shown + &message[copied_to..]
}

impl BodyWords {
    /// Adds the texts of JSON. Of anything else, such as a form or XML, it adds every word that is
    /// not the name of a field.
    fn add_document(&mut self, bytes: &[u8]) {
        if let Ok(mut json) = Json::parse(bytes) {
            return self.add_json(&mut json);
        }
        for field in bytes.split(|byte| *byte == b'&') {
            let is_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_%".contains(byte);
            let rest = &field[field.iter().take_while(is_name).count()..];
            let value = rest.strip_prefix(b"=").unwrap_or(field);
            self.add_text(&percent_decode(value).decode_utf8_lossy());
        }
    }

    fn add_json(&mut self, json: &mut Json<'_>) {
        walk(json, &mut |_, value| {
            if let Json::String(text) = value {
                self.add_text(&String::from_utf8_lossy(text.as_bytes()));
            }
        });
    }

    fn add_text(&mut self, text: &str) {
        let (units, cents) = text.split_once('.').unwrap_or((text, ""));
        let is_short = |digits: &str| {
            digits.len() <= MAX_NUMBER_DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit())
        };
        if is_short(units) && is_short(cents) {
            return;
        }

        // The text may be an embedded document that the source decodes.
        let decoded = BASE64_STANDARD.decode(text).map(String::from_utf8);
        let decoded = decoded.ok().and_then(Result::ok);
        for text in [Some(text), decoded.as_deref()].into_iter().flatten() {
            match Json::parse(text.as_bytes()) {
                Ok(mut inner @ (Json::Object(_) | Json::Array(_))) => self.add_json(&mut inner),
                _ => self.add_words(text),
            }
        }
    }

    fn add_words(&mut self, text: &str) {
        let folded = CaseFoldedText::new(text).text;
        let found = Vec::from_iter(words(&folded).map(|word| folded[word].to_owned()));
        if let [word] = &found[..] {
            self.whole.insert(word.clone());
        }
        self.all.extend(found);
    }

    /// Returns whether the body has a word, or a longer one of which it may be the start.
    fn has(&self, word: &str) -> bool {
        let from_word = (Bound::Included(word), Bound::Unbounded);
        let next = self.all.range::<str, _>(from_word).next();
        next.is_some_and(|next| {
            next == word || (word.len() >= MIN_LONE_BYTES && next.starts_with(word))
        })
    }
}

/// Finds the runs of letters and digits. The letter of an escape such as `\n` is not part of one.
fn words(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let mut start = end + text[end..].find(char::is_alphanumeric)?;
        let len = text[start..].find(|letter: char| !letter.is_alphanumeric());
        end = len.map_or(text.len(), |len| start + len);
        if text[..start].ends_with('\\') && text[start..end].starts_with(['n', 'r', 't']) {
            start += 1;
        }
        Some(start..end)
    })
    .filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_numbers_and_the_errors_own_words_stay() {
        let json = r#"{"id":"evt_1","n":4711,"price":"19.90","to":"Zelda.Secret@example.org","name":"Ann",
            "phone":"+62 812 3456789","note":"it is not\nMillbrook","raw":"eyJhIjoiSGlkZGVuIn0="}"#;
        for (body, message, expected) in [
            (json, "evt_1: 4711 is not 19.90", "evt_1: 4711 ••• 19.90"),
            (
                json,
                "could not mail ZELDA.secret@examp...",
                "could not mail •••...",
            ),
            (json, "Key (name)=(Ann) exists", "Key (name)=(•••) exists"),
            (json, "cannot call +62 812 3456789", "cannot call +•••"),
            (json, r#"bad "x\nMillbrook""#, r#"bad "x\n•••""#),
            (json, "no town is called hidden", "no town is called •••"),
            (
                "email=zo%C3%AB%40a.test&n=1",
                "email zoë@a.test, 1",
                "email •••, 1",
            ),
            (
                "<a><b>Zelda</b></a>",
                "cannot read zelda",
                "cannot read •••",
            ),
        ] {
            let shown = without_texts_of(message, &[body.as_bytes()], &["evt_1"]);
            assert_eq!(shown, expected);
        }
    }
}
