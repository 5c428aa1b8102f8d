//! Escapes characters with which a sender's text could command a terminal, forge a line, or reorder
//! the text around it.
//!
//! This is only for display. What is stored and delivered is never changed.

use std::borrow::Cow;

/// Returns whether a character is a control, a bidirectional mark or a line separator.
/// Newline and tab are safe.
pub fn is_unsafe(character: char) -> bool {
    match character {
        '\n' | '\t' => false,
        // Unicode's property Bidi_Control.
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            true
        }
        // The line separator and the paragraph separator.
        '\u{2028}' | '\u{2029}' => true,
        _ => character.is_control(),
    }
}

/// Escapes plain text, in the form `\u{202e}`.
pub fn escape(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, |character| {
        character.escape_default().to_string()
    })
}

/// Escapes plain text that must stay on one line. A line feed becomes `\n`.
pub fn escape_line(text: &str) -> Cow<'_, str> {
    let breaks_line = |character| character == '\n' || is_unsafe(character);
    replace(text, breaks_line, |character| {
        character.escape_default().to_string()
    })
}

/// Escapes the output of `serde_json`.
/// It has unsafe characters only inside strings, so its value stays the same.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    replace(json, is_unsafe, |character| {
        format!("\\u{:04x}", u32::from(character))
    })
}

fn replace(
    text: &str,
    is_unsafe: fn(char) -> bool,
    escape: impl Fn(char) -> String,
) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            escaped.push_str(&escape(character));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_commands_the_terminal() {
        assert_eq!(
            escape("\u{1b}]0;x\u{7}\r\u{9b}2J\0\u{2067}\u{2029}"),
            r"\u{1b}]0;x\u{7}\r\u{9b}2J\u{0}\u{2067}\u{2029}"
        );
    }

    #[test]
    fn letters_and_joiners_stay() {
        let text = "a\tb\nc ü \u{5d0}\u{200c}\u{200d}";
        assert_eq!(escape(text), text);
    }
}
