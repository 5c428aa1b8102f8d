//! Splits a user's statement into tokens. Joined again, they are the same text.

/// A part of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'t> {
    /// A parameter's name, without its colon.
    Parameter(&'t str),
    /// A keyword or a name with its qualifiers, such as `where` or `` `o`.id ``.
    Name(&'t str),
    /// White space or a comment.
    Blank(&'t str),
    /// A literal, an operator or punctuation.
    Other(&'t str),
}

pub(super) fn tokens(mut text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let (len, token): (_, fn(_) -> _) = match first {
            '\'' | '"' => (1 + until(&text[1..], &text[..1]), Token::Other),
            '-' if text.starts_with("--") => (until(text, "\n"), Token::Blank),
            '/' if text.starts_with("/*") => (until(text, "*/"), Token::Blank),
            ':' if text.starts_with("::") => (2, Token::Other),
            ':' if text[1..].starts_with(starts_name) => {
                text = &text[1..];
                (span(text, continues_name), Token::Parameter)
            }
            '<' | '=' | '>' | '!' => (span(text, |next| "<=>!".contains(next)), Token::Other),
            '0'..='9' => (span(text, continues_name), Token::Other),
            _ if first == '`' || starts_name(first) => (name_len(text), Token::Name),
            _ if first.is_whitespace() => (span(text, char::is_whitespace), Token::Blank),
            _ => (first.len_utf8(), Token::Other),
        };
        tokens.push(token(&text[..len]));
        text = &text[len..];
    }
    tokens
}

fn starts_name(character: char) -> bool {
    character.is_ascii_alphabetic() || character == '_'
}

fn continues_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Returns the length of the name at the start of the text, with its dots and backticks.
fn name_len(text: &str) -> usize {
    let mut len = 0;
    loop {
        len += span(&text[len..], |next| continues_name(next) || next == '.');
        match text[len..].strip_prefix('`') {
            Some(quoted) => len += 1 + until(quoted, "`"),
            None => return len,
        }
    }
}

/// Returns the length in bytes of the longest start whose characters all pass the test.
fn span(text: &str, test: impl Fn(char) -> bool) -> usize {
    text.len() - text.trim_start_matches(test).len()
}

/// Returns the length in bytes up to and including `end`, or the whole length if `end` is missing.
fn until(text: &str, end: &str) -> usize {
    text.find(end).map_or(text.len(), |at| at + end.len())
}
