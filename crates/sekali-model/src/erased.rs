//! How an erased id is spelled, and how an id is found in a text.

use std::ops::Range;

/// The start of a mask, the keyed hash that replaces an erased id.
pub const MASK_PREFIX: &str = "erased:";

/// Returns whether a text contains `word` with no letter or digit next to it.
///
/// Example: `order-12:3` contains the word `12`, and `evt_9121` does not.
fn has_word(text: &str, word: &str) -> bool {
    !word.is_empty()
        && text
            .match_indices(word)
            .any(|(start, _)| is_word(text, start..start + word.len()))
}

/// Returns whether a part of a text has no letter or digit next to it.
pub fn is_word(text: &str, part: Range<usize>) -> bool {
    !text[..part.start].ends_with(char::is_alphanumeric)
        && !text[part.end..].starts_with(char::is_alphanumeric)
}

/// The shortest id, or part of an id, that can identify a person.
/// A shorter one such as `12` may also be a count or an event's number.
pub const MIN_NAME_LEN: usize = 5;

/// Splits an id that a mapping has joined from several values, such as a message and its recipient.
pub fn parts(id: &str) -> impl Iterator<Item = &str> {
    id.split(':').filter(|part| !part.is_empty())
}

/// Returns whether a text contains an id as a word, or a part of the id that is long enough to
/// identify a person.
pub fn mentions(text: &str, id: &str) -> bool {
    parts(id)
        .filter(|part| part.len() >= MIN_NAME_LEN)
        .chain([id])
        .any(|name| has_word(text, name))
}
