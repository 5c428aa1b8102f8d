//! Guesses from the type of one event which other types report the same object.

use super::names::normalize;

/// Returns the pattern of a type's family, such as `user.*` for `user.created`.
/// `object` is the name of what the table holds.
pub(crate) fn family(event_type: &str, object: &str) -> String {
    let action = &event_type[start_of_action(event_type, object)..];
    if let Some(subject) = event_type.strip_suffix(action)
        && !subject.is_empty()
    {
        return format!("{subject}*");
    }

    // A word such as `delivered` is a state, and other states will follow.
    let names_object = normalize(event_type).starts_with(&normalize(object));
    if event_type.ends_with("ed") && !names_object {
        return "*".to_owned();
    }
    event_type.to_owned()
}

/// Returns whether a type names a state, as `email.bounced` does, and not just a change.
pub(crate) fn names_state(event_type: &str, object: &str) -> bool {
    const CHANGES: [&str; 8] = [
        "creat", "updat", "chang", "edit", "insert", "modif", "add", "delet",
    ];
    let action = event_type[start_of_action(event_type, object)..].to_lowercase();
    !CHANGES.iter().any(|change| action.contains(change))
}

/// Finds the word after the object's name, or else the last word.
/// Returns 0 if the type is one word.
fn start_of_action(event_type: &str, object: &str) -> usize {
    let starts = word_starts(event_type);
    let follows_name =
        |start: &&usize| normalize(&event_type[..**start]).ends_with(&normalize(object));
    starts
        .iter()
        .find(follows_name)
        .or(starts.last())
        .copied()
        .unwrap_or(0)
}

/// Lists where the words of a type start, except the first. Only the strongest kind of separator
/// counts, so `payment_session.completed` has two words.
fn word_starts(event_type: &str) -> Vec<usize> {
    for separators in [['.', '/', ':'], ['_', '-', ' ']] {
        let starts = Vec::from_iter(event_type.match_indices(separators).map(|(at, _)| at + 1));
        if !starts.is_empty() {
            return starts;
        }
    }

    // Without a separator, a word starts at a capital, as in `taskUpdated`.
    let mut starts = Vec::new();
    let mut follows_lower = false;
    for (at, letter) in event_type.char_indices() {
        if follows_lower && letter.is_uppercase() {
            starts.push(at);
        }
        follows_lower = letter.is_lowercase();
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_ends_after_the_object() {
        for (event_type, object, expected) in [
            ("user.created", "member", "user.*"),
            ("payment_session.completed", "session", "payment_session.*"),
            ("payment.status.updated", "payment", "payment.*"),
            ("BOOKING_NO_SHOW", "booking", "BOOKING_*"),
            ("orders/create", "order", "orders/*"),
            ("taskStatusUpdated", "task", "task*"),
            ("Bounce", "bounce", "Bounce"),
            ("delivered", "email", "*"),
            ("été.créé", "item", "été.*"),
        ] {
            assert_eq!(family(event_type, object), expected);
        }
    }
}
