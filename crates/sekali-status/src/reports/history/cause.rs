//! Removes ids and values from an error's text, so that errors with the same cause can be grouped.
//!
//! This is a heuristic. Quoted text and words that look like ids are values, unless the words
//! before them announce a name.

/// The words that are followed by a name or a code, and not by a value.
const BEFORE_NAMES: [&str; 16] = [
    "column",
    "constraint",
    "constraint failed",
    "relation",
    "table",
    "for key",
    "index",
    "field",
    "function",
    "named",
    "effect",
    "value at",
    "read from",
    "answered",
    "http",
    "with status",
];
/// After these markers, PostgreSQL lists a row's values without quotes.
const BEFORE_ROWS: [&str; 2] = ["Failing row contains", ")=("];

/// Returns an error's words without its ids and values.
pub(super) fn error_pattern(error: &str) -> String {
    let end = BEFORE_ROWS.iter().filter_map(|mark| error.find(mark)).min();
    let mut rest = &error[..end.unwrap_or(error.len())];
    let (mut pattern, mut expects_name) = (String::new(), false);
    while let Some(start) = rest.find(|c: char| c.is_alphanumeric() || is_quote(c)) {
        let (token, after) = split_token(&rest[start..]);
        rest = after;
        if expects_name || !is_value(token) {
            pattern.extend(token.chars().map(|c| c.to_ascii_lowercase()));
            expects_name = BEFORE_NAMES.iter().any(|words| pattern.ends_with(words));
            pattern.push(' ');
        }
    }
    pattern
}

fn is_quote(c: char) -> bool {
    matches!(c, '"' | '\'')
}

/// Splits off a word or a quoted text.
fn split_token(text: &str) -> (&str, &str) {
    let end = match text.chars().next().filter(|c| is_quote(*c)) {
        // A quote that is escaped or inside a word, as in 'O'Neil', does not end the text.
        Some(quote) => text
            .match_indices(quote)
            .skip(1)
            .map(|(at, _)| at + 1)
            .find(|end| {
                !text[..end - 1].ends_with('\\') && !text[*end..].starts_with(char::is_alphanumeric)
            }),
        None => text.find(|c: char| c.is_whitespace() || "\"(),:;=[]{}".contains(c)),
    };
    text.split_at(end.unwrap_or(text.len()))
}

fn is_value(token: &str) -> bool {
    let is_prefixed_id = token.starts_with(char::is_lowercase)
        && token.contains('_')
        && token.contains(char::is_uppercase);
    token.starts_with(is_quote)
        || token.contains(|c: char| c.is_ascii_digit() || c == '@')
        || is_prefixed_id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_do_not_make_a_cause_but_names_do() {
        for (error, one, other, is_same) in [
            (
                "Duplicate entry '{}' for key 'name'",
                "O'Neil",
                "Zoë B",
                true,
            ),
            ("Duplicate entry 'a' for key '{}'", "name", "email", false),
            (
                "invalid input syntax for type bigint: \"{}\"",
                "many",
                "",
                true,
            ),
            ("violates check constraint \"{}\"", "paid", "known", false),
            ("Key (name)=({}) already exists.", "ada", "eve", true),
            ("Failing row contains ({}).", "ada, null", "eve, 2", true),
            (
                "NOT NULL constraint failed: orders.{}",
                "line1",
                "line2",
                false,
            ),
            ("customer {} doesn't exist", "cus_AbCd", "7f-3a", true),
            ("the application answered {}", "500", "404", false),
        ] {
            let pattern = |value: &str| error_pattern(&error.replace("{}", value));
            assert_eq!(pattern(one) == pattern(other), is_same, "{error}");
        }
    }
}
