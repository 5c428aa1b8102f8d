//! Guesses from the type of one event which other types report the same object.

use super::names::normalize;

/// Returns the pattern of a type's family, such as `user.*` for `user.created`. `object` is the name of what the table holds.
pub(crate) fn family(event_type: &str, object: &str) -> String {
    let action = &event_type[start_of_action(event_type, object)..];
    match event_type.strip_suffix(action) {
        Some(subject) if !subject.is_empty() => format!("{subject}*"),
        // A word such as `delivered` is a state, and other states will follow.
        _ if event_type.ends_with("ed")
            && !normalize(event_type).starts_with(&normalize(object)) =>
        {
            "*".to_owned()
        }
        _ => event_type.to_owned(),
    }
}

/// Returns whether a type names a state, as `email.bounced` does, and not just a change.
pub(crate) fn names_state(event_type: &str, object: &str) -> bool {
    const CHANGES: [&str; 8] = [
        "creat", "updat", "chang", "edit", "insert", "modif", "add", "delet",
    ];
    let action = event_type[start_of_action(event_type, object)..].to_lowercase();
    !CHANGES.iter().any(|change| action.contains(change))
}

/// Finds the word after the object's name, or else the last word. Returns 0 if the type is one word.
fn start_of_action(event_type: &str, object: &str) -> usize {
    let after = |separators: &[char]| {
        Vec::from_iter(event_type.match_indices(separators).map(|(at, _)| at + 1))
    };
    let pairs = event_type.chars().zip(event_type.char_indices().skip(1));
    let capitals = pairs.filter_map(|(before, (at, letter))| {
        (before.is_lowercase() && letter.is_uppercase()).then_some(at)
    });
    let starts = [
        after(&['.', '/', ':']),
        after(&['_', '-', ' ']),
        capitals.collect(),
    ]
    .into_iter()
    .find(|starts| !starts.is_empty())
    .unwrap_or_default();
    let follows_name =
        |start: &&usize| normalize(&event_type[..**start]).ends_with(&normalize(object));
    starts
        .iter()
        .find(follows_name)
        .or(starts.last())
        .copied()
        .unwrap_or(0)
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
