//! Patterns of event types, and names of tables.

/// Returns whether `text` matches a pattern in which `*` matches zero or more characters.
pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    // Everything before the first `*` must be equal.
    let prefix_len = pattern
        .bytes()
        .zip(text.bytes())
        .take_while(|(wanted, found)| wanted == found && *wanted != b'*')
        .count();
    if pattern.as_bytes().get(prefix_len) != Some(&b'*') {
        return prefix_len == pattern.len() && prefix_len == text.len();
    }

    // The parts between the stars must follow in order, and the part after the last star must end
    // the text.
    let mut parts = pattern[prefix_len + 1..].split('*');
    let mut rest = &text[prefix_len..];
    let last = parts.next_back().unwrap_or_default();
    for part in parts {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

/// Returns whether some text matches both patterns.
pub fn patterns_overlap(one: &str, other: &str) -> bool {
    fn ends(pattern: &str) -> Option<(&str, &str)> {
        Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
    }

    // If both have a `*`, their middles can be hidden in each other's wildcards.
    // So only the starts and the ends can conflict.
    match ends(one).zip(ends(other)) {
        Some(((head, tail), (other_head, other_tail))) => {
            (head.starts_with(other_head) || other_head.starts_with(head))
                && (tail.ends_with(other_tail) || other_tail.ends_with(tail))
        }
        None => matches_pattern(one, other) || matches_pattern(other, one),
    }
}

/// Returns whether two names may refer to the same table.
/// A name without a schema matches any schema.
pub fn is_same_table(one: &str, other: &str) -> bool {
    let mut parts = one.rsplit('.').zip(other.rsplit('.'));
    parts.all(|(one, other)| one.eq_ignore_ascii_case(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_types() {
        for (pattern, text, expected) in [
            ("a.b", "a.b", true),
            ("a.b", "a.bc", false),
            ("a.*", "a.b.c", true),
            ("*", "", true),
            ("*.deleted", "x.deleted", true),
            ("*.deleted", "deleted", false),
            ("a*c*e", "abcde", true),
            ("a*c*e", "ace", true),
            ("a*cc*e", "ace", false),
            ("ab*ba", "aba", false),
        ] {
            assert_eq!(matches_pattern(pattern, text), expected, "{pattern} {text}");
        }
    }
}
