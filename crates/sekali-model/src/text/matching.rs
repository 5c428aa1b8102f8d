//! Searches content for a text, ignoring case and the usual encodings. It does no I/O.
//!
//! It distinguishes a whole address or id from a part of a longer one:
//!
//! | text              | is whole in               | is only a part of                                                   |
//! | ----------------- | ------------------------- | ------------------------------------------------------------------- |
//! | `ann@example.com` | `Ask <ann@example.com>.`  | `joann@example.com`, `mary.ann@example.com`, `ann@example.com.au`   |
//! | `@example.com`    | `joann@example.com`       | `ann@example.community`                                             |
//! | `cus_1`           | `/customers/cus_1/cards`  | `cus_12`, `cus_1-b`                                                 |

use std::collections::BTreeSet;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::percent_decode_str;

/// How far a hit is widened in each direction, in characters.
/// This is the maximum length of an address's part before the `@`.
const MAX_REACH: usize = 64;
/// How HTML writes the apostrophe of `o'neil@example.com`.
const HTML_APOSTROPHES: [&str; 4] = ["&#39;", "&#039;", "&#x27;", "&apos;"];

/// The addresses, ids and words in which a text was found, in lower case.
#[derive(Clone, Debug, Default)]
pub struct SearchHits {
    whole: BTreeSet<String>,
    partial: BTreeSet<String>,
}

impl SearchHits {
    /// Searches content for a text.
    pub fn find(content: &[u8], text: &str) -> Self {
        let text = text.to_lowercase();
        let spellings = BTreeSet::from([text.replace(' ', "+"), text]);
        let mut hits = Self::default();
        for reading in readings(content) {
            let reading = reading.to_lowercase();
            let mut partial = BTreeSet::new();
            for (start, text) in spellings
                .iter()
                .flat_map(|text| reading.match_indices(text))
            {
                let hit = start..start + text.len();
                let word = reading[word_around(&reading, &hit)].to_owned();
                if is_whole(&reading, &hit) {
                    hits.whole.insert(word);
                } else {
                    partial.insert(word);
                }
            }
            // Prefer the partial hits of a later reading, because its words have fewer escapes
            // left.
            if !partial.is_empty() {
                hits.partial = partial;
            }
        }
        hits
    }

    /// Replaces each word that `shown` lacks with `***`.
    pub fn mask_all_but(&mut self, shown: &Self) {
        for (words, shown) in [
            (&mut self.whole, &shown.whole),
            (&mut self.partial, &shown.partial),
        ] {
            if !words.is_subset(shown) {
                words.retain(|word| shown.contains(word));
                words.insert("***".to_owned());
            }
        }
    }

    /// Returns whether the text was not found at all.
    pub fn is_empty(&self) -> bool {
        self.whole.is_empty() && self.partial.is_empty()
    }

    /// Returns whether the text was found, but only as a part of longer addresses or ids.
    pub fn is_partial(&self) -> bool {
        self.whole.is_empty() && !self.partial.is_empty()
    }

    /// Returns the whole matches, or else the longer addresses and ids.
    pub fn words(&self) -> &BTreeSet<String> {
        if self.is_partial() {
            &self.partial
        } else {
            &self.whole
        }
    }

    /// Adds the matches of another search.
    pub fn merge(&mut self, other: Self) {
        self.whole.extend(other.whole);
        self.partial.extend(other.partial);
    }
}

/// Which hits of a search count as a match, for example for an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchMode {
    /// Only whole addresses, ids and words.
    Whole,
    /// Also longer ones that merely contain the text.
    Partial,
}

impl MatchMode {
    /// Returns whether content with these hits is a match.
    pub fn matches(self, hits: &SearchHits) -> bool {
        match self {
            Self::Whole => !hits.whole.is_empty(),
            Self::Partial => !hits.is_empty(),
        }
    }
}

/// Returns the email addresses in some content, in lower case. [`is_whole`] holds for each of them.
pub fn addresses_in(content: &[u8]) -> BTreeSet<String> {
    let mut addresses = BTreeSet::new();
    for reading in readings(content) {
        let words = reading.match_indices('@');
        let words = words.map(|(at, _)| &reading[word_around(&reading, &(at..at + 1))]);
        addresses.extend(words.filter(|word| is_address(word)).map(str::to_lowercase));
    }
    addresses
}

fn is_address(word: &str) -> bool {
    word.split_once('@').is_some_and(|(name, domain)| {
        !name.is_empty() && domain.contains('.') && !domain.contains('@')
    })
}

/// Returns whether a hit is a whole address, id or word, or the whole domain of an address.
pub fn is_whole(content: &str, hit: &Range<usize>) -> bool {
    let word = word_around(content, hit);
    let is_domain = content[hit.clone()].starts_with('@');
    // A `\u` escape after the hit may encode another letter.
    // The reading in which that escape is decoded decides.
    let meets_escape = content[hit.end..]
        .trim_start_matches(is_joiner)
        .starts_with("\\u");
    (is_domain || word.start == hit.start) && word.end == hit.end && !meets_escape
}

/// Widens a hit to the address or id that contains it.
fn word_around(content: &str, hit: &Range<usize>) -> Range<usize> {
    let text = &content[hit.clone()];
    let is_inner = |character| is_letter(character) || is_joiner(character);
    let mut word = hit.clone();

    if text.starts_with(is_inner) {
        // An apostrophe joins `o'neil`, but `neil's` is still about Neil.
        let joins = |character: &char| match character {
            '\'' | '’' => true,
            // It joins `jo&ann@a.test`, but separates the fields of `id=1&to=ann@a.test`.
            '&' => text.contains('@') && !text.contains('='),
            other => is_inner(*other),
        };
        word.start -= reach(content[..hit.start].chars().rev().take_while(joins));
        let before_entity = HTML_APOSTROPHES
            .iter()
            .find_map(|entity| content[..word.start].strip_suffix(entity));
        if let Some(before) = before_entity
            && before.ends_with(is_letter)
        {
            word.start = before.len() - reach(before.chars().rev().take_while(joins));
        }
    }

    if text.ends_with(is_inner) {
        let after = content[hit.end..].chars();
        word.end += reach(after.take_while(|character| is_inner(*character)));
    }
    word
}

/// Returns the length in bytes up to the last letter, so that the full stop at the end of a
/// sentence is left out.
fn reach(characters: impl Iterator<Item = char>) -> usize {
    let run: String = characters.take(MAX_REACH).collect();
    run.trim_end_matches(|character| !is_letter(character))
        .len()
}

/// Returns whether a character is part of a word.
/// Digits, underscores and combining accents count as letters.
fn is_letter(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '\u{300}'..='\u{36f}')
}

fn is_joiner(character: char) -> bool {
    matches!(character, '.' | '-' | '+' | '@' | '%')
}

/// Returns the readings of some content: as it is, and with JSON escapes, percent-encoding and
/// base64 decoded.
pub fn readings(content: &[u8]) -> Vec<String> {
    let mut readings = vec![String::from_utf8_lossy_owned(content.to_vec())];
    // A form may have JSON in a field, JSON may have base64 of more JSON, and that may have a URL.
    for decode in [
        from_form,
        without_escapes,
        from_base64,
        without_escapes,
        without_percents,
    ] {
        for index in 0..readings.len() {
            let decoded = decode(&readings[index]);
            readings.extend(decoded.filter(|decoded| !readings.contains(decoded)));
        }
    }
    readings
}

fn from_form(text: &str) -> Option<String> {
    let with_spaces = |field: &str| {
        // A form would have encoded the `@`, so the `+` of `to=jo+ann@example.com` is not a space.
        if field.contains('=') && !field.contains('@') && !field.contains("\\u0040") {
            field.replace('+', " ")
        } else {
            field.to_owned()
        }
    };
    if !text.contains('+') {
        return without_percents(text);
    }
    let spaced: String = text
        .split_inclusive(['&', '"', ' ', '\n'])
        .map(with_spaces)
        .collect();
    without_percents(&spaced).or(Some(spaced))
}

fn without_percents(text: &str) -> Option<String> {
    text.contains('%')
        .then(|| percent_decode_str(text).decode_utf8_lossy().into_owned())
}

/// Decodes JSON escapes. Several backslashes count as one, which also decodes JSON that is nested
/// in a JSON string.
fn without_escapes(text: &str) -> Option<String> {
    let (first, escaped) = text.split_once('\\')?;
    let mut decoded = String::with_capacity(text.len());
    decoded.push_str(first);

    // Two escapes in a row may be the halves of one character.
    let mut units = Vec::new();
    for part in escaped.split('\\') {
        let code = part
            .strip_prefix('u')
            .and_then(|rest| u16::from_str_radix(rest.get(..4)?, 16).ok());
        let rest = if let Some(code) = code {
            units.push(code);
            &part[5..]
        } else if let Some(rest) = part.strip_prefix(['n', 'r', 't', 'b', 'f']) {
            units.push(b'\n'.into());
            rest
        } else {
            part
        };
        if !rest.is_empty() {
            decoded += &String::from_utf16_lossy(&units);
            decoded += rest;
            units.clear();
        }
    }
    Some(decoded + &String::from_utf16_lossy(&units))
}

fn from_base64(text: &str) -> Option<String> {
    let is_base64 =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'-' | b'_');
    let runs = text.as_bytes().split(|byte| !is_base64(*byte));

    let decode = |run: &[u8]| {
        let standard = Vec::from_iter(run.iter().map(standard_base64));
        String::from_utf8(STANDARD_NO_PAD.decode(standard).ok()?).ok()
    };
    let decoded = Vec::from_iter(runs.filter(|run| starts_as_text(run)).filter_map(decode));
    (!decoded.is_empty()).then(|| decoded.join("\n"))
}

/// Returns whether a run has twelve characters of base64, which decode to the beginning of a text.
/// That rules out most ids and names, without an allocation.
fn starts_as_text(run: &[u8]) -> bool {
    let Some(start) = run.first_chunk::<12>() else {
        return false;
    };
    let mut bytes = [0; 9];
    let start = start.each_ref().map(standard_base64);
    STANDARD_NO_PAD.decode_slice(start, &mut bytes).is_ok()
        && str::from_utf8(&bytes)
            .err()
            .is_none_or(|error| error.error_len().is_none())
}

/// Replaces the characters of base64 for URLs.
fn standard_base64(byte: &u8) -> u8 {
    match byte {
        b'-' => b'+',
        b'_' => b'/',
        other => *other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_any_case_and_encoding() {
        for content in [
            r#"{"to": "Zoë+x@Example.test"}"#,
            r#"{"to": "zo\u00eb+x\u0040example.test"}"#,
            "to=zo%C3%AB%2Bx%40example.test&n=1",
            "payload=%7B%22to%22%3A%22zo%5Cu00eb%2Bx%40example.test%22%7D",
            &format!(
                r#"{{"data": "{}=="}}"#,
                STANDARD_NO_PAD.encode(r#"{"to": "zo\u00eb+x@example.test"}"#)
            ),
        ] {
            assert!(
                MatchMode::Whole
                    .matches(&SearchHits::find(content.as_bytes(), "zoë+x@example.test")),
                "{content}"
            );
            assert!(
                SearchHits::find(content.as_bytes(), "zoe+x@example.test").is_empty(),
                "{content}"
            );
        }
    }

    #[test]
    fn punctuation_and_escapes_end_a_word() {
        for (text, content) in [
            ("ann@a.test", "Write to ann@a.test."),
            ("ann@a.test", "'ann@a.test's'"),
            ("ann@a.test", "to &#39;ann@a.test&#39;"),
            ("ann@a.test", "joann@a.test,ann@a.test"),
            ("ann@a.test", r"Hello\nann@a.test\n"),
            ("ann@a.test", r"Hello\\nann@a.test"),
            ("ann@a.test", r"\u003cann@a.test\u003e"),
            ("ann@a.test", "text=write+to+ann%40a.test+today"),
            ("@a.test", "joann@a.test"),
            ("cus_1", "/customers/cus_1:7"),
            ("cus_1", "next=%252Fcus_1%252F"),
            ("Ann Lee", "/people/Ann+Lee"),
            ("+4912345", "tel:+4912345"),
        ] {
            assert!(
                MatchMode::Whole.matches(&SearchHits::find(content.as_bytes(), text)),
                "{content}"
            );
        }
    }

    #[test]
    fn a_longer_address_or_id_is_a_partial_hit_in_every_encoding() {
        for (text, longer) in [
            ("ann@a.test", "joann@a.test"),
            ("ann@a.test", "mary.ann@a.test"),
            ("ann@a.test", "jo+ann@a.test"),
            ("ann@a.test", "jo-ann@a.test"),
            ("ann@a.test", "_ann@a.test"),
            ("ann@a.test", "o'ann@a.test"),
            ("ann@a.test", "o’ann@a.test"),
            ("ann@a.test", "o&#39;ann@a.test"),
            ("ann@a.test", "jo&ann@a.test"),
            ("ann@a.test", "zoëann@a.test"),
            ("ann@a.test", "ann@a.test.au"),
            ("@a.test", "ann@a.testing"),
            ("a.test", "ann@a.test"),
            ("ann", "ann@a.test"),
            ("cus_1", "cus_12"),
            ("cus_1", "cus_1-b"),
            ("cus_", "cus_1"),
            ("jos", "josé"),
        ] {
            let json = format!(r#"{{"to": "{longer}", "note": "a=5%"}}"#);
            let encoded =
                percent_encoding::utf8_percent_encode(longer, percent_encoding::NON_ALPHANUMERIC);
            for content in [
                json.replace('@', r"\u0040").replace('é', r"\u00e9"),
                format!("to={encoded}&note=a+b"),
                format!("/unsubscribe?to={longer}"),
                STANDARD_NO_PAD.encode(&json),
                json,
            ] {
                let hits = SearchHits::find(content.as_bytes(), text);
                assert!(hits.is_partial(), "{text} in {content}");
                assert_eq!(Vec::from_iter(hits.words()), [longer], "{content}");
            }
        }
    }
}
