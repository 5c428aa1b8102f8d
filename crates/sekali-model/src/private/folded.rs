//! Case folding, so that a search finds a private value in whichever letter case an application has
//! quoted it.

use std::ops::Range;

/// Lowering `İ` leaves this combining dot behind, except in a Turkish locale.
const DOT_ABOVE: char = '\u{307}';

/// A case-folded text, with a map from its bytes back to those of the original.
///
/// Folding changes lengths: `Straße` and `STRASSE` both become `strasse`.
/// JSON's escapes are decoded first, since `\u00c9` and `\u00e9` are two cases of one letter.
pub(super) struct CaseFoldedText {
    pub(super) text: String,
    /// For each byte of `text`, the bytes of the original that it came from.
    origins: Vec<Range<usize>>,
}

impl CaseFoldedText {
    pub(super) fn new(original: &str) -> Self {
        let mut text = String::new();
        let mut origins = Vec::new();
        let mut start = 0;
        while let Some((letter, len)) = first_letter(&original[start..]) {
            let end = start + len;
            // Lower case alone is not enough.
            // Only a detour through upper case makes `ß` equal to `ss`, and `ς` to `σ`.
            let folded = letter
                .to_lowercase()
                .flat_map(char::to_uppercase)
                .flat_map(char::to_lowercase);
            text.extend(folded.filter(|letter| *letter != DOT_ABOVE));
            origins.resize(text.len(), start..end);
            start = end;
        }
        Self { text, origins }
    }

    /// Returns the bytes of the original that became these bytes. The range must not be empty.
    pub(super) fn original(&self, range: &Range<usize>) -> Range<usize> {
        self.origins[range.start].start..self.origins[range.end - 1].end
    }
}

/// Returns the first letter of a text, and its length in bytes.
/// The letter may be written as one or two JSON escapes.
fn first_letter(text: &str) -> Option<(char, usize)> {
    const ESCAPE_LEN: usize = r"\u00e9".len();
    let unit = |index: usize| {
        let escape = text.get(index * ESCAPE_LEN..(index + 1) * ESCAPE_LEN)?;
        u16::from_str_radix(escape.strip_prefix(r"\u")?, 16).ok()
    };
    match char::decode_utf16((0..2).map_while(unit)).next() {
        Some(Ok(letter)) => Some((letter, letter.len_utf16() * ESCAPE_LEN)),
        _ => text.chars().next().map(|first| (first, first.len_utf8())),
    }
}
